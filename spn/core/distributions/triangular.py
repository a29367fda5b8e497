"""The triangular distribution."""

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
    finite,
    format_call,
    not_negative,
    scalar,
)
from spn.core.distributions.random import Source
from spn.core.immutable import immutable
from spn.kernels import Sampler


@immutable(kw_only=True, enforced=True)
class Triangular(Distribution):
    """Triangular distribution with 0 <= low <= mode <= high and low < high."""

    low: float
    mode: float
    high: float
    family: ClassVar[str] = "triangular"

    def __post_init__(self) -> None:
        low = not_negative("low", self.low)
        mode = finite("mode", self.mode)
        high = finite("high", self.high)
        if not low <= mode <= high or low == high:
            raise ValueError(
                f"triangular needs low <= mode <= high and low < high, not {low:g}, {mode:g}, "
                f"{high:g}"
            )
        assign(self, low=low, mode=mode, high=high)

    def mean(self) -> float:
        return (self.low + self.mode + self.high) / 3

    def variance(self) -> float:
        rise = self.mode - self.low
        width = self.high - self.low
        return (width * width - rise * width + rise * rise) / 18

    def cdf(self, x: Floats | float) -> Floats:
        at = np.clip(to_floats(x), self.low, self.high)
        width = self.high - self.low
        # A side of width 0 contributes nothing. A tiny divisor would make NumPy 1.26 warn.
        rise = self.mode - self.low or 1.0
        fall = self.high - self.mode or 1.0
        left = ((at - self.low) / width) * (np.minimum(at - self.low, rise) / rise)
        right = 1 - ((self.high - at) / width) * (np.minimum(self.high - at, fall) / fall)
        return np.asarray(np.where(at < self.mode, left, right))

    def survival(self, x: Floats | float) -> Floats:
        at = np.clip(to_floats(x), self.low, self.high)
        fall = self.high - self.mode or 1.0
        right = ((self.high - at) / (self.high - self.low)) * (
            np.minimum(self.high - at, fall) / fall
        )
        return np.asarray(np.where(at < self.mode, 1 - self.cdf(at), right))

    def quantile(self, p: Floats | float) -> Floats:
        u = np.asarray(p, dtype=float)
        width = self.high - self.low
        rise = self.mode - self.low
        fall = self.high - self.mode
        return np.asarray(
            np.where(
                u * width < rise,
                self.low + np.sqrt(u * width * rise),
                self.high - np.sqrt((1 - u) * width * fall),
            )
        )

    def draw(self, rng: Source) -> float:
        u = rng.random()
        width = self.high - self.low
        rise = self.mode - self.low
        fall = self.high - self.mode
        if u * width < rise:
            return self.low + math.sqrt(u * width * rise)
        return self.high - math.sqrt((1 - u) * width * fall)

    def encoded(self) -> Encoding:
        return Sampler.TRIANGULAR, (self.low, self.mode, self.high)

    def spelling(self, style: Style) -> str:
        return format_call(
            "triangular",
            style,
            *((n, getattr(self, n), Role.WORK) for n in ("low", "mode", "high")),
        )


FAMILY = Family(
    name="triangular",
    distribution=Triangular,
    summary="density of a triangle with its top at the mode",
    forms=(
        Form(
            parameters=tuple(Parameter(name=n, role=Role.WORK) for n in ("low", "mode", "high")),
            build=lambda given: Triangular(
                **{n: finite(n, scalar(given, n)) for n in ("low", "mode", "high")}
            ),
        ),
    ),
)
