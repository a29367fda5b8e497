"""Choice of the family, goodness of fit, warnings and errors."""

import json
import math
from typing import Any

import numpy as np
import pytest

import spn
from spn.core.arrays import Floats
from spn.core.distributions.base import Style
from spn.core.distributions.families import Deterministic, Empirical, Erlang, Exponential, Lognormal
from spn.core.errors import DataError
from spn.traces.fitting import Fit, fit, match_moments
from spn.traces.fitting.families import AUTO
from spn.traces.fitting.goodness_of_fit import assess, distance, draws

RNG = np.random.default_rng

DRAWN: dict[str, Floats] = {
    "exp": RNG(1).exponential(0.2, 2000),
    "gamma": RNG(2).gamma(2.5, 0.4, 20000),
    "lognormal": np.exp(RNG(3).normal(-1.7, 0.5, 2000)),
    "weibull": RNG(5).weibull(3.0, 5000) * 2,
    "hyperexp": np.where(
        RNG(6).random(5000) < 0.1, RNG(7).exponential(5, 5000), RNG(8).exponential(0.5, 5000)
    ),
}


@pytest.mark.heavy
@pytest.mark.parametrize(
    ("family", "criterion"),
    [
        ("exp", "aicc"),
        ("lognormal", "bic"),
        ("hyperexp", "aicc"),
        *(pytest.param(f, "aicc", marks=pytest.mark.slow) for f in ("gamma", "weibull")),
    ],
)
def test_the_family_is_found(family: str, criterion: str) -> None:
    """Fixed seeds; samples so large that another family's likelihood is lower by tens (for the
    exponential distribution a family with one more parameter wins in a sixth of all samples by
    AICc: this seed is not one of them).
    """
    fit_result = fit(DRAWN[family], criterion=criterion, samples=100)
    assert fit_result.family == family
    assert fit_result.p_value is not None
    assert fit_result.p_value > 0.01
    assert "AICc" in fit_result.reason or "BIC" in fit_result.reason
    scores = [getattr(a, criterion) for a in fit_result.alternatives]
    assert scores == sorted(scores)
    assert {a.family for a in fit_result.alternatives} == set(AUTO)


def test_ties_prefer_phase_type_families() -> None:
    """A gamma distribution of integer shape is an Erlang distribution: the likelihoods nearly
    agree. One of many stages helps no solver.
    """
    fit_result = fit(
        spn.distribution("erlang", 4, mean=0.4).quantile((np.arange(3000) + 0.5) / 3000), samples=0
    )
    assert (fit_result.family, fit_result.parameters["k"]) == ("erlang", 4)
    assert (
        "exact solvers support it (4 phases)" in fit_result.reason
        or fit_result.reason.startswith("lowest")
    )
    assert fit_result.aicc - min(a.aicc for a in fit_result.alternatives) < 2
    many = fit(RNG(25).gamma(90, 0.1, 300), samples=0)
    assert many.family != "erlang" or many.aicc == min(a.aicc for a in many.alternatives)


def test_values_are_those_of_the_sample() -> None:
    x = DRAWN["lognormal"]
    fit_result = fit(x, "lognormal", samples=0)
    log = np.log(x)
    likelihood = float(
        (
            -log
            - np.log(log.std())
            - 0.5 * np.log(2 * np.pi)
            - 0.5 * ((log - log.mean()) / log.std()) ** 2
        ).sum()
    )
    assert fit_result.log_likelihood == pytest.approx(likelihood, rel=1e-12)
    assert fit_result.aicc == pytest.approx(4 - 2 * likelihood + 12 / (2000 - 3), rel=1e-12)
    assert fit_result.bic == pytest.approx(2 * math.log(2000) - 2 * likelihood, rel=1e-12)
    assert (fit_result.n, fit_result.mean, fit_result.cv) == (
        2000,
        pytest.approx(x.mean()),
        pytest.approx(x.std() / x.mean()),
    )
    assert fit_result.p_value is None
    assert fit_result.parameters == {
        "mu": pytest.approx(log.mean()),
        "sigma": pytest.approx(log.std()),
    }


def test_the_distance_is_kolmogorovs() -> None:
    import scipy.stats

    x, distribution = RNG(9).exponential(1.1, 200), Exponential(rate=1)
    assert distance(distribution, x) == pytest.approx(
        scipy.stats.kstest(x, "expon").statistic, abs=1e-12
    )
    tied = np.array([1.0, 1.0, 2.0])
    assert distance(distribution, tied) == pytest.approx(
        max(1 - math.exp(-1), abs(1 - math.exp(-2) - 2 / 3), 2 / 3 - (1 - math.exp(-1)))
    )


def test_p_values_are_uniform_where_the_distribution_is_true() -> None:
    """Sixty samples from an exponential distribution: each p-value is nearly uniform, so at most 13
    below 0.1 (binomial: P(> 13) < 2e-3 at 0.1; the seed is fixed) and at least 18 above one half.
    """
    from spn.traces.fitting.estimate import exponential

    rng = RNG(10)
    actual: list[tuple[float, float]] = []
    for _ in range(60):
        x = rng.exponential(2.0, 40)
        distribution = exponential(x)
        good = assess(distribution, x, exponential, rng, samples=60)
        assert good.ks_p is not None
        assert good.ad_p is not None
        actual.append((good.ks_p, good.ad_p))
    for values in zip(*actual, strict=True):
        assert sum(p < 0.1 for p in values) <= 13
        assert sum(p > 0.5 for p in values) >= 18


def test_bootstrap_p_value_is_stricter_than_tables() -> None:
    """For an exponential distribution whose mean is estimated the distance is smaller than the
    tables think: p falls to a fraction of theirs.
    """
    import scipy.stats

    from spn.traces.fitting.estimate import exponential

    x = RNG(12).gamma(1.5, 1.0, 40)
    distribution = exponential(x)
    actual = distance(distribution, x)
    table = scipy.stats.kstwo.sf(actual, 40)
    assert table > 0.04
    p = assess(distribution, x, exponential, RNG(1)).ks_p
    assert p is not None
    assert p < 0.5 * table


def test_no_p_value_where_the_family_hardly_fits_its_own_samples() -> None:
    """Four durations from a mixture of exponentials mostly vary less than an exponential does:
    there is nothing to compare with.
    """
    from spn.core.distributions.hyperexponential import balanced
    from spn.traces.fitting.estimate import hyperexponential

    distribution = balanced(1.0, 1.01)
    good = assess(distribution, np.array([0.1, 0.2, 0.3, 3.0]), hyperexponential, RNG(1))
    assert good.ks_p is None
    assert good.ad_p is None


def test_vectorised_draws_follow_the_distribution() -> None:
    for distribution in (
        Lognormal(mu=0, sigma=0.5),
        fit(DRAWN["hyperexp"], "hyperexp", samples=0).distribution,
    ):
        assert distance(distribution, draws(distribution, 5000, RNG(13))) < math.sqrt(
            math.log(2 / 1e-6) / 10000
        )


def test_the_same_seed_gives_the_same_fit() -> None:
    x = DRAWN["lognormal"][:25]
    first = fit(x, seed=4, samples=20)
    assert first.to_dict() == fit(x, seed=4, samples=20).to_dict()
    assert first.distribution == fit(x, seed=5, samples=20).distribution


def test_constant_sample_gives_det() -> None:
    fit_result = fit([0.1] * 40)
    assert fit_result.distribution == Deterministic(value=fit_result.distribution.value)  # type: ignore[attr-defined]
    assert fit_result.literal() == "det(0.1 s)"
    assert (fit_result.ks, fit_result.cv, fit_result.warnings) == (0.0, 0.0, ())
    assert fit_result.reason == "all durations are equal"
    assert fit([0.1, 0.1 + 1e-9, 0.1], resolution=1e-9).family == "det"
    assert fit([0.25], "det").n == 1


def test_requested_constant_is_the_mean_with_a_warning() -> None:
    fit_result = fit([1.0, 2.0, 3.0, 6.0], "deterministic")
    assert fit_result.distribution.mean() == 3
    assert fit_result.ks == 0.5  # just below 3 lies half of them, and none of the distribution
    assert any("leaves out the variation" in w for w in fit_result.warnings)


def test_requested_empirical_fit_keeps_the_sample() -> None:
    fit_result = fit([0.3, 0.1, 0.3], "empirical")
    assert isinstance(fit_result.distribution, Empirical)
    assert [float(v) for v in fit_result.distribution.values] == [0.1, 0.3]
    assert fit_result.distribution.weights == pytest.approx((1 / 3, 2 / 3))
    assert math.isnan(fit_result.aicc)
    assert math.isnan(fit_result.ks) and "no fit to test" in str(fit_result)


def test_poor_fits_fall_back_to_empirical() -> None:
    """Two values, each of half: a distribution with a density comes no nearer than to a distance of
    a quarter.
    """
    x = np.where(RNG(14).random(400) < 0.5, 5.0, 1.0)
    fit_result = fit(x, samples=0)
    assert fit_result.family == "empirical"
    assert any("no family fits well" in w and "exact solvers" in w for w in fit_result.warnings)
    assert fit_result.alternatives[0].ks > 0.2
    assert (
        fit(x, fit_result.alternatives[0].family, samples=0).distribution
        == fit_result.alternatives[0].distribution
    )


def test_a_nearly_constant_sample_keeps_a_simple_distribution() -> None:
    """Two values a thousandth apart: no family fits, but the shape does not matter either."""
    fit_result = fit([0.01, 0.01001] * 50)
    assert fit_result.family != "empirical"
    assert any("differ far" in w for w in fit_result.warnings)


@pytest.mark.parametrize(
    ("durations", "text"),
    [
        (
            [5.0, *RNG(16).gamma(100, 0.001, 100)],
            r"1 outlier .*\(5 s at position 1\); the first duration may be a warm-up",
        ),
        (
            [0.0, 0.0, *RNG(17).gamma(100, 0.001, 60)],
            "2 of 62 durations are 0: a constant of 0 with probability 0.0323",
        ),
        (RNG(18).gamma(100, 0.001, 12), "only 12 durations"),
        (
            np.concatenate([RNG(19).normal(m, 0.02, 300) for m in range(1, 9)]),
            "no family reproduces",
        ),
    ],
    ids=["outlier", "zeros", "few", "poor"],
)
def test_warnings(durations: Any, text: str) -> None:
    import re

    fit_result = fit(durations, samples=0)
    assert any(re.search(text, w) for w in fit_result.warnings)
    assert "warning: " in repr(fit_result)


def test_a_good_sample_has_no_warnings() -> None:
    assert fit(RNG(21).gamma(4, 0.1, 500)).warnings == ()


@pytest.mark.parametrize(
    ("durations", "options", "code", "text"),
    [
        ([], {}, "E0810", "no durations"),
        ([0.0, 0.0], {}, "E0810", "all 2 durations are zero"),
        ([1.0, 2.0], {}, "E0810", "2 positive durations are too few"),
        ([1.0, -2.0], {}, "E0813", "1 of 2 durations are negative or not finite, for instance -2"),
        ([1.0, math.nan, math.inf], {}, "E0813", "2 of 3"),
        (["fast"], {}, "E0813", "must be numbers"),
        ([1.0], {"family": "gama"}, "E0811", "did you mean gamma"),
        ([1.0], {"criterion": "aic"}, "E0811", "aicc or bic"),
        ([1.0, 1.0, 1.0], {"family": "gamma"}, "E0812", "equal"),
        ([1.0, 1.1, 1.2], {"family": "hyperexp"}, "E0812", "vary less"),
    ],
)
def test_invalid_input_is_rejected(
    durations: Any, options: dict[str, Any], code: str, text: str
) -> None:
    with pytest.raises(DataError, match=text) as error:
        fit(durations, **options)
    assert error.value.diagnostics[0].code == code


def test_reports() -> None:
    fit_result: Fit = fit(RNG(22).lognormal(-1.7, 0.08, 400), source="compute in trace.json.gz")
    rounded = fit_result.distribution.spelling(Style(unit="s", digits=4))
    assert fit_result.describe() == f"{rounded} from 400 durations of compute in trace.json.gz"
    assert "Kolmogorov-Smirnov test does not reject" in str(fit_result)
    assert fit_result.literal().endswith(")")
    assert " s" in fit_result.literal()
    plain = json.loads(json.dumps(fit_result.to_dict(), allow_nan=False))
    assert plain["family"] == fit_result.family
    assert plain["distribution_mean"] == pytest.approx(fit_result.mean, rel=1e-3)
    assert len(plain["alternatives"]) == len(AUTO)
    assert json.dumps(fit([0.1] * 9).to_dict(), allow_nan=False)
    assert "AICc" in repr(fit_result)
    text = "\n".join(map(str, fit_result.blocks(verbose=True)))
    assert "hyperexp" in text
    assert "vary less than an exponential" in text


MOMENTS = [  # mean, squared cv, stages of the longer branch, p of the shorter, rate, third moment
    (2, 0.3, 4, 0.436572667666, 1.781713666167, 16.5849901182),
    (2, 0.5, 2, 0.0, 1.0, 24.0),
    (2, 0.95, 2, 0.812190889222, 0.593904555389, 44.7794733192),
    (2, 0.01, 100, 0.0, 50.0, 8.2416),
    (2, 0.0123, 82, 0.452220118387, 40.773889940806, 8.2976166142),
    (1, 1 / 3, 3, 0.0, 3.0, 20 / 9),
]


@pytest.mark.parametrize(("mean", "square", "k", "p", "rate", "third"), MOMENTS)
def test_two_erlangs_meet_a_mean_and_a_low_cv(
    mean: float, square: float, k: int, p: float, rate: float, third: float
) -> None:
    distribution: Any = match_moments(mean, math.sqrt(square))
    parts = distribution.parts if p > 0 else ((1.0, distribution),)
    assert (parts[-1][1].k, parts[-1][1].rate) == (k, pytest.approx(rate, rel=1e-11))
    assert [q for q, _ in parts] == pytest.approx([p, 1 - p] if p > 0 else [1.0], abs=1e-11)
    assert distribution.mean() == pytest.approx(mean, rel=1e-12)
    assert distribution.cv() ** 2 == pytest.approx(square, rel=1e-9)
    cubes = math.fsum(q * e.k * (e.k + 1) * (e.k + 2) / e.rate**3 for q, e in parts)
    assert cubes == pytest.approx(third, rel=1e-9)


def test_other_moments() -> None:
    assert match_moments(2, 0) == Deterministic(value=match_moments(2, 0).value)  # type: ignore[attr-defined]
    assert match_moments(2, 1) == Exponential(rate=0.5)
    wide = match_moments(2, 3)
    assert (wide.mean(), wide.cv()) == pytest.approx((2, 3))
    assert match_moments(1, 0.01).k == 10000
    for mean, cv in ((0, 1), (-1, 1), (1, -1), (math.nan, 1), (1, math.inf)):
        with pytest.raises(DataError, match="positive mean"):
            match_moments(mean, cv)


def test_ties_are_not_correlation() -> None:
    """Independent durations of two values: the share of each does not look like dependence (bound
    3.3 standard errors, 1e-3).
    """
    fit_result = fit(np.where(RNG(23).random(1000) < 0.5, 1.0, 2.0), "lognormal")
    assert fit_result.order_effect is None


def test_a_cv_of_one_over_a_root_is_a_single_erlang_distribution_whatever_the_rounding() -> None:
    for k in range(2, 80):
        distribution = match_moments(3, math.sqrt(1 / k))
        assert isinstance(distribution, Erlang)
        assert distribution.k == k


def test_large_sample_rejects_a_wrong_family() -> None:
    """The samples of the bootstrap are smaller than the data: the distance counts as one of fifty
    thousand durations.
    """
    fit_result = fit(RNG(26).gamma(20, 0.1, 50_000), "lognormal")
    assert fit_result.ks < 0.03
    assert fit_result.p_value is not None
    assert fit_result.p_value < 0.01


def test_a_distribution_without_a_variance_is_not_chosen():
    """500 durations of a Pareto distribution with alpha 1.5: it comes first by AICc, and no mean of
    a queue would exist.
    """
    durations = 1e-3 * (1 + np.random.default_rng(3).pareto(1.5, 500))
    fit_result = fit(durations, samples=0)
    assert fit_result.alternatives[0].family == "pareto" and fit_result.family != "pareto"
    assert (
        math.isfinite(fit_result.distribution.cv())
        and "pareto" in fit_result.reason
        and "no variance" in fit_result.reason
    )
    assert fit(durations, "pareto", samples=0).family == "pareto"


def test_durations_that_hardly_vary_get_two_parameters():
    """Two clusters within 0.3 %: a mixture fits them, and the mean is all that matters."""
    generator = np.random.default_rng(4)
    durations = np.concatenate(
        [generator.normal(0.01, 1e-6, 150), generator.normal(0.01005, 1e-6, 50)]
    )
    fit_result = fit(durations)
    assert (
        fit_result.alternatives[0].parameters
        > 2
        >= next(a.parameters for a in fit_result.alternatives if a.family == fit_result.family)
    )
    assert fit_result.distribution.mean() == pytest.approx(durations.mean(), rel=1e-5)


@pytest.mark.parametrize("mean", [1, pytest.param(5, marks=pytest.mark.slow)])
def test_a_coarse_clock_hides_no_distribution(mean: float):
    """Exponential durations of some microseconds, recorded as integers and rounded up: half a
    microsecond longer on average. Their ties make the likelihood of densities grow without limit,
    and so did floors and mixtures that closed in on them.
    """
    durations = np.ceil(np.random.default_rng(0).exponential(mean, 2000)) * 1e-6
    fit_result = fit(durations, samples=0)
    assert fit_result.distribution.mean() == pytest.approx(durations.mean(), rel=0.01)
    # A regression guard, since a fitted family need not keep the variance.
    assert fit_result.distribution.cv() == pytest.approx(
        durations.std() / durations.mean(), rel=0.05
    )
    best = fit_result.alternatives[0]  # it is skipped where rounding changes the expected maxima
    assert best.family.startswith("shifted") and float(best.distribution.by) == pytest.approx(
        0.5e-6, rel=0.01
    )
