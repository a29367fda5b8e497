"""The estimators behind a prediction: fits to runs, networks, and variation between steps."""

from pathlib import Path

import numpy as np
import pytest

import spn
from spn.sgd.measured import fit_parameters, read_runs
from spn.sgd.network import read_benchmark
from spn.sgd.variation import fit_variation

ROOT = Path(__file__).parents[2]
IPERF = "[ ID] Interval  Transfer  Bitrate\n[  5] 0.00-10.00 sec  1.1 GBytes  {} receiver\n"


def fit_bottleneck_model(workers):
    """Fit the asymptotic bounds of a closed network: 300 ms alone, and a server of 20 per second."""

    def step_times(values):
        return np.maximum(values[:, :1] + 1 / values[:, 1:], np.array(workers) / values[:, 1:])

    measured = step_times(np.array([[0.3, 20.0]]))
    bounds = np.array([[0, 0], [np.inf, np.inf]])
    return fit_parameters(lambda x: step_times(x) / measured, np.array([2.0, 5000.0]), bounds)


def test_a_saturated_run_identifies_the_capacity():
    best, alternatives = fit_bottleneck_model([1, 2, 16])
    assert best == pytest.approx([0.3, 20], rel=0.03)
    assert np.abs(alternatives / best - 1).max() < 0.15


def test_unsaturated_runs_only_bound_the_capacity():
    _, alternatives = fit_bottleneck_model([1, 2])
    assert alternatives[:, 1].min() == pytest.approx(2 / 0.35, rel=0.2)
    assert alternatives[:, 1].max() > 1000


@pytest.mark.parametrize(
    "text",
    [
        "",
        "workers\n2",
        "workers,value\n2,-1",
        "workers,value\nx,1",
        "mechanism,workers,value\nssp,2,1",
    ],
)
def test_invalid_runs(tmp_path, text):
    (tmp_path / "runs.csv").write_text(text)
    with pytest.raises(spn.SpnError, match="E0842"):
        read_runs(tmp_path / "runs.csv", ["all-reduce"], [])


@pytest.mark.parametrize(
    ("rate", "expected"), [("944 Mbits/sec", 118e6), ("3 MBytes/sec", 3 * 2**20)]
)
def test_iperf_units(tmp_path, rate, expected):
    (tmp_path / "out.txt").write_text(IPERF.format(rate))
    assert read_benchmark(tmp_path / "out.txt").bandwidth == expected


@pytest.mark.parametrize(
    ("old", "new"), [(" sum ", " "), ("\n", "\n[1,0]<stdout>:"), ("\n", "\n 0: ")]
)
def test_nccl_tests_layouts(tmp_path, old, new):
    text = (ROOT / "tests/data/field/link-from-nccl-tests/allreduce.txt").read_text()
    assert old in text
    (tmp_path / "out.txt").write_text(text.replace(old, new))
    link = read_benchmark(tmp_path / "out.txt")
    assert (link.bandwidth, link.delay) == pytest.approx((3e9, 2e-5), rel=0.01)


def test_correlated_operations_keep_the_variance_of_the_step():
    times = np.outer(np.random.default_rng(1).lognormal(0, 0.3, 200), np.arange(1.0, 21))
    totals = times.sum(axis=1)
    assert fit_variation(times).total() == pytest.approx((totals.mean(), totals.std()), rel=0.01)


@pytest.mark.parametrize(
    "shape",
    [lambda x: np.minimum(x, 1.6), lambda x: np.minimum(x, 1.1), lambda x: np.log(x) % 1 + 0.5],
    ids=["capped", "mostly capped", "uniform"],
)
def test_variants_keep_the_expected_maximum_of_bounded_steps(shape):
    """Both means have a standard error below 0.3 %; three variants were 5 to 12 % too slow."""
    rng = np.random.default_rng(1)
    steps = shape(rng.lognormal(0, 0.5, 1000))
    fit = fit_variation(steps[:, None])
    variant = rng.choice(len(fit.frequency), (500, 200), p=fit.frequency)
    mean, variance = fit.mean[0, variant], np.maximum(fit.variance[0, variant], 1e-18)
    slowest = rng.gamma(mean**2 / variance, variance / mean).max(axis=1).mean()
    assert slowest == pytest.approx(rng.choice(steps, (500, 200)).max(axis=1).mean(), rel=0.025)


def test_stalls_do_not_hide_two_usual_step_times():
    """The slowest of 8 takes 0.3 s unless one stalls, which a gamma of all usual steps would exceed."""
    steps = np.repeat([0.1, 0.3, 2.0], [200, 796, 4]) * np.random.default_rng(0).normal(
        1, 1e-3, 1000
    )
    fit = fit_variation(steps[:, None])
    assert fit.frequency == pytest.approx([0.2, 0.796, 0.004])
    assert fit.mean[0] == pytest.approx([0.1, 0.3, 2.0], rel=0.002)


def test_calibration_agrees_with_prediction():
    trace = ROOT / "examples/training_trace.json.gz"
    parameters = spn.calibrate(trace).parameters
    assert parameters["size"] == 4 * 1_323_018  # the weights of the recorded network
    inputs = {
        a.name: a.value for a in spn.predict(trace, workers=1, explain=False, n_jobs=1).assumptions
    }
    for name in ("compute", "update", "size", "bandwidth"):
        assert parameters[name] == pytest.approx(inputs[name], rel=0.01)
