"""Expected completion time of series-parallel work, on a lattice.

Each distribution is discretised to multiples of h, preserving its mean, and sums are convolved by
FFT. Discretisation increases a variable in the convex order (Shaked and Shanthikumar 2007,
Stochastic Orders, section 3.A, doi:10.1007/978-0-387-34675-5), so the lattice mean is an upper
bound that decreases with h. Means at h, 2h, 4h and 8h are extrapolated in powers of h^2 (Romberg).

If possible, h divides all atoms and endpoints, which makes discrete distributions exact.
"""

import math
from collections.abc import Iterator, Sequence
from fractions import Fraction
from functools import cache, lru_cache
from itertools import pairwise

import numpy as np

from spn.core import budget
from spn.core.arrays import Floats
from spn.core.distributions.base import Distribution
from spn.core.distributions.leaves import Leaf, leaves
from spn.core.expr.nodes import Exact
from spn.core.immutable import immutable

# binary logarithms of the numbers of points
FIRST = 13
LAST = 18
TOLERANCE = 1e-10  # relative error at which no more points are taken
TAIL = 1e-8  # probability beyond the last point
ROUNDING = 1e-13
UNRELATED = 1.618  # ratio of two grids that share hardly any points
# CDF error per point of a Fourier transform.
TRANSFORM = 1e-18
NODES, WEIGHTS = np.polynomial.legendre.leggauss(4)
LEVELS = np.concatenate([[0.0], 1 / (1 + np.exp(-np.linspace(-30, 30, 241))), [1.0]])


@immutable(kw_only=True)
class Sum:
    """The sum of a constant `shift` and independent `parts`."""

    parts: tuple[Time, ...]
    shift: Exact = Fraction(0)


@immutable(kw_only=True)
class Largest:
    """The maximum of independent times, given as (time, count) pairs."""

    parts: tuple[tuple[Time, int], ...]


Time = Distribution | Sum | Largest


def mean_of_largest_time(parts: Sequence[tuple[Time, int]]) -> tuple[float, float]:
    """Return the expected maximum and its absolute error, or (inf, 0) if a mean is infinite."""
    largest = Largest(parts=tuple(parts))
    distributions = tuple(_distributions(largest))
    if not all(math.isfinite(distribution.mean()) for distribution in distributions):
        return math.inf, 0.0
    if not _upper_bound(largest, TAIL):
        return 0.0, 0.0
    divisor = _divisor(
        [x for distribution in distributions for x in _corners(distribution)]
        + list(_shifts(largest))
    )
    top = _upper_limit(largest, divisor)
    terms = _count_terms(largest)
    typical = max(float(d.quantile(1 - 0.1 / terms)) for d in distributions) or math.inf
    lattice_mean = cache(lambda step, points: _Lattice(step, points).mean(largest))

    def estimate(size: int) -> tuple[float, float, int]:
        step, points = _grid(top, size, divisor)
        value, error = _extrapolate([lattice_mean(step * 2**k, points >> k) for k in (3, 2, 1, 0)])
        error += ROUNDING * value + TRANSFORM * points * terms * top
        # A heavy tail leaves the body in one cell, whatever the step.
        if step > typical:
            error = max(error, value)
        return error, value, size

    error, value, size = estimate(1 << FIRST)
    for bits in range(FIRST + 1, LAST + 1):
        if error > TOLERANCE * value:
            error, value, size = min((error, value, size), estimate(1 << bits))
    # Nested grids can all round a narrow mode up to the same point.
    return value, max(error, abs(estimate(round(UNRELATED * size))[1] - value))


def _extrapolate(means: Sequence[float]) -> tuple[float, float]:
    """Return the best entry of Romberg's table and twice its last change as the error."""
    column = list(means)
    best = (means[-1], math.inf)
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
    """Yield the atoms and finite endpoints of a distribution."""
    for leaf in leaves(distribution):
        atoms = leaf.distribution.atoms()
        ends = leaf.distribution.support().tolist()
        inner = (
            [v for v, _ in atoms]
            if atoms is not None
            else [Fraction(repr(x)) for x in ends if math.isfinite(x)]
        )
        yield from (leaf.shift + leaf.scale * x for x in inner)


def _divisor(corners: Sequence[Exact]) -> float:
    """Return the greatest common divisor of `corners`, or 0 if all are 0."""
    divisor = Fraction(0)
    for x in corners:
        y = x if isinstance(x, Fraction) else Fraction(repr(float(x)))
        divisor = Fraction(
            math.gcd(divisor.numerator * y.denominator, y.numerator * divisor.denominator),
            divisor.denominator * y.denominator,
        )
    return float(divisor)


def _grid(top: float, points: int, divisor: float) -> tuple[float, int]:
    """Choose step and size of a grid so that, if possible, eight steps divide `divisor`."""
    step = top / points
    if divisor >= 8 * step:
        step = divisor / (8 * math.ceil(divisor / (8 * step)))
    return step, 8 * math.ceil(top / (8 * step))


def _upper_limit(largest: Largest, divisor: float) -> float:
    """Return a time that the maximum exceeds with negligible probability."""
    terms = _count_terms(largest)
    top = _upper_bound(largest, TAIL / terms) * (1 + 1e-9)
    for _ in range(3):
        step, points = _grid(top, 1 << FIRST, divisor)
        below = _Lattice(step, points).below(largest)
        reached = int(np.searchsorted(below, 1 - TAIL))
        if reached >= points // 2:
            break
        top = step * (reached + 2)
    return top


def _count_terms(time: Time) -> int:
    match time:
        case Sum(parts=parts):
            return sum(_count_terms(part) for part in parts)
        case Largest(parts=kinds):
            return sum(n * _count_terms(part) for part, n in kinds)
    return 1


def _upper_bound(time: Time, beyond: float) -> float:
    match time:
        case Sum(parts=parts, shift=shift):
            return float(shift) + math.fsum(_upper_bound(part, beyond) for part in parts)
        case Largest(parts=kinds):
            return max(_upper_bound(part, beyond) for part, _ in kinds)
    return float(time.quantile(1 - beyond))


# --- distributions on it


class _Lattice:
    """Distributions on the first `points` multiples of `step`."""

    def __init__(self, step: float, points: int) -> None:
        self.step = step
        self.points = points
        self._cache: dict[Time, tuple[Floats, float]] = {}

    def mean(self, time: Time) -> float:
        """Return the mean, including the tail beyond the lattice."""
        return self._of(time)[1]

    def below(self, time: Time) -> Floats:
        """P(time <= j step)."""
        return self._of(time)[0]

    def _of(self, time: Time) -> tuple[Floats, float]:
        if time not in self._cache:
            if isinstance(time, Sum):
                self._cache[time] = self._sum(time)
            elif isinstance(time, Largest):
                self._cache[time] = self._largest(time)
            else:
                self._cache[time] = self._distribution(time)
            budget.spend_arithmetic(100 * len(self._cache[time][0]))
        return self._cache[time]

    def _distribution(self, distribution: Distribution) -> tuple[Floats, float]:
        below = np.zeros(self.points)
        for leaf in leaves(distribution):
            below += leaf.prob * cell_averages(leaf, self.step, self.points)
        return below, distribution.mean()

    def _sum(self, time: Sum) -> tuple[Floats, float]:
        size = 1 << (2 * self.points - 1).bit_length()
        pmfs = [np.diff(self.below(part), prepend=0.0) for part in time.parts]
        whole = pmfs[0]
        # Truncate after each convolution to avoid wrap-around.
        for pmf in pmfs[1:]:
            whole = np.fft.irfft(np.fft.rfft(whole, size) * np.fft.rfft(pmf, size), size)[
                : self.points
            ]
        below = np.clip(np.cumsum(whole), 0.0, 1.0)
        return self._shift(below, float(time.shift)), float(time.shift) + math.fsum(
            self.mean(part) for part in time.parts
        )

    def _shift(self, below: Floats, shift: float) -> Floats:
        """Shift a CDF by a constant, interpolating linearly."""
        whole = math.floor(shift / self.step * (1 + 1e-14))
        rest = min(1.0, max(0.0, shift / self.step - whole))
        moved = np.concatenate([np.zeros(min(whole + 1, self.points + 1)), below])
        first = moved[1 : self.points + 1]
        second = moved[: self.points]
        return (1 - rest) * first + rest * second

    def _largest(self, time: Largest) -> tuple[Floats, float]:
        below = np.ones(self.points)
        tail = 0.0
        for part, n in time.parts:
            one, mean = self._of(part)
            below = below * one**n
            tail += n * max(0.0, mean - self._until(one))
        inside = self._until(below)
        return below, inside + (tail if tail > ROUNDING * inside else 0.0)

    def _until(self, below: Floats) -> float:
        """Integrate 1 - F up to the last point."""
        return self.step * float(np.sum(1.0 - below))


def cell_averages(leaf: Leaf, step: float, points: int) -> Floats:
    """Average a CDF over each cell, working in units of `step` to keep widths exact."""
    cell = np.arange(points)
    scale = float(leaf.scale)
    shift = float(leaf.shift)
    atoms = leaf.distribution.atoms()
    if atoms is not None:
        averages = np.zeros(points)
        for v, p in atoms:
            averages += p * np.clip(cell + 1 - (shift + scale * float(v)) / step, 0.0, 1.0)
        return averages
    # Quantiles divide the cells further, since a distribution can be narrower than a cell.
    inner = np.clip((shift + scale * _quantiles(leaf.distribution)) / step, 0, points)
    edges = np.unique(np.concatenate([cell, [points], inner]))
    low = edges[:-1]
    width = np.diff(edges)
    at = low + width * (1 + NODES[:, None]) / 2
    averages = WEIGHTS @ leaf.distribution.cdf((at * step - shift) / scale) / 2
    return np.asarray(np.bincount(low.astype(np.int64), averages * width, points))


@lru_cache(maxsize=64)
def _quantiles(distribution: Distribution) -> Floats:
    return distribution.quantile(LEVELS)
