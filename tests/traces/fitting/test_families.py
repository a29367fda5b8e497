"""Maximum likelihood for every family: closed forms, other implementations, recovery of known
parameters, and the text of each distribution.
"""

import math
from collections.abc import Callable
from decimal import Decimal, localcontext

import numpy as np
import pytest
import scipy.integrate
import scipy.stats
from scipy.integrate import quad

from spn.core.arrays import Floats
from spn.core.distributions.base import Distribution
from spn.core.distributions.families import (
    Beta,
    Coxian,
    Erlang,
    Exponential,
    Gamma,
    HyperExponential,
    HypoExponential,
    Lognormal,
    Mixture,
    Pareto,
    PhaseTypeDistribution,
    Shifted,
    Triangular,
    TruncatedNormal,
    Uniform,
    Weibull,
)
from spn.core.errors import DataError
from spn.io.loading import parse
from spn.traces.fitting import fit
from spn.traces.fitting.binning import bin_durations
from spn.traces.fitting.bounded import beta, normal, pareto, triangular, uniform
from spn.traces.fitting.density import evaluate_cdf, log_density, log_survival
from spn.traces.fitting.errors import FitError
from spn.traces.fitting.families import ESTIMATED
from spn.traces.fitting.goodness_of_fit import draws
from spn.traces.fitting.method_of_moments import MOMENTS, by_moments

RNG = np.random.default_rng

DISTRIBUTIONS: list[Distribution] = [
    Uniform(low=1, high=3),
    Triangular(low=0.5, mode=1, high=3),
    Triangular(low=1, mode=1, high=3),
    Triangular(low=1, mode=3, high=3),
    Beta(alpha=2, beta=3, low=1, high=4),
    Pareto(alpha=2.5, scale=1),
    TruncatedNormal(mu=1, sigma=0.8),
    Shifted(distribution=Gamma(shape=2, scale=0.3), by=1),
    Mixture(parts=((0.3, Erlang(k=3, rate=2)), (0.7, Lognormal(mu=1, sigma=0.3)))),
    HypoExponential(rates=(1.0, 2.0, 3.0)),
    Coxian(rates=(2.0, 1.0), completion=(0.4, 1.0)),
    PhaseTypeDistribution(alpha=(0.2, 0.8), generator=((-3.0, 1.0), (0.5, -1.0))),
]


@pytest.mark.parametrize("distribution", DISTRIBUTIONS, ids=lambda v: v.describe())
def test_densities_and_survival_functions_are_those_of_the_distribution(
    distribution: Distribution,
) -> None:
    low, high = (float(distribution.quantile(p)) for p in (0.1, 0.9))
    inside = [float(distribution.quantile(p)) for p in (0.3, 0.5, 0.7)]
    area = quad(
        lambda x: math.exp(float(log_density(distribution, np.array([x]))[0])),
        low,
        high,
        points=inside,
    )[0]
    assert area == pytest.approx(
        float(distribution.cdf(high)) - float(distribution.cdf(low)), abs=1e-7
    )
    x = np.array(inside)
    assert np.exp(log_survival(distribution, x)) == pytest.approx(1 - distribution.cdf(x), rel=1e-9)
    assert evaluate_cdf(distribution, x) == pytest.approx(distribution.cdf(x), rel=1e-9)


def test_chains_of_phases_keep_their_digits_over_many_steps_of_their_shortest_phase() -> None:
    """Closed form of three stages: the sum of exponentials with their Lagrange weights, in 60
    digits; and a chain that no power of a matrix reaches.
    """
    rates, x = [Decimal(1), Decimal(3), Decimal(100_000)], [1e-9, 1e-4, 0.37, 2.0, 40.0]
    with localcontext(prec=60):
        weight = [
            math.prod((b / (b - a) for b in rates if b != a), start=Decimal(1)) for a in rates
        ]
        ends = [
            [w * (-a * Decimal(t)).exp() for w, a in zip(weight, rates, strict=True)] for t in x
        ]
        survival = [float(sum(terms).ln()) for terms in ends]
        density = [
            float(sum(e * a for e, a in zip(terms, rates, strict=True)).ln()) for terms in ends
        ]
    distribution = HypoExponential(rates=tuple(map(float, rates)))
    assert log_density(distribution, np.array(x)) == pytest.approx(density, abs=1e-8)
    assert log_survival(distribution, np.array(x)) == pytest.approx(survival, abs=1e-8)
    with pytest.raises(FitError, match="times the mean of its shortest phase"):
        log_survival(HypoExponential(rates=(1.0, 1e15)), np.array([1.0]))


def test_survival_functions_keep_the_far_tail() -> None:
    assert float(log_survival(Lognormal(mu=0, sigma=0.1), np.array([10.0]))[0]) == pytest.approx(
        scipy.stats.norm.logsf(math.log(10) / 0.1)
    )
    assert float(
        log_survival(HypoExponential(rates=(1.0, 2.0)), np.array([50.0]))[0]
    ) == pytest.approx(math.log(2) - 50, rel=1e-9)
    assert (
        float(log_density(Shifted(distribution=Exponential(rate=1), by=1), np.array([0.5]))[0])
        == -math.inf
    )


def test_closed_forms() -> None:
    x = RNG(1).uniform(1, 2, 50)
    assert (uniform(x).low, uniform(x).high) == (x.min(), x.max())
    fitted = pareto(x)
    assert fitted.scale == x.min()
    assert fitted.alpha == pytest.approx(50 / np.log(x / x.min()).sum(), rel=1e-14)
    floor = fit(x, "shifted_exp", samples=0).distribution
    assert isinstance(floor, Shifted)
    # unbiased: Lawless 2003, section 4.1
    assert float(floor.by) == pytest.approx((50 * x.min() - x.mean()) / 49, rel=1e-12)
    assert floor.mean() == pytest.approx(x.mean(), rel=1e-12)


def test_the_normal_distribution_cut_at_0_agrees_with_a_search_of_the_likelihood() -> None:
    """scipy's truncated normal with the cut at 0 in the units of each trial."""
    x = draws(TruncatedNormal(mu=0.5, sigma=1.0), 800, RNG(2))
    fitted = normal(x)
    best = log_density(fitted, x).sum()
    assert best == pytest.approx(
        scipy.stats.truncnorm.logpdf(
            x, -fitted.mu / fitted.sigma, np.inf, fitted.mu, fitted.sigma
        ).sum(),
        rel=1e-10,
    )
    for a, b in ((1.01, 1), (0.99, 1), (1, 1.01), (1, 0.99)):
        assert (
            log_density(TruncatedNormal(mu=fitted.mu * a, sigma=fitted.sigma * b), x).sum() < best
        )
    assert (fitted.mean(), fitted.cv() * fitted.mean()) == (
        pytest.approx(x.mean(), rel=1e-9),
        pytest.approx(x.std(), rel=1e-9),
    )
    with pytest.raises(FitError, match="varies less"):
        normal(RNG(1).exponential(1, 500) ** 1.5)


def test_the_beta_distribution_agrees_with_scipy_at_the_same_ends() -> None:
    fitted = beta(RNG(3).beta(2, 5, 400) * 3 + 1)
    x = RNG(3).beta(2, 5, 400) * 3 + 1
    a, b, _, _ = scipy.stats.beta.fit(x, floc=fitted.low, fscale=fitted.high - fitted.low)
    assert (fitted.alpha, fitted.beta) == (pytest.approx(a, rel=1e-5), pytest.approx(b, rel=1e-5))


def test_the_triangular_distribution_is_the_best_of_its_neighbours() -> None:
    x = draws(Triangular(low=1, mode=1.5, high=4), 300, RNG(4))
    fitted = triangular(x)
    best = log_density(fitted, x).sum()
    for a, m, b in (
        (0.998, 1, 1),
        (1.001, 1, 1),
        (1, 1.01, 1),
        (1, 0.99, 1),
        (1, 1, 1.002),
        (1, 1, 0.999),
    ):
        moved = Triangular(low=fitted.low * a, mode=fitted.mode * m, high=fitted.high * b)
        assert log_density(moved, x).sum() <= best + 1e-6


RECOVERED: list[tuple[str, Distribution, int]] = [
    ("shifted_exp", Shifted(distribution=Exponential(rate=20), by=1), 2000),
    ("shifted_gamma", Shifted(distribution=Gamma(shape=2.5, scale=0.05), by=1), 4000),
    ("shifted_lognormal", Shifted(distribution=Lognormal(mu=-2, sigma=0.6), by=1), 4000),
    ("shifted_weibull", Shifted(distribution=Weibull(shape=1.6, scale=0.2), by=1), 4000),
    ("shifted_weibull", Shifted(distribution=Weibull(shape=0.7, scale=0.2), by=1), 4000),
    ("normal", TruncatedNormal(mu=1, sigma=0.7), 4000),
    ("triangular", Triangular(low=1, mode=1.5, high=4), 4000),
    (
        "hyper_erlang",
        Mixture(parts=((0.4, Erlang(k=8, rate=16)), (0.6, Erlang(k=6, rate=1.5)))),
        4000,
    ),
    (
        "mix_lognormal",
        Mixture(parts=((0.3, Lognormal(mu=-1, sigma=0.1)), (0.7, Lognormal(mu=1, sigma=0.2)))),
        4000,
    ),
]


@pytest.mark.parametrize(
    ("name", "distribution", "n"), RECOVERED, ids=[f"{i}-{r[0]}" for i, r in enumerate(RECOVERED)]
)
def test_the_distribution_is_recovered(name: str, distribution: Distribution, n: int) -> None:
    """Mean within 4 standard errors (6e-5 for each, fixed seeds), a likelihood not 2 below that of
    the distribution the durations come from (an unbiased floor costs about 1), and a
    distance below the 1e-6 quantile of the distribution-free bound.
    """
    x = draws(distribution, n, RNG(5))
    fitted = fit(x, name, samples=0).distribution
    # A regression guard: for some families, maximum likelihood keeps the mean only approximately.
    assert fitted.mean() == pytest.approx(x.mean(), abs=0.01 * x.std())
    assert (
        abs(fitted.mean() - distribution.mean())
        < 4 * math.sqrt(distribution.variance() / n)
        + 0.01 * distribution.cv() * distribution.mean()
    )
    assert log_density(fitted, x).sum() > log_density(distribution, x).sum() - 2
    grid = np.quantile(x, np.linspace(0.01, 0.99, 99))
    assert np.abs(evaluate_cdf(fitted, grid) - distribution.cdf(grid)).max() < math.sqrt(
        math.log(2 / 1e-6) / (2 * n)
    )


def test_the_floor_is_found_within_its_rate() -> None:
    """For shape 0.7 the least duration comes within n^(-1/0.7) of the floor: the bound (mean -
    least) / (n - 1) below it is what tells.
    """
    x = draws(Shifted(distribution=Weibull(shape=0.7, scale=0.2), by=1), 4000, RNG(5))
    distribution = fit(x, "shifted_weibull", samples=0).distribution
    assert isinstance(distribution, Shifted)
    assert isinstance(distribution.distribution, Weibull)
    assert 1 - 1e-3 < float(distribution.by) < x.min()
    # its standard error: 0.78 shape / sqrt(n)
    assert distribution.distribution.shape == pytest.approx(
        0.7, abs=4 * 0.7 * 0.78 / math.sqrt(4000)
    )


def test_a_floor_never_makes_durations_negative_and_is_not_free_by_default() -> None:
    """Twelve step times of lognormal shape: location 0 for the family itself, and `auto` does not
    try floors on so few.
    """
    x = np.array([102.1, 98.7, 105.4, 110.2, 99.9, 97.3, 120.8, 101.5, 103.3, 96.1, 133.0, 100.4])
    distribution = fit(x, "lognormal", samples=0).distribution
    assert isinstance(distribution, Lognormal)
    assert (distribution.mu, distribution.sigma) == (
        pytest.approx(4.6563999159, abs=1e-9),
        pytest.approx(0.0921812168108, abs=1e-12),
    )
    assert "shift" not in fit(x, samples=0).family
    symmetric = scipy.stats.norm.ppf((np.arange(200) + 0.5) / 200, 47.55, 13.8)
    with pytest.raises(DataError, match="the best floor is 0"):
        fit(symmetric[symmetric > 0], "shifted_lognormal", samples=0)


def test_the_number_of_branches_is_chosen() -> None:
    two = draws(
        Mixture(parts=((0.3, Lognormal(mu=-1, sigma=0.1)), (0.7, Lognormal(mu=1, sigma=0.2)))),
        2000,
        RNG(6),
    )
    assert len(fit(two, "mix_lognormal", "bic", samples=0).distribution.parts) == 2  # type: ignore[attr-defined]
    three = draws(
        Mixture(parts=tuple((1 / 3, Lognormal(mu=m, sigma=0.1)) for m in (-1.0, 0.0, 1.0))),
        2000,
        RNG(6),
    )
    assert len(fit(three, "mix_lognormal", "bic", samples=0).distribution.parts) == 3  # type: ignore[attr-defined]


def test_em_is_not_below_a_direct_search() -> None:
    """Two lognormals, the likelihood climbed by scipy from the truth."""
    from scipy.optimize import minimize

    truth = Mixture(parts=((0.4, Lognormal(mu=0, sigma=0.5)), (0.6, Lognormal(mu=1.2, sigma=0.4))))
    x = draws(truth, 1500, RNG(7))

    def build(t: Floats) -> Distribution:
        p = 1 / (1 + math.exp(-t[0]))
        return Mixture(
            parts=(
                (p, Lognormal(mu=t[1], sigma=math.exp(t[2]))),
                (1 - p, Lognormal(mu=t[3], sigma=math.exp(t[4]))),
            )
        )

    start = np.array([-0.4, 0, math.log(0.5), 1.2, math.log(0.4)])
    best = -minimize(lambda t: -log_density(build(t), x).sum(), start, method="BFGS").fun
    assert (
        log_density(fit(x, "mix_lognormal", "bic", samples=0).distribution, x).sum() > best - 0.01
    )


def test_groups_keep_the_sum_and_do_not_cross_gaps() -> None:
    x = np.concatenate((RNG(8).normal(1, 0.01, 5000), RNG(9).normal(5, 0.01, 5000)))
    groups = bin_durations(x, 300)
    assert len(groups.values) <= 320
    assert groups.n == 10000
    assert groups.values @ groups.weights == pytest.approx(x.sum(), rel=1e-13)
    assert not np.any((groups.values > 2) & (groups.values < 4))
    tied = bin_durations(np.array([1.0, 1.0, 2.0]), 10)
    assert tied.values.tolist() == [1, 2]
    assert tied.weights.tolist() == [2, 1]


def _wide(n: int) -> Floats:
    return np.where(RNG(1).random(n) < 0.1, RNG(2).exponential(5, n), RNG(3).exponential(0.5, n))


@pytest.mark.parametrize("name", [*ESTIMATED, "det", "empirical", "smooth"])
def test_every_fitted_distribution_reads_back_from_its_text(name: str) -> None:
    """The distribution functions agree to rounding: a mean and a cv in the text give the parameters
    back but for the last bit.
    """
    sample: Callable[[int], Floats] = (
        _wide if name == "hyperexp" else lambda n: 0.05 + RNG(10).gamma(2.5, 0.1, n)
    )
    x = sample(300) if name != "shifted_lognormal" else 0.5 + RNG(10).lognormal(-2, 0.5, 300)
    distribution = fit(x, name, samples=0).distribution
    (read,) = parse(
        f"place a = 1\ntimed t : a -> a ~ {distribution.literal('s')}\n"
    ).net.transitions
    back = read.distribution  # type: ignore[union-attr]
    grid = np.quantile(x, np.linspace(0.02, 0.98, 25))
    assert type(back) is type(distribution)
    assert back.mean() == pytest.approx(distribution.mean(), rel=1e-13)
    assert back.cdf(grid) == pytest.approx(distribution.cdf(grid), rel=1e-9, abs=1e-14)


@pytest.mark.parametrize("name", MOMENTS)
def test_moments_are_those_of_the_durations(name: str) -> None:
    samples: dict[str, Floats] = {
        "hyperexp": _wide(500),
        "uniform": RNG(1).uniform(1, 2, 500),
        "triangular": draws(Triangular(low=1, mode=1.5, high=4), 500, RNG(4)),
        "hyper_erlang": RNG(1).gamma(2.5, 0.1, 500),
        "shifted_exp": 1 + RNG(2).gamma(0.8, 0.1, 500),
        "shifted_gamma": 0.5 + RNG(2).gamma(6, 0.05, 500),
        "shifted_weibull": 0.5 + RNG(1).weibull(2, 500),
    }
    x = samples.get(name, 0.5 + RNG(1).gamma(2.5, 0.1, 500))
    distribution = by_moments(name, x)
    assert distribution.mean() == pytest.approx(x.mean(), rel=1e-9)
    if name not in ("exp", "erlang"):
        assert distribution.cv() == pytest.approx(x.std() / x.mean(), rel=1e-7)
    if name in ("triangular", "shifted_gamma", "shifted_lognormal", "shifted_weibull"):

        def cube(p: float) -> float:
            return float((distribution.quantile(p) - x.mean()) / x.std()) ** 3

        skewness, _ = scipy.integrate.quad(cube, 0, 1, epsabs=1e-6)
        assert skewness == pytest.approx(scipy.stats.skew(x), abs=1e-5)


def test_infeasible_moments_are_rejected() -> None:
    x = 10 + RNG(1).normal(0, 1, 200)
    for name, text in (
        ("hyperexp", "at least 1"),
        ("shifted_gamma", "right"),
    ):
        with pytest.raises(ValueError, match=text):
            by_moments(name, x if name != "shifted_gamma" else 20 - RNG(1).exponential(1, 200))
    with pytest.raises(ValueError, match="skewness of at most"):
        by_moments("triangular", RNG(1).exponential(1, 500))


def test_hyperexponential_recovers_and_needs_no_third_party() -> None:
    distribution = HyperExponential(probs=(0.9, 0.1), rates=(2.0, 0.2))
    x = draws(distribution, 32_000, RNG(11))
    fitted = fit(x, "hyperexp", samples=0).distribution
    assert isinstance(fitted, HyperExponential)
    # The Fisher information of the mixture gives standard errors of 0.75 % and 2.4 %. Four standard
    # errors have a false-alarm probability of 1e-4.
    assert fitted.rates == (pytest.approx(2, rel=4 * 0.0075), pytest.approx(0.2, rel=4 * 0.024))
