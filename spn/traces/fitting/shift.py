"""Estimation of shifted distributions by profile likelihood.

For lognormal tails, and gamma or Weibull tails with shape below 1, the likelihood is unbounded as
the shift c approaches the sample minimum x1 (Hill, J. Amer. Statist. Assoc. 58 (1963) 72; Smith,
Biometrika 72 (1985) 67). The search is therefore limited to 0 <= c <= x1 - (mean - x1) / (n - 1).
The upper limit is the unbiased estimate for an exponential tail.

If the optimum is at that limit, the gap x1 - c is iterated until it equals the 1 / (n + 1) quantile
of the fitted tail. A tied minimum indicates rounding, so the gap is then at least half the
distance to the next value.
"""

import math
from collections.abc import Callable

import numpy as np
lazy from scipy.optimize import minimize_scalar

from spn.core import budget
from spn.core.arrays import Floats
from spn.core.distributions.base import Distribution
from spn.core.distributions.exponential import Exponential
from spn.core.distributions.shifted import Shifted
from spn.core.expr.nodes import exact
from spn.traces.fitting.binning import bin_durations
from spn.traces.fitting.density import log_density
from spn.traces.fitting.errors import FitError

# Bins for the profile likelihood. The smallest durations get one bin each.
GROUPS = 4000
SCAN = 12  # grid points evaluated before the local search
ROUNDS = 8  # fixed-point iterations for the gap
MIN_SAMPLE_SIZE = 10

Tail = Callable[[Floats, Floats | None], Distribution]


def shifted_estimator(tail: Tail) -> Callable[[Floats], Shifted]:
    """Create a shifted-distribution estimator from the estimator of its tail."""

    def estimate(x: Floats) -> Shifted:
        if len(x) < MIN_SAMPLE_SIZE:
            raise FitError(f"a floor takes at least {MIN_SAMPLE_SIZE} durations")
        minimum = float(x.min())
        gap = (float(x.mean()) - minimum) / (len(x) - 1)
        if gap <= minimum * 1e-12:
            raise FitError("all durations are equal, to rounding")
        if gap >= minimum:
            raise FitError("the best floor is 0")
        best = math.exp(_best_gap(x, tail, math.log(gap), math.log(minimum)))
        if best <= 1.001 * gap:
            best = _consistent_gap(x, tail, gap)
        best = max(best, _half_a_tick(x, minimum))
        shift = minimum - best
        if shift <= 1e-9 * minimum:
            raise FitError("the best floor is 0")
        return Shifted(distribution=tail(x - shift, None), by=exact(shift))

    return estimate


def _half_a_tick(x: Floats, minimum: float) -> float:
    """Return half the distance to the next value if the minimum is tied, otherwise 0."""
    above = x[x > minimum]
    return float(above.min() - minimum) / 2 if len(x) - len(above) > 1 and len(above) else 0.0


def shifted_exponential(x: Floats) -> Shifted:
    """Fit a shifted exponential distribution in closed form."""
    minimum = float(x.min())
    mean = float(x.mean())
    if len(x) < 2 or mean - minimum <= minimum * 1e-12:
        raise FitError("all durations are equal, to rounding")
    shift = minimum - (mean - minimum) / (len(x) - 1)
    if shift <= 0:
        raise FitError("the best floor is 0")
    return Shifted(distribution=Exponential(rate=1 / (mean - shift)), by=exact(shift))


def _consistent_gap(x: Floats, tail: Tail, gap: float) -> float:
    """Shrink ``gap`` until it agrees with the 1 / (n + 1) quantile of the fitted tail."""
    minimum = float(x.min())
    for _ in range(ROUNDS):
        budget.check()
        new_gap = min(
            gap,
            max(float(tail(x - (minimum - gap), None).quantile(1 / (len(x) + 1))), minimum * 1e-12),
        )
        if new_gap > 0.9 * gap:
            break
        gap = new_gap
    return gap


def _best_gap(x: Floats, tail: Tail, low: float, high: float) -> float:
    """Maximise the profile likelihood over the log-gap by a grid scan and a local search."""
    groups = bin_durations(x, GROUPS)
    minimum = float(groups.values[0])

    def loss(log_gap: float) -> float:
        above = groups.values - (minimum - math.exp(log_gap))
        try:
            return -float(log_density(tail(above, groups.weights), above) @ groups.weights)
        except ValueError:
            return math.inf

    grid = np.linspace(low, high, SCAN)
    losses = np.array([loss(float(g)) for g in grid])
    best = int(losses.argmin())
    if not math.isfinite(losses[best]):
        raise FitError("no floor makes the rest fit")
    bounds = (float(grid[max(best - 1, 0)]), float(grid[min(best + 1, SCAN - 1)]))
    refined = minimize_scalar(loss, bounds=bounds, method="bounded", options={"xatol": 1e-3})
    return float(refined.x) if refined.fun < losses[best] else float(grid[best])
