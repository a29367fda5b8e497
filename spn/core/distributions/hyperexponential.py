"""The hyperexponential distribution: a mixture of exponentials."""

import math
from collections.abc import Sequence
from dataclasses import field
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
    Shape,
    assign,
    cumulative,
    format_argument,
    format_probabilities,
    positive,
    probabilities,
    scalar,
    spread,
    vector,
)
from spn.core.distributions.inversion import invert_unbounded
from spn.core.distributions.random import Source
from spn.core.expr.nodes import Exact
from spn.core.immutable import immutable
from spn.kernels import Sampler


@immutable(kw_only=True, enforced=True)
class HyperExponential(Distribution):
    """Mixture of exponentials that has rate ``rates[i]`` with probability ``probs[i]``."""

    probs: tuple[float, ...]
    rates: tuple[float, ...]
    sums: tuple[float, ...] = field(init=False, repr=False, compare=False)
    family: ClassVar[str] = "hyperexp"

    def __post_init__(self) -> None:
        probs = probabilities("probs", self.probs)
        rates = positive_rates(self.rates)
        if len(probs) != len(rates):
            raise ValueError(
                f"probs and rates must have the same length, got {len(probs)} and {len(rates)}"
            )
        assign(self, probs=probs, rates=rates, sums=cumulative(probs))

    def mean(self) -> float:
        return math.fsum(p / r for p, r in zip(self.probs, self.rates, strict=True))

    def variance(self) -> float:
        mean = self.mean()
        return math.fsum(
            p / r / r + p * (1 / r - mean) * (1 / r - mean)
            for p, r in zip(self.probs, self.rates, strict=True)
        )

    def cdf(self, x: Floats | float) -> Floats:
        at = clip_times(x)
        return np.asarray(
            sum(-p * np.expm1(-r * at) for p, r in zip(self.probs, self.rates, strict=True))
        )

    def survival(self, x: Floats | float) -> Floats:
        at = clip_times(x)
        return np.asarray(
            sum(p * np.exp(-r * at) for p, r in zip(self.probs, self.rates, strict=True))
        )

    def quantile(self, p: Floats | float) -> Floats:
        return invert_unbounded(self.cdf, p)

    def draw(self, rng: Source) -> float:
        u = rng.random()
        rate = next(r for s, r in zip(self.sums, self.rates, strict=True) if u < s)
        return rng.standard_exponential() / rate

    def phase_type(self) -> PhaseType:
        n = len(self.rates)
        return PhaseType(
            alpha=self.probs,
            generator=tuple(
                tuple(-self.rates[i] if i == j else 0.0 for j in range(n)) for i in range(n)
            ),
        )

    def encoded(self) -> Encoding:
        return Sampler.HYPEREXPONENTIAL, self.sums + self.rates

    def spelling(self, style: Style) -> str:
        probs = ", ".join(format_probabilities(self.probs, style))
        return f"hyperexp(probs=[{probs}], rates={format_argument(self.rates, Role.RATE, style)})"


def positive_rates(rates: Sequence[Exact]) -> tuple[float, ...]:
    """Convert rates to floats, or raise ValueError if there are none or one is not positive."""
    if not rates:
        raise ValueError("rates is empty")
    return tuple(positive("a rate", r) for r in rates)


def balanced(mean: float, cv: float) -> HyperExponential:
    """Match a mean and cv >= 1 with two branches of balanced means (p1/r1 = p2/r2)."""
    if cv < 1:
        raise ValueError(
            f"hyperexp needs cv of at least 1, not {cv:g}; below 1 use erlang, gamma or lognormal"
        )
    p = (1 + math.sqrt((cv * cv - 1) / (cv * cv + 1))) / 2
    q = 1 / (cv * cv + 1) / (2 * p)  # 1 - p without cancellation: p (1 - p) = 1 / (2 (cv^2 + 1))
    return HyperExponential(probs=(p, q), rates=(2 * p / mean, 2 * q / mean))


def _by_moments(arguments: Arguments) -> HyperExponential:
    return balanced(
        positive("mean", scalar(arguments, "mean")), spread("cv", scalar(arguments, "cv"))
    )


def _by_rates(arguments: Arguments) -> HyperExponential:
    return HyperExponential(
        probs=probabilities("probs", vector(arguments, "probs")),
        rates=positive_rates(vector(arguments, "rates")),
    )


FAMILY = Family(
    name="hyperexp",
    distribution=HyperExponential,
    summary="mixture of exponentials; mean= and cv= (at least 1) give two branches of balanced "
    "means",
    forms=(
        Form(
            parameters=(
                Parameter(name="probs", shape=Shape.LIST),
                Parameter(name="rates", role=Role.RATE, shape=Shape.LIST),
            ),
            build=_by_rates,
        ),
        Form(
            parameters=(Parameter(name="mean", role=Role.WORK), Parameter(name="cv")),
            build=_by_moments,
        ),
    ),
)
