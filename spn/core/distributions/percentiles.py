"""The member of a family that has two given statistics: the mean, the median or percentiles.

Each such family has a scale and a shape. The ratio of two statistics depends only on the shape, which
a search in one dimension finds. One of the statistics then gives the scale.
"""

import math
import re
from collections.abc import Callable, Mapping
from functools import cache
from itertools import pairwise

import numpy as np

from spn.core.distributions.base import Distribution
from spn.core.distributions.inversion import bisect_root
from spn.core.immutable import immutable

USUAL = ("mean", "median", "p90", "p95", "p99", "p999")
NARROWEST = 1e-7
GRID = 80  # spreads between which solutions are looked for
ZOOMS = 8  # each divides the spacing of the grid by 4
MAX_SKEW = 20  # mean over median, beyond which a solution is far-fetched
# Without a separator, only percentiles from 90 on have decimals: p100 is not the 10.0th.
_PERCENTILE = re.compile(r"p([0-9]{1,2})(?:[_.]([0-9]{1,6}))?|p(9[0-9])([0-9]{1,6})")


@immutable()
class Shapes:
    """The members of a family, as ``build(spread, scale)`` for spreads from 0 to ``widest``."""

    build: Callable[[float, float], Distribution]
    widest: float


def find_level(name: str) -> float | None:
    """Return the probability of a name such as median, p99 or p999, or None for any other."""
    if match := _PERCENTILE.fullmatch("p50" if name == "median" else name):
        return float(f"{match[1] or match[3]}.{match[2] or match[4] or 0}e-2") or None
    return None


def is_statistic(name: str) -> bool:
    """Return whether a name is that of the mean, the median or a percentile."""
    return name == "mean" or find_level(name) is not None


def match_statistics(family: str, shapes: Shapes, values: Mapping[str, float]) -> Distribution:
    """Return the distribution with two positive statistics, or raise ValueError unless there is one.

    Of several, those that are far-fetched do not count.
    """
    first, second = sorted(values, key=lambda name: find_level(name) or 0)
    ratio = values[second] / values[first]
    if find_level(first) == find_level(second):
        raise ValueError(f"{first} and {second} are the same; give another percentile or the mean")
    if first != "mean" and ratio < 1:
        raise ValueError(f"{second} must not be below {first}, but is {ratio:.4g} times as large")

    def scale(spread: float) -> Distribution:
        return shapes.build(spread, values[first] / _evaluate(shapes.build(spread, 1), first))

    found = [scale(spread) for spread in _find_spreads(family, shapes, first, second, ratio)]
    plausible = [d for d in found if not _is_far_fetched(d)]
    # A mean above a high percentile is more often a slip than the sign of an enormous tail.
    is_doubtful = ratio <= 1 and (find_level(second) or 0) > 0.5
    if len(plausible) == 1 or (len(found) == 1 and not is_doubtful):
        return (plausible or found)[0]
    other = "median" if first == "mean" and find_level(second) != 0.5 else "mean"
    other = "p99" if other == first else other
    readings = " or ".join(
        f"{other} = {_evaluate(d, other) / values[first]:.4g} * {first}"
        + (f" (cv {d.cv():.4g})" if math.isfinite(d.variance()) else "")
        for d in plausible or found
    )
    problem = (
        f"which {family} is meant? This {first} and {second} allow"
        if found[1:]
        else f"{second} is not above the mean, which {family} allows only with"
    )
    raise ValueError(f"{problem} {readings}; give two other statistics, or its parameters")


def _evaluate(distribution: Distribution, name: str) -> float:
    level = find_level(name)
    return distribution.mean() if level is None else float(distribution.quantile(level))


def _is_far_fetched(distribution: Distribution) -> bool:
    is_skewed = distribution.mean() > MAX_SKEW * _evaluate(distribution, "median")
    return is_skewed or math.isinf(distribution.variance())


def _find_spreads(
    family: str, shapes: Shapes, first: str, second: str, ratio: float
) -> list[float]:
    """Return each spread at which `second` is `ratio` times `first`, or raise ValueError."""

    @cache
    def miss(spread: float) -> float:
        member = shapes.build(spread, 1)
        with np.errstate(all="ignore"):  # A mean may be infinite, and a percentile may underflow.
            return float(
                np.log(np.divide(_evaluate(member, second), _evaluate(member, first)) / ratio)
            )

    grid = [
        s for s in np.geomspace(NARROWEST, shapes.widest, GRID).tolist() if not math.isnan(miss(s))
    ]
    for _ in range(ZOOMS):
        # Rounding errors must not count as changes of sign.
        clear = [s for s in grid if abs(miss(s)) > 1e-12]
        if not clear or all(abs(miss(s) - miss(grid[0])) < 1e-12 for s in grid):
            raise ValueError(
                f"{first} and {second} of {family} are always equal; give a percentile such as p99"
            )
        roots = [bisect_root(miss, a, b) for a, b in pairwise(clear) if miss(a) * miss(b) < 0]
        if clear[-1] != grid[-1]:
            roots.append(grid[-1])
        if roots:
            return roots
        # Two solutions may lie between neighbours, on both sides of the most extreme ratio.
        k = grid.index(min(clear, key=lambda s: abs(miss(s))))
        near = grid[max(k - 1, 0) : k + 2]
        grid = sorted({*grid, *np.geomspace(near[0], near[-1], 9).tolist()})
    with np.errstate(over="ignore"):
        low, high = ratio * np.exp([min(map(miss, grid)), max(map(miss, grid))])
    limits = [f"above {low:.4g}"] * int(low > 1e-4 or ratio <= low)
    limits += [f"below {high:.4g}"] * int(high < 1e4 or ratio >= high)
    raise ValueError(
        f"no {family} has this {first} and {second}: {second} / {first} is {ratio:.4g}, but must "
        f"be {' and '.join(limits)}"
    )
