"""What every distribution of durations (or sizes) can do.

A distribution is a frozen record of numbers in base units: seconds for durations, bytes for sizes
that travel over a link. It holds numbers only: where time depends on the marking, the transition's
``speed`` and ``scale`` say so. One family is one file; :mod:`spn.core.distributions.families` is
the one table of them.
"""

from __future__ import annotations

from abc import ABC, abstractmethod
from dataclasses import dataclass, field
from fractions import Fraction
from typing import TYPE_CHECKING, ClassVar

import numpy as np
from numpy.typing import NDArray

from spn.core.distributions.random import Source

if TYPE_CHECKING:
    from spn.core.expr.nodes import Exact

Floats = NDArray[np.float64]


@dataclass(frozen=True, slots=True, kw_only=True)
class PhaseType:
    """A phase-type representation: the time to absorption of a Markov chain on n phases.

    ``alpha`` (n): probabilities of the first phase, summing to 1 (no mass at zero). ``generator``
    (n, n): rates between phases per unit of work, the diagonal making each row sum to minus its
    exit rate.
    """

    alpha: tuple[float, ...]
    generator: tuple[tuple[float, ...], ...]

    def exits(self) -> tuple[float, ...]:
        """Rate of completion from each phase."""
        return tuple(max(0.0, -sum(row)) for row in self.generator)


FULL = 17


@dataclass(frozen=True, slots=True, kw_only=True)
class Style:
    """How to write a distribution: ``unit`` of its work ("" writes bare numbers) and significant
    digits (``FULL``: all of them).
    """

    unit: str = ""
    digits: int = 6


SAMPLES_PER_MEMBER = 4


def largest_supported_group(n: int) -> int:
    """The largest k for which ``n`` samples determine the expected maximum of k values.

    That maximum exceeds all samples with probability k / (n + k), which this keeps at 1/5 or less.
    """
    return max(1, n // SAMPLES_PER_MEMBER)


@dataclass(frozen=True, slots=True, kw_only=True)
class Distribution(ABC):
    """A distribution on [0, inf). Subclasses are frozen, slotted, keyword-only dataclasses."""

    # of a fit; otherwise 0
    sample_size: int = field(default=0, init=False, compare=False, repr=False)
    family: ClassVar[str]

    @abstractmethod
    def mean(self) -> float:
        """The mean; ``inf`` where it does not exist."""

    @abstractmethod
    def variance(self) -> float:
        """The variance; ``inf`` where it does not exist."""

    @abstractmethod
    def cdf(self, x: Floats | float) -> Floats:
        """P(X <= x), elementwise."""

    @abstractmethod
    def survival(self, x: Floats | float) -> Floats:
        """P(X > x), elementwise, with the digits of the far tail, which 1 - cdf loses."""

    @abstractmethod
    def quantile(self, p: Floats | float) -> Floats:
        """The smallest x with cdf(x) >= p, elementwise, for 0 <= p <= 1."""

    @abstractmethod
    def draw(self, rng: Source) -> float:
        """One value, by the very same use of the generator and the same arithmetic as the kernel
        (:mod:`spn.core.distributions.kernels`).
        """

    def phase_type(self) -> PhaseType | None:
        """The exact phase-type representation, or None where the family has none."""
        return None

    def atoms(self) -> tuple[tuple[Exact, float], ...] | None:
        """``(value, probability)`` pairs of a discrete distribution, values exact as written, or
        None for a continuous one.
        """
        return None

    def components(self) -> tuple[tuple[float, Exact, Exact, Distribution], ...] | None:
        """For a distribution made of others: ``(probability, scale, shift, distribution)``, meaning
        shift + scale * X with that probability. None for a family of its own (a *leaf*, see
        :mod:`spn.core.distributions.leaves`).
        """
        return None

    def describe(self) -> str:
        """The distribution as the model language writes it in base units, for instance
        ``lognormal(mean=0.18, cv=0.08)``; six digits.
        """
        return self.spelling(Style())

    def literal(self, unit: str = "") -> str:
        """The distribution as text that the model language reads back to the last digit; ``unit``
        is "s", "B" or "" for ``units none``.
        """
        return self.spelling(Style(unit=unit, digits=FULL))

    def encoded(self) -> tuple[int, tuple[float, ...]]:
        """Kind (:mod:`spn.core.distributions.kinds`) and parameters by which a kernel draws from a
        leaf distribution; a distribution made of others has none.
        """
        raise NotImplementedError(
            f"{self.family} is made of other distributions; encode its leaves"
        )

    @abstractmethod
    def spelling(self, style: Style) -> str:
        """The distribution as the model language writes it, in the given style."""

    def cv(self) -> float:
        """Coefficient of variation, standard deviation over mean; 0 for a constant, nan where
        undefined.
        """
        mean, variance = self.mean(), self.variance()
        if variance == 0:
            return 0.0
        return (
            float("nan")
            if not np.isfinite(mean) or not np.isfinite(variance)
            else float(np.sqrt(variance) / mean)
        )


ZERO = Fraction(0)
