"""Gauss-Legendre collocation on (0, 1) with a Lagrange basis."""

from functools import cache

import numpy as np
from numpy.polynomial import legendre

from spn.core.arrays import Floats
from spn.core.immutable import immutable

FINER = 6  # extra points of the fine rule


@immutable(kw_only=True)
class Rule:
    """A collocation rule with m points.

    Attributes
    ----------
    points, weights : ndarray, shape (m,)
        The Gauss-Legendre rule on (0, 1).
    integrals : ndarray, shape (m, m)
        The integral of each basis polynomial (column) from 0 to each point.
    fine_points, fine_weights : ndarray
        A rule of higher order.
    ends : ndarray, shape (m + 1,)
        Chebyshev points, including 0 and 1.
    basis, slope : ndarray, shapes (m, m) and (m - 1, m)
        Legendre coefficients, in 2 x - 1, of the basis and its derivatives.
    """

    points: Floats
    weights: Floats
    integrals: Floats
    fine_points: Floats
    fine_weights: Floats
    ends: Floats
    basis: Floats
    slope: Floats
    differences: Floats

    def values(self, x: Floats) -> Floats:
        """Evaluate the basis polynomials at `x`, one per column."""
        return np.asarray(legendre.legvander(2 * x - 1, len(self.basis) - 1) @ self.basis)

    def derivatives(self, x: Floats) -> Floats:
        """Evaluate the derivatives of the basis polynomials at `x`, one per column."""
        return np.asarray(legendre.legvander(2 * x - 1, len(self.slope) - 1) @ self.slope)

    def density(self, cumulative: Floats, h: float) -> Floats:
        """Differentiate a function given at `ends`, on an interval of length `h`.

        The values at `points` integrate to the increment of the function, up to rounding.
        """
        return np.asarray(self.differences @ (cumulative - cumulative[0]) / h)


@cache
def rule(points: int) -> Rule:
    """Return the rule with the given number of points."""
    x, w = legendre.leggauss(points)
    fine, fine_weights = legendre.leggauss(points + FINER)
    basis = np.asarray(np.linalg.inv(legendre.legvander(x, points - 1)), dtype=np.float64)
    ends = -np.cos(np.pi * np.arange(points + 1) / points)
    through = np.linalg.inv(legendre.legvander(ends, points))
    inside = legendre.legint(basis, lbnd=-1) / 2  # of 2 x - 1
    return Rule(
        points=(x + 1) / 2,
        weights=w / 2,
        integrals=legendre.legvander(x, points) @ inside,
        fine_points=(fine + 1) / 2,
        fine_weights=fine_weights / 2,
        ends=(ends + 1) / 2,
        basis=basis,
        slope=np.asarray(2 * legendre.legder(basis), dtype=np.float64),
        differences=legendre.legvander(x, points - 1) @ (2 * legendre.legder(through)),
    )
