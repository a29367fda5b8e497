"""Structural conflicts between transitions.

Two transitions are in *structural conflict* if one consumes or flushes tokens that the other
consumes or tests. The classes of the transitive closure are the *extended conflict sets* (Ajmone
Marsan et al. 1995, Modelling with Generalized Stochastic Petri Nets, section 2.4). Disabling
through inhibitors or guards is not counted.

Transitions are in *equal conflict* if they have the same inputs, tests, inhibitors, guard and
priority, and no capacity distinguishes them (Teruel and Silva 1996, Theor. Comput. Sci. 153, 271).
Immediates in equal conflict fire in proportion to their weights.
"""

from __future__ import annotations

from collections.abc import Hashable

from spn.core.immutable import immutable
from spn.core.net.model import ArcKind, Immediate, Net, Transition


@immutable()
class ConflictSet:
    """An extended conflict set, and whether all members are in equal conflict or immediate."""

    transitions: tuple[str, ...]
    equal: bool
    immediate: bool


def conflict_sets(net: Net) -> tuple[ConflictSet, ...]:
    """Return the extended conflict sets with at least two members, in net order."""
    parent = list(range(len(net.transitions)))

    def root(k: int) -> int:
        while parent[k] != k:
            parent[k] = parent[parent[k]]
            k = parent[k]
        return k

    consumers = _users(net, (ArcKind.INPUT, ArcKind.FLUSH))
    readers = _users(net, (ArcKind.INPUT, ArcKind.TEST))
    for place, taking in consumers.items():
        for other in readers.get(place, ()):
            for t in taking:
                parent[root(other)] = root(t)
    groups: dict[int, list[int]] = {}
    for k in range(len(net.transitions)):
        groups.setdefault(root(k), []).append(k)
    return tuple(
        _conflict_set(net, [net.transitions[k] for k in group])
        for group in groups.values()
        if len(group) > 1
    )


def _users(net: Net, kinds: tuple[ArcKind, ...]) -> dict[str, list[int]]:
    by_place: dict[str, list[int]] = {}
    for k, t in enumerate(net.transitions):
        for place in dict.fromkeys(a.place for a in t.arcs if a.kind in kinds):
            by_place.setdefault(place, []).append(k)
    return by_place


def _conflict_set(net: Net, members: list[Transition]) -> ConflictSet:
    return ConflictSet(
        transitions=tuple(t.name for t in members),
        equal=len({condition(net, t) for t in members}) == 1,
        immediate=all(isinstance(t, Immediate) for t in members),
    )


def condition(net: Net, t: Transition) -> Hashable:
    """Return a key such that equal keys imply equal enabling degrees in every marking."""
    needs: dict[tuple[ArcKind, str], list[object]] = {}
    for a in t.arcs:
        if a.kind in (ArcKind.INPUT, ArcKind.TEST, ArcKind.INHIBITOR):
            needs.setdefault((a.kind, a.place), []).append(a.multiplicity)
    limited = {p.name for p in net.places if p.capacity is not None}
    fills = t.name if any(a.kind is ArcKind.OUTPUT and a.place in limited for a in t.arcs) else ""
    rank = t.priority if isinstance(t, Immediate) else 0
    return (
        frozenset((kind, place, tuple(sorted(map(repr, m)))) for (kind, place), m in needs.items()),
        t.guard,
        rank,
        fills,
    )
