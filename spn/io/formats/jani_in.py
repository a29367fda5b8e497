"""Import of JANI (version 1) CTMCs and Markov automata as nets.

Each variable becomes a place that holds its offset from the lower bound. Automata with several
locations get a place per location. Each destination of an edge, or of a set of synchronised edges,
becomes a transition with the product of the rates. Constant increments become arcs; other
assignments flush and refill the place.

Edges without a rate become immediate transitions. Nondeterminism among them that may affect the
results needs a lossy import, which resolves it uniformly. See :mod:`spn.io.formats.jani` for references.
"""

from __future__ import annotations

import json
import math
from collections import Counter, defaultdict
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import replace
from fractions import Fraction
from functools import cached_property, reduce
from itertools import accumulate, combinations, product, zip_longest
from operator import or_
from typing import Any

from spn.core.errors import DataError, ModelError, SpnError, make_error
from spn.core.expr.evaluate import fold
from spn.core.expr.nodes import (
    ONE,
    Binary,
    BinaryOp,
    Conditional,
    Exact,
    Node,
    Number,
    Tokens,
    constant,
    places_of,
)
from spn.core.immutable import immutable
from spn.core.measure import Average, Horizon, Measure, Passage, Throughput
from spn.core.model import Model, Parameter
from spn.core.net.model import Arc, ArcKind, Immediate, Net, Place, Timed, Transition
from spn.core.source import Source, Span
from spn.io.formats.arithmetic import LARGEST_EXPONENT, ZERO, number, total
from spn.io.formats.choice import Choice
from spn.io.formats.importer import Importer, enabling_condition, exponential
from spn.io.formats.jani_expressions import Scope, Variable, entries
from spn.io.formats.nondeterminism import (
    MAX_MARKINGS,
    ends_without_delay,
    find_relevant_choice,
    reachability_graph,
)
from spn.proofs import Z3_LOCK
from spn.statespace.space import Graph

MAX_TRANSITIONS = 10_000  # after composing the automata
_EXPRESSION_KEYS = {"exp", "left", "right", "if", "then", "else", "args", "ref", "value"}


def read(data: bytes, name: str, title: str, choice: Choice) -> Model:
    """Read a JANI model.

    Raises DataError if the file is not JSON (E0820) or not JANI (E0822), and ModelError for
    unsupported features (E0832) or a constant without a value (E0833).
    """
    document, source = _document(data, name)
    scope = Scope(source=source, functions=entries(document, "functions"))
    return _Reader(document, scope, choice).model(title)


def settable(data: bytes, name: str, net: str) -> tuple[str, ...]:
    """Return the names of the constants."""
    document, _ = _document(data, name)
    return tuple(str(c.get("name")) for c in entries(document, "constants"))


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


@immutable(kw_only=True)
class _Edge:
    automaton: str
    name: str
    action: str
    source: str
    guard: Node
    rate: Node | None
    destinations: tuple[tuple[Node, str, Mapping[str, Any]], ...]
    moves: tuple[tuple[str, str], ...] = ()  # the source and target places of merged edges


class _Reader(Importer):
    def __init__(self, document: dict[str, Any], scope: Scope, choice: Choice) -> None:
        super().__init__(choice)
        self.document = document
        self.scope = scope
        self.rewards: dict[str, Node] = {}  # the default value of each transient variable
        self.impulse_rewards: dict[str, list[tuple[str, Node]]] = {}  # (transition, reward) pairs
        self.choices: list[Sequence[_Edge]] = []  # the sets of edges that fire together
        self.choice_of: list[int] = []  # for each transition
        self.out_of_range: dict[str, dict[str, Node]] = defaultdict(dict)  # by transition, variable

    def model(self, title: str) -> Model:
        kind = self.document.get("type")
        if kind not in ("ctmc", "ma"):
            raise self.scope.unsupported(
                f"this is a model of the type {kind}",
                "supported: ctmc (Markov chains in continuous time) and ma",
            )
        self.parameters += self._constants()
        automata = self._instantiate()
        for owner in (self.document, *automata):
            for v in entries(owner, "variables"):
                self._variable(v)
            if owner.get("restrict-initial", {"exp": True}) != {"exp": True}:
                self.lose("restrict-initial is not supported", self.scope.at("restrict-initial"))
        places = {a["name"]: self._locations(a) for a in automata}
        self.scope.transient = self._read_state_rewards(automata, places)
        self._add_transitions(automata, places, kind)
        self._check_ranges()
        self._check_choices()
        self.measures += self._measures()
        return self.build(str(self.document.get("name") or title), self.scope.source)

    # --- declarations

    def _instantiate(self) -> list[dict[str, Any]]:
        """Copy an automaton for each element of the system, qualifying ambiguous local names."""
        declared = {str(a.get("name")): a for a in entries(self.document, "automata")}
        elements = entries(self.document.get("system"), "elements")
        names = [str(e.get("automaton")) for e in elements] or list(declared)
        if unknown := [n for n in names if n not in declared]:
            raise self.scope.unsupported(
                f"the composition names {unknown[0]}, which is not an automaton", ""
            )
        owners = [self.document, *(declared[n] for n in names)]
        uses = Counter(str(v.get("name")) for a in owners for v in entries(a, "variables"))
        automata = []
        used = Counter[str]()
        for a in owners[1:]:
            name = _unique_name(str(a.get("name")), used)
            local = {
                n: f"{name}.{n}"
                for v in entries(a, "variables")
                if uses[n := str(v.get("name"))] > 1
            }
            variables = [
                {**v, "name": local.get(str(v.get("name")), v.get("name"))}
                for v in entries(a, "variables")
            ]
            automata.append(
                {**(_rename(a, local) if local else a), "name": name, "variables": variables}
            )
        return automata

    def _constants(self) -> Iterator[Parameter]:
        declared = {str(c.get("name")): c for c in entries(self.document, "constants")}
        for name, c in declared.items():
            value = (
                number(str(self.choice.values[name]), self.names, f"the value given for {name}")
                if name in self.choice.values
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
                given=name in self.choice.values,
                span=self.scope.at(name),
            )

    def _constant(self, expression: Any, what: str) -> Exact | None:
        return None if expression is None else constant(self._fold_constant(expression, what))

    def _fold_constant(self, expression: Any, what: str) -> Node:
        node = fold(self.scope.expression(expression))
        if constant(node) is None:
            raise self.scope.unsupported(f"{what} is not a constant", "")
        return node

    def _variable(self, v: dict[str, Any]) -> None:
        name = str(v.get("name"))
        kind = v.get("type")
        if name in self.scope.variables or name in self.scope.values:
            raise self.scope.unsupported(
                f"the name {name} is used twice",
                "",
                name,
            )
        if v.get("transient"):
            self.rewards[name] = self._fold_constant(v.get("initial-value", 0), name)
            return
        low = 0
        high = None
        if isinstance(kind, dict) and kind.get("kind") == "bounded" and kind.get("base") == "int":
            low = int(self._constant(kind.get("lower-bound"), f"the lower bound of {name}") or 0)
            limit = self._constant(kind.get("upper-bound"), f"the upper bound of {name}")
            high = None if limit is None else int(limit)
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
        self.scope.variables[name] = Variable(
            place=name, low=low, high=high, bounded=isinstance(kind, dict) and "lower-bound" in kind
        )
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

    def _add_transitions(
        self, automata: Sequence[dict[str, Any]], places: Mapping[str, Mapping[str, str]], kind: str
    ) -> None:
        edges = {}
        for a, element in zip_longest(automata, entries(self.document.get("system"), "elements")):
            name = a["name"]
            edges[name] = [self._edge(name, i, e) for i, e in enumerate(entries(a, "edges"))]
            for action in (element or {}).get("input-enable") or []:
                edges[name] += _input_enabling_loops(a, edges[name], str(action), kind)
        if self._is_too_large(edges):
            edges = {name: _merge(own, places[name]) for name, own in edges.items()}
        if self._is_too_large(edges):
            raise self.scope.unsupported(
                f"the automata make more than {MAX_TRANSITIONS:,} transitions together",
                "synchronise fewer edges",
            )
        used = Counter[str]()
        for name, group in self._groups(edges):
            for destinations in product(*(e.destinations for e in group)):
                t = self._transition(_unique_name(name, used), group, destinations, places, kind)
                if t is not None:
                    self.transitions.append(t)
                    self.choice_of.append(len(self.choices))
            self.choices.append(group)

    def _is_too_large(self, edges: Mapping[str, list[_Edge]]) -> bool:
        sizes = (math.prod(len(e.destinations) for e in group) for _, group in self._groups(edges))
        return any(n > MAX_TRANSITIONS for n in accumulate(max(size, 1) for size in sizes))

    @cached_property
    def _explored(self) -> tuple[Net, Graph | None]:
        net = self.build("", self.scope.source).net
        return net, reachability_graph(net)

    def _find_violations(self) -> set[tuple[str, str]]:
        """Return the pairs of a transition and a variable that its guard may not keep in range."""
        conditions = {
            (t.name, variable): fold(violation if t.guard is None else t.guard & violation)
            for t in self.transitions
            for variable, violation in self.out_of_range[t.name].items()
        }
        if not conditions:
            return set()
        from spn.proofs.prover import select_possible

        spans = {
            v.place: v.high - v.low for v in self.scope.variables.values() if v.high is not None
        }
        with Z3_LOCK:
            possible = select_possible(list(conditions.values()), spans)
        return {pair for pair, condition in conditions.items() if condition in possible}

    def _check_ranges(self) -> None:
        """Reject a model that takes a variable out of its range within the explored states.

        Each assignment whose guard does not exclude this is replaced, where it would do so, by a
        transition that changes nothing.
        """
        possible = self._find_violations()
        checked: list[Transition] = []
        probes = {}
        for t in self.transitions:
            guard = ONE if t.guard is None else t.guard
            tests = [
                a for a in t.arcs if a.kind is ArcKind.INPUT and a.place not in self.scope.variables
            ]
            arcs = tuple(replace(a, kind=ArcKind.TEST) for a in tests)
            for variable, violation in self.out_of_range[t.name].items():
                if (t.name, variable) not in possible:
                    continue
                probe = replace(t, name=f"{t.name} {variable}", arcs=arcs, guard=guard & violation)
                probes[len(checked)] = t.name, variable
                checked.append(probe)
                guard &= ~violation
            checked.append(replace(t, guard=guard))
        net = Net(name="", places=tuple(self.places), transitions=tuple(checked))
        graph = reachability_graph(net) if probes else None
        if probes and graph is None:
            names = ", ".join(sorted({variable for _, variable in probes.values()}))
            message = f"the model is too large to check that it keeps {names} in range"
            self.warn(message, None, help="results are invalid if an assignment leaves the range")
        if graph and (fired := probes.keys() & set(graph.transition.tolist())):
            name, variable = probes[min(fired)]
            message = f"{name} can take {variable} out of its declared range"
            help = "add a guard to the edge, or widen the range"
            raise make_error(ModelError, "E0825", message, span=self.scope.at(variable), help=help)

    def _check_choices(self) -> None:
        """Report nondeterminism, unless it is unreachable or makes no difference."""
        instant = [g for g in self.choices if all(e.rate is None and e.guard != ZERO for e in g)]
        pair = next((p for p in combinations(instant, 2) if not _exclusive(*p)), None)
        if pair is None:
            return
        problem = (
            f"the choice between {pair[0][0].name} and {pair[1][0].name} may be nondeterministic, "
            f"and the model is too large to check ({MAX_MARKINGS:,} states)"
        )
        if graph := self._explored[1]:
            earned = defaultdict(list)
            for variable, rewards in self.impulse_rewards.items():
                for name, gain in rewards:
                    earned[name].append((variable, name if places_of(gain) else gain))
            names = [t.name for t in self.transitions]
            rivals = find_relevant_choice(graph, self.choice_of, [earned[n] for n in names])
            if rivals is None:
                return
            first, second = (names[i] for i in rivals)
            problem = f"the choice between {first} and {second} is nondeterministic"
        self.lose(problem, None, "makes enabled edges without a rate equally likely")

    def _edge(self, automaton: str, i: int, e: dict[str, Any]) -> _Edge:
        rate = e.get("rate")
        destinations = []
        for d in entries(e, "destinations"):
            probability = (
                self.scope.expression(d["probability"].get("exp"))
                if isinstance(d.get("probability"), dict)
                else ONE
            )
            # Storm puts the rewards that all destinations earn on the edge.
            assignments = [*entries(e, "assignments"), *entries(d, "assignments")]
            repeats = len({str(a.get("ref")) for a in assignments}) < len(assignments)
            if repeats or len({a.get("index", 0) for a in assignments}) > 1:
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
        guard = e.get("guard")
        comment = str(e.get("comment", ""))
        return _Edge(
            automaton=automaton,
            name=str(
                e.get("action") or (comment if comment.isidentifier() else f"{automaton}.{i + 1}")
            ),
            action=str(e.get("action") or ""),
            source=str(e.get("location")),
            guard=fold(self.scope.expression(guard.get("exp"))) if isinstance(guard, dict) else ONE,
            rate=fold(self.scope.expression(rate.get("exp"))) if isinstance(rate, dict) else None,
            destinations=tuple(destinations),
        )

    def _groups(self, edges: Mapping[str, list[_Edge]]) -> Iterator[tuple[str, tuple[_Edge, ...]]]:
        """Yield the sets of edges that fire together. Edges without an action fire alone."""
        elements = list(edges)
        by_action: dict[str, dict[str, list[_Edge]]] = {n: {} for n in elements}
        for e in (e for own in edges.values() for e in own):
            if e.action:
                by_action[e.automaton].setdefault(e.action, []).append(e)
            else:
                yield e.name, (e,)
        syncs = (self.document.get("system") or {}).get("syncs")
        if syncs is None:
            syncs = [
                {"synchronise": [a if a in by_action[n] else None for n in elements], "result": a}
                for a in dict.fromkeys(a for n in elements for a in by_action[n])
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
            if e.moves:
                arcs += [
                    Arc(kind=arc_kind, place=place, multiplicity=Tokens(move[0]))
                    for move in e.moves
                    for arc_kind, place in zip((ArcKind.INPUT, ArcKind.OUTPUT), move, strict=True)
                    if move[0] != move[1]
                ]
            elif locations:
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
        return None if rate == ZERO else exponential(rate, name=name, arcs=tuple(arcs), guard=when)

    def _assignment_arcs(self, ref: str, value: Any, name: str) -> Iterator[Arc]:
        """Encode an assignment as a constant change, or as a flush followed by an output arc."""
        if ref not in self.scope.variables:
            raise self.scope.unsupported(f"{name} assigns {ref}, which is not a variable", "", ref)
        v = self.scope.variables[ref]
        new = fold(self.scope.expression(value) - Number(Fraction(v.low)))
        change = _change(new, v.place)
        violations = [new < 0] if v.bounded else []
        if v.high is not None:
            violations.append(new > v.high - v.low)
        if violations and (violation := fold(reduce(or_, violations))) != ZERO:
            self.out_of_range[name][ref] = violation
        # An input arc would block silently where an unbounded variable becomes negative.
        if change is None or (change < 0 and not v.bounded):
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

    def _measures(self) -> Iterator[Measure]:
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
            message = f"unsupported properties are left out: {', '.join(omitted)}"
            if self.scope.open:
                message += f" (without a value: {', '.join(sorted(self.scope.open))})"
            self.warn(message, None)

    def _read_state_rewards(
        self, automata: Sequence[dict[str, Any]], places: Mapping[str, Mapping[str, str]]
    ) -> dict[str, Node]:
        rewards = dict(self.rewards)
        for a in automata:
            locations = places[str(a.get("name"))]
            for at in entries(a, "locations"):
                for v in entries(at, "transient-values"):
                    value = self.scope.expression(v.get("value"))
                    ref = str(v.get("ref"))
                    if locations:
                        value = Conditional(
                            Tokens(locations[str(at.get("name"))]) > 0,
                            value,
                            rewards.get(ref, ZERO),
                        )
                    rewards[ref] = value
        return rewards

    def _convert_property(self, e: Any) -> Node | None:
        """Convert a property to a measure, or return None if it is unsupported."""
        if (
            not isinstance(e, dict)
            or e.get("op") != "filter"
            or e.get("fun", "values") not in ("values", "min", "max", "avg", "sum")
            or not isinstance(e.get("values"), dict)
        ):
            return None
        values = e["values"]
        states = e.get("states")
        if not isinstance(states, dict) or states.get("op") != "initial":
            return None
        inner = values.get("exp")
        try:
            match values.get("op"):
                case "Smin" | "Smax":
                    default = ["time", "steps"] if str(inner) in self.impulse_rewards else ["time"]
                    return total(self._reward_terms(inner, values.get("accumulate", default)))
                case "Pmin" | "Pmax":
                    return self._bounded_reachability(inner)
                case "Emin" | "Emax":
                    return self._expectation(values)
        except SpnError:  # not expressible as a marking expression
            return None
        return None

    def _reward_terms(self, reward: Any, accumulate: Any, *, rates: bool = False) -> list[Node]:
        """Return the terms of a reward per unit time.

        These are measures or, with ``rates``, marking expressions. A reward per firing of an
        exponential transition has the same expectation as that reward times the firing rate.
        """
        named = isinstance(reward, str) and self.rewards.get(reward) == ZERO
        if accumulate not in (["time"], ["steps"], ["time", "steps"], ["steps", "time"]) or (
            "steps" in accumulate and not named
        ):
            raise self.scope.unsupported("this accumulation of rewards is not supported", "")
        terms: list[Node] = []
        transitions = {t.name: t for t in self.transitions}
        for name, gain in self.impulse_rewards.get(reward, []) if "steps" in accumulate else []:
            t = transitions.get(name)
            if t is not None and not rates and not places_of(gain):
                terms.append(_product([Throughput(name), gain]))
            elif isinstance(t, Timed):
                rate = Conditional(
                    enabling_condition(t), gain * t.speed / t.distribution.mean(), ZERO
                )
                terms.append(rate if rates else Average(rate))
            elif t is not None:
                raise self.scope.unsupported(f"the reward of {name} is not supported", "")
        if "time" in accumulate and (value := fold(self.scope.expression(reward))) != ZERO:
            terms.append(value if rates else Average(value))
        return terms

    def _expectation(self, query: Mapping[str, Any]) -> Node | None:
        """Convert a reward at a time, or one accumulated until a time or a condition."""
        accumulate = query.get("accumulate")
        reward = total(self._reward_terms(query.get("exp"), accumulate or ["time"], rates=True))
        bounds = query.keys() - {"op", "exp", "accumulate", "comment"}
        if bounds == {"reach"} and accumulate:
            accumulated = None if reward == ONE else Average(reward)
            return Passage(self._target(query["reach"]), reward=accumulated)
        if bounds == {"time-instant"} and (
            end := self._constant(query["time-instant"], "the time")
        ):
            return Horizon(
                Average(reward), Fraction(0) if accumulate else None, end, bool(accumulate)
            )
        return None

    def _bounded_reachability(self, path: Any) -> Node | None:
        """Convert a time-bounded ``P(F condition)``."""
        if not isinstance(path, dict) or (path.get("op"), path.get("left")) not in (
            ("F", None),
            ("U", True),
        ):
            return None
        bounds = path.get("time-bounds") or {}
        if set(bounds) - {"upper-exclusive"} != {"upper"} or {"step-bounds", "reward-bounds"} & set(
            path
        ):
            return None
        within = constant(fold(self.scope.expression(bounds["upper"])))
        target = path.get("exp", path.get("right"))
        return None if within is None else Passage(self._target(target), within=within)

    def _target(self, expression: Any) -> Node:
        """Convert the goal of a path, which a net observes only in tangible markings."""
        condition = fold(self.scope.expression(expression))
        changed = {a.place for t in self.transitions if isinstance(t, Immediate) for a in t.arcs}
        if changed.intersection(places_of(condition)):
            net, graph = self._explored
            if graph is None or ends_without_delay(net, graph, condition):
                raise self.scope.unsupported("the goal may hold only for an instant", "")
        return condition


def _input_enabling_loops(
    automaton: dict[str, Any], edges: Sequence[_Edge], action: str, kind: str
) -> list[_Edge]:
    """Return self-loops that accept an action wherever no edge does."""
    return [
        _Edge(
            automaton=automaton["name"],
            name=action,
            action=action,
            source=at,
            guard=reduce(
                _conjoin,
                [ONE, *(fold(~e.guard) for e in edges if (e.action, e.source) == (action, at))],
            ),
            rate=ONE if kind == "ctmc" else None,
            destinations=((ONE, at, {}),),
        )
        for at in (str(x.get("name")) for x in entries(automaton, "locations"))
    ]


def _merge(edges: Sequence[_Edge], places: Mapping[str, str]) -> list[_Edge]:
    """Merge edges that have the same action, leave different locations and only change location.

    A broadcast to many automata then needs one transition, not one per combination of locations.
    """
    merged: list[_Edge] = []
    layers = defaultdict(list)
    repeats = Counter[tuple[str, str]]()
    for e in (e for e in edges if e.guard != ZERO):
        match e.destinations:
            case [(probability, to, changes)] if (probability, e.guard, e.rate, changes) == (
                ONE,
                ONE,
                None,
                {},
            ) and {e.source, to} <= places.keys():
                repeats[e.action, e.source] += 1
                layers[e.action, repeats[e.action, e.source]].append(e)
            case _:
                merged.append(e)
    for layer in layers.values():
        moves = tuple((places[e.source], places[e.destinations[0][1]]) for e in layer)
        guard = total([Tokens(source) for source, _ in moves]) > 0
        merged.append(replace(layer[0], guard=guard, moves=moves))
    return merged


def _rename(item: Any, names: Mapping[str, str], key: str = "") -> Any:
    """Rename variables in the expressions and assignments of a JSON tree."""
    if isinstance(item, dict):
        return {k: _rename(v, names, k) for k, v in item.items()}
    if isinstance(item, list):
        return [_rename(v, names, key) for v in item]
    return names.get(item, item) if key in _EXPRESSION_KEYS else item


def _exclusive(first: Sequence[_Edge], second: Sequence[_Edge]) -> bool:
    """Return whether locations or guards evidently keep two sets of edges from being both enabled."""
    return any(
        (a.automaton == b.automaton and a.source != b.source and not a.moves + b.moves)
        or _contradict(a.guard, b.guard)
        for a, b in product(first, second)
    )


def _contradict(a: Node, b: Node) -> bool:
    if a == ~b or b == ~a:
        return True
    match a, b:
        case Binary(op=BinaryOp.EQ, left=x, right=Number() as m), Binary(
            op=BinaryOp.EQ, left=y, right=Number() as n
        ):
            return x == y and m != n
        case (other, Binary(op=BinaryOp.AND, left=x, right=y)) | (
            Binary(op=BinaryOp.AND, left=x, right=y),
            other,
        ):
            return _contradict(other, x) or _contradict(other, y)
    return False


def _unique_name(name: str, used: Counter[str]) -> str:
    used[name] += 1
    return name if used[name] == 1 else _unique_name(f"{name}_{used[name]}", used)


def _conjoin(a: Node, b: Node) -> Node:
    if a == ONE:
        return b
    return a if b == ONE else fold(Binary(BinaryOp.AND, a, b))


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
            change = _change(rest, place)
            step = Fraction(v)
        case Binary(op=BinaryOp.SUB, left=rest, right=Number(value=v)):
            change = _change(rest, place)
            step = -Fraction(v)
        case _:
            return None
    return None if change is None or step.denominator != 1 else change + step
