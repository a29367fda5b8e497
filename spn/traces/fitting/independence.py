"""Tests for serial dependence, and block resampling of dependent data."""

import math

import numpy as np
lazy from scipy.special import bdtrc, chdtrc

from spn.core.arrays import Floats, Ints
from spn.core.immutable import immutable

LAGS = 10
MIN_SAMPLE_SIZE = 20
MIN_CORRELATION = 0.1  # autocorrelation below which dependence hardly matters
SIGNIFICANCE = 1e-3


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

    def warning(self) -> str:
        """Describe the consequences of the dependence, or return "" if none was detected."""
        if not self.doubtful:
            return ""
        lag = max(range(len(self.correlations)), key=lambda i: abs(self.correlations[i]))
        message = (
            f"consecutive durations are correlated (autocorrelation {self.correlations[0]:.2f}"
        )
        if lag:
            message += f", {self.correlations[lag]:.2f} at lag {lag + 1}"
        effect = f"they are equivalent to {self.effective:.4g} independent ones"
        if self.effective < 0.95 * self.n:
            effect += (
                f": standard errors are {math.sqrt(self.n / self.effective):.2g} times as large, "
                "p-values too small"
            )
        return (
            f"{message}; Ljung-Box p {_format_p_value(self.p_value)}); {effect}; a model draws "
            "them "
            "independently"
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


def _format_p_value(p: float) -> str:
    return f"{p:.2g}" if p >= 1e-10 else "below 1e-10"
