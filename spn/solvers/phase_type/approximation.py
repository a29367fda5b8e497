"""Phase-type distributions near any distribution: by moments, or by mixtures of Erlangs that
converge to it.

Mixtures of Erlangs. ``converging(distribution, k)`` spreads the distribution over the points j/c, c
= k/mean, each value over the two points beside it so that its mean is kept, and makes an Erlang
distribution of j stages of every point. All measures that depend smoothly on the distribution have
an expansion in powers of 1/k, so that extrapolation (Romberg) from k, 2k, 4k … gains an order each.
A constant becomes the Erlang distribution of k stages. Source: S. Asmussen, Applied Probability and
Queues, 2nd ed. (Springer, 2003), theorem III.4.2; H. C. Tijms, Stochastic Models (Wiley, 1994), p.
163.

Three moments. The acyclic distribution of fewest phases that has them: see :func:`three_moments`.
"""

from __future__ import annotations

import math
from collections.abc import Callable
from dataclasses import dataclass

import numpy as np
from numpy.typing import NDArray

from spn.core.distributions.acyclic import Acyclic
from spn.core.distributions.base import Distribution, Floats
from spn.core.distributions.hyperexponential import balanced

Bools = NDArray[np.bool_]

MAX_PHASES = 1_000
TAIL = 1e-8  # of a distribution is beyond the points, or what is beyond
FAR = 30.0  # means
FORGOTTEN = 1e-13  # chances of a first phase that are given to the next
NODES = 8  # Gauss points in every interval
GRID = 400  # points at which distributions are compared
FASTEST = 1000.0  # times the pace of n phases: no phase is faster
ALIKE = 1e-9  # relative, to which moments are alike
SEARCHED = 400  # places where a root is looked for, towards each end
BISECTIONS = 60
MAX_SPREAD = 1e12  # of the third moment to the cube of the mean


class Unfit(ValueError):
    """No such approximation: the message says why."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Distance:
    """Between two distributions: ``kolmogorov``, the largest difference of their distribution
    functions, and ``area`` between those, over the mean of the first (the Wasserstein distance of
    order 1).
    """

    kolmogorov: float
    area: float


def distance(distribution: Distribution, other: Distribution) -> Distance:
    """Both distances, on a grid of quantiles of the two distributions that is refined where jumps
    are; the largest difference is met to the grid's precision, the area to some percent.
    """
    p = (np.arange(GRID) + 0.5) / GRID
    points = np.unique(
        np.concatenate(
            [
                distribution.quantile(p),
                [float(distribution.quantile(1 - 1e-6))],
                np.linspace(0, 4 * distribution.mean(), GRID),
            ]
        )
    )
    points = points[np.isfinite(points)]
    below = np.nextafter(points, -np.inf)
    gap = np.abs(distribution.cdf(points) - other.cdf(points))
    gap_before = np.abs(distribution.cdf(below) - other.cdf(points))
    area = float(np.sum((gap[:-1] + gap_before[1:]) / 2 * np.diff(points)))
    return Distance(
        kolmogorov=float(max(gap.max(), gap_before.max())), area=area / distribution.mean()
    )


# --- mixtures of Erlangs --------------------------------------------------------------------------


def converging(distribution: Distribution, k: int) -> Acyclic:
    """The mixture of Erlangs of ``k`` stages a mean; its mean is that of the distribution. Unfit
    where it takes too many phases, or where the mean is 0 or infinite.

    What lies beyond the last point (``FAR`` means, or all but 1e-8 of the distribution) is that
    point plus an exponential of the right mean; what is nearer to 0 than to the first point goes to
    the first point, and all rates are changed so that the mean is kept.
    """
    mean = distribution.mean()
    if not 0 < mean < math.inf:
        raise Unfit("its mean is infinite" if mean > 0 else "it is 0")
    top = min(float(distribution.quantile(1 - TAIL)), FAR * mean)
    n = max(1, math.ceil(k * top / mean * (1 - 1e-12)))
    if n > MAX_PHASES:
        raise Unfit(f"{k} stages a mean take {n} phases")
    pace = k / mean
    weights = _points(distribution, n, pace)
    beyond = 1.0 - float(np.sum(weights))
    alpha = np.concatenate([[max(0.0, beyond)], weights[:0:-1]])
    alpha[-1] += weights[0]
    alpha = _tidied(alpha)
    rates = np.full(n + 1, pace)
    if alpha[0] > 0:
        rates[0] = 1 / _excess(distribution, n / pace, float(alpha[0]))
    else:
        alpha, rates = alpha[1:], rates[1:]
    first = int(np.flatnonzero(alpha)[0])
    made = Acyclic(
        alpha=tuple((alpha[first:] / alpha.sum()).tolist()), rates=tuple(rates[first:].tolist())
    )
    return Acyclic(alpha=made.alpha, rates=tuple(r * made.mean() / mean for r in made.rates))


def _excess(distribution: Distribution, top: float, beyond: float) -> float:
    """The mean of what exceeds ``top``, given that it does, which has the chance ``beyond``: over
    the quantiles on a logarithmic scale.
    """
    y = np.linspace(0.0, 12.0, 241)
    over = np.maximum(np.asarray(distribution.quantile(1 - beyond * np.exp(-y))) - top, 0.0)
    found = float(_simpson(over * np.exp(-y), y[1]))
    return found if 0 < found < math.inf else top


def _points(distribution: Distribution, n: int, pace: float) -> Floats:
    """The chances of 0, 1, …, n points when every value goes to the two beside it in proportion;
    what is beyond n points is left out.
    """
    atoms = distribution.atoms()
    if atoms is not None:
        return _points_of_atoms([(float(v), p) for v, p in atoms], n, pace)
    node, weight = np.polynomial.legendre.leggauss(NODES)
    middle = (np.arange(n) + 0.5) / pace
    # the mean of F over each interval
    inside = (distribution.cdf(middle[:, None] + node[None, :] / (2 * pace)) @ weight) / 2
    level = np.concatenate([[0.0], inside])
    last = float(distribution.cdf(n / pace))
    chance = np.diff(np.concatenate([level, [last]]))
    return np.maximum(chance, 0.0)


def _points_of_atoms(atoms: list[tuple[float, float]], n: int, pace: float) -> Floats:
    chance = np.zeros(n + 1)
    for v, p in atoms:
        x = v * pace
        if x > n * (1 + 1e-9):
            continue
        x = min(x, float(n))
        j = min(int(x + 1e-9), n - 1) if n else 0
        part = x - j
        chance[j] += p * (1 - part)
        chance[min(j + 1, n)] += p * part
    return chance


def _tidied(alpha: Floats) -> Floats:
    """Tiny chances of the first phase are given to the next one, each of them a transition less."""
    found = alpha.copy()
    for i in range(len(found) - 1):
        if 0 < found[i] < FORGOTTEN:
            found[i + 1] += found[i]
            found[i] = 0.0
    return found


# --- moments --------------------------------------------------------------------------------------


def two_moments(distribution: Distribution) -> Distribution:
    """A distribution of few phases with the mean and the variance: below a coefficient of variation
    of 1 a mixture of Erlangs of k - 1 and k stages of one rate (Tijms 1994, p. 358), from 1 on two
    exponentials of balanced means. Unfit for constants and infinite variances.
    """
    mean, cv = distribution.mean(), distribution.cv()
    if not math.isfinite(cv):
        raise Unfit("its variance is infinite")
    if cv >= 1:
        return balanced(mean, cv)
    if cv * cv * MAX_PHASES < 1:
        raise Unfit(f"a coefficient of variation of {cv:.3g} takes more than {MAX_PHASES} phases")
    square = cv * cv
    k = max(2, math.ceil(1 / square - 1e-9))
    p = (k * square - math.sqrt(max(0.0, k * (1 + square) - k * k * square))) / (1 + square)
    alpha = [1 - p, p, *[0.0] * (k - 2)]
    return Acyclic(alpha=tuple(max(0.0, a) for a in alpha), rates=((k - p) / mean,) * k)


def third_moment(distribution: Distribution) -> float:
    """E X^3 by quadrature over quantiles, both halves on their own logarithmic scale; infinite
    where the tail has not died out.
    """
    y = np.linspace(0.0, 32.0, 6_401)
    with np.errstate(over="ignore"):
        low = np.asarray(distribution.quantile(0.5 * np.exp(-y))) ** 3 * 0.5 * np.exp(-y)
        high = np.asarray(distribution.quantile(1 - 0.5 * np.exp(-y))) ** 3 * 0.5 * np.exp(-y)
    total = float(_simpson(low, y[1]) + _simpson(high, y[1]))
    return math.inf if high[-1] > 0.1 * high[len(y) // 2] > 0 or not math.isfinite(total) else total


def _simpson(values: Floats, step: float) -> float:
    return float(
        step / 3 * (values[0] + values[-1] + 4 * values[1:-1:2].sum() + 2 * values[2:-1:2].sum())
    )


def three_moments(distribution: Distribution) -> Acyclic:
    """The acyclic phase-type distribution of fewest phases with the mean, the variance and the
    third moment, in canonical form.

    Whatever n acyclic phases can have for three moments, n - 1 of one rate and an exponential of
    another can: the exponential first or last, and the part that comes first left out with some
    chance. Source: A. Bobbio, A. Horváth and M. Telek, Matching three moments with minimal acyclic
    phase type distributions, Stoch. Models 21 (2005) 303, doi:10.1081/STM-200056210. Unfit for
    constants, infinite moments and where that takes too many phases.
    """
    mean, variance, third = distribution.mean(), distribution.variance(), third_moment(distribution)
    if not math.isfinite(third) or third > MAX_SPREAD * mean**3:
        raise Unfit("its third moment is infinite")
    if variance <= 0:
        raise Unfit("it is constant")
    second, third = 1 + variance / mean**2, third / mean**3
    least = max(1, math.ceil((1 - ALIKE) / (second - 1)))
    erlang = (least + 1) / least, (least + 1) * (least + 2) / least**2
    if abs(second - erlang[0]) <= ALIKE and abs(third - erlang[1]) <= ALIKE * third:
        return Acyclic(alpha=(1.0, *(0.0,) * (least - 1)), rates=(least / mean,) * least)
    for n in range(max(2, least), MAX_PHASES + 1):
        for way in (_exponential_first, _exponential_last):
            found = way(n - 1, second, third)
            # else one phase is nearly a value of 0
            if found is not None and min(found[1]) * FASTEST * n >= 1:
                alpha, means = found
                return Acyclic(alpha=alpha, rates=tuple(1 / (mean * x) for x in means))
    raise Unfit(f"its three moments take more than {MAX_PHASES} phases")


# chances of the first phase, mean times in the phases
Chain = tuple[tuple[float, ...], tuple[float, ...]]


def _exponential_first(k: int, second: float, third: float) -> Chain | None:
    """With a chance p an exponential time of mean b, then k phases of mean a, the mean of all being
    1.
    """

    def parts(rest: Floats) -> tuple[Floats, Floats, Floats]:
        """a, b and the third moment, where ``rest`` = p b is the mean of the first part."""
        a = (1 - rest) / k
        twice = second - (1 + 1 / k) * (1 - rest) ** 2 - 2 * rest * (1 - rest)  # 2 p b^2
        b = twice / (2 * rest)
        erlang = (1 - rest) ** 2 * (k + 1) / k
        return (
            a,
            b,
            erlang * (k + 2) * a + 3 * erlang * rest + 3 * (1 - rest) * twice + 3 * b * twice,
        )

    rest = _root(parts, third, lambda x, b: x / b)
    if rest is None:
        return None
    a, b, _ = (float(x) for x in parts(np.array(rest)))
    p = min(1.0, rest / b)
    return (p, 1 - p, *(0.0,) * (k - 1)), (b, *(a,) * k)


def _exponential_last(k: int, second: float, third: float) -> Chain | None:
    """With a chance p first k phases of mean a, then an exponential time of mean b, the mean of all
    being 1.
    """

    def parts(rest: Floats) -> tuple[Floats, Floats, Floats]:
        """b, a and the third moment, where ``rest`` = p k a is the mean of the first part."""
        b = 1 - rest
        square = second - 2 * b * b - 2 * b * rest  # p k (k + 1) a^2
        a = square / ((k + 1) * rest)
        return b, a, 6 * b**3 + 6 * b * b * rest + 3 * b * square + (k + 2) * a * square

    rest = _root(parts, third, lambda x, a: x / (k * a))
    if rest is None:
        return None
    b, a, _ = (float(x) for x in parts(np.array(rest)))
    p = min(1.0, rest / (k * a))
    return (p, *(0.0,) * (k - 1), 1 - p), (*(a,) * k, b)


def _root(
    parts: Callable[[Floats], tuple[Floats, Floats, Floats]],
    third: float,
    chance: Callable[[Floats, Floats], Floats],
) -> float | None:
    """A mean of the first part with which the third moment is right and all is a probability or
    positive, or None.
    """

    def off(x: Floats) -> tuple[Floats, Bools]:
        with np.errstate(divide="ignore", invalid="ignore"):
            _, free, found = parts(x)
            return found - third, (free > 0) & (chance(x, free) <= 1 + ALIKE)

    near = np.geomspace(1e-12, 0.5, SEARCHED)
    x = np.unique(np.concatenate([near, 1 - near]))
    gap = off(x)[0]
    for i in np.flatnonzero(gap[:-1] * gap[1:] <= 0).tolist():
        low, high, sign = x[i], x[i + 1], gap[i]
        for _ in range(BISECTIONS):
            middle = (low + high) / 2
            low, high = (middle, high) if off(middle)[0] * sign > 0 else (low, middle)
        left, fine = off(high)
        if fine and abs(left) <= ALIKE * third:
            return float(high)
    return None
