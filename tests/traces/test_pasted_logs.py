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
    "remark",
    [
        "Priya: can you check how long this takes using 64 GPUs?",
        "using 64 GPUs?",
        "Tom: using 64 GPUs would be nice",
        "we'll be training on 64 GPUs",
        "The goal for March is training on 64 GPUs.",
        "what about world_size=64? thanks",
        "I want to run it with --nnodes 8 --nproc_per_node 8",
    ],
)
def test_remark_states_no_size(write, remark):
    assert spn.read_profile(write([remark, *STEPS])).lacks_size
    assert spn.read_profile(write([remark, LAUNCH, *STEPS])).logged_workers == 8


@pytest.mark.parametrize(
    "report",
    [
        "Using 8 GPUs for training",
        "2026-03-02 09:00:00 INFO Start distributed training on 8 GPUs",
        "2026-03-02 09:00:00 | INFO | fairseq_cli.train | training on 8 devices (GPUs/TPUs)",
        "  0%|    | 0/50 [00:00<?, ?it/s]world_size=8",
        "world_size=1\nUsing 8 GPUs",
    ],
)
def test_report_states_the_size(write, report):
    assert spn.read_profile(write([report, *STEPS])).logged_workers == 8


@pytest.mark.parametrize("total", [LAUNCH, "world size: 8", "data-parallel size: 8"])
def test_phrase_does_not_override_the_total(write, total):
    path = write(["Priya: using 64 GPUs", total, *STEPS])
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
def test_wrapped_log_gives_the_clean_result(write, log, wrap):
    for width in range(60, 111):
        lines = [piece for line in LOGS[log] for piece in WRAPS[wrap](line, width)]
        job = spn.read_profile(write(["world size: 8", *lines]))
        assert (len(job.steps), job.step_time) == (10, pytest.approx(5.36)), width


def test_wrapped_log_keeps_its_line_numbers(write):
    lines = [piece for line in LOGS["Megatron"] for piece in WRAPS["fold"](line, 100)]
    with pytest.raises(DataError, match="line 1 states 8 devices, and line 24 states 4"):
        spn.read_profile(write(["world size: 8", *lines, "world size: 4", *lines]))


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


@pytest.mark.parametrize("wrap", WRAPS)
@pytest.mark.parametrize("log", LOGS)
@pytest.mark.parametrize("wrapped", [{10}, {3, 4}])
def test_few_wrapped_lines_give_the_clean_result(write, log, wrap, wrapped):
    for width in range(84, 108):
        pieces = (WRAPS[wrap](x, width) if i in wrapped else [x] for i, x in enumerate(LOGS[log]))
        job = spn.read_profile(write([piece for line in pieces for piece in line]))
        assert (len(job.steps), job.step_time) == (10, pytest.approx(5.36)), width


@pytest.mark.parametrize(("end", "steps"), [("2\n50", 9), ("25\n0", 9), ("250\n7", 8)])
def test_digits_below_a_line_that_looks_complete(write, end, steps):
    line = "step {} | loss 2.500 | lr 0.00100 | grad norm 2.113 | step_time_ms {}"
    path = write([line.format(i, end if i == 5 else 250) for i in range(1, 10)])
    trace = spn.read_trace(path)
    assert trace.duration_ns.tolist() == [250_000_000] * steps
    assert ("may be cut in two" in str(trace.warnings())) == (steps == 8)
