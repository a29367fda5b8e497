"""A compact model of how operation times vary and correlate.

A barrier waits for the slowest of many workers, so resampling the few steps of a typical trace
would underestimate it. Instead, each step is one of a few *variants*, and within a variant the
operations have independent gamma distributions (a latent class model). The fit preserves the mean
and variance of each operation and the variance of the whole step. Variants carry the correlation,
and also the shape of the distribution, such as occasional stalls of a data loader. Their number
grows until the model has the expected maxima of the recorded steps.
"""

from __future__ import annotations

from dataclasses import dataclass
from functools import lru_cache

import numpy as np
from numpy.typing import NDArray
from scipy import special

from spn.core.distributions.base import Floats, largest_supported_group
from spn.core.distributions.factory import distribution
from spn.core.distributions.mixture import Mixture
from spn.core.distributions.order_statistics import expected_maximum
from spn.traces.fitting.maxima import find_mismatch
from spn.traces.records import Ints

USUAL_VARIANTS, MAX_VARIANTS = 3, 8
MIN_TESTED_STEPS = 32  # of a variant whose own maxima are compared with its gamma distribution
SIGNIFICANCE = 0.01  # of each test that adds structure to the model
# Operations often compensate each other, because a host catches up while its device is blocked.
COMPENSATION = 0.1  # significance of the test for this
MAX_MISFIT = 0.01  # of the mean step
MAXIMA_MISFIT = 0.02  # relative error of an expected maximum that justifies another variant
RARE_STEPS = 0.15  # share of all steps
STRAGGLER_LAG = 5  # median lags behind the fastest worker, at which a worker's weight is halved
RESAMPLES = 200  # of a recording, for the standard error of its maxima

Mask = NDArray[np.bool_]


@dataclass(frozen=True, slots=True)
class Variation:
    """Probabilities of shape (variants,), and moments in seconds of shape (operations,
    variants).
    """

    frequency: Floats
    mean: Floats
    variance: Floats

    def combine(self, weights: Floats) -> Variation:
        """Split or merge operations; ``weights[i, k]`` is the share of old k in new i.

        Parts of a gamma distribution with the same scale add up to the whole again.
        """
        return Variation(self.frequency, weights @ self.mean, weights @ self.variance)

    def total(self) -> tuple[float, float]:
        """Return the mean and standard deviation of the sum of all operations."""
        means = self.mean.sum(axis=0)
        mean = float(self.frequency @ means)
        return mean, float(
            np.sqrt(self.frequency @ (self.variance.sum(axis=0) + (means - mean) ** 2))
        )


def fit_variation(times: Floats) -> Variation:
    """Fit the model to durations in seconds of shape (steps, operations)."""
    n, totals, mean = len(times), times.sum(axis=1), times.mean(axis=0)[:, None]
    variance = times.var(axis=0, ddof=min(1, n - 1))[:, None]
    if n < 2 or totals.std() < 1e-7 * totals.mean():
        return Variation(np.ones(1), mean, 0 * variance)
    # With few steps, the sum of the variances is the better estimate, unless the data reject it.
    ratio = totals.var(ddof=1) / variance.sum()
    below = special.chdtr(n - 1, (n - 1) * ratio)
    if below < 1 - SIGNIFICANCE and _gamma_fits(totals) and _keeps_maxima(totals, np.zeros(n, int)):
        return Variation(np.ones(1), mean, variance * (ratio if below < COMPENSATION else 1.0))
    labels = _cluster(totals, min(USUAL_VARIANTS, max(2, n // 4)))
    for _ in range(USUAL_VARIANTS, min(MAX_VARIANTS, n // 4)):
        if (label := _choose_split(totals, labels)) is None:
            break
        labels = _split(totals, labels, label)
    groups = [times[labels == label] for label in np.unique(labels)]
    frequency = np.array([len(group) / n for group in groups])
    shifts = np.array([group.mean(axis=0) for group in groups]).T - mean
    within = np.array([group.var(axis=0) for group in groups]).T
    # Independent draws lose the correlation within a variant, so match the variance of its total.
    own = np.array([group.sum(axis=1).var() for group in groups])
    within *= own / np.maximum(within.sum(axis=0), 1e-300)
    return Variation(frequency, mean + shifts, within * n / (n - 1))


def _choose_split(totals: Floats, labels: Ints) -> int | None:
    """Return the label of the variant to split, or None if the variants suffice.

    A few stalls make the maxima of a sample so uncertain that they excuse any misfit of the usual
    steps. Large variants are therefore tested alone, and split if that changes the maxima.
    """
    groups = {int(label): totals[labels == label] for label in np.unique(labels)}
    for label, group in reversed(groups.items()):
        if len(group) < MIN_TESTED_STEPS or _keeps_maxima(group, np.zeros(len(group), int)):
            continue
        before, after = (
            _compute_maxima(_mix_gammas(totals, x), len(totals))
            for x in (labels, _split(totals, labels, label))
        )
        if not np.allclose(before, after, rtol=MAXIMA_MISFIT, atol=0):
            return label
    slowest = max(groups)  # the variant that decides the maxima
    return slowest if np.ptp(groups[slowest]) and not _keeps_maxima(totals, labels) else None


def _split(totals: Floats, labels: Ints, label: int) -> Ints:
    """Return labels in which one variant is divided in two, still in the order of their times."""
    refined = labels + (labels > label)
    refined[labels == label] += _cluster(totals[labels == label], 2)
    return np.asarray(refined)


@lru_cache(maxsize=16 * MAX_VARIANTS)
def _compute_maxima(mixture: Mixture, n: int) -> tuple[float, ...]:
    """Return the expected maxima of 2, 8, 32, … draws, as far as `n` steps support them."""
    sizes = (2**i for i in range(1, largest_supported_group(n).bit_length(), 2))
    return tuple(expected_maximum([(mixture, k)])[0] for k in sizes)


def _gamma_fits(totals: Floats) -> bool:
    """Compare the quantiles with those of a gamma distribution of the same mean and variance."""
    n, scale = len(totals), totals.var() / totals.mean()
    expected = scale * special.gammaincinv(totals.mean() / scale, (np.arange(n) + 0.5) / n)
    misfit = np.abs(np.sort(totals) - expected).mean()
    return bool(misfit < max(MAX_MISFIT * totals.mean(), 1.5 * totals.std() / np.sqrt(n)))


def _keeps_maxima(totals: Floats, labels: Ints) -> bool:
    """Return whether one gamma distribution per label gives the expected maxima of step times."""
    return _agrees(_mix_gammas(totals, labels), totals.tobytes())


def _mix_gammas(totals: Floats, labels: Ints) -> Mixture:
    parts = []
    for group in (totals[labels == label] for label in np.unique(labels)):
        cv = round(group.std() / (group.mean() or 1.0), 6)  # 0 for equal times, despite rounding
        parts.append((len(group) / len(totals), distribution("gamma", mean=group.mean(), cv=cv)))
    return Mixture(parts=tuple(parts))


@lru_cache(maxsize=16 * MAX_VARIANTS)  # Every configuration of a prediction fits the same steps.
def _agrees(mixture: Mixture, totals: bytes) -> bool:
    return find_mismatch(mixture, np.frombuffer(totals), MAXIMA_MISFIT) is None


def _cluster(values: Floats, count: int) -> Ints:
    """Label values by one-dimensional k-means."""
    centres = np.linspace(values.min(), values.max(), count)
    for _ in range(20):
        labels = np.searchsorted((centres[1:] + centres[:-1]) / 2, values)
        centres = np.array([values[labels == label].mean() for label in np.unique(labels)])
    return labels
