"""Piecewise linear distribution functions, fitted adaptively to other distributions."""

from bisect import bisect_right
from functools import cached_property
from typing import ClassVar

import numpy as np

from spn.core import budget
from spn.core.arrays import Floats, sum_tails
from spn.core.distributions.base import Distribution, Encoding, Style
from spn.core.distributions.empirical import Empirical
from spn.core.distributions.family import assign
from spn.core.distributions.leaves import leaves
from spn.core.distributions.mixture import Mixture
from spn.core.distributions.order_statistics import breakpoints
from spn.core.distributions.random import Source
from spn.core.expr.nodes import Exact
from spn.core.immutable import immutable
from spn.kernels import Sampler

# Errors are relative down to these probabilities. Maxima magnify the upper tail.
LOWER_TAIL = 1e-6
UPPER_TAIL = 1e-10
ROUNDING = 1e-15  # absolute error of a computed probability
JUMP_WIDTH = 1e-12  # relative half-width of the bin around an atom
LEAST_PROBABILITY = 1e-300  # given to extreme values that are even less likely
MAX_HALVINGS = 60
MAX_BINS = 200_000


@immutable(kw_only=True, slots=False, eq=False, enforced=True)
class Histogram(Distribution):
    """Constant density between n + 1 ascending ``edges``, with n probabilities ``masses``."""

    edges: Floats
    masses: Floats
    family: ClassVar[str] = "histogram"
    __eq__ = object.__eq__
    __hash__ = object.__hash__

    def __post_init__(self) -> None:
        assign(self, sample_size=0, lost_order="")  # only subclasses with slots get the default

    @cached_property
    def _above(self) -> Floats:
        sums = np.append(sum_tails(self.masses), 0.0)
        return np.asarray(sums / sums[0])

    @cached_property
    def _below(self) -> Floats:
        sums = np.append(0.0, np.cumsum(self.masses))
        return np.maximum.accumulate(np.where(sums < 0.5, sums, 1 - self._above))

    @cached_property
    def _moments(self) -> tuple[float, float]:
        mean = float(self.masses @ (self.edges[1:] + self.edges[:-1]) / 2)
        low = self.edges[:-1] - mean
        high = self.edges[1:] - mean
        return mean, float(self.masses @ (low * low + low * high + high * high) / 3)

    def mean(self) -> float:
        return self._moments[0]

    def variance(self) -> float:
        return self._moments[1]

    def cdf(self, x: Floats | float) -> Floats:
        return np.asarray(np.interp(x, self.edges, self._below))

    def survival(self, x: Floats | float) -> Floats:
        return np.asarray(np.interp(x, self.edges, self._above))

    def quantile(self, p: Floats | float) -> Floats:
        return np.asarray(np.interp(p, self._below, self.edges))

    def draw(self, rng: Source) -> float:
        u = rng.random()
        levels = self._below
        edges = self.edges
        i = bisect_right(levels, u)
        fraction = (u - levels[i - 1]) / (levels[i] - levels[i - 1])
        return float(edges[i - 1] + (edges[i] - edges[i - 1]) * fraction)

    def encoded(self) -> Encoding:
        return Sampler.HISTOGRAM, (*self._below.tolist(), *self.edges.tolist())

    def spelling(self, style: Style) -> str:
        return f"histogram({len(self.masses)} bins)"


@immutable(enforced=True)
class Decomposition:
    """The probabilities of a distribution's atoms, and its continuous part of mass ``weight``."""

    atoms: dict[Exact, float]
    weight: float = 0.0
    continuous: Histogram | None = None

    def distribution(self) -> Distribution:
        """Return the mixture of the parts that exist."""
        if self.continuous and not self.atoms:
            return self.continuous
        discrete = Empirical(values=tuple(self.atoms), weights=tuple(self.atoms.values()))
        if not self.continuous:
            return discrete
        return Mixture(
            parts=((max(0.0, 1 - self.weight), discrete), (self.weight, self.continuous))
        )


def atom_values(distribution: Distribution) -> list[Exact]:
    """Return the values that have positive probability, also within a mixture."""
    return [
        leaf.shift + leaf.scale * value
        for leaf in leaves(distribution)
        for value, _ in leaf.distribution.atoms() or ()
    ]


def bin_masses(below: Floats, above: Floats) -> Floats:
    """Return the probabilities between points, from whichever tail has the smaller rounding."""
    return np.where(below[1:] < above[:-1], np.diff(below), -np.diff(above))


def allowed_error(below: Floats, above: Floats, tolerance: float) -> Floats:
    """Return the absolute error that is within a relative ``tolerance`` of both tails."""
    return tolerance * np.minimum(below + LOWER_TAIL, above + UPPER_TAIL) + ROUNDING


def decompose(distribution: Distribution, support: Distribution, tolerance: float) -> Decomposition:
    """Split a distribution into exact atoms and a histogram.

    Bins are halved until both tail probabilities are within the relative ``tolerance``. The
    distribution function must be smooth wherever that of ``support`` is.
    """
    values = atom_values(support)
    jumps = np.array(values, dtype=float)
    margin = JUMP_WIDTH * jumps + np.finfo(float).tiny
    x = np.union1d(np.setdiff1d(breakpoints([support]), jumps), [jumps - margin, jumps + margin])
    below = distribution.cdf(x)
    above = distribution.survival(x)
    pending = np.setdiff1d(np.arange(len(x) - 1), np.searchsorted(x, jumps) - 1)
    for _ in range(MAX_HALVINGS):
        budget.check()
        pending = pending[x[pending + 1] - x[pending] > JUMP_WIDTH * x[pending]]
        if not len(pending) or len(x) > MAX_BINS:
            break
        middle = (x[pending] + x[pending + 1]) / 2
        low = distribution.cdf(middle)
        high = distribution.survival(middle)
        linear = [(tail[pending] + tail[pending + 1]) / 2 for tail in (below, above)]
        error = np.where(low < high, low - linear[0], high - linear[1])
        coarse = np.abs(error) > allowed_error(low, high, tolerance)
        pending = pending[coarse]
        x, below, above = (
            np.insert(old, pending + 1, new[coarse])
            for old, new in ((x, middle), (below, low), (above, high))
        )
        pending = ((pending + np.arange(len(pending)))[:, None] + [0, 1]).ravel()
    masses = np.maximum(bin_masses(below, above), 0.0)
    by_bin = dict(zip((np.searchsorted(x, jumps) - 1).tolist(), values, strict=True))
    atoms = {value: float(masses[i]) for i, value in by_bin.items() if masses[i] > 0}
    if values:  # The shortest delay decides whether a deadline can be met.
        atoms.setdefault(min(values), LEAST_PROBABILITY)
    masses[list(by_bin)] = 0.0
    if support.atoms() is not None:
        return Decomposition(atoms)
    return Decomposition(atoms, *trim(np.maximum(x, 0.0), masses, ROUNDING / 100))


def trim(edges: Floats, masses: Floats, cutoff: float) -> tuple[float, Histogram | None]:
    """Return the total mass, and the histogram without the ends of probability below ``cutoff``."""
    below = np.cumsum(masses)
    above = sum_tails(masses)
    kept = np.flatnonzero((below > cutoff) & (above > cutoff))
    if not len(kept):
        return 0.0, None
    edges = edges[kept[0] : kept[-1] + 2]
    masses = masses[kept[0] : kept[-1] + 1]
    return min(1.0, float(above[0])), Histogram(edges=edges, masses=masses / masses.sum())
