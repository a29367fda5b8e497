"""Makespan of a queue with independent arrival times and equal service demands.

A work-conserving server with demand s finishes n tokens by t if and only if the ordered arrivals
satisfy A_(k) <= t - (n - k + 1) s for all k (Lindley 1952, Proc. Camb. Phil. Soc. 48, 277,
doi:10.1017/S0305004100027638). With c FIFO servers the bound is t - ceil((n - k + 1)/c) s. The
probability of staying below this boundary follows from a recursion with positive terms on a
conditioned Poisson process (Noe 1972, Ann. Math. Stat. 43, 58, doi:10.1214/aoms/1177692702).
"""

import math
from collections.abc import Callable

import numpy as np

from spn.core import budget
from spn.core.arrays import Floats
from spn.core.distributions.order_statistics import integrate
from spn.core.immutable import immutable

Cdf = Callable[[Floats], Floats]
NEGLIGIBLE = 1e-18  # smaller probabilities are dropped
BATCH_SIZE = 64  # times evaluated together
FACTORIALS = 16  # Stirling's series is used from here on
TOLERANCE = 1e-9  # relative error of a mean of known distributions
NODES = 5  # per interval; the integrand is costly, and the intervals are short
FAR = 1000  # multiple of the mean up to which the integral is never cut
LATE = 1e-4  # expected number of arrivals beyond the range of integration
ROUNDING = 1e-13  # rounding error of a probability


@immutable(kw_only=True)
class Arrivals:
    """One or two classes of tokens, each with an arrival CDF and a count.

    The second class should be small. All tokens finish by t if, for each (k, w) in `needs`, k have
    arrived by t - w. The largest w comes first.
    """

    distributions: tuple[Cdf, ...]
    counts: tuple[int, ...]
    needs: tuple[tuple[int, float], ...]

    def through(self, times: Floats) -> Floats:
        """Return the CDF of the makespan at `times`."""
        order = np.argsort(times, kind="stable")
        probabilities = np.zeros(len(times))
        for first in range(0, len(times), BATCH_SIZE):
            budget.spend(100 * len(self.needs))
            batch = order[first : first + BATCH_SIZE]  # Nearby times have similar arrival counts.
            probabilities[batch] = self._through(times[batch])
        return probabilities

    def _through(self, times: Floats) -> Floats:
        before = times[:, None] - np.array([w for _, w in self.needs])
        many = _evaluate_cdf(self.distributions[0], before)
        few = (
            _evaluate_cdf(self.distributions[1], before)
            if len(self.distributions) > 1
            else np.ones(before.shape)
        )
        n = self.counts[0]
        rest = self.counts[1] if len(self.distributions) > 1 else 0
        first = 0
        # Joint probabilities of `first` + row arrivals of class 1 and column arrivals of class 2.
        state = np.zeros((len(times), 1, rest + 1))
        state[:, 0, 0] = 1.0
        at = np.zeros(len(times))
        beside = np.zeros(len(times))
        for (k, _), f, g in zip(self.needs, many.T, few.T, strict=True):
            state = _poisson(state, n * np.maximum(0.0, f - at), n - first + 1)
            if rest:
                state = state @ _binomial(
                    rest, np.divide(g - beside, 1 - beside, out=np.zeros(len(g)), where=beside < 1)
                )
            at = f
            beside = g
            have = first + np.arange(state.shape[1])[:, None] + np.arange(rest + 1)
            state = np.where(have >= k, state, 0.0)
            significant = np.flatnonzero(state.max(axis=(0, 2)) > NEGLIGIBLE)
            if not len(significant):
                return np.zeros(len(times))
            state = state[:, significant[0] : significant[-1] + 1]
            first = first + int(significant[0])
        last = n - first
        if last >= state.shape[1]:
            return np.zeros(len(times))
        return np.minimum(1.0, state[:, last, rest] * np.exp(_stirling(n) - n * (1 - at)))


def _evaluate_cdf(distribution: Cdf, before: Floats) -> Floats:
    return np.asarray(distribution(before.ravel()), dtype=np.float64).reshape(before.shape)


def needs(n: int, together: Callable[[int], float]) -> tuple[tuple[int, float], ...]:
    """Build the boundary, where ``together(j)`` is the minimum time to serve j tokens."""
    return tuple((k, together(n - k + 1)) for k in range(1, n + 1))


def _poisson(state: Floats, mean: Floats, max_rows: int) -> Floats:
    """Add Poisson arrivals to a distribution of counts, truncated at `max_rows`."""
    largest = float(mean.max())
    if largest <= 0:
        return state
    j = np.arange(min(max_rows, math.ceil(largest + 10 * math.sqrt(largest) + 16)))
    logs = np.concatenate([[0.0], np.cumsum(np.log(np.arange(1.0, len(j))))])
    with np.errstate(divide="ignore", invalid="ignore"):
        pmf = np.exp(np.where(j > 0, j * np.log(mean)[:, None], 0.0) - mean[:, None] - logs)
    rows = state.shape[1]
    updated = np.zeros((len(state), min(max_rows, rows + len(j) - 1), state.shape[2]))
    for k, p in enumerate(pmf.T):
        updated[:, k : k + rows] += p[:, None, None] * state[:, : updated.shape[1] - k]
    return updated


def _stirling(n: int) -> float:
    """Return log(n!) - n log(n) + n without cancellation."""
    if n < FACTORIALS:
        return math.log(math.factorial(n)) - n * math.log(n) + n
    return math.log(2 * math.pi * n) / 2 + 1 / (12 * n) - 1 / (360 * n**3) + 1 / (1260 * n**5)


def _binomial(n: int, p: Floats) -> Floats:
    """Return transition matrices of the count if each missing token arrives with `p`."""
    matrices = np.zeros((len(p), n + 1, n + 1))
    row = np.ones((len(p), 1))
    for x in range(n, -1, -1):
        matrices[:, x, x:] = row
        longer = np.zeros((len(p), row.shape[1] + 1))
        longer[:, :-1] = row * (1 - p[:, None])
        longer[:, 1:] += row * p[:, None]
        row = longer
    return matrices


def mean_queueing_delay(arrivals: Arrivals, points: Floats, size: float) -> tuple[float, float]:
    """Return the mean increase of the makespan due to queueing, and its error.

    The arrival CDFs must be smooth between the ascending `points` and negligible outside. The
    tolerance is relative to `size`. This integrand decays faster than the tail of the last arrival,
    whose mean is computed separately.
    """
    alone = arrivals.needs[-1][1]

    def waits(t: Floats) -> Floats:
        all_arrived = np.ones(len(t))
        for distribution, n in zip(arrivals.distributions, arrivals.counts, strict=True):
            all_arrived *= _evaluate_cdf(distribution, t - alone) ** n
        return np.maximum(0.0, all_arrived - arrivals.through(t))[None, :]

    # Waiting needs two late arrivals. Beyond the cut only rounding errors would be integrated, which
    # add up over a heavy tail.
    late = np.dot(arrivals.counts, [1 - cdf(points) for cdf in arrivals.distributions])
    points = points[: np.count_nonzero((late > LATE) | (points < FAR * size)) + 1]
    together = arrivals.needs[0][1]
    both = np.unique([*(points + alone), *(points + together)])
    total, error = integrate(waits, both, TOLERANCE, size, NODES)
    cut = together * late[len(points) - 1] ** 2 + ROUNDING * both[-1]
    return float(total[0]), float(error[0] + cut)
