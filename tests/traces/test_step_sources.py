"""The same step times, written as frameworks and scripts write them, give the same calibration.

The expected mean and coefficient of variation are those of the times that were written.
"""

import json
from collections.abc import Callable
from datetime import datetime, timedelta
from pathlib import Path
from typing import Any

import numpy as np
import pytest

import spn
from spn.sgd.job.slow_steps import is_smoothed
from spn.traces.fitting import fit_file
from spn.traces.statistics import is_running_total

N = 120
TIMES = np.random.default_rng(1).gamma(44, 0.0225, N).round(3)  # on both sides of 1 s
END = np.cumsum(TIMES)
UNIX = 1_741_082_400
Line = Callable[[int, float, float], str]  # of the step number, its time and the total so far


def write(folder: Path, line: Line, header: str = "", every: int = 1) -> Path:
    """Write one line for each `every` steps, with their mean time."""
    steps = range(every, N + 1, every)
    lines = [line(i, TIMES[i - every : i].mean(), END[i - 1]) for i in steps]
    (path := folder / "steps.txt").write_text("\n".join([header, *lines]).lstrip(), "utf-8")
    return path


def stamp(seconds: float, pattern: str = "%Y-%m-%d %H:%M:%S.%f") -> str:
    return (datetime(2025, 3, 4, 10) + timedelta(seconds=seconds)).strftime(pattern)


def read_steps(path: Path, **options: Any) -> tuple[Any, str]:
    job = spn.read_profile(spn.read_trace(path, **options))
    return np.array([step.duration for step in job.steps]), "\n".join(job.warnings)


# name: header and line
EXACT: dict[str, tuple[str, Line]] = {
    "Nanotron": ("", lambda i, t, _: f"iteration: {i} / 120 | elapsed_time_per_iteration_ms: {f'{t}K' if t > 1 else t * 1000} |"),
    "timm": ("", lambda i, t, c: f"Train: 0 [{i - 1:4}/120 ( 4%)]  Loss: 6.9 (6.9)  Time: {t}s, 9.1/s  ({c / i:.3f}s, 9.2/s)  Data: 0.010 (0.020)"),
    "NeMo": ("", lambda i, t, _: f"Training epoch 0, iteration {i}/120 | global_batch_size: 8 | train_step_timing in s: {t:.3f}"),
    "MaxText": ("", lambda i, t, _: f"completed step: {i}, seconds: {t:.3f}, TFLOP/s/device: 61.2, loss: 9.1"),
    "llama2.c": ("", lambda i, t, _: f"{i} | loss 9.1 | lr 1.0e-04 | {t * 1000:.2f}ms | mfu 30.1%"),
    "unknown unit beside": ("", lambda i, t, c: f"step {i} | dt: {t * 1000:.1f}ms | total time: {c / 60:.2f}m"),
    "unit as a key": ("", lambda i, t, _: f"step: {i} loss: 2.384 ms/step: {t * 1000:.1f}"),
    "unit as a bare key": ("", lambda i, t, _: f"step {i} loss 2.384 ms/step {t * 1000:.0f}"),
    "rate as a key": ("global batch size: 64", lambda i, t, _: f"step {i} loss 2.384 samples/s {64 / t:.5f}"),
    "thousands of samples": ("global batch size: 4096", lambda i, t, _: f"step {i} | samples/s: {4.096 / t:.6f}k"),
    "unit in the key": ("", lambda i, t, _: f"step={i} loss=1.2 step_time_ms={t * 1000:.1f}"),
    "changing unit": ("", lambda i, t, _: f"step {i} took {f'{t}s' if t > 1 else f'{t * 1000:.0f}ms'}"),
    "mean first": ("", lambda i, t, c: f"step {i} avg {c / i:.3f} s/step, last {t:.3f} s/step"),
    "timedelta": ("", lambda i, t, _: f"step {i} took {timedelta(seconds=t + 1e-6)}"),
    "confirmed by a clock": ("", lambda i, t, c: f"I0304 {stamp(c, '%H:%M:%S.%f')} step={i} fit_time={t:.3f}"),
    "epoch before the step": ("", lambda i, t, c: f"{stamp(c)} Epoch: [{i // 40}/3][{i % 40}/40] Time: {t}s, 9/s ({t}s, 9/s)"),
    "minutes in the key": ("", lambda i, t, _: f"step {i} step time (min): {t / 60:.7f}"),
    "JSON Lines": ("", lambda i, t, _: json.dumps({"step": i, "perf": {"step_time_ms": t * 1000}, "loss": 2})),
    "stamped at the end": ("timestamp,step,step_time_s", lambda i, t, c: f"{UNIX + c},{i},{t}"),
    "stamped in seconds": ("timestamp,step,step_time_s", lambda i, t, c: f"{UNIX + int(c)},{i},{t}"),
    "epochs": ("timestamp,step,step_time_s", lambda i, t, c: f"{UNIX + c - t},{i % 40},{t}"),
    "start and end in epochs": ("step,start_s,end_s", lambda i, t, c: f"{i % 40},{c - t},{c}"),
    "three steps per epoch": ("step,start_s,end_s", lambda i, t, c: f"{i % 3},{c - t},{c}"),
    "beside the time left": ("step,eta_s,sec_per_step", lambda i, t, c: f"{i},{200 - c},{t}"),
}  # fmt: skip


@pytest.mark.parametrize("name", EXACT)
def test_every_step_is_read(tmp_path: Path, name: str) -> None:
    header, line = EXACT[name]
    seconds, warnings = read_steps(write(tmp_path, line, header))
    assert seconds == pytest.approx(TIMES, rel=1e-4)
    assert not warnings


# name: header, line, steps per line, part of a warning
MEANS: dict[str, tuple[str, Line, int, str]] = {
    "fairseq": ("", lambda i, t, c: f"{stamp(c)} | INFO | train_inner | epoch 001: {i} / 120 loss=9.1, ups={1 / t:.3f}, num_updates={i}, wall={c:.0f}", 10, ""),
    "sums with a clock": ("", lambda i, t, c: f"{stamp(c)} step {i} time {10 * t:.3f}s", 10, "from the clock"),
    "clock alone": ("", lambda i, _, c: f"[{stamp(c, '%m/%d %H:%M:%S.%f')} d2] iter: {i} total_loss: 1.2", 4, ""),
    "Estimator": ("", lambda i, t, _: f"global_step/sec: {1 / t:.4f}\nloss = 1.2, step = {i} ({10 * t:.3f} sec)", 10, ""),
    "Keras": ("", lambda i, t, _: f"Epoch {i // 20}/6\n20/20 ━━━━ {20 * t:.0f}s {t * 1000:.0f}ms/step", 20, ""),
    "bar without a total": ("", lambda i, t, c: f"{i}it [{int(c) // 60:02}:{int(c) % 60:02}, {1 / t:.3f}it/s]", 5, ""),
    "running mean": ("step,ms", lambda i, _, c: f"{i},{1000 * c / i}", 1, "running means"),
    "counter beside _step": ("_step,train/step,elapsed_s", lambda i, _, c: f"{i // 4},{i},{c}", 4, ""),
    "batch size beside": ("step,batch,elapsed_s", lambda i, _, c: f"{i},{24 + i * i % 7},{c}", 1, ""),
    "coarse clock": ("step,elapsed_s", lambda i, _, c: f"{i},{c // 3 * 3}", 1, ""),
    "total in a known format": ("", lambda i, _, c: f"iter {i}: loss 2.3, time {c:.3f}s, mfu 9%", 1, "running total"),
    "clock that starts again": ("step,start_s,end_s", lambda i, t, c: f"{i % 60},{c % 60},{c % 60 + t}", 1, ""),
    "resumed": ("timestamp,step,step_time_s", lambda i, t, c: f"{UNIX + c + 600 * (i > 50)},{i - (i > 50)},{t}", 1, ""),
    "evaluation between": ("", lambda i, t, _: f"step {i} | train loss 2 | time {t} s\nstep {i} | val loss 2 | time 0.10 s", 1, ""),
    "evaluation rows": ("step,split,time_s", lambda i, t, _: f"{i},train,{t}\n{i},val,0.1", 1, ""),
    "phases in any column": ("section,time_s", lambda i, t, _: f"forward,{t / 3}\nbackward,{2 * t / 3}", 1, ""),
    "optimizer beside": ("", lambda i, t, _: f"iter {i} | total {t * 1000:.1f} ms | opt step time 43.1 ms", 1, ""),
}  # fmt: skip


@pytest.mark.parametrize("name", MEANS)
def test_mean_is_read(tmp_path: Path, name: str) -> None:
    header, line, every, warning = MEANS[name]
    seconds, warnings = read_steps(write(tmp_path, line, header, every))
    if name == "running mean":
        expected = np.mean(END / np.arange(1, N + 1))
    elif name == "coarse clock":
        expected = np.diff(END // 3 * 3).mean()
    elif len(seconds) < N // every:  # The first line of a clock only starts the first interval.
        expected = TIMES[every:].mean()
    else:
        expected = TIMES.mean()
    assert seconds.mean() == pytest.approx(expected, abs=5e-4)  # The lines have three decimals.
    assert warning in warnings if warning else not warnings


AMBIGUOUS: dict[str, tuple[str, Line, int]] = {
    "Trax": ("", lambda i, t, _: f"Step {i}: Ran 10 train steps in {10 * t:.3f} secs", 10),
    "part in a log": ("", lambda i, t, _: f"step {i} | load batch time: {t:.3f}s", 1),
    "sums in a log": ("", lambda i, t, _: f"step {i} time {10 * t:.2f}s", 10),
    "sums in a table": ("timestamp,train_step,time_s", lambda i, t, c: f"{UNIX + c},{i},{10 * t}", 10),
    "row per epoch": ("epoch,steps,train_time_s", lambda i, t, _: f"{i // 10},10,{10 * t}", 10),
    "line per epoch": ("", lambda i, t, _: f"Epoch [{i}/120], Step [391/391], Loss: 0.1 Time: {t}s", 1),
    "name after the time": ("", lambda i, t, _: f"step {i}: {t} s forward", 1),
    "number of steps": ("n_steps,duration_s", lambda i, t, _: f"10,{10 * t}", 10),
    "loading apart": ("data_time_s,step_time_s", lambda i, t, _: f"0.2,{t}", 1),
}  # fmt: skip


@pytest.mark.parametrize("name", AMBIGUOUS)
def test_ambiguous_times_need_an_option(tmp_path: Path, name: str) -> None:
    header, line, every = AMBIGUOUS[name]
    with pytest.raises(spn.DataError, match=r"--column|--pattern"):
        read_steps(write(tmp_path, line, header, every))


DOUBTFUL: dict[str, tuple[str, Line, int, str]] = {
    "part in a table": ("step,data_ms", lambda i, t, _: f"{i},{t}", 1, "'data' is taken to be"),
    "gaps": ("timestamp,global_step,ms", lambda i, t, c: f"{UNIX + 1.1 * c},{i},{t * 1000}", 1, "disagrees with the timestamps"),
    "gaps between dates": ("date,step,ms", lambda i, t, c: f"{stamp(1.1 * c)},{i},{t * 1000}", 1, "disagrees with the timestamps"),
}  # fmt: skip


@pytest.mark.parametrize("name", DOUBTFUL)
def test_doubtful_times_are_reported(tmp_path: Path, name: str) -> None:
    header, line, every, warning = DOUBTFUL[name]
    assert warning in read_steps(write(tmp_path, line, header, every))[1]


@pytest.mark.parametrize(
    ("header", "line", "message"),
    [
        ("", lambda i, t, _: f"iter {i} | fwd time: {t} s | optimizer step time: 4 ms", "which timer"),
        ("", lambda i, t, _: f"step {i} took {t / 2:.3f} s".replace(".", ","), "no step times"),
        ("", lambda i, t, _: f"Epoch {i} loss 0.2 time {t} s", "no known format"),
        ("", lambda i, t, _: f"Epoch: [{i}/400] Loss: 0.1 Time: {t}s", "no known format"),
        ("", lambda i, t, _: f"iter {i} | fwd {t} s | bwd {t} s | step 0.02 s", "which timer"),
        ("global batch size: 256", lambda i, t, _: f"step {i} {32 / t:.1f} samples/s/GPU", "no step times"),
        ("stopped at step 9 | time 500 s", lambda i, t, _: f"{i}/120 loss 2 in {t}", "two lines"),
        ("step,rank,time_s", lambda i, t, _: f"{i},0,{t}\n{i},chief,{t}", "mix names"),
        ("perf/data_load_ms,perf/step_time", lambda i, t, _: f"4,{t}", "which column"),
    ],
)  # fmt: skip
def test_unclear_times_are_errors(tmp_path: Path, header: str, line: Line, message: str) -> None:
    with pytest.raises(spn.DataError) as error:
        read_steps(write(tmp_path, line, header))
    assert message in f"{error.value} {error.value.diagnostics[0].help}"


@pytest.mark.parametrize(
    ("line", "every", "options"),
    [
        (
            lambda i, t, _: f"round {i}: {10 * t:.4f} s",
            10,
            {"pattern": "round {step}: {interval} {unit}"},
        ),
        (
            lambda i, t, _: f"round {i}: {1000 * t:.1f} ms",
            1,
            {"pattern": "{step}: {time} ms", "unit": "ms"},
        ),
        (lambda i, t, _: f"step={i} step_time={1000 * t:.1f}", 1, {"unit": "ms"}),
    ],
)
def test_options_of_a_log(tmp_path: Path, line: Line, every: int, options: dict[str, str]) -> None:
    seconds, _ = read_steps(write(tmp_path, line, every=every), **options)
    assert seconds.mean() == pytest.approx(TIMES[every if every > 1 else 0 :].mean(), rel=1e-4)


@pytest.mark.parametrize("period", [3, 4, 5, 8])
def test_total_that_restarts_often(tmp_path: Path, period: int) -> None:
    def line(i: int, _: float, __: float) -> str:
        return f"step {i} time {TIMES[(i - 1) // period * period : i].sum():.3f} s"

    seconds, warnings = read_steps(write(tmp_path, line))
    # The first line after each restart has no predecessor to subtract.
    assert seconds == pytest.approx(TIMES[np.arange(N) % period > 0])
    assert "running total" in warnings


def test_independent_times_are_no_total() -> None:
    """With 33 independent times, the rule for restarts once matched about one sample in 1,000."""
    samples = np.random.default_rng(0).lognormal(0, 1, (3000, 33))
    assert not any(map(is_running_total, samples.tolist()))


def test_rising_times_of_a_framework_are_no_total(tmp_path: Path) -> None:
    path = write(tmp_path, lambda i, *_: f"iteration {i} | elapsed time per iteration (ms): {i}00")
    assert spn.read_trace(path).duration_ns / 1e9 == pytest.approx(np.arange(1, N + 1) / 10)


def test_unit_that_contradicts_a_log(tmp_path: Path) -> None:
    with pytest.raises(spn.DataError, match="contradicts 'took' in line 1"):
        spn.read_trace(write(tmp_path, lambda i, t, _: f"step {i} took {t} s"), unit="ms")


@pytest.mark.parametrize("clock", ["", "start_s", "timestamp"])
@pytest.mark.parametrize(
    ("shares", "update"),
    [
        ({"data": 0.1, "forward": 0.3, "backward": 0.5, "optimizer": 0.1}, 0.1),
        ({"data_wait": 0.3, "compute": 0.6, "update": 0.1}, 0.1),
        ({"forward": 0.3, "backward": 0.6, "step": 0.1}, None),
    ],
)
def test_phases_are_added_up(
    tmp_path: Path, clock: str, shares: dict[str, float], update: float | None
) -> None:
    """The step numbers start again with each epoch, and timestamps are taken after a phase."""

    def line(i: int, time: float, end: float) -> str:
        parts = time * np.array(list(shares.values()))
        stamps = end - time + parts.cumsum() - parts * (clock == "start_s")
        rows = zip(shares, parts, UNIX + stamps, strict=True)
        return "\n".join(f"{i % 40},{name},{part},{at if clock else ''}" for name, part, at in rows)

    path = write(tmp_path, line, f"step,phase,duration_s,{clock or 'note'}")
    assert read_steps(path)[0] == pytest.approx(TIMES, rel=1e-4)
    if update:
        updates = [step.update for step in spn.read_profile(spn.read_trace(path)).steps]
        assert updates == pytest.approx(update * TIMES, rel=0.01)


@pytest.mark.parametrize(
    ("rows", "share", "warning"),
    [
        ({"forward": 0.3, "backward": 0.6, "step": 0.1, "total": 1}, 1, ""),
        ({"data": 0.3, "compute": 0.7, "step": 1}, 1, "data + compute, without step"),
        ({"compute": 0.7, "allreduce": 0.1, "step": 1}, 0.7, "in no other operation"),
    ],
)
def test_phases_beside_a_total(
    tmp_path: Path, rows: dict[str, float], share: float, warning: str
) -> None:
    def line(i: int, time: float, _: float) -> str:
        return "\n".join(f"{i},{name},{part * time}" for name, part in rows.items())

    seconds, warnings = read_steps(write(tmp_path, line, "step,phase,duration_s"))
    assert seconds == pytest.approx(share * TIMES, rel=1e-4)
    assert warning in warnings if warning else not warnings


def test_micro_batches_are_added_up(tmp_path: Path) -> None:
    def line(i: int, time: float, _: float) -> str:
        return f"{i},forward,{time / 8}\n{i},backward,{time / 8}\n" * 3 + f"{i},update,{time / 4}"

    assert read_steps(write(tmp_path, line, "step,op,seconds"))[0] == pytest.approx(TIMES)


@pytest.mark.parametrize("prefix", ["{}: ", "rank {} | ", "[GPU{}] ", "[Rank {}/3] "])
def test_slowest_rank_of_a_log(tmp_path: Path, prefix: str) -> None:
    def line(i: int, time: float, _: float) -> str:
        return "\n".join(f"{prefix.format(r)}step {i} took {time * (1 + r):.3f}s" for r in range(3))

    path = write(tmp_path, line)
    assert read_steps(path)[0] == pytest.approx(3 * TIMES)
    assert spn.read_profile(spn.read_trace(path)).logged_workers == 3


@pytest.mark.parametrize(
    "line", ["step:{0}/2000 train_time:{1:.3f}s", "step {0} elapsed {1:.3f} s", "{0},{1:.3f}"]
)
def test_first_steps_logged_more_often(tmp_path: Path, line: str) -> None:
    """Ten steps of 0.5 s and 1,990 of 1 s have a mean of 0.9975 s."""
    lines = [line.format(i, i - min(i, 10) / 2) for i in (*range(1, 11), *range(100, 2001, 100))]
    (path := tmp_path / "steps.txt").write_text(
        "\n".join(["step,elapsed_s"] * ("," in line) + lines)
    )
    assert read_steps(path)[0].mean() == pytest.approx(0.9975, rel=0.005)


@pytest.mark.parametrize(("header", "workers"), [("LoRA with rank=16", 1), ("num_gpus: 8", 8)])
def test_workers_in_a_preamble(tmp_path: Path, header: str, workers: int) -> None:
    path = write(tmp_path, lambda i, t, _: f"step {i} took {t} s", header)
    assert spn.read_profile(spn.read_trace(path)).logged_workers == workers


def test_ranks_with_names(tmp_path: Path) -> None:
    path = write(tmp_path, lambda i, t, _: f"{i},n01,{t}\n{i},n02,{t}", "step,node,time_s")
    assert spn.read_profile(spn.read_trace(path)).logged_workers == 2


@pytest.mark.parametrize("column", ["gpu", "device", "rank_id"])
def test_phases_of_several_devices(tmp_path: Path, column: str) -> None:
    def line(i: int, time: float, _: float) -> str:
        return "\n".join(f"{k},{i},{op},{time / 2}" for k in "01" for op in ("forward", "backward"))

    path = write(tmp_path, line, f"{column},step,phase,time_s")
    assert read_steps(path)[0] == pytest.approx(np.tile(TIMES, 2))
    assert fit_file(path, family="det").mean == pytest.approx(TIMES.mean())


def test_matched_line_is_shown(tmp_path: Path) -> None:
    path = write(tmp_path, lambda i, t, _: f"step {i} took 1.0 s")
    prediction = spn.predict(
        path, layout="data=1", workers=1, params={"size": 1}, bandwidth=1e9, explain=False
    )
    assert "120 steps from 'took' in line 1: step 1 took" in str(prediction)


def test_ranks_of_different_lengths(tmp_path: Path) -> None:
    path = write(tmp_path, lambda i, t, _: f"0,{t}" + f"\n1,{t}" * (i != 7), "rank,compute_s")
    assert "119 to 120 rows" in read_steps(path)[1]


@pytest.mark.parametrize("records", [TIMES.tolist(), [{"time": t} for t in TIMES]])
def test_json_arrays(tmp_path: Path, records: list[Any]) -> None:
    (path := tmp_path / "steps.json").write_text(json.dumps(records))
    assert read_steps(path, unit="s")[0] == pytest.approx(TIMES)


def test_independent_times_do_not_seem_smoothed() -> None:
    """At most 0.1 % of samples may raise an alarm, so 8 of 2,000 have a probability near 1e-3."""
    samples = np.random.default_rng(1).gamma(10, 1, (2000, 30))
    assert sum(map(is_smoothed, samples)) < 8
