"""Predictions from measured runs. The true times come from the formula of a ring."""

import pandas as pd
import pytest

import spn
from tests.sgd.synthetic import step_time, write_job
from tests.tolerances import CALIBRATION_GUARD
from tests.validation.recordings import DATA, RANK_ZERO

JOB = {"compute": 0.3, "size": 1e9, "bandwidth": 10e9, "spread": 0, "update": 0, "layers": 1}
QUICK = {"seed": 1, "n_jobs": 1, "explain": False}


def time_step(workers, rate=2e9):
    return 0.3 + 2 * (1 - 1 / workers) * 1e9 / rate


def predict(measured=None, workers=16, mechanism=None, **params):
    options = {"workers": workers, "measured": measured, "mechanism": mechanism}
    return spn.predict(params=JOB | params, **options, **QUICK)


def get_input(prediction, name):
    return next(entry for entry in prediction.assumptions if entry.name == name)


def test_a_nominal_rate_gives_the_estimate_but_not_the_slow_end():
    prediction = predict(per_node=4)
    step = prediction.rows[0].measures["step_time"]
    assert step.value == pytest.approx(time_step(16, 10e9))
    assert step.low > 0.9 * step.value and step.high > time_step(16, 1e9)
    assert "the network may deliver" in prediction.next_measurement
    assert "8 workers (2 nodes)" in prediction.next_measurement


def test_an_exact_rate():
    assert not predict(exact="bandwidth").next_measurement
    with pytest.raises(spn.ModelError, match="bandwith cannot be exact"):
        predict(exact="bandwith")


def test_a_run_corrects_the_rate_but_not_its_own_error():
    own = spn.parse('import "sgd/all_reduce.spn"\nparam compression : number = 0.5')
    prediction = predict({2: time_step(2)}, mechanism=own, size=2e9)
    anchored = time_step(2) + time_step(16, 10e9) - time_step(2, 10e9)
    assert prediction["step_time"][0] == pytest.approx((time_step(16) * anchored) ** 0.5, rel=0.01)
    rate = get_input(prediction, "bandwidth")
    # The true rate is 2e9. The outer limits are regression guards on the interval's width.
    assert rate.origin == "fitted" and 1.5e9 < rate.low < 2e9 < rate.high < 2.5e9
    ((_, held_out),) = prediction.runs
    assert held_out == pytest.approx(2 / time_step(2, 10e9))


def test_a_run_within_a_node_says_nothing_about_the_network():
    prediction = predict({4: time_step(4, 20e9)}, per_node=4)
    assert get_input(prediction, "local_bandwidth").value == pytest.approx(
        20e9, rel=CALIBRATION_GUARD
    )
    assert get_input(prediction, "bandwidth").origin == "given"
    assert "2 nodes" in prediction.next_measurement


@pytest.mark.parametrize(
    "measured",
    [
        "4=500ms",
        ["4=64samples/s"],
        "4=64,000 tokens/s",
        {4: "64k tokens/s"},
    ],
)
def test_spellings_of_a_run(measured):
    ((run, _),) = predict(measured, batch=8, sequence=1000, exact="all").runs
    assert (run.workers, run.step_time) == (4, pytest.approx(0.5))


def test_milliseconds_given_for_seconds_are_reported():
    assert "check the units" in str(predict({2: 1000 * time_step(2)}))
    assert not predict({2: time_step(2, rate=2e8)}).caveats


def test_a_run_that_beats_its_computation_is_unexplained():
    prediction = predict({2: 0.15}, workers=2)
    assert "W0809" in str(prediction)
    assert prediction.rows[0].measures["step_time"].low < 0.15


@pytest.mark.slow
def test_a_saturated_server_is_found():
    """A worker takes 350 ms alone, and the server applies at most 20 updates per second."""
    runs = {1: 0.35, 2: 0.35, 16: 0.8}
    params = {"size": "1 kB", "sharing": "ideal"}
    options = {"mechanism": "async-ps", "workers": 32, "params": params}
    # A regression guard: the error of the fit adds to that of the simulation.
    assert spn.predict(measured=runs, **options, **QUICK)["steps"][0] == pytest.approx(20, rel=0.03)
    del runs[16]
    steps = spn.predict(measured=runs, **options, **QUICK).rows[0].measures["steps"]
    assert steps.low < 30 and steps.high > 32 / 0.35


@pytest.mark.slow
def test_recordings_of_different_sizes(tmp_path):
    for workers in (2, 4):
        (tmp_path / str(workers)).mkdir()
        write_job(tmp_path / str(workers), workers)
    prediction = spn.predict(sorted(tmp_path.iterdir()), workers=8, **QUICK)
    assert [run.workers for run, _ in prediction.runs] == [2, 4]
    assert prediction["step_time"][0] == pytest.approx(step_time(8), rel=0.01)
    prediction = spn.predict(tmp_path / "4", measured=tmp_path / "2", workers=8, **QUICK)
    assert [run.workers for run, _ in prediction.runs] == [2, 4]


@pytest.mark.slow
@pytest.mark.parametrize(
    ("traces", "options"),
    [
        ("ddp_small_w1*", {"measured": "2=308ms"}),
        ("ddp_b25_w*", {"params": {"bucket": "256 KiB"}}),
    ],
)
def test_small_buckets_on_a_slow_link(traces, options):
    """Neither the traced times nor the recorded buckets may change. Six workers made 12.99 steps/s."""
    files = sorted((DATA / "traces/torch_gloo").glob(traces))
    prediction = spn.predict(files, workers=6, **options, **QUICK)
    # The bound is only a regression guard on this recording.
    assert prediction["steps"][0] == pytest.approx(12.99, rel=0.05)


def test_a_run_with_other_passes_gives_the_time_of_a_pass():
    job = {name: value for name, value in JOB.items() if name != "compute"}
    run = pd.DataFrame([{"workers": 1, "accumulation": 8, "step_time": 8 * 0.3}])
    prediction = spn.predict(workers=1, params=job | {"accumulation": 2}, measured=run, **QUICK)
    assert prediction["step_time"][0] == pytest.approx(2 * 0.3, rel=0.01)


@pytest.mark.heavy
def test_runs_far_from_saturation_do_not_determine_the_update():
    """An update of 30 ms would hardly show with 2 workers, but allows only 33 steps/s in all."""
    options = {"mechanism": "async-ps", "params": {"size": "2 MB"}, "measured": {1: 0.22, 2: 0.22}}
    steps = spn.predict(workers=16, **options, **QUICK).rows[0].measures["steps"]
    # A regression guard: the error of the fit adds to that of the simulation.
    assert steps.value == pytest.approx(16 / 0.22, rel=0.02)
    assert steps.low < 0.7 * steps.value


# Without transfers and variation, only the inputs under test can explain a run.
LOCAL = {"size": "1 kB", "spread": 1e-6, "layers": 1, "exact": "bandwidth"}


def test_a_given_scaling_loss():
    params = JOB | {"scaling_loss": 0.1, "batch": 1, "samples": 1000}
    options = {"params": params, "workers": 8, "mechanism": "ddp", "seed": 1, "n_jobs": 1}
    for table in (spn.predict(**options), spn.plan(deadline="1 h", **options)):
        assert table["step_time"][0] == pytest.approx(time_step(8, 10e9) + 3 * 0.03)
        parts = {"compute": 0.3, "scaling loss": 0.09, "waiting": 0, "network": 0.175}
        assert table.breakdowns[0].parts == pytest.approx(parts, abs=1e-6)
        assert table.breakdowns[0].median == pytest.approx(sum(parts.values()))


def test_without_runs_the_scaling_loss_only_widens_the_interval():
    """The 95 % quantile of the prior is 0.194 for each doubling."""
    table = spn.predict(params=LOCAL | {"compute": 1, "update": 0}, workers=8, **QUICK)
    step = table.rows[0].measures["step_time"]
    assert step.value == pytest.approx(1, rel=1e-4)
    assert step.high == pytest.approx(1 + 3 * 0.194, rel=0.01)
    assert "on 4 workers" in table.next_measurement


@pytest.mark.parametrize("given", [{"compute": 1}, {}])
def test_runs_show_a_scaling_loss(given):
    runs = {2: 1.1, 4: 1.2, 8: 1.3}
    table = spn.predict(params=LOCAL | given, measured=runs, workers=64, **QUICK)
    # A regression guard on a known bias. With a given computation, the priors attribute 18 ms to
    # the update and fit a loss of 0.089 instead of 0.1, so the fitted step is 2.4 % too short.
    assert table["step_time"][0] == pytest.approx((1.6 * 1.3) ** 0.5, rel=0.015)
    step = table.rows[0].measures["step_time"]
    assert step.low < 1.3 and step.high > 1.6


@pytest.mark.parametrize(
    ("batch", "measured", "given"),
    [
        (8, [256, 128, 64], {}),
        (256, [8, 16, 32], {}),
        (8, [256], {"fixed_share": 0.04 / 0.552}),
        (8, [128, 64], {"compute": 0.056, "update": 0}),
        (256, [128, 64], {"compute": 0.552, "update": 0}),
    ],
)
def test_part_of_a_pass_does_not_shrink(batch, measured, given):
    """A pass takes 40 ms, and 2 ms for each sample."""
    runs = pd.DataFrame({"workers": 1, "batch": b, "step_ms": 40 + 2 * b} for b in measured)
    table = spn.predict(params=LOCAL | given | {"batch": batch}, measured=runs, workers=1, **QUICK)
    assert table["step_time"][0] == pytest.approx(0.04 + 0.002 * batch, rel=CALIBRATION_GUARD)
    assert "W0809" not in str(table)
    assert not any(run.is_comparable for run, _ in table.runs)


def test_one_batch_leaves_the_fixed_share_open():
    run = pd.DataFrame([{"workers": 1, "batch": 256, "step_time": 0.552}])
    table = spn.predict(params=LOCAL | {"batch": 8}, measured=run, workers=1, **QUICK)
    step = table.rows[0].measures["step_time"]
    assert step.low < 0.056 < step.high
    assert "does not shrink with the batch" in table.next_measurement
    with pytest.raises(spn.ModelError, match="another batch"):
        predict(fixed_share=0.1)


def test_runs_show_that_no_transfer_is_hidden():
    params = JOB | {"compute": 1, "layers": 12, "spread": 1e-6, "exact": "bandwidth"}
    runs = {n: 0.7 + time_step(n, 10e9) for n in (2, 4, 16)}
    table = spn.predict(params=params, measured=runs, workers=16, **QUICK)
    assert get_input(table, "contention").value > 0.8


def predict_other_link(rate):
    """The run delivers 80 % of 10 Gbit/s."""
    run = pd.DataFrame([{"workers": 4, "bandwidth": 1.25e9, "step_time": time_step(4, 1e9)}])
    return predict(run, workers=16, bandwidth=rate).rows[0].measures["step_time"]


@pytest.mark.parametrize("rate", [1e9, 2.5e8, 1e8])
def test_a_run_bounds_a_slower_link(rate):
    step = predict_other_link(rate)
    assert time_step(16, rate) < step.value < time_step(16, 0.8 * rate)
    assert step.high < 2 * step.value


def test_no_jump_at_one_gigabit():
    below, above = map(predict_other_link, (1.249e8, 1.251e8))
    assert (above.value, *above.interval) == pytest.approx((below.value, *below.interval), rel=0.01)


def test_a_measured_setup_with_many_passes_has_a_narrow_interval():
    """Only the errors of the run and of the model remain, at 1.645 % each."""
    params = {"size": "1 MB", "bandwidth": 1e11, "accumulation": 32}
    (row,) = spn.predict(params=params, measured={8: 12.8}, workers=8, **QUICK).rows
    assert row.measures["step_time"].interval == pytest.approx((12.8, 12.8), rel=2 * 0.01645)


@pytest.mark.heavy
@pytest.mark.parametrize("seconds", [0.78, 0.91, 1.09, 1.64])
def test_a_run_is_reproduced_when_transfers_take_about_as_long_as_computation(seconds):
    options = {"mechanism": "fsdp", "params": {"size": 2.36e9, "per_node": 4}, "workers": 8}
    table = spn.predict(measured={4: 0.683, 8: seconds}, **options, **QUICK)
    # A regression guard: the fit weighs the runs against the priors, and so matches neither
    # exactly.
    assert table["step_time"][0] == pytest.approx(seconds, rel=0.03)


def test_runs_of_another_tensor_degree_are_rejected(tmp_path):
    (runs := tmp_path / "runs.csv").write_text("workers,tensor,step_time\n8,1,0.5\n8,2,0.4")
    with pytest.raises(spn.DataError, match="has tensor 2"):
        predict(runs)


def test_nodes_sum_their_gradients():
    """Each of 2 nodes pulls and pushes 1 GB in place of 4 GB, on the server's link of 10 GB/s."""
    params = {"per_node": 4, "local_bandwidth": 1e15, "sharing": "ideal", "exact": "all"}
    for is_summed, seconds in {True: 0.3 + 0.4, False: 0.3 + 1.6}.items():
        table = predict(workers=8, mechanism="sync-ps", node_sum=is_summed, **params)
        assert table["step_time"][0] == pytest.approx(seconds, rel=1e-3)


@pytest.mark.slow
def test_a_server_on_each_node():
    params = {"mechanism": "sync-ps", "per_node": 2, "sharing": "ideal", "exact": "all"}
    sweep = predict(workers=[4, 6], shards="nodes", **params)["step_time"]
    single = [predict(workers=2 * n, shards=n, colocated=True, **params) for n in (2, 3)]
    assert list(sweep) == pytest.approx([table["step_time"][0] for table in single])


@pytest.mark.slow
@pytest.mark.parametrize("bandwidth", [None, "100 Mbit/s"])
@pytest.mark.parametrize("name", RANK_ZERO)
def test_rank_zero_alone(name, bandwidth):
    errors = [abs(s.score(bandwidth=bandwidth, n_jobs=1).error).mean() for s in RANK_ZERO[name]]
    # A regression guard on the errors under "From rank 0 alone" in docs/validation.md.
    assert sum(errors) / len(errors) < 0.07


def test_a_wide_interval_is_explained_although_no_input_dominates():
    job = {"size": "440 MB", "per_node": 4}
    runs = {4: 0.533, 16: 1.8}
    prediction = spn.predict(workers=64, params=job, measured=runs, explain=False, seed=1)
    assert "extrapolated from smaller jobs" in prediction.next_measurement


@pytest.mark.parametrize(("mechanism", "has_hint"), [("ddp", True), ("fsdp", False)])
def test_only_an_unsharded_run_is_suspected_of_being_sharded(mechanism, has_hint):
    job = {"size": "1 GB", "memory": "1 GB", "compute": "1 s", "exact": "all"}
    prediction = spn.predict(
        mechanism=mechanism, workers=2, params=job, measured={2: 2}, explain=False, seed=1
    )
    (note,) = (note for note in prediction.warnings() if "would need" in note)
    assert ("if it was sharded" in note) == has_hint
