"""The Erlang distribution."""

from typing import ClassVar

import numpy as np
lazy from scipy.special import gammainc, gammaincc, gammaincinv

from spn.core.arrays import Floats
from spn.core.distributions.base import (
    Distribution,
    Encoding,
    PhaseType,
    Style,
    clip_times,
    phases_in_series,
)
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
from spn.core.expr.nodes import Exact
from spn.core.immutable import immutable
from spn.kernels import Sampler

MAX_PHASES = 2000  # a dense generator beyond this many phases serves no solver


@immutable(kw_only=True, enforced=True)
class Erlang(Distribution):
    """Sum of ``k`` exponential stages of equal ``rate``, sampled as a gamma variate."""

    k: int
    rate: float
    family: ClassVar[str] = "erlang"

    def __post_init__(self) -> None:
        assign(self, k=stage_count(self.k), rate=positive("rate", self.rate))

    def mean(self) -> float:
        return self.k / self.rate

    def variance(self) -> float:
        return self.k / self.rate / self.rate

    def cdf(self, x: Floats | float) -> Floats:
        return np.asarray(gammainc(self.k, clip_times(x) * self.rate))

    def survival(self, x: Floats | float) -> Floats:
        return np.asarray(gammaincc(self.k, clip_times(x) * self.rate))

    def quantile(self, p: Floats | float) -> Floats:
        return np.asarray(gammaincinv(self.k, p) / self.rate)

    def draw(self, rng: Source) -> float:
        return rng.standard_gamma(float(self.k)) / self.rate

    def phase_type(self) -> PhaseType | None:
        return stages(self.k, self.rate) if self.k <= MAX_PHASES else None

    def encoded(self) -> Encoding:
        return Sampler.ERLANG, (float(self.k), self.rate)

    def spelling(self, style: Style) -> str:
        return format_call(
            "erlang", style, ("", self.k, Role.NUMBER), ("mean", self.mean(), Role.WORK)
        )


def stage_count(k: Exact | int) -> int:
    """Return ``k`` as an int, or raise ValueError unless it is a positive integer."""
    if not k >= 1 or k != int(k):
        raise ValueError(f"the number of stages k must be a positive integer, got {float(k):g}")
    return int(k)


def stages(k: int, rate: float) -> PhaseType:
    """Return the phase-type representation of k stages of equal rate in series."""
    rates = [rate] * k
    return phases_in_series(rates, rates)


def _by_mean(arguments: Arguments) -> Erlang:
    k = stage_count(scalar(arguments, "k"))
    return Erlang(k=k, rate=k / positive("mean", scalar(arguments, "mean")))


_K = Parameter(name="k", positional=True, whole=True)

FAMILY = Family(
    name="erlang",
    distribution=Erlang,
    summary="sum of k exponential stages of one rate; mean= is that of the sum, rate= that of "
    "one stage",
    forms=(
        Form(parameters=(_K, Parameter(name="mean", role=Role.WORK)), build=_by_mean),
        Form(
            parameters=(_K, Parameter(name="rate", role=Role.RATE)),
            build=lambda given: Erlang(
                k=stage_count(scalar(given, "k")), rate=positive("rate", scalar(given, "rate"))
            ),
        ),
    ),
)
