"""Minimal P-semiflows and T-semiflows.

A semiflow is a non-negative integer solution of A y = 0. The minimal ones have minimal support and
coprime entries. They are the extreme rays of the solution cone and generate all others.

The Farkas algorithm (Martinez and Silva 1982, in Application and Theory of Petri Nets, IFB 52, 301;
Colom and Silva 1990, LNCS 483, 79) is implemented as a double description method (Fukuda and Prodon
1996, LNCS 1120, 91). For each equation, it combines adjacent rays from opposite sides. Rays are
adjacent if the union of their supports contains no third support, so every combination is minimal.
There can be exponentially many rays, and the search reports when it stops at a limit.
"""

import math
from collections import Counter
from collections.abc import Iterable, Iterator, Sequence
from itertools import islice

from spn.core.immutable import immutable
from spn.structural.algebra import ENTRY, Row, StepBudget, StepLimitError, primitive, product
from spn.structural.incidence import Incidence, Vector


@immutable(kw_only=True)
class Limits:
    """Search limits: the number of rays or sets, and the work in nominal seconds."""

    most: int = 2_000
    seconds: float = 5.0


@immutable()
class Rays:
    """The minimal vectors, or none together with the reason why the search ``stopped``."""

    vectors: tuple[Vector, ...]
    stopped: str = ""


@immutable()
class _Ray:
    mask: int
    vector: Row
    values: Row  # products with the unprocessed equations


def extreme_rays(equations: Iterable[Vector], variables: Sequence[int], limits: Limits) -> Rays:
    """Compute the minimal-support integer solutions y >= 0 of homogeneous equations.

    Each equation maps variables to coefficients. Arithmetic is exact, and the result is sorted by
    support. If a limit is reached, the result is empty and ``stopped`` is set.
    """
    distinct = list({_equation_key(e): None for e in map(primitive, equations) if e})
    rays = _unit_rays(distinct, variables)
    sides = Counter(_signs(rays))
    clock = StepBudget(limits.seconds)
    processed = 0
    try:
        while sides:
            clock.spend(ENTRY * sides.total())
            e = _select_equation(sides)
            processed = processed + 1
            on_plane = [r for r in rays if e not in r.values]
            capacity = max(0, limits.most + 1 - len(on_plane))
            new = list(islice(_intersect(rays, e, processed, clock), capacity))
            sides.update(_signs(new))
            sides -= Counter(_signs([r for r in rays if e in r.values]))
            rays = on_plane + new
            if len(rays) > limits.most and processed < len(distinct):
                return Rays((), f"more than {limits.most:,} intermediate semiflows")
    except StepLimitError:
        return Rays((), f"not found in {limits.seconds:g} s")
    if len(rays) > limits.most:
        return Rays((), f"more than {limits.most:,} of them")
    return Rays(
        tuple(
            sorted((dict(sorted(r.vector.items())) for r in rays), key=lambda y: (len(y), tuple(y)))
        )
    )


def _equation_key(equation: Row) -> tuple[tuple[int, int], ...]:
    """Return a key that is the same for an equation and its negation."""
    items = sorted(equation.items())
    return tuple(items) if items[0][1] > 0 else tuple((k, -v) for k, v in items)


def _unit_rays(
    equations: list[tuple[tuple[int, int], ...]], variables: Sequence[int]
) -> list[_Ray]:
    values: dict[int, Row] = {v: {} for v in variables}
    for e, items in enumerate(equations):
        for variable, coefficient in items:
            if variable in values:
                values[variable][e] = coefficient
    return [_Ray(1 << i, {v: 1}, values[v]) for i, v in enumerate(variables)]


def _signs(rays: list[_Ray]) -> list[int]:
    """List e for each ray on the positive side of equation e, and ~e for the negative side."""
    return [e if v > 0 else ~e for r in rays for e, v in r.values.items()]


def _select_equation(sides: Counter[int]) -> int:
    """Select the equation that adds the fewest rays, given the counts of :func:`_signs`."""
    return min(((n - 1) * (sides.get(~e, 0) - 1), e if e >= 0 else ~e) for e, n in sides.items())[1]


def _intersect(rays: list[_Ray], e: int, processed: int, clock: StepBudget) -> Iterator[_Ray]:
    """Yield the new rays on equation ``e``; ``processed`` counts equations including it."""
    positive = [r for r in rays if r.values.get(e, 0) > 0]
    negative = [r for r in rays if r.values.get(e, 0) < 0]
    if not positive or not negative:
        return
    masks = sorted((r.mask for r in rays), key=int.bit_count)
    for u in positive:
        clock.spend(len(negative))
        for d in negative:
            union = u.mask | d.mask
            if union.bit_count() <= processed + 1 and _adjacent(
                masks, union, u.mask, d.mask, clock
            ):
                clock.spend(ENTRY * sum(len(x) for r in (u, d) for x in (r.vector, r.values)))
                yield _combine(u, d, e)


def _adjacent(masks: list[int], union: int, u: int, d: int, clock: StepBudget) -> bool:
    """Return whether the union of two supports contains no third support."""
    third = next((k for k, m in enumerate(masks, 1) if m | union == union and m not in (u, d)), 0)
    clock.spend(third or len(masks))
    return not third


def _combine(u: _Ray, d: _Ray, e: int) -> _Ray:
    """Combine two rays to satisfy equation ``e``, and divide by the common divisor."""
    a = -d.values[e]
    b = u.values[e]
    vector = _sum(u.vector, a, d.vector, b)
    values = _sum(u.values, a, d.values, b)
    divisor = math.gcd(*vector.values())
    if divisor > 1:
        vector = {k: v // divisor for k, v in vector.items()}
        values = {k: v // divisor for k, v in values.items()}
    return _Ray(u.mask | d.mask, vector, values)


def _sum(x: Row, a: int, y: Row, b: int) -> Row:
    total = dict(x) if a == 1 else {k: a * v for k, v in x.items()}
    for k, v in y.items():
        total[k] = total.get(k, 0) + b * v
    return {k: v for k, v in total.items() if v}


# --- of a net -------------------------------------------------------------------------------------


def place_semiflows(matrix: Incidence, limits: Limits) -> Rays:
    """Return the minimal P-semiflows, by place index."""
    return _verify(
        extreme_rays((c.changes for c in matrix.columns), range(len(matrix.places)), limits), matrix
    )


def transition_semiflows(matrix: Incidence, limits: Limits) -> Rays:
    """Return the minimal T-semiflows over the transitions with constant effect."""
    rows = transition_rows(matrix)
    rays = extreme_rays(rows, constant_transitions(matrix), limits)
    for x in rays.vectors:
        assert all(product(x, row) == 0 for row in rows), "a T-semiflow that changes a place"
    return rays


def constant_transitions(matrix: Incidence) -> list[int]:
    """Return the indices of transitions whose effect does not depend on the marking."""
    varying = matrix.varying
    return [t for t in range(len(matrix.transitions)) if t not in varying]


def transition_rows(matrix: Incidence) -> list[dict[int, int]]:
    """Return the incidence rows restricted to transitions with constant effect."""
    rows: list[dict[int, int]] = [{} for _ in matrix.places]
    for t in constant_transitions(matrix):
        for p, v in matrix.columns[t].changes.items():
            rows[p][t] = v
    return rows


def _verify(rays: Rays, matrix: Incidence) -> Rays:
    for y in rays.vectors:
        assert all(product(y, c.changes) == 0 for c in matrix.columns), (
            "a P-semiflow that a firing changes"
        )
    return rays
