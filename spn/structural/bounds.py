"""Structural upper bounds on token counts, valid for any timing.

A non-negative place weighting whose sum never increases bounds every place in its support. Cheap
weightings are extreme rays (:mod:`spn.structural.semiflows`). The best one for a place is the dual
solution of maximising its marking subject to the state equation (Colom and Silva 1990, LNCS 483,
79; Silva, Teruel and Colom 1998, LNCS 1491, 309), and is verified in integers. Further bounds come
from inhibitors, guards such as ``#p < k``, capacities, and higher-priority immediates that depend
on a single place.

The bounds hold for all net extensions; see :mod:`spn.structural.incidence`. A place without a
structural bound may still be bounded from the given initial marking.
"""

import math
from collections.abc import Iterable, Iterator, Mapping, Set
from contextlib import suppress
from dataclasses import replace
from fractions import Fraction

from spn.core.errors import SpnError
from spn.core.expr.nodes import Binary, BinaryOp, Node, Number, Tokens
from spn.core.grouping import group_pairs, sum_pairs
from spn.core.immutable import immutable
from spn.core.net.bounded_search import visit_markings
from spn.core.net.model import (
    ArcKind,
    Immediate,
    Marking,
    Net,
    Transition,
    cached_by_net,
    find_arc_places,
    find_capacities,
    initial_marking,
)
from spn.structural.algebra import product
from spn.structural.incidence import Incidence, Vector, constant, incidence
from spn.structural.semiflows import Limits, extreme_rays
lazy from spn.structural.lp import integer_candidates, minimum

QUICK = Limits(most=1_000, seconds=0.5)
MANY_PLACES = 16
MAX_PROGRAMS = 400  # places for which a linear program is solved
FEW_PROGRAMS = 10  # They take about as long as sampling the markings.


@immutable()
class Flow:
    """A place weighting whose token sum never exceeds ``total``."""

    weights: Mapping[str, int]
    total: int


@immutable()
class Bounds:
    """Upper bounds by place name; places without a bound are absent from ``most``.

    ``complete`` is False if the search for flows was abandoned.
    """

    most: Mapping[str, int]
    flows: tuple[Flow, ...]
    complete: bool


@cached_by_net
def bounds(net: Net) -> Bounds:
    """Compute quick bounds from flows, inhibitors, guards and capacities, without an LP."""
    invariants = flows(net)
    most = find_capacities(net)
    for flow in invariants or ():
        for place, w in flow.weights.items():
            most[place] = min(most.get(place, flow.total // w), flow.total // w)
    for place, limit in _local_bounds(net):
        most[place] = min(most.get(place, limit), limit)
    return Bounds(most, invariants or (), invariants is not None)


def place_bounds(net: Net, *, best: bool = True) -> tuple[int | None, ...]:
    """Return an upper bound or None for each place, in net order.

    This combines :func:`bounds` with the state equation. If ``best`` is False, linear programs are
    solved only for places without a quick bound. Bounds need not be attained.
    """
    quick = bounds(net).most
    most = [quick.get(p.name) for p in net.places]
    targets = {i for i, bound in enumerate(most) if best or bound is None}
    if not targets or len(targets) > MAX_PROGRAMS:
        return tuple(most)
    matrix = incidence(net)
    initial = dict(enumerate(matrix.initial))
    reached = _sample_maxima(net) if len(targets) > FEW_PROGRAMS else matrix.initial
    for i in sorted(targets):
        if most[i] == reached[i]:  # No program can improve a bound that is attained.
            continue
        # The best weights for one place also bound all the others that they cover.
        weights = nonincreasing_weights(matrix, i) or {}
        total = product(weights, initial)
        for p in targets.intersection(weights):
            most[p] = _least(most[p], total // weights[p])
    return tuple(most)


def _sample_maxima(net: Net) -> Marking:
    """Return the most tokens that each place holds in a sample of the reachable markings."""
    maxima = initial_marking(net)
    with suppress(SpnError):  # The markings before an invalid one are still reachable.
        for marking, _, _ in visit_markings(net):
            maxima = tuple(map(max, maxima, marking, strict=True))
    return maxima


def _least(*values: int | None) -> int | None:
    return min((v for v in values if v is not None), default=None)


def nonincreasing_weights(matrix: Incidence, place: int) -> dict[int, int] | None:
    """Find verified non-increasing weights y >= 0 that minimise y . m0 / y[place], or None."""
    n = len(matrix.places)
    changes = _distinct(matrix)
    low = [0.0] * n
    high = [math.inf] * n
    low[place] = high[place] = 1.0
    cost = {p: float(k) for p, k in enumerate(matrix.initial) if k}
    rows = [{p: float(v) for p, v in c.items()} for c in changes]
    solution = minimum(cost, n, at_most=rows, limits=[0.0] * len(rows), low=low, high=high)
    if solution.x is None:
        return None
    for y in integer_candidates(solution.x):
        if y.get(place, 0) > 0 and min(y.values()) > 0 and all(product(y, c) <= 0 for c in changes):
            return y
    return None


def _distinct(matrix: Incidence) -> list[dict[int, int]]:
    return [
        dict(c)
        for c in dict.fromkeys(
            tuple(sorted(c.changes.items())) for c in matrix.columns if c.changes
        )
    ]


# --- flows ----------------------------------------------------------------------------------------


def flows(net: Net) -> tuple[Flow, ...] | None:
    """Return minimal non-increasing place weightings, or None if there are too many.

    Columns that only remove tokens are ignored. Marking-dependent columns may lower the sum.
    """
    matrix = incidence(net)
    n = len(matrix.places)
    rays = extreme_rays(_equations(matrix, n), range(n + len(matrix.columns)), QUICK)
    if rays.stopped:
        return None
    weightings = [{p: w for p, w in y.items() if p < n} for y in rays.vectors]
    return tuple(_flow(matrix, y) for y in _minimal(weightings))


def _equations(matrix: Incidence, n: int) -> Iterator[Vector]:
    for k, c in enumerate(matrix.columns):
        if all(v < 0 for v in c.changes.values()):
            continue
        yield c.changes if c.amount is None else {**c.changes, n + k: 1}


def _minimal(vectors: Iterable[dict[int, int]]) -> list[dict[int, int]]:
    weightings: dict[frozenset[int], dict[int, int]] = {}
    for y in sorted(vectors, key=len):
        if (support := frozenset(y)) and not any(map(support.issuperset, weightings)):
            weightings[support] = y
    return list(weightings.values())


def _flow(matrix: Incidence, y: Mapping[int, int]) -> Flow:
    return Flow(
        {matrix.places[p]: w for p, w in y.items()},
        sum(w * matrix.initial[p] for p, w in y.items()),
    )


# --- places that limit themselves -----------------------------------------------------------------


def _local_bounds(net: Net) -> Iterator[tuple[str, int]]:
    """Yield bounds for places whose producers are all disabled above some token count."""
    first = _preempting_immediates(net)
    producers: dict[str, list[tuple[Transition, int | None]]] = {}
    for t in net.transitions:
        changes = _changes(t)
        arcs = group_pairs((a.place, a) for a in t.arcs)
        varying = {
            a.place
            for a in t.arcs
            if constant(a) is None and a.kind in (ArcKind.OUTPUT, ArcKind.INPUT)
        }
        for place in find_arc_places(t, ArcKind.OUTPUT):
            gain = None if place in varying else changes.get(place, 0)
            if gain is None or gain > 0:
                # Scanning all arcs of a barrier for each of its places would take quadratic time.
                local = replace(t, arcs=tuple(arcs[place])) if len(arcs) > MANY_PLACES else t
                producers.setdefault(place, []).append((local, gain))
    for p in net.places:
        limits = [
            _bound_after_firing(t, p.name, gain, first.get(p.name, ()))
            for t, gain in producers.get(p.name, ())
        ]
        if all(limit is not None for limit in limits):
            yield p.name, max([p.initial, *(limit for limit in limits if limit is not None)])


def refilled_once(net: Net, places: Set[str]) -> frozenset[str]:
    """Return those `places` that provably hold one token at most, as the inputs of a barrier do.

    A producer that needs all the tokens of a flow fires only when the rest of the flow is empty.
    """
    proven = {p.name for p in net.places if p.name in places and p.initial <= 1}
    for t in net.transitions:
        outputs = proven & find_arc_places(t, ArcKind.OUTPUT)
        if not outputs:
            continue
        needs = {a.place: constant(a) or 0 for a in t.arcs if a.kind is ArcKind.INPUT}
        empty = {
            place
            for flow in bounds(net).flows
            if sum(flow.weights.get(p, 0) * k for p, k in needs.items()) >= flow.total
            for place in outputs & flow.weights.keys()
        }
        changes = _changes(t)
        varying = {a.place for a in t.arcs if constant(a) is None}
        proven -= {
            p for p in outputs if p not in empty or p in varying or needs.get(p, 0) + changes[p] > 1
        }
    return frozenset(proven)


def _preempting_immediates(net: Net) -> dict[str, list[tuple[int, int]]]:
    """Map each place to (threshold, priority) of the immediates that it alone enables."""
    full = set(find_capacities(net))
    thresholds: dict[str, list[tuple[int, int]]] = {}
    for t in net.transitions:
        needs = [a for a in t.arcs if a.kind not in (ArcKind.OUTPUT, ArcKind.FLUSH)]
        alone = len(needs) == 1 and needs[0].kind is not ArcKind.INHIBITOR
        free = t.guard is None and not any(
            a.kind is ArcKind.OUTPUT and a.place in full for a in t.arcs
        )
        if isinstance(t, Immediate) and alone and free and (k := constant(needs[0])):
            thresholds.setdefault(needs[0].place, []).append((k, t.priority))
    return thresholds


def _bound_after_firing(
    t: Transition, place: str, gain: int | None, first: Iterable[tuple[int, int]]
) -> int | None:
    """Bound a place after ``t`` adds ``gain``, given the immediates that may preempt ``t``."""
    if gain is None:
        return None
    if any(a.kind is ArcKind.FLUSH and a.place == place for a in t.arcs):
        return gain + sum(
            constant(a) or 0 for a in t.arcs if a.place == place and a.kind is ArcKind.INPUT
        )
    rank = t.priority if isinstance(t, Immediate) else -math.inf
    before = _least(enabling_limit(t, place), *(k - 1 for k, priority in first if priority > rank))
    return None if before is None else before + gain


def enabling_limit(t: Transition, place: str) -> int | None:
    """Return the most tokens in a place that ``t``'s inhibitors and guard allow, or None."""
    limits = [
        k - 1
        for a in t.arcs
        if a.kind is ArcKind.INHIBITOR
        and a.place == place
        and (k := constant(a)) is not None
        and k > 0
    ]
    limits += [limit for name, limit in _guard_bounds(t.guard) if name == place]
    return min(limits, default=None)


def _guard_bounds(guard: Node | None) -> Iterator[tuple[str, int]]:
    """Yield the upper bounds implied by a guard such as ``#p < 3 and #q == 0``."""
    match guard:
        case Binary(op=BinaryOp.AND, left=left, right=right):
            yield from _guard_bounds(left)
            yield from _guard_bounds(right)
        case Binary(op=op, left=Tokens(place=p), right=Number(value=v)) if op in (
            BinaryOp.LT,
            BinaryOp.LE,
            BinaryOp.EQ,
        ):
            yield p, _below(v, strict=op is BinaryOp.LT)
        case Binary(op=op, left=Number(value=v), right=Tokens(place=p)) if op in (
            BinaryOp.GT,
            BinaryOp.GE,
            BinaryOp.EQ,
        ):
            yield p, _below(v, strict=op is BinaryOp.GT)


def _below(v: Fraction | float, *, strict: bool) -> int:
    return math.ceil(v) - 1 if strict else math.floor(v)


def _changes(t: Transition) -> dict[str, int]:
    """Return the token changes caused by a transition's constant arcs."""
    signs = {ArcKind.OUTPUT: 1, ArcKind.INPUT: -1}
    arcs = (arc for arc in t.arcs if arc.kind in signs)
    return sum_pairs(
        (arc.place, signs[arc.kind] * k) for arc in arcs if (k := constant(arc)) is not None
    )
