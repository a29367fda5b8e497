"""Acyclic phase-type distributions in canonical form.

The form is a chain of phases that can be entered anywhere and is left at the end. Every acyclic
phase-type distribution has such a representation with ascending rates (A. Cumani, Microelectron.
Reliab. 22 (1982) 583, doi:10.1016/0026-2714(82)90033-6). It is used for approximations and is not
available in the model language.
"""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass
from typing import ClassVar

import numpy as np

from spn.core import budget
from spn.core.distributions.base import (
    Distribution,
    Floats,
    PhaseType,
    Style,
    phases_in_series,
    to_floats,
)
from spn.core.distributions.family import Role, assign, format_call, positive, probabilities
from spn.core.distributions.random import Source


@dataclass(frozen=True, slots=True, kw_only=True)
class Acyclic(Distribution):
    """A chain whose phase i has initial probability ``alpha[i]`` and rate ``rates[i]``."""

    alpha: tuple[float, ...]
    rates: tuple[float, ...]
    family: ClassVar[str] = "acyclic"

    def __post_init__(self) -> None:
        assign(
            self,
            alpha=probabilities("alpha", self.alpha),
            rates=tuple(positive("a rate", r) for r in self.rates),
        )
        if len(self.alpha) != len(self.rates):
            raise ValueError(
                f"alpha and rates must have the same length, got {len(self.alpha)} and "
                f"{len(self.rates)}"
            )

    def _moments(self) -> tuple[float, float]:
        """Return the first two raw moments."""
        steps = 1 / np.array(self.rates)
        left = np.cumsum(steps[::-1])[::-1]
        squares = np.cumsum((steps**2)[::-1])[::-1]
        alpha = np.array(self.alpha)
        return float(alpha @ left), float(alpha @ (left**2 + squares))

    def mean(self) -> float:
        return self._moments()[0]

    def variance(self) -> float:
        first, second = self._moments()
        return max(0.0, second - first * first)

    def cdf(self, x: Floats | float) -> Floats:
        """Compute P(X <= x) by uniformisation at the largest rate."""
        from scipy.special import pdtrc

        return self._poisson_sum(x, lambda k, m: np.asarray(pdtrc(k, m)))

    def survival(self, x: Floats | float) -> Floats:
        from scipy.special import pdtr

        flat = to_floats(x)
        return np.where(flat <= 0, 1.0, self._poisson_sum(x, lambda k, m: np.asarray(pdtr(k, m))))

    def _poisson_sum(self, x: Floats | float, weight: Callable[[float, Floats], Floats]) -> Floats:
        """Sum P(absorption at jump k) * ``weight(k - 1, mean number of jumps)`` over k."""
        flat = np.maximum(np.ravel(to_floats(x)), 0.0)
        fastest = max(self.rates)
        stay = 1 - np.array(self.rates) / fastest
        p = np.array(self.alpha)
        total = np.zeros(len(flat))
        left = 1.0
        steps = 0
        max_steps = _steps(fastest * float(flat.max(initial=0.0)))
        while steps < max_steps and left > 1e-15:
            budget.check()
            out = p * (1 - stay)
            p = p * stay
            p[1:] += out[:-1]
            steps += 1
            if out[-1]:
                total += out[-1] * weight(steps - 1, fastest * flat)
                left -= out[-1]
        return np.clip(total, 0.0, 1.0).reshape(np.shape(x))

    def quantile(self, p: Floats | float) -> Floats:
        from spn.core.distributions.inversion import invert_unbounded

        return invert_unbounded(self.cdf, p)

    def draw(self, rng: Source) -> float:
        u = rng.random()
        i = 0
        sums = np.cumsum(self.alpha)
        while i < len(sums) - 1 and u >= sums[i]:
            i += 1
        return float(sum(rng.standard_exponential() / r for r in self.rates[i:]))

    def phase_type(self) -> PhaseType:
        return phases_in_series(self.rates, self.rates, self.alpha)

    def spelling(self, style: Style) -> str:
        return format_call(
            "acyclic", style, ("alpha", self.alpha, Role.NUMBER), ("rates", self.rates, Role.RATE)
        )


def _steps(mean: float) -> int:
    """Return a count that a Poisson variable exceeds with probability below 1e-16."""
    return int(mean + 10 * mean**0.5 + 50)
