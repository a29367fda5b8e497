"""Distribution functions, moments and sampling tables of phase-type distributions."""

import math
from abc import abstractmethod
from functools import lru_cache

import numpy as np
lazy from scipy.linalg import expm
lazy from scipy.special import gammaln

from spn.core import budget
from spn.core.arrays import Floats, sum_tails
from spn.core.distributions.base import Distribution, PhaseType, to_floats
from spn.core.distributions.inversion import invert_unbounded
from spn.core.immutable import immutable

BLOCK = 1 << 20  # matrix entries processed per batch
# Times that need more uniformisation steps than this use the matrix exponential.
MAX_STEPS = 4_096
# An exit rate below this fraction of the total rate is treated as rounding error.
EXIT_ROUNDING = 1e-12


def phase_type_cdf(chain: PhaseType, x: Floats | float) -> Floats:
    """P(absorbed by x), elementwise."""
    return np.asarray(_evaluate(chain, x)[0])


def phase_type_survival(chain: PhaseType, x: Floats | float) -> Floats:
    """Return P(not absorbed by x), summing only positive terms for accuracy in the tail."""
    return np.asarray(np.where(np.asarray(x) <= 0, 1.0, _evaluate(chain, x)[1]))


def _evaluate(chain: PhaseType, x: Floats | float) -> Floats:
    """Return the distribution function and the survival function, shape (2, *x.shape)."""
    flat = np.maximum(np.ravel(to_floats(x)), 0.0)
    is_early = _steps(_max_rate(chain) * flat) <= MAX_STEPS
    probabilities = np.empty((2, len(flat)))
    for part, evaluate in ((is_early, _uniformise), (~is_early, _exponentiate)):
        if part.any():
            probabilities[:, part] = evaluate(chain, flat[part])
    return np.clip(probabilities, 0.0, 1.0).reshape(2, *np.shape(x))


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
    absorption, left = _table(chain, x)
    # The probabilities of being absorbed and not absorbed after k jumps.
    outcomes = np.array([np.append(0.0, np.cumsum(absorption[:-1])), sum_tails(absorption) + left])
    mean = _max_rate(chain) * x
    with np.errstate(divide="ignore"):
        log_mean = np.maximum(np.log(mean), -1e300)
    # Early times need few jumps, so the times are grouped by the number that they need.
    sizes = np.minimum(2 ** np.ceil(np.log2(_steps(mean))), len(absorption)).astype(int)
    sums = np.empty((2, len(x)))
    for size in np.unique(sizes).tolist():
        k = np.arange(size)[:, None]
        group = np.flatnonzero(sizes == size)
        for part in np.array_split(group, 1 + len(group) * size // BLOCK):
            budget.check()
            logs = k * log_mean[part] - gammaln(k + 1.0)
            sums[:, part] = outcomes[:, :size] @ np.exp(logs - logs.max(axis=0))
    return np.asarray(sums / sums.sum(axis=0))


# --- by the matrix exponential --------------------------------------------------------------------


@lru_cache(maxsize=256)
def _transition_matrix(chain: PhaseType, seconds: float) -> Floats:
    return np.maximum(expm(np.array(chain.generator) * seconds), 0.0)


def _exponentiate(chain: PhaseType, x: Floats) -> Floats:
    """Return the same as `_uniformise`, by advancing the phases for each binary digit of x."""
    # Far beyond any time scale of the chain, all is absorbed. The limit keeps the exponent finite.
    remaining = np.minimum(x, 1e18 / _max_rate(chain))
    phases = np.tile(chain.alpha, (len(x), 1))
    while (longest := np.nanmax(remaining, initial=0.0)) > 0:
        budget.check()
        seconds = math.ldexp(0.5, math.frexp(longest)[1])
        has_digit = remaining >= seconds
        phases[has_digit] = phases[has_digit] @ _transition_matrix(chain, seconds)
        remaining[has_digit] -= seconds
    survival = np.where(np.isnan(x), math.nan, phases.sum(axis=1))
    return np.array([1 - survival, survival])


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


@immutable(kw_only=True, enforced=True)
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
    totals = []
    jumps = []
    for i, row in enumerate(chain.generator):
        total = -row[i]
        sums = []
        running = 0.0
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
