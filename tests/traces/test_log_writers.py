"""Logs in the forms that their writers produce, with made-up numbers."""

import json
from datetime import datetime, timedelta

import numpy as np
import pytest

import spn


def stamp(seconds, digits=3):
    text = f"{datetime(2026, 3, 2, 9) + timedelta(seconds=seconds):%Y-%m-%d %H:%M:%S,%f}"
    return text[: 20 + digits] if digits else text[:19]


def bar(step, length, elapsed, seconds, title="", postfix=""):
    rate = f"{seconds:.2f}s/it" if seconds > 1 else f"{1 / seconds:.2f}it/s"
    clock = f"{int(elapsed) // 60:02}:{int(elapsed) % 60:02}"
    return (
        f"\r{title} {100 * step // length}%|## | {step}/{length} [{clock}<00:09, {rate}{postfix}]"
    )


@pytest.fixture
def read(tmp_path):
    def read(lines, **options):
        (path := tmp_path / "train.log").write_text("\n".join(lines), "utf-8", newline="")
        return spn.read_profile(path, **options)

    return read


def count_corrections(job):
    return sum("from the clock" in warning for warning in job.warnings)


@pytest.mark.parametrize("batch", ["2048", "2.048000e+03", "2048.0"])
def test_batch_of_deepspeed(read, batch):
    lines = [f"global_step={10 * i}, CurrSamplesPerSec=512.0" for i in range(1, 9)]
    assert read([f'    "train_batch_size": {batch}, ', *lines]).step_time == pytest.approx(4)


def write_trainer(evaluations, has_stdout, final=0):
    """40 steps take 2 s each. An evaluation has 200 batches of 0.3 s, and a bar without a title."""
    elapsed, smoothed = 0, 2
    for step in range(1, 41):
        seconds = 2 + 60 * (step - 1 in evaluations)
        elapsed += seconds
        smoothed = 0.3 * seconds + 0.7 * smoothed
        yield (own := bar(step, 40, elapsed, smoothed))
        if has_stdout and step % 10 == 0:
            yield from ["{'loss': '2.1', 'epoch': '0.5'}", own]
        if step in evaluations:
            yield from (bar(k, 200, 0.3 * k, 0.3) + "\x1b[A" for k in range(2, 201, 2))
            yield from ["{'eval_loss': '1.9', 'eval_runtime': '60'}"] * has_stdout + [own]
    yield from (bar(k, final, 0.3 * k, 0.3) for k in range(2, final + 1, 2))


@pytest.mark.parametrize(
    ("evaluations", "has_stdout", "final"),
    [
        ((20, 40), True, 0),
        ((10, 20, 30), False, 0),
        ((40,), False, 0),
        ((), True, 900),
        ((20,), False, 900),
    ],
)
def test_evaluation_bar_of_the_trainer(read, evaluations, has_stdout, final):
    job = read(write_trainer(evaluations, has_stdout, final))
    assert job.step_time == pytest.approx(2, rel=0.01)
    assert "another timer" not in str(job.warnings)


def test_bar_of_epochs(read):
    lines = []
    for epoch in range(1, 6):
        lines += [bar(k, 50, 0.5 * k, 0.5) for k in range(1, 51)] + [bar(epoch, 5, 26 * epoch, 26)]
    assert read(lines).step_time == pytest.approx(0.5)


@pytest.mark.parametrize("every", [1, 10])
@pytest.mark.parametrize(("first", "seconds"), [(60, 0.2), (5, 0.2), (60, 0.5), (200, 3)])
def test_cumulative_rate_of_lightning(read, first, seconds, every):
    ends = {k: first + seconds * (k - 1) for k in range(every, 301, every)}
    job = read(bar(k, 300, end, end / k, "Epoch 0:", ", val_loss=0.1") for k, end in ends.items())
    assert job.step_time == pytest.approx(seconds, rel=0.03)
    assert count_corrections(job) == 1


@pytest.mark.parametrize(
    ("line", "seconds"),
    [
        ("300/300 0:01:00 • 0:00:00 5.00it/s v_num: 0.000", 0.2),
        ("300/300 0:02:00 • 0:00:00 5.00it/s", 0.2),  # The rate is that of the last 30 s.
        ("300/-- 1:15:00 • -:--:-- 0.07it/s", 15),
        ("10/10 1:00:00 • 0:00:00 0.00it/s", 360),
    ],
)
def test_rich_bar_of_lightning(read, line, seconds):
    lines = [f"Epoch 0/0  ━━━━━━ {line}", "Validation ━━━━━━ 900/900 0:09:00 • 0:00:00 1.67it/s"]
    assert read(lines).step_time == pytest.approx(seconds)


KERAS = {
    3: lambda k, eta, text: f"\r{k}/50 ━━━━━━ {eta}s {text}/step - loss: 0.7\b\b\b",
    2: lambda k, eta, _: f"\r{k}/50 [==>...] - ETA: {eta}s - loss: 0.7",
}


@pytest.mark.parametrize("version", KERAS)
@pytest.mark.parametrize(("seconds", "text"), [(0.2, "200ms"), (1.1, "1s")])
def test_validation_of_keras(read, version, seconds, text):
    epoch = [KERAS[version](k, int((50 - k) * seconds), text) for k in range(1, 50)]
    epoch.append("\r50/50 ━━━━━━ 150s 3s/step - loss: 0.7 - val_loss: 0.8")
    assert read(["Epoch 1/3", *epoch] * 3).step_time == pytest.approx(seconds, rel=0.02)


def test_validation_of_keras_without_a_bar(read):
    validated = ["50/50 - 15s - 300ms/step - loss: 0.7 - val_loss: 0.8"] * 3
    with pytest.raises(spn.DataError, match="includes its validation"):
        read(validated)
    assert read(validated, pattern="{time}{unit}/step").step_time == pytest.approx(0.3)
    plain = ["50/50 - 10s - 200ms/step - loss: 0.7"] * 3
    assert read(plain + validated).step_time == pytest.approx(0.2)


# --- the clock ------------------------------------------------------------------------------------


def write_steps(stated, real, every=1, digits=3, pauses=None, mention=""):
    """Yield the lines of 400 steps. `pauses` has the seconds that precede some of them."""
    now = 0
    for step, noise in enumerate(np.random.default_rng(1).normal(1, 0.01, 400), 1):
        if pause := (pauses or {}).get(step, 0):
            yield f"{stamp(now, digits)} {mention}"
        now += pause + real * noise
        if step % every == 0:
            yield f"{stamp(now, digits)} step {step} | step_time {stated * noise:.4f} s"


PAUSES = {
    "none": ({}, ""),
    "warm-up": ({1: 90, 2: 40, 3: 5}, ""),
    "silent": ({101: 30, 201: 30, 301: 30}, ""),
    "frequent": (dict.fromkeys(range(41, 400, 40), 8), ""),
    "mentioned": (
        dict.fromkeys([*range(21, 400, 60), *range(41, 400, 60)], 2),
        "Saving checkpoint",
    ),
}


@pytest.mark.parametrize("name", PAUSES)
@pytest.mark.parametrize("digits", [0, 3])
@pytest.mark.parametrize("every", [1, 20])
@pytest.mark.parametrize("stated", [0.5, 0.3, 0.9])
def test_clock_wins_but_pauses_do_not_count(read, name, digits, every, stated):
    job = read(write_steps(stated, 0.5, every, digits, *PAUSES[name]))
    assert job.step_time == pytest.approx(0.5, rel=0.03)
    assert count_corrections(job) == (stated != 0.5)


def test_evaluation_between_all_lines(read):
    pauses = dict.fromkeys(range(21, 400, 20), 30)
    job = read(write_steps(0.5, 0.5, 20, 3, pauses, "val_loss 2.1"))
    assert (job.step_time, count_corrections(job)) == (pytest.approx(0.5, rel=0.01), 0)


def test_frequent_stalls_are_part_of_a_step(read):
    job = read(write_steps(0.5, 0.5, pauses=dict.fromkeys(range(4, 401, 4), 2)))
    assert job.step_time == pytest.approx(1, rel=0.01)


@pytest.mark.parametrize(
    "line",
    [
        lambda i: f"{stamp(50 * (i // 100 + 1) + i % 100 / 1e3)} step {i} took 0.5 s",
        lambda i: f"step {i} took 0.5 s, ETA: {stamp(900 + i % 7)}",
        lambda i: f"{stamp(0)} step {i} took 0.5 s",
    ],
    ids=["buffered", "forecast", "copied at once"],
)
def test_times_that_are_no_clock(read, line):
    job = read(map(line, range(400)))
    assert (job.step_time, count_corrections(job)) == (pytest.approx(0.5), 0)


def test_unknown_steps_between_lines(read):
    lines = [f"{stamp(50 * i)} loss 2.1 | 0.5 s/step" for i in range(9)]
    with pytest.raises(spn.DataError, match="steps between them are unknown"):
        read(lines)
    assert read(lines, pattern="{time} {unit}/step").step_time == pytest.approx(0.5)


def test_step_time_that_leaves_out_the_data(read):
    job = read(f"{stamp(0.8 * i)} step {i} step_time 0.3s data_time 0.5s" for i in range(60))
    assert (job.step_time, job.timers[1].loading) == pytest.approx((0.8, 0.5))


def test_warm_up_in_timestamps_of_whole_seconds(read):
    job = read(f"{stamp(2 * i + 90 * (i > 0), 0)} step: {i} loss: 2.1" for i in range(60))
    assert job.step_time == pytest.approx(2)


def test_named_timer_stands(read):
    job = read(write_steps(0.3, 0.5), column="step_time")
    assert job.step_time == pytest.approx(0.3, rel=0.01)
    assert "disagrees with the timestamps" in str(job.warnings)


# --- sizes ----------------------------------------------------------------------------------------

STEPS = [f"step {i} | loss 2.0 | step_time 600 ms" for i in range(1, 9)]
MEGATRON = (
    "using world size: 16, data-parallel size: 2, context-parallel size: 2, "
    "tensor-model-parallel size: 2, pipeline-model-parallel size: 2"
)
MESH = "Building device mesh with parallelism: pp=1, dp_replicate={}, dp_shard=8, cp=1, tp={}, ep=4"


@pytest.mark.parametrize(
    ("header", "devices", "replicas"),
    [
        (MEGATRON, 16, 2),
        ("using world size: 16, data-parallel size: 4, sequence-parallel size: 4", 16, 4),
        (f"{MEGATRON}\n  world_size ....... 16\n  world_size ....... 2", 16, 2),
        (MESH.format(1, 1), 8, 8),
        (MESH.format(2, 4), 64, 16),
        ("Building 2-D device mesh with ['dp_shard', 'tp'], [4, 2]", 8, 4),
        ("Training in distributed mode with multiple processes. Process 0, total 8, device 0", 8, 8),
        ("Namespace(world_size=1)\nNamespace(world_size=8)", 8, 8),
        ("world size: 8\nProcess rank: 0, device: cuda:0, n_gpu: 1, distributed training: True", 8, 8),
        ("Process rank: 0, device: cuda:0, n_gpu: 1, distributed training: False", 1, 1),
        ("Not using distributed mode", 1, 1),
        ("num_gpus=1", 1, 1),
    ],
)  # fmt: skip
def test_stated_size(read, header, devices, replicas):
    job = read([header, *STEPS, header, *STEPS])
    assert (job.devices, job.replicas, job.lacks_size) == (devices, replicas, False)


@pytest.mark.parametrize(
    "header", ["", "n_gpu: 1, distributed training: True", "nnodes=2", "[rank3]: started"]
)
def test_log_without_a_size_is_asked_for_one(read, tmp_path, header):
    job = read([header, *STEPS])
    options = {"params": {"size": "1 GB", "per_node": 8}, "bandwidth": "25 Gbit/s", "workers": 16}
    with pytest.raises(spn.DataError, match=r"how many devices(.|\n)*--layout data=1"):
        spn.predict(job, **options)
    table = spn.predict(tmp_path / "train.log", layout="data=16", **options, explain=False, seed=1)
    assert table["step_time"][0] == pytest.approx(0.6, rel=0.08)


@pytest.mark.parametrize(
    ("first", "second", "sizes"),
    [
        ("world size: 8", "world size: 16", (8, 16)),
        ("world size: 8", "WORLD_SIZE=1", (8, 1)),
        ("Using 8 GPUs", "Using 4 GPUs", (8, 4)),
        ("world size: 8", "num_gpus: 16", (8, 16)),
        ("--nnodes=2 --nproc_per_node=8", "--nnodes=4 --nproc_per_node=8", (2, 4)),
        (MESH.format(1, 1), MESH.format(2, 1), (8, 16)),
    ],
)
def test_two_sizes_are_refused(read, first, second, sizes):
    message = "line 1 states {} .* line 10 states {}".format(*sizes)
    with pytest.raises(spn.DataError, match=message):
        read([first, *STEPS, second, *STEPS])


def test_two_sizes_before_the_first_step(read):
    with pytest.raises(spn.DataError, match=r"line 1 states 8 .* line 2 states 16"):
        read(["world size: 8", "world size: 16", *STEPS])
    assert read(["world size: 8", "world size: 16", *STEPS], layout="data=16").devices == 16


@pytest.mark.parametrize("line", ["n_gpu: 1", "NCCL INFO comm 0x5 rank 0 nranks 2", "gpus=8"])
def test_line_of_a_process_is_no_second_size(read, line):
    assert read(["world size: 16, nranks 16", *STEPS, line, *STEPS]).devices == 16


@pytest.mark.parametrize(
    "prefix", ["0: ", "[rank0]:", "trainer-1  | ", "[pod/test-job-0/main] ", "\x1b[32m", "> "]
)
def test_prefixes_of_launchers(read, prefix):
    lines = ["world size: 8", *write_steps(0.3, 0.5)]
    job = read(["```text", *(prefix + line for line in lines), "```"])
    assert (job.devices, job.step_time) == (8, pytest.approx(0.5, rel=0.01))


def receive(lines):
    """Yield each line with the time at which Docker got it from a buffer."""
    return ((f"2026-03-02T10:00:00.{i:05}0000Z", line) for i, line in enumerate(lines))


FORMS = {
    "pager": lambda lines: (f"^[[32m{line}^[[0m".replace("\r", "^M") for line in lines),
    "joined": lambda lines: ["".join(lines).replace("\r", "^M").replace("step ", "\nstep ")],
    "web page": lambda lines: (f"[32m{line}[0m".replace(" ", "\xa0") for line in lines),
    "Kubernetes": lambda lines: (f"{time} stdout F {line}" for time, line in receive(lines)),
    "Docker": lambda lines: (json.dumps({"log": f"{x}\n", "time": t}) for t, x in receive(lines)),
}


@pytest.mark.parametrize("form", FORMS)
def test_saved_forms(read, form):
    convert = FORMS[form]
    assert read(convert(write_trainer((20,), True))).step_time == pytest.approx(2, rel=0.01)
    assert read(convert(STEPS)).step_time == pytest.approx(0.6)
    if form != "joined":
        assert read(convert(write_steps(0.3, 0.5))).step_time == pytest.approx(0.5, rel=0.01)


def test_bars_that_have_lost_their_carriage_returns(read):
    text = "".join(write_trainer((20,), False)).replace("\r", "")
    assert read([text]).step_time == pytest.approx(2, rel=0.01)


def test_running_mean_of_a_loader_that_stalls_every_fourth_step(tmp_path):
    """The printed steps alternate between 0.2 s and 1 s, and the mean step is 0.2 + 0.8 / 4."""
    times = 0.2 + 0.8 * (np.arange(600) % 4 == 0) + 4 * (np.arange(600) == 0)
    lines = (
        f"Epoch: [0][{i + 1:4}/5005]\tTime {times[i]:6.3f} ({times[: i + 1].mean():6.3f})"
        for i in range(0, 600, 10)
    )
    (path := tmp_path / "train.log").write_text("\n".join(lines))
    assert spn.read_trace(path).duration_ns.mean() / 1e9 == pytest.approx(0.4, rel=0.01)


def write_rates(has_clock):
    """Four workers with 128 samples each take 0.25 s per step."""
    lines = [f"step {20 * i} loss 6.8 throughput 2048.0 img/s" for i in range(1, 12)]
    return [f"{stamp(5 * i)} {x}" for i, x in enumerate(lines)] if has_clock else lines


@pytest.mark.parametrize(
    ("header", "options"),
    [("world_size=4 batch_size=128", {}), ("batch_size=128", {"layout": {"data": 4}})],
)
def test_batch_of_unknown_scope_is_asked(read, header, options):
    lines = [header, *write_rates(has_clock=False)]
    question = r"(?s)of one worker or of all 4\?.*'global batch size: 512'.*--measured 4=0.0625s"
    with pytest.raises(spn.DataError, match=question):
        read(lines, **options)
    assert read(["global batch size: 512", *lines], **options).step_time == pytest.approx(0.25)


@pytest.mark.parametrize("batch", [128, 512])
def test_clock_decides_the_scope_of_a_batch(read, batch):
    job = read([f"world_size=4 batch_size={batch}", *write_rates(has_clock=True)])
    assert job.step_time == pytest.approx(0.25)
    assert not any("per device" in warning for warning in job.warnings)


def test_batch_of_one_worker_is_global(read):
    job = read(["world_size=1 batch_size=512", *write_rates(has_clock=False)])
    assert job.step_time == pytest.approx(0.25)
