"""Dependency graph between firings and enabling conditions, derived from the net."""

from __future__ import annotations

import math
from collections.abc import Iterable, Mapping
from dataclasses import dataclass

from spn.core.expr.nodes import Exact, Node, Number, constant, places_of
from spn.core.net.model import ArcKind, Net, Place, Timed, Transition

MOVES = frozenset({ArcKind.INPUT, ArcKind.OUTPUT, ArcKind.FLUSH})
# Places with more dependent transitions than this get a DependentSet.
CROWD = 16


@dataclass(frozen=True, slots=True, kw_only=True)
class DependentSet:
    """A large set of transitions whose enabling depends on one place.

    The ``members`` (sorted indices) are all timed or all immediate, and have constant enabling
    conditions. When the place changes, members disabled by another place need not be checked.
    """

    place: str
    members: tuple[int, ...]


@dataclass(frozen=True, slots=True, kw_only=True)
class Dependencies:
    """Sorted indices of the items affected by a firing, for each transition.

    Attributes
    ----------
    timed
        Transitions whose clock count may change, including itself and those it resets.
    immediates
        Immediate transitions whose enabling may change.
    readers
        Additional expressions whose value may change.
    near_timed, near_immediates
        As above, without transitions affected only as members of a dependent set.
    crowds, crowds_met
        All dependent sets of the net, and those whose place the firing changes.
    """

    timed: tuple[tuple[int, ...], ...]
    immediates: tuple[tuple[int, ...], ...]
    readers: tuple[tuple[int, ...], ...]
    near_timed: tuple[tuple[int, ...], ...]
    near_immediates: tuple[tuple[int, ...], ...]
    crowds: tuple[DependentSet, ...]
    crowds_met: tuple[tuple[int, ...], ...]


def changed_places(t: Transition) -> frozenset[str]:
    """Return the places that a firing may change, excluding constant self-loops."""
    touched = {a.place for a in t.arcs if a.kind in MOVES}
    return frozenset(p for p in touched if not _is_self_loop(t, p))


def _is_self_loop(t: Transition, place: str) -> bool:
    total = 0
    for arc in t.arcs:
        if arc.place != place or arc.kind not in MOVES:
            continue
        k = constant(arc.multiplicity)
        if arc.kind is ArcKind.FLUSH or k is None or not math.isfinite(k):
            return False
        total += int(k) if arc.kind is ArcKind.OUTPUT else -int(k)
    return total == 0


def enabling_reads(t: Transition, capped: frozenset[str]) -> frozenset[str]:
    """Return the places on which the enabling degree of a transition depends."""
    bounded = any(a.kind is ArcKind.OUTPUT and a.place in capped for a in t.arcs)
    read: set[str] = set() if t.guard is None else set(places_of(t.guard))
    for arc in t.arcs:
        if arc.kind not in (ArcKind.OUTPUT, ArcKind.FLUSH):
            read |= {arc.place} | places_of(arc.multiplicity)
        elif bounded:
            read |= places_of(arc.multiplicity) | ({arc.place} & capped)
    return frozenset(read)


def dependencies(net: Net, readers: Iterable[frozenset[str]]) -> Dependencies:
    """Build the dependency graph.

    ``readers`` holds the places read by each additional expression, such as a speed.
    """
    capped = frozenset(p.name for p in net.places if _is_capped(p))
    index = {t.name: i for i, t in enumerate(net.transitions) if isinstance(t, Timed)}
    timed: dict[str, set[int]] = {p.name: set() for p in net.places}
    immediate: dict[str, set[int]] = {p.name: set() for p in net.places}
    for i, t in enumerate(net.transitions):
        for p in enabling_reads(t, capped):
            (timed if isinstance(t, Timed) else immediate)[p].add(i)
    extra: dict[str, set[int]] = {p.name: set() for p in net.places}
    for i, places in enumerate(readers):
        for p in places:
            extra[p].add(i)
    watching = frozenset(
        i for i, t in enumerate(net.transitions) if has_constant_conditions(t, capped)
    )
    crowds = tuple(
        c for by_place in (timed, immediate) for c in _dependent_sets(by_place, watching)
    )
    changed = [changed_places(t) for t in net.transitions]
    always = [_always_affected(i, t, index) for i, t in enumerate(net.transitions)]
    near_timed, near_immediate = (
        _remove_members(by_place, crowds) for by_place in (timed, immediate)
    )
    return Dependencies(
        timed=tuple(
            tuple(sorted(_readers(c, timed) | a)) for c, a in zip(changed, always, strict=True)
        ),
        immediates=tuple(tuple(sorted(_readers(c, immediate))) for c in changed),
        readers=tuple(tuple(sorted(_readers(c, extra))) for c in changed),
        near_timed=tuple(
            tuple(sorted(_readers(c, near_timed) | a)) for c, a in zip(changed, always, strict=True)
        ),
        near_immediates=tuple(tuple(sorted(_readers(c, near_immediate))) for c in changed),
        crowds=crowds,
        crowds_met=tuple(
            tuple(k for k, crowd in enumerate(crowds) if crowd.place in c) for c in changed
        ),
    )


def has_constant_conditions(t: Transition, capped: frozenset[str]) -> bool:
    """Return whether enabling depends only on constant bounds on token counts.

    A capacity is such a bound if the firing changes the marking by a constant.
    """
    flushes = any(a.kind is ArcKind.FLUSH for a in t.arcs)
    bounded = any(a.kind is ArcKind.OUTPUT and a.place in capped for a in t.arcs)
    read = [
        a
        for a in t.arcs
        if a.kind is not ArcKind.FLUSH and (bounded or a.kind is not ArcKind.OUTPUT)
    ]
    return (
        t.guard is None
        and all(_is_count(constant(a.multiplicity)) for a in read)
        and not (bounded and flushes)
    )


def _is_count(k: Exact | None) -> bool:
    return k is not None and math.isfinite(k) and 0 <= k < 2**53 and k == int(k)


def _dependent_sets(
    readers: Mapping[str, set[int]], watching: frozenset[int]
) -> Iterable[DependentSet]:
    for place, dependents in readers.items():
        members = dependents & watching
        if len(members) > CROWD:
            yield DependentSet(place=place, members=tuple(sorted(members)))


def _remove_members(
    readers: Mapping[str, set[int]], crowds: Iterable[DependentSet]
) -> dict[str, set[int]]:
    left = dict(readers)
    for crowd in crowds:
        left[crowd.place] = left[crowd.place] - set(crowd.members)
    return left


def _is_capped(place: Place) -> bool:
    return place.capacity is not None


def _always_affected(i: int, t: Transition, index: Mapping[str, int]) -> set[int]:
    return {index[name] for name in t.resets if name in index} | (
        {i} if isinstance(t, Timed) else set()
    )


def _readers(places: Iterable[str], by_place: Mapping[str, set[int]]) -> set[int]:
    return set().union(*(by_place[p] for p in places))


def reads(*nodes: Node) -> frozenset[str]:
    """Return the places read by any of the expressions."""
    return frozenset().union(*(places_of(n) for n in nodes if not isinstance(n, Number)))
