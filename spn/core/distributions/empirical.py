"""The empirical distribution: values with weights."""

import math
from bisect import bisect_right
from collections.abc import Sequence
from dataclasses import field
from itertools import compress
from typing import ClassVar

import numpy as np

from spn.core import budget
from spn.core.arrays import Floats, sum_tails
from spn.core.distributions.base import FULL, Atoms, Distribution, Encoding, Style, to_floats
from spn.core.distributions.family import (
    Arguments,
    Family,
    Form,
    Parameter,
    Role,
    Shape,
    assign,
    finite,
    format_argument,
    not_negative,
    vector,
)
from spn.core.distributions.random import Source
from spn.core.expr.nodes import Exact
from spn.core.immutable import immutable
from spn.kernels import Sampler

MAX_LISTED = 6  # values that a short description lists
MIN_SAMPLE = 10  # distinct values without weights that are taken for measurements


@immutable(kw_only=True, enforced=True)
class Empirical(Distribution):
    """Discrete distribution on ``values`` with optional ``weights``.

    Values are stored exactly, sorted and without duplicates. Weights are equal by default and are
    normalised to probabilities. Sampling is by inversion. ``is_truncated`` marks a computed table that
    omits values of negligible probability.
    """

    values: tuple[Exact, ...]
    weights: tuple[float, ...] = ()
    is_truncated: bool = field(default=False, repr=False, compare=False)
    sums: tuple[float, ...] = field(init=False, repr=False, compare=False)
    # Thousands of transitions may share one table.
    _atoms: tuple[tuple[Exact, float], ...] = field(init=False, repr=False, compare=False)
    _moments: tuple[float, float] = field(init=False, repr=False, compare=False)
    family: ClassVar[str] = "empirical"

    def __post_init__(self) -> None:
        values, floats, weights = _merge_duplicates(self.values, self.weights)
        total = math.fsum(weights.tolist())
        if total <= 0:
            raise ValueError("the weights of empirical sum to 0")
        is_possible = weights > 0
        floats = floats[is_possible]
        weights = weights[is_possible]
        shares = weights / total
        assign(
            self,
            values=tuple(compress(values, is_possible.tolist())),
            weights=tuple(shares.tolist()),
            sums=(*(np.cumsum(weights[:-1]) / total).tolist(), 1.0),
        )
        mean = math.fsum((shares * floats).tolist())
        variance = math.fsum(
            w * (v - mean) ** 2 for v, w in zip(floats.tolist(), self.weights, strict=True)
        )
        atoms = tuple(zip(self.values, self.weights, strict=True))
        assign(self, _atoms=atoms, _moments=(mean, variance))

    def __hash__(self) -> int:
        return hash(self.values[:: 1 + len(self.values) // 8])  # a table can be long

    def __repr__(self) -> str:
        return self.describe()

    def mean(self) -> float:
        return self._moments[0]

    def variance(self) -> float:
        return self._moments[1]

    def cdf(self, x: Floats | float) -> Floats:
        return np.asarray(
            np.concatenate(([0.0], self.sums))[
                np.searchsorted(self._floats(), to_floats(x), side="right")
            ]
        )

    def survival(self, x: Floats | float) -> Floats:
        above = np.append(sum_tails(self.weights), 0.0)
        above[0] = 1.0
        return np.asarray(above[np.searchsorted(self._floats(), to_floats(x), side="right")])

    def quantile(self, p: Floats | float) -> Floats:
        levels = np.asarray(p, dtype=float)
        # The sums round to 1 before the largest value if that is very improbable.
        positions = np.where(levels < 1, np.searchsorted(self.sums, levels, side="left"), -1)
        return np.asarray(self._floats()[positions])

    def draw(self, rng: Source) -> float:
        return float(self.values[bisect_right(self.sums, rng.random())])

    def atoms(self) -> Atoms:
        return self._atoms

    def encoded(self) -> Encoding:
        return Sampler.EMPIRICAL, self.sums + tuple(float(v) for v in self.values)

    def spelling(self, style: Style) -> str:
        if style.digits < FULL and not style.is_source and len(self.values) > MAX_LISTED:
            low, high = (
                format_argument(v, Role.WORK, style) for v in (self.values[0], self.values[-1])
            )
            return f"empirical({len(self.values)} values from {low} to {high})"
        values = format_argument(self.values, Role.WORK, style)
        if len(set(self.weights)) == 1:
            return f"empirical({values})"
        exact = Style(digits=FULL) if style.is_source else style
        return f"empirical({values}, weights={format_argument(self.weights, Role.NUMBER, exact)})"

    def _floats(self) -> Floats:
        return np.array(self.values, dtype=float)


def _merge_duplicates(
    values: Sequence[Exact], weights: Sequence[float]
) -> tuple[list[Exact], Floats, Floats]:
    """Return the distinct values in ascending order, their floats, and the total weight of each."""
    if not values:
        raise ValueError("empirical needs at least one value")
    if weights and len(weights) != len(values):
        raise ValueError(f"empirical has {len(values)} values but {len(weights)} weights")
    budget.check()
    floats = [not_negative("a value of empirical", value) for value in values]
    shares = [not_negative("a weight", weight) for weight in weights] or [1.0] * len(values)
    # A pair of integers is hashed much faster than a fraction.
    first: dict[tuple[int, int], int] = {}
    totals: dict[int, float] = {}
    for i in sorted(range(len(values)), key=floats.__getitem__):
        k = first.setdefault(values[i].as_integer_ratio(), i)
        totals[k] = totals.get(k, 0.0) + shares[i]
    budget.check()
    distinct = [values[k] for k in totals]
    return distinct, np.array([floats[k] for k in totals]), np.array([*totals.values()])


def _build(arguments: Arguments) -> Empirical:
    weights = (
        tuple(finite("a weight", w) for w in vector(arguments, "weights"))
        if "weights" in arguments
        else ()
    )
    values = vector(arguments, "values")
    distribution = Empirical(values=values, weights=weights)
    if not weights and len(distribution.values) >= MIN_SAMPLE:
        assign(distribution, sample_size=len(values))
    return distribution


FAMILY = Family(
    name="empirical",
    distribution=Empirical,
    summary="one of the listed values, equally likely or by weights",
    forms=(
        Form(
            parameters=(
                Parameter(name="values", role=Role.WORK, shape=Shape.LIST, positional=True),
                Parameter(name="weights", shape=Shape.LIST, required=False),
            ),
            build=_build,
        ),
    ),
)
