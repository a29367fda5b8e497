"""Log lines with several timers, or with a time in several units."""

from pathlib import Path

import pytest

import spn
from spn.traces.readers.log_formats import FORMATS, LogFormat, match_line
from spn.traces.records import Trace


@pytest.mark.parametrize(
    ("line", "seconds", "ambiguous"),
    [
        ("step {i}: data 0.01 s/it, train 0.5 s/it", 0.5, False),
        ("step {i}: 0.5 s/it (average 0.52 s/it)", 0.5, False),
        ("step {i} 0.5 s/it\nstep {i}0 validation 9 s/it", 0.5, False),
        ("step {i} eval_loss 2.5, 0.5 s/it", 0.5, False),
        ("iteration= {i}/ 100 | elapsed_time_per_iteration_ms=2500.0 | seq= 64 |", 2.5, False),
        ("step    {i}/80 | loss 9.1 (+nanz)| lr 3e-06 | 250.00 ms | 4096 tok/s", 0.25, False),
        ("global batch size: 32\nstep {i}: 64 samples/s", 0.5, False),
        ("batch size: 32\nstep {i}: 64 samples/s", 0.5, True),
        ("Epoch 1 [{i}/600] loss 0.3 time 0.50s", 0.5, False),
        ("step {i} | iter {i}0 | iter time: 500 ms", 0.5, True),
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
    assert "without a usable" in str(trace.problems)


def test_batch_size_of_tf_cnn_benchmarks_is_per_gpu(tmp_path: Path) -> None:
    path = tmp_path / "train.log"
    lines = [f"{i} images/sec: 256.0 +/- 0.0 (jitter = 0.0) 7.2" for i in (1, 2, 3)]
    command = "python tf_cnn_benchmarks.py --num_gpus=4 --batch_size=32"
    path.write_text("\n".join([command, *lines, "total images/sec: 512.0"]))
    trace = spn.read_trace(path)
    assert (trace.duration_ns / 1e9).tolist() == [0.5] * 2
    assert not trace.problems


@pytest.mark.parametrize(
    ("lines", "seconds"),
    [
        (["500/500 [====] - 100s 201ms/step", "313/313 [====] - 6s 20ms/step"], 0.201),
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


@pytest.mark.parametrize("seconds", [0.3, 1.3])
def test_timestamps_in_whole_seconds(tmp_path: Path, seconds: float) -> None:
    path, line = tmp_path / "train.log", "2025-03-01 10:{:02}:{:02} step: {} loss: 7 tps: 6\n"
    path.write_text("".join(line.format(*divmod(int(i * seconds), 60), i) for i in range(301)))
    trace = spn.read_trace(path)
    assert trace.duration_ns / 1e9 == pytest.approx([seconds] * 300)
    assert trace.about["is_averaged"]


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
        ("950ms;1,250ms", [0.95, 1.25]),
        ("1,100.0ms;1,250.5ms", [1.1, 1.2505]),
        ("59.5s;1m 1.25s", [59.5, 61.25]),
    ],
)
def test_notation_of_times(
    tmp_path: Path, pattern: str | None, times: str, seconds: list[float]
) -> None:
    trace = read_times(tmp_path, times, pattern)
    assert trace.duration_ns / 1e9 == pytest.approx(seconds * 3)
    assert not trace.problems


@pytest.mark.parametrize(
    "stamp",
    [
        "174113278{i}.250",
        "[174113278{i}250]",
        "level=info ts=174113278{i}.25",
        "Mar  4 10:00:0{i} node1 train[81]:",
        "04.03.2025 10:00:0{i},250",
        "[I 250304 10:00:0{i} trainer:31]",
    ],
)
@pytest.mark.parametrize("ms", [600, 1000])
def test_timestamp_formats(tmp_path: Path, stamp: str, ms: int) -> None:
    """The lines are one second apart."""
    path = tmp_path / "train.log"
    path.write_text("".join(f"{stamp.format(i=i)} step {i} time {ms} ms\n" for i in range(10)))
    trace = spn.read_trace(path)
    assert trace.duration_ns.mean() == pytest.approx(1e9)
    assert ("from the clock" in str(trace.problems)) == (ms == 600)


@pytest.mark.parametrize(
    "line",
    [
        "GLOBAL_RANK: 0, MEMBER: 1/8",
        "number of GPUs: 8",
        "n_gpu: 8",
        "gpus: 8",
        "devices=4 num_nodes=2",
        "world size: 8\nServerArgs(tp_size=2)",  # of an inference engine
    ],
)
def test_number_of_workers(tmp_path: Path, line: str) -> None:
    assert read_times(tmp_path, f"1.00s\n{line}", None).origin.about["workers"] == 8


@pytest.mark.parametrize("known", FORMATS, ids=lambda known: known.timer.name)
def test_sample_of_each_format(known: LogFormat) -> None:
    assert [timer.name for timer, _ in match_line(known.sample, None)] == [known.timer.name]


@pytest.mark.parametrize(
    ("line", "question", "answer"),
    [
        ("step {i} | iter_time 0.5 s | batch_time 0.2 s", "--column", {"column": "iter_time"}),
        ("step {i} | fit_time 0.5 s", "0.5 s from 'fit_time'", {"column": "fit_time"}),
        ("step {i} | step_time 500", "--unit", {"unit": "ms"}),
        ("step {i}0 | time 5 s", "interval", {"pattern": "time {interval} {unit}"}),
        ("step {i}0 | time 0.5 s", "--pattern", {"pattern": "time {time} {unit}"}),
    ],
)
def test_question_and_answer(
    tmp_path: Path, line: str, question: str, answer: dict[str, str]
) -> None:
    path = tmp_path / "train.log"
    path.write_text("".join(f"{line.format(i=i)}\n" for i in range(1, 9)))
    with pytest.raises(spn.DataError, match=question):
        spn.read_trace(path)
    assert set(spn.read_trace(path, **answer).duration_ns / 1e9) == {0.5}


def test_pattern_that_also_matches_an_evaluation(tmp_path: Path) -> None:
    path = tmp_path / "train.log"
    path.write_text("".join(f"train step {i}: 0.50\neval step {i}: 0.15\n" for i in range(8)))
    with pytest.raises(spn.DataError, match="which timer"):
        spn.read_trace(path, pattern="step {step}: {time}", unit="s")
    trace = spn.read_trace(path, pattern="eval step {step}: {time}", unit="s")
    assert set(trace.duration_ns / 1e9) == {0.15}


def write_log(tmp_path, lines):
    (path := tmp_path / "train.log").write_text("\n".join(lines), "utf-8")
    return path


@pytest.mark.parametrize(("title", "message"), [("Training", "Epoch: {}"), ("Epochs", "loss 0.3")])
def test_bar_of_epochs_is_asked_about(tmp_path, title, message):
    bar = "{}:  1%|▏ | {}/500 [00:{:02}<15:00,  2.00s/it]\n"
    path = write_log(
        tmp_path, (bar.format(title, i, 2 * i) + message.format(i) for i in range(1, 20))
    )
    with pytest.raises(spn.DataError, match=r"count epochs of 2\.00 s"):
        spn.read_trace(path)
    assert spn.read_profile(path, pattern="{time}{unit}/it").step_time == pytest.approx(2)


def list_counted_lines(stride):
    """Ten lines for each value of the first counter, 4 s apart."""
    stamps = (f"2026-03-01 10:{4 * k // 60:02}:{4 * k % 60:02},500" for k in range(50))
    for k, stamp in enumerate(stamps):
        yield f"{stamp} - INFO - iteration:{k // 10} step:{(k % 10 + 1) * stride}, loss:3.1"


def test_inner_counter_that_skips_is_that_of_the_steps(tmp_path):
    job = spn.read_profile(write_log(tmp_path, list_counted_lines(100)))
    assert (job.step_time, job.warnings) == (pytest.approx(0.04), ())


def test_inner_counter_that_may_be_of_passes_is_asked_about(tmp_path):
    path = write_log(tmp_path, list_counted_lines(1))
    with pytest.raises(spn.DataError, match="two counters"):
        spn.read_trace(path)
    assert spn.read_profile(path, pattern="step:{step}").step_time == pytest.approx(4)
    assert spn.read_profile(path, pattern="iteration:{step}").step_time == pytest.approx(40)


def test_rounding_of_a_total_is_no_variation(tmp_path):
    lines = (f"step={10 * k} | loss=3.1 | time={k / 60:.2f}h" for k in range(1, 302))
    seconds = spn.read_trace(write_log(tmp_path, lines)).duration_ns / 1e9
    assert seconds == pytest.approx(6, rel=0.01)


def test_last_states_of_bars_are_no_epochs(tmp_path):
    lines = (f"Epoch {k}: 100%|██| 1200/1200 [40:00<00:00,  2.00s/it]" for k in range(1, 6))
    assert spn.read_profile(write_log(tmp_path, lines)).step_time == pytest.approx(2)


def test_total_in_the_last_row_is_no_step(tmp_path):
    rows = [f"{10 * k},0.5," for k in range(1, 21)]
    path = write_log(tmp_path, ["step,loss,train_runtime", *rows, "200,,1159.3"])
    with pytest.raises(spn.DataError, match="most steps have no train_runtime"):
        spn.read_trace(path, unit="s")


@pytest.mark.parametrize("length", [4, 7, 10, 17])
def test_truncated_clock_of_short_bars_does_not_overrule_the_rate(tmp_path, length):
    bar = "loss 0.3: 50%|█| {}/{} [00:{:02}<00:01,  3.57it/s]"
    lines = [bar.format(k, length, int(0.28 * k)) for k in range(1, length + 1)]
    trace = spn.read_trace(write_log(tmp_path, lines * 100))
    assert trace.duration_ns.mean() == pytest.approx(0.28e9, rel=1e-3) and not trace.problems


def test_bar_of_ultralytics_is_checked_against_its_clock(tmp_path):
    def format_bar(k):
        minutes, seconds = divmod(0.2 * k, 60)
        clock = f"{minutes:.0f}:{int(seconds):02}" if minutes else f"{seconds:.1f}s"
        return f"1/9  1.6G  2.3  640: {k // 10}% ━━╸──── {k}/1000 6.0it/s {clock}<4:07"

    path = write_log(tmp_path, map(format_bar, range(1, 1001)))
    assert spn.read_profile(path).step_time == pytest.approx(0.2, rel=0.01)


def test_banner_of_unsloth(tmp_path):
    banner = [
        "Num examples = 1,979 | Num Epochs = 3 | Total steps = 372",
        "Batch size per device = 2 | Gradient accumulation steps = 8",
        "Data Parallel GPUs = 1 | Total batch size (2 x 8 x 1) = 16",
    ]
    bars = (f" 1%|█| {k}/372 [00:{4 * k:02}<20:00,  4.00s/it]" for k in range(1, 12))
    profile = spn.read_profile(write_log(tmp_path, [*banner, *bars]))
    assert profile.step_time == pytest.approx(4) and not profile.lacks_size


def test_times_in_two_units_are_not_taken_for_cut_lines(tmp_path):
    times = ["55.5s", "58.0s", "1m 2.5s", "57.0s", "1m 1.0s", "59.0s"]
    path = write_log(tmp_path, [f"step {k} took {t} | loss 2.1" for k, t in enumerate(times, 1)])
    assert (spn.read_trace(path).duration_ns / 1e9).tolist() == [55.5, 58, 62.5, 57, 61, 59]
