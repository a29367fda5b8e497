"""Numerical distribution of a sum of independent random variables.

Atoms are added exactly. Everything else is moved to a uniform grid in a way that preserves the mean,
and convolved by FFT. One grid cannot resolve both the bulk and a heavy tail. However, the
distribution of a sum up to t depends only on its terms up to t, so the grid is repeated on ever
shorter ranges, each of which supplies the upper part of its result.
"""

import math
from collections.abc import Sequence
from fractions import Fraction
from functools import reduce

import numpy as np

from spn.core import budget
from spn.core.arrays import Floats, sum_tails
from spn.core.distributions.base import Distribution
from spn.core.distributions.histogram import (
    LEAST_PROBABILITY,
    LOWER_TAIL,
    Decomposition,
    Histogram,
    allowed_error,
    atom_values,
    bin_masses,
    decompose,
    trim,
)
from spn.core.immutable import immutable

TERM_TOLERANCE = 1e-6  # relative error in the tail probabilities of a single term
GRID_TOLERANCE = 3e-4  # bound on second differences, which are about ten times the error
MIN_POINTS = 2**10
MAX_POINTS = 2**17
ZOOM = 8  # ratio of successive ranges
MAX_RANGES = 200
RESOLUTION = 1e-8  # shortest range, relative to a typical value
CUTOFF = 1e-14  # smaller tail probabilities are lost in the rounding errors of the FFT
MAX_ATOMS = 2_000  # of a sum; if there are more, the unlikely ones become continuous


@immutable(enforced=True)
class _Term:
    """A :class:`Decomposition` whose atoms are arrays."""

    values: Floats
    probabilities: Floats
    weight: float
    continuous: Histogram | None

    def limits(self) -> tuple[float, float]:
        points = np.append(self.values, self.continuous.edges[[0, -1]] if self.continuous else [])
        return points.min(), points.max()

    def on_grid(self, step: float, size: int, threshold: float) -> Floats:
        """Return the masses on a grid of the atoms above ``threshold``, and those of the rest."""
        start = self.limits()[0]
        exact = self.probabilities > threshold
        atoms = _deposit((self.values[exact] - start) / step, self.probabilities[exact], size)
        rest = _deposit((self.values[~exact] - start) / step, self.probabilities[~exact], size)
        if part := self.continuous:
            grid = start + step * np.arange(size)
            x = np.sort(np.append(grid, part.edges[part.edges < grid[-1]]), kind="stable")
            above = part.survival(x)
            masses = bin_masses(part.cdf(x), above)
            rest += self.weight * _deposit(((x[1:] + x[:-1]) / 2 - start) / step, masses, size)
            rest[-1] += self.weight * above[-1]
        return np.array([atoms, rest])


def convolve(terms: Sequence[tuple[int, Distribution]]) -> Distribution:
    """Approximate the distribution of a sum, given (count, distribution) pairs."""
    values = [[Fraction(v) for v in atom_values(d)] for _, d in terms]
    # Sums of atoms are exact as long as they are integer multiples of 1 / ticks in a double.
    ticks = math.lcm(*(v.denominator for own in values for v in own))
    largest = sum(n * max(own, default=0) for (n, _), own in zip(terms, values, strict=True))
    ticks = ticks if ticks * max(largest, 1) < 2**50 else 0
    # The bias of n terms grows like n, and their standard deviation like its root.
    parts = [(n, decompose(d, d, TERM_TOLERANCE / min(100, math.sqrt(n)))) for n, d in terms]
    total = reduce(
        lambda a, b: _add(a, b, ticks), (_repeat(_to_arrays(part), n, ticks) for n, part in parts)
    )
    sums = [Fraction(round(v * ticks), ticks) if ticks else v for v in total.values.tolist()]
    atoms = dict(zip(sums, total.probabilities.tolist(), strict=True))
    return Decomposition(atoms, total.weight, total.continuous).distribution()


def _to_arrays(part: Decomposition) -> _Term:
    values, probabilities = np.array(list(part.atoms.items()), dtype=float).reshape(-1, 2).T
    return _Term(values, probabilities, part.weight, part.continuous)


def _repeat(term: _Term, n: int, ticks: int) -> _Term:
    if n == 1:
        return term
    half = _repeat(term, n // 2, ticks)
    doubled = _add(half, half, ticks)
    return _add(doubled, term, ticks) if n % 2 else doubled


def _add(a: _Term, b: _Term, ticks: int) -> _Term:
    threshold = 0.0
    few = len(a.values) * len(b.values) <= MAX_ATOMS**2
    if not few or len((atoms := _add_atoms(a, b, threshold, ticks))[0]) > MAX_ATOMS:
        threshold = MAX_ATOMS**-0.5
        atoms = _add_atoms(a, b, threshold, ticks)
    if not any(x.continuous or (x.probabilities <= threshold).any() for x in (a, b)):
        return _Term(*atoms, 0.0, None)
    (start, end) = np.add(a.limits(), b.limits())
    pieces = []
    width = 1.01 * (end - start)
    medians = [float(term.continuous.quantile(0.5)) for term in (a, b) if term.continuous]
    shortest = max(
        RESOLUTION * max([start, *medians]) or RESOLUTION * end, width / ZOOM**MAX_RANGES
    )
    while True:
        piece = _convolve_range(a, b, width, threshold)
        width /= ZOOM
        upper = piece[0] > width
        if piece[1][~upper][-1] < LOWER_TAIL / 100 or width < shortest:
            break
        pieces.append(piece[:, upper])
    x, below, above = np.concatenate([[[0], [0], [1]], piece, *pieces[::-1]], axis=1)
    above[0] = above[1] + below[1]
    below = np.maximum.accumulate(below)
    above = np.maximum.accumulate(above[::-1])[::-1]
    masses = bin_masses(below, np.maximum(above, 0.0))
    # The grid must not spread a bounded sum beyond its range.
    weight, part = trim(np.minimum(start + x, end), masses, CUTOFF)
    return _Term(*atoms, weight if len(atoms[0]) else 1.0, part)


def _add_atoms(a: _Term, b: _Term, threshold: float, ticks: int) -> tuple[Floats, Floats]:
    """Return the sums of the atoms that are more likely than ``threshold``."""
    i = a.probabilities > threshold
    j = b.probabilities > threshold
    sums = np.add.outer(a.values[i], b.values[j]).ravel()
    values, index = np.unique(np.rint(sums * ticks) / ticks if ticks else sums, return_inverse=True)
    weights = np.bincount(index, np.outer(a.probabilities[i], b.probabilities[j]).ravel())
    possible = weights > CUTOFF**2
    if not threshold and len(values):  # The extremes decide whether a deadline can be missed.
        possible[[0, -1]] = True
        weights = np.maximum(weights, LEAST_PROBABILITY)
    return values[possible], weights[possible].astype(float)


def _convolve_range(a: _Term, b: _Term, width: float, threshold: float) -> Floats:
    """Return points within ``width`` of the least sum, and the continuous mass on either side."""
    # No grid resolves the jumps at thousands of unlikely atoms.
    size = MIN_POINTS
    limit = MAX_POINTS // 16 if threshold else MAX_POINTS
    while True:
        budget.check()
        step = width / (size - 1)
        first = np.fft.rfft(a.on_grid(step, size, threshold), 2 * size)
        second = first if b is a else np.fft.rfft(b.on_grid(step, size, threshold), 2 * size)
        masses = np.fft.irfft(first[1] * second.sum(axis=0) + first[0] * second[1])
        # The last point of a grid also holds all the mass beyond it.
        below = np.cumsum(masses[: size - 2])
        above = sum_tails(masses)[1 : size - 1]
        second_difference = np.diff(masses[: size - 1])
        curvature = np.abs(second_difference) / allowed_error(below, above, GRID_TOLERANCE)
        excess = curvature[size // ZOOM :].max()
        if excess <= 1 or size == limit:
            # The grid and the later interpolation each smooth the distribution a little. Undoing
            # that keeps the errors of repeated additions from accumulating.
            bias = np.where(curvature <= 1, (1 / 8 + 1 / 12) * second_difference, 0.0)
            return np.array([step * (np.arange(size - 2) + 0.5), below - bias, above + bias])
        size = min(limit, size * 2 ** math.ceil(math.log2(excess) / 2))


def _deposit(positions: Floats, masses: Floats, size: int) -> Floats:
    """Divide each mass between the two nearest of the points 0 to ``size`` - 1."""
    positions = np.clip(positions, 0, size - 1)
    left = np.minimum(positions.astype(int), size - 2)
    moved = masses * (positions - left)
    grid = np.bincount(left, masses - moved, size) + np.bincount(left + 1, moved, size)
    return grid.astype(float)
