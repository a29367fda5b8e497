"""A floor plus a tail: shift(distribution, c), by profile likelihood over the floor c, bounded
below the least duration.

The likelihood of a floor has no maximum: for a tail of shape below 1 (gamma, Weibull), and for
every lognormal tail, it grows without limit as c comes to the least duration x1 (Hill, J. Amer.
Statist. Assoc. 58 (1963) 72; Smith, Biometrika 72 (1985) 67). So c is kept at least (mean - x1) /
(n - 1) below x1, the gap that an exponential tail leaves on average: for the exponential
distribution this bound is the maximum and is the unbiased estimate; for others the largest
likelihood in 0 <= c <= bound is taken. Where that lies on the bound (a tail whose density falls
from the floor on), the gap becomes the one that the fitted tail itself leaves, its quantile 1 / (n
+ 1), until both agree. Where several durations equal the least one, a clock has rounded them, and c
lies at least half the distance to the next value below. c is never negative, so that no duration
can be.
"""

from __future__ import annotations

import math
from collections.abc import Callable

import numpy as np

from spn.core.distributions.base import Distribution, Floats
from spn.core.distributions.exponential import Exponential
from spn.core.distributions.shifted import Shifted
from spn.core.expr.nodes import exact
from spn.traces.fitting.binning import grouped
from spn.traces.fitting.density import log_density
from spn.traces.fitting.errors import Unfit

# of the sorted durations, on which the floor is sought: the least ones are groups of their own
GROUPS = 4000
SCAN = 12  # floors tried before the search between the best one's neighbours
ROUNDS = 8  # of agreement between a gap and the tail
LEAST = 10  # durations

Tail = Callable[[Floats, Floats | None], Distribution]


def shifted(tail: Tail) -> Callable[[Floats], Shifted]:
    """The estimator of a floor plus a tail whose own estimator is ``tail``."""

    def estimate(x: Floats) -> Shifted:
        if len(x) < LEAST:
            raise Unfit(f"a floor takes at least {LEAST} durations")
        least = float(x.min())
        gap = (float(x.mean()) - least) / (len(x) - 1)
        if gap <= least * 1e-12:
            raise Unfit("all durations are equal, to rounding")
        if gap >= least:
            raise Unfit("the best floor is 0")
        best = math.exp(_best_gap(x, tail, math.log(gap), math.log(least)))
        if best <= 1.001 * gap:
            best = _own_gap(x, tail, gap)
        best = max(best, _half_a_tick(x, least))
        floor = least - best
        if floor <= 1e-9 * least:
            raise Unfit("the best floor is 0")
        return Shifted(distribution=tail(x - floor, None), by=exact(floor))

    return estimate


def _half_a_tick(x: Floats, least: float) -> float:
    """Half the distance from the least duration to the next one, 0 where only one is the least."""
    above = x[x > least]
    return float(above.min() - least) / 2 if len(x) - len(above) > 1 and len(above) else 0.0


def shifted_exponential(x: Floats) -> Shifted:
    """In closed form: the bound is the maximum."""
    least, mean = float(x.min()), float(x.mean())
    if len(x) < 2 or mean - least <= least * 1e-12:
        raise Unfit("all durations are equal, to rounding")
    floor = least - (mean - least) / (len(x) - 1)
    if floor <= 0:
        raise Unfit("the best floor is 0")
    return Shifted(distribution=Exponential(rate=1 / (mean - floor)), by=exact(floor))


def _own_gap(x: Floats, tail: Tail, gap: float) -> float:
    """The gap below the least duration that the tail fitted above it leaves too, at most
    ``gap``.
    """
    least = float(x.min())
    for _ in range(ROUNDS):
        found = min(
            gap, max(float(tail(x - (least - gap), None).quantile(1 / (len(x) + 1))), least * 1e-12)
        )
        if found > 0.9 * gap:
            break
        gap = found
    return gap


def _best_gap(x: Floats, tail: Tail, low: float, high: float) -> float:
    """The logarithm of the gap below the least duration with the largest profile likelihood: a
    scan, then a golden section.
    """
    from scipy.optimize import minimize_scalar

    groups = grouped(x, GROUPS)
    least = float(groups.values[0])

    def loss(log_gap: float) -> float:
        above = groups.values - (least - math.exp(log_gap))
        try:
            return -float(log_density(tail(above, groups.weights), above) @ groups.weights)
        except ValueError:
            return math.inf

    grid = np.linspace(low, high, SCAN)
    found = np.array([loss(float(g)) for g in grid])
    best = int(found.argmin())
    if not math.isfinite(found[best]):
        raise Unfit("no floor makes the rest fit")
    bounds = (float(grid[max(best - 1, 0)]), float(grid[min(best + 1, SCAN - 1)]))
    refined = minimize_scalar(loss, bounds=bounds, method="bounded", options={"xatol": 1e-3})
    return float(refined.x) if refined.fun < found[best] else float(grid[best])
