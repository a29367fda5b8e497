"""State and checks that the importers share."""

import math
import re
from collections.abc import Callable, Iterable, Mapping
from dataclasses import replace
from functools import reduce
from graphlib import CycleError, TopologicalSorter
from typing import Any

from spn.core.distributions.base import Distribution
from spn.core.distributions.exponential import Exponential
from spn.core.distributions.factory import distribution
from spn.core.distributions.mixture import Mixture
from spn.core.distributions.shifted import Shifted
from spn.core.errors import (
    DataError,
    Diagnostic,
    ModelError,
    Severity,
    SpnError,
    make_error,
    suggest_closest,
)
from spn.core.expr.nodes import ONE, Exact, Node, Number, Tokens, constant, places_of
from spn.core.figure import Figure, Point
from spn.core.measure import Measure
from spn.core.model import Model, Parameter
from spn.core.net.check import check
from spn.core.net.model import Arc, ArcKind, Net, Order, Place, Timed, Transition
from spn.core.shell import quote
from spn.core.source import Source, Span
from spn.io.formats.arithmetic import Names, number, parse
from spn.io.formats.choice import Choice
from spn.io.formats.xml import Element
from spn.structural.token_identity import list_essential_timers

MAX_COORDINATE = 1e7  # in a drawing; this also excludes NaN


class Importer:
    """Collects the parts of a model while a file is read."""

    def __init__(self, choice: Choice) -> None:
        self.choice = choice
        self.names = Names()
        self.parameters: list[Parameter] = []
        self.places: list[Place] = []
        self.transitions: list[Transition] = []
        self.measures: list[Measure] = []
        self.warnings: list[Diagnostic] = []
        self.figures: dict[int, Figure] = {}

    def build(self, name: str, source: Source, span: Span | None = None) -> Model:
        """Validate the net and return the model."""
        net = Net(
            name=name, places=tuple(self.places), transitions=tuple(self.transitions), span=span
        )
        if problems := check(net):
            raise ModelError(*problems)
        # In other tools a service belongs to no token, and goes on if another transition takes one.
        if served := {timer.places[0] for timer in list_essential_timers(net)}:
            places = (replace(p, order=Order.RANDOM) if p.name in served else p for p in net.places)
            net = replace(net, places=tuple(places))
        return Model(
            name=name,
            net=net,
            parameters=tuple(self.parameters),
            measures=tuple(self.measures),
            unitless=True,
            warnings=tuple({w.message: w for w in self.warnings}.values()),
            source=source,
            figures=self.figures,
        )

    def warn(self, message: str, span: Span | None, code: str = "W0503", help: str = "") -> None:
        """Record a warning for the imported model."""
        self.warnings.append(
            Diagnostic(code=code, message=message, span=span, help=help, severity=Severity.WARNING)
        )

    def lose(self, problem: str, span: Span | None, fallback: str = "ignores it") -> None:
        """Raise E0832 for a feature that may affect results, or warn if the import is lossy."""
        if not self.choice.lossy:
            help = f"a lossy import (`spn solve --lossy`) {fallback}, which may change the results"
            raise make_error(ModelError, "E0832", problem, span=span, help=help)
        self.warn(f"{problem}; the lossy import {fallback}", span, "W0505")

    def lose_distribution(self, name: str, text: str, span: Span | None) -> Distribution:
        """Report an unsupported distribution and return its substitute."""
        problem = (
            f"the distribution {text[:60]!r}, which is not read" if text else "no distribution"
        )
        self.lose(f"{name} has {problem}", span, "uses an exponential distribution of rate 1")
        return Exponential(rate=1.0)

    def allow(self, e: Element, children: str, attributes: str = ".*") -> None:
        """Report the children and attributes whose names do not match the regular expressions."""
        for child in e.children:
            if child.space in ("", e.space) and not re.fullmatch(children, child.name):
                self.lose(f"<{child.name}> in <{e.name}> is not supported", child.span)
        for key in e.attributes:
            if not re.fullmatch(attributes, key):
                self.lose(f"the attribute {key} of <{e.name}> is not supported", e.span)

    def define(self, name: str, text: str, integer: bool, span: Span | None) -> None:
        """Define a parameter, or an abbreviation if the expression depends on the marking."""
        overridden = name in self.choice.values
        what = f"the constant {name}"
        if overridden:
            node: Node = Number(
                number(str(self.choice.values[name]), self.names, f"the value given for {name}")
            )
        elif text:
            node = parse(text, replace(self.names, integer_division=integer), what, span)
        else:
            message = f"the parameter {name} has no value in the file"
            raise make_error(
                ModelError,
                "E0833",
                message,
                span=span,
                help=f"give it one: -p {quote(f'{name}=1')}",
            )
        self.names.terms[name] = node
        if not integer:
            self.names.reals.add(name)
        if (value := constant(node)) is not None:
            if integer and value != int(value):
                message = f"{name} is {float(value):g}; it is declared as an integer"
                raise make_error(ModelError, "E0831", message, span=span)
            kind = "count" if integer else "number"
            self.parameters.append(
                Parameter(name=name, kind=kind, value=value, given=overridden, span=span)
            )

    def define_all(self, definitions: Mapping[str, tuple[str, bool, Span]]) -> None:
        """Call :meth:`define` in dependency order."""
        order = TopologicalSorter[str](dict.fromkeys(definitions, ()))
        for name, (text, _, _) in definitions.items():
            order.add(name, *(w for w in re.findall(r"(?<![#\w])\w+", text) if w in definitions))
        try:
            for name in order.static_order():
                self.define(name, *definitions[name])
        except CycleError as error:
            cycle = error.args[1]
            message = f"the definitions {' -> '.join(cycle)} are circular"
            raise make_error(ModelError, "E0831", message, span=definitions[cycle[0]][2]) from None

    def integer(self, text: str, what: str, span: Span | None, minimum: int = 0) -> int:
        """Evaluate a constant expression that must be an integer of at least ``minimum``."""
        return require_integer(parse(text, self.names, what, span), what, span, minimum)

    def add_measure(
        self,
        name: str,
        text: str,
        span: Span | None,
        time: Exact | None = None,
        convert: Callable[[Node], Node] | None = None,
    ) -> None:
        """Add a formula of ``P{}``, ``E{}`` and ``X{}`` terms, or warn that it is omitted.

        ``convert`` turns a formula of another form into measures.
        """
        names = replace(self.names, measure=True, time=time)
        try:
            body = parse(text, names, "the formula", span)
            body = convert(body) if convert else body
        except ModelError:
            body = None
        if body is None or places_of(body):
            self.warn(f"the formula {text!r} is not read", span)
        elif all(m.name != name for m in self.measures):
            self.measures.append(Measure(name=name, body=body, span=span))


def require_integer(node: Node, what: str, span: Span | None, minimum: int = 0) -> int:
    """Return the value of a constant integer in [minimum, 2^63), or raise ModelError."""
    value = constant(node)
    if value is None or not minimum <= value < 2**63 or value != int(value):
        actual = "not constant" if value is None else f"{_clip(value):g}"
        message = f"{what} is {actual}; it must be an integer >= {minimum} and below 2^63"
        raise make_error(ModelError, "E0825", message, span=span)
    return int(value)


def _clip(value: Exact) -> float:
    return float(max(-1e308, min(value, 1e308)))


def make_arcs(
    kind: ArcKind, multiplicities: Mapping[str, Node], what: str, span: Span | None
) -> list[Arc]:
    """Return an arc for each place whose multiplicity is not the constant 0."""
    return [
        Arc(kind=kind, place=place, multiplicity=n, span=span)
        for place, n in multiplicities.items()
        if constant(n) is None or require_integer(n, what, span)
    ]


def exponential(rate: Node, *, name: str, span: Span | None = None, **fields: Any) -> Timed:
    """Return an exponential transition whose rate may depend on the marking."""
    value = constant(rate)
    if value is None:
        fields["speed"] = rate
    elif not math.ulp(0) < value < 1e308:
        message = f"the rate of {name} is {_clip(value):g}; it must be a positive number"
        raise make_error(ModelError, "E0825", message, span=span)
    return Timed(name=name, distribution=Exponential(rate=float(value or 1)), span=span, **fields)


def truncated_exponential(rate: float, low: float, high: float) -> Distribution:
    """Return an exponential distribution conditioned on an interval."""
    decay = rate * (high - low)
    if not (decay > 0 and low >= 0):
        raise ValueError("the rate and the length of the interval must be positive")
    if math.exp(-decay) < math.ulp(1):
        return Shifted(distribution=Exponential(rate=rate), by=low)
    # The Taylor series of the density about the upper end is a mixture of beta densities.
    weights = {k: decay**k / math.factorial(k) / math.expm1(decay) for k in range(1, 120)}
    return Mixture(
        parts=tuple(
            (w, distribution("beta", alpha=1, beta=k, low=low, high=high))
            for k, w in weights.items()
            if w > math.ulp(1)
        )
    )


def enabling_condition(t: Transition) -> Node:
    """Return the conjunction of the guard and the conditions of input and inhibitor arcs."""
    conditions: list[Node] = [
        Tokens(a.place) >= a.multiplicity for a in t.arcs if a.kind is ArcKind.INPUT
    ]
    conditions += [Tokens(a.place) < a.multiplicity for a in t.arcs if a.kind is ArcKind.INHIBITOR]
    return reduce(lambda a, b: a & b, conditions, ONE if t.guard is None else t.guard)


def select_net(root: Element, nets: list[tuple[Element, list[str]]], name: str) -> Element:
    """Select the only net, or the one that has ``name`` among its names."""
    if not nets:
        raise make_error(DataError, "E0822", "there is no net in this file", span=root.span)
    matches = [e for e, names in nets if not name or name in names]
    if len(matches) == 1:
        return matches[0]
    available = [names[0] for _, names in nets]
    if name:
        message = (
            f"{len(matches)} nets are called {name}"
            if matches
            else f"there is no net {name} in this file"
        )
        help = f"{suggest_closest(name, available)} there are {', '.join(available)}".strip()
    else:
        message = f"there are {len(nets)} nets in this file: {', '.join(available)}"
        help = f"select one after the file name: {root.span.source.name}#{available[0]}"
    raise make_error(
        DataError, "E0830", message, span=(matches[1] if matches else root).span, help=help
    )


def index_by(key: str, elements: Iterable[Element]) -> dict[str, Element]:
    """Index elements by an attribute that must be present and unique."""
    index: dict[str, Element] = {}
    for e in elements:
        if not e.get(key):
            raise element_error("E0824", f"a {e.name} has no {key}", e)
        if index.setdefault(e.get(key), e) is not e:
            raise element_error("E0824", f"the {key} {e.get(key)} is used twice", e)
    return index


def read_points(elements: Iterable[Element], x: float = 0, y: float = 0) -> tuple[Point, ...]:
    """Return the positions of elements, moved by x and y, or none if any is invalid.

    A drawing cannot change a result, so a damaged one is no error.
    """
    try:
        points = tuple((float(e.get("x")) + x, float(e.get("y")) + y) for e in elements)
    except ValueError:
        return ()
    return points if all(math.hypot(*point) < MAX_COORDINATE for point in points) else ()


def element_error(code: str, message: str, e: Element, help: str = "") -> SpnError:
    """Create a ModelError located at an XML element."""
    return make_error(ModelError, code, message, span=e.span, help=help)
