"""The mean of the largest of independent times that are sums, or largest of others: times of
series-parallel work.

Every distribution is spread over the multiples of a step h, each value over the two beside it so
that its mean is kept. The chance of at most jh is then the average of the distribution function
from jh to (j + 1)h, and sums are convolutions, by the fast Fourier transform. What is spread is
larger in the convex order (Shaked and Shanthikumar 2007, Stochastic Orders, section 3.A,
doi:10.1007/978-0-387-34675-5), and a largest of sums is convex in every distribution, so that the
mean on a lattice is *never too small*, and falls as h is halved. Means at h, 2h, 4h and 8h are
extrapolated by powers of h^2 (Romberg) as far as their differences shrink; twice the last
difference is the error stated.

h divides jumps and ends of the distributions where they have a common divisor that is not too
small: then constants and discrete distributions are exact.
"""

from __future__ import annotations

import math
from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from fractions import Fraction
from itertools import pairwise

import numpy as np

from spn.core.distributions.base import Distribution, Floats
from spn.core.distributions.leaves import Leaf, leaves
from spn.core.expr.nodes import Exact

FIRST, LAST = 13, 18  # binary logarithms of the numbers of points
ENOUGH = 1e-10  # relative error at which no more points are taken
BEYOND = 1e-8  # chance of what is beyond the last point
ROUNDING = 1e-13
# error of a distribution function, for every point that a Fourier transform went over
TRANSFORM = 1e-18
NODES = 4


@dataclass(frozen=True, slots=True, kw_only=True)
class Sum:
    """``shift`` and independent ``parts``, one after another."""

    parts: tuple[Time, ...]
    shift: Exact = Fraction(0)


@dataclass(frozen=True, slots=True, kw_only=True)
class Largest:
    """The largest of ``n`` independent times of each kind."""

    parts: tuple[tuple[Time, int], ...]


Time = Distribution | Sum | Largest


def mean_of_largest_time(parts: Sequence[tuple[Time, int]]) -> tuple[float, float]:
    """The mean of the largest of ``n`` independent times of each kind, and an estimate of its
    absolute error; (inf, 0) where one of the means is infinite.
    """
    largest = Largest(parts=tuple(parts))
    distributions = tuple(_distributions(largest))
    if not all(math.isfinite(distribution.mean()) for distribution in distributions):
        return math.inf, 0.0
    divisor = _divisor(
        [x for distribution in distributions for x in _corners(distribution)]
        + list(_shifts(largest))
    )
    top, many = _top(largest, divisor), _many(largest)
    best = math.nan, math.inf
    for bits in range(FIRST, LAST + 1):
        step, points = _grid(top, 1 << bits, divisor)
        value, error = _extrapolated(
            [_Lattice(step * 2**k, points >> k).mean(largest) for k in (3, 2, 1, 0)]
        )
        error += ROUNDING * value + TRANSFORM * points * many * top
        best = min(best, (value, error), key=lambda found: found[1])
        if error <= ENOUGH * value:
            break
    return best


def _extrapolated(means: Sequence[float]) -> tuple[float, float]:
    """The best column of Romberg's table of four means, by the last change in it, which twice is
    the error.
    """
    column, best = list(means), (means[-1], math.inf)
    for order in range(1, 4):
        error = 2 * abs(column[-1] - column[-2])
        if error < best[1]:
            best = column[-1], error
        column = [b + (b - a) / (4**order - 1) for a, b in pairwise(column)]
    return best


def _distributions(time: Time) -> Iterator[Distribution]:
    match time:
        case Sum(parts=parts):
            for part in parts:
                yield from _distributions(part)
        case Largest(parts=kinds):
            for part, _ in kinds:
                yield from _distributions(part)
        case Distribution():
            yield time


def _shifts(time: Time) -> Iterator[Exact]:
    match time:
        case Sum(parts=parts, shift=shift):
            yield shift
            for part in parts:
                yield from _shifts(part)
        case Largest(parts=kinds):
            for part, _ in kinds:
                yield from _shifts(part)


# --- the grid


def _corners(distribution: Distribution) -> Iterator[Exact]:
    """Where a distribution jumps, begins and ends."""
    for leaf in leaves(distribution):
        atoms = leaf.distribution.atoms()
        ends = leaf.distribution.quantile(np.array([0.0, 1.0])).tolist()
        inner = (
            [v for v, _ in atoms]
            if atoms is not None
            else [Fraction(repr(x)) for x in ends if math.isfinite(x)]
        )
        yield from (leaf.shift + leaf.scale * x for x in inner)


def _divisor(corners: Sequence[Exact]) -> float:
    """A step that all corners are multiples of; 0 where there is none, or no corner but 0."""
    found = Fraction(0)
    for x in corners:
        y = x if isinstance(x, Fraction) else Fraction(repr(float(x)))
        found = Fraction(
            math.gcd(found.numerator * y.denominator, y.numerator * found.denominator),
            found.denominator * y.denominator,
        )
    return float(found)


def _grid(top: float, points: int, divisor: float) -> tuple[float, int]:
    """Step and number of points of a grid of about so many; eight steps divide the divisor, if that
    is long enough.
    """
    step = top / points
    if divisor >= 8 * step:
        step = divisor / (8 * math.ceil(divisor / (8 * step)))
    return step, 8 * math.ceil(top / (8 * step))


def _top(largest: Largest, divisor: float) -> float:
    """What the largest exceeds with next to no chance: by quantiles, then by a first grid."""
    many = _many(largest)
    top = _most(largest, BEYOND / many) * (1 + 1e-9)
    for _ in range(3):
        step, points = _grid(top, 1 << FIRST, divisor)
        below = _Lattice(step, points).below(largest)
        reached = int(np.searchsorted(below, 1 - BEYOND))
        if reached >= points // 2:
            break
        top = step * (reached + 2)
    return top


def _many(time: Time) -> int:
    match time:
        case Sum(parts=parts):
            return sum(_many(part) for part in parts)
        case Largest(parts=kinds):
            return sum(n * _many(part) for part, n in kinds)
    return 1


def _most(time: Time, beyond: float) -> float:
    match time:
        case Sum(parts=parts, shift=shift):
            return float(shift) + math.fsum(_most(part, beyond) for part in parts)
        case Largest(parts=kinds):
            return max(_most(part, beyond) for part, _ in kinds)
    return float(time.quantile(1 - beyond))


# --- distributions on it


class _Lattice:
    """Times on the multiples of ``step``, ``points`` of them from 0 on."""

    def __init__(self, step: float, points: int) -> None:
        self.step, self.points = step, points
        self._known: dict[Time, tuple[Floats, float]] = {}

    def mean(self, time: Time) -> float:
        """The mean, with the part of it that is beyond the points."""
        return self._of(time)[1]

    def below(self, time: Time) -> Floats:
        """P(time <= j step)."""
        return self._of(time)[0]

    def _of(self, time: Time) -> tuple[Floats, float]:
        if time not in self._known:
            self._known[time] = (
                self._sum(time)
                if isinstance(time, Sum)
                else self._largest(time)
                if isinstance(time, Largest)
                else self._distribution(time)
            )
        return self._known[time]

    def _distribution(self, distribution: Distribution) -> tuple[Floats, float]:
        below = np.zeros(self.points)
        for leaf in leaves(distribution):
            below += leaf.prob * cell_averages(leaf, self.step, self.points)
        return below, distribution.mean()

    def _sum(self, time: Sum) -> tuple[Floats, float]:
        size = 1 << (2 * self.points - 1).bit_length()
        chances = [np.diff(self.below(part), prepend=0.0) for part in time.parts]
        whole = chances[0]
        # one after another: what is beyond the points must not come round
        for chance in chances[1:]:
            whole = np.fft.irfft(np.fft.rfft(whole, size) * np.fft.rfft(chance, size), size)[
                : self.points
            ]
        below = np.clip(np.cumsum(whole), 0.0, 1.0)
        return self._later(below, float(time.shift)), float(time.shift) + math.fsum(
            self.mean(part) for part in time.parts
        )

    def _later(self, below: Floats, shift: float) -> Floats:
        """The same a constant later, spread over the two points beside it."""
        whole = math.floor(shift / self.step * (1 + 1e-14))
        rest = min(1.0, max(0.0, shift / self.step - whole))
        moved = np.concatenate([np.zeros(min(whole + 1, self.points + 1)), below])
        first, second = moved[1 : self.points + 1], moved[: self.points]
        return np.asarray((1 - rest) * first + rest * second)

    def _largest(self, time: Largest) -> tuple[Floats, float]:
        below, tail = np.ones(self.points), 0.0
        for part, n in time.parts:
            one, mean = self._of(part)
            below = below * one**n
            tail += n * max(0.0, mean - self._until(one))
        inside = self._until(below)
        return below, inside + (tail if tail > ROUNDING * inside else 0.0)

    def _until(self, below: Floats) -> float:
        """The integral of 1 - F up to the last point."""
        return self.step * float(np.sum(1.0 - below))


def cell_averages(leaf: Leaf, step: float, points: int) -> Floats:
    """The average of a distribution function over every cell from a point to the next. All in
    steps, so that widths do not round.
    """
    cell = np.arange(points)
    scale, shift = float(leaf.scale), float(leaf.shift)
    atoms = leaf.distribution.atoms()
    if atoms is not None:
        found = np.zeros(points)
        for v, p in atoms:
            found += p * np.clip(cell + 1 - (shift + scale * float(v)) / step, 0.0, 1.0)
        return found
    first, last = (
        (shift + scale * float(x)) / step for x in leaf.distribution.quantile(np.array([0.0, 1.0]))
    )
    a, b = np.clip(first - cell, 0.0, 1.0), np.clip(last - cell, 0.0, 1.0)
    x, w = np.polynomial.legendre.leggauss(NODES)
    at = (cell + (a + b) / 2)[:, None] + (b - a)[:, None] / 2 * x
    return np.asarray(
        leaf.distribution.cdf((at * step - shift) / scale) @ w * (b - a) / 2 + (1.0 - b)
    )
