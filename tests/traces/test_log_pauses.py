"""The start-up, evaluations and checkpoints are no part of a logged step."""

import numpy as np
import pytest

import spn

LINES = {
    "nanoGPT": "iter {i}: loss 5.1, time {ms:.2f}ms, mfu 35.1%",
    "Megatron": " iteration {i}/ 1000 | elapsed time per iteration (ms): {ms:.1f} |",
    "rate": "step {i} | loss 5.1 | {rate:.4f} it/s",
}


def read(folder, name, extra, message="", gap=10, **options):
    """Read 60 lines with steps of 450 ms. Those in `extra` follow the message and are longer."""
    lines = ["world_size=1"]
    for row, usual in enumerate(np.random.default_rng(1).normal(450, 4, 60)):
        ms = usual + extra.get(row, 0)
        lines += [message] * (row in extra)
        lines.append(LINES[name].format(i=gap * (row + 1), ms=ms, rate=1e3 / ms))
    (path := folder / "train.log").write_text("\n".join(lines))
    return spn.read_profile(path, **options)


@pytest.mark.parametrize("name", LINES)
@pytest.mark.parametrize("message", ["step 9: train loss 5.0, val loss 5.1", "saving checkpoint"])
@pytest.mark.parametrize("pause", [200, 9000])
def test_time_after_a_pause_is_left_out(tmp_path, name, message, pause):
    job = read(tmp_path, name, dict.fromkeys([0, 25, 50], pause), message)
    assert job.step_time == pytest.approx(0.45, rel=0.005)
    assert len(job.steps) == 57
    (warning,) = (str(x) for x in job.warnings if "checkpoint" in str(x))
    assert "in 2 lines" in warning


@pytest.mark.parametrize(("message", "extra"), [("saving checkpoint", 10), ("", 9000)])
def test_usual_times_and_unexplained_ones_stay(tmp_path, message, extra):
    job = read(tmp_path, "nanoGPT", dict.fromkeys([25, 50], extra), message)
    assert len(job.steps) == 60
    assert "checkpoint" not in str(job.warnings)


@pytest.mark.parametrize(
    ("gap", "extra", "steps"),
    [(10, {0: 440}, 59), (100, {0: 90}, 59), (100, {0: 20}, 60), (1, {0: 400}, 60), (10, {0: 400, 30: 440}, 60)],
)  # fmt: skip
def test_start_up_in_the_mean_of_an_interval(tmp_path, gap, extra, steps):
    assert len(read(tmp_path, "Megatron", extra, gap=gap).steps) == steps
    assert len(read(tmp_path, "Megatron", extra, gap=gap, warmup=0).steps) == 60
