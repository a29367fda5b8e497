"""When a station is empty at last that independent tokens come to, each with as much work as the
others.

A single server, or a link that all share, works whenever a token is there. So it is empty at t
exactly if for every k the k-th token comes early enough for the work of all from it on: A_(k) <= t
- (n - k + 1) s (the maximum over busy periods of Lindley 1952, Proc. Camb. Phil. Soc. 48, 277,
doi:10.1017/S0305004100027638). With c servers in order and a constant time s each, A_(k) <= t -
ceil((n - k + 1)/c) s. The chance that order statistics stay below such a boundary is found along
it: how many tokens have come is a Markov chain, of a Poisson process given its total (Noe 1972,
Ann. Math. Stat. 43, 58, doi:10.1214/aoms/1177692702). All terms are positive. What the service of
any one token is does not matter, only that work is conserved.
"""

from __future__ import annotations

import math
from collections.abc import Callable
from dataclasses import dataclass

import numpy as np

from spn.core.distributions.base import Floats
from spn.core.distributions.order_statistics import integrate

Cdf = Callable[[Floats], Floats]
LOST = 1e-18  # chances that are left out, relative
TOGETHER = 64  # times that are looked at at once
FACTORIALS = 16  # that are computed as such
ACCURATE = 1e-9  # relative error of a mean of known distributions
ROUNDING = 1e-13  # of chances


@dataclass(frozen=True, slots=True, kw_only=True)
class Crowd:
    """Tokens whose times of coming have the distribution functions ``distributions``, ``counts`` of
    each; the second kind is few. By t all are through if ``needs[i][0]`` have come ``needs[i][1]``
    before t, for all i, the longest times first.
    """

    distributions: tuple[Cdf, ...]
    counts: tuple[int, ...]
    needs: tuple[tuple[int, float], ...]

    def through(self, times: Floats) -> Floats:
        """The chances that all are through by ``times``."""
        order = np.argsort(times, kind="stable")
        found = np.zeros(len(times))
        for first in range(0, len(times), TOGETHER):
            some = order[first : first + TOGETHER]  # neighbours, of which about as many have come
            found[some] = self._through(times[some])
        return found

    def _through(self, times: Floats) -> Floats:
        before = times[:, None] - np.array([w for _, w in self.needs])
        many = _came(self.distributions[0], before)
        few = (
            _came(self.distributions[1], before)
            if len(self.distributions) > 1
            else np.ones(before.shape)
        )
        n, rest = self.counts[0], self.counts[1] if len(self.distributions) > 1 else 0
        first = 0
        # chances of ``first`` + row tokens of the first kind, column of the second
        state = np.zeros((len(times), 1, rest + 1))
        state[:, 0, 0] = 1.0
        at, beside = np.zeros(len(times)), np.zeros(len(times))
        for (k, _), f, g in zip(self.needs, many.T, few.T, strict=True):
            state = _poisson(state, n * np.maximum(0.0, f - at), n - first + 1)
            if rest:
                state = state @ _binomial(
                    rest, np.divide(g - beside, 1 - beside, out=np.zeros(len(g)), where=beside < 1)
                )
            at, beside = f, g
            have = first + np.arange(state.shape[1])[:, None] + np.arange(rest + 1)
            state = np.where(have >= k, state, 0.0)
            kept = np.flatnonzero(state.max(axis=(0, 2)) > LOST)
            if not len(kept):
                return np.zeros(len(times))
            state, first = state[:, kept[0] : kept[-1] + 1], first + int(kept[0])
        last = n - first
        if last >= state.shape[1]:
            return np.zeros(len(times))
        return np.minimum(1.0, state[:, last, rest] * np.exp(_stirling(n) - n * (1 - at)))


def _came(distribution: Cdf, before: Floats) -> Floats:
    return np.asarray(distribution(before.ravel()), dtype=np.float64).reshape(before.shape)


def needs(n: int, together: Callable[[int], float]) -> tuple[tuple[int, float], ...]:
    """What :class:`Crowd` asks for, where ``together(j)`` is the least time that j tokens take."""
    return tuple((k, together(n - k + 1)) for k in range(1, n + 1))


def _poisson(state: Floats, mean: Floats, most: int) -> Floats:
    """The chances after arrivals of Poisson processes, up to ``most`` rows."""
    largest = float(mean.max())
    if largest <= 0:
        return state
    j = np.arange(min(most, math.ceil(largest + 10 * math.sqrt(largest) + 16)))
    logs = np.concatenate([[0.0], np.cumsum(np.log(np.arange(1.0, len(j))))])
    with np.errstate(divide="ignore", invalid="ignore"):
        chance = np.exp(np.where(j > 0, j * np.log(mean)[:, None], 0.0) - mean[:, None] - logs)
    rows = state.shape[1]
    made = np.zeros((len(state), min(most, rows + len(j) - 1), state.shape[2]))
    for k, p in enumerate(chance.T):
        made[:, k : k + rows] += p[:, None, None] * state[:, : made.shape[1] - k]
    return made


def _stirling(n: int) -> float:
    """log(n!) - n log(n) + n, to all digits."""
    if n < FACTORIALS:
        return math.log(math.factorial(n)) - n * math.log(n) + n
    return math.log(2 * math.pi * n) / 2 + 1 / (12 * n) - 1 / (360 * n**3) + 1 / (1260 * n**5)


def _binomial(n: int, p: Floats) -> Floats:
    """Chances of y of n tokens from x of them, when each that is left comes with a chance; one
    matrix for every ``p``.
    """
    made = np.zeros((len(p), n + 1, n + 1))
    row = np.ones((len(p), 1))
    for x in range(n, -1, -1):
        made[:, x, x:] = row
        longer = np.zeros((len(p), row.shape[1] + 1))
        longer[:, :-1] = row * (1 - p[:, None])
        longer[:, 1:] += row * p[:, None]
        row = longer
    return made


def delayed(crowd: Crowd, points: Floats, size: float) -> tuple[float, float]:
    """By how much later, on average, the last token is through than if it had met no other; and an
    estimate of the error, which is small against ``size``. Between ascending ``points`` the times
    of coming are smooth, and what is beyond them is neglected.

    It falls faster than the chance that a single token is late, whose mean is best found alone
    (:mod:`spn.core.distributions.order_statistics`).
    """
    alone = crowd.needs[-1][1]

    def waits(t: Floats) -> Floats:
        met = np.ones(len(t))
        for distribution, n in zip(crowd.distributions, crowd.counts, strict=True):
            met *= _came(distribution, t - alone) ** n
        return np.maximum(0.0, met - crowd.through(t))[None, :]

    both = np.unique(
        [
            *(points + alone),
            float(points[0]) + crowd.needs[0][1],
            float(points[-1]) + crowd.needs[0][1],
        ]
    )
    total, error = integrate(waits, both, ACCURATE, size)
    return float(total[0]), float(error[0]) + ROUNDING * size
