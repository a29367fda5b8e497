"""The Weibull distribution."""

import math
from typing import ClassVar

import numpy as np

from spn.core.arrays import Floats
from spn.core.distributions.base import Distribution, Encoding, PhaseType, Style, clip_times
from spn.core.distributions.family import (
    Arguments,
    Family,
    Form,
    Parameter,
    Role,
    assign,
    format_call,
    positive,
    scalar,
    spread,
)
from spn.core.distributions.inversion import bisect_root
from spn.core.distributions.percentiles import Shapes
from spn.core.distributions.random import Source
from spn.core.immutable import immutable
from spn.kernels import Sampler

LOW_CV = 1e-4
HIGH_CV = 1e4


@immutable(kw_only=True, enforced=True)
class Weibull(Distribution):
    """P(X > x) = exp(-(x/scale)^shape). Draw: scale * standard_exponential() ** (1/shape)."""

    shape: float
    scale: float
    family: ClassVar[str] = "weibull"

    def __post_init__(self) -> None:
        assign(self, shape=positive("shape", self.shape), scale=positive("scale", self.scale))

    def mean(self) -> float:
        return self.scale * _exp(math.lgamma(1 + 1 / self.shape))

    def variance(self) -> float:
        mean = self.mean()
        return mean * mean * _exp_minus_1(log_second_ratio(self.shape))

    @np.errstate(over="ignore")
    def cdf(self, x: Floats | float) -> Floats:
        return np.asarray(-np.expm1(-((clip_times(x) / self.scale) ** self.shape)))

    @np.errstate(over="ignore")
    def survival(self, x: Floats | float) -> Floats:
        return np.asarray(np.exp(-((clip_times(x) / self.scale) ** self.shape)))

    def quantile(self, p: Floats | float) -> Floats:
        with np.errstate(divide="ignore"):
            return np.asarray(
                self.scale * np.abs(np.log1p(-np.asarray(p, dtype=float))) ** (1 / self.shape)
            )

    def draw(self, rng: Source) -> float:
        return float(self.scale * rng.standard_exponential() ** (1 / self.shape))

    def phase_type(self) -> PhaseType | None:
        """Return the exponential representation if the shape is 1, else None."""
        return PhaseType(alpha=(1.0,), generator=((-1 / self.scale,),)) if self.shape == 1 else None

    def encoded(self) -> Encoding:
        return Sampler.WEIBULL, (self.shape, self.scale)

    def spelling(self, style: Style) -> str:
        return format_call(
            "weibull", style, ("shape", self.shape, Role.NUMBER), ("scale", self.scale, Role.WORK)
        )


def log_second_ratio(shape: float) -> float:
    """ln(E X^2 / (E X)^2) of a Weibull distribution."""
    return math.lgamma(1 + 2 / shape) - 2 * math.lgamma(1 + 1 / shape)


def _exp(x: float) -> float:
    return math.exp(x) if x < 709 else math.inf


def _exp_minus_1(x: float) -> float:
    return math.expm1(x) if x < 709 else math.inf


def _shape_of(cv: float) -> float:
    """Find the shape for a coefficient of variation by bisection on a log scale."""
    target = math.log1p(cv * cv)
    ends = math.log(0.02), math.log(1e6)
    return math.exp(bisect_root(lambda log: log_second_ratio(math.exp(log)) - target, *ends))


def _by_shape(arguments: Arguments) -> Weibull:
    distribution = Weibull(
        shape=positive("shape", scalar(arguments, "shape")),
        scale=positive("scale", scalar(arguments, "scale")),
    )
    if math.isinf(distribution.mean()):
        raise ValueError(f"shape {distribution.shape:g} is too small: the mean overflows")
    return distribution


def _by_moments(arguments: Arguments) -> Weibull:
    mean = positive("mean", scalar(arguments, "mean"))
    cv = spread("cv", scalar(arguments, "cv"))
    if not LOW_CV <= cv <= HIGH_CV:
        raise ValueError(
            f"weibull(mean=, cv=) takes cv from {LOW_CV:g} to {HIGH_CV:g}, not {cv:g}; give "
            "shape= and scale="
        )
    shape = _shape_of(cv)
    return Weibull(shape=shape, scale=mean / math.exp(math.lgamma(1 + 1 / shape)))


FAMILY = Family(
    name="weibull",
    distribution=Weibull,
    summary="P(X > x) = exp(-(x/scale)^shape)",
    shapes=Shapes(lambda power, scale: Weibull(shape=1 / power, scale=scale), 50),
    forms=(
        Form(
            parameters=(Parameter(name="shape"), Parameter(name="scale", role=Role.WORK)),
            build=_by_shape,
        ),
        Form(
            parameters=(Parameter(name="mean", role=Role.WORK), Parameter(name="cv")),
            build=_by_moments,
        ),
    ),
)
