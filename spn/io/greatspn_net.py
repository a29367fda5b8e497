"""Nets of GreatSPN in its older files, ``NAME.net`` with ``NAME.def`` beside it.

The ``.net`` holds counts, then parameters of markings, places, parameters of rates, groups of
immediates (with their priorities) and transitions with their arcs, all by number; what depends on
the marking stands in the ``.def``, for each transition by its number. A rate is that of one clock,
0 servers are infinitely many; a transition of group 0 is exponential, of group 127 deterministic,
of any other immediate. Coloured nets are refused. Behaviour as of the editor of GreatSPN
(https://github.com/greatspn/SOURCES).
"""

from __future__ import annotations

import math
import re
from collections.abc import Iterator, Mapping
from dataclasses import dataclass, field
from fractions import Fraction
from functools import partial
from pathlib import Path

from spn.core.distributions.deterministic import Deterministic
from spn.core.distributions.exponential import Exponential
from spn.core.errors import DataError, ModelError, SpnError, closest_match, make_error
from spn.core.expr.nodes import Exact, Number, constant
from spn.core.model import Model, Parameter
from spn.core.net.check import check
from spn.core.net.model import INFINITE, Arc, ArcKind, Immediate, Net, Place, Timed, Transition
from spn.core.source import Source, Span
from spn.io.arithmetic import Names, number, parse
from spn.io.greatspn import distribution

MOST = 2**63 - 1
COUNTED = 100_000  # nodes or arcs of one kind: no net drawn by hand has as many
OPEN = -7134  # the value of a parameter that has none
ELSEWHERE = -510.0  # the rate of a transition whose rate stands in the .def
DETERMINISTIC = 127  # the group of deterministic transitions
KINDS = (ArcKind.INPUT, ArcKind.OUTPUT, ArcKind.INHIBITOR)


def read(data: bytes, name: str, title: str, values: Mapping[str, object] | None = None) -> Model:
    """The model in a ``.net`` file; the ``.def`` beside it is read where the net needs it.
    ``values`` set its parameters. DataError E0822 for a file that ends too soon or has something
    else where a number is due; ModelError E0823 for coloured nets, E0832 for what is not read.
    """
    given = values or {}
    return _Reader(_Words(data, name), title, given).model(
        partial(_variant, data, name, title, given)
    )


def settable(data: bytes, name: str) -> tuple[str, ...]:
    """The names of the parameters of markings and of rates."""
    reader = _Reader(_Words(data, name), "", {}, lenient=True)
    reader.declared()
    return tuple(reader.values)


def _variant(
    data: bytes, name: str, title: str, values: Mapping[str, object], more: Mapping[str, Exact]
) -> Model:
    return read(data, name, title, {**values, **more})


class _Words:
    """The words of a file from the line ``|`` on, one after the other, with their places; a line's
    rest can be taken whole.
    """

    def __init__(self, data: bytes, name: str) -> None:
        text = data.decode("utf-8-sig", "backslashreplace").replace("\r\n", "\n")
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
        found = re.compile(r"\s*(\S+)").match(self.source.text, self.at)
        if found is None:
            raise make_error(
                DataError,
                "E0822",
                f"the file ends where {what} is due",
                span=self._end(),
                help="was it cut off?",
            )
        self.span = Span(self.source, found.start(1), found.end(1))
        self.at = found.end()
        return found[1]

    def rest(self) -> str:
        """What is left of the line."""
        end = self.source.text.find("\n", self.at)
        end = len(self.source.text) if end < 0 else end
        found, self.at = self.source.text[self.at : end], end
        return found.strip()

    def real(self, what: str) -> float:
        word = self.word(what)
        try:
            found = float(word)
        except ValueError:
            found = math.nan
        if not math.isfinite(found):
            raise make_error(
                DataError, "E0822", f"{word!r} stands where {what} is due", span=self.span
            )
        return found

    def integer(self, what: str, least: int = -MOST) -> int:
        found = self.real(what)
        if found != int(found) or not least <= found <= MOST:
            raise make_error(
                DataError, "E0822", f"{found:g} stands where {what} is due", span=self.span
            )
        return int(found)

    def layers(self) -> str:
        """Layers of the drawing up to their 0, and what follows on the line: colours, as a rule
        nothing.
        """
        while self.integer("a layer"):
            pass
        return self.rest()

    def _end(self) -> Span | None:
        n = len(self.source.text)
        return Span(self.source, n - 1, n) if n else None


@dataclass(slots=True)
class _Reader:
    words: _Words
    title: str
    given: Mapping[str, object]
    lenient: bool = False
    values: dict[str, Exact] = field(default_factory=dict)
    parameters: list[Parameter] = field(default_factory=list)
    places: list[Place] = field(default_factory=list)

    def model(self, variant: partial[Model]) -> Model:
        transitions = self.whole()
        if unknown := [n for n in self.given if n not in self.values]:
            near = closest_match(unknown[0], self.values)
            known = f"there are {', '.join(self.values)}" if self.values else "it has none"
            help = f"did you mean {near}?" if near else known
            raise make_error(
                ModelError, "E0828", f"this net has no parameter {unknown[0]}", help=help
            )
        net = Net(name=self.title, places=tuple(self.places), transitions=transitions)
        if problems := check(net):
            raise ModelError(*problems)
        return Model(
            name=self.title,
            net=net,
            parameters=tuple(self.parameters),
            unitless=True,
            source=self.words.source,
            variant=variant if self.parameters else None,
        )

    def declared(self) -> tuple[list[str], int, int]:
        """Parameters and places, and how many groups and transitions follow; the names of the
        parameters of rates.
        """
        w = self.words
        if (word := w.word("f")) != "f":
            raise make_error(
                DataError,
                "E0822",
                f"{word!r} stands where the counts of a net (f …) are due",
                span=w.span,
            )
        counts = [w.integer("a count", 0) for _ in range(5)]
        if max(counts) > COUNTED:
            raise make_error(
                DataError,
                "E0821",
                f"there are more than {COUNTED:,} nodes; no net needs as many",
                span=w.span,
            )
        w.rest()
        markings, places, rates, transitions, groups = counts
        tokens = [self._parameter("count") for _ in range(markings)]
        self.places += [self._place(tokens) for _ in range(places)]
        return [self._parameter("number") for _ in range(rates)], groups, transitions

    def whole(self) -> tuple[Transition, ...]:
        speeds, groups, transitions = self.declared()
        priorities = [self._group() for _ in range(groups)]
        return tuple(self._transition(i + 1, speeds, priorities) for i in range(transitions))

    def _parameter(self, kind: str) -> str:
        name = self.words.word("the name of a parameter")
        written, span = self.words.real(f"the value of {name}"), self.words.span
        self.words.rest()
        value: Exact = Fraction(str(written))
        if name in self.given:
            value = number(
                str(self.given[name]),
                Names(values=self.values, places={}),
                f"the value given for {name}",
            )
        elif written == OPEN and not self.lenient:
            raise make_error(
                ModelError,
                "E0833",
                f"the parameter {name} has no value in the file",
                span=span,
                help=f"give it one: -p {name}=1",
            )
        if kind == "count" and not self.lenient and (value != int(value) or value < 0):
            raise make_error(
                ModelError,
                "E0825",
                f"{name} is {float(value):g}; it is a number of tokens",
                span=span,
            )
        self.values[name] = value
        self.parameters.append(
            Parameter(name=name, kind=kind, value=value, given=name in self.given, span=span)
        )
        return name

    def _place(self, tokens: list[str]) -> Place:
        w = self.words
        name, span = w.word("the name of a place").partition("|")[0], w.span
        held = w.integer(f"the initial marking of {name}")
        for _ in range(4):
            w.real("a coordinate")
        if colour := w.layers():
            raise make_error(
                ModelError,
                "E0823",
                f"the net is coloured (place {name}: {colour.split()[-1]})",
                span=span,
                help="unfold it first",
            )
        if held < 0:
            held = int(self.values[self._which(tokens, -held, name)])
        return Place(name=name, initial=held, span=span)

    def _which(self, names: list[str], i: int, of: str) -> str:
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
        self.words.real("a coordinate")
        self.words.real("a coordinate")
        found = self.words.integer("a priority", 1)
        self.words.rest()
        return found

    def _transition(self, i: int, speeds: list[str], priorities: list[int]) -> Transition:
        w = self.words
        name, span = w.word("the name of a transition").partition("|")[0], w.span
        written = w.real(f"the rate of {name}")
        servers, group = w.integer(f"the servers of {name}"), w.integer(f"the group of {name}", 0)
        inputs = w.integer(f"the number of arcs to {name}", 0)
        for _ in range(7):  # the way that it is turned, and three positions
            w.real("a coordinate")
        if guard := w.layers():
            raise make_error(
                ModelError,
                "E0823",
                f"the net is coloured ({name} has the guard {guard.split()[-1]})",
                span=span,
            )
        arcs = tuple(self._arcs(name, inputs))
        if written == ELSEWHERE and group == DETERMINISTIC:
            text = self._elsewhere(i, name, span)
            return Timed(
                name=name,
                distribution=distribution(
                    text, Names(values=self.values, places={}), f"the distribution of {name}", span
                ),
                arcs=arcs,
                span=span,
            )
        if written == ELSEWHERE:
            places = {p.name: p.name for p in self.places}
            rate = parse(
                self._elsewhere(i, name, span),
                Names(values=self.values, places=places),
                f"the rate of {name}",
                span,
            )
            servers = 1
        else:
            rate = Number(
                self.values[self._which(speeds, -int(written), name)]
                if written < 0
                else Fraction(str(written))
            )
        value = constant(rate)
        if value is not None and (value < 0 or (value == 0 and not group)) and not self.lenient:
            raise make_error(
                ModelError,
                "E0825",
                f"the rate of {name} is {float(value):g}; it is a positive number",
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
        many = INFINITE if servers == 0 else servers
        if value is None:
            return Timed(
                name=name,
                distribution=Exponential(rate=1.0),
                speed=rate,
                servers=many,
                arcs=arcs,
                span=span,
            )
        return Timed(
            name=name,
            distribution=Exponential(rate=float(value) or 1.0),
            servers=many,
            arcs=arcs,
            span=span,
        )

    def _arcs(self, name: str, count: int) -> Iterator[Arc]:
        """Arcs from places, to places, and inhibitor arcs, each kind with its number before it (the
        first stands with the transition).
        """
        w = self.words
        for kind in KINDS:
            many = count if kind is ArcKind.INPUT else w.integer(f"a number of arcs of {name}", 0)
            for _ in range(many):
                n, span = abs(w.integer("a multiplicity")), w.span  # a negative one is drawn broken
                place, points = (
                    w.integer("the number of a place", 1),
                    w.integer("a number of points", 0),
                )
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
                for _ in range(2 * points):
                    w.real("a coordinate")
                yield Arc(
                    kind=kind,
                    place=self.places[place - 1].name,
                    multiplicity=Number(Fraction(n)),
                    span=span,
                )

    # --- what stands in the .def

    def _elsewhere(self, i: int, name: str, span: Span) -> str:
        """The text that the ``.def`` has for a transition."""
        beside = Path(self.words.source.name).with_suffix(".def")
        try:
            text = beside.read_text(errors="backslashreplace")
        except (OSError, ValueError):
            help = "GreatSPN writes the two files together"
            raise self._missing(
                f"the rate of {name} depends on the marking and stands in {beside.name}, which "
                "cannot be read",
                span,
                help,
            ) from None
        found = re.search(rf"^\|{i}\s*\n([^\n|]+)", text.replace("\r\n", "\n"), re.MULTILINE)
        if found is None:
            raise self._missing(
                f"the rate of {name} is to stand in {beside.name} after |{i}, but does not", span
            )
        return found[1].strip().rstrip(";")

    def _missing(self, message: str, span: Span, help: str = "") -> SpnError:
        return make_error(DataError, "E0801", message, span=span, help=help)
