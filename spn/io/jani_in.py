"""Import of JANI (version 1) CTMCs and Markov automata as nets.

Each variable becomes a place that holds its offset from the lower bound. Automata with several
locations get a place per location. Each destination of an edge, or of a set of synchronised edges,
becomes a transition with the product of the rates. Constant increments become arcs; other
assignments flush and refill the place.

Edges without a rate become immediate transitions. Nondeterminism among them is resolved uniformly,
with a warning. See :mod:`spn.io.jani` for references.
"""

from __future__ import annotations

import json
import math
from collections.abc import Callable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from fractions import Fraction
from functools import partial, reduce
from itertools import product
from typing import Any

from spn.core.distributions.exponential import Exponential
from spn.core.errors import (
    DataError,
    Diagnostic,
    ModelError,
    Severity,
    SpnError,
    closest_match,
    make_error,
)
from spn.core.expr.evaluate import fold
from spn.core.expr.nodes import (
    ONE,
    Binary,
    BinaryOp,
    Exact,
    Node,
    Number,
    Tokens,
    constant,
    exact,
    places_of,
)
from spn.core.measure import Average, Measure, Passage, Throughput
from spn.core.model import Model, Parameter
from spn.core.net.check import check
from spn.core.net.model import Arc, ArcKind, Immediate, Net, Place, Timed, Transition
from spn.core.source import Source, Span
from spn.io.arithmetic import LARGEST_EXPONENT
from spn.io.jani_expressions import Scope, Variable, entries

MAX_TRANSITIONS = 10_000  # after composing the automata
ZERO = Number(Fraction(0))


def read(data: bytes, name: str, title: str, values: Mapping[str, object] | None = None) -> Model:
    """Read a JANI model, overriding its constants with ``values``.

    Raises DataError if the file is not JSON (E0820) or not JANI (E0822), and ModelError for
    unsupported features (E0832) or a constant without a value (E0833).
    """
    document, source = _document(data, name)
    overrides = values or {}
    scope = Scope(source=source, functions=entries(document, "functions"))
    return _Reader(document, title, overrides, scope).model(
        partial(_variant, data, name, title, overrides)
    )


def settable(data: bytes, name: str) -> tuple[str, ...]:
    """Return the names of the constants."""
    document, _ = _document(data, name)
    return tuple(str(c.get("name")) for c in entries(document, "constants"))


def _variant(
    data: bytes, name: str, title: str, values: Mapping[str, object], overrides: Mapping[str, Exact]
) -> Model:
    return read(data, name, title, {**values, **overrides})


def _document(data: bytes, name: str) -> tuple[dict[str, Any], Source]:
    text = data.decode("utf-8-sig", "backslashreplace")
    source = Source(name, text)
    try:
        document = json.loads(text, parse_float=_decimal, parse_constant=_reject_constant)
    except json.JSONDecodeError as error:
        at = min(error.pos, max(0, len(text) - 1))
        help = "was the file cut off, or edited by hand?"
        raise make_error(
            DataError,
            "E0820",
            f"this is not well-formed JSON: {error.msg}",
            span=Span(source, at, at + 1),
            help=help,
        ) from None
    except (RecursionError, ValueError) as error:
        raise make_error(
            DataError, "E0820", f"{name} cannot be read as JSON: {error or 'too many levels'}"
        ) from None
    if not isinstance(document, dict) or "automata" not in document:
        help = (
            "a profiling trace is read by `spn trace`"
            if isinstance(document, dict) and "traceEvents" in document
            else ""
        )
        raise make_error(
            DataError, "E0822", f"{name} is JSON, not a model: JANI has automata", help=help
        )
    return document, source


def _decimal(digits: str) -> Fraction:
    """Parse an exact decimal, rejecting exponents that could exhaust memory."""
    if abs(int(digits.lower().partition("e")[2] or "0")) > LARGEST_EXPONENT:
        raise ValueError(f"{digits[:40]} is out of range")
    return Fraction(digits)


def _reject_constant(word: str) -> float:
    raise ValueError(f"{word} is not a number")


@dataclass(frozen=True, slots=True, kw_only=True)
class _Edge:
    automaton: str
    name: str
    source: str
    guard: Node
    rate: Node | None
    destinations: tuple[tuple[Node, str, Mapping[str, Any]], ...]


@dataclass(slots=True)
class _Reader:
    document: dict[str, Any]
    title: str
    given: Mapping[str, object]
    scope: Scope
    rewards: set[str] = field(default_factory=set)
    places: list[Place] = field(default_factory=list)
    warnings: list[Diagnostic] = field(default_factory=list)
    state_rewards: dict[str, Node] = field(default_factory=dict)  # reward -> rate
    # reward -> (transition, reward per firing) pairs
    impulse_rewards: dict[str, list[tuple[str, Node]]] = field(default_factory=dict)

    def model(self, variant: Callable[[Mapping[str, Exact]], Model]) -> Model:
        kind = self.document.get("type")
        if kind not in ("ctmc", "ma"):
            raise self.scope.unsupported(
                f"this is a model of the type {kind}",
                "supported: ctmc (Markov chains in continuous time) and ma",
            )
        parameters = tuple(self._constants())
        automata = entries(self.document, "automata")
        for v in entries(self.document, "variables"):
            self._variable(v)
        for a in automata:
            for v in entries(a, "variables"):
                self._variable(v)
        location_places = {str(a.get("name")): self._locations(a) for a in automata}
        transitions = tuple(self._transitions(automata, location_places, kind))
        net = Net(
            name=str(self.document.get("name") or self.title),
            places=tuple(self.places),
            transitions=transitions,
        )
        if problems := check(net):
            raise ModelError(*problems)
        measures = tuple(self._measures(automata, location_places))
        return Model(
            name=net.name,
            net=net,
            parameters=parameters,
            measures=measures,
            unitless=True,
            warnings=tuple(self.warnings),
            source=self.scope.source,
            variant=variant if parameters else None,
        )

    # --- declarations

    def _constants(self) -> Iterator[Parameter]:
        declared = {str(c.get("name")): c for c in entries(self.document, "constants")}
        for name in self.given:
            if name not in declared:
                suggestion = closest_match(name, declared)
                available = f"there are {', '.join(declared)}" if declared else "it has none"
                raise make_error(
                    ModelError,
                    "E0828",
                    f"this model has no constant {name}",
                    help=f"did you mean {suggestion}?" if suggestion else available,
                )
        for name, c in declared.items():
            value = (
                self._override(name)
                if name in self.given
                else self._constant(c.get("value"), f"the constant {name}")
            )
            if value is None:  # an error only if the constant is used
                self.scope.open.add(name)
                continue
            self.scope.values[name] = value
            kind = (
                "count"
                if c.get("type") == "int" and value >= 0 and value == int(value)
                else "number"
            )
            yield Parameter(
                name=name,
                kind=kind,
                value=value,
                given=name in self.given,
                span=self.scope.at(name),
            )

    def _override(self, name: str) -> Exact:
        value = self.given[name]
        try:
            return (
                exact(value) if isinstance(value, int | float | Fraction) else Fraction(str(value))
            )
        except (ValueError, ZeroDivisionError):
            raise make_error(
                ModelError,
                "E0831",
                f"the value given for {name} is {value!r}, which is not a number",
            ) from None

    def _constant(self, expression: Any, what: str) -> Exact | None:
        return None if expression is None else constant(self._fold_constant(expression, what))

    def _fold_constant(self, expression: Any, what: str) -> Node:
        node = fold(self.scope.expression(expression))
        if constant(node) is None:
            raise self.scope.unsupported(f"{what} is not a constant", "")
        return node

    def _variable(self, v: dict[str, Any]) -> None:
        name, kind = str(v.get("name")), v.get("type")
        if name in self.scope.variables or name in self.scope.values:
            raise self.scope.unsupported(
                f"the name {name} is used twice",
                "local variables are read where their names are unique",
                name,
            )
        if v.get("transient"):
            self.rewards.add(name)
            return
        low = 0
        if isinstance(kind, dict) and kind.get("kind") == "bounded" and kind.get("base") == "int":
            low = int(self._constant(kind.get("lower-bound"), f"the lower bound of {name}") or 0)
        elif kind not in ("int", "bool"):
            raise self.scope.unsupported(f"the variable {name} is neither int nor bool", "", name)
        start = self._constant(v.get("initial-value"), f"the initial value of {name}")
        if start is None:
            raise self.scope.unsupported(
                f"the variable {name} has no initial value", "nets begin in one marking", name
            )
        if start != int(start) or start < low:
            raise self.scope.unsupported(
                f"the initial value of {name} is {float(start):g}; it must be an integer >= {low}",
                "",
                name,
            )
        self.scope.variables[name] = Variable(place=name, low=low)
        self.places.append(Place(name=name, initial=int(start) - low, span=self.scope.at(name)))

    def _locations(self, a: dict[str, Any]) -> dict[str, str]:
        """Create a place for each location, unless there is only one."""
        names = [str(x.get("name")) for x in entries(a, "locations")]
        initial = a.get("initial-locations") or []
        if len(initial) != 1:
            raise self.scope.unsupported(
                f"the automaton {a.get('name')} has {len(initial)} initial locations",
                "nets begin in one marking",
            )
        if len(names) < 2:
            return {}
        places = {n: f"{a.get('name')}.{n}" for n in names}
        self.places += [Place(name=p, initial=int(n == initial[0])) for n, p in places.items()]
        return places

    # --- transitions

    def _transitions(
        self, automata: Sequence[dict[str, Any]], places: Mapping[str, Mapping[str, str]], kind: str
    ) -> Iterator[Transition]:
        edges = {
            str(a.get("name")): [
                self._edge(str(a.get("name")), i, e) for i, e in enumerate(entries(a, "edges"))
            ]
            for a in automata
        }
        raw = {str(a.get("name")): entries(a, "edges") for a in automata}
        used: set[str] = set()
        count = n_immediate = 0
        for name, group in self._groups(edges, raw):
            for destinations in product(*(e.destinations for e in group)):
                count += 1
                if count > MAX_TRANSITIONS:
                    raise self.scope.unsupported(
                        f"the automata make more than {MAX_TRANSITIONS:,} transitions together",
                        "synchronise fewer edges",
                    )
                t = self._transition(_unique_name(name, used), group, destinations, places, kind)
                if t is not None:
                    n_immediate += isinstance(t, Immediate) and len(group[0].destinations) == 1
                    yield t
        if n_immediate > 1:
            message = (
                "where several edges without a rate are enabled at once, JANI leaves the choice "
                "open; here they are equally likely"
            )
            self.warnings.append(
                Diagnostic(code="W0503", message=message, severity=Severity.WARNING)
            )

    def _edge(self, automaton: str, i: int, e: dict[str, Any]) -> _Edge:
        rate = e.get("rate")
        destinations = []
        for d in entries(e, "destinations"):
            probability = (
                self.scope.expression(d["probability"].get("exp"))
                if isinstance(d.get("probability"), dict)
                else ONE
            )
            assignments = entries(d, "assignments")
            if len({a.get("index", 0) for a in assignments}) > 1:
                raise self.scope.unsupported(
                    f"edge {i + 1} of {automaton} assigns in several steps", ""
                )
            destinations.append(
                (
                    fold(probability),
                    str(d.get("location")),
                    {str(a.get("ref")): a.get("value") for a in assignments},
                )
            )
        guard, comment = e.get("guard"), str(e.get("comment", ""))
        return _Edge(
            automaton=automaton,
            name=str(
                e.get("action") or (comment if comment.isidentifier() else f"{automaton}.{i + 1}")
            ),
            source=str(e.get("location")),
            guard=fold(self.scope.expression(guard.get("exp"))) if isinstance(guard, dict) else ONE,
            rate=fold(self.scope.expression(rate.get("exp"))) if isinstance(rate, dict) else None,
            destinations=tuple(destinations),
        )

    def _groups(
        self, edges: Mapping[str, list[_Edge]], raw: Mapping[str, list[dict[str, Any]]]
    ) -> Iterator[tuple[str, tuple[_Edge, ...]]]:
        """Yield the sets of edges that fire together. Edges without an action fire alone."""
        for name, automaton_edges in edges.items():
            yield from (
                (e.name, (e,))
                for e, r in zip(automaton_edges, raw[name], strict=True)
                if not r.get("action")
            )
        system = self.document.get("system") or {}
        elements = [str(e.get("automaton")) for e in entries(system, "elements")] or list(edges)
        if unknown := [e for e in elements if e not in edges]:
            raise self.scope.unsupported(
                f"the composition names {unknown[0]}, which is not an automaton", ""
            )
        if sorted(elements) != sorted(edges):
            raise self.scope.unsupported(
                "an automaton stands several times in the composition, or not at all",
                "write it out",
            )
        by_action = {
            n: {
                a: [e for e, r in zip(automaton_edges, raw[n], strict=True) if r.get("action") == a]
                for a in {r.get("action") for r in raw[n]}
            }
            for n, automaton_edges in edges.items()
        }
        syncs = system.get("syncs")
        if syncs is None:
            actions = dict.fromkeys(
                str(r["action"]) for n in elements for r in raw[n] if r.get("action")
            )
            syncs = [
                {"synchronise": [a if a in by_action[n] else None for n in elements], "result": a}
                for a in actions
            ]
        for s in syncs:
            parts = [
                by_action[n].get(a, [])
                for n, a in zip(elements, s.get("synchronise") or [], strict=False)
                if a is not None
            ]
            if parts:
                yield from (
                    (str(s.get("result") or group[0].name), group) for group in product(*parts)
                )

    def _transition(
        self,
        name: str,
        group: Sequence[_Edge],
        destinations: Sequence[tuple[Node, str, Mapping[str, Any]]],
        places: Mapping[str, Mapping[str, str]],
        kind: str,
    ) -> Transition | None:
        """Build a transition, or return None if it can never fire."""
        probability = _product([c for c, _, _ in destinations])
        guard = reduce(_conjoin, (e.guard for e in group))
        if ZERO in (probability, guard):
            return None
        arcs = []
        for e, (_, to, _) in zip(group, destinations, strict=True):
            locations = places[e.automaton]
            if locations:
                for at, arc_kind in ((e.source, ArcKind.INPUT), (to, ArcKind.OUTPUT)):
                    if at not in locations:
                        raise self.scope.unsupported(
                            f"an edge of {e.automaton} leads to {at}, which is not a location", ""
                        )
                    arcs.append(Arc(kind=arc_kind, place=locations[at]))
        assignments = [
            (ref, value) for _, _, changes in destinations for ref, value in changes.items()
        ]
        if len({ref for ref, _ in assignments if ref not in self.rewards}) < sum(
            ref not in self.rewards for ref, _ in assignments
        ):
            raise self.scope.unsupported(f"the edges of {name} assign one variable twice", "")
        for ref, value in assignments:
            if ref in self.rewards:
                self.impulse_rewards.setdefault(ref, []).append(
                    (name, fold(self.scope.expression(value)))
                )
            else:
                arcs += self._assignment_arcs(ref, value, name)
        when = None if guard == ONE else guard
        if all(e.rate is None for e in group):
            if kind == "ctmc":
                raise self.scope.unsupported(
                    f"the edges of {name} have no rate", "in a ctmc every edge has one"
                )
            return Immediate(name=name, arcs=tuple(arcs), guard=when, weight=probability)
        rate = fold(_product([probability, *(e.rate for e in group if e.rate is not None)]))
        value = constant(rate)
        if value is None:
            return Timed(
                name=name,
                distribution=Exponential(rate=1.0),
                speed=rate,
                arcs=tuple(arcs),
                guard=when,
            )
        if not 0 <= value < math.inf:
            raise make_error(
                ModelError,
                "E0825",
                f"the rate of {name} is {float(value):g}; it must be a positive number",
            )
        return (
            Timed(
                name=name, distribution=Exponential(rate=float(value)), arcs=tuple(arcs), guard=when
            )
            if value
            else None
        )

    def _assignment_arcs(self, ref: str, value: Any, name: str) -> Iterator[Arc]:
        """Encode an assignment as a constant change, or as a flush followed by an output arc."""
        if ref not in self.scope.variables:
            raise self.scope.unsupported(f"{name} assigns {ref}, which is not a variable", "", ref)
        v = self.scope.variables[ref]
        new = fold(self.scope.expression(value) - Number(Fraction(v.low)))
        change = _change(new, v.place)
        if change is None:
            yield Arc(kind=ArcKind.FLUSH, place=v.place)
            if new != ZERO:
                yield Arc(kind=ArcKind.OUTPUT, place=v.place, multiplicity=new)
        elif change:
            yield Arc(
                kind=ArcKind.INPUT if change < 0 else ArcKind.OUTPUT,
                place=v.place,
                multiplicity=Number(abs(change)),
            )

    # --- properties

    def _measures(
        self, automata: Sequence[dict[str, Any]], places: Mapping[str, Mapping[str, str]]
    ) -> Iterator[Measure]:
        self.state_rewards = self._read_state_rewards(automata, places)
        omitted = []
        for p in entries(self.document, "properties"):
            body = self._convert_property(p.get("expression"))
            if body is None:
                omitted.append(str(p.get("name")))
            else:
                yield Measure(
                    name=str(p.get("name")), body=body, span=self.scope.at(str(p.get("name")))
                )
        if omitted:
            message = (
                "properties other than averages, passage times, or reachability probabilities "
                f"within a time are left out: {', '.join(omitted)}"
            )
            if self.scope.open:
                message += f" (without a value: {', '.join(sorted(self.scope.open))})"
            self.warnings.append(
                Diagnostic(code="W0503", message=message, severity=Severity.WARNING)
            )

    def _read_state_rewards(
        self, automata: Sequence[dict[str, Any]], places: Mapping[str, Mapping[str, str]]
    ) -> dict[str, Node]:
        rewards: dict[str, Node] = {}
        for a in automata:
            locations = places[str(a.get("name"))]
            for at in entries(a, "locations"):
                for v in entries(at, "transient-values"):
                    value = self.scope.expression(v.get("value"))
                    if locations:
                        value = Tokens(locations[str(at.get("name"))]) * value
                    ref = str(v.get("ref"))
                    rewards[ref] = rewards[ref] + value if ref in rewards else value
        return rewards

    def _convert_property(self, e: Any) -> Node | None:
        """Convert a property to a measure, or return None if it is unsupported."""
        if (
            not isinstance(e, dict)
            or e.get("op") != "filter"
            or not isinstance(e.get("values"), dict)
        ):
            return None
        values, states = e["values"], e.get("states")
        if not isinstance(states, dict) or states.get("op") != "initial":
            return None
        inner = values.get("exp")
        try:
            match values.get("op"):
                case "Smin" | "Smax":
                    return self._average(inner)
                case "Pmin" | "Pmax":
                    return self._bounded_reachability(inner)
                case "Emin" | "Emax" if (
                    values.get("accumulate") == ["time"]
                    and "reach" in values
                    and self._is_time(inner)
                ):
                    return Passage(fold(self.scope.expression(values["reach"])))
        except SpnError:  # not expressible as a marking expression
            return None
        return None

    def _average(self, inner: Any) -> Node:
        if not isinstance(inner, str) or inner not in self.rewards:
            return Average(fold(self.scope.expression(inner)))
        parts: list[Node] = [
            Throughput(t) if gain == ONE else Throughput(t) * gain
            for t, gain in self.impulse_rewards.get(inner, [])
        ]
        if inner in self.state_rewards:
            parts.append(Average(fold(self.state_rewards[inner])))
        if any(places_of(gain) for _, gain in self.impulse_rewards.get(inner, [])) or not parts:
            raise self.scope.unsupported("a reward of an edge that depends on the marking", "")
        return reduce(lambda a, b: a + b, parts)

    def _is_time(self, inner: Any) -> bool:
        return inner == 1 or (
            isinstance(inner, str)
            and self.state_rewards.get(inner) == ONE
            and inner not in self.impulse_rewards
        )

    def _bounded_reachability(self, path: Any) -> Node | None:
        """Convert a time-bounded ``P(F condition)``."""
        if not isinstance(path, dict) or path.get("op") != "F":
            return None
        bounds = path.get("time-bounds") or {}
        if set(bounds) != {"upper"}:
            return None
        within = constant(fold(self.scope.expression(bounds["upper"])))
        return (
            None
            if within is None
            else Passage(fold(self.scope.expression(path.get("exp"))), within=within)
        )


def _unique_name(name: str, used: set[str]) -> str:
    candidate, k = name, 2
    while candidate in used:
        candidate, k = f"{name}_{k}", k + 1
    used.add(candidate)
    return candidate


def _conjoin(a: Node, b: Node) -> Node:
    return b if a == ONE else a if b == ONE else fold(Binary(BinaryOp.AND, a, b))


def _product(factors: Sequence[Node]) -> Node:
    others = [f for f in factors if f != ONE]
    return reduce(lambda a, b: a * b, others) if others else ONE


def _change(node: Node, place: str) -> Fraction | None:
    """Return c if the expression is ``#place + c`` for an integer c, otherwise None."""
    match node:
        case Tokens(place=p) if p == place:
            return Fraction(0)
        case (
            Binary(op=BinaryOp.ADD, left=Number(value=v), right=rest)
            | Binary(op=BinaryOp.ADD, left=rest, right=Number(value=v))
        ):
            change, step = _change(rest, place), Fraction(v)
        case Binary(op=BinaryOp.SUB, left=rest, right=Number(value=v)):
            change, step = _change(rest, place), -Fraction(v)
        case _:
            return None
    return None if change is None or step.denominator != 1 else change + step
