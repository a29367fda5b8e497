"""Logs as people pass them on: within a message, wrapped, or copied from a terminal."""

import textwrap

import pytest

import spn
from spn.core.errors import DataError

STEPS = [f"step {i} | loss 2.5 | step_time 0.5 s" for i in range(1, 9)]
LAUNCH = "$ torchrun --nnodes 1 --nproc_per_node 8 train.py"


@pytest.fixture
def write(tmp_path):
    def write(lines):
        (path := tmp_path / "train.log").write_text("\n".join(lines) + "\n", "utf-8")
        return path

    return write


@pytest.mark.parametrize(
    "phrase",
    ["Target: training on 64 GPUs", "Using 64 GPUs for training", "world_size=1\nUsing 64 GPUs"],
)
def test_phrase_states_no_size(write, phrase):
    with pytest.raises(DataError, match=r"(?s)E0840.*--layout data=N"):
        spn.predict(write([phrase, *STEPS]), params={"size": "1 MB"})
    assert spn.read_profile(write([phrase, LAUNCH, *STEPS])).logged_workers == 8


def test_count_of_gpus_does_not_override_the_world(write):
    path = write(["num_gpus: 64", "world size: 8", *STEPS])
    with pytest.raises(DataError, match=r"line 1 states 64 devices, and line 2 states 8"):
        spn.read_profile(path)
    assert spn.read_profile(path, layout={"data": 8}).logged_workers == 8


# The first line of each log is warm-up, and the others have a mean of 5.36 s.
TIMES = [7863.4, *[5357.5, 5362.5] * 5]
LOGS = {
    "Megatron": [
        f" iteration {10 * i:8}/   50000 | consumed samples: {5120 * i:12} | elapsed time per "
        f"iteration (ms): {ms} | learning rate: 1.2E-05 | global batch size:   512 |"
        for i, ms in enumerate(TIMES, 1)
    ],
    "named": [
        f"INFO epoch 0 step {20 * i}/300 loss 6.833 lr 0.1000 grad_norm 2.113 scale 1024 "
        f"step_time {ms / 1e3:.4f}s memory 12.5 GB"
        for i, ms in enumerate(TIMES, 1)
    ],
}
WRAPS = {
    "fold": lambda line, width: [line[i : i + width] for i in range(0, len(line), width)],
    "terminal": lambda line, width: [piece.rstrip() for piece in WRAPS["fold"](line, width)],
    "padded": lambda line, width: [piece.ljust(120) for piece in WRAPS["fold"](line, width)],
    "mail": lambda line, width: [f"> {piece}" for piece in textwrap.wrap(line, width)],
}


@pytest.mark.parametrize("wrap", WRAPS)
@pytest.mark.parametrize("log", LOGS)
def test_wrapped_log_is_refused_unless_its_timers_are_whole(write, log, wrap):
    refusals = []
    for width in range(60, 111):
        lines = [piece for line in LOGS[log] for piece in WRAPS[wrap](line, width)]
        try:
            job = spn.read_profile(write(["world size: 8", *lines]))
        except DataError as error:
            refusals.append(str(error))
        else:
            assert (len(job.steps), job.step_time) == (10, pytest.approx(5.36)), width
    assert refusals
    assert all("are cut at" in text and "original file" in text for text in refusals)


def test_format_overrules_the_refusal_of_cut_lines(write):
    step = "step {} | loss 2.500 | lr 0.00100 | grad norm 2.113 | scale 1024"
    path = write([line for i in range(10, 20) for line in (step.format(i), "step_time 0.25 s")])
    with pytest.raises(DataError, match=r"(?s)cut at about 64 columns.*--format log"):
        spn.read_trace(path)
    assert spn.read_profile(path, format="log").step_time == pytest.approx(0.25)


@pytest.mark.parametrize(
    ("between", "every"),
    [
        ([], 1),
        (["memory: 12 GB"], 1),
        (["2026-03-02 09:00:00 memory: 12 GB"], 1),
        (["=" * 68, "12 GB in use"], 1),
        (["300 img/s in the evaluation"], 4),
    ],
)
@pytest.mark.parametrize("end", ["step_time 0.25 s", "step_time_ms 250"])
def test_lines_of_equal_length_stay_apart(write, between, every, end):
    lines = []
    for i in range(10, 30):
        lines += [f"step {i} | loss 2.500 | lr 0.00100 | grad norm 2.113 | {end}"]
        lines += between * (i % every == 0)
    job = spn.read_profile(write(lines))
    assert (len(job.steps), job.step_time) == (20, pytest.approx(0.25))


def test_wrapped_mesh_states_no_size(write):
    mesh = ["Building device mesh with parallelism: pp=1, dp_replicate=1,", "dp_shard=8, tp=1"]
    assert spn.read_profile(write([*mesh, *STEPS])).lacks_size


def test_prefix_of_a_launcher_continues_no_number(write):
    step = "0: step {} | loss 2.500 | lr 0.00100 | grad norm 2.113 | step_time_ms 250"
    lines = [line for i in range(10, 30) for line in (step.format(i), "0: memory 12 GB")]
    assert spn.read_profile(write(lines)).step_time == pytest.approx(0.25)


@pytest.mark.parametrize(
    ("header", "rate", "option"),
    [(LAUNCH, " 1.65it/s", "8=1.65it/s"), ("Running training", " 2.50s/it", "WORKERS=2.50s")],
)
def test_last_state_of_a_bar_suggests_its_rate(write, header, rate, option):
    lines = [header, "{'loss': 3.08}", f"  3%|#   | 160/5000 [01:57<49:00, {rate}]"]
    with pytest.raises(DataError, match=f"(?s)E0803.*--measured {option} instead"):
        spn.read_profile(write(lines))


@pytest.mark.parametrize(
    ("option", "words"), [("nnodes", "1 node"), ("nproc_per_node", "1 device per node")]
)
def test_size_of_one_is_singular(write, option, words):
    lines = [f"torchrun --{option} 1", *STEPS, f"torchrun --{option} 2", *STEPS]
    with pytest.raises(DataError, match=f"line 1 states {words}, and"):
        spn.read_profile(write(lines))


@pytest.mark.parametrize("log", LOGS)
def test_single_line_that_is_cut_within_its_time_is_left_out(write, log):
    lines = LOGS[log].copy()
    column = lines[3].replace(".", "5").index("535" if log == "Megatron" else "55357", 60) + 2
    lines[3:4] = lines[3][:column], lines[3][column:]
    job = spn.read_profile(write(lines))
    assert job.step_time == pytest.approx((10 * 5.36 - 5.3575) / 9)
