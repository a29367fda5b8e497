"""The smaller of a random variable and a constant.

It is a mixture of the values below the cap and an atom at the cap, which can tie with other delays.
"""

import math
from collections.abc import Iterator
from functools import cached_property, lru_cache
from typing import ClassVar

import numpy as np

from spn.core.arrays import Floats
from spn.core.distributions.arithmetic import SAMPLING_TOLERANCE, constant_value, is_truncated
from spn.core.distributions.base import Distribution, Encoding, Style, to_floats
from spn.core.distributions.families import (
    Deterministic,
    Empirical,
    Mixture,
    Scaled,
    Shifted,
    Uniform,
)
from spn.core.distributions.family import (
    Role,
    assign,
    check_magnitude,
    format_argument,
    not_negative,
)
from spn.core.distributions.histogram import LEAST_PROBABILITY, decompose
from spn.core.distributions.joint import columns_of
from spn.core.distributions.leaves import Leaf, leaves
from spn.core.distributions.order_statistics import breakpoints, integrate
from spn.core.distributions.random import Source
from spn.core.distributions.replay import require_no_replay
from spn.core.expr.nodes import Exact, exact
from spn.core.immutable import immutable

UNRESOLVED = 1e-12  # below this probability, rounding hides the shape of the part under the cap


@immutable(kw_only=True, slots=False, enforced=True)
class Truncated(Distribution):
    """A continuous distribution that starts at ``low``, given that it is below ``high``."""

    whole: Distribution
    low: float
    high: float
    family: ClassVar[str] = "truncated"

    def __post_init__(self) -> None:
        assign(self, sample_size=leaves(self.whole)[0].distribution.sample_size, lost_order="")

    @cached_property
    def _mass(self) -> float:
        return float(self.whole.cdf(self.high))

    @cached_property
    def _points(self) -> Floats:
        return np.unique(np.minimum(breakpoints([self, self.whole]), self.high))

    @cached_property
    def _moments(self) -> tuple[float, float]:
        mean = float(integrate(self.survival, self._points)[0][0])

        def spread(x: Floats) -> Floats:
            return np.asarray(2 * (x - mean) * np.where(x < mean, -self.cdf(x), self.survival(x)))

        return mean, float(integrate(spread, np.union1d(self._points, [mean]))[0][0])

    @cached_property
    def sampled(self) -> Distribution:
        """The table from which simulations draw."""
        return decompose(self, self, SAMPLING_TOLERANCE).distribution()

    def mean(self) -> float:
        return self._moments[0]

    def variance(self) -> float:
        return self._moments[1]

    def cdf(self, x: Floats | float) -> Floats:
        return np.asarray(np.minimum(self.whole.cdf(x) / self._mass, 1.0))

    def survival(self, x: Floats | float) -> Floats:
        if self._mass < 0.5:
            return 1 - self.cdf(x)
        between = self.whole.survival(x) - self.whole.survival(self.high)
        return np.asarray(np.clip(between / self._mass, 0.0, 1.0))

    def quantile(self, p: Floats | float) -> Floats:
        levels = to_floats(p)
        inner = np.clip(self.whole.quantile(levels * self._mass), self.low, self.high)
        return np.select([levels <= 0, levels >= 1], [self.low, self.high], inner)

    def draw(self, rng: Source) -> float:
        return self.sampled.draw(rng)

    def encoded(self) -> Encoding:
        return self.sampled.encoded()

    def spelling(self, style: Style) -> str:
        return f"{self.whole.spelling(style)} below {format_argument(self.high, Role.WORK, style)}"


@immutable(kw_only=True, enforced=True)
class Capped(Mixture):
    """The distribution of ``min(X, cap)``, where X has the distribution ``whole``."""

    whole: Distribution
    cap: Exact
    family: ClassVar[str] = "min"

    def cdf(self, x: Floats | float) -> Floats:
        return np.where(to_floats(x) < float(self.cap), self.whole.cdf(x), 1.0)

    def quantile(self, p: Floats | float) -> Floats:
        return np.asarray(np.minimum(self.whole.quantile(p), float(self.cap)))

    def spelling(self, style: Style) -> str:
        return f"min({self.whole.spelling(style)}, {format_argument(self.cap, Role.WORK, style)})"


@lru_cache(maxsize=64)
def cap_distribution(distribution: Distribution, cap: Exact) -> Distribution:
    """Return the distribution of ``min(X, cap)``. Raise ValueError for an invalid cap."""
    not_negative("the cap", cap)
    check_magnitude(
        "the cap", cap
    )  # Even the least probability of a larger one would change the mean.
    if columns_of(distribution):
        raise ValueError("a joint or shared draw would lose its correlation")
    require_no_replay(distribution)
    parts = tuple(
        (max(leaf.prob * probability, LEAST_PROBABILITY), part)
        for leaf in leaves(distribution)
        for probability, part in _split(leaf, cap)
    )
    capped = Capped(parts=parts, whole=distribution, cap=cap)
    value = constant_value(capped)
    return capped if value is None or is_truncated(capped) else Deterministic(value=value)


def _split(leaf: Leaf, cap: Exact) -> Iterator[tuple[float, Distribution]]:
    """Yield the possible parts of a capped leaf, even those whose probability is rounded to 0."""
    d = leaf.distribution
    lacks_values = is_truncated(d) or d.family == "histogram"
    if atoms := d.atoms():
        values = tuple(min(leaf.shift + leaf.scale * x, cap) for x, _ in atoms)
        weights = tuple(p for _, p in atoms)
        table = Empirical(values=values, weights=weights, is_truncated=lacks_values)
        assign(table, sample_size=d.sample_size)
        yield 1.0, table
        return
    whole = Shifted(distribution=Scaled(distribution=d, by=leaf.scale), by=leaf.shift)
    # The quantile of a normal distribution at 0 is rounded.
    ends = [0.0, math.inf] if d.family == "normal" else d.support().tolist()
    low, high = (float(leaf.shift + leaf.scale * exact(x)) for x in ends)
    if high <= float(cap):
        yield 1.0, whole
        return
    below = float(whole.cdf(float(cap)))
    if below > UNRESOLVED:
        yield below, Truncated(whole=whole, low=low, high=float(cap))
    elif low < float(cap):
        yield below, Uniform(low=low, high=float(cap))
    yield float(whole.survival(float(cap))), Empirical(values=(cap,), is_truncated=lacks_values)
