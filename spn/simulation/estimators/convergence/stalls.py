"""Detection of markings in which the usual transitions wait for each other, as for pooled threads.

They are the empty siphons of those transitions. Room below a capacity or an inhibitor's limit counts
as a place of its own. Whether such a marking is reachable, and how often, is left to the search for
scenarios.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Set
from typing import NamedTuple

from spn.core.compiled.dependency import all_token_changes
from spn.core.expr.nodes import BinaryOp, Node, Tokens, balanced_tree
from spn.core.formatting import join_names
from spn.core.net.model import Arc, ArcKind, Immediate, Marking, Net, Place, Transition, place_index
from spn.simulation.estimators.convergence.collapses import solve_state_equation
from spn.simulation.estimators.convergence.facts import INDICES, MAX_PILOTED, NetFacts
from spn.simulation.estimators.convergence.influence import NEEDS
from spn.structural.incidence import constant, incidence
from spn.structural.semiflows import Limits
from spn.structural.siphons import minimal_siphons

LIMITS = Limits(most=4 * MAX_PILOTED, seconds=0.1)
Resource = tuple[str, int]  # a place, with 1 for its tokens or -1 for its room


class Stall(NamedTuple):
    """A condition under which some transitions block each other, and one of its places."""

    condition: Node
    description: str
    place: str
    replicas: int


def find_stalls(facts: NetFacts, marking: Marking, rare: Set[int]) -> Iterator[Stall]:
    """Yield one of each class of stalls that the state equation allows from a marking."""
    net, index = facts.net, place_index(facts.net)
    usual = [
        (t, x)
        for i, (t, x) in enumerate(zip(net.transitions, all_token_changes(net), strict=True))
        if i not in rare
    ]
    capacities = {p.name: p.capacity for p in net.places if p.capacity is not None}
    needs = [_find_needs(t, change, capacities) for t, change in usual]
    least: dict[Resource, int] = {}
    for resource, amount in (item for need in needs for item in need.items()):
        least[resource] = min(amount, least.get(resource, amount))
    classes: dict[tuple[int, ...], list[list[Resource]]] = {}
    for siphon in _find_siphons(list(least), needs, [change for _, change in usual]):
        # A stock that only shrinks is used up on purpose, and one that never does cannot run out.
        gains = [sum(sign * (x.get(p) or 0) for p, sign in siphon) for _, x in usual]
        is_empty = all(sign * marking[index[p]] < least[p, sign] for p, sign in siphon)
        if min(gains, default=0) < 0 < max(gains) and not is_empty:
            classes.setdefault(facts.describe_classes(p for p, _ in siphon), []).append(siphon)
    rows = incidence(net).by_place() if classes else []
    for siphon, *others in classes.values():
        limits = [
            ({j: s * v for j, v in rows[index[p]].items()}, least[p, s] - 1 - s * marking[index[p]])
            for p, s in siphon
        ]
        if solve_state_equation(net, marking, {}, limits) is not None:
            parts: list[Node] = [
                Tokens(p) < least[p, s] if s > 0 else Tokens(p) > -least[p, s] for p, s in siphon
            ]
            names = dict.fromkeys(
                ("room in " if s < 0 else "") + INDICES.sub("", p) for p, s in siphon
            )
            description = f"a lack of {join_names(list(names))} blocks the net"
            yield Stall(
                balanced_tree(BinaryOp.AND, parts), description, siphon[0][0], 1 + len(others)
            )


def _find_needs(
    transition: Transition, changes: Mapping[str, int | None], capacities: Mapping[str, int]
) -> dict[Resource, int]:
    """Return the least tokens, times the sign of each resource, that enable a transition."""
    needs = {}
    for arc in transition.arcs:
        if (tokens := constant(arc)) and arc.kind in NEEDS:
            needs[arc.place, 1] = tokens
        elif tokens and arc.kind is ArcKind.INHIBITOR:
            needs[arc.place, -1] = 1 - tokens
    for name, change in changes.items():
        if name in capacities and change and change > 0:
            needs.setdefault((name, -1), change - capacities[name])
    return needs


def _find_siphons(
    resources: list[Resource],
    needs: list[dict[Resource, int]],
    changes: list[Mapping[str, int | None]],
) -> Iterator[list[Resource]]:
    """Yield the minimal siphons of transitions with these needs and changes (None if variable)."""
    transitions, known = [], set(resources)
    for k, (need, change) in enumerate(zip(needs, changes, strict=True)):
        gives = {(p, s) for p, n in change.items() for s in (1, -1) if n is None or s * n > 0}
        arcs = [Arc(kind=ArcKind.INPUT, place=str(x)) for x in need]
        arcs += [Arc(kind=ArcKind.OUTPUT, place=str(x)) for x in gives & known]
        transitions.append(Immediate(name=str(k), arcs=tuple(arcs)))
    places = tuple(Place(name=str(x)) for x in resources)
    for siphon in minimal_siphons(Net(places=places, transitions=tuple(transitions)), LIMITS).sets:
        yield [resources[p] for p in sorted(siphon)]
