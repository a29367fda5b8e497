"""The interface of all distributions.

A distribution is an immutable record of numbers in base units: seconds for durations and bytes for
transfer sizes. Marking dependence is expressed by the transition's ``speed`` and ``scale``. Each
family has its own module and is registered in :mod:`spn.core.distributions.families`.
"""

from abc import ABC, abstractmethod
from collections.abc import Hashable, Sequence
from dataclasses import field
from datetime import timedelta
from fractions import Fraction
from typing import Any, ClassVar, Protocol

import numpy as np

from spn.core.arrays import Floats
from spn.core.distributions.random import Source
from spn.core.immutable import REMARK, immutable
lazy from spn.core.expr.nodes import Exact

# See the methods of `Distribution` that return these.
type Atoms = tuple[tuple[Exact, float], ...]
type Components = tuple[tuple[float, Exact, Exact, Distribution], ...]
type Encoding = tuple[int, tuple[float, ...]]


@immutable(kw_only=True, enforced=True)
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


@immutable(kw_only=True)
class Style:
    """Formatting options: the unit ("" for none) and the number of significant digits."""

    unit: str = ""
    digits: int = 6
    is_source: bool = False  # whether a model must accept the text, although it is rounded


SAMPLES_PER_MEMBER = 4


def largest_supported_group(n: int) -> int:
    """Return the largest k for which ``n`` samples determine the expected maximum of k values.

    That maximum exceeds all samples with probability k / (n + k), which this keeps at 1/5 or less.
    """
    return max(1, n // SAMPLES_PER_MEMBER)


@immutable(kw_only=True, enforced=True)
class Distribution(ABC):
    """A distribution on [0, inf), of a delay in seconds or a transfer's size in bytes.

    :func:`spn.distribution` and :func:`spn.fit` create one. Each family is a subclass: a frozen,
    slotted, keyword-only dataclass whose fields are its parameters.

    Attributes
    ----------
    family : str
        Name in the model language, such as "gamma".
    sample_size : int
        Number of observations if the distribution was fitted, otherwise 0.
    lost_order : str
        What independent draws lose of these observations, or "" if their order hardly matters.
    """

    sample_size: int = field(default=0, init=False, compare=False, repr=False)
    lost_order: str = field(default="", init=False, hash=False, repr=False, metadata=REMARK)
    family: ClassVar[str]

    @abstractmethod
    def mean(self) -> float:
        """Return the mean, which may be infinite."""

    @abstractmethod
    def variance(self) -> float:
        """Return the variance, which may be infinite."""

    @abstractmethod
    def cdf(self, x: Floats | float) -> Floats:
        """P(X <= x), elementwise."""

    @abstractmethod
    def survival(self, x: Floats | float) -> Floats:
        """Return P(X > x) elementwise, more accurately in the tail than ``1 - cdf(x)``."""

    @abstractmethod
    def quantile(self, p: Floats | float) -> Floats:
        """Return the smallest x with cdf(x) >= p, elementwise, for 0 <= p <= 1."""

    @abstractmethod
    def draw(self, rng: Source) -> float:
        """Sample one value, with the same random numbers and arithmetic as the kernel."""

    def phase_type(self) -> PhaseType | None:
        """Return the exact phase-type representation, or None if there is none."""
        return None

    def atoms(self) -> Atoms | None:
        """Return exact ``(value, probability)`` pairs, or None if not discrete."""
        return None

    def components(self) -> Components | None:
        """Return the components of a composite distribution, or None for a leaf.

        A component ``(probability, scale, shift, distribution)`` stands for ``shift + scale * X``.
        See :mod:`spn.core.distributions.leaves`.
        """
        return None

    def describe(self) -> str:
        """Format in base units with six digits, as in ``lognormal(mean=0.18, cv=0.08)``."""
        return self.spelling(Style())

    def __str__(self) -> str:
        return self.describe()

    def literal(self, unit: str = "") -> str:
        """Format as model source at full precision; ``unit`` is "s", "B" or "" for none."""
        return self.spelling(Style(unit=unit, digits=FULL))

    def encoded(self) -> Encoding:
        """Return the kind code and parameters for the sampling kernel (leaves only)."""
        raise NotImplementedError(
            f"{self.family} is made of other distributions; encode its leaves"
        )

    @abstractmethod
    def spelling(self, style: Style) -> str:
        """Format as model source in the given style."""

    def cv(self) -> float:
        """Return the coefficient of variation: 0 for a constant, NaN if undefined."""
        mean = self.mean()
        variance = self.variance()
        if variance == 0:
            return 0.0
        return (
            float("nan")
            if not np.isfinite(mean) or not np.isfinite(variance)
            else float(np.sqrt(variance) / mean)
        )

    def support(self) -> Floats:
        """Return the least and the greatest possible value, which may be infinite."""
        return self.quantile(np.array([0.0, 1.0]))


ZERO = Fraction(0)


def phases_in_series(rates: Sequence[float], onward: Sequence[float]) -> PhaseType:
    """Return phases that end at ``rates``, of which ``onward`` leads to the next phase.

    The delay starts in the first phase.
    """
    n = len(rates)
    rows = [[0.0] * n for _ in rates]
    for i, row in enumerate(rows):
        row[i] = -rates[i]
        if i + 1 < n:
            row[i + 1] = onward[i]
    return PhaseType(alpha=(1.0,) + (0.0,) * (n - 1), generator=tuple(map(tuple, rows)))


class FitLike(Hashable, Protocol):
    """A :class:`spn.Fit`, which belongs to a higher layer."""

    @property
    def distribution(self) -> Distribution:
        """The fitted distribution."""


def unwrap_fit(value: Any) -> Any:
    """Return the distribution of a fit, and any other value as it is."""
    if isinstance(value, Distribution):  # A scaled or shifted one has the same attribute.
        return value
    fitted = getattr(value, "distribution", None)
    return fitted if isinstance(fitted, Distribution) else value


def to_floats(values: Any) -> Floats:
    """Convert numbers to an array, and time differences of Python, NumPy or pandas to seconds.

    Raises TypeError or ValueError for anything else, including dates and masked values.
    """
    array = np.asarray(values)
    if array.dtype.kind in "Mc" or np.ma.is_masked(values):
        raise TypeError("dates, complex numbers and masked values are not supported")
    if array.dtype.kind == "m":
        return np.asarray(array / np.timedelta64(1, "s"))
    if array.dtype.kind == "O":
        items: list[Any] = list(array.flat)
        for i, item in enumerate(items):
            if isinstance(item, timedelta):
                items[i] = item.total_seconds()
            elif isinstance(item, np.generic):
                items[i] = to_floats(item)
        array = np.reshape(items, array.shape)
    return array.astype(float, copy=False)


def clip_times(values: Any) -> Floats:
    """Convert times as `to_floats` does, and replace negative ones by 0."""
    return np.maximum(to_floats(values), 0.0)
