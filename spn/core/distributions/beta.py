"""The beta distribution on an interval."""

from typing import ClassVar

import numpy as np
lazy from scipy.special import betainc, betaincinv

from spn.core.arrays import Floats
from spn.core.distributions.base import ZERO, Distribution, Encoding, Style, to_floats
from spn.core.distributions.family import (
    Arguments,
    Family,
    Form,
    Parameter,
    Role,
    assign,
    finite,
    format_call,
    not_negative,
    positive,
    scalar,
)
from spn.core.distributions.random import Source
from spn.core.immutable import immutable
from spn.kernels import Sampler

LEAST = 0.02  # smaller shapes put nearly all mass within rounding of the end points


@immutable(kw_only=True, enforced=True)
class Beta(Distribution):
    """Beta distribution with shapes ``alpha`` and ``beta``, rescaled to [low, high].

    Sampled as g / (g + h) from two gamma variates, which are resampled if both are 0.
    """

    alpha: float
    beta: float
    low: float
    high: float
    family: ClassVar[str] = "beta"

    def __post_init__(self) -> None:
        alpha = positive("alpha", self.alpha)
        beta = positive("beta", self.beta)
        if min(alpha, beta) < LEAST:
            raise ValueError(
                f"alpha and beta must be at least {LEAST:g}; for a two-point distribution use "
                "mix(p: det(low), q: det(high))"
            )
        low = not_negative("low", self.low)
        high = finite("high", self.high)
        if high <= low:
            raise ValueError(f"beta needs low < high, but {low:g} is not below {high:g}")
        assign(self, alpha=alpha, beta=beta, low=low, high=high)

    def mean(self) -> float:
        return self.low + (self.high - self.low) * self.alpha / (self.alpha + self.beta)

    def variance(self) -> float:
        total = self.alpha + self.beta
        return (self.high - self.low) ** 2 * self.alpha * self.beta / (total * total * (total + 1))

    def cdf(self, x: Floats | float) -> Floats:
        inside = np.clip((to_floats(x) - self.low) / (self.high - self.low), 0.0, 1.0)
        return np.asarray(betainc(self.alpha, self.beta, inside))

    def survival(self, x: Floats | float) -> Floats:
        above = np.clip((self.high - to_floats(x)) / (self.high - self.low), 0.0, 1.0)
        return np.asarray(betainc(self.beta, self.alpha, above))

    def quantile(self, p: Floats | float) -> Floats:
        return np.asarray(self.low + (self.high - self.low) * betaincinv(self.alpha, self.beta, p))

    def draw(self, rng: Source) -> float:
        while True:
            g = rng.standard_gamma(self.alpha)
            h = rng.standard_gamma(self.beta)
            if g + h > 0:
                return self.low + (self.high - self.low) * (g / (g + h))

    def encoded(self) -> Encoding:
        return Sampler.BETA, (self.alpha, self.beta, self.low, self.high)

    def spelling(self, style: Style) -> str:
        bounds = tuple((n, getattr(self, n), Role.WORK) for n in ("low", "high"))
        return format_call(
            "beta",
            style,
            ("alpha", self.alpha, Role.NUMBER),
            ("beta", self.beta, Role.NUMBER),
            *bounds,
        )


def _build(arguments: Arguments) -> Beta:
    low = scalar(arguments, "low") if "low" in arguments else ZERO
    shapes = {n: positive(n, scalar(arguments, n)) for n in ("alpha", "beta")}
    return Beta(**shapes, low=finite("low", low), high=finite("high", scalar(arguments, "high")))


FAMILY = Family(
    name="beta",
    distribution=Beta,
    summary="beta between low (default 0) and high",
    forms=(
        Form(
            parameters=(
                Parameter(name="alpha"),
                Parameter(name="beta"),
                Parameter(name="low", role=Role.WORK, required=False),
                Parameter(name="high", role=Role.WORK),
            ),
            build=_build,
        ),
    ),
)
