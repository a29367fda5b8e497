"""Streams that are closed, outputs that cannot be written, and Ctrl-C."""

import functools
import json
import os
import signal
import subprocess
import sys
import time
from pathlib import Path
from typing import Any

import pytest

from spn.core.result import Estimate, Result
from tests.cli.conftest import MM1K, Run
from tests.marks import posix_only

SIMULATED = """
place a = 1
place b
timed go   : a -> b ~ uniform(0.5 s, 1.5 s)
timed back : b -> a ~ uniform(0.5 s, 1.5 s)
expect throughput(go) == 0.5/s within 5 %
"""


def shell(command: str, folder: Path) -> subprocess.CompletedProcess[str]:
    (folder / "mm1k.spn").write_text(MM1K)
    spn = f'"{sys.executable}" -m spn.cli'
    return subprocess.run(
        ["bash", "-c", command.replace("spn ", spn + " ", 1)],
        capture_output=True,
        text=True,
        cwd=folder,
        check=False,
    )


@pytest.mark.parametrize(
    ("command", "code"),
    [
        ("spn solve mm1k.spn --json <&- >&- 2>&-", 0),
        ("spn nosuch 2>&-", 2),
        pytest.param("spn draw mm1k.spn -o - --format dot >&-", 0, marks=pytest.mark.slow),
    ],
)
@pytest.mark.slow
def test_closed_streams_are_tolerated(command: str, code: int, tmp_path: Path) -> None:
    done = shell(command, tmp_path)
    assert done.returncode == code
    assert "internal error" not in done.stderr and "Traceback" not in done.stderr


@pytest.mark.slow
def test_output_survives_closed_stderr(tmp_path: Path) -> None:
    assert "rate" in shell("spn solve mm1k.spn 2>&-", tmp_path).stdout


@pytest.mark.parametrize("path", ["nosuch/x.json", ".", "mm1k.spn/x.json"])
def test_unwritable_output_fails_early(
    path: str, spn: Run, monkeypatch: pytest.MonkeyPatch
) -> None:
    def work(*_: object, **__: object) -> Result:
        raise AssertionError("it was begun")

    monkeypatch.setattr("spn.cli.simulate.simulate", work)
    done = spn("simulate", "mm1k.spn", "-o", path)
    assert done.code == 2
    assert "E0914" in done.err and "cannot write" in done.err


@pytest.mark.parametrize(
    "command",
    [
        "solve mm1k.spn -o mm1k.spn",
        "simulate mm1k.spn --checkpoint mm1k.spn",
        "export mm1k.spn --format spn -o ./mm1k.spn",
        "sensitivity mm1k.spn -o link.spn",
        "compare mm1k.spn --over rho=0.5,1 -o mm1k.spn",
        "compare mm1k.spn --over rho=0.5,1 -o a.svg -o mm1k.spn",
        "predict steps.csv -o steps.csv",
        "trace steps.csv -o steps.csv",
    ],
)
@posix_only
def test_inputs_are_never_overwritten(command: str, spn: Run) -> None:
    Path("steps.csv").write_text("duration_ms\n1\n2\n")
    Path("link.spn").symlink_to("mm1k.spn")
    before = Path("mm1k.spn").read_text(), Path("steps.csv").read_text()
    done = spn(*command.split())
    assert done.code == 2 and Path(command.rsplit(maxsplit=1)[-1]).name in done.err
    assert (Path("mm1k.spn").read_text(), Path("steps.csv").read_text()) == before


@posix_only
@pytest.mark.skipif(not Path("/dev/full").exists(), reason="needs a device that is always full")
def test_result_is_printed_before_it_is_written(spn: Run) -> None:
    Path("full.json").symlink_to("/dev/full")
    done = spn("solve", "mm1k.spn", "-o", "full.json")
    assert done.code == 2
    assert "rate" in done.out and "E0914" in done.err


def test_drawing_a_folder_is_an_error(spn: Run) -> None:
    assert "is a folder" in spn("draw", ".").err


# --- Ctrl-C ---------------------------------------------------------------------------------------


def test_interrupted_test_prints_partial_results(spn: Run, monkeypatch: pytest.MonkeyPatch) -> None:
    for name in ("one", "two"):
        Path(f"{name}.spn").write_text(SIMULATED)

    def cut_short(model: Any, **_: Any) -> Result:
        measures = {model.measures[0].name: Estimate(value=0.5, error=0.4)}
        return Result(
            method="simulate",
            reason="",
            measures=measures,
            converged=False,
            details={"interrupted": True},
        )

    monkeypatch.setattr("spn.solvers.simulation.simulate", cut_short)
    done = spn("test", "one.spn", "two.spn", "--method", "simulate", "--json")
    assert done.code == 130
    (record,) = json.loads(done.out)
    assert [e["outcome"] for e in record["expectations"]] == ["undecided"]
    assert "interrupted in file 1 of 2" in done.err


def test_a_test_interrupted_before_its_first_estimate(
    spn: Run, monkeypatch: pytest.MonkeyPatch
) -> None:
    Path("one.spn").write_text(
        SIMULATED
        + "place more = 2\ntimed other : more -> more ~ det(3 s) servers 2  when #a + #b == 1\n"
    )

    def at_once(*_: Any, **__: Any) -> Result:
        raise KeyboardInterrupt

    monkeypatch.setattr("spn.solvers.simulation.simulate", at_once)
    done = spn("test", "mm1k.spn", "one.spn")
    assert done.code == 130
    assert "mm1k.spn: 1 passed" in done.out


@pytest.mark.skipif(os.name != "posix", reason="sends a signal")
@pytest.mark.slow
def test_a_real_signal_prints_the_estimates(tmp_path: Path) -> None:
    """The command has far more time than it needs; how fast it ends is not judged. The signal is
    reset first, for a shell that runs the tests in the background may have it ignored.
    """
    (tmp_path / "cycle.spn").write_text(SIMULATED + "measure rate = throughput(go)\n")
    command = [
        sys.executable,
        "-m",
        "spn.cli",
        "simulate",
        "cycle.spn",
        "--precision",
        "1e-9",
        "--seed",
        "1",
        "--max-seconds",
        "600",
    ]
    reset = functools.partial(signal.signal, signal.SIGINT, signal.SIG_DFL)
    pipes: dict[str, Any] = {"stdout": subprocess.PIPE, "stderr": subprocess.PIPE, "text": True}
    with subprocess.Popen(command, cwd=tmp_path, preexec_fn=reset, **pipes) as running:  # noqa: PLW1509
        time.sleep(4)
        running.send_signal(signal.SIGINT)
        out, err = running.communicate(timeout=120)
    assert running.returncode == 130
    assert "rate" in out or "interrupted" in err
    assert "Traceback" not in err
