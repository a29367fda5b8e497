"""Tables of the cumulative hazard of a delay, which the kernel interpolates."""

from functools import lru_cache

import numpy as np

from spn.core.arrays import Floats
from spn.core.distributions.base import Distribution
from spn.kernels import HazardGrid

# Cells are not used if their polynomial misses the hazard by more than this share of its increase.
# That excludes atoms and kinks, and keeps the mean of a control far below any sampling error.
CELL_TOLERANCE = 3e-5


@lru_cache(maxsize=64)
def tabulate_hazard(distribution: Distribution) -> Floats:
    """Return the cells of the cumulative hazard of a delay, as ``Source.cells``."""
    per_octave = 1 << HazardGrid.CELL_BITS
    octaves = 2.0 ** (HazardGrid.FIRST_OCTAVE + np.arange(HazardGrid.OCTAVES))
    starts = np.outer(octaves, 1 + np.arange(per_octave) / per_octave).ravel()
    widths = np.repeat(octaves / per_octave, per_octave)
    ages = distribution.mean() * (starts + np.outer(np.linspace(0, 1, 5), widths)).ravel()
    with np.errstate(all="ignore"):  # The hazard is infinite beyond the longest delay.
        ended = distribution.cdf(ages)
        hazard = np.where(ended < 0.5, -np.log1p(-ended), -np.log(distribution.survival(ages)))
        points = hazard.reshape(5, -1)
        _, quarter, half, three_quarters, whole = points - points[0]
        linear = 4 * half - whole
        quadratic = whole - linear
        error = np.maximum(
            np.abs(linear / 4 + quadratic / 16 - quarter),
            np.abs(linear * 3 / 4 + quadratic * 9 / 16 - three_quarters),
        )
        is_used = np.isfinite(whole) & (error <= CELL_TOLERANCE * whole)
    is_used[[0, -1]] = False  # They also stand for all ages outside the table.
    linear, quadratic, whole = np.where(is_used, [linear, quadratic, whole], 0.0)
    return np.column_stack([np.cumsum(whole) - whole, linear, quadratic, is_used])
