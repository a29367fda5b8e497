"""Quantiles from distribution functions, and roots without the time that importing SciPy takes."""

from collections.abc import Callable

import numpy as np

from spn.core.arrays import ArrayFunction, Floats


def invert(
    cdf: ArrayFunction,
    p: Floats | float,
    low: Floats | float = 0.0,
    high: Floats | float = np.inf,
) -> Floats:
    """Return the smallest double x in (low, high] with cdf(x) >= p, elementwise.

    Non-negative doubles are ordered like their bit patterns, so bisecting the patterns takes 63
    evaluations at any scale. The result is ``high`` if there is no such x.
    """
    levels = np.ravel(np.asarray(p, dtype=float))
    below = np.broadcast_to(np.asarray(low, dtype=float), levels.shape).copy().view(np.int64)
    above = np.broadcast_to(np.asarray(high, dtype=float), levels.shape).copy().view(np.int64)
    while np.any(above - below > 1):
        middle = below + (above - below) // 2
        # All levels share the first midpoints, which are huge and can be costly to evaluate.
        points, index = np.unique(middle, return_inverse=True)
        with np.errstate(over="ignore"):  # The first points are close to the largest float.
            enough = cdf(points.view(np.float64))[index] >= levels
        above = np.where(enough, middle, above)
        below = np.where(enough, below, middle)
    return above.view(np.float64).reshape(np.shape(p))


def bisect_root(f: Callable[[float], float], low: float, high: float) -> float:
    """Return where `f` changes its sign between `low` and `high`, to the last bit."""
    starts_positive = f(low) > 0
    while (middle := (low + high) / 2) not in (low, high):
        low, high = (middle, high) if (f(middle) > 0) == starts_positive else (low, middle)
    return middle


def invert_unbounded(cdf: ArrayFunction, p: Floats | float) -> Floats:
    """Return quantiles of a continuous distribution with support [0, inf)."""
    levels = np.asarray(p, dtype=float)
    inner = np.where(levels >= 1, 0.5, levels)  # a search for the level 1 would overflow
    return np.where(levels >= 1, np.inf, np.where(levels <= 0, 0.0, invert(cdf, inner)))
