"""Sums and maxima against closed forms."""

import math
from fractions import Fraction

import numpy as np
import pytest
from scipy import integrate, stats

import spn
from spn.core.distributions.arithmetic import Total
from spn.core.distributions.base import Distribution
from spn.core.distributions.families import Gamma
from spn.core.distributions.histogram import Histogram
from spn.core.distributions.leaves import leaves

TAILS = np.array([0.5, 1e-2, 1e-4, 1e-6])


def parse(text: str) -> Distribution:
    model = spn.parse(f"units none place p = 1 timed t : p -> p ~ {text}")
    return model.net.transitions[0].distribution


def sampled(distribution: Distribution) -> Histogram:
    """Rebuild the distribution from the parameters that the kernel receives."""
    levels, edges = np.reshape(distribution.encoded()[1], (2, -1))
    return Histogram(edges=edges, masses=np.diff(levels))


@pytest.mark.parametrize("n", [2, 8, 16_384])
def test_maximum_of_exponentials(n: int) -> None:
    maximum, k = parse(f"maximum(exp(mean = 1), {n})"), np.arange(1.0, n + 1)
    x = -np.log(-np.expm1(np.log1p(-TAILS) / n))
    for distribution, tolerance in ((maximum, 1e-9), (sampled(maximum), 5e-5)):
        assert distribution.survival(x) == pytest.approx(TAILS, rel=tolerance)
        assert distribution.quantile(1 - TAILS[:3]) == pytest.approx(x[:3], rel=10 * tolerance)
        assert distribution.mean() == pytest.approx((1 / k).sum(), rel=tolerance)
        assert distribution.variance() == pytest.approx((1 / k**2).sum(), rel=tolerance)


@pytest.mark.parametrize("alpha", [1.0, 1.1, 1.9, 2.5])
def test_moments_of_a_heavy_tailed_maximum(alpha: float) -> None:
    def moment(r: int) -> float:
        return 24 * math.gamma(1 - r / alpha) / math.gamma(5 - r / alpha)

    maximum = parse(f"maximum(pareto(alpha = {alpha}, scale = 1), 4)")
    assert maximum.mean() == pytest.approx(moment(1) if alpha > 1 else math.inf)
    assert maximum.variance() == pytest.approx(
        moment(2) - moment(1) ** 2 if alpha > 2 else math.inf
    )


@pytest.mark.parametrize(("shape", "n"), [(1.0, 2), (0.3, 3), (150.0, 7), (1.0, 1000)])
def test_convolution_of_gammas(shape: float, n: int) -> None:
    total, exact = Total(terms=((n, Gamma(shape=shape, scale=1.0)),)), stats.gamma(n * shape)
    for distribution in (total, sampled(total)):
        assert distribution.survival(exact.isf(TAILS)) == pytest.approx(TAILS, rel=1e-4)
        assert distribution.cdf(exact.ppf(TAILS)) == pytest.approx(TAILS, rel=1e-4)
        assert (distribution.mean(), distribution.variance()) == pytest.approx(exact.stats(), 1e-4)


def test_sum_of_uniforms_keeps_its_range() -> None:
    total = parse("total(2: uniform(1, 2))")
    assert total.survival(4 - np.sqrt(2 * TAILS)) == pytest.approx(TAILS, rel=1e-4)
    assert sampled(total).quantile(np.array([0.0, 1.0])) == pytest.approx([2, 4], abs=1e-4)
    assert (total.cdf(2.0), total.survival(4.0)) == (0, 0)


@pytest.mark.parametrize("x", [2.5, 10.0, 1e3, 1e6, 1e20])
def test_sum_of_paretos(x: float) -> None:
    exact = 2 / x + 2 * math.log(x - 1) / x**2
    total = parse("total(2: pareto(alpha = 1, scale = 1))")
    assert total.survival(x) == pytest.approx(exact, rel=1e-4, abs=0)
    assert total.mean() == math.inf


def test_maximum_of_sums() -> None:
    def survival(x: float) -> float:  # of the sum of exponentials with rates 1 and 2
        return -math.expm1(1024 * math.log1p(math.exp(-2 * x) - 2 * math.exp(-x)))

    maximum = parse("maximum(total(1: exp(rate = 1), 1: exp(rate = 2)), 1024)")
    assert maximum.mean() == pytest.approx(integrate.quad(survival, 0.001, 50)[0] + 0.001, rel=1e-5)
    assert sampled(maximum).survival(20.0) == pytest.approx(survival(20.0), rel=1e-4)


@pytest.mark.parametrize(
    ("text", "expected"),
    [
        ("total(2: empirical([1/3, 1]))", {"2/3": 0.25, "4/3": 0.5, "2": 0.25}),
        ("maximum(empirical([0, 1/3]), 3)", {"0": 1 / 8, "1/3": 7 / 8}),
        ("total(3: mix(0.9: det(0.1), 0.1: exp(mean = 5)))", {"0.3": 0.729}),
        ("maximum(mix(0.5: det(1), 0.5: uniform(0, 2)), 2)", {"1": 0.75**2 - 0.25**2}),
    ],
)
def test_atoms_are_exact(text: str, expected: dict[str, float]) -> None:
    atoms = {
        x: leaf.prob * p for leaf in leaves(parse(text)) for x, p in leaf.distribution.atoms() or ()
    }
    assert atoms == pytest.approx({Fraction(x): p for x, p in expected.items()})


def test_sum_with_too_many_atoms_is_smoothed() -> None:
    values = np.random.default_rng(0).lognormal(0, 0.3, 120).round(9)
    total = parse(f"total(3: empirical({values.tolist()}))")
    sums = np.add.outer(np.add.outer(values, values), values)
    for x in np.quantile(sums, [0.1, 0.5, 0.99]):
        assert total.survival(x) == pytest.approx((sums > x).mean(), abs=1e-4)
    assert sampled(total).variance() == pytest.approx(3 * values.var(), rel=1e-4)


def test_sum_of_gammas_of_one_scale_is_a_gamma() -> None:
    total = parse("total(3: exp(mean = 2), 2: scale(gamma(shape = 0.25, scale = 1), 2))")
    assert total == Gamma(shape=3.5, scale=2.0)
