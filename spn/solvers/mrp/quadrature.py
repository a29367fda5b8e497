"""Quadrature over a work distribution, for integrands that may grow exponentially."""

import math
from collections.abc import Iterator
from itertools import pairwise

import numpy as np

from spn.core import budget
from spn.core.arrays import Floats
from spn.core.distributions.arithmetic import Combination
from spn.core.distributions.base import Distribution
from spn.core.distributions.capped import Truncated
from spn.core.distributions.families import (
    Beta,
    Deterministic,
    Empirical,
    Erlang,
    Exponential,
    Gamma,
    HyperExponential,
    Lognormal,
    Pareto,
    Triangular,
    TruncatedNormal,
    Uniform,
    Weibull,
)
from spn.core.distributions.joint import Column
from spn.core.distributions.leaves import Leaf, leaves
lazy from spn.traces.fitting.density import log_density

POINTS = (6, 9, 14, 20, 30)  # Gauss points of a panel, of coarser and finer rules
HALVINGS = 30  # of panels towards the ends of a range, where a distribution may be singular
FEW_HALVINGS = 6  # where it is smooth
MAX_HALVINGS = 60
NEGLIGIBLE = 40.0  # drop in log(density times growth) at which the tail is truncated
MAX_PANELS = 400
# coefficient of variation below which a density may fall between the nodes of a panel
NARROW = 0.01
SMOOTH = Exponential | Gamma | Erlang | HyperExponential | Lognormal | Weibull


def nodes(
    distribution: Distribution, factor: float, growth: float, rate: float, level: int
) -> tuple[Floats, Floats]:
    """Return nodes and weights for `factor` times the work, finer for a higher `level`.

    The integrand may grow like e^(growth x) and vary on the scale 1 / `rate` near 0.
    """
    changing = growth * factor, rate * factor
    pairs = [
        (factor * x, p * w)
        for leaf in leaves(distribution)
        for w, x, p in _leaf(leaf, *changing, POINTS[min(level, len(POINTS) - 1)])
    ]
    works, weights = np.array(pairs).T
    return works, weights / weights.sum()


def _leaf(
    leaf: Leaf, growth: float, rate: float, points: int
) -> Iterator[tuple[float, float, float]]:
    scale = float(leaf.scale)
    shift = float(leaf.shift)
    for x, w in _rule(leaf.distribution, growth * scale, rate * scale, points):
        yield w, shift + scale * x, leaf.prob


def _rule(
    distribution: Distribution, growth: float, rate: float, points: int
) -> list[tuple[float, float]]:
    atoms = distribution.atoms()
    if atoms is not None:
        return [(float(v), p) for v, p in atoms]
    node, weight = np.polynomial.legendre.leggauss(points)
    if isinstance(distribution, SMOOTH) and not distribution.cv() < NARROW:
        return _by_density(distribution, growth, rate, node, weight)
    halvings = _halvings(
        rate * (float(distribution.quantile(0.5)) - float(distribution.quantile(0.0))),
        1 if isinstance(distribution, Uniform) else HALVINGS,
    )
    edges = [0.0, *(0.5 * 2.0**-k for k in range(halvings, -1, -1))]
    bend = (
        float(distribution.cdf(distribution.mode)) if isinstance(distribution, Triangular) else 0.0
    )
    pairs = []
    for upper in (False, True):
        cuts = sorted({*edges, min(0.5, max(0.0, 1 - bend if upper else bend))})
        for a, b in pairwise(cuts):
            p = (a + b) / 2 + node * (b - a) / 2
            w = weight * (b - a) / 2
            # the quantile at 1 may be infinite
            levels = np.minimum(1 - p, np.nextafter(1, 0)) if upper else p
            pairs += list(
                zip(np.asarray(distribution.quantile(levels)).tolist(), w.tolist(), strict=True)
            )
    return pairs


def _halvings(steps: float, least: int) -> int:
    """Return the halvings needed to resolve 1 / `steps` of half the distribution."""
    return min(MAX_HALVINGS, max(least, 2 + math.ceil(math.log2(max(steps, 1.0)))))


def _by_density(
    distribution: Distribution, growth: float, rate: float, node: Floats, weight: Floats
) -> list[tuple[float, float]]:
    """Build a rule on panels that double up to the median and then grow slowly."""
    middle = float(distribution.quantile(0.5))
    least = (
        HALVINGS
        if isinstance(distribution, Gamma | Weibull)
        and distribution.shape != int(distribution.shape)
        else FEW_HALVINGS
    )
    halvings = _halvings(rate * middle, least)
    edges = [0.0, *(middle * 2.0**-k for k in range(halvings, -1, -1))]
    pairs: list[tuple[float, float]] = []
    step = middle / 2
    top = -math.inf
    while len(edges) < MAX_PANELS:
        budget.spend(30)
        edges.append(edges[-1] + step)
        here = float(log_density(distribution, np.array([edges[-1]]))[0]) + growth * edges[-1]
        top = max(top, here)
        if here < top - NEGLIGIBLE:
            break
        step *= 1.06
    first = float(distribution.cdf(edges[1]))  # where a density may have no bound, by quantiles
    pairs += list(
        zip(
            np.asarray(distribution.quantile(first * (1 + node) / 2)).tolist(),
            (first * weight / 2).tolist(),
            strict=True,
        )
    )
    for a, b in pairwise(edges[1:]):
        x = (a + b) / 2 + node * (b - a) / 2
        w = weight * (b - a) / 2 * np.exp(log_density(distribution, x))
        pairs += [(float(xi), float(wi)) for xi, wi in zip(x, w, strict=True) if wi > 0]
    return pairs


def tail_decay_rate(distribution: Distribution) -> float:
    """Return the supremum of s with finite E[e^(s X)]. It is 0 for heavy tails."""
    return min(
        _tail(leaf.distribution) / float(leaf.scale) if float(leaf.scale) > 0 else math.inf
        for leaf in leaves(distribution)
    )


def _tail(distribution: Distribution) -> float:
    match distribution:
        case (
            Uniform()
            | Deterministic()
            | Empirical()
            | Triangular()
            | Beta()
            | TruncatedNormal()
            | Truncated()
        ):
            return math.inf
        case Weibull(shape=shape, scale=scale):
            if shape == 1:
                return 1 / scale
            return math.inf if shape > 1 else 0.0
        case Gamma(scale=scale):
            return 1 / scale
        case Combination(terms=terms):
            return min(tail_decay_rate(part) for _, part in terms)
        case Column(marginal=marginal):
            return tail_decay_rate(marginal)
        case Lognormal() | Pareto():
            return 0.0
    chain = distribution.phase_type()
    if chain is None:
        return 0.0
    return -float(np.linalg.eigvals(np.array(chain.generator)).real.max())
