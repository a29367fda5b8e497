"""Weighted binning of durations to speed up iterative estimators.

Ties are merged without loss. Bins become smaller towards the tails, which strongly affect the
likelihood, and are split on a logarithmic grid so that none spans a gap in the data. Each bin is
represented by its mean, which preserves the sample mean.
"""

import numpy as np

from spn.core.arrays import Flags, Floats, Ints
from spn.core.immutable import immutable


@immutable()
class Groups:
    """Representative ``values`` and the number of observations in each bin.

    The last ``n_censored`` bins hold right-censored durations.
    """

    values: Floats
    weights: Floats
    n_censored: int = 0

    @property
    def n_complete(self) -> int:
        """The number of bins before the censored ones."""
        return len(self.values) - self.n_censored

    @property
    def n(self) -> float:
        """The total weight of all groups."""
        return float(self.weights.sum())

    def mean(self) -> float:
        """Return the weighted mean of the values."""
        return float(self.values @ self.weights) / self.n


def bin_durations(x: Floats, max_bins: int, cut: Flags | None = None) -> Groups:
    """Reduce a sample to at most about ``max_bins`` bins in ascending order.

    The censored durations, which ``cut`` marks, follow in bins of their own.
    """
    if cut is not None:
        complete = bin_durations(x[~cut], max_bins)
        # Survival functions are smoother than densities, and cost more.
        censored = bin_durations(x[cut], max_bins // 4)
        return Groups(
            np.append(complete.values, censored.values),
            np.append(complete.weights, censored.weights),
            len(censored.values),
        )
    values, counts = np.unique(x, return_counts=True)
    weights = counts.astype(float)
    if len(values) <= max_bins:
        return Groups(values, weights)
    edges = np.union1d(
        _quantile_edges(len(values), max_bins // 2), _log_grid_edges(values, max_bins // 2)
    )
    total = np.add.reduceat(weights, edges)
    return Groups(np.add.reduceat(weights * values, edges) / total, total)


def full_sample(x: Floats, cut: Flags | None = None, max_bins: int = 200_000) -> Groups:
    """Return an uncensored sample as it is, with unit weights; bin a large or censored one."""
    if cut is None and len(x) <= max_bins:
        return Groups(x, np.ones(len(x)))
    return bin_durations(x, max_bins, cut)


def slice_sample(groups: Groups, m: int) -> Ints:
    """Assign each bin to one of ``m`` slices of the sorted sample that have equal weights."""
    order = np.argsort(groups.values, kind="stable")
    weights = groups.weights[order]
    slices = np.empty(len(order), dtype=np.int64)
    slices[order] = np.minimum((np.cumsum(weights) - weights / 2) / groups.n * m, m - 1)
    return slices


def _quantile_edges(n: int, max_bins: int) -> Ints:
    """Return bin start indices for ``n`` sorted values, with smaller bins in the tails."""
    u = np.linspace(-1, 1, max_bins, endpoint=False)
    logistic = 1 / (1 + np.exp(-np.log(n) * u))
    low = logistic[0]
    high = 1 - logistic[0]
    return np.asarray(np.clip((n * (logistic - low) / (high - low)).astype(np.int64), 0, n - 1))


def _log_grid_edges(values: Floats, max_bins: int) -> Ints:
    """Return the start indices of the occupied cells of a logarithmic grid."""
    log = np.log(values)
    cell = ((log - log[0]) * (max_bins / (log[-1] - log[0]))).astype(np.int64)
    return np.flatnonzero(np.diff(cell, prepend=-1))
