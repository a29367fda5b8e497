"""Piecewise uniform smoothing of an empirical distribution.

The sorted sample is split into cells of equal count, and each is replaced by a uniform
distribution with the same mean and variance. By the law of total variance, the mixture preserves
both sample moments. Cells that would extend below 0 are halved; constant cells become point masses.
"""

import math

import numpy as np

from spn.core.arrays import Floats
from spn.core.distributions.base import Distribution
from spn.core.distributions.deterministic import Deterministic
from spn.core.distributions.mixture import Mixture
from spn.core.distributions.uniform import Uniform
from spn.core.expr.nodes import exact

MAX_CELLS = 50


def smooth(x: Floats, cells: int | None = None) -> Distribution:
    """Smooth a sample using ``cells`` cells, by default sqrt(n) up to :data:`MAX_CELLS`."""
    ordered = np.sort(x)
    n_cells = min(
        len(x), max(1, cells if cells is not None else min(MAX_CELLS, math.isqrt(len(x))))
    )
    parts = [part for cell in np.array_split(ordered, n_cells) for part in _cell(cell, len(x))]
    return parts[0][1] if len(parts) == 1 else Mixture(parts=tuple(parts))


def _cell(values: Floats, n: int) -> list[tuple[float, Distribution]]:
    mean = float(values.mean())
    half = math.sqrt(3) * float(values.std())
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
