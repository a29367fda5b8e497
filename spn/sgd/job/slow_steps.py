"""Patterns in a series of step times: outliers, periodic work and changes of level."""

from __future__ import annotations

from collections.abc import Sequence
from itertools import combinations

import numpy as np
from scipy import special

from spn.core.arrays import Flags, Floats, Ints
from spn.sgd.job.steps import Step

# A change of level must be significant, large, and explain a part of the variance. The last
# condition keeps the mild serial correlation of most long runs from counting as one.
LEVEL_SIGNIFICANCE = 1e-3
MIN_LEVEL_RATIO = 1.1
MIN_EXPLAINED = 0.2
MIN_LEVEL_STEPS = 3
# Periodic slow steps must be significant, recur three times, and hardly ever be left out.
PERIOD_SIGNIFICANCE = 0.02
MIN_PERIODS = 3
MIN_REGULARITY = 0.8
MAX_PERIOD_CANDIDATES = 40  # slow steps whose distances are tried as periods
MAX_PATTERNS = 16  # combinations of a period and a remainder
MIN_SMOOTHED_STEPS = 15  # of which independent ones seem smoothed with a probability below 1e-3
MAX_USUAL_OPERATORS = 1.02  # relative to the step with the fewest


def find_level_change(times: Floats) -> int:
    """Return the index at which the last level of positive `times`, shape (steps,), begins, or 0.

    This is binary segmentation (Scott and Knott, Biometrics 30 (1974) 507) of the logarithms, with
    an F test that is Bonferroni-corrected for the choice of the split.
    """
    n = len(times)
    if n < 2 * MIN_LEVEL_STEPS or times.min() <= 0 or times.max() < MIN_LEVEL_RATIO * times.min():
        return 0
    x = np.log(times) - np.log(times).mean()
    k = np.arange(MIN_LEVEL_STEPS, n - MIN_LEVEL_STEPS + 1)
    shares = np.cumsum(x)[k - 1] ** 2 * n / (k * (n - k)) / (x @ x)
    split = int(k[shares.argmax()])
    explained = min(shares.max(), 1.0)
    p_value = len(k) * special.betainc(n / 2 - 1, 0.5, 1 - explained)
    low, high = sorted(map(np.median, np.split(times, [split])))
    if p_value > LEVEL_SIGNIFICANCE or explained < MIN_EXPLAINED or high < MIN_LEVEL_RATIO * low:
        return 0
    return split + find_level_change(times[split:])


def is_smoothed(times: Floats) -> bool:
    """Return whether the later half of `times` has a correlation above 0.75 between neighbours."""
    later = times[len(times) // 2 :]
    return len(later) >= MIN_SMOOTHED_STEPS and bool(np.mean(np.diff(later) ** 2) < later.var() / 2)


def find_slow_steps(totals: Floats) -> Flags:
    """Return which steps are four or five standard deviations above the mean of the fast ones."""
    low, fast, high, median = np.quantile(totals, [0.05, 0.1, 0.15, 0.5])
    # The second limit also holds if most steps are slow.
    limit = min(median + 6 * np.median(abs(totals - median)), fast + 10 * (high - low))
    return np.asarray(totals > max(limit, MIN_LEVEL_RATIO * fast))


def _find_period(slow: Flags, numbers: Ints) -> tuple[int, int]:
    """Return the period and the first number of the most regular slow steps, or zeros.

    Nearly all steps with the same remainder of their number must be slow, and that must be unlikely
    for any period and remainder if the slow steps were placed at random.
    """
    best = (PERIOD_SIGNIFICANCE, 0, 0)
    n = len(slow)
    starts = set(numbers[slow].tolist())
    for first, second in combinations(numbers[slow][:MAX_PERIOD_CANDIDATES].tolist(), 2):
        if first == second or starts.isdisjoint((2 * second - first, 3 * second - 2 * first)):
            continue  # This test is much faster for long logs.
        members = (numbers - first) % (second - first) == 0
        size = members.sum()
        hits = slow[members].sum()
        if hits >= max(MIN_PERIODS, MIN_REGULARITY * size):
            # There are about n^2 / (2 size^2) progressions of that size.
            p_value = special.bdtrc(hits - 1, size, slow.mean()) * max(1, (n / size) ** 2 / 2)
            best = min(best, (p_value, second - first, first))
    return best[1:]


def find_periodic_steps(times: Floats, numbers: Ints) -> Flags:
    """Return the slow steps that recur at fixed intervals of their `numbers`, as checkpoints do."""
    slow = find_slow_steps(times)
    periodic = np.zeros_like(slow)
    for _ in range(MAX_PATTERNS):
        period, first = _find_period(slow[~periodic], numbers[~periodic])
        if not period:
            break
        periodic |= slow & ((numbers - first) % period == 0)
    return periodic


def find_extra_work(steps: Sequence[Step]) -> Ints:
    """Return the numbers of evenly spaced steps with additional operators, such as logging."""
    counts = np.array([step.operators for step in steps])
    numbers = np.array([step.number for step in steps])
    extra = np.unique(numbers[counts > MAX_USUAL_OPERATORS * counts.min()])
    gaps = np.diff(extra)
    # The gaps between random steps have a standard deviation near their mean.
    is_random = len(gaps) > 1 and gaps.std() > gaps.mean() / 2
    if is_random or 2 * len(extra) > len(np.unique(numbers)):
        return extra[:0]
    return extra
