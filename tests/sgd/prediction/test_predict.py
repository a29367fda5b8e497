"""Predictions from synthetic traces, against the closed form of the job that they show."""

from pathlib import Path
from typing import Any

import pytest

import spn
from tests.sgd.synthetic import BANDWIDTH, step_time, write_job
from tests.tolerances import CALIBRATION_GUARD

DATA = Path(__file__).parents[2] / "data"


def predict(files=(), **options):
    return spn.predict(files, **{"seed": 1, "n_jobs": 1, "explain": False} | options)


def inputs_of(prediction):
    return {a.name: (a.value, a.origin) for a in prediction.assumptions}


@pytest.mark.parametrize(
    ("recorded", "params", "expected"),
    [
        ({}, {"bucket": "10 MB"}, {"buckets": 4}),
        ({"gap": 70}, {"bucket": "20 MB"}, {"buckets": 2, "gap": 70}),
        ({"marks": False}, {"bucket": "1 GB", "accumulation": 3}, {"passes": 3}),
        ({"shapes": False}, {"size": "40 MB", "bucket": "19 MB"}, {"buckets": 2}),
        ({"passes": 2}, {"bucket": "1 GB", "compression": 0.5}, {"passes": 2, "bandwidth": 5e8}),
        ({"evaluation": 300}, {"bucket": "1 GB"}, {"gap": 100}),
        ({"checkpoint": True}, {"bucket": "1 GB"}, {}),
    ],
    ids=[
        "buckets",
        "host gaps",
        "no marks",
        "no shapes",
        "accumulation",
        "evaluation",
        "checkpoint",
    ],
)
def test_from_a_single_device(tmp_path, recorded, params, expected):
    files = write_job(tmp_path, **recorded)
    prediction = predict(files, workers=8, bandwidth=BANDWIDTH, params=params)
    assert prediction["step_time"][0] == pytest.approx(step_time(8, **expected), rel=0.01)
    assert inputs_of(prediction)["bandwidth"] == (BANDWIDTH, "given")


@pytest.mark.parametrize(
    ("recorded", "params", "expected"),
    [
        ({"buckets": 4}, {}, {"buckets": 4}),
        ({"buckets": 4, "kernel": "ncclDevKernel_Generic"}, {"bucket": "1 GB"}, {}),
        ({}, {"bucket": "10 MB"}, {"buckets": 4}),
        ({"late": 30}, {}, {"gap": 30}),
        ({"passes": 2, "no_sync": False}, {"accumulation": 2}, {"passes": 2}),
    ],
    ids=["as traced", "merged buckets", "split buckets", "waiting for a peer", "adding no_sync"],
)
def test_from_two_ranks(tmp_path, recorded, params, expected):
    prediction = predict(write_job(tmp_path, 2, **recorded), workers=8, params=params)
    assert prediction["step_time"][0] == pytest.approx(step_time(8, **expected), rel=0.01)
    assert inputs_of(prediction)["bandwidth"] == (pytest.approx(BANDWIDTH, rel=1e-3), "measured")
    assert prediction.replay.ok and prediction.replay.workers == 2


def test_explanation(tmp_path):
    options = {"workers": 2, "bandwidth": BANDWIDTH, "params": {"bucket": "40 MB", "wrapping": 0}}
    prediction = predict(write_job(tmp_path, gap=50), explain=True, **options)
    (breakdown,) = prediction.breakdowns
    parts = {"compute": 0.13, "host and input": 0.05, "waiting": 0, "network": 0.16}
    # Nothing is random. The closed forms omit only the 10 us in which the host launches a kernel.
    assert breakdown.parts == pytest.approx(parts, abs=2e-5)
    assert (breakdown.median, breakdown.p99) == pytest.approx((0.34, 0.34), rel=0.01)
    assert breakdown.bottleneck == "network"
    gains = {change.description: change.gain for change in prediction.changes}
    assert gains["double the bandwidth to 4 Gbit/s"] == pytest.approx(340 / 260 - 1, abs=1e-4)
    assert gains["use buckets of 8 MiB"] == pytest.approx(340 / 280 - 1, abs=1e-4)
    # The host might load data during the all-reduce.
    assert prediction.rows[0].measures["steps"].high > 2 / 0.29


def test_a_failed_replay_warns_and_widens_the_interval(tmp_path):
    """Every third all-reduce stalls, which the constant transfer times of the model cannot show."""
    prediction = predict(write_job(tmp_path, 2, stall=60, steps=60), workers=2)
    # The closed form omits only the 10 us in which the host launches a kernel.
    assert prediction.replay.error == pytest.approx(290 / 310 - 1, abs=1e-4)
    assert "FAILED" in prediction.to_dict()["warnings"][0]
    assert prediction.rows[0].measures["steps"].low < 0.9 * prediction["steps"][0]


def test_an_exported_model_can_be_edited(tmp_path):
    prediction = predict(write_job(tmp_path), workers=4, bandwidth=BANDWIDTH)
    prediction.focus.export(tmp_path / "job.spn")
    model = spn.load(tmp_path / "job.spn", workers=8, bucket="10 MB")
    assert [w.code for w in model.warnings] == ["W0403"]  # from six recorded steps
    assert len((tmp_path / "job.spn").read_text().splitlines()) < 25
    assert spn.simulate(model, seed=1)["steps"] == pytest.approx(8 / step_time(8, 4), rel=0.01)


@pytest.mark.parametrize(
    ("recorded", "options", "code"),
    [
        ({"shapes": False}, {"workers": 4}, "E0840"),
        ({}, {"mechanism": "alreduce"}, "E0201"),
        ({}, {"params": {"bound": 2}}, "E0212"),
        ({}, {"params": {"spread": 0.3}}, "E0212"),
        ({}, {"params": {"bandwidth": "fit"}}, "E0705"),
        ({}, {"params": {"local_delay": 0}}, "E0212"),
        ({}, {"workers": 9, "params": {"per_node": 8}}, "E0705"),
        ({}, {"workers": [0]}, "E0705"),
    ],
)
def test_invalid_requests(tmp_path, recorded, options, code):
    with pytest.raises(spn.SpnError, match=code):
        predict(write_job(tmp_path, **recorded), **options)


def test_bandwidth_is_fitted_to_one_run(tmp_path):
    (runs := tmp_path / "runs.csv").write_text(f"workers,step_time\n2,{step_time(2)}\n")
    prediction = predict(write_job(tmp_path), workers=16, measured=runs, params={"bucket": "1 GB"})
    assert inputs_of(prediction)["bandwidth"] == (
        pytest.approx(BANDWIDTH, rel=CALIBRATION_GUARD),
        "fitted",
    )
    anchored = step_time(2) + step_time(16, bandwidth=1.25e9) - step_time(2, bandwidth=1.25e9)
    expected = (step_time(16) * anchored) ** 0.5
    assert prediction["step_time"][0] == pytest.approx(expected, rel=CALIBRATION_GUARD)


def test_an_unidentified_parameter_names_the_missing_run(tmp_path):
    (runs := tmp_path / "runs.csv").write_text("workers,step_ms\n1,130\n")
    prediction = predict(write_job(tmp_path), workers=[1, 2], measured=runs)
    assert "time all-reduce on 2 workers" in prediction.next_measurement
    assert prediction.rows[1].measures["steps"].low < 2 / step_time(2)
    one, two = prediction.to_pandas().itertuples()
    assert one.measured_steps == pytest.approx(1 / 0.13)
    assert one.error == pytest.approx(0.13 / prediction.job.step_time - 1)
    assert two.steps_low < two.steps < two.steps_high


@pytest.mark.parametrize(
    ("params", "seconds"), [({"size": "1 GB"}, 0.203), ({"compute": "13 ms"}, 0.028)]
)
def test_changes_to_a_recorded_schedule(params, seconds):
    """53 ms of work, then a reduce-scatter and an all-gather of 3/4 of 100 MB at 10 GB/s."""
    files = sorted((DATA / "field/sharded-exchange").glob("rank*"))
    prediction = predict(files, workers=4, params=params)
    assert prediction.focus.file.stem == "traced"
    assert prediction["step_time"][0] == pytest.approx(seconds, rel=0.01)


def test_new_buckets_in_a_recorded_schedule():
    """ZeRO-1 uses the buckets of DDP, where this change saved a measured 142 ms."""
    files = sorted((DATA / "traces/torch_gloo").glob("zero1_w2*"))
    before, after = (predict(files, workers=2, params=p) for p in ({}, {"bucket": "256 KiB"}))
    # The bound is only a regression guard on this recording.
    assert before["step_time"][0] - after["step_time"][0] == pytest.approx(0.142, abs=0.02)


def test_a_benchmark_across_nodes_is_reproduced(tmp_path):
    files = [*write_job(tmp_path), DATA / "field/link-from-nccl-tests/allreduce.txt"]
    prediction = predict(files, workers=4, params={"per_node": 2, "size": "3 GB", "bucket": "1 TB"})
    assert prediction["step_time"][0] == pytest.approx(0.13 + 1.5, rel=0.01)


def test_traces_of_different_models_are_rejected(tmp_path):
    with pytest.raises(spn.SpnError, match="E0840"):
        predict([*write_job(tmp_path), DATA / "traces/torch_gloo/plain_w1_r0.json.gz"])


@pytest.mark.parametrize(("params", "update"), [({}, 0.002), ({"update": "30 ms"}, 0.03)])
def test_sharding_divides_the_update_of_a_recorded_schedule(tmp_path, params, update):
    """Half of the optimizer took 10 ms, so a tenth takes 2 ms."""
    prediction = predict(write_job(tmp_path, 2, sharded=True), workers=10, params=params)
    assert prediction.focus.file.stem == "traced"
    expected = step_time(10) - 0.01 + update
    assert prediction["step_time"][0] == pytest.approx(expected, rel=0.003)


def test_sparse_gradients_are_reported(tmp_path):
    prediction = predict(write_job(tmp_path, sparse=True), workers=2)
    assert any("sparse" in note for note in prediction.warnings())


def test_sharding_divides_the_update_but_the_measured_one_is_listed(tmp_path):
    prediction = predict(write_job(tmp_path), mechanism="zero1", workers=10, bandwidth=1e15)
    assert prediction["step_time"][0] == pytest.approx(0.121, rel=0.01)
    assert inputs_of(prediction)["update"] == (pytest.approx(0.01), "measured")


@pytest.mark.parametrize(
    ("options", "advice"),
    [
        ({"bandwith": "1 GB/s"}, "did you mean bandwidth"),
        ({"size": "1 MB"}, 'pass params={"size"'),
        ({"params": {"period": 8}}, "belongs to other mechanisms, such as diloco and local-sgd"),
    ],
)
def test_a_misplaced_option_gets_advice(options: dict[str, Any], advice: str) -> None:
    with pytest.raises(spn.SpnError, match=advice):
        spn.predict(**{"params": {"compute": "300 ms", "size": "1 MB"}, **options})


def test_synchronous_jobs_also_get_the_rate_of_a_progress_bar():
    """Four workers compute for 250 ms, and exchange next to nothing."""
    params = {"compute": "250 ms", "spread": 0, "size": "1 B"}
    prediction = predict(mechanism="all-reduce,async-ps", workers=4, params=params)
    synchronous, asynchronous = prediction.to_dict()["rows"]
    assert (synchronous["value"], synchronous["iterations_per_second"]) == pytest.approx((16, 4))
    assert "iterations_per_second" not in asynchronous
    assert str(prediction).count("4.00 it/s") == 1
    assert prediction.summary[0].startswith("all-reduce with 4 workers: 250 ms per step (90 %")
    assert prediction.summary[1].startswith("async-ps with 4 workers: 16.0 worker steps/s")
