"""The mean of the largest of independent variables: how long a barrier waits.

    E[max] = integral over t >= 0 of 1 - product over i of (1 - S_i(t))^(n_i),    S = 1 - F

by composite Gauss-Legendre quadrature between the places where a distribution may have a jump or a
kink, intervals halved until two rules agree. Past the last such place intervals double in length
until what is beyond is negligible, or as far as numbers reach; there the survival function is taken
to fall as a power. With S in place of F nothing is lost where many variables make a far tail count.
"""

from __future__ import annotations

import math
from collections.abc import Callable, Sequence

import numpy as np

from spn.core.distributions.base import Distribution, Floats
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
HALVINGS = 30
TOLERANCE = 1e-13
ROUNDING = 2e-15  # relative: what functions of distributions and sums of them are off by
NEGLIGIBLE = 1e-17
SURELY = 1e-25  # the same where it may be one of millions
FARTHEST = 1e290
LEVER = 16  # powers of two over which the fall of a tail is measured


def expected_maximum(distributions: Sequence[tuple[Distribution, int]]) -> tuple[float, float]:
    """The mean of the largest of ``n`` independent variables of each distribution, and an estimate
    of its absolute error; inf where a mean is.

    ValueError without any variable.
    """
    if not distributions or any(n < 1 for _, n in distributions):
        raise ValueError("the largest of no variables")
    least = max(distribution.mean() for distribution, _ in distributions)
    if not math.isfinite(least):
        return math.inf, 0.0
    if (len(distributions) == 1 and distributions[0][1] == 1) or all(
        isinstance(distribution, Deterministic) for distribution, _ in distributions
    ):
        return least, 0.0
    counts = np.array([n for _, n in distributions], dtype=float)[:, None]

    def beyond(t: Floats) -> Floats:
        """P(the largest exceeds t)."""
        with np.errstate(divide="ignore"):
            return np.asarray(
                -np.expm1(
                    (
                        counts
                        * np.log1p(
                            -np.array(
                                [distribution.survival(t) for distribution, _ in distributions]
                            )
                        )
                    ).sum(axis=0)
                )
            )

    return mean_of(beyond, breakpoints([distribution for distribution, _ in distributions]), least)


def mean_of(
    survival: Callable[[Floats], Floats], points: Floats, size: float
) -> tuple[float, float]:
    """The mean of a time with a survival function that is smooth between ascending ``points``, the
    first of them 0, and beyond; and an estimate of the absolute error. ``size`` is something that
    the mean is not much smaller than. inf where the tail says so.
    """
    points = np.append(points, doublings(survival, float(points[-1]), size))
    total, error = integrate(lambda t: survival(t)[None, :], points)
    rest, off = _power_tail(survival, float(points[-1]))
    mean = float(total[0]) + rest
    return mean, float(error[0]) + off + ROUNDING * mean if math.isfinite(mean) else 0.0


def doublings(
    survival: Callable[[Floats], Floats], last: float, size: float, share: float = NEGLIGIBLE
) -> list[float]:
    """Points beyond the ``last``, each twice the one before, up to where what is beyond is less
    than a ``share`` of ``size``.
    """
    end, found = last or size, [] if last else [size]
    while end < FARTHEST and end * float(survival(np.array([end]))[0]) > share * size:
        end *= 2
        found.append(end)
    return found


def _power_tail(survival: Callable[[Floats], Floats], end: float) -> tuple[float, float]:
    """The integral from ``end`` on of a survival function that falls as t^-a from there, a from its
    values at the end and before; and its error, from another estimate of a. Source: Karamata's
    theorem, N. H. Bingham, C. M. Goldie and J. L. Teugels, Regular Variation (Cambridge, 1987),
    section 1.5.
    """
    earlier, before, now = survival(end / np.array([2.0 ** (2 * LEVER), 2.0**LEVER, 1.0])).tolist()
    if now == 0:
        return 0.0, 0.0
    index, other = math.log2(before / now) / LEVER, math.log2(earlier / before) / LEVER
    if index <= 1:
        return math.inf, 0.0
    found = end * now / (index - 1)
    return found, (abs(index - other) + ROUNDING) / (index - 1) * found


def breakpoints(distributions: Sequence[Distribution]) -> Floats:
    """Places between which all distribution functions are smooth, as far as the distributions tell:
    0, jumps, ends, some quantiles, and in each tail points that double the distance from where it
    began, so that none is lost in a wide gap between two others.
    """
    found: set[float] = {0.0}
    for distribution in distributions:
        for leaf in leaves(distribution):
            scale, shift = float(leaf.scale), float(leaf.shift)
            atoms = leaf.distribution.atoms()
            inner = (
                np.array([float(v) for v, _ in atoms])
                if atoms is not None
                else _levels(leaf.distribution)
            )
            found.update((shift + scale * inner[np.isfinite(inner)]).tolist())
    return np.array(sorted(t for t in found if 0 <= t < math.inf))


def _levels(distribution: Distribution) -> Floats:
    low = np.asarray(distribution.quantile(LEVELS))
    end = float(distribution.quantile(1.0))
    if math.isfinite(end):
        return np.append(low, end)
    return np.append(low, doublings(distribution.survival, float(low[-1]), float(low[-1]), SURELY))


def integrate(
    f: Callable[[Floats], Floats], points: Floats, tolerance: float = TOLERANCE, more: float = 0.0
) -> tuple[Floats, Floats]:
    """Integrals of the rows of ``f`` from the first to the last of ``points``, and estimates of
    their errors: about ``tolerance`` of the largest, and of what there is ``more``, to which they
    will be added.
    """
    low, high = points[:-1], points[1:]
    total = error = np.zeros(1)
    for k in range(HALVINGS + 1):
        if not len(low):
            break
        middle = (low + high) / 2
        whole = _gauss(f, low, high)
        halves = _gauss(f, low, middle) + _gauss(f, middle, high)
        off = np.abs(whole - halves)
        size = more + float(np.max(np.abs(halves).sum(axis=1))) + float(np.max(np.abs(total)))
        enough = np.maximum(tolerance * size / len(points), ROUNDING * np.abs(halves))
        open_ = (off > enough).any(axis=0) & (k < HALVINGS)
        total = total + halves[:, ~open_].sum(axis=1)
        error = error + off[:, ~open_].sum(axis=1)
        low, high = (
            np.concatenate([low[open_], middle[open_]]),
            np.concatenate([middle[open_], high[open_]]),
        )
    return np.asarray(total), np.asarray(error)


def _gauss(f: Callable[[Floats], Floats], low: Floats, high: Floats) -> Floats:
    """One Gauss-Legendre rule on each interval (columns)."""
    x, w = np.polynomial.legendre.leggauss(NODES)
    half = (high - low) / 2
    at = (low + high)[:, None] / 2 + half[:, None] * x
    values = f(at.ravel()).reshape(-1, len(low), NODES)
    return np.asarray((values @ w) * half)
