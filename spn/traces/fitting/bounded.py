"""Maximum likelihood for the families of the language whose support has an end to be estimated, and
for the normal distribution cut at 0.

Uniform: the least and the largest duration. Pareto: the least, then the mean of the logarithms.
Triangular: given its ends the mode is one of the durations (Oliver, American Statistician 26 (1972)
35; Kotz and van Dorp, Beyond Beta (2004), section 1.4), the ends by simplex search. Beta: the
likelihood of four parameters has no maximum, so its ends lie outside the durations by range / (n -
1), the mean gap of a uniform sample, and its two shapes are by Newton's method on the two means of
logarithms.
"""

from __future__ import annotations

import math

import numpy as np

from spn.core.distributions.base import Floats
from spn.core.distributions.beta import LEAST, Beta
from spn.core.distributions.normal import TruncatedNormal
from spn.core.distributions.pareto import Pareto
from spn.core.distributions.triangular import Triangular
from spn.core.distributions.uniform import Uniform
from spn.traces.fitting.binning import Groups, grouped
from spn.traces.fitting.errors import Unfit

GROUPS = 2000
MAX_SHAPE = 1e6  # of a beta distribution


def uniform(x: Floats) -> Uniform:
    _varying(x)
    return Uniform(low=float(x.min()), high=float(x.max()))


def pareto(x: Floats) -> Pareto:
    _varying(x)
    scale = float(x.min())
    return Pareto(alpha=1 / float(np.log(x / scale).mean()), scale=scale)


def normal(x: Floats) -> TruncatedNormal:
    """Its two moments are sufficient: mean and deviation of the durations are those of the
    distribution after the cut.
    """
    _varying(x)
    return cut_normal(float(x.mean()), float(x.std()))


def cut_normal(mean: float, sd: float) -> TruncatedNormal:
    """The normal distribution whose mean and deviation after the cut at 0 are these (cv below 1,
    the exponential distribution's, its limit).
    """
    from scipy.optimize import brentq

    cv = sd / mean
    if cv < 0.1:  # cut ten deviations away: nothing is missing in double precision
        return TruncatedNormal(mu=mean, sigma=sd)
    low, high = -3.0, 12.0
    if _cv_of(low) < cv:
        raise Unfit(f"a normal distribution cut at 0 varies less (cv {cv:.4g})")
    z = float(brentq(lambda t: _cv_of(t) - cv, low, high, xtol=1e-14))
    sigma = mean / (z + _hazard(z))
    return TruncatedNormal(mu=z * sigma, sigma=sigma)


def _hazard(z: float) -> float:
    return math.exp(-z * z / 2) / math.sqrt(2 * math.pi) / (math.erfc(-z / math.sqrt(2)) / 2)


def _cv_of(z: float) -> float:
    """Of a normal distribution of mean z and deviation 1 cut at 0."""
    h = _hazard(z)
    return math.sqrt(max(1 - h * (h + z), 0.0)) / (z + h)


def triangular(x: Floats, precision: float = 1e-7) -> Triangular:
    """``precision``: of the log-likelihood."""
    from scipy.optimize import minimize

    _varying(x)
    groups = grouped(x, GROUPS)
    first, last = float(groups.values[0]), float(groups.values[-1])
    width = last - first

    def ends(theta: Floats) -> tuple[float, float]:
        below, above = np.exp(np.clip(theta, -40, 3)) * width
        return max(first - float(below), 0.0), last + float(above)

    def loss(theta: Floats) -> float:
        return -_mode(groups, *ends(theta))[1]

    # where no ends are possible, in the comparisons of the search
    with np.errstate(invalid="ignore"):
        found = minimize(
            loss,
            np.array([math.log(0.05)] * 2),
            method="Nelder-Mead",
            options={"xatol": 100 * precision, "fatol": precision},
        )
    low, high = ends(found.x)
    return Triangular(low=low, mode=_mode(groups, low, high)[0], high=high)


def _mode(groups: Groups, low: float, high: float) -> tuple[float, float]:
    """The best mode among the values, and its log-likelihood."""
    x, w = groups.values, groups.weights
    count = np.cumsum(w)
    # -inf at an end that is a value, and -inf less -inf
    with np.errstate(divide="ignore", invalid="ignore", over="ignore"):
        left, right = np.log(x - low), np.log(high - x)
        falling = w * right
        down = falling[::-1].cumsum()[::-1] - falling
        score = np.cumsum(w * left) - count * left + down - (groups.n - count) * right
    score = np.where(np.isfinite(score), score, -np.inf)
    best = int(score.argmax())
    return float(x[best]), float(score[best]) + groups.n * math.log(2 / (high - low))


def beta(x: Floats) -> Beta:
    _varying(x)
    low, high = _outside(float(x.min()), float(x.max()), len(x))
    y = (x - low) / (high - low)
    a, b = _beta_shapes(
        float(np.log(y).mean()), float(np.log1p(-y).mean()), float(y.mean()), float(y.var())
    )
    return Beta(alpha=a, beta=b, low=low, high=high)


def beta_of_moments(mean: float, sd: float, least: float, most: float, n: int) -> Beta:
    """The distribution with the same ends as :func:`beta` and this mean and deviation."""
    low, high = _outside(least, most, n)
    centre, variance = (mean - low) / (high - low), (sd / (high - low)) ** 2
    common = centre * (1 - centre) / variance - 1
    if min(centre, 1 - centre) * common < LEAST:
        raise Unfit("all but rounding would lie on its two ends")
    return Beta(alpha=centre * common, beta=(1 - centre) * common, low=low, high=high)


def _outside(least: float, most: float, n: int) -> tuple[float, float]:
    gap = (most - least) / (n - 1)
    return max(0.0, least - gap), most + gap


def _beta_shapes(
    log_mean: float, log_rest: float, mean: float, variance: float
) -> tuple[float, float]:
    """Newton's method for digamma(a) - digamma(a + b) = mean of ln y and its mirror image, from the
    moments.
    """
    from scipy.special import digamma, polygamma

    common = mean * (1 - mean) / variance - 1
    a, b = max(mean * common, LEAST), max((1 - mean) * common, LEAST)
    for _ in range(100):
        both = float(digamma(a + b))
        gap = np.array([float(digamma(a)) - both - log_mean, float(digamma(b)) - both - log_rest])
        t = float(polygamma(1, a + b))
        slope = np.array([[float(polygamma(1, a)) - t, -t], [-t, float(polygamma(1, b)) - t]])
        step = np.linalg.solve(slope, gap)
        scale = min(1.0, 0.5 / max(float(step[0] / a), float(step[1] / b), 1e-300))
        a, b = a - scale * float(step[0]), b - scale * float(step[1])
        if max(abs(step[0]) / a, abs(step[1]) / b) < 1e-11:
            break
    if not (LEAST <= a <= MAX_SHAPE and LEAST <= b <= MAX_SHAPE):
        raise Unfit(f"its shapes would be {a:.4g} and {b:.4g}")
    return a, b


def _varying(x: Floats) -> None:
    if len(x) < 2 or np.ptp(x) == 0:
        raise Unfit("all durations are equal")
