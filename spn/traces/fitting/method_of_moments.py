"""Estimation by matching the mean, variance and, for three parameters, skewness.

Sample moments use the divisor n. The method is an alternative to maximum likelihood for rounded
or trimmed data, and for comparison with other tools.

Most families have closed forms. SciPy fits the shifted Weibull distribution, which has none. With a
location of 0, SciPy's Weibull fit matches the skewness instead of the mean, so it is not used then.
"""

import math
from collections.abc import Callable

lazy from scipy.stats import weibull_min

from spn.core.arrays import Floats
from spn.core.distributions.base import Distribution
from spn.core.distributions.exponential import Exponential
from spn.core.distributions.factory import build_distribution
from spn.core.distributions.families import FAMILIES
from spn.core.distributions.gamma import Gamma
from spn.core.distributions.lognormal import Lognormal
from spn.core.distributions.pareto import Pareto
from spn.core.distributions.shifted import Shifted
from spn.core.distributions.triangular import Triangular
from spn.core.distributions.uniform import Uniform
from spn.core.distributions.weibull import Weibull
from spn.core.expr.nodes import exact
from spn.core.immutable import immutable
from spn.traces.fitting.bounded import beta_of_moments, truncated_normal_from_moments
from spn.traces.fitting.errors import FitError
from spn.traces.fitting.moments import match_moments


@immutable()
class Sample:
    """A sample of durations with its moments and range."""

    mean: float
    sd: float
    skewness: float
    low: float
    high: float
    durations: Floats

    @property
    def cv(self) -> float:
        """The coefficient of variation."""
        return self.sd / self.mean


def by_moments(family: str, x: Floats) -> Distribution:
    """Match the sample moments. Raise FitError if infeasible, or KeyError if unsupported."""
    sd = float(x.std())
    if sd == 0:
        raise FitError("all durations are equal")
    mean = float(x.mean())
    skewness = float((((x - mean) / sd) ** 3).mean())
    return MOMENTS[family](Sample(mean, sd, skewness, float(x.min()), float(x.max()), x))


def _from_mean_and_cv(family: str) -> Callable[[Sample], Distribution]:
    """Create an estimator for a family that is parameterised by mean and cv."""
    return lambda s: build_distribution(
        FAMILIES[family], {"mean": exact(s.mean), "cv": exact(s.cv)}
    )


def _erlang(s: Sample) -> Distribution:
    k = max(1, round(1 / s.cv**2))
    return build_distribution(FAMILIES["erlang"], {"k": exact(k), "mean": exact(s.mean)})


def _uniform(s: Sample) -> Distribution:
    half = math.sqrt(3) * s.sd
    if half > s.mean:
        raise FitError(f"a uniform distribution from 0 on varies less (cv {s.cv:.4g})")
    return Uniform(low=s.mean - half, high=s.mean + half)


def _triangular(s: Sample) -> Distribution:
    """Match three moments.

    Relative to the mean, the endpoints and mode are the roots of u^3 - 6 sd^2 u - 10 sd^3 skewness.
    """
    limit = 2 * math.sqrt(2) / 5
    if abs(s.skewness) > limit:
        raise FitError(
            f"a triangular distribution has a skewness of at most {limit:.4g} (here "
            f"{s.skewness:.4g})"
        )
    angle = math.acos(max(-1.0, min(1.0, s.skewness / limit))) / 3
    low, mode, high = sorted(
        s.mean + math.sqrt(8) * s.sd * math.cos(angle - 2 * math.pi * k / 3) for k in range(3)
    )
    if low < 0:
        raise FitError("its low end would be negative")
    return Triangular(low=low, mode=mode, high=high)


def _pareto(s: Sample) -> Distribution:
    alpha = 1 + math.sqrt(1 + 1 / s.cv**2)
    return Pareto(alpha=alpha, scale=s.mean * (alpha - 1) / alpha)


def _two_erlangs(s: Sample) -> Distribution:
    return match_moments(s.mean, s.cv)


def _shift_to_mean(s: Sample, tail: Distribution) -> Distribution:
    """Shift ``tail`` so that it has the sample mean."""
    floor = s.mean - tail.mean()
    if floor < 0:
        raise FitError("the floor would be negative")
    if floor > s.low:
        raise FitError(f"the floor, {floor:.4g} s, would be above the least duration")
    return Shifted(distribution=tail, by=exact(floor))


def _shifted_exponential(s: Sample) -> Distribution:
    return _shift_to_mean(s, Exponential(rate=1 / s.sd))


def _shifted_gamma(s: Sample) -> Distribution:
    _require_right_skew(s)
    shape = 4 / s.skewness**2
    return _shift_to_mean(s, Gamma(shape=shape, scale=s.sd / math.sqrt(shape)))


def _shifted_lognormal(s: Sample) -> Distribution:
    """With w = exp(sigma^2), the skewness is (w + 2) sqrt(w - 1): a cubic in sqrt(w - 1)."""
    _require_right_skew(s)
    half = s.skewness / 2
    root = math.asinh(half) / 3  # u^3 + 3 u = skewness, u = 2 sinh(asinh(skewness / 2) / 3)
    w = 1 + (2 * math.sinh(root)) ** 2
    mu = math.log(s.sd) - math.log(w * (w - 1)) / 2
    return _shift_to_mean(s, Lognormal(mu=mu, sigma=math.sqrt(math.log(w))))


def _shifted_weibull(s: Sample) -> Distribution:
    try:
        shape, _, scale = weibull_min.fit(s.durations, method="MM")
    except ValueError:
        raise FitError(f"no Weibull distribution has the skewness {s.skewness:.4g}") from None
    return _shift_to_mean(s, Weibull(shape=float(shape), scale=float(scale)))


def _require_right_skew(s: Sample) -> None:
    if s.skewness <= 0:
        raise FitError(f"the tail must be to the right (skewness {s.skewness:.4g})")


MOMENTS: dict[str, Callable[[Sample], Distribution]] = {
    "exp": lambda s: Exponential(rate=1 / s.mean),
    "erlang": _erlang,
    "gamma": _from_mean_and_cv("gamma"),
    "lognormal": _from_mean_and_cv("lognormal"),
    "weibull": _from_mean_and_cv("weibull"),
    "hyperexp": _from_mean_and_cv("hyperexp"),
    "normal": lambda s: truncated_normal_from_moments(s.mean, s.sd),
    "uniform": _uniform,
    "triangular": _triangular,
    "beta": lambda s: beta_of_moments(s.mean, s.sd, s.low, s.high, len(s.durations)),
    "pareto": _pareto,
    "hyper_erlang": _two_erlangs,
    "shifted_exp": _shifted_exponential,
    "shifted_gamma": _shifted_gamma,
    "shifted_lognormal": _shifted_lognormal,
    "shifted_weibull": _shifted_weibull,
}
