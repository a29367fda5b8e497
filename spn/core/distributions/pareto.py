"""The Pareto distribution."""

import math
from typing import ClassVar

import numpy as np

from spn.core.arrays import Floats
from spn.core.distributions.base import Distribution, Encoding, Style, to_floats
from spn.core.distributions.family import (
    Family,
    Form,
    Parameter,
    Role,
    assign,
    format_call,
    positive,
    scalar,
)
from spn.core.distributions.percentiles import Shapes
from spn.core.distributions.random import Source
from spn.core.immutable import immutable
from spn.kernels import Sampler


@immutable(kw_only=True, enforced=True)
class Pareto(Distribution):
    """Pareto type I distribution: P(X > x) = (scale/x)^alpha for x >= scale.

    The mean is infinite for alpha <= 1 and the variance for alpha <= 2.
    """

    alpha: float
    scale: float
    family: ClassVar[str] = "pareto"

    def __post_init__(self) -> None:
        alpha = positive("alpha", self.alpha)
        if alpha < 0.1:
            raise ValueError(f"alpha must be at least 0.1, not {alpha:g}: samples would overflow")
        assign(self, alpha=alpha, scale=positive("scale", self.scale))

    def mean(self) -> float:
        return math.inf if self.alpha <= 1 else self.alpha * self.scale / (self.alpha - 1)

    def variance(self) -> float:
        a = self.alpha
        return math.inf if a <= 2 else self.scale**2 * a / ((a - 1) ** 2 * (a - 2))

    def cdf(self, x: Floats | float) -> Floats:
        return np.asarray(-np.expm1(self._log_survival(x)))

    def survival(self, x: Floats | float) -> Floats:
        return np.asarray(np.exp(self._log_survival(x)))

    def _log_survival(self, x: Floats | float) -> Floats:
        return -self.alpha * np.log(np.maximum(to_floats(x), self.scale) / self.scale)

    def quantile(self, p: Floats | float) -> Floats:
        with np.errstate(divide="ignore"):
            return np.asarray(
                self.scale * np.exp(-np.log1p(-np.asarray(p, dtype=float)) / self.alpha)
            )

    def draw(self, rng: Source) -> float:
        return self.scale * math.exp(rng.standard_exponential() / self.alpha)

    def encoded(self) -> Encoding:
        return Sampler.PARETO, (self.alpha, self.scale)

    def spelling(self, style: Style) -> str:
        return format_call(
            "pareto", style, ("alpha", self.alpha, Role.NUMBER), ("scale", self.scale, Role.WORK)
        )


FAMILY = Family(
    name="pareto",
    distribution=Pareto,
    summary="P(X > x) = (scale/x)^alpha from the smallest value scale on",
    shapes=Shapes(lambda power, scale: Pareto(alpha=1 / power, scale=scale), 10),
    forms=(
        Form(
            parameters=(Parameter(name="alpha"), Parameter(name="scale", role=Role.WORK)),
            build=lambda given: Pareto(
                alpha=positive("alpha", scalar(given, "alpha")),
                scale=positive("scale", scalar(given, "scale")),
            ),
        ),
    ),
)
