"""The uniform distribution."""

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
    finite,
    format_call,
    not_negative,
    scalar,
)
from spn.core.distributions.percentiles import Shapes
from spn.core.distributions.random import Source
from spn.core.immutable import immutable
from spn.kernels import Sampler


@immutable(kw_only=True, enforced=True)
class Uniform(Distribution):
    """Constant density on [low, high], 0 <= low < high. Draw: low + (high - low) * random()."""

    low: float
    high: float
    family: ClassVar[str] = "uniform"

    def __post_init__(self) -> None:
        low = not_negative("low", self.low)
        high = finite("high", self.high)
        if high <= low:
            raise ValueError(f"uniform needs low < high, but {low:g} is not below {high:g}")
        assign(self, low=low, high=high)

    def mean(self) -> float:
        return (self.low + self.high) / 2

    def variance(self) -> float:
        return (self.high - self.low) ** 2 / 12

    def cdf(self, x: Floats | float) -> Floats:
        return np.clip((to_floats(x) - self.low) / (self.high - self.low), 0.0, 1.0)

    def survival(self, x: Floats | float) -> Floats:
        return np.clip((self.high - to_floats(x)) / (self.high - self.low), 0.0, 1.0)

    def quantile(self, p: Floats | float) -> Floats:
        return self.low + (self.high - self.low) * np.asarray(p, dtype=float)

    def draw(self, rng: Source) -> float:
        return self.low + (self.high - self.low) * rng.random()

    def encoded(self) -> Encoding:
        return Sampler.UNIFORM, (self.low, self.high)

    def spelling(self, style: Style) -> str:
        return format_call("uniform", style, ("", self.low, Role.WORK), ("", self.high, Role.WORK))


FAMILY = Family(
    name="uniform",
    distribution=Uniform,
    summary="constant density between two bounds",
    shapes=Shapes(lambda width, high: Uniform(low=high * (1 - width), high=high), 1),
    forms=(
        Form(
            parameters=(
                Parameter(name="low", role=Role.WORK, positional=True),
                Parameter(name="high", role=Role.WORK, positional=True),
            ),
            build=lambda given: Uniform(
                low=finite("low", scalar(given, "low")), high=finite("high", scalar(given, "high"))
            ),
        ),
    ),
)
