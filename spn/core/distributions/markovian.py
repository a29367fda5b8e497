"""Numbers of phase-type distributions: distribution function, moments, and the walk through the
phases.
"""

from __future__ import annotations

import math
from abc import abstractmethod
from collections.abc import Callable
from dataclasses import dataclass
from functools import lru_cache

import numpy as np

from spn.core.distributions.base import Distribution, Floats, PhaseType
from spn.core.distributions.inversion import unbounded

BLOCK = 1 << 20  # numbers of a stack of matrices that are exponentiated at once
# of uniformisation, which takes as many as the fastest phase may end by the time asked about;
# matrices beyond
MAX_STEPS = 4_096
LONGEST = 8.0  # in mean times of the fastest phase: what is exponentiated without halving it
# an exit rate below this share of the total is rounding of a row that sums to 0
EXIT_ROUNDING = 1e-12


def absorbed(chain: PhaseType, x: Floats | float) -> Floats:
    """P(absorbed by x), elementwise."""
    return np.clip(_by_parts(chain, x, _absorbed_soon, _absorbed_late), 0.0, 1.0)


def alive(chain: PhaseType, x: Floats | float) -> Floats:
    """P(not absorbed by x), elementwise; all that is added is positive, so that the tail keeps its
    digits.
    """
    found = np.clip(_by_parts(chain, x, _alive_soon, _alive_late), 0.0, 1.0)
    return np.where(np.asarray(x) <= 0, 1.0, found)


Figure = Callable[[PhaseType, Floats], Floats]


def _by_parts(chain: PhaseType, x: Floats | float, soon: Figure, late: Figure) -> Floats:
    """``soon`` for the times that uniformisation reaches in a few steps, ``late`` for the
    others.
    """
    flat = np.maximum(np.ravel(np.asarray(x, dtype=float)), 0.0)
    reached = _steps(_fastest(chain) * flat) <= MAX_STEPS
    found = np.empty(flat.shape)
    for part, figure in ((reached, soon), (~reached, late)):
        if part.any():
            found[part] = figure(chain, flat[part])
    return found.reshape(np.shape(x))


# --- one uniformisation for all times -------------------------------------------------------------


def _fastest(chain: PhaseType) -> float:
    return max(-row[i] for i, row in enumerate(chain.generator))


def _steps(mean: Floats) -> Floats:
    """Of a Poisson process with so many events on average: more than this have a chance below
    1e-16.
    """
    return np.asarray(mean + 10 * np.sqrt(mean) + 50)


@lru_cache(maxsize=64)
def _ended(chain: PhaseType, steps: int) -> tuple[Floats, float]:
    """The chances of absorption at each of so many jumps of the chain that jumps at the rate of its
    fastest phase, and of none by then.
    """
    now = np.array(chain.alpha)
    jumps = np.maximum(np.array(chain.generator) / _fastest(chain) + np.eye(len(now)), 0.0)
    out = np.array(chain.exits()) / _fastest(chain)
    ended = np.empty(steps)
    for k in range(steps):
        ended[k] = now @ out
        now = now @ jumps
    return ended, float(now.sum())


def _table(chain: PhaseType, x: Floats) -> tuple[Floats, float]:
    """As many steps as the longest time needs, up to a power of 2, so that few tables serve all."""
    return _ended(chain, 1 << math.ceil(math.log2(float(_steps(_fastest(chain) * x).max()))))


def _weighted(ended: Floats, mean: Floats, weight: Callable[[Floats, Floats], Floats]) -> Floats:
    """The sum over k of ``ended[k]`` times ``weight(k, mean)``, for every mean."""
    k, found = np.arange(float(len(ended))), np.empty(len(mean))
    step = max(1, BLOCK // len(ended))
    for start in range(0, len(mean), step):
        found[start : start + step] = weight(k, mean[start : start + step, None]) @ ended
    return found


def _absorbed_soon(chain: PhaseType, x: Floats) -> Floats:
    from scipy.special import pdtrc

    return _weighted(_table(chain, x)[0], _fastest(chain) * x, pdtrc)  # more than k jumps


def _alive_soon(chain: PhaseType, x: Floats) -> Floats:
    from scipy.special import pdtr

    ended, left = _table(chain, x)
    # at most k jumps; by the last, there are no more for sure
    return _weighted(ended, _fastest(chain) * x, pdtr) + left


# --- by the matrix exponential --------------------------------------------------------------------


def _absorbed_late(chain: PhaseType, x: Floats) -> Floats:
    """1 - alpha exp(T x) 1."""
    from scipy.linalg import expm

    alpha, generator = np.array(chain.alpha), np.array(chain.generator)
    # far beyond any time scale of the chain all is absorbed; this keeps T x finite
    times = np.minimum(x, 1e18 / np.abs(generator).max())
    found = np.empty(len(x))
    step = max(1, BLOCK // generator.size)
    for start in range(0, len(x), step):
        found[start : start + step] = (
            1 - expm(generator * times[start : start + step, None, None]).sum(axis=2) @ alpha
        )
    return found


def _alive_late(chain: PhaseType, x: Floats) -> Floats:
    """exp(T x) = (exp((T + q) x / 2^k) e^(-q x / 2^k))^(2^k) with q the largest rate, so that T + q
    has no negative entry.
    """
    from scipy.linalg import expm

    alpha, generator = np.array(chain.alpha), np.array(chain.generator)
    fastest = _fastest(chain)
    jumps = np.maximum(generator + fastest * np.eye(len(alpha)), 0.0)
    flat = np.minimum(x, 1e18 / fastest)
    found = np.empty(len(x))
    step = max(1, BLOCK // generator.size)
    for start in range(0, len(flat), step):
        times = flat[start : start + step]
        halvings = np.ceil(np.log2(np.maximum(1.0, fastest * times / LONGEST)))
        short = times / 2.0**halvings
        moved = expm(jumps * short[:, None, None]) * np.exp(-fastest * short)[:, None, None]
        for done in range(int(halvings.max(initial=0))):
            more = halvings > done
            moved[more] = moved[more] @ moved[more]
        found[start : start + step] = moved.sum(axis=2) @ alpha
    return found


def moments(chain: PhaseType) -> tuple[float, float]:
    """Mean and variance: m_k = k! alpha (-T)^-k 1."""
    inverse = np.array(chain.generator)
    first = np.linalg.solve(-inverse, np.ones(len(chain.alpha)))
    second = np.linalg.solve(-inverse, first)
    mean = float(np.dot(chain.alpha, first))
    return mean, max(0.0, 2 * float(np.dot(chain.alpha, second)) - mean * mean)


class Markovian(Distribution):
    """A distribution without formulas of its own: all its figures are those of its phase-type
    representation.
    """

    __slots__ = ()

    @abstractmethod
    def phase_type(self) -> PhaseType: ...

    def mean(self) -> float:
        return moments(self.phase_type())[0]

    def variance(self) -> float:
        return moments(self.phase_type())[1]

    def cdf(self, x: Floats | float) -> Floats:
        return absorbed(self.phase_type(), x)

    def survival(self, x: Floats | float) -> Floats:
        return alive(self.phase_type(), x)

    def quantile(self, p: Floats | float) -> Floats:
        return unbounded(self.cdf, p)


@dataclass(frozen=True, slots=True, kw_only=True)
class Walk:
    """Tables for drawing: running sums of ``alpha``, the total rate of each phase, and running sums
    of the jump probabilities of each phase (row by row); what a row leaves up to 1 is absorption.
    """

    first: tuple[float, ...]
    totals: tuple[float, ...]
    jumps: tuple[tuple[float, ...], ...]


def walk(chain: PhaseType) -> Walk:
    totals, jumps = [], []
    for i, row in enumerate(chain.generator):
        total = -row[i]
        sums, running = [], 0.0
        for j, rate in enumerate(row):
            running += 0.0 if j == i else rate / total
            sums.append(running)
        never_absorbed = 1 - running < EXIT_ROUNDING
        totals.append(total)
        jumps.append(tuple(1.0 if never_absorbed and s == running else s for s in sums))
    first = list(np.cumsum(chain.alpha))
    last = max(i for i, a in enumerate(chain.alpha) if a > 0)
    return Walk(
        first=tuple(float(s) for s in first[:last]) + (1.0,) * (len(first) - last),
        totals=tuple(totals),
        jumps=tuple(jumps),
    )


def reaches_end(chain: PhaseType) -> bool:
    """Whether every phase leads to absorption."""
    exits = chain.exits()
    done = {i for i, e in enumerate(exits) if e > EXIT_ROUNDING * -chain.generator[i][i]}
    while True:
        more = {
            i
            for i, row in enumerate(chain.generator)
            if i not in done and any(row[j] > 0 for j in done)
        }
        if not more:
            return len(done) == len(exits)
        done |= more
