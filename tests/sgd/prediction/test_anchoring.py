"""Estimates that stay near the runs, mostly for jobs whose loss no input of the model can reproduce.

A slow device, or a loader that each node has for itself, costs the same on any number of nodes. Storage
that all nodes share allows the same throughput at any size.
"""

import numpy as np
import pytest

import spn

pytestmark = pytest.mark.heavy

JOB = {"size": "100 MB", "per_node": 8}
SHARED_LOADER = {1: 0.2, 2: 0.203, 4: 0.3, 8: 0.6}
SLOW_DEVICE = {1: 0.3, 2: 0.304, 4: 0.306, 8: 0.456}
SHARED_STORAGE = {1: 0.2, 4: 0.205, 8: 0.32, 16: 0.64}


def predict(runs, workers, params=JOB, **options):
    options = {"bandwidth": "100 Gbit/s", "seed": 1, "n_jobs": 1} | options
    return spn.predict(params=params, measured=runs, workers=workers, **options)


@pytest.mark.parametrize("runs", [SHARED_LOADER, SLOW_DEVICE])
def test_the_estimates_keep_a_loss_within_a_node(runs):
    prediction = predict(runs, [1, 2, 4, 8, 6, 16, 64])
    steps = {row["workers"]: row.measures["step_time"] for row in prediction.rows}
    for workers, seconds in runs.items():
        assert steps[workers].value == pytest.approx(seconds)
        assert steps[workers].high < 1.25 * steps[workers].low
    assert steps[6].low < runs[4] < steps[6].value < runs[8] < steps[6].high
    for workers in (16, 64):
        assert runs[8] <= steps[workers].value < 1.05 * runs[8]
    assert prediction["efficiency"][0] == pytest.approx(1, abs=0.01)
    assert sum(prediction.breakdowns[0].parts.values()) == pytest.approx(steps[64].value)
    assert "one slow device" in [cause.name for cause in prediction.causes]
    assert "follow the measured runs" in str(prediction)
    assert "no plausible inputs" not in str(prediction)


def test_the_width_of_the_interval_is_put_down_to_the_unknown_cause():
    prediction = predict(SLOW_DEVICE, [16, 64], explain=False)
    assert "why the job loses time" in prediction.next_measurement


def test_the_parts_of_a_step_without_the_loss_add_up():
    (breakdown,) = predict(SHARED_LOADER, 2).breakdowns
    assert sum(breakdown.parts.values()) == pytest.approx(0.203)


def test_neither_another_mechanism_nor_another_network_removes_the_loss():
    runs = [f"ddp:{workers}={seconds}s" for workers, seconds in SHARED_LOADER.items()]
    options = {"mechanism": ["ddp", "zero1"], "bandwidth": ["100 Gbit/s", "400 Gbit/s"]}
    prediction = predict(runs, 16, explain=False, **options)
    assert list(prediction["step_time"]) == pytest.approx([0.6] * 4, rel=0.05)


def test_a_plan_is_chosen_with_the_loss():
    """8000 steps of one worker take 600 s on one node, and 300 s on two."""
    params = JOB | {"batch": 1, "accumulation": 1, "samples": 8000}
    options = {"bandwidth": "100 Gbit/s", "mechanism": "ddp", "workers": [8, 16], "seed": 1}
    best = spn.plan(params=params, measured=SHARED_LOADER, deadline="450 s", n_jobs=1, **options)
    assert "with 16 workers" in best.summary[0]


@pytest.mark.parametrize("runs", [SHARED_STORAGE, {8: 0.32, 16: 0.64}])
def test_the_interval_reaches_the_throughput_of_shared_storage(runs):
    prediction = predict(runs, [32, 64], JOB | {"compute": 0.2}, explain=False)
    for row in prediction.rows:
        step = row.measures["step_time"]
        assert step.low < 0.64 and 1 < step.high / (0.04 * row["workers"]) < 1.1


def test_a_throughput_that_still_rises_is_not_taken_for_a_limit():
    """Two nodes are 60 % slower than one, and four hardly slower than two."""
    runs = {1: 0.2, 8: 0.205, 16: 0.33, 32: 0.35}
    prediction = predict(runs, 128, JOB | {"compute": 0.2}, explain=False)
    assert prediction.rows[0].measures["step_time"].high < 2 * 0.35


RING = {"size": 1e9, "spread": 0, "update": 0, "layers": 1}


def test_the_estimate_lies_between_the_fit_and_the_largest_run():
    """The runs fit a link of 2 GB/s, or a constant loss beside the nominal 12.5 GB/s."""
    fitted = 0.3 + 2 * (15 / 16) / 2
    anchored = 0.8 + 2 * (15 / 16 - 1 / 2) / 12.5
    prediction = predict({1: 0.3, 2: 0.8}, [2, 16], RING)
    step = prediction.rows[1].measures["step_time"]
    assert list(prediction["step_time"]) == pytest.approx(
        [0.8, (fitted * anchored) ** 0.5], rel=0.01
    )
    assert step.low < anchored / 1.03 and step.high > fitted
    assert "the largest run and the nominal links give 870 ms" in prediction.summary[0]
    assert sum(prediction.breakdowns[0].parts.values()) == pytest.approx(step.value)
    assert prediction.causes and not prediction.changes


def test_the_anchor_keeps_the_order_of_similar_mechanisms():
    """A ring sends the same bytes for ZeRO-1 as for an all-reduce, and half as many more for FSDP."""
    options = {"mechanism": ["all-reduce", "zero1", "fsdp"], "explain": False}
    plain, zero1, fsdp = predict({1: 0.3, 2: 0.8}, 16, RING, **options)["step_time"]
    assert zero1 == pytest.approx(plain, rel=0.01) and fsdp > 1.1 * plain


def test_a_plan_is_ranked_by_the_anchored_estimate():
    """100 steps take 104 s on 16 workers, but 124 s by the fit alone."""
    params = RING | {"batch": 1, "accumulation": 1, "samples": 1600}
    options = {"bandwidth": "100 Gbit/s", "mechanism": "ddp", "workers": [16, 32], "seed": 1}
    runs = {1: 0.3, 2: 0.8}
    best = spn.plan(params=params, measured=runs, deadline="120 s", n_jobs=1, **options)
    durations = {row["workers"]: row["duration"] for row in best.rows}
    assert durations[16] == pytest.approx(100 * predict(runs, 16, RING)["step_time"][0], rel=0.01)


@pytest.mark.parametrize("runs", [{4: 0.386, 8: 0.517}, {1: 0.3, 8: 0.34}, {8: 0.5}])
def test_logs_and_measured_runs_give_the_same_prediction(tmp_path, runs):
    logs = [tmp_path / f"{workers}.log" for workers in runs]
    for log, (workers, seconds) in zip(logs, runs.items(), strict=True):
        times = seconds * np.random.default_rng(1).normal(1, 0.018, 200)
        lines = (f"step {i} | step_time {time:.5f} s" for i, time in enumerate(times))
        log.write_text("\n".join([f"world_size={workers}", *lines]))
    params = {"size": "2 GB", "per_node": 4}
    logged = predict(None, [16, 64], params, traces=logs, explain=False)
    typed = predict(runs, [16, 64], params, explain=False)
    assert list(logged["step_time"]) == pytest.approx(list(typed["step_time"]), rel=0.03)
