"""Extrapolation of values computed with k, 2k, 4k, ... phases."""

from __future__ import annotations

import math
from collections.abc import Sequence
from dataclasses import dataclass, replace
from itertools import pairwise

# Column p is regular if its differences shrink by 2^p within this relative tolerance.
RATIO_TOLERANCE = 0.3
SLOW, FAST = 1.15, 20.0  # ratios between which a geometric series is summed
SAFETY = 2.0  # ratio of the reported error to the last change
# The error of shorter sequences is multiplied by the penalty.
MIN_VALUES, SHORT_PENALTY = 5, 3.0
STEADY = 0.1  # relative tolerance between successive ratios
ROUNDING = 1e-13


@dataclass(frozen=True, slots=True)
class Limit:
    """A limit, its error, and the observed order of convergence in 1/k (NaN if unknown)."""

    value: float
    error: float
    order: float = math.nan


def limit(values: Sequence[float]) -> Limit:
    """Extrapolate a sequence to its limit (L. F. Richardson 1911; W. Romberg 1955).

    Columns are eliminated while their differences shrink by 2, 4, 8, ... Non-smooth distributions
    can give fractional orders; the last column is then summed as a geometric series.

    The error is twice the last observed or expected change. For fewer than five values it is
    tripled, and at least the extrapolated distance. For a single value it is infinite.
    """
    estimate = _limit(values)
    if not 1 < len(values) < MIN_VALUES or _has_converged(values):
        return estimate
    return replace(
        estimate, error=max(SHORT_PENALTY * estimate.error, abs(estimate.value - values[-1]))
    )


def _limit(values: Sequence[float]) -> Limit:
    if len(values) < 2 or not all(map(math.isfinite, values)):
        return Limit(values[-1], 0.0 if len(values) > 1 and values[-2] == values[-1] else math.inf)
    column, ratio, order = list(values), 2.0, math.nan
    while len(column) > 2:
        observed = _ratio(column)
        if math.isnan(order) and observed > 0:
            order = math.log2(observed)
        if _has_converged(column) or not ratio * (1 - RATIO_TOLERANCE) < observed < ratio * (
            1 + RATIO_TOLERANCE
        ):
            break
        column = [b + (b - a) / (ratio - 1) for a, b in pairwise(column)]
        ratio *= 2
    observed = _ratio(column) if len(column) > 2 and not _has_converged(column) else math.nan
    rounding = ROUNDING * abs(column[-1])
    if SLOW < observed < FAST:
        value = _geometric(column)
        return Limit(value, SAFETY * _error_of_sum(column, value, observed) + rounding, order)
    step = column[-1] - column[-2]
    # The expected step, in case the last one is accidentally small.
    before = (column[-2] - column[-3]) / (2 * ratio) if len(column) > 2 else 0.0
    slow = 4.0 if observed <= SLOW and not _has_converged(column) else SAFETY
    return Limit(column[-1], slow * max(abs(step), abs(before)) + rounding, order)


def _geometric(column: Sequence[float]) -> float:
    """Apply Aitken's delta-squared process (Proc. R. Soc. Edinb. 46 (1926) 289)."""
    ratio = _ratio(column)
    return column[-1] + (column[-1] - column[-2]) / (ratio - 1)


def _error_of_sum(column: Sequence[float], value: float, ratio: float) -> float:
    """Estimate the error of an Aitken sum, which is smaller if the previous sum agrees."""
    whole = max(abs(value - column[-1]), abs(column[-1] - column[-2]))
    if len(column) < 4 or not abs(_ratio(column[:-1]) / ratio - 1) < STEADY:
        return whole
    return min(whole, 3 * abs(value - _geometric(column[:-1])) + 0.1 * whole)


def _ratio(column: Sequence[float]) -> float:
    step = column[-1] - column[-2]
    return (column[-2] - column[-3]) / step if step else math.nan


def _has_converged(column: Sequence[float]) -> bool:
    """Return whether the last difference is within rounding."""
    return abs(column[-1] - column[-2]) <= 10 * ROUNDING * abs(column[-1])
