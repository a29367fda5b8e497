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
from itertools import combinations

import numpy as np
from numpy.typing import NDArray
from scipy import special

from spn.core.distributions.base import Floats, largest_supported_group
from spn.core.distributions.factory import distribution
from spn.core.distributions.mixture import Mixture
from spn.core.distributions.order_statistics import expected_maximum
from spn.traces.fitting.maxima import estimate_maximum, find_mismatch
from spn.traces.records import Ints

USUAL_VARIANTS, MAX_VARIANTS = 3, 8
MIN_TESTED_STEPS = 32  # of a variant whose own maxima are compared with its gamma distribution
SIGNIFICANCE = 0.01  # of each test that adds structure to the model
# Operations often compensate each other, because a host catches up while its device is blocked.
COMPENSATION = 0.1  # significance of the test for this
MAX_MISFIT = 0.01  # of the mean step
MAXIMA_MISFIT = 0.02  # relative error of an expected maximum that justifies another variant
# A change of level must be significant, large, and explain a part of the variance. The last
# condition keeps the mild serial correlation of most long runs from counting as one.
LEVEL_SIGNIFICANCE, MIN_LEVEL_RATIO, MIN_EXPLAINED, MIN_LEVEL_STEPS = 1e-3, 1.1, 0.2, 3
# Periodic slow steps must be significant, recur three times, and hardly ever be left out.
PERIOD_SIGNIFICANCE, MIN_PERIODS, MIN_REGULARITY = 0.02, 3, 0.8
MAX_PERIOD_CANDIDATES = 40  # slow steps whose distances are tried as periods
MAX_PATTERNS = 16  # combinations of a period and a remainder
MIN_SMOOTHED_STEPS = 15  # of which independent ones seem smoothed with a probability below 1e-3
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


def find_level_change(times: Floats) -> int:
    """Return the index at which the last level of positive `times`, shape (steps,), begins, or 0.

    This is binary segmentation (Scott and Knott, Biometrics 30 (1974) 507) of the logarithms, with
    an F test that is Bonferroni-corrected for the choice of the split.
    """
    n = len(times)
    if n < 2 * MIN_LEVEL_STEPS or times.min() <= 0 or times.max() < MIN_LEVEL_RATIO * times.min():
        return 0
    x, k = np.log(times) - np.log(times).mean(), np.arange(MIN_LEVEL_STEPS, n - MIN_LEVEL_STEPS + 1)
    shares = np.cumsum(x)[k - 1] ** 2 * n / (k * (n - k)) / (x @ x)
    split, explained = int(k[shares.argmax()]), min(shares.max(), 1.0)
    p_value = len(k) * special.betainc(n / 2 - 1, 0.5, 1 - explained)
    low, high = sorted(map(np.median, np.split(times, [split])))
    if p_value > LEVEL_SIGNIFICANCE or explained < MIN_EXPLAINED or high < MIN_LEVEL_RATIO * low:
        return 0
    return split + find_level_change(times[split:])


def is_smoothed(times: Floats) -> bool:
    """Return whether the later half of `times` has a correlation above 0.75 between neighbours."""
    later = times[len(times) // 2 :]
    return len(later) >= MIN_SMOOTHED_STEPS and bool(np.mean(np.diff(later) ** 2) < later.var() / 2)


def find_slow_steps(rows: Floats) -> Mask:
    """Return which steps are four or five standard deviations above the mean of the fast ones."""
    totals = rows.reshape(len(rows), -1).sum(axis=1)
    low, fast, high, median = np.quantile(totals, [0.05, 0.1, 0.15, 0.5])
    # The second limit also holds if most steps are slow.
    limit = min(median + 6 * np.median(abs(totals - median)), fast + 10 * (high - low))
    return np.asarray(totals > max(limit, MIN_LEVEL_RATIO * fast))


def _find_period(slow: Mask, numbers: Ints) -> tuple[int, int]:
    """Return the period and the first number of the most regular slow steps, or zeros.

    Nearly all steps with the same remainder of their number must be slow, and that must be unlikely
    for any period and remainder if the slow steps were placed at random.
    """
    best, n, starts = (PERIOD_SIGNIFICANCE, 0, 0), len(slow), set(numbers[slow].tolist())
    for first, second in combinations(numbers[slow][:MAX_PERIOD_CANDIDATES].tolist(), 2):
        if first == second or starts.isdisjoint((2 * second - first, 3 * second - 2 * first)):
            continue  # This test is much faster for long logs.
        members = (numbers - first) % (second - first) == 0
        size, hits = members.sum(), slow[members].sum()
        if hits >= max(MIN_PERIODS, MIN_REGULARITY * size):
            # There are about n^2 / (2 size^2) progressions of that size.
            p_value = special.bdtrc(hits - 1, size, slow.mean()) * max(1, (n / size) ** 2 / 2)
            best = min(best, (p_value, second - first, first))
    return best[1:]


def spread_steps(rows: Floats, extra: Mask, usual: Mask) -> Floats:
    """Spread the time by which the `extra` steps exceed the `usual` ones over all steps.

    `rows` holds seconds, shape (steps,) or (steps, operations), and its mean is preserved. Steps
    that are slow on all workers make nobody wait. If they are rare, as checkpoints are, their
    variation is taken to be common to all workers too.
    """
    donors, levelled = rows[usual], rows.copy()
    if extra.mean() < RARE_STEPS:
        levelled[extra] = donors[np.linspace(0, len(donors) - 1, extra.sum()).astype(int)]
    else:
        levelled[extra] += np.median(donors, axis=0) - np.median(rows[extra], axis=0)
    return restore_means(levelled, rows.mean(axis=0))


def restore_means(rows: Floats, means: Floats) -> Floats:
    """Shift each column to its mean in `means`, keeping all values non-negative."""
    shifted = np.maximum(rows + means - rows.mean(axis=0), 0.0)
    return np.asarray(shifted * means / np.maximum(shifted.mean(axis=0), 1e-300))


def remove_shared(rows: Floats, numbers: Ints) -> Floats:
    """Return times, shape (steps, operations), without the variation that equal `numbers` share.

    The result has the same means, and the variance between the workers of a step. The shared part
    is a mean that discounts stragglers, which would otherwise lose a part of their delay.
    """
    totals = rows.sum(axis=1)
    _, index, counts = np.unique(numbers, return_inverse=True, return_counts=True)

    def average(values: Floats, weights: Floats) -> Floats:
        return np.asarray(np.bincount(index, values * weights) / np.bincount(index, weights))[index]

    fastest, ones = np.full(len(counts), np.inf), np.ones(len(rows))
    np.minimum.at(fastest, index, totals)
    lags = totals - fastest[index]
    if lags.max() <= 1e-9 * totals.mean():  # Rounding errors cannot be rescaled.
        return restore_means(0 * rows, rows.mean(axis=0))
    # Lags grow with a shared factor, such as the size of a batch, but not with a shared pause.
    level = np.log(np.maximum(fastest[index], 1e-9))
    centred = level - np.average(level, weights=lags)  # Long lags decide the wait.
    exponent = special.xlogy(lags * centred, lags).sum() / max(lags @ centred**2, 1e-300)
    factor = np.exp(np.clip(exponent, 0, 1) * level)
    factor /= factor.mean()
    lags /= factor
    # One worker of each step has no lag by definition.
    usual = max(np.median(np.sort(lags)[len(counts) :]), 1e-12)
    weights = 1 / (1 + (lags / (STRAGGLER_LAG * usual)) ** 2)
    own = np.column_stack([(x - average(x, weights)) / factor for x in rows.T])
    variance = np.sum((lags - average(lags, ones)) ** 2) / (len(rows) - len(counts))
    paired = own[counts[index] > 1]
    own[counts[index] == 1] = np.resize(paired, ((counts == 1).sum(), rows.shape[1]))
    return restore_means(own * np.sqrt(variance / own.sum(axis=1).var()), rows.mean(axis=0))


def sums_keep_maxima(passes: Floats, count: int, steps: Floats) -> bool:
    """Return whether sums of `count` independent `passes` have the expected maxima of `steps`."""
    rng, largest = np.random.default_rng(0), max(2, largest_supported_group(len(steps)))
    sums = np.sort([rng.choice(passes, (len(steps), count)).sum(axis=1) for _ in range(RESAMPLES)])
    for k in (2**i for i in range(1, largest.bit_length())):
        recorded, *waits = (estimate_maximum(x, k)[0] - x.mean() for x in (np.sort(steps), *sums))
        if abs(recorded - np.mean(waits)) > max(MAXIMA_MISFIT * steps.mean(), np.std(waits)):
            return False
    return True


def spread_periodic_steps(rows: Floats, numbers: Ints) -> tuple[Floats, list[int]]:
    """Apply :func:`spread_steps` to all periodic slow steps, and also return their periods."""
    periods, rest = set(), np.ones(len(numbers), dtype=bool)  # Patterns may overlap.
    for _ in range(MAX_PATTERNS):
        slow = find_slow_steps(rows)
        period, first = _find_period(slow[rest], numbers[rest])
        if not period:
            break
        extra = slow & ((numbers - first) % period == 0)
        rows = spread_steps(rows, extra, ~slow)
        rest &= ~extra | find_slow_steps(rows)
        periods.add(period)
    return rows, sorted(periods)


def group_effects(totals: Floats, groups: Ints) -> Floats:
    """Return each value's group mean over the grand mean, or ones if the groups do not differ.

    The groups are compared by a one-way analysis of variance.
    """
    _, index, counts = np.unique(groups, return_inverse=True, return_counts=True)
    means = (np.bincount(index, totals) / counts)[index]
    between, within = len(counts) - 1, len(totals) - len(counts)
    if between and within and means.std() > 1e-4 * totals.mean():
        statistic = means.var() / between / max((totals - means).var() / within, 1e-300)
        if special.fdtrc(between, within, statistic) < SIGNIFICANCE:
            return np.asarray(means / totals.mean())
    return np.ones(len(totals))
