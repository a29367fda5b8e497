"""The lognormal distribution."""

import math
from statistics import NormalDist
from typing import ClassVar

import numpy as np
lazy from scipy.special import ndtri

from spn.core.arrays import Floats
from spn.core.distributions.base import Distribution, Encoding, Style, clip_times
from spn.core.distributions.family import (
    Arguments,
    Family,
    Form,
    Parameter,
    Role,
    assign,
    finite,
    format_call,
    positive,
    scalar,
    spread,
)
from spn.core.distributions.percentiles import Shapes
from spn.core.distributions.random import Source
from spn.core.immutable import immutable
from spn.kernels import Sampler, apply_erfc

MAX_SIGMA = 18.0  # beyond it the mean overflows


@immutable(kw_only=True, enforced=True)
class Lognormal(Distribution):
    """Distribution of exp(mu + sigma * Z) in base units, where Z is standard normal."""

    mu: float
    sigma: float
    family: ClassVar[str] = "lognormal"

    def __post_init__(self) -> None:
        mu = finite("mu", self.mu)
        sigma = spread("sigma", self.sigma)
        if abs(mu) > 600 or sigma > MAX_SIGMA:
            raise ValueError(
                f"lognormal(mu={mu:g}, sigma={sigma:g}) overflows; mu is "
                f"ln(median), sigma at most {MAX_SIGMA:g}"
            )
        assign(self, mu=mu, sigma=sigma)

    def mean(self) -> float:
        return _exp(self.mu + self.sigma**2 / 2)

    def variance(self) -> float:
        return math.expm1(self.sigma**2) * _exp(2 * self.mu + self.sigma**2)

    def cdf(self, x: Floats | float) -> Floats:
        with np.errstate(divide="ignore"):
            return np.asarray(_normal_cdf((np.log(clip_times(x)) - self.mu) / self.sigma))

    def survival(self, x: Floats | float) -> Floats:
        with np.errstate(divide="ignore"):
            return np.asarray(_normal_cdf((self.mu - np.log(clip_times(x))) / self.sigma))

    def quantile(self, p: Floats | float) -> Floats:
        return np.exp(self.mu + self.sigma * np.asarray(_normal_quantile(p)))

    def draw(self, rng: Source) -> float:
        return math.exp(self.mu + self.sigma * rng.standard_normal())

    def encoded(self) -> Encoding:
        return Sampler.LOGNORMAL, (self.mu, self.sigma)

    def spelling(self, style: Style) -> str:
        if not math.isfinite(self.variance()):
            return format_call(
                "lognormal", style, ("mu", self.mu, Role.LOG), ("sigma", self.sigma, Role.NUMBER)
            )
        return format_call(
            "lognormal",
            style,
            ("mean", self.mean(), Role.WORK),
            ("cv", math.sqrt(math.expm1(self.sigma**2)), Role.NUMBER),
        )


# Importing scipy.special would take a quarter of the time of a small exact solution.
def _normal_cdf(z: Floats) -> Floats:
    values = np.ravel(z * -math.sqrt(0.5))
    apply_erfc(values)
    return values.reshape(np.shape(z)) / 2


def _normal_quantile(p: Floats | float) -> Floats:
    if np.size(p) > 100:
        return np.asarray(ndtri(p))
    inverse = NormalDist().inv_cdf
    ends = {0: -math.inf, 1: math.inf}
    values = [inverse(x) if 0 < x < 1 else ends.get(x, math.nan) for x in np.ravel(p).tolist()]
    return np.reshape(values, np.shape(p))


def _exp(x: float) -> float:
    return math.exp(x) if x < 709 else math.inf


def _by_moments(arguments: Arguments) -> Lognormal:
    mean = positive("mean", scalar(arguments, "mean"))
    cv = spread("cv", scalar(arguments, "cv"))
    square = math.log1p(cv * cv)
    return Lognormal(mu=math.log(mean) - square / 2, sigma=math.sqrt(square))


FAMILY = Family(
    name="lognormal",
    distribution=Lognormal,
    summary="exponential of a normal, by its own mean and coefficient of variation or by mu and "
    "sigma of the logarithm",
    shapes=Shapes(lambda sigma, scale: Lognormal(mu=math.log(scale), sigma=sigma), MAX_SIGMA),
    forms=(
        Form(
            parameters=(Parameter(name="mean", role=Role.WORK), Parameter(name="cv")),
            build=_by_moments,
        ),
        Form(
            parameters=(Parameter(name="mu", role=Role.LOG), Parameter(name="sigma")),
            build=lambda given: Lognormal(
                mu=finite("mu", scalar(given, "mu")), sigma=spread("sigma", scalar(given, "sigma"))
            ),
        ),
    ),
)
