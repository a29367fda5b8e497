"""Detection of markings in which the usual transitions wait for each other, as for pooled threads.

They are the empty siphons of those transitions. Any linear condition of enabling counts as a place
of its own, such as room below a capacity or a guard's limit. Whether such a marking is reachable, and
how often, is left to the search for scenarios.
"""

from __future__ import annotations

from collections import Counter, defaultdict
from collections.abc import Iterator, Mapping, Sequence, Set
from typing import NamedTuple

from spn.core.compiled.dependency import all_token_changes
from spn.core.expr.linear import find_inequalities
from spn.core.expr.nodes import (
    BinaryOp,
    Call,
    Function,
    Node,
    Number,
    Tokens,
    Unary,
    UnaryOp,
    balanced_tree,
    places_of,
)
from spn.core.formatting import join_names
from spn.core.model import Property
from spn.core.net.model import (
    NEEDS,
    Arc,
    ArcKind,
    Immediate,
    Marking,
    Net,
    Place,
    Timed,
    Transition,
    place_index,
)
from spn.simulation.estimators.convergence.collapses import solve_state_equation
from spn.simulation.estimators.convergence.facts import INDICES, MAX_PILOTED, NetFacts
from spn.simulation.estimators.convergence.losses import TAKES
from spn.simulation.estimators.convergence.observations import list_requirements
from spn.statespace import space
from spn.statespace.properties import Verdict, decide
from spn.structural.incidence import constant, incidence
from spn.structural.semiflows import Limits
from spn.structural.siphons import minimal_siphons

LIMITS = Limits(most=4 * MAX_PILOTED, seconds=0.1)
MAX_STATES = 200_000
# A weighted sum of token counts, of which a transition needs a least value. Room has weight -1.
Resource = tuple[tuple[str, int], ...]
Changes = Mapping[str, int | None]  # of the token counts by a firing; None if variable


class Stall(NamedTuple):
    """A condition under which some transitions block each other, and one of its places."""

    condition: Node
    description: str
    place: str
    replicas: int


def find_stalls(facts: NetFacts, marking: Marking, rare: Set[int]) -> Iterator[Stall]:
    """Yield one of each class of stalls that the state equation allows from a marking."""
    net, index = facts.net, place_index(facts.net)
    usual = [i for i in range(len(net.transitions)) if i not in rare]
    changes = [all_token_changes(net)[i] for i in usual]
    capacities = {p.name: p.capacity for p in net.places if p.capacity is not None}
    needs = [
        _find_needs(net.transitions[i], x, capacities) for i, x in zip(usual, changes, strict=True)
    ]
    least: dict[Resource, int] = {}
    for resource, amount in (item for need in needs for item in need.items()):
        least[resource] = min(amount, least.get(resource, amount))
    spare = {r: sum(w * marking[index[p]] for p, w in r) - amount for r, amount in least.items()}
    classes: dict[tuple[int, ...], list[list[Resource]]] = {}
    for siphon in _find_siphons(list(least), needs, changes):
        # A stock that only shrinks is used up on purpose, and one that never does cannot run out.
        gains = [sum(_gain(resource, change) for resource in siphon) for change in changes]
        if min(gains) < 0 < max(gains) and any(spare[resource] >= 0 for resource in siphon):
            key = facts.describe_classes(p for resource in siphon for p, _ in resource)
            classes.setdefault(key, []).append(siphon)
    rows = incidence(net).by_place() if classes else []
    for siphon, *others in classes.values():
        if _is_trap(net, {resource: least[resource] for resource in siphon}):
            continue
        limits = [(Counter[int](), -1 - spare[resource]) for resource in siphon]
        for (total, _), resource in zip(limits, siphon, strict=True):
            for p, weight in resource:
                total.update({j: weight * v for j, v in rows[index[p]].items()})
        if solve_state_equation(net, marking, {}, limits) is not None:
            sums = (balanced_tree(BinaryOp.ADD, [w * Tokens(p) for p, w in r]) for r in siphon)
            parts: list[Node] = [total < least[r] for total, r in zip(sums, siphon, strict=True)]
            names = {"room in " * (w < 0) + INDICES.sub("", p) for r in siphon for p, w in r}
            yield Stall(
                balanced_tree(BinaryOp.AND, parts),
                f"a lack of {join_names(sorted(names))} blocks the net",
                siphon[0][0][0],
                1 + len(others),
            )


def search_stall(net: Net, condition: Node) -> Verdict:
    """Return the verdict of a short search on the claim that a condition never holds."""
    never = Property(name="stall", claim="always", conditions=(Unary(UnaryOp.NOT, condition),))
    (verdict,) = decide(net, [never], space.Limits(states=MAX_STATES))
    return verdict


def _is_trap(net: Net, least: Mapping[Resource, int]) -> bool:
    """Return whether each firing that takes tokens from some places leaves enough in one of them.

    The state equation cannot show this if multiplicities vary, as for a batch server.
    """
    amounts = {r[0][0]: amount for r, amount in least.items() if len(r) == 1 == r[0][1]}
    if len(amounts) < len(least):
        return False
    for t in net.transitions:
        arcs = [arc for arc in t.arcs if arc.place in amounts]
        if any(arc.kind in TAKES for arc in arcs):
            needs, outputs = _find_needs(t, {}, {}), (a for a in arcs if a.kind is ArcKind.OUTPUT)
            if all(_least_value(a.multiplicity, needs) < amounts[a.place] for a in outputs):
                return False
    return True


def _least_value(multiplicity: Node, needs: Mapping[Resource, int]) -> float:
    """Return a lower bound of a multiplicity in the markings that meet some needs."""
    match multiplicity:
        case Number(value=number):
            return float(number)
        case Tokens(place=place):
            return needs.get(((place, 1),), 0)
        case Call(function=Function.MIN, arguments=arguments):
            return min(_least_value(x, needs) for x in arguments)
    return 0


def _gain(resource: Resource, changes: Changes) -> int:
    return sum(weight * (changes.get(place) or 0) for place, weight in resource)


def _find_needs(
    transition: Transition, changes: Changes, capacities: Mapping[str, int]
) -> dict[Resource, int]:
    """Return the least value of each resource with which a transition can fire."""
    parts = list_requirements(transition.guard)
    if places_of(rate := transition.speed if isinstance(transition, Timed) else transition.weight):
        parts += list_requirements(rate > 0)
    needs = [need for part in parts for need in find_inequalities(part)]
    for arc in transition.arcs:
        if (tokens := constant(arc)) and arc.kind in NEEDS:
            needs.append((((arc.place, 1),), tokens))
        elif tokens and arc.kind is ArcKind.INHIBITOR:
            needs.append((((arc.place, -1),), 1 - tokens))
    for name, change in changes.items():
        if name in capacities and change and change > 0:
            needs.append((((name, -1),), change - capacities[name]))
    return dict(sorted(needs))  # The largest need of each resource comes last.


def _find_siphons(
    resources: list[Resource], needs: list[dict[Resource, int]], changes: Sequence[Changes]
) -> Iterator[list[Resource]]:
    """Yield the minimal siphons of transitions with these needs and changes."""
    names, readers = {r: str(k) for k, r in enumerate(resources)}, defaultdict(list)
    for resource in resources:
        for place, _ in resource:
            readers[place].append(resource)
    transitions = []
    for k, (need, change) in enumerate(zip(needs, changes, strict=True)):
        gives = {
            r for p, n in change.items() for r in readers[p] if n is None or _gain(r, change) > 0
        }
        arcs = [Arc(kind=ArcKind.INPUT, place=names[r]) for r in need]
        arcs += [Arc(kind=ArcKind.OUTPUT, place=names[r]) for r in gives]
        transitions.append(Immediate(name=str(k), arcs=tuple(arcs)))
    net = Net(places=tuple(Place(name=x) for x in names.values()), transitions=tuple(transitions))
    for siphon in minimal_siphons(net, LIMITS).sets:
        yield [resources[p] for p in sorted(siphon)]
