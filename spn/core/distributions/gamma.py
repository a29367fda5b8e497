"""The gamma distribution."""

from typing import ClassVar

import numpy as np
lazy from scipy.special import gammainc, gammaincc, gammaincinv

from spn.core.arrays import Floats
from spn.core.distributions.base import Distribution, Encoding, PhaseType, Style, clip_times
from spn.core.distributions.erlang import MAX_PHASES, stages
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
from spn.core.distributions.percentiles import Shapes
from spn.core.distributions.random import Source
from spn.core.immutable import immutable
from spn.kernels import Sampler


@immutable(kw_only=True, enforced=True)
class Gamma(Distribution):
    """Gamma distribution, with density proportional to x^(shape-1) exp(-x/scale)."""

    shape: float
    scale: float
    family: ClassVar[str] = "gamma"

    def __post_init__(self) -> None:
        assign(self, shape=positive("shape", self.shape), scale=positive("scale", self.scale))

    def mean(self) -> float:
        return self.shape * self.scale

    def variance(self) -> float:
        return self.shape * self.scale * self.scale

    def cdf(self, x: Floats | float) -> Floats:
        return np.asarray(gammainc(self.shape, clip_times(x) / self.scale))

    def survival(self, x: Floats | float) -> Floats:
        return np.asarray(gammaincc(self.shape, clip_times(x) / self.scale))

    def quantile(self, p: Floats | float) -> Floats:
        return np.asarray(gammaincinv(self.shape, p) * self.scale)

    def draw(self, rng: Source) -> float:
        return rng.standard_gamma(self.shape) * self.scale

    def phase_type(self) -> PhaseType | None:
        """Return the Erlang representation if the shape is an integer up to MAX_PHASES, else None."""
        return (
            stages(int(self.shape), 1 / self.scale)
            if self.shape == int(self.shape) and self.shape <= MAX_PHASES
            else None
        )

    def encoded(self) -> Encoding:
        return Sampler.GAMMA, (self.shape, self.scale)

    def spelling(self, style: Style) -> str:
        return format_call(
            "gamma", style, ("mean", self.mean(), Role.WORK), ("cv", self.cv(), Role.NUMBER)
        )


def by_moments(arguments: Arguments) -> Gamma:
    """Build a gamma distribution from the arguments ``mean`` and ``cv``."""
    mean = positive("mean", scalar(arguments, "mean"))
    cv = spread("cv", scalar(arguments, "cv"))
    return Gamma(shape=1 / cv**2, scale=mean * cv**2)


FAMILY = Family(
    name="gamma",
    distribution=Gamma,
    summary="gamma, by mean and coefficient of variation or by shape and scale",
    shapes=Shapes(lambda cv, scale: Gamma(shape=cv**-2, scale=scale), 30),
    forms=(
        Form(
            parameters=(Parameter(name="mean", role=Role.WORK), Parameter(name="cv")),
            build=by_moments,
        ),
        Form(
            parameters=(Parameter(name="shape"), Parameter(name="scale", role=Role.WORK)),
            build=lambda given: Gamma(
                shape=positive("shape", scalar(given, "shape")),
                scale=positive("scale", scalar(given, "scale")),
            ),
        ),
    ),
)
