"""Log lines with several timers, or with a time in several units."""

from pathlib import Path

import pytest

import spn
from spn.traces.records import Trace


@pytest.mark.parametrize(
    ("line", "seconds", "ambiguous"),
    [
        ("step {i}: data 0.01 s/it, train 0.5 s/it", 0.5, True),
        ("step {i}: 0.5 s/it (average 0.52 s/it)", 0.5, False),
        ("step {i} 0.5 s/it\nstep {i}0 validation 9 s/it", 0.5, True),
        ("step {i} eval_loss 2.5, 0.5 s/it", 0.5, False),
        ("iteration= {i}/ 100 | elapsed_time_per_iteration_ms=2500.0 | seq= 64 |", 2.5, False),
        ("step    {i}/80 | loss 9.1 (+nanz)| lr 3e-06 | 250.00 ms | 4096 tok/s", 0.25, False),
        ("global batch size: 32\nstep {i}: 64 samples/s", 0.5, False),
        ("batch size: 32\nstep {i}: 64 samples/s", 0.5, True),
        ("step {i} time: 1 min 30 s", 90, False),
        ("step {i} 1h 1m 30.5s/step", 3690.5, False),
    ],
)
def test_step_time(tmp_path: Path, line: str, seconds: float, ambiguous: bool) -> None:
    path = tmp_path / "train.log"
    path.write_text("".join(f"{line.format(i=i)}\n" for i in range(1, 9)))
    trace = spn.read_trace(path)
    assert (trace.duration_ns / 1e9).tolist() == [seconds] * 8
    assert bool(trace.problems) == ambiguous


@pytest.mark.parametrize("line", ["step {} - {} s/it", "iter {}: loss 1, time {}s"])
def test_negative_time_is_reported(tmp_path: Path, line: str) -> None:
    path = tmp_path / "train.log"
    path.write_text(
        "\n".join(line.format(*x) for x in enumerate([-9, 2, 2, "\u22129", 2])), "utf-8"
    )
    trace = spn.read_trace(path)
    assert (trace.duration_ns / 1e9).tolist() == [2, 2, 2]
    assert "negative" in str(trace.problems)


def test_batch_size_of_tf_cnn_benchmarks_is_per_gpu(tmp_path: Path) -> None:
    path = tmp_path / "train.log"
    lines = [f"{i} images/sec: 256.0 +/- 0.0 (jitter = 0.0) 7.2" for i in (1, 2, 3)]
    command = "python tf_cnn_benchmarks.py --num_gpus=4 --batch_size=32"
    path.write_text("\n".join([command, *lines, "total images/sec: 512.0"]))
    trace = spn.read_trace(path)
    assert (trace.duration_ns / 1e9).tolist() == [0.5] * 3
    assert not trace.problems


@pytest.mark.parametrize(
    ("lines", "seconds"),
    [
        (["500/500 [====] - 100s 201ms/step", "313/313 [====] - 6s 20ms/step"], 0.201),
        (["500/500 [====] - 100s 201ms/step", "500/500 [====] - 10s 20ms/step"], 0.201),
        (["500/500 [====] - 100s 201ms/step", *["1/1 [====] - 0s 24ms/step"] * 9], 0.201),
        (["500/500 - 100s - loss: 0.3 - 100s/epoch - 201ms/step"], 0.201),
        (["50/100 ━━━━ 69s 1s/step", "100/100 ━━━━ 139s 1s/step - loss: 0.3"], 1.39),
        (["100/100 [====] - 60s 20ms/step"], 0.02),  # the epoch includes compilation
    ],
)
def test_keras(tmp_path: Path, lines: list[str], seconds: float) -> None:
    path = tmp_path / "train.log"
    path.write_text("\n".join(["Epoch 1/3", *lines] * 3), "utf-8")
    assert (spn.read_trace(path).duration_ns / 1e9).tolist() == [seconds] * 3


@pytest.mark.parametrize(("time", "is_coarse"), [("1 s", True), ("0.2 s", True), ("1.0 s", False)])
def test_coarse_times_are_reported(tmp_path: Path, time: str, is_coarse: bool) -> None:
    path = tmp_path / "train.log"
    path.write_text("".join(f"step {i} took {time}\n" for i in range(8)))
    assert ("too few digits" in str(spn.read_trace(path).problems)) == is_coarse


@pytest.mark.parametrize(("label", "seconds"), [("", 0.5), (r"\w+ ", 0.5), ("eval ", 0.15)])
def test_pattern_keeps_evaluation_apart(tmp_path: Path, label: str, seconds: float) -> None:
    path = tmp_path / "train.log"
    path.write_text("".join(f"train step {i}: 0.50\neval step {i}: 0.15\n" for i in range(8)))
    trace = spn.read_trace(path, pattern=label + "step {step}: {time}")
    assert (trace.duration_ns / 1e9).tolist() == [seconds] * 8


@pytest.mark.parametrize("seconds", [0.3, 1.3])
def test_timestamps_in_whole_seconds(tmp_path: Path, seconds: float) -> None:
    path, line = tmp_path / "train.log", "2025-03-01 10:{:02}:{:02} step: {} loss: 7 tps: 6\n"
    path.write_text("".join(line.format(*divmod(int(i * seconds), 60), i) for i in range(301)))
    trace = spn.read_trace(path)
    assert trace.duration_ns / 1e9 == pytest.approx([seconds] * 300)
    assert "whole seconds" in str(trace.problems)


def read_times(tmp_path: Path, times: str, pattern: str | None) -> Trace:
    """Read a log with one step for each of the times, which semicolons separate."""
    path = tmp_path / "train.log"
    path.write_text("".join(f"step {i} took {x}\n" for i, x in enumerate(times.split(";") * 3)))
    return spn.read_trace(path, pattern=pattern)


PATTERNS = pytest.mark.parametrize("pattern", [None, "step {step} took {time} ?{unit}"])


@PATTERNS
@pytest.mark.parametrize(
    ("times", "seconds"),
    [
        (".95s;1.25s", [0.95, 1.25]),
        ("950ms;1,250ms", [0.95, 1.25]),
        ("1,100.0ms;1,250.5ms", [1.1, 1.2505]),
        ("950ms;1s250ms", [0.95, 1.25]),
        ("1m 1s 62.5ms;61 seconds and 250 milliseconds", [61.0625, 61.25]),
    ],
)
def test_notation_of_times(
    tmp_path: Path, pattern: str | None, times: str, seconds: list[float]
) -> None:
    trace = read_times(tmp_path, times, pattern)
    assert trace.duration_ns / 1e9 == pytest.approx(seconds * 3)
    assert not trace.problems


@PATTERNS
@pytest.mark.parametrize("other", ["2.05m", "2 m", "1h 5m", "nan", "1'250ms", "0,75s", "<1s"])
def test_unreadable_time_is_reported(tmp_path: Path, pattern: str | None, other: str) -> None:
    trace = read_times(tmp_path, f"1.50s;1.25s;1.75s;{other}", pattern)
    assert any(other in problem.example for problem in trace.problems)


@PATTERNS
def test_ambiguous_separators(tmp_path: Path, pattern: str | None) -> None:
    with pytest.raises(spn.SpnError, match="decimal point"):
        read_times(tmp_path, "3,415s;2,871s", pattern)
    assert "comma that may be" in str(read_times(tmp_path, "3,415ms;2,871ms", pattern).problems)
    assert "point that may" in str(read_times(tmp_path, "950ms;1.250ms", pattern).problems)


@pytest.mark.parametrize(
    "stamp",
    [
        "174113278{i}.250",
        "[174113278{i}250]",
        "level=info ts=174113278{i}.25",
        "Mar  4 10:00:0{i} node1 train[81]:",
        "04.03.2025 10:00:0{i},250",
        "[I 250304 10:00:0{i} trainer:31]",
        "[   {i}.250]",
    ],
)
@pytest.mark.parametrize("ms", [600, 1000])
def test_timestamp_formats(tmp_path: Path, stamp: str, ms: int) -> None:
    """The lines are one second apart."""
    path = tmp_path / "train.log"
    path.write_text("".join(f"{stamp.format(i=i)} step {i} time {ms} ms\n" for i in range(10)))
    assert ("timestamps" in str(spn.read_trace(path).problems)) == (ms == 600)


@pytest.mark.parametrize(
    ("remark", "seconds", "is_partial"),
    [
        ("(per sample)", 0.5, True),
        ("[forward only]", 0.5, True),
        ("without data loading", 0.5, True),
        ("(wall clock)", 0.5, False),
        ("per step over 10 steps", 0.5, False),
    ],
)
def test_words_after_the_time(
    tmp_path: Path, remark: str, seconds: float, is_partial: bool
) -> None:
    trace = read_times(tmp_path, f"0.500s {remark}", None)
    assert trace.duration_ns / 1e9 == pytest.approx([seconds] * 3)
    assert ("part of a step" in str(trace.problems)) == is_partial


@pytest.mark.parametrize(
    ("pause", "share"),
    [
        ("evaluation took 3.0 s", "100%"),
        ("evaluation took 1m 30s", "3000%"),
        ("saved checkpoint in 500 ms", "17%"),
        ("saved in 1 ms", ""),
    ],
)
def test_pause_between_steps(tmp_path: Path, pause: str, share: str) -> None:
    """Two of the three pauses lie between the six steps, which take 6 s."""
    trace = read_times(tmp_path, f"1.00s;1.00s\n{pause}", None)
    assert [f"add {share} to" in p.example for p in trace.problems] == [True] * bool(share)


@pytest.mark.parametrize(
    "line",
    [
        "GLOBAL_RANK: 0, MEMBER: 1/8",
        "number of GPUs: 8",
        "n_gpu: 8",
        "gpus: 8",
        "devices=4 num_nodes=2",
        "Running on 2 nodes x 4 GPUs",
        "Using 4 GPUs per node on 2 nodes",
        "world size: 8\nServerArgs(tp_size=2)",  # of an inference engine
    ],
)
def test_number_of_workers(tmp_path: Path, line: str) -> None:
    assert read_times(tmp_path, f"1.00s\n{line}", None).origin.about["workers"] == 8


@pytest.mark.parametrize("remark", ["(10 steps)", "(last 10 steps)", "(avg over 10 steps)"])
def test_time_of_several_steps_is_not_divided_on_a_guess(tmp_path: Path, remark: str) -> None:
    trace = read_times(tmp_path, f"0.500s {remark}", None)
    assert trace.duration_ns / 1e9 == pytest.approx([0.5] * 3)
    assert "not their sum" in str(trace.problems)
