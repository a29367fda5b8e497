"""Sample sizes needed to observe the tail of a distribution."""

from __future__ import annotations

from collections.abc import Iterator
from typing import NamedTuple

import numpy as np
from scipy.special import ndtr

from spn.core.distributions.base import Distribution, Floats
from spn.core.distributions.empirical import Empirical
from spn.core.distributions.histogram import Histogram
from spn.core.distributions.leaves import leaves
from spn.core.distributions.lognormal import Lognormal
from spn.core.distributions.pareto import Pareto
from spn.core.distributions.weibull import Weibull

# Survival probabilities that delimit the cells of a discretised continuous distribution.
CELL_EDGES = np.concatenate([np.linspace(1.0, 0.2, 9), np.geomspace(0.1, 1e-14, 40)])
COMMON = 1e-4  # survival probability of values that every run contains
BAND_EDGES = np.geomspace(1e-11, 0.01, 7)  # survival probabilities between parts of a tail
SCORES = np.linspace(-7, 7, 57)  # of a standard normal distribution, down to a probability of 1e-12
FAR_ABOVE = 30  # multiple of the mean that an exponential delay exceeds with probability 1e-13
LONG = 3  # multiple of the median beyond which a delay counts as a stall
MAX_EXPONENT = 100.0  # prevents overflow


def _repeat(work: Floats, probabilities: Floats, slowdown: float) -> Floats:
    """Return the mean times of repeated work of mean 1, which are ``slowdown`` on average."""
    rates = np.geomspace(1e-6, 100, 200)[:, np.newaxis]
    times = np.expm1(np.minimum(rates * work, MAX_EXPONENT)) / rates
    # The run that measured the slowdown cannot have seen the rarest values.
    common = np.cumsum(probabilities) > COMMON
    means = times[:, common] @ probabilities[common] / (work[common] @ probabilities[common])
    return np.asarray(times[min(int(np.searchsorted(means, slowdown)), len(rates) - 1)])


def _discretise(distribution: Distribution) -> Floats:
    """Return the values of some cells in decreasing order, their probabilities, and those of the
    components or atoms that they belong to, shape (3, cells).
    """
    cells = []
    for leaf in leaves(distribution):
        if (atoms := leaf.distribution.atoms()) is None:
            values = leaf.distribution.quantile(1 - (CELL_EDGES[1:] + CELL_EDGES[:-1]) / 2)
            probabilities, parts = -np.diff(CELL_EDGES), np.ones(len(values))
        else:
            values, probabilities = np.array(atoms, dtype=np.float64).T
            parts = probabilities
        values = float(leaf.shift) + float(leaf.scale) * values
        cells.append([values, leaf.prob * probabilities, leaf.prob * parts])
    table = np.concatenate(cells, axis=1)
    # Values beyond the last cell can carry most of the mean, as in hyperexp(cv = 1e8).
    if (rest := distribution.mean() - table[0] @ table[1]) > distribution.mean() / 4:
        table = np.column_stack([table, [rest / CELL_EDGES[-1], CELL_EDGES[-1], 1.0]])
    return table[:, np.argsort(-table[0])]


def find_rare_delays(distribution: Distribution) -> Iterator[tuple[float, Empirical]]:
    """Yield the probability and the distribution of each part of a tail that common values do not
    suggest: rare components and atoms, and values far above the mean.
    """
    values, probabilities, parts = _discretise(distribution)
    bands = np.digitize(np.cumsum(probabilities), BAND_EDGES)
    unusual = (parts < BAND_EDGES[-1]) | (values > FAR_ABOVE * distribution.mean())
    for band in range(len(BAND_EDGES) - 1, 0, -1):
        if (cells := unusual & (bands == band) & (probabilities > 0) & np.isfinite(values)).any():
            weights = probabilities[cells] / probabilities[cells].sum()
            part = Empirical(values=tuple(values[cells].tolist()), weights=tuple(weights.tolist()))
            yield float(probabilities[cells].sum()), part


def spread_tails(distribution: Distribution, factor: float) -> Distribution:
    """Return a distribution with the same values, whose normal scores are `factor` times larger."""
    masses = np.diff(ndtr(np.concatenate([[-np.inf], SCORES[1:-1], [np.inf]]) / factor))
    if any(leaf.distribution.atoms() for leaf in leaves(distribution)):
        values = distribution.quantile(ndtr((SCORES[1:] + SCORES[:-1]) / 2))
        return Empirical(values=tuple(values.tolist()), weights=tuple(masses.tolist()))
    edges = distribution.quantile(ndtr(SCORES))
    is_wide = np.diff(edges) > 0  # The far quantiles of a bounded delay are rounded to its ends.
    merged = np.bincount(np.maximum(0, np.cumsum(is_wide) - 1), masses).astype(np.float64)
    return Histogram(edges=np.append(edges[0], edges[1:][is_wide]), masses=merged)


class LongPart(NamedTuple):
    """The long values of a distribution. The others are at most ``usual``."""

    probability: float
    delay: Empirical
    usual: float


def find_long_parts(distribution: Distribution) -> list[LongPart]:
    """Return the part of a mixture or table far above its median, the part far above that, etc."""
    values, probabilities, parts = _discretise(distribution)
    survival, probability, result = np.cumsum(probabilities), 1.0, []
    while (parts < 1).any() and np.isfinite(values).all():
        cells = values > LONG * values[np.searchsorted(survival, probability / 2)]
        if (probability := float(probabilities[cells].sum())) < BAND_EDGES[0]:
            break
        weights = tuple((probabilities[cells] / probability).tolist())
        delay = Empirical(values=tuple(values[cells].tolist()), weights=weights)
        result.append(LongPart(probability, delay, float(values[~cells][0])))
    return result


def find_longest_relevant(distribution: Distribution, negligible: float) -> float:
    """Return the value beyond which only the fraction `negligible` of the mean lies.

    The result is 0 unless that value is far above the mean.
    """
    values, probabilities, _ = _discretise(distribution)
    with np.errstate(all="ignore"):  # The values can overflow.
        relevant = values[np.cumsum(values * probabilities) > negligible * distribution.mean()]
    return float(relevant[0]) if len(relevant) and relevant[0] > LONG * distribution.mean() else 0.0


def estimate_tail_index(distribution: Distribution) -> float:
    """Return the power with which the survival function falls between 1e-6 and 1e-12."""
    with np.errstate(all="ignore"):  # A bounded delay has an infinite index.
        ratio = np.divide(distribution.quantile(1 - 1e-12), distribution.quantile(1 - 1e-6))
        return float(np.nan_to_num(np.log(1e6) / np.log(ratio), nan=np.inf))


def has_heavy_tail(distribution: Distribution) -> bool:
    """Return whether the tail is clearly heavier than exponential, for which that power is 20."""
    return estimate_tail_index(distribution) < 17.5


def is_subexponential(distribution: Distribution) -> bool:
    """Return whether a component has no finite exponential moment, however remote its tail."""
    return any(
        isinstance(d := leaf.distribution, Lognormal | Pareto)
        or (isinstance(d, Weibull) and d.shape < 1)
        for leaf in leaves(distribution)
    )


def has_remote_mean(distribution: Distribution) -> bool:
    """Return whether the mean is infinite, or mostly due to values beyond all rare delays."""
    values, probabilities, _ = _discretise(distribution)
    likely = np.cumsum(probabilities) >= BAND_EDGES[0]
    return bool(distribution.mean() > 2 * values[likely] @ probabilities[likely])


class Tail:
    """The upper tail of a distribution, discretised from the largest value downwards.

    Parameters
    ----------
    distribution : Distribution
        The distribution.
    backlog : float
        Longest queue that can build up during one value.
    degree : int
        Each value x is weighted by min(x / mean, backlog) to this power, as is the integral of that
        power of the queue length.
    slowdown : float
        Factor by which repetitions prolong the mean. With interruptions at a rate r, work x takes
        (exp(r x) - 1) / r on average (Sheahan et al., ACM SIGMETRICS PER 34(3) (2006) 6).
    """

    def __init__(
        self,
        distribution: Distribution,
        backlog: float = 0.0,
        degree: int = 0,
        slowdown: float = 1.0,
    ) -> None:
        values, probabilities, _ = _discretise(distribution)
        # a mean of 0 or an overflow gives nan, which selects no cell
        with np.errstate(all="ignore"):
            values = values / (probabilities @ values)
            if slowdown > 1:
                values = _repeat(values, probabilities, slowdown)
            values = values * np.minimum(values, backlog) ** degree
            excess = values / (probabilities @ values) - 1
            variance = np.cumsum(probabilities * excess**2)
            self._mean_share = np.cumsum(probabilities * excess)
        self._dominates_variance = variance >= variance[-1] / 2
        self._probability = np.cumsum(probabilities)
        self._critical: dict[float, float] = {}

    def critical_probability(self, negligible: float) -> float:
        """Return the probability of the rarest values that a sample must contain.

        These are the largest values that together carry half of the variance and more than the
        fraction ``negligible`` of the mean. A sample without them is biased and underestimates
        its own error.
        """
        if negligible not in self._critical:  # thousands of replicas ask the same
            critical = self._probability[self._dominates_variance & (self._mean_share > negligible)]
            self._critical[negligible] = float(critical[0]) if len(critical) else 1.0
        return self._critical[negligible]
