"""Expected maxima against closed forms and independent quadrature."""

import math

import numpy as np
import pytest

from spn.core.distributions.families import (
    Beta,
    Deterministic,
    Empirical,
    Erlang,
    Exponential,
    Gamma,
    HyperExponential,
    Lognormal,
    Mixture,
    Pareto,
    PhaseTypeDistribution,
    Scaled,
    Shifted,
    Triangular,
    TruncatedNormal,
    Uniform,
    Weibull,
)
from spn.core.distributions.order_statistics import expected_maximum
from spn.solvers.mrp.race import Race, Runner

DISTRIBUTIONS = [
    Erlang(k=4, rate=2.0),
    Gamma(shape=0.3, scale=2.0),
    Lognormal(mu=0.0, sigma=1.5),
    Weibull(shape=0.6, scale=1.0),
    Triangular(low=1.0, mode=1.2, high=4.0),
    Beta(alpha=0.5, beta=3.0, low=0.0, high=2.0),
    Mixture(parts=((0.3, Deterministic(value=2.0)), (0.7, Exponential(rate=1.0)))),
    Shifted(distribution=Gamma(shape=2.0, scale=0.5), by=1.5),
]


@pytest.mark.parametrize("n", [1, 2, 8, 64, 1000])
def test_exponential_and_uniform(n):
    harmonic = math.fsum(1 / k for k in range(1, n + 1))
    assert expected_maximum([(Exponential(rate=2.0), n)])[0] == pytest.approx(
        harmonic / 2, rel=1e-12
    )
    assert expected_maximum([(Uniform(low=0.5, high=1.5), n)])[0] == pytest.approx(
        0.5 + n / (n + 1), rel=1e-12
    )


@pytest.mark.parametrize("n", [2, 64])
def test_pareto(n):
    """E[max] = x n B(n, 1 - 1/a), a heavy tail."""
    a = 1.5
    expected = (
        2.0 * n * math.exp(math.lgamma(n) + math.lgamma(1 - 1 / a) - math.lgamma(n + 1 - 1 / a))
    )
    value, error = expected_maximum([(Pareto(alpha=a, scale=2.0), n)])
    assert value == pytest.approx(expected, rel=1e-6)
    assert error < 1e-8


def test_weibull():
    n, shape = 5, 2.0
    expected = (
        n
        * math.gamma(1 + 1 / shape)
        * math.fsum((-1) ** k * math.comb(n - 1, k) * (k + 1) ** (-1 - 1 / shape) for k in range(n))
    )
    assert expected_maximum([(Weibull(shape=shape, scale=1.0), n)])[0] == pytest.approx(
        expected, rel=1e-12
    )


@pytest.mark.parametrize(
    "distribution", DISTRIBUTIONS, ids=lambda distribution: distribution.family
)
def test_maximum_matches_quantile_integral(distribution):
    """E[max] = integral of Q(u^(1/n)) over u, by the double exponential rule."""
    n = 16
    s = np.linspace(-4.5, 4.5, 40_001)
    u = 0.5 * (1 + np.tanh(np.pi / 2 * np.sinh(s)))
    w = np.pi / 4 * np.cosh(s) / np.cosh(np.pi / 2 * np.sinh(s)) ** 2 * (s[1] - s[0])
    inside = (u > 0) & (u ** (1 / n) < 1)
    expected = float(distribution.quantile(u[inside] ** (1 / n)) @ w[inside])
    assert expected_maximum([(distribution, n)])[0] == pytest.approx(expected, rel=2e-5)


def test_different_distributions_and_constants():
    value, _ = expected_maximum([(Deterministic(value=2.0), 1), (Exponential(rate=0.75), 1)])
    assert value == pytest.approx(2 + math.exp(-1.5) / 0.75, rel=1e-13)
    value, _ = expected_maximum([(Exponential(rate=1.0), 1), (Exponential(rate=2.0), 1)])
    assert value == pytest.approx(1 + 1 / 2 - 1 / 3, rel=1e-12)


def test_recorded_values():
    rng = np.random.default_rng(5)
    values = rng.gamma(4.0, 1.0, 500)
    distribution = Empirical(values=tuple(values.tolist()))
    ranked = np.sort(values)
    steps = np.arange(501) / 500
    assert expected_maximum([(distribution, 7)])[0] == pytest.approx(
        float(ranked @ np.diff(steps**7)), rel=1e-12
    )


def test_infinite_mean():
    assert expected_maximum([(Pareto(alpha=1.0, scale=1.0), 3)]) == (math.inf, 0.0)


def largest_of_exponentials(n: int) -> float:
    """The n-th harmonic number; from 1,000 on by its expansion, whose next term is below 1e-20."""
    if n < 1000:
        return math.fsum(1 / k for k in range(1, n + 1))
    return math.log(n) + 0.57721566490153286061 + 1 / (2 * n) - 1 / (12 * n**2) + 1 / (120 * n**4)


@pytest.mark.parametrize("n", [10**4, 10**6])
def test_large_maxima_resolve_the_far_tail(n: int) -> None:
    """What lies beyond the quantile 1 - 1e-9 counts, and 1 - F has no digits there."""
    distribution = Exponential(rate=1.0)
    expected = largest_of_exponentials(n)
    assert expected_maximum([(distribution, n)])[0] == pytest.approx(expected, rel=1e-14)
    assert expected_maximum([(Shifted(distribution=distribution, by=3), n)])[0] == pytest.approx(
        3 + expected, rel=1e-14
    )
    assert expected_maximum([(Scaled(distribution=distribution, by=4), n)])[0] == pytest.approx(
        4 * expected, rel=1e-14
    )
    assert expected_maximum([(PhaseTypeDistribution(alpha=(1.0,), generator=((-1.0,),)), n)])[
        0
    ] == pytest.approx(expected, rel=1e-12)


@pytest.mark.parametrize(
    ("distribution", "n", "expected"),
    [
        (Gamma(shape=0.3, scale=2.0), 64, 5.562110646074521),
        (Gamma(shape=0.3, scale=2.0), 10**6, 23.06722258592043),
        (Weibull(shape=0.4, scale=1.0), 10**4, 309.5751280188307),
        (Weibull(shape=0.4, scale=1.0), 10**6, 797.7719895681311),
        (Lognormal(mu=-math.log(10) / 2, sigma=math.sqrt(math.log(10))), 10**4, 123.58461364857),
        (Lognormal(mu=-math.log(10) / 2, sigma=math.sqrt(math.log(10))), 10**6, 549.28067103156),
        (TruncatedNormal(mu=1.0, sigma=0.3), 10**6, 2.458894773262516),
        (Erlang(k=20, rate=20.0), 10**6, 2.486297197276232),
        (HyperExponential(probs=(0.99, 0.01), rates=(2.0, 0.02)), 10**6, 489.3778268438816),
    ],
    ids=lambda x: x.describe() if hasattr(x, "describe") else str(x)[:8],
)
def test_maximum_matches_high_precision_integrals(distribution, n: int, expected: float) -> None:
    """Integrals of 1 - (1 - S)^n with 40 digits, S by its closed form, by the double exponential
    rule of mpmath 1.3.
    """
    value, error = expected_maximum([(distribution, n)])
    assert abs(value - expected) <= error + 1e-13 * expected
    assert error < 1e-13 * expected


@pytest.mark.parametrize("alpha", [1.01, 1.1, 1.5, 2.0, 5.5])
@pytest.mark.parametrize("n", [2, 64, 10**4, 10**6])
def test_pareto_to_the_stated_error(alpha: float, n: int) -> None:
    """n B(n, 1 - 1/a), by Stirling's series as n^(1/a) Gamma(1 - 1/a) where the logarithms of large
    factorials would cancel.
    """
    value, error = expected_maximum([(Pareto(alpha=alpha, scale=1.0), n)])
    logarithm = math.lgamma(1 - 1 / alpha) + _log_ratio(n + 1, 1 / alpha)
    assert value == pytest.approx(math.exp(logarithm), rel=1e-12)
    assert error < 1e-12 * value


def _log_ratio(x: float, a: float) -> float:
    """log(Gamma(x) / Gamma(x - a)), moved up to where Stirling's series is short."""
    moved = 0.0
    while x < 40:
        moved += math.log((x - a) / x)
        x += 1
    series = sum(
        b / (k * (k - 1)) * (x ** (1 - k) - (x - a) ** (1 - k))
        for k, b in ((2, 1 / 6), (4, -1 / 30), (6, 1 / 42), (8, -1 / 30))
    )
    return moved + (x - a - 0.5) * -math.log1p(-a / x) + a * math.log(x) - a + series


@pytest.mark.parametrize("n", [2, 64, 10**6])
def test_a_rare_value_far_beyond_the_others(n: int) -> None:
    """Most draws are exponential, one in 10^12 is 10^9: the tail of the one is not lost in the gap
    up to the other.
    """
    rare, far = 1e-12, 10.0**9
    distribution = Mixture(
        parts=((rare, Deterministic(value=far)), (1 - rare, Exponential(rate=1.0)))
    )
    hit = -math.expm1(n * math.log1p(-rare))
    assert expected_maximum([(distribution, n)])[0] == pytest.approx(
        hit * far + (1 - hit) * largest_of_exponentials(n), rel=1e-12
    )


@pytest.mark.parametrize("n", [2, 64, 10**4, 10**6])
def test_ties_and_rare_values_of_a_discrete_distribution(n: int) -> None:
    distribution = Empirical(values=(1, 1, 2, 7, 10**6), weights=(1.0, 1.0, 1.0, 1e-3, 1e-6))
    values = [float(v) for v, _ in distribution.atoms()]
    # probabilities of exceeding each value
    above = np.append(np.cumsum([p for _, p in distribution.atoms()][::-1])[::-1][1:], 0.0)
    reached = -np.expm1(n * np.log1p(-above))  # that the largest does
    expected = values[0] + math.fsum(r * d for r, d in zip(reached, np.diff(values), strict=False))
    assert expected_maximum([(distribution, n)])[0] == pytest.approx(expected, rel=1e-13)


def test_maximum_of_no_variables_is_rejected() -> None:
    with pytest.raises(ValueError, match="at least one variable"):
        expected_maximum([])
    with pytest.raises(ValueError, match="at least one variable"):
        expected_maximum([(Exponential(rate=1.0), 0)])


def test_minimum_of_infinite_mean_variables_can_be_finite() -> None:
    """Pareto distributions of indices a and b race as one of index a + b: its mean is (a + b) / (a
    + b - 1), infinite up to 1.
    """
    for a, b in ((0.6, 0.6), (0.6, 0.5), (3.0, 0.5)):
        value, error = Race(
            runners=tuple(Runner(distribution=Pareto(alpha=x, scale=1.0)) for x in (a, b))
        ).mean()
        assert abs(value - (a + b) / (a + b - 1)) <= error < 1e-12
    assert (
        Race(
            runners=tuple(Runner(distribution=Pareto(alpha=x, scale=1.0)) for x in (0.6, 0.3))
        ).mean()[0]
        == math.inf
    )
