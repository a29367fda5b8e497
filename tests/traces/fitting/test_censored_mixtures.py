"""Mixtures that are fitted to right-censored durations."""

import json

import numpy as np
import pytest
from scipy import optimize, special, stats

from spn.cli.main import main
from spn.traces.fitting import bootstrap, fit

RNG = np.random.default_rng
MEAN = 0.9 * 0.08 * np.exp(0.45**2 / 2) + 0.1 * 0.6 * np.exp(0.6**2 / 2)


def two_paths(n, seed):
    rng = RNG(seed)
    fast = rng.lognormal(np.log(0.08), 0.45, n)
    return np.where(rng.random(n) < 0.9, fast, rng.lognormal(np.log(0.6), 0.6, n))


def maximise(build, start, x, cut):
    """Return the largest log-likelihood of two SciPy distributions, and their mixture's mean."""

    def loss(theta):
        parts = list(zip(special.expit([theta[0], -theta[0]]), build(theta[1:]), strict=True))
        density = sum(p * part.pdf(x[~cut]) for p, part in parts)
        survival = sum(p * part.sf(x[cut]) for p, part in parts)
        return -np.log(density).sum() - np.log(survival).sum()

    best = optimize.minimize(loss, start)
    means = [part.mean() for part in build(best.x[1:])]
    return -best.fun, special.expit([best.x[0], -best.x[0]]) @ means


@pytest.mark.parametrize("is_random", [False, True])
def test_lognormal_mixture_agrees_with_scipy(is_random):
    x = two_paths(3000, 1)
    limit = RNG(2).exponential(1, 3000) if is_random else 1
    x, cut = np.minimum(x, limit), x > limit
    fitted = fit(x, "mix_lognormal", "bic", censored=cut)
    likelihood, mean = maximise(
        lambda t: [stats.lognorm(np.exp(s), scale=np.exp(mu)) for mu, s in t.reshape(2, 2)],
        [2, -2.5, -0.8, -0.5, -0.5],
        x,
        cut,
    )
    assert fitted.log_likelihood == pytest.approx(likelihood, abs=1e-3)
    assert fitted.mean == pytest.approx(mean, rel=1e-3)


@pytest.mark.parametrize("is_random", [False, True])
def test_erlang_mixture_agrees_with_scipy(is_random):
    rng = RNG(3)
    x = np.where(rng.random(3000) < 0.8, rng.gamma(6, 0.02, 3000), rng.gamma(3, 0.4, 3000))
    limit = rng.exponential(2, 3000) if is_random else 1.5
    x, cut = np.minimum(x, limit), x > limit
    fitted = fit(x, "hyper_erlang", "bic", censored=cut)
    assert [part.k for _, part in fitted.distribution.parts] == [6, 3]
    likelihood, mean = maximise(
        lambda t: [stats.gamma(6, scale=np.exp(t[0])), stats.gamma(3, scale=np.exp(t[1]))],
        [1.4, -3.9, -0.9],
        x,
        cut,
    )
    assert fitted.log_likelihood == pytest.approx(likelihood, abs=1e-3)
    assert fitted.mean == pytest.approx(mean, rel=1e-3)


def test_mean_and_its_bootstrap_agree_with_new_samples():
    """The tolerances are four standard errors, for 40 samples and 100 replicates."""
    samples = [two_paths(4000, seed) for seed in range(40)]
    fits = [fit(np.minimum(x, 1), "mix_lognormal", "bic", censored=x > 1) for x in samples]
    means = [fitted.mean for fitted in fits]
    assert np.mean(means) == pytest.approx(MEAN, abs=4 * stats.sem(means))
    drawn = bootstrap(fits[0], np.minimum(samples[0], 1), 100, censored=samples[0] > 1)
    assert drawn.values()["mean"].std() == pytest.approx(
        np.std(means), rel=4 * np.sqrt(1 / 80 + 1 / 200)
    )


def test_large_sample_keeps_its_family():
    """The steps of the assumed tail must not count as a misfit."""
    x = two_paths(300_000, 5)
    assert fit(np.minimum(x, 1), censored=x > 1).family == "mix_lognormal"


@pytest.mark.parametrize("seed", range(3))
@pytest.mark.parametrize("truth", [stats.lognorm(0.8), stats.gamma(2.5), stats.weibull_min(0.7)])
def test_single_family_gets_no_mixture(truth, seed):
    x = truth.rvs(500, random_state=RNG(seed))
    limit = truth.ppf(0.85)
    fitted = fit(np.minimum(x, limit), censored=x > limit)
    assert fitted.family not in ("mix_lognormal", "hyper_erlang", "empirical")
    assert "too low" not in str(fitted.warnings)


def test_requests_that_hang_get_no_component():
    x = RNG(6).lognormal(np.log(0.1), 0.4, 2000)
    cut = RNG(7).random(2000) < 0.02
    x[cut] = 1
    fitted = fit(x, censored=cut)
    assert fitted.family == "empirical"
    assert "the mean may be far too low" in str(fitted.warnings)
    assert "assumed to end as the tail of that" in str(fitted.warnings)
    assert bootstrap(fitted, x, 20, censored=cut).values()["mean"].std() > 0
    assert "do not determine the tail" in str(fit(x, "mix_lognormal", censored=cut).warnings)


def test_command_gives_intervals_and_plots(tmp_path, capsys):
    rows = (f"{min(v, 1)},{int(v > 1)}" for v in two_paths(500, 8))
    path = tmp_path / "t.csv"
    path.write_text("\n".join(["wait_s,cut", "0,1", "0,0", *rows]))
    plot = tmp_path / "fit.svg"
    main(["fit", str(path), "--censored", "cut", "--bootstrap", "40", "--json", "-o", str(plot)])
    data = json.loads(capsys.readouterr().out)
    low, high = data["bootstrap"]["intervals"]["mean"]
    assert low < data["mean"] < high
    assert "Kaplan-Meier, n = 501" in plot.read_text()
