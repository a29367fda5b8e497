"""Predictions from logs and tables, which show only the time of whole steps."""

import numpy as np
import pytest

import spn
from spn.sgd.job.slow_steps import find_level_change
from tests.sgd.inputs import read_values
from tests.sgd.prediction.test_predict import inputs_of, predict

# A ring of 4 workers sends 2 * 3/4 of the gradients, which takes 150 ms.
RING = {"bandwidth": "1 GB/s", "params": {"size": "100 MB", "layers": 1}}
ONE = "world size: 1"


def write_log(tmp_path, times=(0.5,) * 8, prefixes=("",), header=""):
    lines = [f"{p}step {i + 1} took {t:.4f} s" for i, t in enumerate(times) for p in prefixes]
    (path := tmp_path / "train.log").write_text("\n".join([header, *lines]))
    return path


@pytest.mark.parametrize(
    ("header", "prefixes", "workers"),
    [
        ("", ["[Rank 0] "], 1),
        ("", ["[rank0]: ", "[rank1]: ", "[rank2]: "], 3),
        ("", ["[1,0]<stdout>: ", "[1,1]<stdout>: "], 2),
        ("world_size ... 8", [""], 8),
        ("world size: 64, model_parallel_size ... 4, pipe_parallel_size ... 8", [""], 64),
        ("world_size: 8, vLLM with tensor_parallel_size=8", [""], 8),
        ("Num GPUs = 2 | Num GPUs used = 1 | Using GPU number 3", [""], 1),
        ("Using GPUs 1, 2, 3, 4", [""], 4),
        ("Namespace(gpus='2,3', lr=0.1)", [""], 2),
        ("GPU number: 4", [""], 4),
        ("I am rank 0 of 4", [""], 4),
        ("using world size: 64, data-parallel size: 8, tensor-model-parallel size: 8", [""], 64),
        ("All distributed processes registered. Starting with 4 processes", [""], 4),
        ("training on 50000 examples, world_size=-1", [""], 1),
    ],
)
def test_workers_of_a_log(tmp_path, header, prefixes, workers):
    job = spn.read_profile(spn.read_trace(write_log(tmp_path, prefixes=prefixes, header=header)))
    assert job.logged_workers == workers
    assert ("already contain communication" in str(job.warnings)) == (workers > 1)


@pytest.mark.parametrize(("operation", "workers"), [("step", 2), ("compute", 0)])
def test_workers_of_a_table(tmp_path, operation, workers):
    rows = "".join(f"{operation},{i % 2},500\n" for i in range(12))
    (path := tmp_path / "steps.csv").write_text(f"op,rank,duration_ms\n{rows}")
    assert spn.read_profile(spn.read_trace(path)).logged_workers == workers


@pytest.mark.parametrize("column", ["world_size", "num_gpus"])
def test_column_of_workers(tmp_path, column):
    (path := tmp_path / "steps.csv").write_text(f"{column},duration_ms\n" + "4,500\n" * 8)
    assert spn.read_profile(path).logged_workers == 4
    assert predict(path, workers=1, **RING)["step_time"][0] == pytest.approx(0.35, rel=0.01)


@pytest.mark.parametrize("is_table", [False, True])
def test_slow_steps_that_recur_are_kept(tmp_path, is_table):
    times = [3.0, *[0.2] * 9, *[2.0, *[0.2] * 9] * 3]
    path = write_log(tmp_path, times)
    if is_table:
        rows = "".join(f"{i % 10},{t}\n" for i, t in enumerate(times))
        (path := tmp_path / "steps.csv").write_text(f"step,duration_s\n{rows}")
    trace = spn.read_trace(path)
    assert spn.read_profile(trace).step_time == pytest.approx(np.mean(times[1:]))
    assert "skipped" not in str(spn.read_profile(trace).warnings)


def test_long_warmup_is_reported(tmp_path):
    path = write_log(tmp_path, [9.0, 5.0, *[0.2] * 20])
    assert "skipped 2 slow steps" in str(spn.read_profile(path).warnings)


def test_communication_is_not_counted_twice(tmp_path):
    prediction = predict(write_log(tmp_path, header="world size: 4"), workers=[1, 4], **RING)
    assert list(prediction["step_time"]) == pytest.approx([0.35, 0.5], rel=0.01)
    assert prediction.job.logged_workers == 4


def test_network_too_slow_for_the_logged_run(tmp_path):
    path = write_log(tmp_path, [0.1] * 8, header="world size: 4")
    with pytest.raises(spn.DataError, match=r"(?s)need 150 ms for its transfers.*compute=0\.1s"):
        predict(path, workers=4, **RING)
    for params, seconds in [({"compute": "0.1s"}, 0.25), ({"per_node": 4}, 0.1)]:
        answered = predict(path, workers=4, bandwidth="1 GB/s", params=RING["params"] | params)
        assert answered["step_time"][0] == pytest.approx(seconds, rel=0.01)


def test_measured_run_as_fast_as_the_log(tmp_path):
    (runs := tmp_path / "runs.csv").write_text("workers,step_time\n4,0.5\n")
    assert "-p compute=fit" in str(
        predict(write_log(tmp_path, header=ONE), workers=4, measured=runs, **RING)
    )


@pytest.mark.parametrize(
    ("setting", "overlaps"),
    [
        ("", True),
        ("  overlap_grad_reduce ........ False\n  overlap_p2p_comm ........ True", False),
        ("  overlap_grad_reduce ........ True", True),
        ("zero_config ..... stage=2 overlap_comm=False", False),
        ('  overlap_grad_reduce ..... False\n"overlap_comm": true,', True),
    ],
)
def test_transfers_overlap_unless_the_log_denies_it(tmp_path, setting, overlaps):
    """With 12 layers and small buckets, only the gradients of the last layer are exposed."""
    path = write_log(tmp_path, header=f"{ONE}\n{setting}")
    params = {"size": "100 MB", "bucket": "1 MB", "contention": 0}
    prediction = predict(path, workers=4, bandwidth="1 GB/s", params=params)
    exposed = 0.15 / 12 if overlaps else 0.15
    assert prediction["step_time"][0] == pytest.approx(0.5 + exposed, rel=0.005)
    assert inputs_of(prediction)["overlap"][0] == str(overlaps).lower()


def test_output_says_that_a_logged_global_batch_grows(tmp_path):
    path = write_log(tmp_path, header=f"{ONE}\nglobal batch size: 64")
    assert "global batch grows with the workers" in str(predict(path, workers=4, **RING))
    params = RING["params"] | {"global_batch": 64, "batch": 16}
    assert "global batch grows" not in str(predict(path, workers=4, params=params))


def test_layers_can_be_given(tmp_path):
    prediction = predict(path := write_log(tmp_path, header=ONE), workers=4, **RING)
    assert prediction["step_time"][0] == pytest.approx(0.65, rel=0.005)
    assert "bucket" not in inputs_of(prediction)
    params = {"size": "100 MB", "layers": 10, "bucket": "1 MB", "contention": 0}
    layered = predict(path, workers=4, bandwidth="1 GB/s", params=params)
    assert layered["step_time"][0] == pytest.approx(0.515, rel=0.005)  # the last bucket is exposed


@pytest.mark.parametrize("is_table", [False, True])
def test_change_of_level_names_the_warmup(tmp_path, is_table):
    times = np.repeat([9, 0.5, 1, 2], [1, 19, 20, 20]) * np.random.default_rng(1).normal(
        1, 0.02, 60
    )
    path = write_log(tmp_path, times)
    if is_table:
        (path := tmp_path / "steps.csv").write_text("\n".join(["duration_s", *map(str, times)]))
    with pytest.raises(spn.DataError, match=r"which are those of the job\?\n.*--warmup 40"):
        spn.read_profile(path)
    warnings = str(spn.read_profile(path, warmup=1).warnings)
    assert "at step 41" in warnings
    assert "--warmup 40" in warnings
    steady = spn.read_profile(path, warmup=40, layout="data=1")
    assert "changes" not in str(steady.warnings)
    # The log rounds each time to four decimals.
    assert read_values(steady)["compute"] == pytest.approx(times[40:].mean(), abs=5e-5)


def test_noise_is_no_change_of_level():
    """At most 0.1 % of samples may raise an alarm, so 5 of 600 have a probability below 1e-3."""
    random = np.random.default_rng(1)
    samples = [random.lognormal(0, 0.5, n) for n in (8, 30, 200) * 200]
    assert sum(find_level_change(x) > 0 for x in samples) < 5


@pytest.mark.parametrize(
    "lines",
    [
        [
            f':::MLLOG {{"time_ms": {1682827976064 + 4400 * i}, "key": "{key}"{more}}}'
            for i in range(1, 9)
            for key, more in (("epoch_start", ""), ("tracked_stats", f', "step": {i}'))
        ],
    ],
    ids=["epochs of MLPerf"],
)
def test_timers_of_other_activities(tmp_path, lines):
    (path := tmp_path / "train.log").write_text("\n".join(lines))
    with pytest.raises(spn.SpnError, match="no known format"):
        spn.read_profile(path)


def test_the_summary_of_a_pipeline_counts_batches(tmp_path):
    """A batch takes (8 + 4 - 1) / 8 of the 0.125 s that each of 4 stages computes."""
    options = {"mechanism": "gpipe", "workers": 4, "bandwidth": "1 TB/s"}
    params = {"size": "1 kB", "activation": "1 kB", "microbatches": 8}
    (line,) = predict(write_log(tmp_path, header=ONE), params=params, **options).summary
    assert float(line.removesuffix(" batches/s.").split()[-1]) == pytest.approx(5.82, rel=0.005)


@pytest.mark.parametrize("header", ["Wall time,Step,Value", "_runtime,_step,loss"])
def test_exports_of_tensorboard_and_wandb_are_in_seconds(tmp_path, header):
    rows = "".join(f"{100 + 0.4 * step:.1f},{step},2.1\n" for step in range(10, 300, 10))
    (path := tmp_path / "run.csv").write_text(f"{header}\n{rows}")
    assert read_values(path, layout="data=1")["compute"] == pytest.approx(0.4)


# Steps of 1 s with 512 samples of 1,024 tokens, as several programs print them.
RATES = {
    "JSON": ("log.jsonl", "", '{{"step": {i}, "dt_s": 1.0, "tokens_per_s": 524288}}'),
    "CSV": ("log.csv", "step,step_time_s,perf/samples_per_second", "{i},1.0,512"),
    "llm.c": ("log", "", "step {i}/90 | loss 3.1 | 1000.00 ms | 40.1% bf16 MFU | 524288 tok/s"),
    "build-nanogpt": ("log", "", "step {i} | loss: 3.1 | dt: 1000.00ms | tok/sec: 524288.00"),
    "no separators": ("log", "", "step {i} time 1.000 s loss 3.1 tok/s 524,288"),
}


def predict_logged(tmp_path, name, layout="data=1", **params):
    file, header, line = RATES[name]
    lines = [header, *(line.format(i=i) for i in range(1, 21))]
    (tmp_path / file).write_text("\n".join(lines).strip())
    params |= {"sequence": 1024, "size": "1 B"}
    return predict(tmp_path / file, workers=8, bandwidth="1 GB/s", layout=layout, params=params)


@pytest.mark.parametrize("name", RATES)
def test_a_batch_must_agree_with_the_rate_in_the_log(tmp_path, name):
    with pytest.raises(spn.DataError, match=r"512 samples.* 8 times the 64 .* 1 device"):
        predict_logged(tmp_path, name, batch=64)
    whole = predict_logged(tmp_path, name, batch=512)
    assert whole["tokens_per_second"] == pytest.approx([8 * 524_288], rel=0.01)


@pytest.mark.parametrize(
    ("layout", "params", "logged_workers"),
    [
        ("data=1", {"batch": 64, "accumulation": 8}, 1),
        ("data=1", {"batch": 64, "global_batch": 512}, 1),
        ("data=8", {"batch": 64}, 8),
        ("data=2", {"batch": 64, "accumulation": 4}, 2),
        ("tensor=2,data=2", {"batch": 64, "accumulation": 4}, 4),
    ],
)
def test_passes_and_workers_explain_the_rate_in_a_log(tmp_path, layout, params, logged_workers):
    prediction = predict_logged(tmp_path, "JSON", layout, **params)
    expected = 524_288 * 8 / logged_workers
    assert prediction["tokens_per_second"] == pytest.approx([expected], rel=0.02)
    assert "multiplies the whole" not in str(prediction)


def write_operations(tmp_path, milliseconds):
    rows = [f'{i},"{name}",{time}' for i in range(8) for name, time in milliseconds.items()]
    (path := tmp_path / "operations.csv").write_text("\n".join(["step,name,duration_ms", *rows]))
    return path


OPERATORS = "linear addmm t transpose as_strided relu clamp_min mm sum view add_ copy_ empty"
NESTED = {
    "profiler": {f"aten::{name}": 2 for name in OPERATORS.split()}
    | {"autograd::engine::evaluate_function: AddmmBackward0": 9},
    "Megatron": {"forward-compute": 30, "backward-compute": 60, "optimizer": 9, "optimizer-inner-step": 7},
    "both passes": {"forward-backward": 90, "forward-compute": 30, "backward-compute": 60},
    "modules": {"forward": 30, "forward/attention": 12, "forward/mlp": 15, "backward": 60},
    "longer than a step": {"total": 100, "forward": 30, "attention": 25, "backward": 60, "all_reduce": 9},
}  # fmt: skip


@pytest.mark.parametrize("name", NESTED)
def test_nested_operations_are_not_added_up(tmp_path, name):
    path = write_operations(tmp_path, NESTED[name])
    with pytest.raises(spn.DataError, match="cannot be added up") as error:
        spn.read_profile(path)
    assert len(str(error.value)) < 600


@pytest.mark.parametrize(
    "milliseconds",
    [
        {"data": 5, "forward": 30, "loss": 2, "loss_backward": 60, "optimizer": 3},
        {f"{phase}_{layer}": 0.25 for phase in ("forward", "backward") for layer in range(200)},
    ],
)
def test_consecutive_phases_are_added_up_in_a_short_message(tmp_path, milliseconds):
    job = spn.read_profile(write_operations(tmp_path, milliseconds))
    assert job.step_time == pytest.approx(0.1)
    assert len(f"{job.source}{job.warnings}") < 600


def test_a_log_with_tensor_parallelism(tmp_path):
    """Eight replicas of two devices process 16 samples in 0.5 s. A device has half of the model."""
    header = "using world size: 16, data-parallel-size: 8, tensor-model-parallel size: 2"
    params = {"batch": 2, "parameters": "1M", "dtype": "bf16"}
    prediction = predict(
        write_log(tmp_path, header=header), workers=16, bandwidth="1 GB/s", params=params
    )
    assert prediction["samples_per_second"] == pytest.approx([32], rel=0.01)
    assert inputs_of(prediction)["size"][0] == pytest.approx(1e6)


def write_run(folder, name, header, seconds, prefix=""):
    """Write the log of 60 steps, which vary by 5 ms."""
    times = np.random.default_rng(1).normal(seconds, 0.005, 60)
    lines = [f"{prefix}step {i} loss 2.1 step_time: {t:.4f} s" for i, t in enumerate(times)]
    (path := folder / name).write_text("\n".join([header, *lines]))
    return path


@pytest.mark.parametrize("form", ["files", "reversed", "folder", "profile"])
def test_logs_of_two_sizes_are_two_runs(tmp_path, form):
    logs = [
        write_run(tmp_path, "run2.log", "world_size: 2", 0.3),
        write_run(tmp_path, "run16.log", "world_size: 16", 0.6),
    ]
    source = {"files": logs, "reversed": logs[::-1], "folder": tmp_path}.get(form)
    options = {"params": {"size": "100 MB"}, "bandwidth": "10 Gbit/s", "workers": 16}
    table = spn.predict(source or spn.read_profile(logs), **options, seed=1, explain=False)
    measured = {run.workers: run.step_time for run, _ in table.runs}
    assert measured == pytest.approx({2: 0.3, 16: 0.6}, rel=0.01)
    typed = spn.predict(measured=measured, **options, seed=1, explain=False)
    assert table["step_time"][0] == pytest.approx(typed["step_time"][0], rel=0.02)


def test_a_log_of_one_worker_calibrates_the_network(tmp_path):
    """At half its nominal rate, the ring of 4 workers takes 300 ms, and that of 8 takes 350 ms."""
    logs = [
        write_run(tmp_path, "a.log", "world_size: 1", 0.2),
        write_run(tmp_path, "b.log", "world_size: 4", 0.5),
    ]
    table = spn.predict(logs, workers=[1, 8], **RING, seed=1, explain=False)
    assert table["step_time"] == pytest.approx([0.2, 0.55], rel=0.05)


def test_a_smaller_log_that_cannot_be_used_is_reported(tmp_path):
    logs = [write_run(tmp_path, f"{n}.log", f"world_size: {n}", 0.1 * n) for n in (2, 4)]
    table = spn.predict(logs, workers=4, params={"compute": 0.1, "size": 1e8}, explain=False)
    assert "--measured 2=0.199" in " ".join(table.warnings())


@pytest.mark.parametrize(
    ("header", "options", "advice"),
    [
        ("", {}, "WORKERS=0.299"),
        ("world_size: 2", {"layout": "data=16"}, "2=0.299"),
        ("world size: 8, tensor-model-parallel size: 4", {}, "8=0.299"),
    ],
)
def test_logs_of_different_runs_are_refused_if_a_size_is_in_doubt(
    tmp_path, header, options, advice
):
    small = write_run(tmp_path, "small.log", header, 0.3)
    large = write_run(tmp_path, "large.log", "world_size: 16", 0.6)
    with pytest.raises(spn.DataError, match="different runs") as raised:
        spn.read_profile([small, large], **options)
    assert f"give only {large}, and add --measured {advice}" in raised.value.diagnostics[0].help


@pytest.mark.parametrize(
    ("header", "prefix"), [("", ""), ("", "[rank3]: "), ("n_gpu: 1", ""), ("gpus=8", "")]
)
def test_the_logs_of_one_run_may_disagree_about_its_size(tmp_path, header, prefix):
    first = write_run(tmp_path, "first.log", "world_size: 16", 0.6)
    job = spn.read_profile([first, write_run(tmp_path, "other.log", header, 0.6, prefix)])
    assert (job.devices, len(job.steps), job.smaller_runs) == (16, 120, {})


def test_stated_sizes_separate_the_runs_of_a_job_that_scales_well(tmp_path):
    logs = [write_run(tmp_path, f"{n}.log", f"world_size: {n}", 0.3) for n in (2, 8)]
    job = spn.read_profile(logs)
    assert (job.devices, job.smaller_runs) == (8, pytest.approx({2: 0.3}, rel=0.01))


def test_logs_count_as_the_runs_that_a_fitted_parameter_needs(tmp_path):
    logs = [write_run(tmp_path, f"{n}.log", f"world_size: {n}", t) for n, t in ((2, 0.3), (8, 0.4))]
    params = {"size": "100 MB", "compute": "fit"}
    table = spn.predict(logs, workers=8, params=params, seed=1, explain=False)
    assert table["step_time"][0] == pytest.approx(0.4, rel=0.03)


def test_logs_of_the_same_size_get_a_warning_if_they_differ(tmp_path):
    logs = [write_run(tmp_path, f"{t}.log", "world_size: 4", t) for t in (0.3, 0.6)]
    assert "s in one file and" in str(spn.read_profile(logs).warnings)


def test_logs_without_sizes_or_ranks_are_not_averaged_if_they_differ(tmp_path):
    logs = [write_run(tmp_path, f"{x}.log", "", t) for x, t in (("a", 0.3), ("b", 0.385))]
    with pytest.raises(spn.DataError, match="state no sizes or ranks") as raised:
        spn.read_profile(logs)
    assert "--measured WORKERS=0.299" in raised.value.diagnostics[0].help
