"""Import of GreatSPN's legacy ``NAME.net`` and ``NAME.def`` files.

The ``.net`` file lists counts, marking parameters, places, rate parameters, priority groups and
transitions with their arcs, all referenced by index. Marking-dependent rates are in the ``.def``
file. Rates are per server, and 0 servers means infinitely many. Group 0 is exponential, group 127
is deterministic and all others are immediate. Coloured nets are rejected.

The semantics follow the GreatSPN editor (https://github.com/greatspn/SOURCES).
"""

import math
import re
from collections.abc import Iterator
from fractions import Fraction
from functools import cached_property
from pathlib import Path

from spn.core.distributions.deterministic import Deterministic
from spn.core.errors import DataError, ModelError, make_error
from spn.core.expr.nodes import Number, Tokens, constant
from spn.core.figure import Figure, Point
from spn.core.files import decode_text, read_input
from spn.core.model import Model
from spn.core.net.model import INFINITE, Arc, ArcKind, Immediate, Place, Timed, Transition
from spn.core.source import Source, Span
from spn.io.formats.arithmetic import parse
from spn.io.formats.choice import Choice
from spn.io.formats.greatspn import distribution, local_rate
from spn.io.formats.importer import Importer, exponential, require_integer
from spn.io.formats.restarts import add_restarts

MAX_INTEGER = 2**63 - 1
MAX_NODES = 100_000  # per kind of node
UNSET = -7134  # sentinel for a parameter without a value
IN_DEF_FILE = -510.0  # sentinel for a rate that is defined in the .def file
DETERMINISTIC = 127  # the group of deterministic transitions
KINDS = (ArcKind.INPUT, ArcKind.OUTPUT, ArcKind.INHIBITOR)


def read(data: bytes, name: str, title: str, choice: Choice) -> Model:
    """Read a ``.net`` file, and the rates and results of the adjacent ``.def``.

    Raises DataError for a malformed file (E0822), and ModelError for coloured nets (E0823) or other
    unsupported features (E0832).
    """
    reader = _Reader(_Scanner(data, name), choice)
    reader.transitions += reader.read_net()
    reader.read_results()
    add_restarts(reader, after_removal=False)
    return reader.build(title, reader.words.source)


def settable(data: bytes, name: str, net: str) -> tuple[str, ...]:
    """Return the names of the marking and rate parameters."""
    reader = _Reader(_Scanner(data, name), Choice(), default="0")
    reader.read_declarations()
    return tuple(p.name for p in reader.parameters)


class _Scanner:
    """Reads whitespace-separated words, with source spans, after the ``|`` line."""

    def __init__(self, data: bytes, name: str) -> None:
        text = decode_text(data, "backslashreplace")
        self.source = Source(name, text)
        begin = re.search(r"^\|\s*$", text, re.MULTILINE)
        if begin is None:
            raise make_error(
                DataError,
                "E0822",
                f"{name} has no line | before its nodes, as a .net file of GreatSPN has",
            )
        self.at = begin.end()

    def word(self, what: str) -> str:
        match = re.compile(r"\s*(\S+)").match(self.source.text, self.at)
        if match is None:
            raise make_error(
                DataError,
                "E0822",
                f"the file ends where {what} is expected",
                span=self._end(),
                help="was it cut off?",
            )
        self.span = Span(self.source, match.start(1), match.end(1))
        self.at = match.end()
        return match[1]

    def rest(self) -> str:
        """Consume the rest of the line."""
        end = self.source.text.find("\n", self.at)
        end = len(self.source.text) if end < 0 else end
        text = self.source.text[self.at : end]
        self.at = end
        return text.strip()

    def real(self, what: str) -> float:
        word = self.word(what)
        try:
            value = float(word)
        except ValueError:
            value = math.nan
        if not math.isfinite(value):
            raise make_error(
                DataError, "E0822", f"{word!r} appears where {what} is expected", span=self.span
            )
        return value

    def integer(self, what: str, minimum: int = -MAX_INTEGER) -> int:
        value = self.real(what)
        if value != int(value) or not minimum <= value <= MAX_INTEGER:
            raise make_error(
                DataError, "E0822", f"{value:g} appears where {what} is expected", span=self.span
            )
        return int(value)

    def points(self, count: int) -> tuple[Point, ...]:
        return tuple((self.real("a coordinate"), self.real("a coordinate")) for _ in range(count))

    def layers(self) -> str:
        """Skip a zero-terminated layer list and return any colour annotation after it."""
        while self.integer("a layer"):
            pass
        return self.rest()

    def _end(self) -> Span | None:
        n = len(self.source.text)
        return Span(self.source, n - 1, n) if n else None


class _Reader(Importer):
    def __init__(self, words: _Scanner, choice: Choice, default: str = "") -> None:
        super().__init__(choice)
        self.words = words
        self.default = default  # for parameters without a value
        self.def_path = Path(words.source.name).with_suffix(".def")

    def read_declarations(self) -> tuple[list[str], int, int]:
        """Read parameters and places; return the rate names and group and transition counts."""
        w = self.words
        if (word := w.word("f")) != "f":
            raise make_error(
                DataError,
                "E0822",
                f"{word!r} appears where the node counts (f …) are expected",
                span=w.span,
            )
        counts = [w.integer("a count", 0) for _ in range(5)]
        if max(counts) > MAX_NODES:
            raise make_error(
                DataError,
                "E0821",
                f"there are more than {MAX_NODES:,} nodes, which exceeds the reader's limit",
                span=w.span,
            )
        w.rest()
        markings, places, rates, transitions, groups = counts
        tokens = [self._parameter("count") for _ in range(markings)]
        self.places += [self._place(tokens) for _ in range(places)]
        return [self._parameter("number") for _ in range(rates)], groups, transitions

    def read_net(self) -> tuple[Transition, ...]:
        speeds, groups, transitions = self.read_declarations()
        priorities = [self._group() for _ in range(groups)]
        return tuple(self._transition(i + 1, speeds, priorities) for i in range(transitions))

    def _parameter(self, kind: str) -> str:
        name = self.words.word("the name of a parameter")
        literal = self.words.real(f"the value of {name}")
        span = self.words.span
        self.words.rest()
        self.define(name, self.default if literal == UNSET else str(literal), kind == "count", span)
        return name

    def _place(self, tokens: list[str]) -> Place:
        w = self.words
        name = w.word("the name of a place").partition("|")[0]
        span = w.span
        initial = w.integer(f"the initial marking of {name}")
        self.figures[span.start] = Figure(points=w.points(2)[:1])  # The second is of the name.
        if colour := w.layers():
            raise make_error(
                ModelError,
                "E0823",
                f"the net is coloured (place {name}: {colour.split()[-1]})",
                span=span,
                help="save it as a project (PNPRO)",
            )
        if initial < 0:
            initial = require_integer(
                self.names.terms[self._parameter_name(tokens, -initial, name)],
                f"the initial marking of {name}",
                span,
            )
        self.names.terms[f"#{name}"] = Tokens(name)
        return Place(name=name, initial=initial, span=span)

    def _parameter_name(self, names: list[str], i: int, of: str) -> str:
        if not 1 <= i <= len(names):
            raise make_error(
                DataError,
                "E0822",
                f"{of} names parameter {i}, but there are {len(names)}",
                span=self.words.span,
            )
        return names[i - 1]

    def _group(self) -> int:
        self.words.word("the name of a group")
        self.words.points(1)
        priority = self.words.integer("a priority", 1)
        self.words.rest()
        return priority

    def _transition(self, i: int, speeds: list[str], priorities: list[int]) -> Transition:
        w = self.words
        name = w.word("the name of a transition").partition("|")[0]
        span = w.span
        literal = w.real(f"the rate of {name}")
        servers = w.integer(f"the servers of {name}")
        group = w.integer(f"the group of {name}", 0)
        inputs = w.integer(f"the number of arcs to {name}", 0)
        w.real("a rotation")
        self.figures[span.start] = Figure(points=w.points(3)[:1])  # The others are of labels.
        if guard := w.layers():
            raise make_error(
                ModelError,
                "E0823",
                f"the net is coloured ({name} has the guard {guard.split()[-1]})",
                span=span,
            )
        arcs = tuple(self._arcs(name, inputs))
        if literal == IN_DEF_FILE and group == DETERMINISTIC:
            text = self._read_definition(i, name, span)
            return Timed(
                name=name,
                distribution=distribution(text, self, name, span),
                arcs=arcs,
                span=span,
            )
        if literal == IN_DEF_FILE:
            text = local_rate(self._read_definition(i, name, span), self, name, span)
            rate = parse(text, self.names, f"the rate of {name}", span)
            servers = 1
        else:
            rate = (
                self.names.terms[self._parameter_name(speeds, -int(literal), name)]
                if literal < 0
                else Number(Fraction(str(literal)))
            )
        value = constant(rate)
        if value is not None and value < 0:
            raise make_error(
                ModelError,
                "E0825",
                f"the rate of {name} is {float(value):g}; it must be a positive number",
                span=span,
            )
        if servers < 0:
            help = "write them as a rate that depends on the marking"
            raise make_error(
                ModelError, "E0832", f"the rates of {name} depend on its load", span=span, help=help
            )
        if group == DETERMINISTIC:
            if value is None:
                raise make_error(
                    ModelError, "E0832", f"the delay of {name} depends on the marking", span=span
                )
            return Timed(name=name, distribution=Deterministic(value=value), arcs=arcs, span=span)
        if group:
            if group > len(priorities):
                raise make_error(
                    DataError,
                    "E0822",
                    f"{name} is in group {group}, but there are {len(priorities)}",
                    span=span,
                )
            return Immediate(
                name=name, arcs=arcs, weight=rate, priority=priorities[group - 1], span=span
            )
        return exponential(rate, name=name, servers=servers or INFINITE, arcs=arcs, span=span)

    def _arcs(self, name: str, count: int) -> Iterator[Arc]:
        """Read the input, output and inhibitor arcs. The input ``count`` was read earlier."""
        w = self.words
        for kind in KINDS:
            n_arcs = count if kind is ArcKind.INPUT else w.integer(f"a number of arcs of {name}", 0)
            for _ in range(n_arcs):
                # the sign only affects drawing
                n = abs(w.integer("a multiplicity"))
                span = w.span
                place = w.integer("the number of a place", 1)
                points = w.integer("a number of points", 0)
                if place > len(self.places) or n == 0:
                    what = (
                        f"place {place}, but there are {len(self.places)}"
                        if n
                        else f"{self.places[place - 1].name} with multiplicity 0"
                    )
                    raise make_error(
                        ModelError,
                        "E0824" if n else "E0825",
                        f"an arc of {name} joins {what}",
                        span=span,
                    )
                if colour := w.layers():
                    raise make_error(
                        ModelError,
                        "E0823",
                        f"the net is coloured (an arc of {name}: {colour.split()[-1]})",
                        span=span,
                    )
                self.figures[span.start] = Figure(points=w.points(points))
                yield Arc(
                    kind=kind,
                    place=self.places[place - 1].name,
                    multiplicity=Number(Fraction(n)),
                    span=span,
                )

    # --- the .def file

    @cached_property
    def _entries(self) -> list[str] | None:
        """The entries of the ``.def`` file, each of which follows a ``|``, or None without it."""
        try:
            text = decode_text(read_input(self.def_path), "backslashreplace")
        except OSError, ValueError:
            return None
        return [" ".join(entry.split()) for entry in re.split(r"(?m)^\|(?!\|)", text)]

    def _read_definition(self, i: int, name: str, span: Span) -> str:
        """Return the rate or distribution of the i-th transition."""
        for entry in self._entries or ():
            if match := re.fullmatch(rf"{i} (.+?);?", entry):
                return match[1]
        problem = "cannot be read" if self._entries is None else f"has no entry |{i}"
        message = f"the rate of {name} is defined in {self.def_path.name}, which {problem}"
        help = "GreatSPN writes the two files together"
        raise make_error(DataError, "E0801", message, span=span, help=help)

    def read_results(self) -> None:
        """Add the results, whose entries have the form ``name x y : formula;``."""
        for entry in self._entries or ():
            if match := re.fullmatch(r"(\w+)[-\d. ]*: ?(.+?);?", entry):
                self.add_measure(match[1], re.sub(r"\bp ?\{", "P{", match[2]), None)
