"""Structural conflicts between transitions.

Two transitions are in *structural conflict* if one consumes or flushes tokens that the other
consumes or tests. The classes of the transitive closure are the *extended conflict sets* (Ajmone
Marsan et al. 1995, Modelling with Generalized Stochastic Petri Nets, section 2.4). Disabling
through inhibitors or guards is not counted.

Transitions are in *equal conflict* if they have the same inputs, tests, inhibitors, guard and
priority, and no capacity distinguishes them (Teruel and Silva 1996, Theor. Comput. Sci. 153, 271).
Immediates in equal conflict fire in proportion to their weights.
"""

from collections.abc import Hashable
from itertools import product

from spn.core.graphs import find_components
from spn.core.grouping import group_pairs
from spn.core.immutable import immutable
from spn.core.net.model import ArcKind, Immediate, Net, Transition, find_arc_places, find_capacities


@immutable()
class ConflictSet:
    """An extended conflict set, and whether all members are in equal conflict or immediate."""

    transitions: tuple[str, ...]
    equal: bool
    immediate: bool


def conflict_sets(net: Net) -> tuple[ConflictSet, ...]:
    """Return the extended conflict sets with at least two members, in net order."""

    consumers = _users(net, (ArcKind.INPUT, ArcKind.FLUSH))
    readers = _users(net, (ArcKind.INPUT, ArcKind.TEST))
    rivals = (pair for p, taking in consumers.items() for pair in product(readers[p], taking))
    return tuple(
        _conflict_set(net, [net.transitions[k] for k in group])
        for group in find_components(range(len(net.transitions)), rivals)
        if len(group) > 1
    )


def _users(net: Net, kinds: tuple[ArcKind, ...]) -> dict[str, list[int]]:
    return group_pairs(
        (place, k) for k, t in enumerate(net.transitions) for place in find_arc_places(t, *kinds)
    )


def _conflict_set(net: Net, members: list[Transition]) -> ConflictSet:
    return ConflictSet(
        transitions=tuple(t.name for t in members),
        equal=len({condition(net, t) for t in members}) == 1,
        immediate=all(isinstance(t, Immediate) for t in members),
    )


def condition(net: Net, t: Transition) -> Hashable:
    """Return a key such that equal keys imply equal enabling degrees in every marking."""
    needs = group_pairs(
        ((a.kind, a.place), a.multiplicity)
        for a in t.arcs
        if a.kind in (ArcKind.INPUT, ArcKind.TEST, ArcKind.INHIBITOR)
    )
    limited = set(find_capacities(net))
    fills = t.name if any(a.kind is ArcKind.OUTPUT and a.place in limited for a in t.arcs) else ""
    rank = t.priority if isinstance(t, Immediate) else 0
    return (
        frozenset((kind, place, tuple(sorted(map(repr, m)))) for (kind, place), m in needs.items()),
        t.guard,
        rank,
        fills,
    )
