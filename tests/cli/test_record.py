"""``spn record`` and its recordings, without PyTorch; see also tests/verify/test_record.py."""

import gzip
import json
import shutil
import sys
from functools import partial
from pathlib import Path
from types import SimpleNamespace

import numpy as np
import pytest

from spn import DataError, predict, read_profile, read_trace
from spn.recorder import StepTimer
from tests.sgd.inputs import read_values
from tests.sgd.synthetic import write_job

TRACES = Path(__file__).parents[1] / "data/traces"
RECORDING = TRACES / "recording"
TRACE = RECORDING / "rank0.pt.trace.json.gz"
UNPROFILED = np.loadtxt(RECORDING / "rank0.steps.csv", delimiter=",", skiprows=1)[:, 0].mean()


def add_recording(folder, times, **facts):
    (folder / "rank0.steps.csv").write_text("\n".join(["duration_s", *map(str, times)]))
    (folder / "rank0.recording.json").write_text(json.dumps(facts))


def test_exit_code_and_existing_sitecustomize(spn, tmp_path, monkeypatch):
    Path("sitecustomize.py").write_text("code = 7")
    monkeypatch.setenv("PYTHONPATH", str(tmp_path))
    script = "import sys; sys.exit(sys.modules['sitecustomize'].code)"
    done = spn("record", "-o", "run", "--", sys.executable, "-c", script, "--steps", "-o")
    assert done.code == 7 and "no trace was written" in done.err
    assert not list(Path("run").iterdir())


def test_invalid_input(spn):
    shutil.copytree(RECORDING, "run")
    assert spn("record", "-o", "new", "--", "no-such-program").code == 2
    assert "not a log" in spn("predict", "run/rank0.steps.csv", "--step-time", "1s").err
    Path("run/rank0.recording.json").write_text("{")
    assert "damaged" in spn("trace", "run").err


def test_a_used_folder_is_kept_and_the_job_runs(spn):
    shutil.copytree(RECORDING, "run")
    done = spn("record", "-o", "run", "--", sys.executable, "-c", "exit(7)")
    assert done.code == 7 and "version_2" in done.err
    assert all(Path("run", f.name).read_bytes() == f.read_bytes() for f in RECORDING.iterdir())


def count_steps(folder, times, samples=16, **facts):
    """Give the trace, which has two passes per step, these unprofiled steps from step 2 on."""
    shutil.copy(TRACE, folder)
    steps = enumerate(zip(times, np.resize(samples, len(times)), strict=True), start=2)
    rows = [f"{time},{k},{n},{10 * n}" for k, (time, n) in steps]
    (folder / "rank0.steps.csv").write_text("\n".join(["duration_s,step,samples,tokens", *rows]))
    (folder / "rank0.recording.json").write_text(json.dumps({"format": 2, **facts}))
    return partial(predict, folder, seed=1, explain=False, workers=1, bandwidth="1 TB/s")


def test_counts_settings_and_given_values(tmp_path):
    counted = count_steps(tmp_path, [0.1] * 30, samples=64)()
    assert counted["tokens_per_second"] == pytest.approx([6400], rel=1e-4)
    assert not counted.count.disagreement
    assert "sample had 10 tokens" in str(count_steps(tmp_path, [0.1] * 30)(params={"sequence": 20}))
    ask = count_steps(tmp_path, [0.1] * 30, samples=64, batch_size=8, accumulation=2)
    assert "give -p batch=32" in str(ask())
    given = ask(params={"batch": 32})
    assert given["global_batch"] == [64] and not given.count.disagreement


@pytest.mark.slow
@pytest.mark.parametrize(("epoch", "pauses"), [(800, 100), (400, 50), (8000, 500)])
def test_pauses_follow_the_steps_or_the_epochs(tmp_path, epoch, pauses):
    ask = count_steps(tmp_path, ([0.1] * 49 + [3.1]) * 2 + [0.1] * 30, dataset_size=epoch)
    seconds = 0.1 * 100 * epoch / 32 + 3 * pauses
    assert ask(workers=2, params={"epochs": 100})["duration"] == pytest.approx([seconds], rel=1e-3)


@pytest.mark.slow
def test_variation_comes_from_the_timed_steps(tmp_path):
    """The longest of 7 uniform times has the quantile 7 / 8. 2 % is four standard errors."""
    times = np.random.default_rng(1).permutation(np.linspace(0.1, 0.14, 1000))
    table = count_steps(tmp_path, times)(workers=7)
    assert table["step_time"] == pytest.approx([0.135], rel=0.02)
    assert "extrapolated" not in str(table)


@pytest.mark.slow
def test_a_gpu_recording_gives_the_nodes_and_the_verdict(tmp_path):
    for rank, file in enumerate(write_job(tmp_path, 2)):
        file.rename(tmp_path / f"rank{rank}.pt.trace.json")
    memory = {"capacity_bytes": 10 * 2**30, "peak_memory_bytes": 9 * 2**30}
    add_recording(tmp_path, [0.29] * 20, device="cuda", local_world_size=2, **memory)
    data = predict(tmp_path, workers=2, seed=1, explain=False).to_dict()
    assert {a["name"]: a["value"] for a in data["assumptions"]}["per_node"] == 2
    assert data["rows"][0]["memory"] == pytest.approx(9 * 2**30)
    assert data["rows"][0]["memory_verdict"] == "tight"


def test_the_short_batch_of_an_epoch_keeps_the_batch_size(tmp_path):
    count_steps(tmp_path, [0.1, 0.1, 0.05] * 10, samples=[64, 64, 32])
    job = read_profile(tmp_path)
    assert (job.recording.batch, job.step_time) == pytest.approx((32, 0.1))


def test_one_rank_keeps_its_zero_stage_and_the_period_of_long_pauses(tmp_path):
    times = np.full(250, 0.1)
    times[[99, 199]] += 3
    times[17] += 0.5
    count_steps(tmp_path, times, zero_stage=2)
    job = read_profile(tmp_path)
    assert job.mechanism == "zero2"
    assert (job.recording.pause, job.recording.pause_every) == pytest.approx(
        (3 + 0.5 * 100 / 250, 100)
    )


@pytest.mark.parametrize("params", [{}, {"pause_every": 1000}, {"pause": 0}])
def test_a_single_pause_is_in_doubt_until_its_period_is_given(tmp_path, params):
    count_steps(tmp_path, [0.1] * 30 + [3.0] + [0.1] * 9)
    prediction = predict(tmp_path, workers=1, params=params, seed=1, explain=False)
    assert ("seen only once" in str(prediction.caveats)) == (not params)


@pytest.mark.parametrize(("untimed", "pauses"), [(range(26, 42), 300), (range(26, 36), 150)])
@pytest.mark.parametrize("gpus", [1, 4])
def test_the_profile_may_hide_the_pause_after_the_first_epoch(tmp_path, untimed, pauses, gpus):
    """An epoch has 40 steps, and a pause follows step 80. Step 41 shows whether each epoch has one."""
    facts = {"dataset_size": 640, "process_devices": gpus, "process_replicas": gpus}
    ask = count_steps(tmp_path, [0.1] * 79 + [3.1] + [0.1] * 39, **facts)
    file = tmp_path / "rank0.steps.csv"
    lines = enumerate(file.read_text().splitlines(), start=1)
    file.write_text("\n".join(line for step, line in lines if step not in untimed))
    prediction = ask(workers=8 * gpus, params={"epochs": 300})
    assert prediction["pauses"] == pytest.approx([3 * pauses])
    assert f"one every {300 * 5 // pauses} steps" in str(prediction)


@pytest.mark.parametrize("facts", [{}, {"input_size": 8}, {"input_size": 8, "dataset_size": 640}])
def test_another_batch_than_the_recorded_one_needs_its_time(tmp_path, facts):
    ask = count_steps(tmp_path, [0.1] * 30, **facts)
    with pytest.raises(DataError, match="recorded with a batch of 8"):
        ask(params={"batch": 32})
    assert ask(params={"batch": 8})["global_batch"] == [16]
    larger = ask(params={"batch": 32, "compute": 0.2})
    assert larger["tokens_per_second"][0] * larger["step_time"][0] == pytest.approx(2 * 32 * 10)
    fitted = ask(params={"batch": 32, "compute": "fit"}, measured="1=0.4s")
    assert fitted["tokens_per_second"] == pytest.approx([2 * 32 * 10 / 0.4], rel=0.01)
    assert not fitted.count.disagreement


def test_the_explanation_names_its_bandwidth():
    prediction = predict(RECORDING, workers=2, bandwidth=["1 Gbps", "100 Mbps"], seed=1)
    assert "At 1 Gbit/s: A step of" in str(prediction)


def test_cuda_steps_are_timed_on_the_device_without_waiting():
    milliseconds = iter([0, 30, 30, 80])

    class Event(SimpleNamespace):
        def record(self, stream):
            self.time = next(milliseconds)

        def query(self):
            return self.time <= device.time

        def elapsed_time(self, end):
            return end.time - self.time

    device = SimpleNamespace(type="cuda", time=40)
    timer = StepTimer(SimpleNamespace(Event=Event, current_stream=id), device)
    timer.add_step(timer.now(), "first")
    timer.add_step(timer.now(), "second")
    assert timer.collect() == [(0.03, "first")]
    device.time = 80
    assert timer.collect() == [(0.05, "second")]


def test_overhead_is_removed_and_reported(spn):
    events = json.loads(gzip.decompress(TRACE.read_bytes()))["traceEvents"]
    profiled = np.mean([e["dur"] for e in events if e["name"].startswith("ProfilerStep")]) / 1e6
    overhead = pytest.approx(profiled - UNPROFILED, abs=1e-4)
    prediction = predict(RECORDING, workers=1, seed=1, explain=False)
    # Twice the 95 % half-width of the simulation: the false-alarm probability is below 0.001.
    assert prediction["step_time"][0] == pytest.approx(UNPROFILED, rel=0.02)
    assert {a.name: a.value for a in prediction.assumptions}["profiler overhead"] == overhead
    facts = json.loads(spn("trace", RECORDING, "--json").out)["recording"]
    assert facts["profiler overhead"] == overhead and facts["batch size"] == 8


@pytest.mark.parametrize("later", [[0.13] * 40 + [60], [0.15] * 40], ids=["pause", "slower"])
def test_size_and_time_come_from_the_recording(tmp_path, later):
    write_job(tmp_path, gap=20, shapes=False)[0].rename(tmp_path / TRACE.name)
    times = [0.13] * 20 + later
    add_recording(tmp_path, times, device="cuda", steps_before_profile=20, trainable_bytes=1000)
    values = read_values(tmp_path)
    assert values["size"] == 1000
    assert values["compute"] + values["update"] == pytest.approx(0.13, abs=1e-4)


def test_given_step_time_keeps_the_network(tmp_path):
    files = write_job(tmp_path, 2, gap=20)
    # Without the gap, a step has 130 ms of work and 160 ms of communication.
    corrected = predict(files, workers=2, seed=1, explain=False, step_time="290 ms")
    assert corrected["step_time"][0] == pytest.approx(0.29, rel=0.005)
    assert corrected.job.steps[0].local == pytest.approx(0.13, rel=1e-3)


def test_warning_about_likely_overhead(spn):
    trace = json.loads(gzip.decompress(TRACE.read_bytes()))
    Path("stock.json").write_text(json.dumps({"with_stack": 1, **trace}))
    assert "with_stack" in str(read_profile("stock.json").warnings)
    assert "slowed" not in str(read_profile("stock.json", step_time=0.012).warnings)
    assert "slowed" not in str(read_profile(TRACES / "torch_gloo/plain_w1_r0.json.gz").warnings)


def test_lightning_folder(tmp_path):
    shutil.copy(TRACE, tmp_path)
    (tmp_path / "fit-profile.txt").write_text("FIT Profiler Report\n")
    (tmp_path / "checkpoints").mkdir()
    assert len(read_trace(tmp_path)) == len(read_trace(TRACE))


def test_jax_folder(tmp_path):
    for run in ("2025_01_01", "2025_01_02"):
        folder = tmp_path / "plugins/profile" / run
        folder.mkdir(parents=True)
        shutil.copy(TRACE, folder / "host.trace.json.gz")
    assert [Path(part.path).parent for part in read_trace(tmp_path).parts] == [folder]
