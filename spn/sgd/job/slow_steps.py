"""Patterns in a series of step times: outliers, periodic work and changes of level.

A net draws step times independently from one distribution. The tests here find where a recording
contradicts that:

- a lasting change of level, as when a GPU heats up, by change-point detection;
- a log that prints running means, by the von Neumann ratio;
- work at fixed intervals, such as a checkpoint in every 100th step, by a binomial test.

The thresholds are judgements. They are strict, because mistaking random slow steps for a pattern
would understate how long a barrier waits for them.
"""

from collections.abc import Sequence
from itertools import combinations

import numpy as np
lazy from scipy import special

from spn.core.arrays import Flags, Floats, Ints
from spn.sgd.job.steps import MeasuredStep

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
# This many independent steps seem smoothed with a probability below 1e-3.
MIN_SMOOTHED_STEPS = 15
# A step does additional work if it has more operators than this, relative to the step with fewest.
MAX_USUAL_OPERATORS = 1.02


def find_level_change(times: Floats) -> int:
    """Return the index at which the last level of positive `times`, shape (steps,), begins, or 0.

    This is binary segmentation (Scott and Knott, Biometrics 30 (1974) 507) of the logarithms, with
    an F test that is Bonferroni-corrected for the choice of the split.
    """
    n = len(times)
    if n < 2 * MIN_LEVEL_STEPS or times.min() <= 0 or times.max() < MIN_LEVEL_RATIO * times.min():
        return 0
    centred = np.log(times) - np.log(times).mean()
    splits = np.arange(MIN_LEVEL_STEPS, n - MIN_LEVEL_STEPS + 1)
    between_squares = np.cumsum(centred)[splits - 1] ** 2 * n / (splits * (n - splits))
    r_squared = between_squares / (centred @ centred)
    split = int(splits[r_squared.argmax()])
    explained = min(r_squared.max(), 1.0)
    p_value = len(splits) * special.betainc(n / 2 - 1, 0.5, 1 - explained)
    low, high = sorted(map(np.median, np.split(times, [split])))
    if p_value > LEVEL_SIGNIFICANCE or explained < MIN_EXPLAINED or high < MIN_LEVEL_RATIO * low:
        return 0
    return split + find_level_change(times[split:])


def is_smoothed(times: Floats) -> bool:
    """Return whether the later half of `times` has a correlation above 0.75 between neighbours.

    The mean squared difference of neighbours is 2 (1 - correlation) times the variance. The earlier
    half is left out, because a running mean still fluctuates there.
    """
    later = times[len(times) // 2 :]
    if len(later) < MIN_SMOOTHED_STEPS or not np.ptp(later):
        return False
    return bool(np.mean(np.diff(later) ** 2) < later.var() / 2)


def find_slow_steps(totals: Floats) -> Flags:
    """Return which steps are four or five standard deviations above the mean of the fast ones."""
    q05, fast, q15, median = np.quantile(totals, [0.05, 0.1, 0.15, 0.5])
    # For normal times, six median absolute deviations are 4.0 standard deviations.
    median_limit = median + 6 * np.median(abs(totals - median))
    # This limit is 4.8 standard deviations above their mean, and also works if most steps are slow.
    quantile_limit = fast + 10 * (q15 - q05)
    # Only the first limit finds all stalls of hta_2gpu_compile_sgd, and only the second those of
    # gfn_gnn.
    limit = min(median_limit, quantile_limit)
    return np.asarray(totals > max(limit, MIN_LEVEL_RATIO * fast))


def _find_period(slow: Flags, numbers: Ints) -> tuple[int, int]:
    """Return the period and the first number of the most regular slow steps, or zeros.

    Nearly all steps with the same remainder of their number must be slow, and that must be unlikely
    for any period and remainder if the slow steps were placed at random.
    """
    best = (PERIOD_SIGNIFICANCE, 0, 0)
    n = len(slow)
    slow_numbers = set(numbers[slow].tolist())
    for first, second in combinations(numbers[slow][:MAX_PERIOD_CANDIDATES].tolist(), 2):
        # To save time on long logs, require that one of the next two steps of the progression is
        # slow.
        if first == second or slow_numbers.isdisjoint((2 * second - first, 3 * second - 2 * first)):
            continue
        members = (numbers - first) % (second - first) == 0
        size = members.sum()
        hits = slow[members].sum()
        if hits >= max(MIN_PERIODS, MIN_REGULARITY * size):
            # The Bonferroni correction counts about n^2 / (2 size^2) progressions of that size.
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


def find_extra_work(steps: Sequence[MeasuredStep]) -> Ints:
    """Return the numbers of evenly spaced steps with additional operators, such as logging."""
    counts = np.array([step.operators for step in steps])
    numbers = np.array([step.number for step in steps])
    extra = np.unique(numbers[counts > MAX_USUAL_OPERATORS * counts.min()])
    gaps = np.diff(extra)
    # The gaps between random steps have a standard deviation near their mean.
    is_random = len(gaps) > 1 and gaps.std() > gaps.mean() / 2
    # Work in most steps is not additional. Leaving it out would remove all variation from
    # nsys-unet-1gpu.
    if is_random or 2 * len(extra) > len(np.unique(numbers)):
        return extra[:0]
    return extra
