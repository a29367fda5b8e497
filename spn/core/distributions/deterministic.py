"""The deterministic distribution."""

from typing import ClassVar

import numpy as np

from spn.core.arrays import Floats
from spn.core.distributions.base import Atoms, Distribution, Encoding, Style, to_floats
from spn.core.distributions.family import (
    Family,
    Form,
    Parameter,
    Role,
    format_call,
    not_negative,
    scalar,
)
from spn.core.distributions.random import Source
from spn.core.expr.nodes import Exact
from spn.core.immutable import immutable
from spn.kernels import Sampler


@immutable(kw_only=True, enforced=True)
class Deterministic(Distribution):
    """A non-negative constant, stored exactly so that sums of delays can tie.

    Sampling consumes no random numbers.
    """

    value: Exact
    family: ClassVar[str] = "det"

    def __post_init__(self) -> None:
        not_negative("the value of det", self.value)

    def mean(self) -> float:
        return float(self.value)

    def variance(self) -> float:
        return 0.0

    def cdf(self, x: Floats | float) -> Floats:
        return (to_floats(x) >= float(self.value)).astype(float)

    def survival(self, x: Floats | float) -> Floats:
        return (to_floats(x) < float(self.value)).astype(float)

    def quantile(self, p: Floats | float) -> Floats:
        return np.full(np.shape(p), float(self.value))

    def draw(self, rng: Source) -> float:
        return float(self.value)

    def atoms(self) -> Atoms:
        return ((self.value, 1.0),)

    def encoded(self) -> Encoding:
        return Sampler.DETERMINISTIC, (float(self.value),)

    def spelling(self, style: Style) -> str:
        return format_call("det", style, ("", self.value, Role.WORK))


FAMILY = Family(
    name="det",
    distribution=Deterministic,
    summary="a constant",
    forms=(
        Form(
            parameters=(Parameter(name="value", role=Role.WORK, positional=True),),
            build=lambda given: Deterministic(value=scalar(given, "value")),
        ),
    ),
)
