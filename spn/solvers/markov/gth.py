"""The Grassmann-Taksar-Heyman algorithm for small irreducible chains.

It never subtracts, so each probability has a relative error of about n times the unit roundoff
regardless of stiffness (O'Cinneide, Numer. Math. 65 (1993) 109).
"""

from __future__ import annotations

import numpy as np

from spn.core.arrays import Floats
from spn.statespace.space import Rates


def gth(rates: Rates) -> Floats:
    """Compute the stationary distribution in O(n^3) time and O(n^2) memory."""
    n = rates.n
    a = np.zeros((n, n))
    a[rates.sources(), rates.columns] = rates.values
    for k in range(n - 1, 0, -1):
        into = np.flatnonzero(a[:k, k])
        onto = np.flatnonzero(a[k, :k])
        a[into, k] /= a[k, onto].sum()
        a[np.ix_(into, onto)] += np.outer(a[into, k], a[k, onto])
    return _back_substitute(a)


def _back_substitute(a: Floats) -> Floats:
    """Recover the probabilities by back substitution, rescaling to avoid overflow."""
    pi = np.zeros(len(a))
    pi[0] = 1.0
    for k in range(1, len(a)):
        pi[k] = pi[:k] @ a[:k, k]
        if pi[k] > 1:
            pi[: k + 1] /= pi[k]
    return np.asarray(pi / pi.sum(), dtype=np.float64)
