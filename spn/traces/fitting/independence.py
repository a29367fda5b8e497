"""Whether consecutive durations depend on each other, and what that does to what is said of their
distribution.
"""

from __future__ import annotations

import math
from dataclasses import dataclass

import numpy as np

from spn.core.distributions.base import Floats
from spn.traces.fitting.arrays import Ints

LAGS = 10
LEAST = 20  # durations
CORRELATED = 0.1  # autocorrelation below which dependence hardly matters
IMPROBABLE = 1e-3


@dataclass(frozen=True, slots=True, kw_only=True)
class Independence:
    """``correlations`` of the ranks at lags 1, 2, …; ``ljung_box`` their statistic and ``p_value``
    its probability under independence; ``effective``: the number of independent durations whose
    mean would be known as well.
    """

    correlations: tuple[float, ...]
    ljung_box: float
    p_value: float
    effective: float
    n: int

    @property
    def doubtful(self) -> bool:
        """Dependence that is beyond chance and large enough to matter."""
        return self.p_value < IMPROBABLE and max(abs(c) for c in self.correlations) > CORRELATED

    def warning(self) -> str:
        """What it means for a user, or "" where nothing speaks against independence."""
        if not self.doubtful:
            return ""
        lag = max(range(len(self.correlations)), key=lambda i: abs(self.correlations[i]))
        told = f"consecutive durations are correlated (rank correlation {self.correlations[0]:.2f}"
        if lag:
            told += f", {self.correlations[lag]:.2f} at lag {lag + 1}"
        effect = f"they tell as much as {self.effective:.4g} independent ones"
        if self.effective < 0.95 * self.n:
            effect += (
                f": standard errors are {math.sqrt(self.n / self.effective):.2g} times as large, "
                "p-values too small"
            )
        return (
            f"{told}; Ljung-Box p {_small(self.p_value)}); {effect}; a model draws them "
            "independently"
        )


def independence(x: Floats, lags: int = LAGS) -> Independence | None:
    """The test of Ljung and Box (Biometrika 65 (1978) 297) on ranks, which heavy tails do not
    disturb; ties share their mean rank.

    ``effective`` = n / (1 + 2 times the sum of the correlations up to the first one that is not
    positive) (Geyer, Statist. Sci. 7 (1992) 473, in its simplest form), at most n. None for fewer
    than :data:`LEAST` durations, or where all are equal.
    """
    n = len(x)
    lags = min(lags, n // 4)
    if n < LEAST or np.ptp(x) == 0:
        return None
    from scipy.special import chdtrc

    _, index, counts = np.unique(x, return_inverse=True, return_counts=True)
    ranks = (np.cumsum(counts) - (counts - 1) / 2)[index]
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


def length_of_blocks(rho: float, n: int) -> int:
    """Consecutive values to be drawn together in a circular block bootstrap of ``n``, for an
    autoregression of order one of correlation ``rho`` at lag 1: (6 (rho / (1 - rho^2))^2 n)^(1/3),
    from 2 to n / 4 (Politis and White, Econometric Reviews 23 (2004) 53). A negative correlation
    makes means more certain, which is not relied upon: 1.
    """
    if rho <= 0 or n < 8:
        return 1
    rho = min(rho, 0.99)
    return max(2, min(math.ceil(math.cbrt(6 * (rho / (1 - rho * rho)) ** 2 * n)), n // 4))


def in_blocks(n: int, block: int, rng: np.random.Generator) -> Ints:
    """``n`` indices below ``n``, drawn in circular blocks of ``block`` consecutive ones (Politis
    and Romano 1992).
    """
    if block == 1 or n == 0:
        return np.asarray(rng.integers(0, max(n, 1), n))
    starts = rng.integers(0, n, math.ceil(n / block))
    return np.asarray((starts[:, None] + np.arange(block)).ravel()[:n] % n)


def _small(p: float) -> str:
    return f"{p:.2g}" if p >= 1e-10 else "below 1e-10"
