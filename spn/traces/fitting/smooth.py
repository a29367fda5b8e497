"""The empirical distribution smoothed: a piecewise linear quantile function that keeps mean and
variance.

The sorted durations are cut into cells of equal count; each cell becomes the uniform distribution
of its own mean and variance. By the distribution of total variance the mixture has exactly the mean
and the variance of the durations. A cell whose uniform distribution would reach below 0 is halved,
and one of equal durations is a constant.
"""

from __future__ import annotations

import math

import numpy as np

from spn.core.distributions.base import Distribution, Floats
from spn.core.distributions.deterministic import Deterministic
from spn.core.distributions.mixture import Mixture
from spn.core.distributions.uniform import Uniform
from spn.core.expr.nodes import exact

MOST = 50  # cells


def smooth(x: Floats, cells: int | None = None) -> Distribution:
    """Uniform distributions in a row; ``cells`` of them, by default sqrt(n), at most
    :data:`MOST`.
    """
    ordered = np.sort(x)
    wanted = min(len(x), max(1, cells if cells is not None else min(MOST, math.isqrt(len(x)))))
    parts = [part for cell in np.array_split(ordered, wanted) for part in _cell(cell, len(x))]
    return parts[0][1] if len(parts) == 1 else Mixture(parts=tuple(parts))


def _cell(values: Floats, n: int) -> list[tuple[float, Distribution]]:
    mean, half = float(values.mean()), math.sqrt(3) * float(values.std())
    if half <= 1e-12 * mean:
        return [
            (
                len(values) / n,
                Deterministic(value=exact(float(values[0]) if np.ptp(values) == 0 else mean)),
            )
        ]
    if half <= mean:
        return [(len(values) / n, Uniform(low=mean - half, high=mean + half))]
    middle = len(values) // 2
    return _cell(values[:middle], n) + _cell(values[middle:], n)
