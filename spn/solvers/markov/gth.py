"""The Grassmann-Taksar-Heyman algorithm for irreducible chains that are small or have a narrow band.

It never subtracts, so each probability has a relative error of about n times the unit roundoff
regardless of stiffness (O'Cinneide, Numer. Math. 65 (1993) 109).
"""

import numpy as np

from spn import kernels
from spn.core import budget
from spn.core.arrays import Floats
from spn.statespace.space import Rates


def bandwidth(rates: Rates) -> int:
    """Return the largest difference between the numbers of two neighbouring states."""
    return int(np.abs(rates.sources() - rates.columns).max(initial=0))


def gth(rates: Rates) -> Floats:
    """Compute the stationary distribution in O(n b^2) time and O(n b) memory, for the bandwidth b.

    The result is NaN if a rate of the reduced chain underflows.
    """
    n = rates.n
    band = bandwidth(rates)
    stride = min(n, 2 * band)  # Rows overlap where they are outside the band.
    matrix = np.zeros(n * (stride + 1))
    matrix[rates.sources() * stride + rates.columns] = rates.values
    pi = np.zeros(n)
    kernels.reduce_band(matrix, stride, band, pi, budget.spend_kernel_interval)
    return np.asarray(pi / pi.sum())
