"""Gauss points on (0, 1) and the Lagrange polynomials through them: values, slopes and
integrals.
"""

from __future__ import annotations

from dataclasses import dataclass
from functools import cache

import numpy as np
from numpy.polynomial import legendre

from spn.statespace.space import Floats

FINER = 6  # more points than polynomials, of the rule for integrals of their slopes


@dataclass(frozen=True, slots=True, kw_only=True)
class Rule:
    """``points`` (m) and ``weights`` (m) of the Gauss-Legendre rule on (0, 1); ``integrals`` (m,
    m): of each polynomial (columns) from 0 up to each point; ``fine_points`` and ``fine_weights``:
    of a rule with more points; ``ends`` (m + 1): Chebyshev points, the ends 0 and 1 among them.
    ``basis`` (m, m) and ``slope`` (m - 1, m): the polynomials and their slopes in Legendre
    polynomials of 2 x - 1.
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
        """Of all polynomials (columns) at some places."""
        return np.asarray(legendre.legvander(2 * x - 1, len(self.basis) - 1) @ self.basis)

    def slopes(self, x: Floats) -> Floats:
        """Derivatives of all polynomials (columns) at some places."""
        return np.asarray(legendre.legvander(2 * x - 1, len(self.slope) - 1) @ self.slope)

    def density(self, cumulated: Floats, h: float) -> Floats:
        """The derivative at the points of a function given at ``ends``, stretched to a length
        ``h``: its integral is the difference of the function at the two ends but for rounding.
        """
        return np.asarray(self.differences @ (cumulated - cumulated[0]) / h)


@cache
def rule(points: int) -> Rule:
    """The rule with so many points."""
    x, w = legendre.leggauss(points)
    fine, heavy = legendre.leggauss(points + FINER)
    basis = np.asarray(np.linalg.inv(legendre.legvander(x, points - 1)), dtype=np.float64)
    ends = -np.cos(np.pi * np.arange(points + 1) / points)
    through = np.linalg.inv(legendre.legvander(ends, points))
    inside = legendre.legint(basis, lbnd=-1) / 2  # of 2 x - 1
    return Rule(
        points=(x + 1) / 2,
        weights=w / 2,
        integrals=legendre.legvander(x, points) @ inside,
        fine_points=(fine + 1) / 2,
        fine_weights=heavy / 2,
        ends=(ends + 1) / 2,
        basis=basis,
        slope=np.asarray(2 * legendre.legder(basis), dtype=np.float64),
        differences=legendre.legvander(x, points - 1) @ (2 * legendre.legder(through)),
    )
