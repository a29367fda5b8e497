"""Expectation-maximisation made faster: squared extrapolation (Varadhan and Roland, Scand. J.
Statist. 35 (2008) 335, doi:10.1111/j.1467-9469.2007.00585.x), which falls back to the plain step
wherever it does not raise the likelihood.
"""

from __future__ import annotations

import math
from collections.abc import Callable

import numpy as np

from spn.core.distributions.base import Floats

CYCLES = 300
FARTHEST_LEAP = 3.0  # of a logarithm in one extrapolation
TOLERANCE = 1e-10  # relative gain of the log-likelihood
# of durations drawn again: far below what the parameters differ by from sample to sample
REFIT_TOLERANCE = 1e-5

Step = Callable[[Floats], tuple[Floats, float]]


def ascend(step: Step, theta: Floats, cycles: int = CYCLES, tolerance: float = TOLERANCE) -> Floats:
    """The parameters (real numbers without bounds) at which steps no longer raise the likelihood.

    ``step`` gives the parameters after one step and the log-likelihood of those that went in (-inf
    where they mean nothing).
    """
    best = -math.inf
    for _ in range(cycles):
        once, here = step(theta)
        if not here >= best - abs(best) * tolerance or not np.all(np.isfinite(once)):
            break
        gained, best = here - best, max(best, here)
        if gained <= tolerance * max(1.0, abs(here)):
            return once
        twice, middle = step(once)
        if not np.all(np.isfinite(twice)):
            return once
        leap = _leap(theta, once, twice)
        after, there = step(leap) if leap is not None else (twice, -math.inf)
        theta = after if there >= middle and np.all(np.isfinite(after)) else twice
    return theta


def _leap(theta: Floats, once: Floats, twice: Floats) -> Floats | None:
    change, bend = once - theta, (twice - once) - (once - theta)
    size = float(np.sqrt(bend @ bend))
    if size == 0:
        return None
    length = max(1.0, float(np.sqrt(change @ change)) / size)
    leap = theta + 2 * length * change + length**2 * bend
    return leap if float(np.abs(leap - theta).max()) < FARTHEST_LEAP else None
