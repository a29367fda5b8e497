"""The timers of a log reach the inputs of the model and the parts of a step."""

import numpy as np
import pytest

import spn
from tests.traces.test_log_writers import stamp

MEGATRON = " iteration {i}/ 100 | elapsed time per iteration (ms): 800.0 |"
# name: lines of a step of 0.8 s, and its seconds of loading, update and communication
LOGS = {
    "torchvision": ("Epoch: [0]  [{i}/700]  eta: 1:00:00  loss: 2.0 (2.1)  time: 0.8000  data: 0.5000  max mem: 6000", 0.5, None, None),
    "timm": ("Train: 0 [{i}/700 (4%)]  Loss: 6.9 (6.9)  Time: 0.800s, 40.0/s  (0.800s, 40.0/s)  LR: 1e-3  Data: 0.500 (0.500)", 0.5, None, None),
    "MMEngine": ("Epoch(train) [1][{i}/700]  lr: 1e-3  eta: 1:00:00  time: 0.8000  data_time: 0.5000  memory: 60", 0.5, None, None),
    "Detectron2": ("eta: 0:01:51  iter: {i}  total_loss: 1.5  time: 0.8000  last_time: 0.7  data_time: 0.5000  last_data_time: 0.1", 0.5, None, None),
    "ESPnet": ("[node] {clock} (trainer:700) INFO: 1epoch:train:1-{i}batch: iter_time=3.0e-04, forward_time=0.3, loss=70.0, backward_time=0.4, optim_step_time=0.074, train_time=0.800", 3e-4, 0.074, None),
    "own": ("step {i} | step_time 800 ms | data 100 ms | optimizer_ms=50 | comm time 0.2 s | data_size 9", 0.1, 0.05, 0.2),
    "Megatron 2": (MEGATRON + "\ntime (ms) | forward-compute: 200.0 | backward-params-all-reduce: 150.0 | backward-embedding-all-reduce: 9.0 | optimizer-clip-main-grad: 8.6 | optimizer: 50.0 | batch-generator: 2.5", 0.0025, 0.05, 0.15),
    "Megatron": (MEGATRON + "\n(min, max) time across ranks (ms):\n    batch-generator ......: (1.0, 2.5)\n    all-grads-sync .......: (100.0, 190.0)\n    params-all-gather ....: (30.0, 31.0)\n    optimizer-inner-step .....: (9.0, 9.5)\n    optimizer ............: (79.0, 80.0)", 0.0025, 0.05, 0.13),
    "DeepSpeed": ("time (ms) | optimizer_allgather: 30.0 | optimizer_step: 20.0\ntime (ms) | fwd_microstep: 9.0 | bwd_allreduce_microstep: 9.0 | step_microstep: 9.0\ntime (ms) | fwd: 220.0 | bwd: 500.0 | bwd_inner: 400.0 | bwd_allreduce: 100.0 | step: 80.0", None, 0.05, 0.13),
    "longer than a step": ("step {i} | step_time 0.8 s | data_time 3.2 s", None, None, None),
}  # fmt: skip


def write(folder, lines, workers):
    (path := folder / f"run{workers}.log").write_text(f"world_size={workers}\n" + "\n".join(lines))
    return path


@pytest.mark.parametrize("name", LOGS)
def test_timers_of_each_writer(tmp_path, name):
    line, *expected = LOGS[name]
    lines = [line.format(i=i, clock=stamp(0.8 * i)) for i in range(10, 300, 10)]
    timers = spn.read_profile(write(tmp_path, lines, 8)).timers[8]
    found = [timers.step, timers.loading, timers.update, timers.communication]
    assert found == [x and pytest.approx(x, rel=1e-3) for x in (0.8, *expected)]


def test_counter_of_passes_contradicts_no_step(tmp_path):
    """ESPnet counts and loads batches, of which 4 make a step."""
    lines = [LOGS["ESPnet"][0].format(i=i, clock=stamp(0.2 * i)) for i in range(100, 900, 100)]
    timers = spn.read_profile(write(tmp_path, ["--accum_grad 4", *lines], 8)).timers[8]
    assert (timers.step, timers.loading) == pytest.approx((0.8, 12e-4))


def test_running_means_replace_untypical_steps(tmp_path):
    """Each fourth step waits 2 s for data, but none of those is printed."""
    lines = [
        f"Epoch: [0][{i}/700]\tTime  0.300 ( 0.800)\tData  0.000 ( 0.500)"
        for i in range(3, 400, 20)
    ]
    timers = spn.read_profile(write(tmp_path, lines, 8)).timers[8]
    assert (timers.step, timers.loading) == pytest.approx((0.8, 0.5))


@pytest.mark.parametrize(
    ("header", "row"),
    [
        ("step,step_time_s,data_time_s,optimizer_ms", "0.8,0.5,50"),
        ("step,time_metrics/end_to_end(s),time_metrics/data_loading(s),time_metrics/data_loading(%),optimizer (ms)", "0.8,0.5,62.5,50"),
    ],
)  # fmt: skip
def test_timers_of_a_table(tmp_path, header, row):
    rows = "".join(f"{i},{row},8\n" for i in range(30))
    (path := tmp_path / "steps.csv").write_text(f"{header},world_size\n{rows}")
    timers = spn.read_profile(path).timers[8]
    assert (timers.step, timers.loading, timers.update) == pytest.approx((0.8, 0.5, 0.05))


@pytest.mark.parametrize(
    ("stated", "column", "seconds"), [(0.3, None, 0.5), (0.5, None, 0.5), (0.3, "step_time_s", 0.3)]
)
def test_clock_of_a_table(tmp_path, stated, column, seconds):
    rows = "".join(f"{1_772_000_000 + 0.5 * i + 60 * (i // 50)},{i},{stated}\n" for i in range(200))
    (path := tmp_path / "steps.csv").write_text(f"timestamp,step,step_time_s\n{rows}")
    job = spn.read_profile(path, column=column)
    assert job.step_time == pytest.approx(seconds)
    assert ("timestamps" in str(job.warnings)) == (stated != 0.5)
    assert spn.read_trace(path).duration_ns.mean() == pytest.approx(1e9 * stated)


def write_timed(folder, workers, **seconds):
    """Write 30 steps, each with the given parts and with 0.3 s of computation."""
    noise = np.random.default_rng(1).normal(1, 0.002, 30)
    parts = {"step": 0.3 + sum(seconds.values()), **seconds}
    lines = [
        f"step {i} | " + " | ".join(f"{name}_time {x * t:.5f} s" for name, t in parts.items())
        for i, x in enumerate(noise)
    ]
    return write(folder, lines, workers)


def write_megatron(folder, workers, compute, least):
    """Write 30 steps with the shortest and the longest communication of the ranks."""
    lines = [
        f" iteration {i}/ 100 | elapsed time per iteration (ms): {x * (compute + least):.1f} |\n"
        f"    all-grads-sync .......: ({x * least:.2f}, {1.1 * x * least:.2f})"
        for i, x in enumerate(np.random.default_rng(1).normal(1e3, 2, 30))
    ]
    return write(folder, lines, workers)


def predict(logs, workers, **options):
    params = {"size": "166 MB", "per_node": 8} | options.pop("params", {})
    options = {"bandwidth": "100 Gbit/s", "seed": 1, "n_jobs": 1, "percentiles": False} | options
    return spn.predict(logs, workers=workers, params=params, **options)


def get_input(prediction, name):
    return next(a.value for a in prediction.assumptions if a.name == name)


@pytest.mark.heavy
def test_loader_that_limits_the_larger_run(tmp_path):
    logs = [write_timed(tmp_path, 2, data=0.005), write_timed(tmp_path, 8, data=0.5)]
    prediction = predict(logs, [2, 8])
    assert prediction["step_time"] == pytest.approx([0.305, 0.8], rel=0.03)
    assert [run.step_time for run, _ in prediction.runs] == pytest.approx([0.305, 0.8], rel=0.01)
    (breakdown,) = prediction.breakdowns
    assert breakdown.bottleneck == "data loader"
    assert breakdown.parts["data loader"] == pytest.approx(0.5, rel=0.03)
    assert get_input(prediction, "scaling_loss") < 0.02
    assert "8 workers: loader 500 ms in a step of 800 ms" in str(prediction)


@pytest.mark.heavy
def test_loader_may_keep_up_with_fewer_devices(tmp_path):
    prediction = predict(write_timed(tmp_path, 8, data=0.5), [2, 8], explain=False)
    fewer, logged = (row.measures["step_time"] for row in prediction.rows)
    assert fewer.low <= 0.3 and fewer.high >= 0.8
    assert logged.low > 0.7


@pytest.mark.heavy
@pytest.mark.parametrize("workers", [1, 8])
@pytest.mark.parametrize("params", [{}, {"batch": 2, "global_batch": 64}])
def test_loader_and_update_of_a_single_log(tmp_path, workers, params):
    log = write_timed(tmp_path, workers, data=0.4, optimizer=0.1)
    prediction = predict(log, workers, params=params)
    assert prediction["step_time"][0] == pytest.approx(0.8, rel=0.02)
    assert get_input(prediction, "update") == pytest.approx(0.1, rel=0.01)
    assert prediction.breakdowns[0].parts["data loader"] == pytest.approx(0.4, rel=0.03)


@pytest.mark.heavy
def test_timer_of_communication_gives_the_link(tmp_path):
    """A ring of 4 sends 1.5 times 166 MB, which takes 0.249 s at 1 GB/s. One of 8 sends 1.75."""
    log = write_timed(tmp_path, 4, comm=0.249)
    prediction = predict(log, [1, 4, 8], params={"per_node": 1}, bandwidth="25 Gbit/s")
    # The timer includes the wait for other ranks, so the nominal link counts too.
    anchored = 0.549 + 0.25 * 166e6 / 3.125e9
    expected = [0.3, 0.549, (0.5905 * anchored) ** 0.5]
    assert prediction["step_time"] == pytest.approx(expected, rel=0.02)
    assert get_input(prediction, "bandwidth") == pytest.approx(1e9, rel=0.03)
    assert [run.step_time for run, _ in prediction.runs] == pytest.approx([0.549], rel=0.01)


@pytest.mark.heavy
def test_timers_of_two_runs_tell_computation_from_the_link(tmp_path):
    """The link delivers 1 GB/s in both runs, but the larger one computes for 0.1 s longer."""
    logs = [write_megatron(tmp_path, 2, 0.3, 0.166), write_megatron(tmp_path, 8, 0.4, 0.2905)]
    prediction = predict(logs, [2, 8], params={"per_node": 1}, bandwidth="25 Gbit/s")
    assert prediction["step_time"][1] == pytest.approx(0.6905, rel=0.02)
    assert prediction.breakdowns[0].parts["network"] == pytest.approx(0.2905, rel=0.1)


@pytest.mark.heavy
def test_timer_that_misses_overlapped_transfers_is_not_used(tmp_path):
    log = write_timed(tmp_path, 4, comm=0.01)
    prediction = predict(log, 4, params={"per_node": 1}, bandwidth="25 Gbit/s", explain=False)
    assert prediction["step_time"][0] == pytest.approx(0.31, rel=0.02)
    assert get_input(prediction, "bandwidth") <= 25e9 / 8


@pytest.mark.heavy
def test_logged_update_is_that_of_a_shard(tmp_path):
    prediction = predict(write_timed(tmp_path, 8, optimizer=0.05), [1, 8], mechanism="zero1")
    assert prediction["step_time"] == pytest.approx([0.3 + 8 * 0.05, 0.35], rel=0.03)


RING = {"params": {"per_node": 1}, "bandwidth": "25 Gbit/s"}  # 8 workers need 93 ms for 166 MB


@pytest.mark.heavy
@pytest.mark.parametrize("others", [{}, {"data": 0.002}])
def test_timer_of_one_rank_names_no_cause(tmp_path, others):
    prediction = predict(write_timed(tmp_path, 8, comm=0.7, **others), 8, **RING)
    (breakdown,) = prediction.breakdowns
    assert breakdown.bottleneck == "unknown"
    assert breakdown.parts["unexplained"] == pytest.approx(0.7 - 0.093, rel=0.03)
    names = [cause.name for cause in prediction.causes]
    assert names == ["a slow network", "one slow device", "another rank's loader"]
    assert not prediction.changes


@pytest.mark.heavy
def test_short_timer_of_one_rank_gives_no_advice_on_a_far_faster_network(tmp_path):
    log = write_timed(tmp_path, 8, comm=0.03)
    prediction = predict(log, 8, params={"per_node": 1, "size": "5 MB"}, bandwidth="25 Gbit/s")
    assert not prediction.changes


@pytest.mark.heavy
@pytest.mark.parametrize("is_minimum", [True, False])
def test_minimum_of_the_ranks_or_the_nominal_rate_shows_the_network(tmp_path, is_minimum):
    log = (
        write_megatron(tmp_path, 8, 0.3, 0.7) if is_minimum else write_timed(tmp_path, 8, comm=0.6)
    )
    params = {"per_node": 1, "size": "166 MB" if is_minimum else "1 GB"}
    prediction = predict(log, 8, params=params, bandwidth="25 Gbit/s")
    assert prediction.breakdowns[0].bottleneck == "network"
    assert "double the bandwidth" in str(prediction)
    assert not prediction.causes


@pytest.mark.heavy
@pytest.mark.parametrize("workers", [8, 32])
def test_gain_from_a_logged_wait_states_its_conditions(tmp_path, workers):
    text = " ".join(str(predict(write_timed(tmp_path, 8, data=0.5), workers, **RING)).split())
    assert "whether the device works during that wait" in text
    assert ("the network is as assumed" in text) == (workers != 8)


JOB = {"size": "1 GB", "per_node": 8, "bandwidth": "25 Gbit/s", "batch": 4}


def test_the_global_batch_of_a_log_must_agree_with_the_given_values(tmp_path):
    lines = [MEGATRON.format(i=i) + " global batch size: 512 |" for i in range(1, 30)]
    log = write(tmp_path, lines, 8)
    with pytest.raises(spn.SpnError, match=r"global_batch=512 .* accumulation=16"):
        spn.predict(log, workers=8, params=JOB, seed=1)
    for answer in ({"global_batch": 512}, {"accumulation": 16}):
        (row,) = spn.predict(log, workers=8, params=JOB | answer, seed=1).to_dict()["rows"]
        assert row["samples_per_second"] == pytest.approx(512 / 0.8, rel=0.02)


def test_two_logs_do_not_blame_the_link_within_a_node(tmp_path):
    """Passes of 0.6 s hide 0.36 s of a ring all-reduce that takes 0.67 s at 90 % of the rate."""
    logs = [
        write(tmp_path, [f"step {i} | step_time {seconds} s" for i in range(1, 30)], workers)
        for workers, seconds in ((8, 0.6), (16, 0.91))
    ]
    (row,) = spn.predict(logs, workers=1, params=JOB, seed=1).to_dict()["rows"]
    assert row["step_time"] == pytest.approx(0.6, rel=0.05)
