"""Properties of every family against numerical integration, simulation and independent formulas."""

import math
from itertools import pairwise

import numpy as np
import pytest
from hypothesis import given
from hypothesis import strategies as st
from scipy.integrate import quad

from spn.core.distributions.base import Distribution, PhaseType
from spn.core.distributions.families import (
    Coxian,
    Erlang,
    Exponential,
    Gamma,
    HypoExponential,
    Mixture,
    PhaseTypeDistribution,
    Scaled,
    TruncatedNormal,
    Weibull,
)
from tests.core.distributions.samples import ALL, CONTINUOUS, MADE, identify

FALSE_ALARM = 1e-6  # of one test of draws; bound of Massart (1990), which holds for every n


def tail_moments(distribution: Distribution) -> tuple[float, float]:
    """Mean and variance from the distribution function: E X = int (1 - F), E X^2 = int 2 x (1 - F),
    piece by piece between quantiles.
    """
    cuts = [
        0.0,
        *(
            float(distribution.quantile(p))
            for p in (0.01, 0.1, 0.25, 0.5, 0.75, 0.9, 0.99, 0.9999, 1 - 1e-7, 1 - 1e-10)
        ),
    ]

    def integral(weight: float) -> float:
        def integrand(x: float) -> float:
            return (1 + weight * (2 * x - 1)) * (1 - float(distribution.cdf(x)))

        return math.fsum(quad(integrand, a, b, limit=200)[0] for a, b in pairwise(cuts) if b > a)

    mean = integral(0)
    return mean, integral(1) - mean**2


@pytest.mark.parametrize("distribution", CONTINUOUS + MADE, ids=identify)
def test_moments_are_those_of_the_distribution_function(distribution: Distribution) -> None:
    mean, variance = tail_moments(distribution)
    assert distribution.mean() == pytest.approx(mean, rel=1e-5)
    # the tail beyond the last quantile is left out
    assert distribution.variance() == pytest.approx(variance, rel=2e-3)


@pytest.mark.parametrize("distribution", CONTINUOUS, ids=identify)
def test_the_quantile_inverts_the_distribution_function(distribution: Distribution) -> None:
    p = np.array([1e-6, 0.01, 0.2, 0.5, 0.8, 0.99, 1 - 1e-6])
    # quantiles just above 1 round by 2e-16
    assert distribution.cdf(distribution.quantile(p)) == pytest.approx(p, rel=1e-9, abs=1e-10)


@pytest.mark.parametrize("distribution", ALL, ids=identify)
def test_quantile_is_the_generalised_inverse(distribution: Distribution) -> None:
    for p in (0.05, 0.25, 0.5, 0.97):
        x = float(distribution.quantile(p))
        assert float(distribution.cdf(x)) >= p - 1e-12
        assert float(distribution.cdf(x * (1 - 1e-9))) <= p + 1e-7


@pytest.mark.parametrize("distribution", ALL, ids=identify)
def test_the_distribution_function_grows_from_0_to_1(distribution: Distribution) -> None:
    x = np.linspace(0, float(distribution.quantile(1 - 1e-9)), 200)
    values = distribution.cdf(x)
    assert values.shape == x.shape
    assert np.all(np.diff(values) >= -1e-12)
    assert float(distribution.cdf(-1.0)) == 0.0
    assert float(distribution.cdf(np.inf)) == pytest.approx(1)
    assert np.shape(distribution.cdf(1.0)) == ()


@pytest.mark.parametrize("distribution", ALL, ids=identify)
def test_survival_function_complements_cdf(distribution: Distribution) -> None:
    x = np.concatenate(
        [[-1.0, 0.0], distribution.quantile(np.array([1e-6, 0.1, 0.5, 0.9, 1 - 1e-9])), [np.inf]]
    )
    assert distribution.survival(x) == pytest.approx(1 - distribution.cdf(x), abs=1e-11)
    assert float(distribution.survival(-1.0)) == 1.0
    assert np.shape(distribution.survival(1.0)) == ()


@pytest.mark.parametrize(
    "distribution",
    [distribution for distribution in CONTINUOUS if float(distribution.quantile(1.0)) == math.inf],
    ids=identify,
)
def test_the_survival_function_keeps_the_digits_of_the_far_tail(distribution: Distribution) -> None:
    """Where 1 - cdf is 0: it continues falling, and its logarithm is as smooth as it is nearer by."""
    end = float(distribution.quantile(1 - 1e-12))
    t = end * np.linspace(1.0, 8.0, 400)
    tail = np.log(distribution.survival(t[distribution.survival(t) > 1e-200]))
    assert tail[-1] < -38
    steps = np.diff(tail)
    assert (steps < 0).all()
    assert np.abs(np.diff(steps)).max() < 0.1 * np.abs(steps).max()


@pytest.mark.parametrize("distribution", ALL, ids=identify)
def test_draws_follow_the_distribution(distribution: Distribution) -> None:
    """Kolmogorov-Smirnov with a fixed seed; P(D > d) <= 2 exp(-2 n d^2) whatever the
    distribution.
    """
    n = 4000
    rng = np.random.default_rng(20)
    values, counts = np.unique([distribution.draw(rng) for _ in range(n)], return_counts=True)
    after = np.cumsum(counts) / n
    slack = 1e-12 * values  # a value that rounding puts just beside its jump
    distance = max(
        np.max(after - distribution.cdf(values + slack)),
        np.max(distribution.cdf(values - slack) - (after - counts / n)),
    )
    assert distance < math.sqrt(math.log(2 / FALSE_ALARM) / (2 * n))


@pytest.mark.parametrize("distribution", ALL, ids=identify)
def test_draws_repeat_with_the_seed_and_are_not_negative(distribution: Distribution) -> None:
    first, second = np.random.default_rng(3), np.random.default_rng(3)
    drawn = [distribution.draw(first) for _ in range(50)]
    assert drawn == [distribution.draw(second) for _ in range(50)]
    assert all(isinstance(x, float) and x >= 0 for x in drawn)


def uniformised(chain: PhaseType, x: float) -> float:
    """P(absorbed by x) by uniformisation: an independent way beside the matrix exponential."""
    generator = np.array(chain.generator)
    q = np.abs(np.diag(generator)).max()
    step = np.eye(len(generator)) + generator / q
    vector, weight, active, k = np.array(chain.alpha), math.exp(-q * x), 0.0, 0
    while k < q * x + 60 * math.sqrt(q * x + 1):
        active += weight * float(vector.sum())
        vector, k = vector @ step, k + 1
        weight *= q * x / k
    return 1 - active


PHASE_TYPE = [distribution for distribution in ALL if distribution.phase_type() is not None]


@pytest.mark.parametrize("distribution", PHASE_TYPE, ids=identify)
def test_phase_type_representation_matches_cdf(distribution: Distribution) -> None:
    chain = distribution.phase_type()
    assert chain is not None
    assert math.fsum(chain.alpha) == pytest.approx(1)
    assert all(e >= 0 for e in chain.exits())
    for p in (0.05, 0.5, 0.95):
        x = float(distribution.quantile(p))
        assert uniformised(chain, x) == pytest.approx(float(distribution.cdf(x)), abs=1e-10)


def test_phase_type_families() -> None:
    """Integer gamma shapes are Erlang distributions, and a Weibull distribution of shape 1 is
    exponential; the rest of these families have none.
    """
    assert len(PHASE_TYPE) == 7
    assert Gamma(shape=3, scale=0.5).phase_type() == Erlang(k=3, rate=2).phase_type()
    assert Gamma(shape=2.5, scale=1).phase_type() is None
    assert Weibull(shape=1, scale=2).phase_type() == Exponential(rate=0.5).phase_type()
    assert Weibull(shape=2, scale=2).phase_type() is None
    assert (
        Mixture(
            parts=((0.5, Exponential(rate=1)), (0.5, TruncatedNormal(mu=1, sigma=1)))
        ).phase_type()
        is None
    )


def test_a_scaled_phase_type_distribution_keeps_its_phases() -> None:
    scaled = Scaled(distribution=Erlang(k=3, rate=2), by=4.0)
    chain = scaled.phase_type()
    assert chain is not None
    assert chain == Erlang(k=3, rate=0.5).phase_type()


def test_a_hypoexponential_distribution_of_equal_rates_is_erlang() -> None:
    x = np.array([0.1, 1.0, 5.0])
    assert HypoExponential(rates=(2, 2, 2, 2)).cdf(x) == pytest.approx(
        Erlang(k=4, rate=2).cdf(x), abs=1e-13
    )


def test_coxian_and_general_phases_agree() -> None:
    coxian = Coxian(rates=(1, 2, 3), completion=(0.2, 0.5, 1))
    chain = coxian.phase_type()
    general = PhaseTypeDistribution(alpha=chain.alpha, generator=chain.generator)
    assert general.mean() == pytest.approx(coxian.mean(), rel=1e-14)
    assert coxian.mean() == pytest.approx(1 + 0.8 * (0.5 + 0.5 / 3), rel=1e-14)
    assert general.quantile(0.9) == pytest.approx(coxian.quantile(0.9), rel=1e-12)


@given(
    st.lists(st.floats(1e-3, 1e3), min_size=1, max_size=5),
    st.data(),
)
def test_a_coxian_distribution_has_the_mean_of_its_path(
    rates: list[float], data: st.DataObject
) -> None:
    """E X = sum over stages of P(reached) / rate."""
    n = len(rates)
    completion = data.draw(st.lists(st.floats(0, 1), min_size=n - 1, max_size=n - 1))
    reached, mean = 1.0, 0.0
    for i, rate in enumerate(rates):
        mean += reached / rate
        reached *= 1 - completion[i] if i < n - 1 else 0
    assert Coxian(rates=tuple(rates), completion=tuple(completion)).mean() == pytest.approx(
        mean, rel=1e-9
    )


def test_infinite_moments_are_reported() -> None:
    from spn.core.distributions.families import Pareto

    heavy = Pareto(alpha=0.9, scale=1)
    assert heavy.mean() == math.inf
    assert Pareto(alpha=1.5, scale=1).variance() == math.inf
    assert math.isnan(Pareto(alpha=1.5, scale=1).cv())
    assert Mixture(parts=((0.5, heavy), (0.5, Exponential(rate=1)))).mean() == math.inf


def test_rounding_does_not_create_an_exit_from_a_phase() -> None:
    """Ten jumps of probability 0.1 add up to a little less than 1."""
    n = 11
    row = (-1.0, *(0.1,) * 10)
    rows = [row] + [tuple(-1.0 if i == j else 0.0 for j in range(n)) for i in range(1, n)]
    distribution = PhaseTypeDistribution(alpha=(1.0,) + (0.0,) * 10, generator=tuple(rows))
    assert np.cumsum(row[1:])[-1] < 1  # sum() would correct the rounding.
    assert distribution.walk.jumps[0][-1] == 1.0
    assert distribution.mean() == pytest.approx(2)
