"""Maximum-likelihood estimators for standard families on positive samples.

The gamma shape solves the digamma equation by Newton's method (Minka 2002), and the Weibull shape
solves its monotone profile equation. The hyperexponential fit uses EM with squared extrapolation
(Varadhan and Roland 2008, doi:10.1111/j.1467-9469.2007.00585.x).
"""

import math
from collections.abc import Callable

import numpy as np
lazy from scipy.special import digamma, polygamma

from spn.core import budget
from spn.core.arrays import ArrayFunction, Floats
from spn.core.distributions.base import Distribution
from spn.core.distributions.deterministic import Deterministic
from spn.core.distributions.empirical import Empirical
from spn.core.distributions.erlang import Erlang
from spn.core.distributions.exponential import Exponential
from spn.core.distributions.gamma import Gamma
from spn.core.distributions.hyperexponential import HyperExponential, balanced
from spn.core.distributions.lognormal import Lognormal
from spn.core.distributions.weibull import Weibull
from spn.core.expr.nodes import exact
from spn.traces.fitting.density import log_density
from spn.traces.fitting.errors import FitError

FitFunction = Callable[[Floats], Distribution]

MAX_SHAPE = 1e12
MAX_STAGES = 10_000  # higher Erlang orders are not useful as models
EM_CYCLES = 300
MAX_EXTRAPOLATION = 3.0  # largest change of a log-rate
EM_TOLERANCE = 1e-10  # relative gain of the log-likelihood


def exponential(x: Floats) -> Exponential:
    """Fit an exponential distribution by maximum likelihood."""
    return Exponential(rate=1 / float(x.mean()))


def gamma(x: Floats, weights: Floats | None = None) -> Gamma:
    """Fit a gamma distribution by weighted maximum likelihood."""
    mean = float(np.average(x, weights=weights))
    shape = _gamma_shape(_log_gap(x, mean, weights))
    return Gamma(shape=shape, scale=mean / shape)


def erlang(x: Floats) -> Erlang:
    """Choose the more likely of the two integer shapes adjacent to the gamma estimate."""
    mean = float(x.mean())
    shape = _gamma_shape(_log_gap(x, mean))
    if shape > MAX_STAGES:
        raise FitError(f"it would take {shape:.4g} stages")
    candidates = [Erlang(k=k, rate=k / mean) for k in {max(1, math.floor(shape)), math.ceil(shape)}]
    return max(candidates, key=lambda distribution: float(log_density(distribution, x).sum()))


def lognormal(x: Floats, weights: Floats | None = None) -> Lognormal:
    """Fit the mean and standard deviation (ddof=0) of the logarithms."""
    log = np.log(x)
    mu = float(np.average(log, weights=weights))
    sigma = math.sqrt(float(np.average((log - mu) ** 2, weights=weights)))
    if sigma == 0:
        raise FitError("all durations are equal")
    return Lognormal(mu=mu, sigma=sigma)


def weibull(x: Floats, weights: Floats | None = None) -> Weibull:
    """Fit a Weibull distribution by weighted maximum likelihood."""
    log = np.log(x)
    top = float(log.max())
    relative = log - top
    centre = float(np.average(relative, weights=weights))
    spread = math.sqrt(float(np.average((relative - centre) ** 2, weights=weights)))
    if spread < 1e-7:  # the moments would have no significant digits
        raise FitError("all durations are equal, to rounding")
    shape = _increasing_root(
        lambda c: _weibull_equation(c, relative, centre, weights), start=1.28 / spread
    )
    power = float(np.average(_power(shape, relative), weights=weights))
    return Weibull(shape=shape, scale=math.exp(top + math.log(power) / shape))


def hyperexponential(x: Floats) -> HyperExponential:
    """Fit two branches by EM, starting from a moment match. Requires cv > 1."""
    mean = float(x.mean())
    cv = compute_cv(x)
    if cv <= 1:
        raise FitError(f"the durations vary less than an exponential (cv {cv:.4g})")
    start = balanced(1.0, max(cv, 1.05))
    theta = np.array([start.probs[0], *np.log(start.rates)])
    theta = _squarem(
        lambda t: _em_step(t, x / mean), theta, lambda t: _mixture_likelihood(t, x / mean)
    )
    p = float(theta[0])
    fast = math.exp(theta[1])
    slow = math.exp(theta[2])
    return HyperExponential(probs=(p, 1 - p), rates=(fast / mean, slow / mean))


def deterministic(x: Floats) -> Deterministic:
    """Return a point mass at the mean, without rounding error if all values are equal."""
    return Deterministic(value=exact(float(x[0]) if np.ptp(x) == 0 else float(x.mean())))


def empirical(x: Floats) -> Empirical:
    """Return the empirical distribution, with repeated values merged into weights."""
    values, counts = np.unique(x, return_counts=True)
    return Empirical(
        values=tuple(exact(v) for v in values.tolist()), weights=tuple(map(float, counts))
    )


# family -> (estimator, number of parameters)
ESTIMATORS: dict[str, tuple[FitFunction, int]] = {
    "exp": (exponential, 1),
    "erlang": (erlang, 2),
    "gamma": (gamma, 2),
    "lognormal": (lognormal, 2),
    "weibull": (weibull, 2),
    "hyperexp": (hyperexponential, 3),
}
DISCRETE: dict[str, FitFunction] = {
    "det": deterministic,
    "empirical": empirical,
}


def _log_gap(x: Floats, mean: float, weights: Floats | None = None) -> float:
    """Compute ln(mean(x)) - mean(ln x) without cancellation for nearly equal values."""
    y = x / mean
    return -float(
        np.average(
            np.where(y > 0.5, np.log1p(np.maximum((x - mean) / mean, -0.5)), np.log(y)),
            weights=weights,
        )
    )


def _gamma_shape(gap: float) -> float:
    """Solve ln(k) - digamma(k) = gap for k."""
    if gap <= 0.5 / MAX_SHAPE:
        raise FitError("all durations are equal, to rounding")
    k = (3 - gap + math.sqrt((gap - 3) ** 2 + 24 * gap)) / (12 * gap)
    for _ in range(50):
        step = (math.log(k) - float(digamma(k)) - gap) / (1 / k - float(polygamma(1, k)))
        k = k - step if step < k else k / 2
        if abs(step) < 1e-12 * k:
            break
    return k


def _weibull_equation(
    shape: float, log: Floats, mean: float, weights: Floats | None
) -> tuple[float, float]:
    """Evaluate the profile equation and its derivative, given ln(x / max x) and its mean."""
    power = _power(shape, log) if weights is None else weights * _power(shape, log)
    total = float(power.sum())
    moment = float(power @ log)
    first = moment / total
    second = float(power @ (log * log)) / total - first * first
    return first - 1 / shape - mean, max(second, 0.0) + 1 / shape**2


def _power(shape: float, log: Floats) -> Floats:
    """Compute exp(shape * log) for log <= 0, avoiding slow subnormal numbers."""
    return np.exp(np.maximum(shape * log, -700.0))


def _increasing_root(f: Callable[[float], tuple[float, float]], start: float) -> float:
    """Find the positive root of an increasing function by bracketed Newton iteration."""
    low = 0.0
    high = math.inf
    x = start
    for _ in range(200):
        value, slope = f(x)
        low, high = (x, high) if value < 0 else (low, x)
        new = x - value / slope
        if not low < new < high:
            new = (low + high) / 2 if high < math.inf else 2 * x
        if abs(new - x) <= 1e-13 * x:
            return new
        x = new
    return x


def _em_step(theta: Floats, x: Floats) -> Floats:
    """Apply one EM step to (first branch probability, log-rates)."""
    p = theta[0]
    rates = np.exp(theta[1:])
    first = p * rates[0] * np.exp(-rates[0] * x)
    second = (1 - p) * rates[1] * np.exp(-rates[1] * x)
    share = first / np.maximum(first + second, 1e-300)
    counts = np.array([share.sum(), len(x) - share.sum()])
    work = np.array([share @ x, x.sum() - share @ x])
    # An empty branch gives a non-finite rate, which the likelihood rejects.
    with np.errstate(all="ignore"):
        return np.array([counts[0] / len(x), *np.log(counts / work)])


def _mixture_likelihood(theta: Floats, x: Floats) -> float:
    p = float(theta[0])
    rates = np.exp(theta[1:])
    if not 0 < p < 1 or not np.all(np.isfinite(rates)):
        return -math.inf
    density = p * rates[0] * np.exp(-rates[0] * x) + (1 - p) * rates[1] * np.exp(-rates[1] * x)
    return float(np.log(np.maximum(density, 1e-300)).sum())


def _squarem(step: ArrayFunction, theta: Floats, gain: Callable[[Floats], float]) -> Floats:
    """Iterate with squared extrapolation, using plain steps when ``gain`` would decrease."""
    best = gain(theta)
    for _ in range(EM_CYCLES):
        budget.check()
        once = step(theta)
        twice = step(once)
        change = once - theta
        curvature = (twice - once) - (once - theta)
        length = float(
            np.sqrt(change @ change) / max(float(np.sqrt(curvature @ curvature)), 1e-300)
        )
        extrapolated = theta + 2 * length * change + length**2 * curvature
        admissible = (
            0 < extrapolated[0] < 1
            and np.abs(extrapolated[1:] - theta[1:]).max() < MAX_EXTRAPOLATION
        )
        candidate = step(extrapolated) if admissible else twice
        value = gain(candidate)
        if not value >= best:
            candidate = twice
            value = gain(twice)
        if not value >= best - abs(best) * EM_TOLERANCE:
            break
        theta = candidate
        before = best
        best = value
        if abs(best - before) <= EM_TOLERANCE * max(1.0, abs(best)):
            break
    return theta


def compute_cv(x: Floats) -> float:
    """Return the coefficient of variation of a sample."""
    return float(x.std() / x.mean())
