"""Goodness of fit, dependence, censoring, zeros, smoothing, cross-validation and bootstrap."""

import math
from pathlib import Path
from typing import Any

import numpy as np
import pytest
import scipy.stats
from hypothesis import given
from hypothesis import strategies as st
from scipy.stats import lognorm

import spn
from spn.core.arrays import Floats
from spn.core.distributions.families import (
    Deterministic,
    Exponential,
    Gamma,
    Lognormal,
    Mixture,
    Weibull,
)
from spn.core.distributions.order_statistics import expected_maximum
from spn.core.errors import DataError
from spn.traces.fitting import bootstrap, durations, fit, fit_file
from spn.traces.fitting.censored import censored_likelihood, kaplan_meier
from spn.traces.fitting.cross_validation import cross_validate
from spn.traces.fitting.estimate import exponential
from spn.traces.fitting.families import ESTIMATED
from spn.traces.fitting.goodness_of_fit import assess, grid_of, round_to_grid, statistics, steps_of
from spn.traces.fitting.independence import independence
from spn.traces.fitting.smooth import smooth
from tests.oracles.maxima import resampled_maximum
from tests.tolerances import CALIBRATION_GUARD

RNG = np.random.default_rng

# Remission times in weeks under 6-mercaptopurine: Freireich et al., Blood 21 (1963) 699, as in
# Kalbfleisch and Prentice (2002), p. 2
WEEKS = np.array(
    [6, 6, 6, 7, 10, 13, 16, 22, 23, 6, 9, 10, 11, 17, 19, 20, 25, 32, 32, 34, 35], dtype=float
)
CUT = np.array([False] * 9 + [True] * 12)


# --- goodness -------------------------------------------------------------------------------------


@pytest.mark.filterwarnings("ignore::FutureWarning")
def test_the_anderson_darling_statistic_is_scipys() -> None:
    x = RNG(1).gamma(1.5, 1, 80)
    distribution = exponential(x)
    ks, ad = statistics(distribution, steps_of(x))
    assert ad == pytest.approx(scipy.stats.anderson(x, "expon").statistic, rel=1e-10)
    assert ks == pytest.approx(scipy.stats.kstest(x, distribution.cdf).statistic, rel=1e-10)


def test_the_p_value_of_anderson_darling_is_stephens_for_the_exponential_distribution() -> None:
    """Stephens' (1974) points for an exponential distribution of estimated mean, A^2 (1 + 0.6/n):
    1.321 at 5 %, 1.591 at 2.5 %. Of 2,000 samples of 60 the share above each stays within 4
    standard errors.
    """
    rng = RNG(2)
    actual = []
    for _ in range(2000):
        x = rng.exponential(3, 60)
        actual.append(statistics(exponential(x), steps_of(x))[1] * (1 + 0.6 / 60))
    for point, share in ((1.321, 0.05), (1.591, 0.025)):
        assert np.mean(np.array(actual) > point) == pytest.approx(
            share, abs=4 * math.sqrt(share / 2000)
        )


def test_rounded_durations_are_compared_with_rounded_samples() -> None:
    """Exponential durations rounded to a third of their mean: as steps they lie far from any
    density, and yet nothing is wrong.
    """
    x = round_to_grid(RNG(3).exponential(3e-6, 2000), 1e-6)
    assert grid_of(x) == 1e-6
    distribution = exponential(x)
    assert assess(distribution, x, exponential, RNG(4), 100).ks_p == pytest.approx(1 / 101)
    honest = assess(distribution, x, exponential, RNG(4), 100, grid_of(x))
    assert honest.ks_p is not None
    assert honest.ks_p > 0.05
    wrong = round_to_grid(RNG(3).gamma(4, 1e-6, 2000), 1e-6)
    assert assess(
        exponential(wrong), wrong, exponential, RNG(4), 100, grid_of(wrong)
    ).ks_p == pytest.approx(1 / 101)


def test_the_grid_of_durations() -> None:
    assert grid_of(0.003 * np.array([1, 3, 4, 5, 7, 8, 9, 12])) == pytest.approx(0.003)
    assert grid_of(np.array([0.01, 0.01001] * 50)) == 0.0
    assert grid_of(RNG(1).exponential(1, 50)) == 0.0
    assert grid_of(np.array([1e-12, 1.0])) == 0.0
    # beyond 2^53 nanoseconds a float cannot resolve nanoseconds
    assert grid_of(np.array([1e9, 2e9])) == 0.0


# --- dependence -----------------------------------------------------------------------------------


def _autoregression(n: int, rho: float, seed: int) -> Floats:
    e, x = RNG(seed).normal(0, 1, n), np.zeros(n)
    for i in range(1, n):
        x[i] = rho * x[i - 1] + e[i]
    return np.exp(0.3 * x)


def test_dependence_is_reported_with_its_effect() -> None:
    """An autoregression of coefficient 0.7: effective share (1 - 0.7) / (1 + 0.7) = 0.176; ten lags
    hold 97 % of the sum.
    """
    x = _autoregression(4000, 0.7, 5)
    dependence = independence(x)
    assert dependence is not None
    # Spearman's coefficient at lag k leaves k ranks out of each variance. One rank holds at most 3
    # / n of the variance.
    lagged = [scipy.stats.spearmanr(x[k:], x[:-k])[0] for k in range(1, 11)]
    assert dependence.correlations[0] == pytest.approx(lagged[0], abs=3 / 4000)
    assert 4000 / dependence.effective == pytest.approx(
        1 + 2 * sum(lagged), abs=2 * sum(range(1, 11)) * 3 / 4000
    )
    assert dependence.p_value < 1e-10
    assert fit(x, "lognormal", samples=0).independence == dependence


def test_the_test_of_independence_has_its_size() -> None:
    """Of 400 independent samples those with p below 0.05 are 20 on average; more than 42 or fewer
    than 4 with probability below 1e-5.
    """
    rng = RNG(6)
    small = 0
    for _ in range(400):
        dependence = independence(rng.exponential(1, 200))
        assert dependence is not None
        small += dependence.p_value < 0.05
    assert 4 <= small <= 42
    assert independence(np.ones(50)) is None
    assert independence(np.arange(5.0)) is None


def test_a_period_is_found_at_its_lag() -> None:
    x = np.tile([1.0, 2.0, 5.0, 4.0], 100) + RNG(7).random(400)
    dependence = independence(x)
    assert dependence.doubtful and np.argmax(dependence.correlations) + 1 == 4


# --- censored durations, zeros --------------------------------------------------------------------


def test_censored_exponential_and_product_limit_are_the_published_ones() -> None:
    fit_result = fit(WEEKS, "exp", censored=CUT)
    assert fit_result.distribution == Exponential(rate=9 / 359)
    assert (fit_result.censored, fit_result.n, fit_result.p_value) == (12, 21, None)
    values, after = kaplan_meier(WEEKS, CUT)
    assert values.tolist() == [6, 7, 10, 13, 16, 22, 23]
    assert (1 - after).tolist() == pytest.approx(
        [0.857, 0.807, 0.753, 0.690, 0.627, 0.538, 0.448], abs=5e-4
    )


@pytest.mark.parametrize("name", ["weibull", "gamma", "lognormal"])
def test_censored_fits_agree_with_scipy(name: str) -> None:
    distribution = fit(WEEKS, name, censored=CUT).distribution
    data = scipy.stats.CensoredData.right_censored(WEEKS, CUT)
    other = {
        "weibull": scipy.stats.weibull_min,
        "gamma": scipy.stats.gamma,
        "lognormal": scipy.stats.lognorm,
    }[name]
    shape, _, scale = other.fit(data, floc=0)
    own = {
        Weibull: lambda: (distribution.shape, distribution.scale),  # type: ignore[attr-defined]
        Gamma: lambda: (distribution.shape, distribution.scale),  # type: ignore[attr-defined]
        Lognormal: lambda: (distribution.sigma, math.exp(distribution.mu)),  # type: ignore[attr-defined]
    }[type(distribution)]()
    assert own == (pytest.approx(shape, rel=2e-3), pytest.approx(scale, rel=2e-3))


def test_no_censoring_is_the_plain_likelihood() -> None:
    x = RNG(8).gamma(2.5, 1, 300)
    cut = np.zeros(300, dtype=bool)
    cut[0] = True
    almost, plain = (
        fit(x, "gamma", censored=cut).distribution,
        fit(x, "gamma", samples=0).distribution,
    )
    # The censored duration gains its mean residual life, which is below the mean for a shape over
    # 1.
    assert 0 < almost.mean() - plain.mean() < almost.mean() / 300
    assert fit(x, "gamma", censored=np.zeros(300, dtype=bool), samples=0).distribution == plain
    assert censored_likelihood(almost, x, cut) >= censored_likelihood(plain, x, cut)


def test_censoring_does_not_bias() -> None:
    """Weibull durations cut at independent times, four in ten of them: 4 standard errors of a shape
    from 1,200 complete ones are 9 %.
    """
    x, c = 2 * RNG(9).weibull(1.5, 2000), RNG(10).exponential(3, 2000)
    fit_result = fit(np.minimum(x, c), "weibull", censored=c < x)
    assert isinstance(fit_result.distribution, Weibull)
    assert fit_result.distribution.shape == pytest.approx(1.5, rel=0.09)
    assert fit_result.distribution.scale == pytest.approx(2, rel=0.09)
    assert any("are censored" in w for w in fit_result.warnings)


def test_zeros_are_a_mass_or_rejected_or_dropped() -> None:
    x = np.concatenate((np.zeros(25), RNG(11).gamma(4, 0.1, 75)))
    fit_result = fit(x, "gamma", samples=0)
    assert isinstance(fit_result.distribution, Mixture)
    assert [type(part) for _, part in fit_result.distribution.parts] == [Deterministic, Gamma]
    assert fit_result.distribution.parts[0][0] == pytest.approx(0.25)
    assert (fit_result.zeros, fit_result.n) == (25, 100)
    assert fit_result.mean == pytest.approx(x.mean())
    assert fit_result.cv == pytest.approx(x.std() / x.mean())
    assert fit_result.distribution.mean() == pytest.approx(x.mean(), rel=1e-9)
    shuffled = fit(RNG(1).permutation(x), "gamma", samples=0)
    assert fit_result.distribution.parts == shuffled.distribution.parts
    assert isinstance(fit(x, "gamma", zeros="drop", samples=0).distribution, Gamma)
    with pytest.raises(DataError, match="25 of 100 durations are 0"):
        fit(x, "gamma", zeros="error")


def test_outliers_are_counted() -> None:
    x = np.concatenate(([0.0], RNG(12).gamma(100, 0.001, 60)))
    x[17] = 7.0
    assert any("7 s at position 18" in w for w in fit(x, "lognormal", samples=0).warnings)


# --- smoothing, cross-validation, bootstrap -------------------------------------------------------


@given(st.lists(st.floats(1e-6, 1e3), min_size=2, max_size=60), st.integers(1, 12))
def test_smoothing_keeps_mean_and_variance(values: list[float], cells: int) -> None:
    x = np.array(values)
    distribution = smooth(x, cells)
    assert distribution.mean() == pytest.approx(x.mean(), rel=1e-9)
    assert distribution.variance() == pytest.approx(x.var(), rel=1e-6, abs=1e-9 * x.mean() ** 2)
    assert float(distribution.quantile(0.0)) >= 0


def test_smoothing_follows_the_durations() -> None:
    x = RNG(13).gamma(3, 1, 2500)
    fit_result = fit(x, "smooth")
    assert scipy.stats.kstest(x, fit_result.distribution.cdf).statistic < 0.02
    assert len(fit_result.distribution.parts) == 50  # type: ignore[attr-defined]


def test_cross_validation_prefers_the_distribution_and_sees_an_end_of_the_support() -> None:
    x = RNG(14).gamma(3, 1, 1000)
    score = {
        name: cross_validate(lambda part, n=name: ESTIMATED[n].estimate(part, "aicc"), x, RNG(1))
        for name in ("gamma", "exp", "uniform")
    }
    assert score["gamma"] > score["exp"] + 0.05
    assert score["uniform"] == -math.inf
    entropy = float(scipy.stats.gamma(3).entropy())
    assert score["gamma"] == pytest.approx(-entropy, abs=4 / math.sqrt(1000))


def test_the_bootstrap_has_the_asymptotic_spread() -> None:
    """Of the gamma distribution: var(mean) = cv^2 mean^2 / n, var(ln shape) = (trigamma(k) -
    1/k)^-1 / (n k^2); 300 replicates estimate them to 4 %, so 20 % is more than 4 of its standard
    errors.
    """
    x = RNG(15).gamma(4, 0.25, 800)
    fit_result = fit(x, "gamma", samples=0)
    drawn = bootstrap(fit_result, x, 300, seed=1)
    assert isinstance(fit_result.distribution, Gamma)
    k = fit_result.distribution.shape
    values = drawn.values()
    assert values["mean"].std() == pytest.approx(x.std() / math.sqrt(800), rel=0.2)
    assert np.log(values["shape"]).std() == pytest.approx(
        1 / math.sqrt(800 * k * k * (scipy.special.polygamma(1, k) - 1 / k)), rel=0.2
    )
    low, high = drawn.intervals()["shape"]
    assert low < k < high
    assert drawn.distributions == bootstrap(fit_result, x, 300, seed=1).distributions
    assert drawn.distributions != bootstrap(fit_result, x, 300, seed=2).distributions


@pytest.mark.parametrize(
    "name", ["hyper_erlang", "mix_lognormal", "shifted_exp", "smooth", "empirical"]
)
def test_every_family_can_be_bootstrapped(name: str) -> None:
    x = 0.1 + RNG(16).gamma(2, 0.5, 200)
    drawn = bootstrap(fit(x, name, samples=0), x, 20)
    assert len(drawn) == 20
    assert len({distribution.mean() for distribution in drawn.distributions}) > 10
    assert all(
        type(distribution) is type(drawn.fitted.distribution)
        for distribution in drawn.distributions
    )


def test_dependent_durations_are_drawn_in_blocks() -> None:
    x = _autoregression(1000, 0.7, 17)
    fit_result = fit(x, "lognormal", samples=0)
    drawn, single = bootstrap(fit_result, x, 100), bootstrap(fit_result, x, 100, block=1)
    assert drawn.block > 5
    assert drawn.values()["mu"].std() > 1.5 * single.values()["mu"].std()


def test_invalid_bootstrap_is_rejected() -> None:
    x = RNG(18).gamma(4, 0.25, 50)
    fit_result = fit(x, "gamma", samples=0)
    for change, text in (({"replicates": 3}, "too few"), ({"block": 0}, "block must be")):
        with pytest.raises(DataError, match=text):
            bootstrap(fit_result, x, **change)
    with pytest.raises(DataError, match="50 durations, not to these 49"):
        bootstrap(fit_result, x[1:])
    with pytest.raises(DataError, match="confidence"):
        bootstrap(fit_result, x, 20).intervals(95)
    with pytest.raises(DataError, match="censored"):
        bootstrap(fit(WEEKS, "exp", censored=CUT), WEEKS)


def test_zeros_are_resampled() -> None:
    x = RNG(0).permutation(np.concatenate((np.zeros(30), RNG(19).gamma(4, 0.25, 70))))
    drawn = bootstrap(fit(x, "gamma", samples=0), x, 40)
    # The deviation is estimated from 40 replicates. Four standard errors have a false-alarm
    # probability of 1e-4.
    assert drawn.values()["parts[0][0]"].std() == pytest.approx(
        math.sqrt(0.3 * 0.7 / 100), rel=4 / math.sqrt(2 * 39)
    )


# --- hopeless input -------------------------------------------------------------------------------


@pytest.mark.parametrize(
    ("durations", "options", "code", "text"),
    [
        ([1e300, 2e300], {}, "E0813", "check the unit"),
        ([1e-300, 1.0], {}, "E0813", "1 of 2 durations lie beyond"),
        ([1.0, math.inf], {}, "E0813", "number 2"),
        ([0.0, 1.0], {"zeros": "ignore"}, "E0811", "no treatment of zeros"),
        ([1.0, 2.0], {"censored": [True]}, "E0813", "each of the 2"),
        ([1.0, 2.0], {"censored": [True, True]}, "E0810", "all 2 durations are censored"),
        ([1.0, 2.0], {"censored": [True, False], "family": "pareto"}, "E0812", "censored"),
        ([1.0, 2.0, 4.0], {"method": "least squares"}, "E0811", "likelihood or moments"),
        ([1.0] * 9, {"family": "mix_lognormal"}, "E0812", "at least 20"),
    ],
)
def test_invalid_input_is_rejected(
    durations: Any, options: dict[str, Any], code: str, text: str
) -> None:
    with pytest.raises(DataError, match=text) as error:
        fit(durations, **options)
    assert error.value.diagnostics[0].code == code


@pytest.mark.parametrize("name", [*ESTIMATED, "det", "empirical", "smooth"])
@pytest.mark.parametrize(
    "values",
    [[1.0], [2.0, 2.0, 2.0], [1e-90, 1.0, 1e90], [1.0, 1.0 + 1e-15], [1e-9] * 30 + [1.0]],
    ids=str,
)
def test_every_family_fits_or_gives_a_reason(name: str, values: list[float]) -> None:
    """A distribution with finite values of fit, or an error that names the family: nothing else,
    whatever the durations.
    """
    try:
        fit_result = fit(values, name, samples=0)
    except DataError as error:
        assert error.diagnostics[0].code in ("E0810", "E0812")
        return
    assert fit_result.distribution.mean() > 0
    assert fit_result.n == len(values)


def test_censored_durations_with_a_slow_mode() -> None:
    """Of 1,000 durations, 86 time out, but the best family gives that a probability of 0.003."""
    rng = np.random.default_rng(1)
    cut = np.arange(1000) < 86
    durations = np.where(cut, 0.5, rng.lognormal(np.log(0.1), 0.1, 1000))
    with pytest.raises(DataError, match="no family fits the censored"):
        fit(durations, censored=cut)
    assert "too light: 86 durations" in str(fit(durations, "lognormal", censored=cut).warnings)
    # For a right family, each of the two warnings has a probability below 0.01.
    times = rng.gamma(3, 0.1, 1000)
    (tail,) = fit(np.minimum(times, 0.5), censored=times > 0.5).warnings
    assert "this tail is assumed" in tail


def test_report_says_what_censored_data_do_not_show() -> None:
    rng = RNG(7)
    x = rng.lognormal(np.log(0.08), 0.45, 1000) * np.where(rng.random(1000) < 0.07, 8, 1)
    assert "this tail is assumed" in str(fit(np.minimum(x, 1), censored=x > 1).warnings)
    named = fit(np.minimum(x, 1), "lognormal", censored=x > 1)
    assert "censored). The distribution has a mean of" in str(list(named.blocks()))


def resample_censored(folder: Path, x: Floats, limit: float, family: str, n: int) -> Floats:
    """Return the mean of a model's fit, followed by those of n bootstrap replicates."""
    rows = (f">{limit},1" if value > limit else f"{value},0" for value in x)
    (folder / "t.csv").write_text("\n".join(["wait_s,cut", *rows]))
    text = f'timed t : -> ~ fit("t.csv", censored = "cut", family = "{family}")'
    model = spn.parse(text, base=folder)
    models = [model, *map(model.text_definition.resample, range(n))]
    return np.array([m.net.transitions[0].distribution.mean() for m in models])


def test_censored_durations_are_resampled_with_their_flags(tmp_path: Path) -> None:
    """The exponential mean has a relative standard error of 1 / sqrt(complete durations).

    The tolerances are four standard errors of the mean and the deviation of 200 replicates.
    """
    x = RNG(21).exponential(1, 1000)
    mean, *means = resample_censored(tmp_path, x, 1, "exp", 200)
    error = mean / math.sqrt((x <= 1).sum())
    assert np.mean(means) == pytest.approx(mean, abs=4 * error / math.sqrt(200))
    assert np.std(means) == pytest.approx(error, rel=4 / math.sqrt(2 * 200))


@pytest.mark.parametrize("slow", [0, 0.07])
def test_automatic_censored_fit_is_resampled(tmp_path: Path, slow: float) -> None:
    """With a slow mode the fit is a mixture, and else a single family."""
    rng = RNG(7)
    x = rng.lognormal(np.log(0.08), 0.45, 1000) * np.where(rng.random(1000) < slow, 8, 1)
    mean, *means = resample_censored(tmp_path, x, 1 if slow else 0.2, "auto", 20)
    assert np.mean(means) == pytest.approx(mean, abs=4 * np.std(means) / math.sqrt(20))
    assert np.std(means) > 0


def test_one_duration_that_outlasts_a_timeout() -> None:
    """It does not stand for all that timed out. The tolerance is four standard errors."""
    x = RNG(7).exponential(1, 2000)
    fitted = fit(np.append(np.minimum(x, 1.5), 1.502), censored=np.append(x > 1.5, False))
    assert fitted.mean == pytest.approx(1, rel=0.1)
    assert fitted.distribution.sample_size == pytest.approx(math.exp(1.5), abs=1)


def test_timeout_that_is_enforced_late() -> None:
    """The tolerance is four standard errors."""
    x = RNG(1).exponential(1, 2500)
    assert fit(np.where(x > 1.04, 1, x), censored=x > 1.04, samples=0).mean == pytest.approx(
        1, rel=0.12
    )


def test_timeout_that_applies_to_most_durations() -> None:
    """The stragglers without a timeout stand for those with one."""
    rng = RNG(1)
    x = rng.gamma(100, 0.01, 2000) * np.where(rng.random(2000) < 0.1, 10, 1)
    cut = (x > 2) & (rng.random(2000) < 0.75)
    expected = np.where(cut, x[(x > 2) & ~cut].mean(), x).mean()
    assert fit(np.where(cut, 2, x), censored=cut).mean == pytest.approx(expected, rel=1e-6)


def test_early_censoring_says_nothing_about_the_tail() -> None:
    """If all censored durations are the shortest, Kaplan-Meier gives the complete ones."""
    rng = RNG(7)
    x = rng.gamma(100, 0.01, 600) * np.where(rng.random(600) < 0.1, 10, 1)
    fitted = fit(np.append(x, [0.05] * 1400), censored=np.arange(2000) >= 600)
    assert fitted.mean == pytest.approx(x.mean(), rel=1e-6)
    assert fitted.distribution.sample_size == 600


def test_one_censored_duration_keeps_the_stragglers() -> None:
    """Recorded durations are lower bounds, so the fit must not have smaller maxima than they."""
    rng = RNG(100)
    x = rng.lognormal(np.log(0.2), 0.2, 100) * np.where(np.arange(100) % 20, 1, 2.5)
    fitted = fit(x, censored=np.arange(100) == 99)
    assert x.mean() <= fitted.distribution.mean() <= 1.01 * x.mean()
    recorded = resampled_maximum(x, 16)
    assert (
        recorded
        <= expected_maximum([(fitted.distribution, 16)])[0]
        <= (1 + CALIBRATION_GUARD) * recorded
    )


@pytest.mark.parametrize(("workers", "is_extrapolated"), [(2, False), (8, True)])
def test_a_timeout_limits_the_supported_workers(
    tmp_path: Path, workers: int, is_extrapolated: bool
) -> None:
    """A tenth of the durations time out, so the slowest of 8 usually does."""
    x = np.sort(RNG(5).gamma(4, 0.05, 400))
    rows = (f"{min(v, x[360])},{int(v >= x[360])}" for v in RNG(6).permutation(x))
    (tmp_path / "t.csv").write_text("\n".join(["duration_s,killed", *rows]))
    text = f"""param workers : count = {workers}  role size : workers  place a = workers
    timed work : a -> a ~ fit("t.csv", censored = "killed") servers inf"""
    model = spn.parse(text, base=tmp_path)
    assert any(w.code == "W0403" for w in model.warnings) == is_extrapolated


def test_timeouts_that_do_not_bound_the_mean() -> None:
    durations = np.random.default_rng(1).exponential(1, 500)
    durations[::84] = 30
    with pytest.raises(DataError, match="do not bound the mean"):
        fit(durations, censored=durations == 30)


def test_censoring_keeps_the_warning_about_outliers() -> None:
    durations = np.random.default_rng(1).lognormal(np.log(0.2), 0.1, 500)
    durations[99] = 40
    result = fit(durations, "lognormal", censored=np.arange(500) == 499)
    assert "1 outlier" in str(result.warnings) and "mean is below" in str(result.warnings)


def test_rare_slow_episodes_are_dependence() -> None:
    """The values have an autocorrelation of about 0.9, but their ranks of only 0.07."""
    durations = np.random.default_rng(1).lognormal(0, 0.1, 4000)
    assert not independence(durations).doubtful
    durations[np.arange(4000) % 1000 < 25] *= 5
    assert independence(durations).doubtful


@pytest.mark.parametrize("source", ['empirical("waits.csv")', 'fit("waits.csv", family = "exp")'])
def test_zeros_in_a_model_and_its_bootstrap(tmp_path: Path, source: str) -> None:
    """The standard error of 25 replicates is within 50 % except with probability 1e-3."""
    rng = np.random.default_rng(1)
    waits = np.round(rng.uniform(0.9, 1.1, 200) * (rng.random(200) < 0.1), 6)
    (tmp_path / "waits.csv").write_text("\n".join(["duration_s", *map(str, waits)]))
    (tmp_path / "m.spn").write_text(f"place p = 1  timed t : p -> p ~ {source}")
    model = spn.load(tmp_path / "m.spn")
    assert model.net.transitions[0].distribution.mean() == pytest.approx(waits.mean())
    means = [
        model.text_definition.resample(k).net.transitions[0].distribution.mean() for k in range(25)
    ]
    assert np.std(means) == pytest.approx(waits.std() / math.sqrt(200), rel=0.5)


def test_runs_of_zeros_widen_the_bootstrap(tmp_path: Path) -> None:
    """Waits are 0 in 20 of 40 episodes of 50 steps, so the sample is worth far fewer than 2,000."""
    rng = RNG(3)
    waits = np.repeat(rng.permutation([0, 1] * 20), 50) * rng.gamma(9, 1, 2000).round(3)
    path = tmp_path / "waits.csv"
    path.write_text("wait_ms\n" + "\n".join(map(str, waits)))
    values, _ = durations(spn.read_trace(path))
    assert values == pytest.approx(waits / 1000)
    fitted = fit_file(path, family="gamma", samples=0)
    assert fitted.independence.doubtful and fitted.order_effect
    standard_error = waits.std() / 1000 / math.sqrt(2000)  # of independent durations
    assert bootstrap(fitted, values, 50).values()["mean"].std() > 4 * standard_error


def test_a_duration_censored_at_zero_is_not_a_zero() -> None:
    x = RNG(4).exponential(1, 200)
    cut = np.append(x > 2, [True] * 100)
    fitted = fit(np.append(np.minimum(x, 2), np.zeros(100)), "exp", censored=cut, samples=0)
    assert fitted.distribution.mean() == pytest.approx(np.minimum(x, 2).sum() / (x <= 2).sum())


def test_censoring_flags_must_have_the_index_of_the_durations() -> None:
    series = pytest.importorskip("pandas").Series(RNG(8).gamma(4, 1, 50))
    with pytest.raises(DataError, match="different indexes"):
        fit(series.sort_values(), "gamma", censored=series > 6)


def test_fit_whose_variance_lies_beyond_the_sample() -> None:
    levels = (np.arange(120) + 0.5) / 120
    for sigma, is_beyond in ((0.5, False), (2.0, True)):
        sample = np.random.default_rng(0).permutation(lognorm(sigma).ppf(levels))
        assert ("the fit has a cv of" in str(fit(sample, samples=0).warnings)) == is_beyond


def test_a_series_with_a_unit_in_its_name_must_say_whether_that_still_holds() -> None:
    series = pytest.importorskip("pandas").Series([30, 40, 50, 60, 70], name="service_ms")
    with pytest.raises(spn.DataError, match=r"Series service_ms .*\n.*to_frame.*to_numpy"):
        spn.fit(series, "det")
    assert spn.fit(series.to_frame(), "det").mean == pytest.approx(0.05)
    assert spn.fit(series.to_numpy(), "det").mean == pytest.approx(50)
    assert spn.fit(series.rename("service_s"), "det").mean == pytest.approx(50)
