"""The hypoexponential distribution."""

import math
from typing import ClassVar

from spn.core.arrays import Floats
from spn.core.distributions.base import Distribution, Encoding, PhaseType, Style, phases_in_series
from spn.core.distributions.deterministic import Deterministic
from spn.core.distributions.family import (
    Arguments,
    Family,
    Form,
    Parameter,
    Role,
    Shape,
    assign,
    format_call,
    positive,
    vector,
)
from spn.core.distributions.hyperexponential import positive_rates
from spn.core.distributions.inversion import invert_unbounded
from spn.core.distributions.markovian import phase_type_cdf, phase_type_survival
from spn.core.distributions.random import Source
from spn.core.immutable import immutable
from spn.kernels import Sampler


@immutable(kw_only=True, enforced=True)
class HypoExponential(Distribution):
    """Sum of independent exponential stages with the given ``rates``."""

    rates: tuple[float, ...]
    family: ClassVar[str] = "hypoexp"

    def __post_init__(self) -> None:
        assign(self, rates=positive_rates(self.rates))

    def mean(self) -> float:
        return math.fsum(1 / r for r in self.rates)

    def variance(self) -> float:
        return math.fsum(1 / r / r for r in self.rates)

    def cdf(self, x: Floats | float) -> Floats:
        return phase_type_cdf(self.phase_type(), x)

    def survival(self, x: Floats | float) -> Floats:
        return phase_type_survival(self.phase_type(), x)

    def quantile(self, p: Floats | float) -> Floats:
        return invert_unbounded(self.cdf, p)

    def draw(self, rng: Source) -> float:
        total = 0.0
        for rate in self.rates:
            total += rng.standard_exponential() / rate
        return total

    def phase_type(self) -> PhaseType:
        return phases_in_series(self.rates, self.rates)

    def encoded(self) -> Encoding:
        return Sampler.HYPOEXPONENTIAL, self.rates

    def spelling(self, style: Style) -> str:
        return format_call("hypoexp", style, ("rates", self.rates, Role.RATE))


def _by_means(arguments: Arguments) -> Distribution:
    means = vector(arguments, "means")
    if means and not any(means):
        return Deterministic(value=means[0])
    return HypoExponential(rates=tuple(1 / positive("a mean", m) for m in means if m != 0))


FAMILY = Family(
    name="hypoexp",
    distribution=HypoExponential,
    summary="sum of exponential stages of different rates",
    forms=(
        Form(
            parameters=(Parameter(name="rates", role=Role.RATE, shape=Shape.LIST),),
            build=lambda given: HypoExponential(rates=positive_rates(vector(given, "rates"))),
        ),
        Form(
            parameters=(Parameter(name="means", role=Role.WORK, shape=Shape.LIST),), build=_by_means
        ),
    ),
)
