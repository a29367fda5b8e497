"""Distribution functions, moments and sampling tables of phase-type distributions."""

from __future__ import annotations

import math
from abc import abstractmethod
from collections.abc import Callable
from dataclasses import dataclass
from functools import lru_cache

import numpy as np

from spn.core import budget
from spn.core.distributions.base import Distribution, Floats, PhaseType, to_floats
from spn.core.distributions.inversion import invert_unbounded

BLOCK = 1 << 20  # matrix entries processed per batch
# Times that need more uniformisation steps than this use the matrix exponential.
MAX_STEPS = 4_096
MAX_EXPONENT = 8.0  # largest rate * time that is exponentiated without scaling and squaring
# An exit rate below this fraction of the total rate is treated as rounding error.
EXIT_ROUNDING = 1e-12


def phase_type_cdf(chain: PhaseType, x: Floats | float) -> Floats:
    """P(absorbed by x), elementwise."""
    return np.clip(_evaluate_piecewise(chain, x, _cdf_uniformisation, _cdf_expm), 0.0, 1.0)


def phase_type_survival(chain: PhaseType, x: Floats | float) -> Floats:
    """Return P(not absorbed by x), summing only positive terms for accuracy in the tail."""
    probabilities = np.clip(
        _evaluate_piecewise(chain, x, _survival_uniformisation, _survival_expm), 0.0, 1.0
    )
    return np.where(np.asarray(x) <= 0, 1.0, probabilities)


Evaluator = Callable[[PhaseType, Floats], Floats]


def _evaluate_piecewise(
    chain: PhaseType, x: Floats | float, soon: Evaluator, late: Evaluator
) -> Floats:
    """Apply ``soon`` to times within reach of uniformisation and ``late`` to the rest."""
    flat = np.maximum(np.ravel(to_floats(x)), 0.0)
    reached = _steps(_max_rate(chain) * flat) <= MAX_STEPS
    probabilities = np.empty(flat.shape)
    for part, evaluate in ((reached, soon), (~reached, late)):
        if part.any():
            probabilities[part] = evaluate(chain, flat[part])
    return probabilities.reshape(np.shape(x))


# --- one uniformisation for all times -------------------------------------------------------------


def _max_rate(chain: PhaseType) -> float:
    return max(-row[i] for i, row in enumerate(chain.generator))


def _steps(mean: Floats) -> Floats:
    """Return a count that a Poisson variable exceeds with probability below 1e-16."""
    return np.asarray(mean + 10 * np.sqrt(mean) + 50)


@lru_cache(maxsize=64)
def _absorption_by_jump(chain: PhaseType, steps: int) -> tuple[Floats, float]:
    """Return the absorption probability at each uniformised jump, and the remainder."""
    now = np.array(chain.alpha)
    jumps = np.maximum(np.array(chain.generator) / _max_rate(chain) + np.eye(len(now)), 0.0)
    out = np.array(chain.exits()) / _max_rate(chain)
    absorption = np.empty(steps)
    for k in range(steps):
        absorption[k] = now @ out
        now = now @ jumps
    return absorption, float(now.sum())


def _table(chain: PhaseType, x: Floats) -> tuple[Floats, float]:
    """Tabulate absorption up to the largest time, with a power-of-two size for caching."""
    return _absorption_by_jump(
        chain, 1 << math.ceil(math.log2(float(_steps(_max_rate(chain) * x).max())))
    )


def _uniformise(chain: PhaseType, x: Floats) -> Floats:
    """Return the distribution function and the survival function, one per row."""
    from scipy.special import gammaln

    absorption, left = _table(chain, x)
    # The probabilities of being absorbed and not absorbed after k jumps.
    outcomes = np.array(
        [np.append(0.0, np.cumsum(absorption[:-1])), np.cumsum(absorption[::-1])[::-1] + left]
    )
    mean = _max_rate(chain) * x
    with np.errstate(divide="ignore"):
        log_mean = np.maximum(np.log(mean), -1e300)
    # Early times need few jumps, so the times are grouped by the number that they need.
    sizes = np.minimum(2 ** np.ceil(np.log2(_steps(mean))), len(absorption)).astype(int)
    sums = np.empty((2, len(x)))
    for size in np.unique(sizes).tolist():
        k, group = np.arange(size)[:, None], np.flatnonzero(sizes == size)
        for part in np.array_split(group, 1 + len(group) * size // BLOCK):
            budget.check()
            logs = k * log_mean[part] - gammaln(k + 1.0)
            sums[:, part] = outcomes[:, :size] @ np.exp(logs - logs.max(axis=0))
    return np.asarray(sums / sums.sum(axis=0))


def _cdf_uniformisation(chain: PhaseType, x: Floats) -> Floats:
    return np.asarray(_uniformise(chain, x)[0])


def _survival_uniformisation(chain: PhaseType, x: Floats) -> Floats:
    return np.asarray(_uniformise(chain, x)[1])


# --- by the matrix exponential --------------------------------------------------------------------


def _cdf_expm(chain: PhaseType, x: Floats) -> Floats:
    """1 - alpha exp(T x) 1."""
    from scipy.linalg import expm

    alpha, generator = np.array(chain.alpha), np.array(chain.generator)
    # far beyond any time scale of the chain all is absorbed; this keeps T x finite
    times = np.minimum(x, 1e18 / np.abs(generator).max())
    probabilities = np.empty(len(x))
    step = max(1, BLOCK // generator.size)
    for start in range(0, len(x), step):
        probabilities[start : start + step] = (
            1 - expm(generator * times[start : start + step, None, None]).sum(axis=2) @ alpha
        )
    return probabilities


def _survival_expm(chain: PhaseType, x: Floats) -> Floats:
    """Compute the survival function by scaling and squaring.

    With q the largest rate, T + q I is non-negative, and exp(T x) = (exp((T + q I) x / 2^k) exp(-q
    x / 2^k))^(2^k).
    """
    from scipy.linalg import expm

    alpha, generator = np.array(chain.alpha), np.array(chain.generator)
    fastest = _max_rate(chain)
    jumps = np.maximum(generator + fastest * np.eye(len(alpha)), 0.0)
    flat = np.minimum(x, 1e18 / fastest)
    probabilities = np.empty(len(x))
    step = max(1, BLOCK // generator.size)
    for start in range(0, len(flat), step):
        times = flat[start : start + step]
        halvings = np.ceil(np.log2(np.maximum(1.0, fastest * times / MAX_EXPONENT)))
        short = times / 2.0**halvings
        moved = expm(jumps * short[:, None, None]) * np.exp(-fastest * short)[:, None, None]
        for done in range(int(halvings.max(initial=0))):
            more = halvings > done
            moved[more] = moved[more] @ moved[more]
        probabilities[start : start + step] = moved.sum(axis=2) @ alpha
    return probabilities


def moments(chain: PhaseType) -> tuple[float, float]:
    """Mean and variance: m_k = k! alpha (-T)^-k 1."""
    inverse = np.array(chain.generator)
    first = np.linalg.solve(-inverse, np.ones(len(chain.alpha)))
    second = np.linalg.solve(-inverse, first)
    mean = float(np.dot(chain.alpha, first))
    return mean, max(0.0, 2 * float(np.dot(chain.alpha, second)) - mean * mean)


class Markovian(Distribution):
    """Base class for distributions evaluated through their phase-type representation."""

    __slots__ = ()

    @abstractmethod
    def phase_type(self) -> PhaseType: ...

    def mean(self) -> float:
        return moments(self.phase_type())[0]

    def variance(self) -> float:
        return moments(self.phase_type())[1]

    def cdf(self, x: Floats | float) -> Floats:
        return phase_type_cdf(self.phase_type(), x)

    def survival(self, x: Floats | float) -> Floats:
        return phase_type_survival(self.phase_type(), x)

    def quantile(self, p: Floats | float) -> Floats:
        return invert_unbounded(self.cdf, p)


@dataclass(frozen=True, slots=True, kw_only=True)
class Walk:
    """Sampling tables of a phase-type distribution.

    ``first`` holds cumulative initial probabilities, ``totals`` the total rate of each phase, and
    ``jumps`` its cumulative jump probabilities. The remainder to 1 is absorption.
    """

    first: tuple[float, ...]
    totals: tuple[float, ...]
    jumps: tuple[tuple[float, ...], ...]


def walk(chain: PhaseType) -> Walk:
    """Tabulate the exit rates and cumulative jump probabilities used to sample a chain."""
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
