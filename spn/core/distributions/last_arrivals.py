"""A fixed sample of the times at which the last of n workers reaches fractions of its work.

These times are dependent and have no tractable joint distribution, so they are tabulated on equally
likely rows. The table preserves means, but not the tails beyond a probability of 1 / ROWS.
"""

from __future__ import annotations

from fractions import Fraction
from functools import lru_cache

import numpy as np

from spn.core.distributions.arithmetic import constant_value, maximum
from spn.core.distributions.base import Distribution, Floats
from spn.core.expr.nodes import Exact

ROWS = 1680  # divisible by 1 to 8 and by 10, so short lists of values stay exact
MAX_EXACT_VALUES = 100
MAX_MEAN_ERROR = 1e-3
LEVELS = np.concatenate(([0.0], 1 / (1 + np.exp(-np.linspace(-10, 21, 3200))), [1.0]))


ROW_SUFFIX = ".maximum"  # of the joint rows that hold these tables


class CellMean(float):
    """A value that stands for a range of quantiles, so that ties with it have no meaning."""


def last_arrivals(
    work: Distribution, n: int, start: Distribution, fractions: tuple[Exact, ...]
) -> tuple[Exact, ...]:
    """Return equally likely values of M(f), the largest of ``n`` draws of start + f * work.

    With two fractions f and g, return M(g) - M(f). Values at the same position come from the same
    draws for all fractions. If nothing is random, there is one value.
    """
    if n < 1 or not 0 <= fractions[0] <= fractions[-1]:
        raise ValueError("maximum needs at least 1 draw, and fractions that increase from 0")
    if (a := constant_value(start)) is not None and (b := constant_value(work)) is not None:
        return (b * (fractions[1] - fractions[0]) if fractions[1:] else a + b * fractions[0],)
    starts, works = _sample_pareto_fronts(start, work, n)
    times = [(starts + float(f) * works).max(axis=0) for f in fractions]
    return _decimals(np.diff(times, axis=0, prepend=0.0)[-1])


@lru_cache(maxsize=16)
def _sample_pareto_fronts(first: Distribution, second: Distribution, n: int) -> Floats:
    """Sample those of ``n`` independent pairs that no other exceeds in both values.

    Each round takes the pairs with the largest first and the largest second value, and continues in
    the rectangle of quantiles between them. The sample is a fixed Latin hypercube. The result has
    shape (2, pairs, ROWS) and is padded with zeros.
    """
    rng = np.random.default_rng(0)
    both = (first, second)
    remaining = np.full(ROWS, n)
    low = np.zeros((2, 1))
    high = np.ones((2, 1))
    pairs: list[Floats] = []
    while remaining.any():
        cells = rng.permuted(np.tile(np.arange(ROWS), (5, 1)), axis=1)
        uniform = (cells + 0.5) / ROWS
        high = low + (high - low) * uniform[:2] ** (1 / np.maximum(remaining, 1))
        low = low + (high - low) * uniform[2:4]
        largest, partner = (
            np.array([first.quantile(p[0]), second.quantile(p[1])]) for p in (high, low)
        )
        if not pairs:  # midpoints of the cells would cut off the tails
            means = np.array([_equal_cell_means(maximum(d, n)) for d in both])
            largest = np.take_along_axis(means, cells[:2], axis=1)
        distinct = uniform[4] * remaining > 1  # otherwise one pair has both largest values
        for other in np.eye(2, dtype=bool):
            pairs.append(np.where(other[:, None] & distinct, partner, largest) * (remaining > 0))
        remaining = rng.binomial(distinct * (remaining - 2), (1 - uniform[2:4]).prod(axis=0))
    return np.stack(pairs, axis=1)


def _equal_cell_means(distribution: Distribution) -> Floats:
    """Average the quantile function over ROWS intervals of equal probability."""
    if (atoms := distribution.atoms()) is not None:
        values, weights = np.array(sorted(atoms), dtype=float).T
    else:
        values = distribution.quantile((LEVELS[1:] + LEVELS[:-1]) / 2)
        weights = np.diff(LEVELS)
        # A gap between two modes must not lie within a cell.
        is_gap = np.diff(values) * weights[1:] > MAX_MEAN_ERROR / 2 * distribution.mean()
        if is_gap.any():
            levels = np.union1d(LEVELS, distribution.cdf((values[1:] + values[:-1])[is_gap] / 2))
            values = distribution.quantile((levels[1:] + levels[:-1]) / 2)
            weights = np.diff(levels)
        ratio = distribution.mean() / (values @ weights)
        if not abs(ratio - 1) < MAX_MEAN_ERROR:
            raise ValueError(f"the tail of {distribution.describe()} is too heavy to tabulate")
        values = values * ratio
    # Accumulating from the top keeps the precision of small tail probabilities.
    above = np.append(0.0, np.cumsum(weights[::-1]))
    integral = np.append(0.0, np.cumsum((values * weights)[::-1]))
    return np.diff(np.interp(np.linspace(1, 0, ROWS + 1), above, -ROWS * integral))


def _decimals(values: Floats) -> tuple[Exact, ...]:
    """Round to nine digits, which restores exact decimals such as 0.1 + 0.2."""
    if len(np.unique(values.astype(np.float32))) > MAX_EXACT_VALUES:
        return tuple(map(CellMean, np.maximum(values, 0.0).tolist()))
    return tuple(Fraction(f"{max(value, 0.0):.9g}") for value in values.tolist())
