"""Maximum-likelihood estimators for families with bounded or truncated support.

The uniform and Pareto estimates have closed forms. The triangular endpoints are found by
Nelder-Mead search; for fixed endpoints the mode is an observation (Oliver, American Statistician
26 (1972) 35; Kotz and van Dorp, Beyond Beta (2004), section 1.4). The four-parameter beta
likelihood is unbounded, so the support is the sample range extended by range / (n - 1) on each
side, and the shapes are found by Newton's method.
"""

import math

import numpy as np
lazy from scipy.optimize import brentq, minimize
lazy from scipy.special import digamma, polygamma

from spn.core.arrays import Floats, sum_tails
from spn.core.distributions.beta import LEAST, Beta
from spn.core.distributions.normal import TruncatedNormal, normal_hazard
from spn.core.distributions.pareto import Pareto
from spn.core.distributions.triangular import Triangular
from spn.core.distributions.uniform import Uniform
from spn.traces.fitting.binning import Groups, bin_durations
from spn.traces.fitting.errors import FitError

GROUPS = 2000
MAX_SHAPE = 1e6  # of a beta distribution


def uniform(x: Floats) -> Uniform:
    """Fit a uniform distribution by maximum likelihood: the range of the sample."""
    _require_variation(x)
    return Uniform(low=float(x.min()), high=float(x.max()))


def pareto(x: Floats) -> Pareto:
    """Fit a Pareto distribution by maximum likelihood."""
    _require_variation(x)
    scale = float(x.min())
    return Pareto(alpha=1 / float(np.log(x / scale).mean()), scale=scale)


def normal(x: Floats) -> TruncatedNormal:
    """Fit a normal distribution truncated at 0, whose first two moments are sufficient."""
    _require_variation(x)
    return truncated_normal_from_moments(float(x.mean()), float(x.std()))


def truncated_normal_from_moments(mean: float, sd: float) -> TruncatedNormal:
    """Find the normal distribution with these moments after truncation at 0 (cv < 1)."""
    cv = sd / mean
    if cv < 0.1:  # truncation at ten standard deviations is below rounding error
        return TruncatedNormal(mu=mean, sigma=sd)
    low = -3.0
    high = 12.0
    if _cv_of(low) < cv:
        raise FitError(f"a normal distribution truncated at 0 varies less (cv {cv:.4g})")
    z = float(brentq(lambda t: _cv_of(t) - cv, low, high, xtol=1e-14))
    sigma = mean / (z + normal_hazard(-z))
    return TruncatedNormal(mu=z * sigma, sigma=sigma)


def _cv_of(z: float) -> float:
    """Return the coefficient of variation of N(z, 1) truncated at 0."""
    h = normal_hazard(-z)
    return math.sqrt(max(1 - h * (h + z), 0.0)) / (z + h)


def triangular(x: Floats, precision: float = 1e-7) -> Triangular:
    """Fit a triangular distribution to within ``precision`` in log-likelihood."""
    _require_variation(x)
    groups = bin_durations(x, GROUPS)
    first = float(groups.values[0])
    last = float(groups.values[-1])
    width = last - first

    def ends(theta: Floats) -> tuple[float, float]:
        below, above = np.exp(np.clip(theta, -40, 3)) * width
        return max(first - float(below), 0.0), last + float(above)

    def loss(theta: Floats) -> float:
        return -_mode(groups, *ends(theta))[1]

    # The optimiser compares infinite losses at infeasible endpoints.
    with np.errstate(invalid="ignore"):
        optimum = minimize(
            loss,
            np.array([math.log(0.05)] * 2),
            method="Nelder-Mead",
            options={"xatol": 100 * precision, "fatol": precision},
        )
    low, high = ends(optimum.x)
    return Triangular(low=low, mode=_mode(groups, low, high)[0], high=high)


def _mode(groups: Groups, low: float, high: float) -> tuple[float, float]:
    """Return the most likely mode for fixed endpoints, and its log-likelihood."""
    x = groups.values
    w = groups.weights
    count = np.cumsum(w)
    # An observation on an endpoint produces -inf and NaN.
    with np.errstate(divide="ignore", invalid="ignore", over="ignore"):
        left = np.log(x - low)
        right = np.log(high - x)
        falling = w * right
        down = sum_tails(falling) - falling
        score = np.cumsum(w * left) - count * left + down - (groups.n - count) * right
    score = np.where(np.isfinite(score), score, -np.inf)
    best = int(score.argmax())
    return float(x[best]), float(score[best]) + groups.n * math.log(2 / (high - low))


def beta(x: Floats) -> Beta:
    """Fit the shapes of a beta distribution on a slightly widened range of the sample."""
    _require_variation(x)
    low, high = _padded_support(float(x.min()), float(x.max()), len(x))
    y = (x - low) / (high - low)
    a, b = _beta_shapes(
        float(np.log(y).mean()), float(np.log1p(-y).mean()), float(y.mean()), float(y.var())
    )
    return Beta(alpha=a, beta=b, low=low, high=high)


def beta_of_moments(mean: float, sd: float, minimum: float, maximum: float, n: int) -> Beta:
    """Match the mean and standard deviation on the support that :func:`beta` uses."""
    low, high = _padded_support(minimum, maximum, n)
    centre = (mean - low) / (high - low)
    variance = (sd / (high - low)) ** 2
    common = centre * (1 - centre) / variance - 1
    if min(centre, 1 - centre) * common < LEAST:
        raise FitError("almost all its mass would be at the endpoints")
    return Beta(alpha=centre * common, beta=(1 - centre) * common, low=low, high=high)


def _padded_support(minimum: float, maximum: float, n: int) -> tuple[float, float]:
    gap = (maximum - minimum) / (n - 1)
    return max(0.0, minimum - gap), maximum + gap


def _beta_shapes(
    log_mean: float, log_rest: float, mean: float, variance: float
) -> tuple[float, float]:
    """Solve the beta likelihood equations by Newton's method from the moment estimates."""
    common = mean * (1 - mean) / variance - 1
    a = max(mean * common, LEAST)
    b = max((1 - mean) * common, LEAST)
    for _ in range(100):
        both = float(digamma(a + b))
        gap = np.array([float(digamma(a)) - both - log_mean, float(digamma(b)) - both - log_rest])
        t = float(polygamma(1, a + b))
        slope = np.array([[float(polygamma(1, a)) - t, -t], [-t, float(polygamma(1, b)) - t]])
        step = np.linalg.solve(slope, gap)
        scale = min(1.0, 0.5 / max(float(step[0] / a), float(step[1] / b), 1e-300))
        a = a - scale * float(step[0])
        b = b - scale * float(step[1])
        if max(abs(step[0]) / a, abs(step[1]) / b) < 1e-11:
            break
    if not (LEAST <= a <= MAX_SHAPE and LEAST <= b <= MAX_SHAPE):
        raise FitError(f"its shapes would be {a:.4g} and {b:.4g}")
    return a, b


def _require_variation(x: Floats) -> None:
    if len(x) < 2 or np.ptp(x) == 0:
        raise FitError("all durations are equal")
