"""The exponential distribution."""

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
)
from spn.core.distributions.random import Source
from spn.core.immutable import immutable
from spn.kernels import Sampler


@immutable(kw_only=True, enforced=True)
class Exponential(Distribution):
    """P(X > x) = exp(-rate * x). Draw: standard_exponential() / rate."""

    rate: float
    family: ClassVar[str] = "exp"

    def __post_init__(self) -> None:
        assign(self, rate=positive("rate", self.rate))

    def mean(self) -> float:
        return 1 / self.rate

    def variance(self) -> float:
        return 1 / self.rate / self.rate

    def cdf(self, x: Floats | float) -> Floats:
        return np.asarray(-np.expm1(-self.rate * clip_times(x)))

    def survival(self, x: Floats | float) -> Floats:
        return np.asarray(np.exp(-self.rate * clip_times(x)))

    def quantile(self, p: Floats | float) -> Floats:
        with np.errstate(divide="ignore"):
            return np.asarray(np.abs(np.log1p(-np.asarray(p, dtype=float))) / self.rate)

    def draw(self, rng: Source) -> float:
        return rng.standard_exponential() / self.rate

    def phase_type(self) -> PhaseType:
        return PhaseType(alpha=(1.0,), generator=((-self.rate,),))

    def encoded(self) -> Encoding:
        return Sampler.EXPONENTIAL, (self.rate,)

    def spelling(self, style: Style) -> str:
        return format_call("exp", style, ("rate", self.rate, Role.RATE))


def _from_rate(arguments: Arguments) -> Exponential:
    if (rate := scalar(arguments, "rate")) == 0:
        raise ValueError(
            "rate must be positive, not 0; to switch a transition off, give it a positive rate "
            "and a guard, as in `~ exp(rate = if(r > 0/s, r, 1/s)) when r > 0/s`"
        )
    return Exponential(rate=positive("rate", rate))


FAMILY = Family(
    name="exp",
    distribution=Exponential,
    summary="exponential: no memory",
    forms=(
        Form(
            parameters=(Parameter(name="mean", role=Role.WORK),),
            build=lambda given: Exponential(rate=1 / positive("mean", scalar(given, "mean"))),
        ),
        Form(
            parameters=(Parameter(name="rate", role=Role.RATE),),
            build=_from_rate,
        ),
    ),
)
