"""Laplace transforms of distributions by closed forms and plain quadrature, and a renewal process
over time: nothing shared with the product but, in the latter, the distribution functions.
"""

import math
from collections.abc import Callable
from itertools import pairwise

import numpy as np
from scipy.integrate import quad
from scipy.special import hyp1f1, ndtr

from spn.core.distributions import families as f
from spn.core.distributions.base import Distribution


def transform(distribution: Distribution, s: float) -> float:
    """E[exp(-s X)]."""
    match distribution:
        case f.Exponential(rate=r):
            return r / (r + s)
        case f.Deterministic(value=v):
            return math.exp(-s * v)
        case f.Uniform(low=a, high=b):
            return (math.exp(-s * a) - math.exp(-s * b)) / (s * (b - a))
        case f.Erlang(k=k, rate=r):
            return (r / (r + s)) ** k
        case f.Gamma(shape=k, scale=b):
            return (1 + b * s) ** -k
        case f.HyperExponential(probs=p, rates=rates):
            return math.fsum(q * r / (r + s) for q, r in zip(p, rates, strict=True))
        case f.HypoExponential(rates=rates):
            return math.prod(r / (r + s) for r in rates)
        case f.Coxian(rates=rates, completion=done):
            total, here = 0.0, 1.0
            for r, q in zip(rates, (*done, 1.0), strict=False):
                here *= r / (r + s)
                total, here = total + q * here, (1 - q) * here
            return total
        case f.PhaseTypeDistribution(alpha=alpha, generator=rows):
            t = np.array(rows, dtype=float)
            return float(np.array(alpha) @ np.linalg.solve(s * np.eye(len(t)) - t, -t.sum(axis=1)))
        case f.Weibull(shape=k, scale=b):
            if k < 1:
                return _mean(lambda y: math.exp(-y - s * b * y ** (1 / k)), 0, 1, 5, 40)
            return _mean(
                lambda x: k / b * (x / b) ** (k - 1) * math.exp(-((x / b) ** k) - s * x),
                0,
                b,
                4 * b,
                40 * b,
            )
        case f.Lognormal(mu=mu, sigma=sigma):
            return _mean(
                lambda z: (
                    math.exp(-z * z / 2 - s * math.exp(mu + sigma * z)) / math.sqrt(2 * math.pi)
                ),
                -12,
                -3,
                0,
                3,
                12,
            )
        case f.Pareto(alpha=alpha, scale=b):
            return _mean(
                lambda v: alpha * v ** (alpha - 1) * math.exp(-s * b / v) if v > 0 else 0.0,
                0,
                0.1,
                1,
            )
        case f.TruncatedNormal(mu=mu, sigma=sigma):
            return math.exp(sigma**2 * s**2 / 2 - mu * s) * float(
                ndtr(mu / sigma - sigma * s) / ndtr(mu / sigma)
            )
        case f.Triangular(low=a, mode=c, high=b):
            top = 2 / (b - a)
            up = _mean(lambda x: top * (x - a) / (c - a) * math.exp(-s * x), a, c) if c > a else 0.0
            return up + (
                _mean(lambda x: top * (b - x) / (b - c) * math.exp(-s * x), c, b) if b > c else 0.0
            )
        case f.Beta(alpha=p, beta=q, low=a, high=b):
            return math.exp(-s * a) * float(hyp1f1(p, p + q, -s * (b - a)))
        case f.Empirical(values=values, weights=weights):
            w = weights or (1,) * len(values)
            return math.fsum(
                k * math.exp(-s * v) for v, k in zip(values, w, strict=True)
            ) / math.fsum(w)
        case f.Mixture(parts=parts):
            return math.fsum(p * transform(part, s) for p, part in parts)
        case f.Scaled(distribution=inner, by=by):
            return transform(inner, s * float(by))
        case f.Shifted(distribution=inner, by=by):
            return math.exp(-s * by) * transform(inner, s)
    raise TypeError(f"no transform of {distribution.describe()} is known here")


def _mean(g: Callable[[float], float], *cuts: float) -> float:
    return math.fsum(
        quad(g, a, b, epsabs=1e-14, epsrel=1e-13, limit=200)[0] for a, b in pairwise(cuts)
    )


def resting(distribution: Distribution, end: float, steps: int) -> tuple[float, float]:
    """Work of ``distribution`` and rest of exp(rate = 1) by turns, beginning with work: P(rest at
    ``end``), and an estimate of its error.

    b, the flow into work, solves b = F - the integral of b(u) (1 - F(t - u)) over u from 0 to t: in
    trapezoids of ``steps`` cells, of half and of quarter the width, extrapolated (L. F. Richardson,
    1911). Jumps of F lie on the coarsest grid.
    """
    first, second, third = (_rest(distribution, end, steps * k) for k in (1, 2, 4))
    coarse, fine = second + (second - first) / 3, third + (third - second) / 3
    return fine + (fine - coarse) / 15, abs(fine - coarse)


def _rest(distribution: Distribution, end: float, steps: int) -> float:
    h, grid = end / steps, np.linspace(0, end, steps + 1)
    before, after = (
        np.asarray(distribution.cdf(grid * (1 - 1e-12))),
        np.asarray(distribution.cdf(grid * (1 + 1e-12))),
    )
    survival_before, survival_after = 1 - before, 1 - after
    left, right = np.zeros(steps + 1), np.zeros(steps + 1)  # b on both sides of each point
    right[0] = after[0]
    for n in range(1, steps + 1):
        convolution = (
            right[:n] @ survival_before[n:0:-1] + left[1:n] @ survival_after[n - 1 : 0 : -1]
        )
        area = (
            h / 2 * (convolution + before[n] * survival_after[0]) / (1 + h / 2 * survival_after[0])
        )
        left[n], right[n] = before[n] - area, after[n] - area
    return float(right[steps])
