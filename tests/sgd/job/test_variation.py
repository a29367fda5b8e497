"""Predictions for 32 workers agree with the maxima of the process that generated the trace.

A prediction simulates until its 95 % interval is within 1 %, a standard error of 0.5 %. Tolerances are
four standard errors, for a false-alarm probability of 1e-4 each. Most traces have exactly the intended
share of slow steps, and thus add no sampling error.
"""

import json
from collections.abc import Callable
from pathlib import Path

import numpy as np
import pytest

import spn
from spn.core.arrays import Floats
from tests.sgd.inputs import export_job
from tests.sgd.synthetic import BANDWIDTH, write_job

WORKERS, STEPS = 32, 200
STANDARD_ERROR = 0.005
TOLERANCE = 4 * STANDARD_ERROR
QUICK = {"seed": 1, "explain": False, "n_jobs": 1}


def predict_step_time(path: Path, **options: str) -> float:
    params = {"size": 1, "exact": "all"}  # The intervals are not needed.
    prediction = spn.predict(path, workers=WORKERS, params=params, **QUICK, **options)
    return WORKERS / prediction.rows[0].measures["steps"].value


def write_trace(path: Path, times: Floats, operators: Floats | int = 1) -> Path:
    """Write backward passes of `times` seconds, shape (steps, passes), and short other operators."""
    events, now = [], 0.0

    def add(name: str, start: float, duration: float, category: str = "cpu_op") -> float:
        event = {"ph": "X", "cat": category, "name": name, "pid": 1, "tid": 1}
        shape = {"Input Dims": [[8]], "Input type": ["float"]}
        events.append(event | {"ts": start, "dur": duration, "args": shape})
        return start + duration

    for number, count in enumerate(np.broadcast_to(operators, len(times))):
        start = now
        for seconds in times[number]:
            for _ in range(count):
                now = add("aten::linear", now, 10)
            now = add("autograd::engine::evaluate_function: MmBackward0", now, round(seconds * 1e6))
            now = add("torch::autograd::AccumulateGrad", now, 10)
        now = add("Optimizer.step#SGD.step", now, 10, "user_annotation")
        add(f"ProfilerStep#{number}", start, now - start, "user_annotation")
    path.write_text(json.dumps({"schemaVersion": 1, "traceEvents": events}))
    return path


def write_table(folder: Path, times: Floats) -> Path:
    """Write seconds of shape (steps, ranks)."""
    rows = (f"{step},{rank},{x:.6f}" for (step, rank), x in np.ndenumerate(times))
    (path := folder / "t.csv").write_text("\n".join(["step,rank,compute_s", *rows, ""]))
    return path


def choose(share: float, *shape: int) -> Floats:
    """Return ones at exactly this share of random positions."""
    size = int(np.prod(shape))
    return np.random.default_rng(0).permutation(np.arange(size) < share * size).reshape(shape) * 1


@pytest.mark.parametrize("is_periodic", [False, True])
def test_additional_operators_are_shared_only_if_periodic(tmp_path: Path, is_periodic: bool):
    slow = np.arange(STEPS) % 47 % 10 == 5 if is_periodic else choose(0.1, STEPS)
    path = write_trace(tmp_path / "t.json", 1.0 + slow[:, None], 1 + slow)
    expected = 1 + slow.mean() if is_periodic else 2 - 0.9**WORKERS
    assert predict_step_time(path) == pytest.approx(expected, rel=TOLERANCE)


@pytest.mark.heavy
@pytest.mark.parametrize(("share", "detail"), [(0.2, "fine"), (1.0, "coarse")])
def test_one_long_pass_in_a_step(tmp_path: Path, share: float, detail: str):
    times = np.full((STEPS, 8), 0.125)
    times[:, 0] += choose(share, STEPS)
    path = write_trace(tmp_path / "t.json", times)
    expected = 2 - (1 - share) ** WORKERS
    assert predict_step_time(path, detail=detail) == pytest.approx(expected, rel=TOLERANCE)


@pytest.mark.heavy
@pytest.mark.parametrize(("ranks", "combine"), [(2, np.add), (4, np.multiply)])
def test_stalls_beside_shared_variation(tmp_path: Path, ranks: int, combine: Callable[..., Floats]):
    """The net separates what all ranks share from a remainder that each worker draws on its own.

    The reference does the same with the true parts. Added stalls are indeed independent. Multiplied
    stalls of one step are equally long, which the net does not model (docs/theory/prediction.md).
    """
    rng = np.random.default_rng(1)
    steps = 4000
    share = 0.05

    def generate(n_steps: int, n_ranks: int) -> tuple[Floats, Floats]:
        shared = rng.permutation(np.linspace(0.5, 1.5, n_steps))[:, None]
        work = rng.normal(1, 0.02, (n_steps, n_ranks)) + rng.binomial(1, share, (n_steps, n_ranks))
        return combine(shared, work), combine(shared, 1)

    path = write_table(tmp_path, generate(steps, ranks)[0])
    times, common = generate(50_000 * WORKERS, 1)
    expected = common.mean() + (times - common).reshape(-1, WORKERS).max(axis=1).mean()
    # The recorded share of stalls is binomial. The wait is about 1 - (1 - share)^WORKERS seconds.
    share_error = np.sqrt(share * (1 - share) / (steps * ranks))
    wait_error = WORKERS * (1 - share) ** (WORKERS - 1) * share_error
    tolerance = 4 * np.hypot(STANDARD_ERROR, wait_error / expected)
    assert predict_step_time(path) == pytest.approx(expected, rel=tolerance)


def test_given_bandwidth_does_not_hide_missing_ranks(tmp_path: Path):
    first, *_ = write_job(tmp_path, 4, late=60)
    assert "1 of 4 ranks" in str(spn.predict(first, workers=4, bandwidth=BANDWIDTH, **QUICK))


@pytest.mark.heavy
def test_two_generations_of_workers(tmp_path: Path):
    """Without communication, the throughputs of asynchronous workers add up."""
    times = np.random.default_rng(0).normal(1, 0.02, (50, 4)) * [1, 1, 3, 3]
    path = write_table(tmp_path, times)
    prediction = spn.predict(path, workers=8, mechanism="async-ps", params={"size": 1}, **QUICK)
    assert prediction["steps"][0] == pytest.approx(4 + 4 / 3, rel=TOLERANCE)


def test_phases_of_several_ranks_may_contain_waiting(tmp_path: Path):
    rows = (f"{i // 2},{i % 2},{100 + i % 7},{200 - i % 7}" for i in range(40))
    (path := tmp_path / "t.csv").write_text("\n".join(["step,rank,fwd_ms,bwd_ms", *rows, ""]))
    assert "wait for peers" in str(spn.read_profile(path).warnings)


def test_slow_worker_beside_shared_pauses(tmp_path: Path):
    times = np.random.default_rng(0).normal([1, 2, 1, 1], 0.001, (STEPS, 4))
    path = write_table(tmp_path, times + 6 * choose(0.1, STEPS, 1))
    assert predict_step_time(path) == pytest.approx(2.6, rel=TOLERANCE)


@pytest.mark.parametrize("per_node", [1, 4])
def test_stalls_of_whole_nodes_keep_their_recorded_cost(tmp_path: Path, per_node: int):
    stalls = choose(0.08, STEPS, 8 // per_node).repeat(per_node, axis=1)
    path = write_table(tmp_path, np.random.default_rng(0).normal(1 + 2 * stalls, 0.02))
    prediction = spn.predict(path, workers=8, params={"size": 1}, **QUICK)
    assert prediction["step_time"][0] == pytest.approx(
        1.02 + 2 * stalls.max(axis=1).mean(), rel=TOLERANCE
    )


def test_layered_step_with_two_narrow_modes():
    rare = 1 / 240
    step = (
        f"mix({1 - rare}: gamma(mean = 0.3 s, cv = 0.01), {rare}: gamma(mean = 2.3 s, cv = 0.01))"
    )
    model = spn.load("sgd/all_reduce.spn", workers=WORKERS, layers=2, size=2, step=step, update=0)
    result = spn.simulate(model, seed=1, n_jobs=1)
    assert WORKERS / result["steps"] == pytest.approx(
        2.3 - 2 * (1 - rare) ** WORKERS, rel=TOLERANCE
    )


def write_unreliable_rank(folder: Path) -> Path:
    """Write four ranks with steps of 1 s, one of which stalls for 3 s in a fifth of its steps."""
    times = np.random.default_rng(0).normal(1, 0.002, (STEPS, 4))
    times[:, 1] += 3 * choose(0.2, STEPS)
    return write_table(folder, times)


@pytest.mark.heavy
@pytest.mark.parametrize(
    ("mechanism", "expected"),
    [("all-reduce", 4 - 3 * 0.95**WORKERS), ("async-ps", 4 / (3 + 1 / 1.6))],
)
def test_one_unreliable_rank(tmp_path: Path, mechanism: str, expected: float):
    """At a barrier, the net pools the ranks' stalls, so each worker stalls in one step of 20.

    Eight workers that stall in one step of 5 would take 4 - 3 * 0.8^8 seconds, which is 2.3 % more.
    """
    path = write_unreliable_rank(tmp_path)
    assert predict_step_time(path, mechanism=mechanism) == pytest.approx(expected, rel=TOLERANCE)


@pytest.mark.heavy
@pytest.mark.parametrize("is_periodic", [False, True])
def test_shared_pauses_of_random_length(tmp_path: Path, is_periodic: bool):
    """The expected maximum of n exponential times is their mean times the nth harmonic number."""
    rng = np.random.default_rng(0)
    times = rng.normal(1, 0.002, (1000, 4))
    paused = np.arange(1000) % 10 == 5 if is_periodic else choose(0.1, 1000) > 0
    lengths = -3 * np.log((np.arange(400) + 0.5) / 400)
    times[paused] += rng.permutation(lengths).reshape(-1, 4)
    expected = 1 + 0.3 * sum(1 / k for k in range(1, WORKERS + 1))
    assert predict_step_time(write_table(tmp_path, times)) == pytest.approx(expected, rel=TOLERANCE)


def test_periodic_work_of_the_first_rank(tmp_path: Path):
    times = np.random.default_rng(0).normal(1, 0.002, (STEPS, 4))
    times[5::10, 0] += 3
    assert predict_step_time(write_table(tmp_path, times)) == pytest.approx(1.3, rel=TOLERANCE)


@pytest.mark.parametrize(("ranks", "usual"), [(1, 0.0), (4, 0.01)])
def test_periodic_slow_optimizer(tmp_path: Path, ranks: int, usual: float):
    """All workers refresh a preconditioner in the same step, so none waits for it."""
    times = np.random.default_rng(0).normal(0.1, 1e-4, (STEPS, ranks))
    rows = (f"{i},{k},{x:.6f},{usual + 0.5 * (i % 10 == 7)}" for (i, k), x in np.ndenumerate(times))
    (path := tmp_path / "t.csv").write_text("\n".join(["step,rank,compute_s,optimizer_s", *rows]))
    assert predict_step_time(path) == pytest.approx(0.15 + usual, rel=TOLERANCE)
    job = export_job(path, tmp_path, mechanism="intro/ring.spn", workers=8, params={"size": 1})
    result = spn.solve(spn.load(job))
    assert result["round"] == pytest.approx(0.15 + usual, rel=TOLERANCE)


def test_periodic_work_does_not_hide_behind_a_slow_rank(tmp_path: Path):
    times = np.random.default_rng(0).normal([1, 1.5, 1, 1], 0.002, (STEPS, 4))
    times[5::10, 0] += 4
    expected = 0.9 * 1.5 + 0.1 * 5
    assert predict_step_time(write_table(tmp_path, times)) == pytest.approx(expected, rel=TOLERANCE)


@pytest.mark.heavy
def test_slow_optimizer_of_one_rank(tmp_path: Path):
    times = np.random.default_rng(0).normal(1, 0.002, (40, WORKERS))
    rows = (f"{i},{k},{x:.6f},{0.1 + (k == 0)}" for (i, k), x in np.ndenumerate(times))
    (path := tmp_path / "t.csv").write_text("\n".join(["step,rank,compute_s,optimizer_s", *rows]))
    for mechanism in ("all-reduce", "local-sgd"):
        assert predict_step_time(path, mechanism=mechanism) == pytest.approx(2.1, rel=TOLERANCE)


def test_copies_of_an_unreliable_rank_are_reported(tmp_path: Path):
    """One such rank gives 1.6 s per step, and eight give 3.5 s."""
    path = write_unreliable_rank(tmp_path)
    assert "one in 4 workers" in str(
        spn.predict(path, workers=WORKERS, params={"size": 1}, **QUICK)
    )


@pytest.mark.parametrize("is_offset", [False, True])
def test_ranks_that_start_with_different_step_numbers(tmp_path: Path, is_offset: bool):
    """All ranks share their step times, so none waits. They lack rows, or count differently."""
    shared = np.random.default_rng(0).uniform(0.5, 1.5, STEPS)
    rows = (
        f"{i + k * is_offset},{k},{shared[i]:.6f}"
        for k in range(4)
        for i in range(0 if is_offset else k, STEPS)
    )
    (path := tmp_path / "t.csv").write_text("\n".join(["step,rank,compute_s", *rows]))
    assert predict_step_time(path) == pytest.approx(shared.mean(), rel=TOLERANCE)
    assert ("offset from" in str(spn.read_profile(path).warnings)) == is_offset


@pytest.mark.parametrize("workers", [1, 4])
def test_a_subset_of_unequal_ranks_is_reported(tmp_path: Path, workers: int):
    path = write_table(tmp_path, np.random.default_rng(0).normal([2, 1, 1, 1], 0.002, (40, 4)))
    notes = spn.predict(path, workers=workers, params={"size": 1}, **QUICK).warnings()
    assert any("their average" in note for note in notes) == (workers == 1)


@pytest.mark.parametrize("slowest", [0.2, 0.25])
def test_model_that_cannot_have_a_slow_rank(tmp_path: Path, slowest: float):
    path = write_table(tmp_path, np.tile([0.2, 0.2, 0.2, slowest], (50, 1)))
    prediction = spn.predict(
        path, mechanism="all-reduce,intro/ring.spn", workers=4, params={"size": 1}, seed=1, n_jobs=1
    )
    assert prediction["step_time"][0] == pytest.approx(slowest, rel=0.01)
    warning = "intro/ring.spn has no parameter for a rank that is 18% slower"
    assert (warning in str(prediction.notes)) == (slowest > 0.2)
    assert "ring.spn" not in str(prediction.changes)


def test_model_that_lacks_measured_parameters(tmp_path: Path):
    (model := tmp_path / "own.spn").write_text(
        """param workers : count = 2  dist step = det(1 s)  place idle = workers
        timed run : idle -> idle ~ step servers inf  measure steps = throughput(run)"""
    )
    notes = str(spn.predict(write_job(tmp_path, 2), mechanism=model, workers=2, **QUICK).notes)
    assert "for the measured update or the measured size or the measured bandwidth" in notes
