"""Fitting durations selected by name from a file."""

import gzip
from pathlib import Path

import numpy as np
import pytest

import spn
from spn.core import budget
from spn.core.errors import DataError
from spn.traces.fitting import fit_file
from tests.datasets import find_trace
from tests.traces.writing import event, mark, write

ROOT = Path(__file__).resolve().parents[3]
EXAMPLE = ROOT / "examples" / "training_trace.json.gz"


def training(folder: Path, steps: int = 40) -> Path:
    """Steps of a forward pass (gamma, mean 60 us), an exposed all-reduce (20 us) and an update (5
    us).
    """
    rng, at, events = np.random.default_rng(1), 0.0, []
    for i in range(steps):
        compute = float(rng.gamma(50, 1.2))
        events += [
            mark(i, at, compute + 25),
            event("aten::mm", at, compute),
            event("gloo:all_reduce", at + compute, 20, cat="user_annotation", bytes=4000),
            event("Optimizer.step#SGD.step", at + compute + 20, 5, cat="user_annotation"),
        ]
        at += compute + 25
    return write(folder, events)


def test_phases_of_the_steps(tmp_path: Path) -> None:
    path = training(tmp_path)
    compute, step, update = (fit_file(path, name) for name in ("compute", "step", "update"))
    assert compute.n == 40
    written = np.random.default_rng(1).gamma(50, 1.2, 40) * 1e-6
    # The trace is rounded to nanoseconds.
    assert compute.mean == pytest.approx(written.mean(), abs=1e-9)
    assert compute.source == "compute per step in trace.json"
    assert step.mean == pytest.approx(compute.mean + 25e-6, rel=1e-3)
    assert update.family == "det"  # all equal but for the rounding of the edges
    assert update.distribution.mean() == pytest.approx(5e-6, abs=2e-9)
    assert fit_file(path, "exposed").mean == pytest.approx(20e-6, rel=1e-3)
    assert fit_file(path, "local").mean == pytest.approx(compute.mean + 5e-6, rel=1e-3)
    assert fit_file(path) is fit_file(path, None, "auto")
    assert fit_file(path).source == "step in trace.json"


def test_an_operation_by_its_exact_name(tmp_path: Path) -> None:
    fit_result = fit_file(training(tmp_path), "gloo:all_reduce", "det")
    assert (fit_result.n, fit_result.distribution.mean()) == (40, pytest.approx(20e-6))
    assert fit_result.source == "gloo:all_reduce in trace.json"


def test_an_operation_comes_before_a_phase_of_its_name(tmp_path: Path) -> None:
    path = write(tmp_path, [event("compute", 10 * i, 7, cat="") for i in range(9)])
    assert fit_file(path, "compute").literal() == "det(7e-6 s)"
    assert fit_file(path).source == "compute in trace.json"


def test_unknown_operation_is_rejected(tmp_path: Path) -> None:
    path = training(tmp_path)
    with pytest.raises(
        DataError,
        match=r"no operation 'aten::m'(.|\n)*did you mean aten::mm \(40\)\?(.|\n"
        r")*Optimizer\.step#SGD\.step \(40\)",
    ) as error:
        fit_file(path, "aten::m")
    assert error.value.diagnostics[0].code == "E0804"
    bare = write(tmp_path, [event("a", 1, 2), event("b", 5, 2)], name="bare.json")
    with pytest.raises(DataError, match="no step marks") as error:
        fit_file(bare, "compute")
    assert error.value.diagnostics[0].code == "E0805"
    alone = write(
        tmp_path,
        [m for i in range(3) for m in (mark(i, 100 * i, 90), event("aten::mm", 100 * i, 50))],
        name="alone.json",
    )
    with pytest.raises(DataError, match=r"no step of .* holds any communication") as error:
        fit_file(alone, "communication")
    assert error.value.diagnostics[0].code == "E0804"


def test_an_empty_trace_is_an_error_here(tmp_path: Path) -> None:
    with pytest.raises(DataError, match="holds no durations") as error:
        fit_file(write(tmp_path, []))
    assert error.value.diagnostics[0].code == "E0803"


def test_csv_with_options(tmp_path: Path) -> None:
    path = tmp_path / "times.csv.gz"
    path.write_bytes(
        gzip.compress(
            ("op,wait,run\n" + "".join(f"f,{i},{2 + i % 2}\n" for i in range(1, 31))).encode()
        )
    )
    fit_result = fit_file(path, "f", "empirical", column="run", unit="ms")
    assert fit_result.distribution.mean() == pytest.approx(2.5e-3)
    with pytest.raises(DataError, match="holds the durations"):
        fit_file(path, "f")


def test_a_changed_file_is_read_again(tmp_path: Path) -> None:
    path = tmp_path / "t.csv"
    path.write_text("ms\n" + "5\n" * 9, encoding="utf-8")
    assert fit_file(path).literal() == "det(0.005 s)"
    path.write_text("ms\n" + "75\n" * 9, encoding="utf-8")
    assert fit_file(path).literal() == "det(0.075 s)"


def test_the_shipped_trace() -> None:
    """Two processes, 1,323,018 parameters of 4 bytes, an all-reduce in each step; the phases add up
    to less than the step.
    """
    from spn.traces import read, steps

    trace = read(EXAMPLE)
    step_table = steps(trace)
    assert trace.problems == ()
    assert len(step_table) >= 40
    assert set(step_table.bytes.tolist()) == {
        4 * ((256 + 1) * 1024 + (1024 + 1) * 1024 + (1024 + 1) * 10)
    }
    assert (step_table.compute + step_table.exposed + step_table.update <= step_table.step).all()
    assert step_table.compute.sum() > step_table.step.sum() / 2
    for name in ("compute", "update", "local", "step"):
        fitted = fit_file(EXAMPLE, name, "gamma")
        assert fitted.n == len(step_table)
        # The maximum-likelihood gamma distribution has the mean of its sample.
        assert fitted.distribution.mean() == pytest.approx(fitted.mean)
    assert EXAMPLE.stat().st_size < 300_000


def test_fit_recovers_injected_compute_times() -> None:
    """own_cluster: lognormal, mean 0.3 s, cv 0.15; 105 durations: 5 standard errors are 7 % of the
    mean and 35 % of the cv. tf1_ps: gamma of shape 16 (cv 0.25), means 0.01 and 0.02 s; 60
    durations: 5 standard errors are 16 % and 46 %.
    """
    for mechanism in ("async-ps", "sync-ps", "allreduce", "ssp"):
        fit_result = fit_file(
            find_trace(f"own_cluster/{mechanism}-n1.json"), "compute", "lognormal"
        )
        assert fit_result.distribution.mean() == pytest.approx(0.3, rel=0.07)
        assert fit_result.distribution.cv() == pytest.approx(0.15, rel=0.35)
    for layer in range(4):
        for operation, mean in ((f"fw{layer}", 0.01), (f"bw{layer}", 0.02)):
            fit_result = fit_file(
                find_trace("tf1_ps/n1_200mbit_truth.csv"), operation, "gamma", column="sampled_s"
            )
            assert fit_result.distribution.mean() == pytest.approx(mean, rel=0.16)
            assert fit_result.distribution.cv() == pytest.approx(0.25, rel=0.46)


@pytest.mark.parametrize("family", ["auto", "hyper_erlang", "triangular"])
def test_fit_stops_at_the_time_limit(family: str) -> None:
    durations = np.random.default_rng(0).lognormal(size=500)
    with pytest.raises(budget.TimeLimitError), budget.limit(0):
        spn.fit(durations, family=family)
