"""Distributions of sums and maxima of independent random variables.

Moments are those of the true distribution. Maxima have an exact distribution function, and sums
one from :mod:`spn.core.distributions.convolution`. Both are sampled from a histogram, so a draw
costs the same for any number of terms.
"""

import math
from abc import abstractmethod
from dataclasses import replace
from fractions import Fraction
from functools import cached_property, lru_cache
from typing import ClassVar

import numpy as np

from spn.core.arrays import Floats
from spn.core.distributions.base import Components, Distribution, Encoding, Style
from spn.core.distributions.convolution import CUTOFF, convolve
from spn.core.distributions.empirical import Empirical
from spn.core.distributions.families import Deterministic, Erlang, Exponential, Gamma, Shifted
from spn.core.distributions.family import assign
from spn.core.distributions.histogram import atom_values, decompose
from spn.core.distributions.leaves import leaves
from spn.core.distributions.order_statistics import MAX_TIME, breakpoints, mean_of
from spn.core.distributions.random import Source
from spn.core.distributions.replay import require_no_replay
from spn.core.expr.nodes import Exact
from spn.core.immutable import immutable

SAMPLING_TOLERANCE = 2e-5  # relative error in tail probabilities
MOMENT_TOLERANCE = 1e-9
FAR_TAIL = 1e-9


@immutable(kw_only=True, slots=False, enforced=True)
class Combination(Distribution):
    """A function of independent draws, given as (count, distribution) pairs."""

    terms: tuple[tuple[int, Distribution], ...]

    def __post_init__(self) -> None:
        assign(self, sample_size=0, lost_order="")  # only subclasses with slots get the default

    @abstractmethod
    def _support(self) -> Distribution:
        """Return a distribution with the same atoms and range."""

    @cached_property
    def sampled(self) -> Distribution:
        """The table from which simulations draw."""
        return decompose(self, self._support(), SAMPLING_TOLERANCE).distribution()

    @cached_property
    def _has_atoms(self) -> bool:
        return all(atom_values(d) for _, d in self.terms) and bool(atom_values(self._support()))

    def components(self) -> Components | None:
        """Separate the atoms, if any, because they can tie with other delays."""
        if not self._has_atoms:
            return None
        return self.sampled.components() or ((1.0, Fraction(1), Fraction(0), self.sampled),)

    def draw(self, rng: Source) -> float:
        return self.sampled.draw(rng)

    def encoded(self) -> Encoding:
        return self.sampled.encoded()

    def _log_cdf_of_maximum(self, x: Floats | float) -> Floats:
        with np.errstate(divide="ignore"):
            return np.asarray(sum(n * np.log1p(-d.survival(x)) for n, d in self.terms))


@immutable(kw_only=True, slots=False, enforced=True)
class Maximum(Combination):
    """The largest of n draws from one distribution, which has the distribution function F^n."""

    family: ClassVar[str] = "maximum"

    def _support(self) -> Distribution:
        return self.terms[0][1]

    @cached_property
    def _mean(self) -> float:
        least = self._support().mean()
        if math.isinf(least):
            return math.inf
        return mean_of(self.survival, breakpoints([self._support()]), least, MOMENT_TOLERANCE)[0]

    @cached_property
    def _variance(self) -> float:
        if math.isinf(self._support().variance()):
            return math.inf
        mean = self._mean

        def beyond(square: Floats) -> Floats:
            return self.survival(mean + np.sqrt(square)) + self.cdf(mean - np.sqrt(square))

        distances = np.append(breakpoints([self._support()]) - mean, 0.0)
        squares = np.unique(distances[distances < math.sqrt(MAX_TIME)] ** 2)
        return mean_of(beyond, squares, MOMENT_TOLERANCE * mean**2, MOMENT_TOLERANCE)[0]

    def mean(self) -> float:
        return self._mean

    def variance(self) -> float:
        return self._variance

    def cdf(self, x: Floats | float) -> Floats:
        return np.asarray(self._support().cdf(x) ** self.terms[0][0])

    def survival(self, x: Floats | float) -> Floats:
        return np.asarray(-np.expm1(self._log_cdf_of_maximum(x)))

    def quantile(self, p: Floats | float) -> Floats:
        levels = np.asarray(p, dtype=float)
        # A level below 1 must not be rounded to 1, whose quantile may be infinite.
        root = np.minimum(levels ** (1 / self.terms[0][0]), np.nextafter(1, 0))
        return self._support().quantile(np.maximum(root, levels))

    def spelling(self, style: Style) -> str:
        return f"maximum({self._support().spelling(style)}, {self.terms[0][0]})"


@immutable(kw_only=True, slots=False, enforced=True)
class Total(Combination):
    """The sum of the draws."""

    family: ClassVar[str] = "total"

    @cached_property
    def _convolution(self) -> Distribution:
        return convolve(self.terms)

    @cached_property
    def _range(self) -> Floats:
        return np.asarray(sum(n * d.support() for n, d in self.terms))

    def _support(self) -> Distribution:
        return self._convolution

    def mean(self) -> float:
        return math.fsum(n * d.mean() for n, d in self.terms)

    def variance(self) -> float:
        return math.fsum(n * d.variance() for n, d in self.terms)

    def cdf(self, x: Floats | float) -> Floats:
        return self._convolution.cdf(x)

    def survival(self, x: Floats | float) -> Floats:
        above = np.array(self._convolution.survival(x))
        # The convolution cuts off the tail. If that is heavy, one term dominates the sum there.
        if (far := above < FAR_TAIL).any():
            largest = -np.expm1(self._log_cdf_of_maximum(np.asarray(x)[far]))
            above[far] = np.maximum(above[far], largest)
        return above

    def quantile(self, p: Floats | float) -> Floats:
        levels = np.asarray(p)
        (low, high) = self._range
        return np.where(levels <= 0, low, np.where(levels < 1, self._convolution.quantile(p), high))

    def spelling(self, style: Style) -> str:
        return f"total({', '.join(f'{n}: {d.spelling(style)}' for n, d in self.terms)})"


@lru_cache(maxsize=64)
def maximum(distribution: Distribution, n: int) -> Distribution:
    """Return the distribution of the largest of ``n`` independent draws."""
    if n < 1:
        raise ValueError(f"maximum needs at least 1 draw, got {n}")
    if n == 1 or constant_value(distribution) is not None:
        return distribution
    require_no_replay(distribution)
    result = Maximum(terms=((n, distribution),))
    return result if distribution.atoms() is None else _mark_truncation(result.sampled, result)


@lru_cache(maxsize=64)
def total(terms: tuple[tuple[int, Distribution], ...]) -> Distribution:
    """Return the distribution of a sum of independent draws, given (count, distribution) pairs."""
    shift = sum((n * (constant_value(d) or 0) for n, d in terms), Fraction(0))
    terms = tuple((n, d) for n, d in terms if n and constant_value(d) is None)
    if not terms:
        return Deterministic(value=shift)
    result = terms[0][1] if len(terms) == terms[0][0] == 1 else _add_random_terms(terms)
    return Shifted(distribution=result, by=shift) if shift else result


def _add_random_terms(terms: tuple[tuple[int, Distribution], ...]) -> Distribution:
    require_no_replay(*(d for _, d in terms))
    gammas = [(n, *parameters) for n, d in terms if (parameters := _gamma_parameters(d))]
    if len(gammas) == len(terms) and len({scale for *_, scale in gammas}) == 1:
        gamma = Gamma(shape=math.fsum(n * shape for n, shape, _ in gammas), scale=gammas[0][2])
        assign(gamma, sample_size=max(leaves(d)[0].distribution.sample_size for _, d in terms))
        return gamma
    result = Total(terms=terms)
    if all(d.atoms() for _, d in terms) and result._convolution.atoms():
        return _mark_truncation(result._convolution, result)
    return result


def _mark_truncation(table: Distribution, exact: Combination) -> Distribution:
    """Record in the table of a discrete combination whether it may lack improbable values."""
    least = sum(n * math.log(min(p for _, p in d.atoms() or ())) for n, d in exact.terms)
    if isinstance(table, Empirical) and (
        least < 2 * math.log(CUTOFF) or any(is_truncated(d) for _, d in exact.terms)
    ):
        return replace(table, is_truncated=True)
    return table


def is_truncated(distribution: Distribution) -> bool:
    """Return whether a table in a distribution may omit values that have a positive probability."""
    return any(
        leaf.distribution.is_truncated
        if isinstance(leaf.distribution, Empirical)
        else any(is_truncated(d) for _, d in getattr(leaf.distribution, "terms", ()))
        for leaf in leaves(distribution)
    )


def _gamma_parameters(distribution: Distribution) -> tuple[float, float] | None:
    """Return the shape and scale of a gamma distribution, or None for any other."""
    leaf, *others = leaves(distribution)
    match None if others or leaf.shift else leaf.distribution:
        case Exponential(rate=rate):
            return 1.0, float(leaf.scale) / rate
        case Erlang(k=k, rate=rate):
            return k, float(leaf.scale) / rate
        case Gamma(shape=shape, scale=scale):
            return shape, float(leaf.scale) * scale
    return None


def constant_value(distribution: Distribution) -> Exact | None:
    """Return the only value of a distribution, or None if it is random."""
    atoms = distribution.atoms()
    return atoms[0][0] if atoms is not None and len(atoms) == 1 else None
