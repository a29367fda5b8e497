"""Serial dependence: whether it can change a result, a test for it, and block resampling.

Queues fill when the sum of many consecutive values departs from its mean. :func:`judge_order`
therefore compares the means of windows with those of shuffled values. :func:`independence` asks
only how much a sample says about its mean.
"""

import math
from collections.abc import Iterable, Iterator, Sequence

import numpy as np
lazy from scipy.special import bdtrc, chdtrc

from spn.core.arrays import Floats, Ints
from spn.core.expr.dimensions import TIME
from spn.core.formatting import common_unit, number
from spn.core.immutable import immutable
from spn.traces.fitting.options import validate_choice
from spn.traces.records import CHANGING_RATE, QUIET_DAYS

LAGS = 10
MIN_SAMPLE_SIZE = 20
MIN_CORRELATION = 0.1  # autocorrelation below which dependence hardly matters
SIGNIFICANCE = 1e-3
WINDOWS = tuple(k * 10**power for power in range(1, 9) for k in (1, 2, 5))
# The variance of the windows' sums, to which the waits of a busy queue are about proportional, must
# be outside this range of multiples of that for shuffled values.
SIMILAR_VARIANCES = 0.5, 1.5
# Relative to the mean, the order must change the standard deviation of the windows' means by so
# much that two of them overload a queue at 88 %, or one window by so much that it does at 83 %.
MIN_SPREAD = 0.07
MIN_PEAK = 0.2
MAX_SHUFFLED = 200_000


@immutable(kw_only=True)
class OrderEffect:
    """What independent draws lose of a recording.

    Attributes
    ----------
    sentence : str
        The numbers below in words, without a capital or a full stop.
    window : int
        The number of consecutive values for which the difference is clearest.
    recorded, shuffled : float
        The most extreme sum of such a window in seconds, in the recorded and in a random order.
    variance_ratio : float
        The variance of the windows' sums over that in a random order. Above 1, independent draws
        understate queues. Below 1, the recording is more regular than they are.
    """

    sentence: str
    window: int
    recorded: float
    shuffled: float
    variance_ratio: float


def judge_order(values: Sequence[float] | Floats, *, are_gaps: bool) -> OrderEffect | None:
    """Return what independent draws would lose of durations in seconds, or None if it is little.

    The effect must be both large and beyond chance. `are_gaps` says that the values are the times
    between arrivals, which changes only the description. The result is deterministic.
    """
    x = np.asarray(values, dtype=float)
    if len(x) < MIN_SAMPLE_SIZE or _is_sorted(x):
        return None
    scratch = x.copy()  # Allocating is the slowest part of a pass over many values.
    if not (found := list(_compare_windows(scratch))):
        # A few huge values, such as the nights in a log of arrivals, can hide a pattern in the rest.
        cap = np.quantile(x[:: len(x) // 10_000 + 1], 0.95)
        found = list(_compare_windows(np.minimum(x, cap, out=scratch)))
    return _describe_order(x, *max(found)[1:], are_gaps) if found else None


def describe_lost_order(effect: OrderEffect | None, warnings: Iterable[str], draws: str) -> str:
    """Return why a model must be asked about independent draws, or "" if `draws` or the data settle it."""
    if draws:
        validate_choice("draws", draws, ("independent",))
        return ""
    return effect.sentence if effect else next(filter(is_about_order, warnings), "").split(";")[0]


def is_about_order(warning: str) -> bool:
    """Return whether a reader's warning says that the arrival rate changes."""
    return CHANGING_RATE in warning or QUIET_DAYS in warning


def _is_sorted(x: Floats) -> bool:
    """Return whether the values were sorted, and so have lost their order. One step is no proof."""
    rises, falls = np.count_nonzero(x[1:] > x[:-1]), np.count_nonzero(x[1:] < x[:-1])
    return not (rises and falls) and rises + falls != 1


def _compare_windows(x: Floats) -> Iterator[tuple[float, int, float]]:
    """Yield the evidence, the length and the variance ratio of each window that shows an effect.

    This overwrites `x`.
    """
    n = len(x)
    if (top := x.max()) == x.min():
        return
    mean = x.mean()
    x -= mean
    x /= mean
    variance = float(np.einsum("i,i", x, x)) / (n - 1)
    skewness = float(np.einsum("i,i,i", x, x, x)) / n / variance**1.5
    # Longer windows are put together from the shortest, which saves passes over the values.
    edges = _divide(n, n // WINDOWS[0])
    sums = np.cumulative_sum(np.add.reduceat(x, edges[:-1]), include_initial=True)
    for window in (w for w in WINDOWS if 2 * w <= n):
        ends = _divide(len(edges) - 1, n // window)
        sizes = np.diff(edges[ends])
        means = np.diff(sums[ends]) / sizes
        # As in an analysis of variance, shuffled values give a ratio of 1 on average.
        ratio = float((sizes * means**2).sum()) / (len(means) - 1) / variance
        if SIMILAR_VARIANCES[0] < ratio < SIMILAR_VARIANCES[1]:
            continue
        noise = math.sqrt(variance / window)
        # Neither chance nor a single outlier makes an episode.
        allowance = noise * math.sqrt(2 * math.log(len(means))) + (top / mean - 1) / window
        has_episode = ratio > 1 and np.abs(means).max() - allowance > MIN_PEAK
        if has_episode or noise * math.sqrt(abs(ratio - 1)) > MIN_SPREAD:
            evidence = _weigh_ratio(ratio, len(means) - 1, skewness**2 / math.sqrt(n * window / 2))
            if evidence > -math.log(SIGNIFICANCE):
                yield evidence, window, ratio


def _divide(n: int, parts: int) -> Ints:
    """Return the edges of nearly equal parts of ``range(n)``."""
    return np.arange(parts + 1) * n // parts


def _weigh_ratio(ratio: float, freedom: int, extra_skewness: float) -> float:
    """Return minus the logarithm of a bound on the probability of a ratio for shuffled values.

    The ratio is a sum over the pairs in a window, and nearly chi-squared. Rare large values add to
    its skewness, since two may meet by chance. This is Chernoff's bound for the gamma distribution
    with the same three moments.
    """
    shape = freedom / 2
    if ratio > 1:
        skewness = 2 / math.sqrt(shape) + extra_skewness
        ratio = 1 + (ratio - 1) * math.sqrt(shape) * skewness / 2
        shape = 4 / skewness**2
    ratio = max(ratio, 0.1)  # With few distinct values, the sums may be equal by chance.
    return shape * (ratio - 1 - math.log(ratio))


def _describe_order(x: Floats, window: int, ratio: float, are_gaps: bool) -> OrderEffect:
    def find_extremes(values: Floats) -> tuple[float, float]:
        blocks = np.add.reduceat(values, np.arange(0, len(values), step))[: len(values) // step]
        totals = np.cumulative_sum(blocks, include_initial=True)
        sums = totals[window // step :] - totals[: -window // step]
        return float(sums.min()), float(sums.max())

    # Extremes grow slowly with the number of windows, so some stand for all in a long recording.
    is_long = len(x) > MAX_SHUFFLED
    step = WINDOWS[0] if is_long else 1
    size = max(MAX_SHUFFLED, window) if is_long else len(x)
    drawn = np.random.default_rng(0).choice(x, size, replace=is_long)
    ends = list(zip(find_extremes(x), find_extremes(drawn), strict=True))
    contrasts = [abs(a - b) / (max(a, b) or 1) for a, b in ends]
    # Short gaps and long durations fill queues, so they are named unless they hardly differ.
    end = int(not are_gaps)
    if contrasts[end] < contrasts[1 - end] / 3:
        end = 1 - end
    recorded, shuffled = ends[end]
    times = [total if are_gaps else total / window for total in ends[end]]
    unit, factor = common_unit(times, TIME)
    ours, theirs = (f"{number(time / factor, 3)} {unit}" for time in times)
    if are_gaps:
        subject = f"the {('busiest', 'quietest')[end]} {window:,} arrivals in a row take {ours}"
    else:
        subject = f"the {('fastest', 'slowest')[end]} {window:,} durations in a row average {ours}"
    return OrderEffect(
        sentence=f"{subject}, where independent draws would give about {theirs}",
        window=window,
        recorded=recorded,
        shuffled=shuffled,
        variance_ratio=ratio,
    )


@immutable(kw_only=True)
class Independence:
    """Result of the Ljung-Box test.

    ``correlations`` holds the autocorrelations, usually of ranks, from lag 1, ``ljung_box`` the test statistic
    and ``effective`` the effective sample size for the mean.
    """

    correlations: tuple[float, ...]
    ljung_box: float
    p_value: float
    effective: float
    n: int

    @property
    def doubtful(self) -> bool:
        """Whether the dependence is both significant and large enough to matter."""
        return (
            self.p_value < SIGNIFICANCE and max(abs(c) for c in self.correlations) > MIN_CORRELATION
        )


def independence(x: Floats, lags: int = LAGS) -> Independence | None:
    """Apply the Ljung-Box test (Biometrika 65 (1978) 297) to the mid-ranks of a sample.

    Ranks make the test robust to heavy tails. The values themselves are tested if long durations
    come in episodes that the ranks hide. The effective sample size is n / (1 + 2 s), where s sums
    the initial positive autocorrelations (after Geyer, Statist. Sci. 7 (1992) 473). Returns
    None for constant samples and for fewer than :data:`MIN_SAMPLE_SIZE` values.
    """
    n = len(x)
    lags = min(lags, n // 4)
    if n < MIN_SAMPLE_SIZE or np.ptp(x) == 0:
        return None
    _, index, counts = np.unique(x, return_inverse=True, return_counts=True)
    ranks = (np.cumsum(counts) - (counts - 1) / 2)[index]
    # Rare episodes of long durations hardly move the ranks, but they dominate the mean.
    if _has_episodes(x) and np.corrcoef(ranks[1:], ranks[:-1])[0, 1] < MIN_CORRELATION:
        ranks = x
    ranks = ranks - ranks.mean()
    square = float(ranks @ ranks)
    rho = [float(ranks[k:] @ ranks[:-k]) / square for k in range(1, lags + 1)]
    q = n * (n + 2) * sum(r * r / (n - k) for k, r in enumerate(rho, start=1))
    total = 0.0
    for r in rho:
        if r <= 0:
            break
        total += r
    return Independence(
        correlations=tuple(rho),
        ljung_box=q,
        p_value=float(chdtrc(lags, q)),
        effective=n / (1 + 2 * total),
        n=n,
    )


def _has_episodes(x: Floats) -> bool:
    """Return whether the longest 5 % follow each other more often than by chance, at level 1e-4."""
    is_long = x > np.quantile(x, 0.95)
    pairs = int((is_long[1:] & is_long[:-1]).sum())
    return pairs > 0 and bool(bdtrc(pairs - 1, is_long.sum(), is_long.mean()) < 1e-4)


def length_of_blocks(rho: float, n: int) -> int:
    """Return the circular bootstrap block length for an AR(1) series of length ``n``.

    The length is (6 (rho / (1 - rho^2))^2 n)^(1/3), clipped to [2, n / 4] (Politis and White,
    Econometric Reviews 23 (2004) 53). Negative correlation is conservatively ignored, giving 1.
    """
    if rho <= 0 or n < 8:
        return 1
    rho = min(rho, 0.99)
    return max(2, min(math.ceil(math.cbrt(6 * (rho / (1 - rho * rho)) ** 2 * n)), n // 4))


def in_blocks(n: int, block: int, rng: np.random.Generator) -> Ints:
    """Draw ``n`` indices by the circular block bootstrap (Politis and Romano 1992)."""
    if block == 1 or n == 0:
        return rng.integers(0, max(n, 1), n)
    starts = rng.integers(0, n, math.ceil(n / block))
    return (starts[:, None] + np.arange(block)).ravel()[:n] % n
