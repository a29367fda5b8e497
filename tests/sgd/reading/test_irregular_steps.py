"""Jobs whose passes or steps compute different gradients, as with LayerDrop or several heads."""

import json
from itertools import groupby
from pathlib import Path

import numpy as np
import pytest

import spn
from tests.oracles.maxima import resampled_maximum
from tests.tolerances import CALIBRATION_GUARD

BLOCK, HEAD, OTHER_HEAD = [3_000_000, 1_000_000], [30_000], [10_000]  # elements of 4 bytes
MODEL = 6 * BLOCK + HEAD


def write_trace(path: Path, steps: list[list[list[int]]]) -> list[float]:
    """Write a CPU trace with 1 ms forward and 2 ms backward per tensor; return the step times."""
    events, now, durations = [], 0.0, []

    def add(name: str, duration: float, category: str = "cpu_op", **args: object) -> float:
        event = {"ph": "X", "cat": category, "name": name, "pid": 1, "tid": 1, "args": args}
        events.append(event | {"ts": now, "dur": duration})
        return now + duration

    for number, passes in enumerate(steps):
        start = now
        for tensors in passes:
            for _ in tensors:
                now = add("aten::linear", 1000)
            for elements in reversed(tensors):
                now = add("autograd::engine::evaluate_function: MmBackward0", 1990)
                shape = {"Input Dims": [[elements]], "Input type": ["float"]}
                now = add("torch::autograd::AccumulateGrad", 10, **shape)
        add("Optimizer.step#SGD.step", 1000, "user_annotation")
        end, now = add("aten::add_", 1000), start
        now = add(f"ProfilerStep#{number}", end - start, "user_annotation")
        durations.append((end - start) * 1e-6)
    path.write_text(json.dumps({"schemaVersion": 1, "traceEvents": events}))
    return durations


@pytest.mark.parametrize(
    ("steps", "passes", "tensors"),
    [
        ([[MODEL, 6 * BLOCK + OTHER_HEAD]] * 4, 2, MODEL + OTHER_HEAD),
        ([[MODEL, 5 * BLOCK + HEAD, 4 * BLOCK + HEAD]] * 4, 3, MODEL),
        ([[MODEL, 5 * BLOCK + HEAD] * 2] * 4, 4, MODEL),
        ([[MODEL], [6 * BLOCK + OTHER_HEAD]] * 3, 1, MODEL + OTHER_HEAD),
    ],
)
def test_each_tensor_counts_once(tmp_path, steps, passes, tensors):
    write_trace(tmp_path / "trace.json", steps)
    profile = spn.read_profile(tmp_path / "trace.json")
    assert profile.settings["accumulation"] == passes
    assert profile.size == 4 * sum(tensors)
    assert any("different gradients" in warning for warning in profile.warnings)


@pytest.mark.parametrize(
    "parts",
    [[MODEL, 6 * BLOCK + OTHER_HEAD], [HEAD, 6 * BLOCK]],
    ids=["actor and critic", "detached activation"],
)
def test_two_calls_of_backward_in_one_pass(tmp_path, parts):
    path = tmp_path / "trace.json"
    write_trace(path, [parts] * 4)
    trace = json.loads(path.read_text())
    # Leave a single operator before each call.
    trace["traceEvents"] = [
        next(events) for _, events in groupby(trace["traceEvents"], lambda event: event["name"])
    ]
    path.write_text(json.dumps(trace))
    job = spn.read_profile(path)
    assert (job.settings["accumulation"], job.size) == (1, 4 * sum(map(sum, parts)))


def test_accumulation_is_the_mean_number_of_passes(tmp_path):
    write_trace(tmp_path / "trace.json", [[MODEL] * n for n in (3, 5, 3, 4, 5, 3, 5)])
    profile = spn.read_profile(tmp_path / "trace.json", warmup=0)
    assert profile.settings["accumulation"] == 4
    assert any("3 to 5 passes" in warning for warning in profile.warnings)


@pytest.mark.parametrize("varies", ["layers", "passes"])
def test_barrier_waits_for_steps_with_more_work(tmp_path, varies):
    counts = np.random.default_rng(1).binomial(4, 0.5, 100) + 2
    steps = [[n * BLOCK + HEAD] if varies == "layers" else n * [BLOCK + HEAD] for n in counts]
    slowest = resampled_maximum(write_trace(tmp_path / "trace.json", steps), 8)
    prediction = spn.predict(
        tmp_path / "trace.json", workers=8, bandwidth="100 TB/s", warmup=0, seed=1, explain=False
    )
    assert 8 / prediction["steps"][0] == pytest.approx(slowest, rel=CALIBRATION_GUARD)


@pytest.mark.parametrize("detail", ["fine", "coarse"])
def test_every_bucket_pays_the_latency(tmp_path, detail):
    """Each of 100 buckets takes 14 hops of 1 ms, so the link is busy from the first gradient on."""
    write_trace(tmp_path / "trace.json", [[[1_000_000] * 100]] * 4)
    params = {"bucket": "1 MB", "delay": "1 ms"}
    prediction = spn.predict(
        tmp_path / "trace.json",
        workers=8,
        bandwidth="100 TB/s",
        params=params,
        detail=detail,
        seed=1,
        explain=False,
    )
    # The net merges the tensors into fewer layers. That delays the first transfer by at most one
    # layer of the backward pass, which takes 0.2 s in all.
    layers = next(a.value for a in prediction.assumptions if a.name == "layers")
    exact = 0.102 + 100 * 0.014 + 0.001
    assert exact <= prediction["step_time"][0] <= exact + 0.2 / layers


@pytest.mark.parametrize("labels", [(0, 1, 2, 3), (1, 2, 3, 4), (101, 102, 201, 202)])
def test_workers_need_not_be_numbered_from_zero(tmp_path, labels):
    """A ring of four sends 1.5 times the 100 MB in 30 ms."""
    phases = [("forward", 0, 30, 0), ("backward", 30, 60, 0), ("all_reduce", 90, 30, 10**8)]
    rows = [
        f"{rank},{step},{name},{120 * step + start},{duration},{size}"
        for step in range(30)
        for rank in labels
        for name, start, duration, size in phases
    ]
    path = tmp_path / "steps.csv"
    path.write_text("\n".join(["rank,step,op,start_ms,duration_ms,bytes", *rows]))
    assert spn.read_profile(path).link.bandwidth == pytest.approx(5e9)
