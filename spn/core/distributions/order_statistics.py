"""Expected maximum of independent variables, such as the time to reach a barrier.

    E[max] = integral over t >= 0 of 1 - product over i of (1 - S_i(t))^(n_i)

The integral is computed by adaptive Gauss-Legendre quadrature between possible jumps and kinks.
Beyond the last of these, intervals double until the remainder is negligible or the floating-point
range ends, where a power-law tail is assumed. Using survival functions S keeps the far tail
accurate when there are many variables.
"""

import math
from collections.abc import Sequence

import numpy as np

from spn.core import budget
from spn.core.arrays import ArrayFunction, Floats
from spn.core.distributions.base import Distribution
from spn.core.distributions.deterministic import Deterministic
from spn.core.distributions.leaves import leaves

LEVELS = np.array(
    [
        0.0,
        1e-9,
        1e-6,
        1e-4,
        1e-3,
        0.01,
        0.05,
        0.1,
        0.25,
        0.5,
        0.75,
        0.9,
        0.95,
        0.99,
        0.999,
        1 - 1e-4,
        1 - 1e-6,
        1 - 1e-9,
    ]
)
NODES = 16
MAX_INTERVALS = 4096  # that are halved at one level
HALVINGS = 30
TOLERANCE = 1e-13
ROUNDING = 2e-15  # relative error of distribution functions and their sums
NEGLIGIBLE = 1e-17
NEGLIGIBLE_PER_VARIABLE = 1e-25  # for one variable among possibly millions
MAX_TIME = 1e290
TAIL_OCTAVES = 16  # octaves over which the tail index is estimated


def expected_maximum(distributions: Sequence[tuple[Distribution, int]]) -> tuple[float, float]:
    """Return the expected maximum and an estimate of its absolute error.

    Each pair ``(distribution, n)`` contributes n independent variables. The result is infinite if
    any mean is. Raises ValueError if there are no variables.
    """
    if not distributions or any(n < 1 for _, n in distributions):
        raise ValueError("the maximum needs at least one variable")
    lower_bound = max(distribution.mean() for distribution, _ in distributions)
    if not math.isfinite(lower_bound):
        return math.inf, 0.0
    if (len(distributions) == 1 and distributions[0][1] == 1) or all(
        isinstance(distribution, Deterministic) for distribution, _ in distributions
    ):
        return lower_bound, 0.0
    counts = np.array([n for _, n in distributions], dtype=float)[:, None]

    def beyond(t: Floats) -> Floats:
        """P(the largest exceeds t)."""
        with np.errstate(divide="ignore"):
            survivals = np.array([distribution.survival(t) for distribution, _ in distributions])
            logs: Floats = counts * np.log1p(-survivals)
        log_cdf = logs.sum(axis=0)
        return np.asarray(-np.expm1(log_cdf))

    return mean_of(
        beyond, breakpoints([distribution for distribution, _ in distributions]), lower_bound
    )


def mean_of(
    survival: ArrayFunction, points: Floats, size: float, tolerance: float = TOLERANCE
) -> tuple[float, float]:
    """Integrate a survival function; return the mean and its estimated absolute error.

    The function must be smooth between and beyond the ascending ``points``, which start at 0.
    ``size`` is a rough lower bound on the mean. A heavy tail can make the result infinite.
    """
    points = np.append(points, doublings(survival, float(points[-1]), size))
    total, error = integrate(lambda t: survival(t)[None, :], points, tolerance)
    rest, deviation = _power_tail(survival, float(points[-1]))
    mean = float(total[0]) + rest
    return mean, float(error[0]) + deviation + ROUNDING * mean if math.isfinite(mean) else 0.0


def doublings(
    survival: ArrayFunction, last: float, size: float, share: float = NEGLIGIBLE
) -> list[float]:
    """Return successive doublings of ``last`` until the tail is below ``share * size``."""
    end = last or size
    points = [] if last else [size]
    while end < MAX_TIME and end * float(survival(np.array([end]))[0]) > share * size:
        end *= 2
        points.append(end)
    return points


def _power_tail(survival: ArrayFunction, end: float) -> tuple[float, float]:
    """Integrate a power-law tail from ``end`` to infinity and estimate the error.

    The error comes from comparing two estimates of the tail index. See Karamata's theorem in N. H.
    Bingham, C. M. Goldie and J. L. Teugels, Regular Variation (Cambridge, 1987), section 1.5.
    """
    earlier, before, now = survival(
        end / np.array([2.0 ** (2 * TAIL_OCTAVES), 2.0**TAIL_OCTAVES, 1.0])
    ).tolist()
    if now == 0:
        return 0.0, 0.0
    index = math.log2(before / now) / TAIL_OCTAVES
    other = math.log2(earlier / before) / TAIL_OCTAVES
    if index <= 1:
        return math.inf, 0.0
    integral = end * now / (index - 1)
    return integral, (abs(index - other) + ROUNDING) / (index - 1) * integral


def breakpoints(distributions: Sequence[Distribution]) -> Floats:
    """Return points between which all the distribution functions are smooth.

    These are 0, atoms, ends of supports, selected quantiles and geometrically spaced tail points.
    The tail points keep quadrature from missing a tail inside a wide interval.
    """
    points: set[float] = {0.0}
    for distribution in distributions:
        for leaf in leaves(distribution):
            scale = float(leaf.scale)
            shift = float(leaf.shift)
            atoms = leaf.distribution.atoms()
            inner = (
                np.array([float(v) for v, _ in atoms])
                if atoms is not None
                else _levels(leaf.distribution)
            )
            points.update((shift + scale * inner[np.isfinite(inner)]).tolist())
    return np.array(sorted(t for t in points if 0 <= t < math.inf))


def _grade(points: Floats) -> Floats:
    """Divide intervals that are much wider than a neighbour, whose mode has its tail in them."""
    gaps = np.diff(points[np.isfinite(points)])
    factors = 8.0 ** np.arange(1, 17)
    graded = [points]
    for point, left, right in zip(points[1:], gaps, gaps[1:], strict=False):
        steps = factors[factors * (8 * min(left, right)) < max(left, right)]
        graded.append(point + steps * (left if left < right else -right))
    return np.unique(np.concatenate(graded))


def _levels(distribution: Distribution) -> Floats:
    low = _grade(np.unique(distribution.quantile(LEVELS)))
    end = float(distribution.quantile(1.0))
    if math.isfinite(end):
        return np.append(low, end)
    return np.append(
        low,
        doublings(distribution.survival, float(low[-1]), float(low[-1]), NEGLIGIBLE_PER_VARIABLE),
    )


def integrate(
    f: ArrayFunction,
    points: Floats,
    tolerance: float = TOLERANCE,
    more: float = 0.0,
    nodes: int = NODES,
) -> tuple[Floats, Floats]:
    """Integrate each row of ``f`` over the range of ``points``, with error estimates.

    ``tolerance`` is relative to the largest integral plus ``more``, the size of any term that the
    caller will add. Each interval gets a rule with ``nodes`` points, and is halved until that suffices.
    """
    low = points[:-1]
    high = points[1:]
    total = error = np.zeros(1)
    for k in range(HALVINGS + 1):
        if not len(low):
            break
        middle = (low + high) / 2
        whole = _gauss(f, low, high, nodes)
        halves = _gauss(f, low, middle, nodes) + _gauss(f, middle, high, nodes)
        deviation = np.abs(whole - halves)
        size = more + float(np.max(np.abs(halves).sum(axis=1))) + float(np.max(np.abs(total)))
        enough = np.maximum(tolerance * size / len(points), ROUNDING * np.abs(halves))
        open_ = (deviation > enough).any(axis=0) & (k < HALVINGS)
        # Rounding noise in f would double the intervals at every level; it counts as error instead.
        open_ &= open_.sum() <= max(MAX_INTERVALS, 8 * len(points))
        total = total + halves[:, ~open_].sum(axis=1)
        error = error + deviation[:, ~open_].sum(axis=1)
        low = np.concatenate([low[open_], middle[open_]])
        high = np.concatenate([middle[open_], high[open_]])
    return np.asarray(total), np.asarray(error)


def _gauss(f: ArrayFunction, low: Floats, high: Floats, nodes: int) -> Floats:
    """One Gauss-Legendre rule on each interval (columns)."""
    budget.check()
    x, w = np.polynomial.legendre.leggauss(nodes)
    half = (high - low) / 2
    at = (low + high)[:, None] / 2 + half[:, None] * x
    values = f(at.ravel()).reshape(-1, len(low), nodes)
    return np.asarray((values @ w) * half)
