"""Automatically chosen distributions keep the mean and the expected maxima of the sample.

The tolerances of 10 % are the largest difference that the choice accepts (MAX_DIFFERENCE).
"""

from itertools import combinations
from pathlib import Path

import numpy as np
import pytest

import spn
from spn.core.distributions.arithmetic import maximum
from spn.traces.fitting.families import AUTO, ESTIMATED
from spn.traces.fitting.maxima import estimate_maximum, find_mismatch, match_mean
from tests.sgd.inputs import read_values

TRACE = Path(__file__).parents[3] / "examples" / "training_trace.json.gz"


@pytest.mark.parametrize("k", [1, 2, 5, 9])
def test_estimate_is_the_average_over_all_subsets(k):
    x = np.arange(1.0, 10) ** 2
    assert estimate_maximum(x, k)[0] == pytest.approx(np.mean([max(c) for c in combinations(x, k)]))


def test_standard_error_for_pairs_of_uniforms():
    """The influence function is u^2 - u plus a constant, with variance 1/180."""
    assert estimate_maximum(np.linspace(0, 1, 2000), 2)[1] == pytest.approx(
        (180 * 2000) ** -0.5, rel=0.01
    )


@pytest.mark.parametrize("family", AUTO)
def test_rescaling_stays_in_the_family(family):
    rng = np.random.default_rng(1)
    x = (
        rng.lognormal(0, 1.5, 80)
        if family == "hyperexp"
        else 1 + rng.gamma(2, 0.4, 80) + 2 * (np.arange(80) < 15)
    )
    distribution = ESTIMATED[family].estimate(x, "aicc")
    rescaled = match_mean(distribution, 1.1 * distribution.mean())
    assert type(rescaled) is type(distribution) and rescaled.mean() == pytest.approx(
        1.1 * distribution.mean()
    )


def test_a_rare_straggler_is_kept():
    x = np.append(np.random.default_rng(1).normal(1, 0.05, 39), 5.0)
    distribution = spn.fit(x, samples=0).distribution
    assert distribution.mean() == pytest.approx(x.mean(), rel=1e-9)
    assert find_mismatch(distribution, x) is None
    assert find_mismatch(match_mean(spn.fit(x[:-1], "gamma", samples=0).distribution, x.mean()), x)


@pytest.mark.heavy
def test_traced_step_keeps_the_mean_and_warns_beyond_the_sample():
    profile = spn.read_profile(TRACE)
    x = np.array([step.local - step.update for step in profile.steps])
    assert len(x) == 79 and read_values(profile)["step"].mean() == pytest.approx(x.mean(), rel=1e-9)
    distribution = spn.fit(x, samples=0).distribution
    for step in (
        distribution,
        f'fit("{TRACE.as_posix()}", name = "compute")',
    ):
        assert "W0403" not in [
            w.code for w in spn.load("sgd/ring.spn", step=step, workers=19).warnings
        ]
        model = spn.load("sgd/ring.spn", step=step, workers=21)
        assert "W0403" in [w.code for w in model.warnings]
    assert "".join(spn.solve(model).warnings()).count("rare slow steps") == 1
    assert "W0403" in "".join(
        spn.compare(
            ["sgd/ring.spn"], {"workers": [2, 32]}, params={"step": distribution}
        ).warnings()
    )


@pytest.mark.slow
@pytest.mark.parametrize("samples", [0, 20])
def test_selection_does_not_depend_on_the_number_of_replicates(samples):
    """No family describes one straggler among 50 steps."""
    x = np.append(2.0, np.random.default_rng(4).normal(0.1, 0.003, 49))
    assert spn.fit(x, samples=samples).family == "empirical"


def test_columns_are_not_pooled():
    x = np.arange(1.0, 21).reshape(10, 2)
    with pytest.raises(spn.SpnError, match=r"one-dimensional, got shape \(10, 2\)"):
        spn.fit(x)
    assert spn.fit(x[:, :1], "exp", samples=0).mean == 10


def test_a_heavy_tail_must_explain_the_straggler():
    """A shifted lognormal passes both tests of significance with a maximum 20 % too small."""
    for seed in (0, 1):
        x = np.append(np.sort(np.random.default_rng(seed).normal(0.1, 0.003, 39)), 0.5)
        fitted = spn.fit(x, samples=0).distribution
        assert maximum(fitted, 10).mean() == pytest.approx(estimate_maximum(x, 10)[0], rel=0.1)


def test_array_of_durations_is_a_sample() -> None:
    step = spn.distribution("empirical", np.linspace(0.1, 0.3, 40))
    for workers, codes in ((8, []), (16, ["W0403"])):
        model = spn.load("sgd/ring.spn", workers=workers, step=step)
        assert [w.code for w in model.warnings] == codes


@pytest.mark.parametrize("seed", [22, 50])
def test_a_skipped_family_is_not_replaced_by_a_worse_one(seed):
    x = np.sort(np.append(np.random.default_rng(seed).gamma(2, 0.1, 199), 1.43))
    fitted = spn.fit(x, samples=0).distribution
    assert maximum(fitted, 50).mean() == pytest.approx(estimate_maximum(x, 50)[0], rel=0.1)


def test_model_shows_every_warning_of_its_fit(tmp_path) -> None:
    x = np.append(0.1 * (1 + np.random.default_rng(0).pareto(1.5, 400)), 99.5)
    np.savetxt(tmp_path / "x.csv", x, header="duration_s", comments="")
    text = 'place a = 1  timed t : a -> a ~ fit("x.csv", family = "lognormal")'
    (tmp_path / "m.spn").write_text(text)
    messages = str([w.message for w in spn.load(tmp_path / "m.spn").warnings])
    assert "outlier" in messages
    assert "the durations differ" in messages


@pytest.mark.parametrize(("family", "warns"), [("lognormal", True), ("gamma", False)])
def test_named_family_that_misses_the_mean(family: str, warns: bool) -> None:
    """A lognormal fitted to exponential data has exp(pi^2 / 12 - 0.577) = 1.28 times their mean."""
    x = np.random.default_rng(1).exponential(0.1, 200)
    assert ("may bias throughputs" in str(spn.fit(x, family, samples=0).warnings)) == warns


@pytest.mark.parametrize("seed", range(3))
def test_noisy_maximum_is_matched_within_ten_percent(seed):
    """Sampling error alone would excuse a shortfall of up to 24 % for these samples."""
    x = np.random.default_rng(seed).lognormal(0, 0.8, 32)
    fitted = maximum(spn.fit(x, samples=0).distribution, 8).mean()
    assert fitted == pytest.approx(estimate_maximum(np.sort(x), 8)[0], rel=0.1)
