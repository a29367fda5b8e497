"""Calibration where the speed of a server or of a link is only guessed.

The true values are measurements, or follow from the utilisation law: a server that needs u seconds
for a gradient completes at most 1 / u steps per second.
"""

import pandas as pd
import pytest

import spn
from spn.sgd.prediction.calibration import fitting

QUICK = {"n_jobs": 1, "explain": False}
# ResNet-32 on P100 in CM-DARE (arXiv:2004.03072). Eight workers made 43.2 steps/s.
SLOWED = {1: 0.0875, 2: 0.08863, 4: 0.09793}
# Shake-Shake with two servers, from the same source. Eight workers made 34.2 steps/s.
UNSLOWED = {1: 0.1362, 2: 0.1386, 4: 0.1427}


def predict_server(measured, workers=8, mechanism="async-ps", seed=1, **params):
    options = {"mechanism": mechanism, "workers": workers, "measured": measured, "seed": seed}
    return spn.predict(params={"size": "2 MB"} | params, **options, **QUICK)


def get_steps(table):
    return table.rows[-1].measures["steps"]


def list_fitted(table):
    return {entry.name: entry.value for entry in table.assumptions if entry.origin == "fitted"}


@pytest.mark.heavy
def test_calibrated_inputs_do_not_depend_on_the_seed():
    """These two seeds used to give 41 and 77 steps/s."""
    first, second = (predict_server(SLOWED, seed=seed) for seed in (3, 4))
    assert list_fitted(first) == list_fitted(second)
    assert get_steps(first).value == pytest.approx(get_steps(second).value, rel=0.02)


@pytest.mark.heavy
@pytest.mark.parametrize(
    "seed", [1, *(pytest.param(seed, marks=pytest.mark.slow) for seed in range(2, 11))]
)
def test_noise_does_not_choose_between_a_server_and_its_link(seed, monkeypatch):
    """The choice must also hold with other random numbers, as slightly different runs draw them."""
    monkeypatch.setattr(fitting, "FIT_SEED", seed)
    table = predict_server(SLOWED, seed=seed)
    steps = get_steps(table)
    assert 8 / table.rows[0].result.details["calibrated_step"] == pytest.approx(43.2, rel=0.1)
    assert (
        steps.low < 43.2 and steps.high > 1.5 * 43.2
    )  # A slow link would still gain from workers.
    (warning,) = map(str, table.alerts)
    assert "assumes that the server needs" in warning and "one of the possible causes" in warning
    assert "--measured async-ps:8=TIME" in table.next_measurement


@pytest.mark.heavy
@pytest.mark.parametrize("mechanism", ["async-ps", "ssp"])
def test_a_saturated_run_shows_a_slow_server(mechanism):
    table = predict_server({1: 0.2, 2: 0.2, 4: 0.4}, 16, mechanism)
    steps = get_steps(table)
    assert steps.value == pytest.approx(10, rel=0.02)
    assert steps.low > 9 and not table.alerts
    # With a bound on staleness, one worker at half speed gives the same runs, and 16 / 0.4 steps/s.
    assert steps.high > 40 if mechanism == "ssp" else steps.high < 1.4 * steps.low


@pytest.mark.slow
def test_runs_that_rule_out_the_server_show_a_slow_link():
    """Two workers are slowed too, although they are far from the throughput of four."""
    job = {"compute": 0.2, "update": 0.002, "size": 5e6, "bandwidth": 9e7, "exact": "all"}
    true = spn.predict(mechanism="async-ps", workers=[1, 2, 4, 16], params=job, seed=7, **QUICK)
    table = predict_server(dict(zip((1, 2, 4), true["step_time"], strict=False)), 16, size=5e6)
    assert list_fitted(table)["bandwidth"] == pytest.approx(9e7, rel=0.2)
    assert get_steps(table).low < true["steps"][-1] < get_steps(table).high


@pytest.mark.heavy
def test_runs_before_saturation_leave_the_limit_open():
    table = predict_server(UNSLOWED, [1, 2, 4, 8, 16], shards=2)
    *_, measured, doubled, largest = (row.measures["steps"] for row in table.rows)
    assert measured.high < 1.1 * measured.low
    assert doubled.low < 34.2 < doubled.high
    assert [doubled.low, largest.low] == pytest.approx([4 / UNSLOWED[4]] * 2, rel=0.1)
    assert "-p update=TIME" in table.next_measurement and not table.alerts


@pytest.mark.heavy
@pytest.mark.parametrize(
    ("runs", "params", "expected"),
    [
        ({8: 8 / 34.2}, {}, 34.2),
        ({}, {"update": 2 / 34.2}, 34.2),
        # With a fast server and link, 16 workers lose another 4.8 %, as 4 workers did against one.
        ({}, {"update": "2 ms", "bandwidth": "10 Gbit/s", "exact": "bandwidth"}, 107),
        ({}, {"compute": "134 ms"}, 16 / UNSLOWED[2]),
    ],
)
def test_the_interval_narrows_once_the_limit_is_known(runs, params, expected):
    steps = get_steps(predict_server(UNSLOWED | runs, 16, shards=2, **params))
    assert steps.value == pytest.approx(expected, rel=0.05)
    assert steps.high < 1.3 * steps.low


@pytest.mark.heavy
def test_a_fitted_server_limits_a_job_with_fewer_passes():
    runs = pd.DataFrame(
        {"workers": [1, 2, 16], "step_time": [0.225, 0.225, 0.4], "accumulation": 4}
    )
    assert get_steps(predict_server(runs, accumulation=1)).value == pytest.approx(40, rel=0.03)


@pytest.mark.heavy
def test_linear_scaling_does_not_bound_a_guessed_link_from_above():
    """With the guessed 10 Gbit/s, four workers could not send 100 MB each in 250 ms."""
    steps = get_steps(predict_server(dict.fromkeys((1, 2, 4), 0.25), size="100 MB"))
    assert steps.low < 4 / 0.25 and steps.high > 0.98 * 8 / 0.25


def predict_cards(two_cards, cluster=None, size="2.2 GB"):
    """One card takes 13.65 s for 4 passes. The prediction is for a single pass on each of two."""
    runs = pd.DataFrame({"workers": [1, 2], "step_time": [13.65, two_cards], "accumulation": 4})
    params = {"size": size, "per_node": 2, "accumulation": 1}
    return spn.predict(workers=2, cluster=cluster, params=params, measured=runs, seed=1, **QUICK)


@pytest.mark.heavy
@pytest.mark.parametrize("cluster", [None, "pcie"])
def test_a_slow_link_between_two_cards(cluster):
    """A public report on two consumer cards gives 18.2 s with accumulation, and 8.2 s without."""
    table = predict_cards(18.2, cluster)
    step = table.rows[0].measures["step_time"]
    assert step.value == pytest.approx(8.2, rel=0.1)
    assert step.low < 18.2 / 4 and step.high > 8.2
    (warning,) = map(str, table.alerts)
    assert "assumes that the links within a node" in warning
    assert "only one of the possible causes" in warning


@pytest.mark.heavy
@pytest.mark.parametrize("exchange", [0.15, 0.65, 1.65, 10])
def test_the_interval_allows_for_an_exchange_that_does_not_shrink(exchange):
    step = predict_cards(13.65 + exchange).rows[0].measures["step_time"]
    assert step.low < 13.65 / 4 + exchange < step.high


@pytest.mark.heavy
def test_small_gradients_do_not_make_a_link_suspect():
    """To lose 4.55 s on 10 MB, the link between two cards would have to be slower than 20 Mbit/s."""
    assert "local_bandwidth" not in list_fitted(predict_cards(18.2, size="10 MB"))


@pytest.mark.parametrize(("cards", "seconds"), [(2, 0.0139), (2, 0.0267), (4, 0.156), (8, 0.649)])
def test_the_preset_for_pcie_covers_the_machines_of_its_source(cards, seconds):
    """The times are those of an all-reduce of 512 MiB."""
    job = {"compute": "1 ms", "size": "512 MiB", "layers": 1, "spread": 0, "update": 0}
    table = spn.predict(workers=cards, cluster="pcie", params=job, seed=1, **QUICK)
    step = table.rows[0].measures["step_time"]
    assert step.low < 0.001 + seconds < step.high


def test_a_guess_is_true_or_false(tmp_path):
    (file := tmp_path / "lab.toml").write_text('[network]\nbandwidth = "1 GB/s"\nguess = "no"')
    with pytest.raises(spn.DataError, match="guess must be true or false"):
        spn.read_cluster(file)


def test_servers_share_the_time_of_the_update_in_the_parts_of_a_step():
    """Each of 4 servers needs 50 ms, and its link carries 8 × 25 MB in each direction in 160 ms."""
    job = {"compute": 0.1, "update": 0.2, "size": "100 MB", "shards": 4, "spread": 0}
    job |= {"sharing": "ideal", "exact": "all"}
    table = spn.predict(
        mechanism="sync-ps", workers=8, bandwidth="10 Gbit/s", params=job, seed=1, n_jobs=1
    )
    parts = table.breakdowns[0].parts
    assert parts["compute"] == pytest.approx(0.15)
    assert parts["network"] == pytest.approx(0.32, rel=0.05)


def test_a_mechanism_with_several_servers_need_not_declare_an_update(tmp_path):
    (file := tmp_path / "own.spn").write_text("""
        param workers : count = 4
        param shards : count = 2
        param compute : time = 100 ms
        param size : bytes = 10 MB
        param bandwidth : bytes/s = 1 Gbit/s
        traits server, asynchronous
        place idle = workers
        place ready
        timed work : idle -> ready ~ exp(mean = compute)  servers inf
        timed send : ready -> idle ~ exp(mean = size / shards / bandwidth)  servers 1
        measure steps = throughput(send)
    """)
    job = {"compute": 0.1, "size": "10 MB"}
    table = spn.predict(
        mechanism=file, workers=4, bandwidth="1 Gbit/s", params=job, seed=1, n_jobs=1
    )
    assert table.breakdowns[0].parts["compute"] == pytest.approx(0.1)


def test_a_run_reaches_the_global_batch_with_its_own_batch():
    """32 samples at 16 per second take 2 s, whichever batch the prediction has."""
    runs = pd.DataFrame({"workers": [1, 2], "batch": [32, 16], "samples_per_s": [16, 25]})
    job = {"size": "100 MB", "global_batch": 32, "batch": 4}
    table = spn.predict(
        workers=8, bandwidth="10 Gbit/s", params=job, measured=runs, seed=1, **QUICK
    )
    assert [run.step_time for run, _ in table.runs] == pytest.approx([2, 32 / 25])


@pytest.mark.heavy
def test_the_interval_ends_at_the_capacity_of_a_link():
    """A link of 10 Gbit/s carries 25 gradients of 50 MB per second, and a run varies by 4 %."""
    job = {"compute": 0.1, "size": "50 MB", "bandwidth": "10 Gbit/s"}
    assert get_steps(predict_server({2: 0.19, 4: 0.23}, 64, **job)).high < 1.1 * 25
