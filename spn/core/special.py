"""The distributions behind confidence intervals.

SciPy has them too, but importing it takes longer than a simulation of a small net.
"""

import math
from functools import lru_cache
from itertools import count
from statistics import NormalDist

import numpy as np

from spn.core.arrays import Floats

# From here on, the expansion of Student's quantile has ten digits, and beats the rounding of lgamma.
MANY_DEGREES = 2000
TOLERANCE = 1e-14


def f_tail(ratio: float, numerator: float, denominator: float) -> float:
    """Return the probability that an F statistic with these degrees of freedom exceeds `ratio`."""
    odds = ratio * numerator / denominator
    if not 0 < odds < math.inf:
        return math.nan if math.isnan(odds) else float(odds <= 0)
    a = denominator / 2
    b = numerator / 2
    x = 1 / (1 + odds)
    y = odds / (1 + odds)
    front = math.exp(a * math.log(x) + b * math.log(y) - _log_beta(a, b))
    if x < (a + 1) / (a + b + 2):
        return front * _beta_fraction(a, b, x) / a
    return 1 - front * _beta_fraction(b, a, y) / b


def _log_beta(a: float, b: float) -> float:
    return math.lgamma(a) + math.lgamma(b) - math.lgamma(a + b)


def _beta_fraction(a: float, b: float, x: float) -> float:
    """Evaluate the continued fraction of the incomplete beta function (DLMF 8.17.22), by Lentz."""
    upper = 1.0
    value = lower = 1 / (1 - (a + b) * x / (a + 1))
    for m in count(1):
        even = m * (b - m) * x / ((a + 2 * m - 1) * (a + 2 * m))
        odd = -(a + m) * (a + b + m) * x / ((a + 2 * m) * (a + 2 * m + 1))
        for term in (even, odd):
            lower = 1 / (1 + term * lower)
            upper = 1 + term / upper
            value *= upper * lower
        if not abs(upper * lower - 1) > TOLERANCE:
            break
    return value


@lru_cache(maxsize=1024)
def student(confidence: float, freedom: float) -> float:
    """Return the two-sided Student-t quantile. The degrees of freedom need not be whole."""
    if not (freedom > 0 and 0 <= confidence <= 1):
        return math.nan
    if confidence in (0, 1):
        return math.inf if confidence else 0.0
    risk = 1 - float(confidence)
    n = float(freedom)
    t = z = -NormalDist().inv_cdf(risk / 2)
    if n >= MANY_DEGREES:  # Abramowitz and Stegun, 26.7.5
        first = (z**3 + z) / 4
        second = (5 * z**5 + 16 * z**3 + 3 * z) / 96
        third = (3 * z**7 + 19 * z**5 + 17 * z**3 - 15 * z) / 384
        return z + (first + (second + third / n) / n) / n
    # The logarithm of the tail is concave in that of t, so Newton's method converges from any start.
    while True:
        tail = f_tail(t * t, 1, n)
        log_density = -(n + 1) / 2 * math.log1p(t * t / n) - _log_beta(n / 2, 0.5) - math.log(n) / 2
        step = math.log(tail / risk) * tail / (2 * t * math.exp(log_density))
        t *= math.exp(step)
        if abs(step) < math.sqrt(TOLERANCE):
            return t


def binomial_cdf(n: int, p: float) -> Floats:
    """Return the probability of at most 0, 1, ..., n successes in n trials."""
    k = np.arange(n + 1.0)
    if not 0 < p < 1:
        return np.where(k >= n * p, 1.0, 0.0)
    # Multiplying outwards from the mode cannot overflow.
    mode = min(n, int((n + 1) * p))
    ratios = (n - k[:-1]) / k[1:] * (p / (1 - p))
    below = np.cumprod(1 / ratios[:mode][::-1])[::-1]
    sums = np.cumsum(np.concatenate([below, [1.0], np.cumprod(ratios[mode:])]))
    return np.asarray(sums / sums[-1])
