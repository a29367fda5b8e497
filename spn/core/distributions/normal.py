"""The normal distribution truncated at 0."""

import math
from dataclasses import field
from typing import ClassVar

import numpy as np
lazy from scipy.special import ndtr, ndtri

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
    scalar,
    spread,
)
from spn.core.distributions.percentiles import Shapes
from spn.core.distributions.random import Source
from spn.core.immutable import immutable
from spn.kernels import Sampler

# Smallest acceptance probability for which rejection sampling is practical.
MIN_SHARE = 1e-3
MAX_SHIFT = 1e-3  # of the mean by the truncation, up to which `mu` may be called the mean


@immutable(kw_only=True, enforced=True)
class TruncatedNormal(Distribution):
    """Normal distribution conditioned on being non-negative, sampled by rejection.

    ``mu`` and ``sigma`` apply before truncation, so :meth:`mean` exceeds ``mu``. ``states_mean``
    says whether ``mu`` was given as the ``mean``, rather than as the ``location``.
    """

    mu: float
    sigma: float
    states_mean: bool = field(default=False, compare=False, repr=False)
    family: ClassVar[str] = "normal"

    def __post_init__(self) -> None:
        mu = finite("mean", self.mu)
        sigma = spread("sd", self.sigma)
        share = math.erfc(-mu / sigma / math.sqrt(2)) / 2
        if share < MIN_SHARE:
            raise ValueError(
                f"normal(mean={mu:g}, sd={sigma:g}) is negative with probability "
                f"{1 - share:.6g}: it cannot be a duration"
            )
        assign(self, mu=mu, sigma=sigma)

    def mean(self) -> float:
        return self.mu + self.sigma * self._hazard()

    @property
    def misses_stated_mean(self) -> bool:
        """Whether the truncation noticeably changes a value that was given as the mean."""
        return self.states_mean and self._is_shifted()

    def _is_shifted(self) -> bool:
        return self.mean() - self.mu > MAX_SHIFT * abs(self.mu)

    def variance(self) -> float:
        h = self._hazard()
        return self.sigma**2 * (1 - h * (h + self.mu / self.sigma))

    def cdf(self, x: Floats | float) -> Floats:
        below = ndtr(-self.mu / self.sigma)
        inside = (ndtr((to_floats(x) - self.mu) / self.sigma) - below) / (1 - below)
        return np.asarray(np.clip(inside, 0.0, 1.0))

    def survival(self, x: Floats | float) -> Floats:
        return np.minimum(
            ndtr((self.mu - to_floats(x)) / self.sigma) / ndtr(self.mu / self.sigma),
            1.0,
        )

    def quantile(self, p: Floats | float) -> Floats:
        # from above, so that the far tail keeps its digits
        above = (1 - np.asarray(p, dtype=float)) * ndtr(self.mu / self.sigma)
        return np.asarray(np.maximum(self.mu - self.sigma * ndtri(above), 0.0))

    def draw(self, rng: Source) -> float:
        while True:
            x = self.mu + self.sigma * rng.standard_normal()
            if x >= 0:
                return x

    def encoded(self) -> Encoding:
        return Sampler.NORMAL, (self.mu, self.sigma)

    def spelling(self, style: Style) -> str:
        name = "location" if self._is_shifted() and not self.states_mean else "mean"
        return format_call(
            "normal", style, (name, self.mu, Role.WORK), ("sd", self.sigma, Role.WORK)
        )

    def _hazard(self) -> float:
        """Return the standard normal hazard rate at the truncation point."""
        return normal_hazard(-self.mu / self.sigma)


def normal_hazard(z: float) -> float:
    """Return the hazard rate of the standard normal distribution."""
    return math.exp(-z * z / 2) / math.sqrt(2 * math.pi) / (math.erfc(z / math.sqrt(2)) / 2)


def _form(centre: str) -> Form:
    return Form(
        parameters=(Parameter(name=centre, role=Role.WORK), Parameter(name="sd", role=Role.WORK)),
        build=lambda given: TruncatedNormal(
            mu=finite(centre, scalar(given, centre)),
            sigma=spread("sd", scalar(given, "sd")),
            states_mean=centre == "mean",
        ),
    )


FAMILY = Family(
    name="normal",
    distribution=TruncatedNormal,
    summary="normal truncated at 0; its location is the mean before that",
    # The location stays within 3 sd of 0, as MIN_SHARE requires.
    shapes=Shapes(
        lambda sd, scale: TruncatedNormal(mu=scale * (1 - 3 * sd), sigma=scale * sd), 100
    ),
    forms=(_form("mean"), _form("location")),
)
