"""Time limits, tested with a clock that only the tests advance."""

import math
import subprocess
import sys
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import numpy as np
import pytest

from spn.cli.main import main
from spn.core import budget
from spn.core.errors import AnalysisError
from spn.experiments.sweep import sweep
from spn.io.loading import parse
from spn.solvers import CTMCSolver, solve
from spn.solvers.auto import selection
from spn.solvers.product_form.convolution import Convolution

MODEL = """param n : count = 1 place a = n, b
timed t : a -> b ~ exp(mean = 1 s) servers 1 timed u : b -> a ~ exp(mean = 1 s) servers 1
measure steps = throughput(t) property p : reversible
"""


class Stall:
    """Stands in for a computation that uses all the time that it is given."""

    def __init__(self) -> None:
        self.granted: list[float] = []

    def __call__(self, *args: Any, **kwargs: Any) -> None:
        self.granted.append(budget.remaining())
        budget.check()


@pytest.fixture
def stall(monkeypatch: pytest.MonkeyPatch) -> Stall:
    stall = Stall()
    monkeypatch.setattr(budget, "time", SimpleNamespace(monotonic=lambda: sum(stall.granted)))
    return stall


@pytest.fixture
def path(tmp_path: Path) -> Path:
    (tmp_path / "m.spn").write_text(MODEL)
    return tmp_path / "m.spn"


@pytest.mark.parametrize("elapsed", [0, 0.49])
@pytest.mark.parametrize(("hours", "method"), [(1, "ctmc"), (10_000, "simulate")])
def test_work_and_not_the_clock_decides_the_method(
    stall: Stall, elapsed: float, hours: int, method: str
) -> None:
    model = parse(f"""place a = 5000, b
        timed t : a -> b ~ exp(mean = 1000 h) servers 1
        timed u : 4000*b -> 4000*a ~ exp(mean = 10 s) servers 1
        measure moved = E(#b) at {hours} h""")
    with budget.limit(0.5):
        stall.granted.append(elapsed)
        outcome = selection.solve_exactly(model)
    assert getattr(outcome, "method", "simulate") == method


def test_points_share_the_limit(stall: Stall, monkeypatch: pytest.MonkeyPatch) -> None:
    compute = CTMCSolver._compute
    monkeypatch.setattr(
        CTMCSolver, "_compute", lambda *a, **k: compute(*a, **k) if stall.granted else stall()
    )
    table = sweep(parse(MODEL + "sweep n in 1..4"), method="ctmc", n_jobs=1, max_seconds=100)
    assert stall.granted == pytest.approx([25], rel=0.1)
    assert table.converged  # The point that ran out of time got the remainder.


@pytest.mark.parametrize("seconds", [-1, math.nan, "1", True])
def test_invalid_limit(seconds: Any) -> None:
    with pytest.raises(AnalysisError, match="max_seconds must be"):
        solve(parse(MODEL), max_seconds=seconds)


def test_measures_are_printed_first(
    monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str], path: Path
) -> None:
    printed = []

    def record(*_: object, is_brief: bool) -> dict[str, Any]:
        printed.append(capsys.readouterr().out)
        return {}

    monkeypatch.setattr("spn.solvers.verification.verdicts.property_results", record)
    assert main(["solve", str(path), "--method", "ctmc", "--max-seconds", "1000"]) == 0
    assert "steps" in printed[0]


@pytest.mark.heavy
def test_a_stuck_command_shows_progress_and_is_ended() -> None:
    script = """
import sys, threading
from spn.cli import terminal
terminal.LOG_INTERVAL = 0
terminal.GRACE = 0
terminal.status.set("busy")
with terminal.supervise(0.6):
    threading.Event().wait()
"""
    done = subprocess.run(
        [sys.executable, "-c", script], capture_output=True, text=True, timeout=120, check=False
    )
    assert done.returncode == 3 and "busy" in done.stderr and "E0697" in done.stderr


def test_product_form_checks_the_limit_within_a_convolution() -> None:
    terms = np.ones(10)
    with pytest.raises(budget.TimeLimitError), budget.limit(0):
        Convolution([9], np.ones(1), []).convolve(terms, terms)
