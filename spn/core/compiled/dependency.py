"""The places that a transition reads and changes."""

from collections.abc import Container, Mapping
from typing import NamedTuple

from spn.core.expr.nodes import ONE, Node, Number, places_of
from spn.core.net.model import (
    FLUSH,
    INPUT,
    MAX_TOKENS,
    OUTPUT,
    Arc,
    ArcKind,
    Net,
    Transition,
    cached_by_net,
)

UNLIMITED = 2**62  # as in spn/kernels/common.pxd
_SIGNS = {INPUT: -1, OUTPUT: 1}


class Condition(NamedTuple):
    """The inclusive range of token counts of a place that enable a transition.

    ``per_clock`` is the total multiplicity of the input arcs from the place.
    """

    minimum: int = 0
    maximum: int = UNLIMITED
    per_clock: int = 0


ONE_TOKEN = Condition(minimum=1, per_clock=1)


def token_changes(t: Transition) -> dict[str, int | None]:
    """Return the non-zero changes of a firing by place; None where they depend on the marking."""
    changes: dict[str, int | None] = {}
    for arc in t.arcs:
        if arc.kind is FLUSH:
            changes[arc.place] = None
        elif sign := _SIGNS.get(arc.kind):
            count = _constant_count(arc)
            total = changes.get(arc.place, 0)
            changes[arc.place] = None if count is None or total is None else total + sign * count
    if 0 in changes.values():
        return {place: change for place, change in changes.items() if change != 0}
    return changes


@cached_by_net
def all_token_changes(net: Net) -> list[dict[str, int | None]]:
    """Return :func:`token_changes` for each transition."""
    return [token_changes(t) for t in net.transitions]


def constant_conditions(
    t: Transition, changes: Mapping[str, int | None], capacities: Mapping[str, int]
) -> dict[str, Condition] | None:
    """Return what arcs and capacities require of each place, or None if that is not constant."""
    conditions: dict[str, Condition] = {}
    variable_effect = None in changes.values()
    for arc in t.arcs:
        if arc.kind is FLUSH or (arc.kind is OUTPUT and arc.place not in capacities):
            continue
        if arc.kind is INPUT and arc.multiplicity is ONE and arc.place not in conditions:
            conditions[arc.place] = ONE_TOKEN
            continue
        minimum, maximum, per_clock = conditions.get(arc.place, (0, UNLIMITED, 0))
        if arc.kind is OUTPUT:
            if variable_effect:
                return None
            maximum = min(maximum, capacities[arc.place] - (changes.get(arc.place) or 0))
        elif (count := _constant_count(arc)) is None:
            return None
        elif arc.kind is INPUT:
            per_clock += count
        elif arc.kind is ArcKind.TEST:
            minimum = max(minimum, count)
        elif count > 0:
            maximum = min(maximum, count - 1)
        conditions[arc.place] = Condition(max(minimum, per_clock), maximum, per_clock)
    return conditions


def _constant_count(arc: Arc) -> int | None:
    """Return a valid constant multiplicity. Invalid ones are reported when they are evaluated."""
    if arc.multiplicity is ONE:
        return 1
    if not isinstance(arc.multiplicity, Number):
        return None
    try:
        count, denominator = arc.multiplicity.value.as_integer_ratio()
    except OverflowError, ValueError:
        return None
    return count if denominator == 1 and 0 <= count < MAX_TOKENS else None


def enabling_reads(t: Transition, capped: Container[str]) -> frozenset[str]:
    """Return the places on which the enabling degree of a transition depends."""
    bounded = bool(capped) and any(a.kind is OUTPUT and a.place in capped for a in t.arcs)
    read: set[str] = set() if t.guard is None else set(places_of(t.guard))
    for arc in t.arcs:
        enabling = arc.kind not in (OUTPUT, FLUSH)
        if enabling or (bounded and arc.place in capped):
            read.add(arc.place)
        if (enabling or bounded) and not isinstance(arc.multiplicity, Number):
            read |= places_of(arc.multiplicity)
    return frozenset(read)


def reads(*nodes: Node) -> frozenset[str]:
    """Return the places read by any of the expressions."""
    return frozenset().union(*(places_of(n) for n in nodes if not isinstance(n, Number)))
