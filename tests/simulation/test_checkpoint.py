"""A run resumed from a checkpoint is bit-identical to an uninterrupted run."""

import signal
import subprocess
import sys
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any

import pytest

import spn
from spn.core.errors import DataError, SpnError
from spn.core.model import Model
from spn.core.outputs import replace_atomically
from spn.core.result import Result
from spn.simulation import checkpoint, record
from spn.simulation.progress import Progress
from spn.simulation.streams import Simulator


@pytest.fixture(autouse=True, scope="module")
def _kernels() -> None:
    """Loaded before all runs: one that begins in plain Python may differ from another in the last
    bits.
    """


@pytest.fixture
def files(monkeypatch: pytest.MonkeyPatch) -> list[bytes]:
    """Every file that a run writes; it writes at every opportunity."""
    written: list[bytes] = []
    monkeypatch.setattr(record, "EVERY", 0.0)
    monkeypatch.setattr(record, "MAX_SAVING_SHARE", 1e9)

    @contextmanager
    def replace(path: Path) -> Iterator[Path]:
        with replace_atomically(path) as draft:
            yield draft
        written.append(path.read_bytes())

    monkeypatch.setattr(checkpoint, "replace_atomically", replace)
    return written


def comparable_fields(result: Result) -> dict[str, Any]:
    """Return the result without its duration and the hint on resuming."""
    data = result.to_dict()
    del data["seconds"], data["diagnostics"]  # The diagnostics repeat the notes.
    data["notes"] = [n for n in data["notes"] if not n.startswith("repeat the command")]
    return data


def assert_resumes(
    run: Callable[[Path], Result], files: list[bytes], path: Path, alone: Result
) -> None:
    """From the files of several moments, the first and the last among them."""
    whole = run(path)
    assert comparable_fields(whole) == comparable_fields(alone)
    assert len(files) > 1
    for k in sorted(
        {
            0,
            1,
            len(files) // 3,
            len(files) // 2,
            2 * len(files) // 3,
            len(files) - 2,
            len(files) - 1,
        }
    ):
        path.write_bytes(files[k])
        assert comparable_fields(run(path)) == comparable_fields(alone), f"file {k} of {len(files)}"


CASES: dict[str, tuple[str, dict[str, Any]]] = {
    "batches": ("basics/mm1k.spn", {"precision": 0.1}),
    "clocks": ("basics/shared_link.spn", {"precision": 0.02}),
    "classes": ("basics/initial_choice.spn", {"precision": 0.02}),
    "replications": ("basics/mm1k.spn", {"horizon": 200.0, "precision": 0.1}),
    "fixed number": ("basics/md1k.spn", {"replications": 70}),
}

QUERIES = {
    "passages": "measure m = E(time until #b == 2)\nmeasure q = quantile(0.9, time until #b == 2)",
    "times": "measure m = E(#a) at 3 s\nmeasure t = throughput(go) over 1 s..5 s",
    "quantiles": "measure q = quantile(0.9, #b)",
    "several sorts": "measure l = E(#b)\nmeasure m = E(#a) at 3 s\nmeasure p = E(time until #b "
    "== 2)",
}

SMALL = """
place a = 3
place b
timed go   : a -> b ~ exp(rate = 1/s) servers inf
timed back : b -> a ~ det(1 s)  servers 1
"""

ENDS = """
place start = 1
place x
place y
place z
timed one   : start -> x ~ det(1 s)
timed two   : start -> y ~ uniform(0 s, 3 s)
timed x_out : x -> z ~ exp(rate = 1/s)
timed x_in  : z -> x ~ uniform(0 s, 1 s)
timed y_out : y -> y ~ exp(rate = 1/s)
measure share = E(#x + 2*#z)
measure rate  = throughput(y_out)
"""


IN_PYTHON = ("batches", "clocks", "replications")


@pytest.mark.parametrize(
    ("case", "engine"),
    [
        *((c, "auto") for c in CASES),
        *(pytest.param(c, "python", marks=pytest.mark.slow) for c in IN_PYTHON),
    ],
)
def test_every_run_type_resumes_identically(
    case: str, engine: Any, files: list[bytes], tmp_path: Path
) -> None:
    name, options = CASES[case]
    model = spn.load(name)
    limit: dict[str, Any] = {"max_firings": 15_000} if engine == "python" else {}

    def run(path: Path | None) -> Result:
        return spn.simulate(model, checkpoint=path, seed=5, engine=engine, **options, **limit)

    assert_resumes(run, files, tmp_path / "run.ckpt", run(None))


@pytest.mark.parametrize(
    "case", ["passages", "times", "quantiles", "several sorts", "classes of unknown chances"]
)
def test_every_measure_type_resumes_identically(
    case: str, files: list[bytes], tmp_path: Path
) -> None:
    model = spn.parse(ENDS if case not in QUERIES else SMALL + QUERIES[case])

    def run(path: Path | None) -> Result:
        return spn.simulate(model, checkpoint=path, seed=7, precision=0.1)

    assert_resumes(run, files, tmp_path / "run.ckpt", run(None))


def test_nothing_is_simulated_twice(tmp_path: Path) -> None:
    """A run that is done is not run again: no trajectory takes a step."""
    model, path = spn.load("basics/mm1k.spn"), tmp_path / "run.ckpt"
    options: dict[str, Any] = {
        "seed": 1,
        "precision": 0.1,
        "checkpoint": path,
    }
    first = spn.simulate(model, **options)
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(Simulator, "run", None)
        assert comparable_fields(spn.simulate(model, **options)) == comparable_fields(first)


def test_interrupted_and_resumed_to_the_target_precision(tmp_path: Path) -> None:
    model, path = spn.load("basics/mm1k.spn"), tmp_path / "run.ckpt"
    options: dict[str, Any] = {"precision": 0.005}
    seen: list[int] = []

    def interrupt(progress: Progress) -> None:
        seen.append(progress.firings)
        if len(seen) == 4:
            raise KeyboardInterrupt

    first = spn.simulate(model, seed=9, checkpoint=path, progress=interrupt, **options)
    assert first.details["interrupted"] and not first.converged
    assert any("repeat the command to resume" in n for n in first.warnings())
    again = spn.simulate(model, checkpoint=path, **options)  # the seed is in the file
    assert again.converged and comparable_fields(again) == comparable_fields(
        spn.simulate(model, seed=9, **options)
    )


def test_histograms(files: list[bytes], tmp_path: Path) -> None:
    """They resume too, with the seed in the file."""
    model, path = spn.parse(SMALL), tmp_path / "run.ckpt"
    first = spn.histogram(model, "#b", method="simulate", seed=3, precision=0.02, checkpoint=path)
    path.write_bytes(files[len(files) // 2])
    again = spn.histogram(model, "#b", method="simulate", precision=0.02, checkpoint=path)
    assert (
        again.details["bins"]
        == first.details["bins"]
        == spn.histogram(model, "#b", method="simulate", seed=3, precision=0.02).details["bins"]
    )


def test_limits_may_be_raised(tmp_path: Path) -> None:
    """What was done under a lower limit on firings is used, and the result is that of the higher
    limit.
    """
    model, path = spn.load("basics/mm1k.spn"), tmp_path / "run.ckpt"
    options: dict[str, Any] = {"precision": 0.005, "seed": 9}
    assert not spn.simulate(model, checkpoint=path, max_firings=200_000, **options).converged
    assert comparable_fields(spn.simulate(model, checkpoint=path, **options)) == comparable_fields(
        spn.simulate(model, **options)
    )


@pytest.mark.slow
def test_killed_at_any_moment(tmp_path: Path) -> None:
    """Processes killed by SIGKILL, repeatedly, until one gets to the end."""
    path = tmp_path / "run.ckpt"
    script = f"""
import spn
from spn.simulation import record
record.EVERY, record.SHARE = 0.0, 1e9
options = dict(seed=4, precision=0.001)
print(spn.simulate(spn.load("basics/mm1k.spn"), checkpoint={str(path)!r}, **options).to_dict()["measures"])
"""
    kills = 0
    for seconds in (*(0.3 + 0.3 * k for k in range(4)), None):
        process = subprocess.Popen(
            [sys.executable, "-c", script], stdout=subprocess.PIPE, text=True
        )
        if seconds is None:
            out, _ = process.communicate(timeout=120)
            break
        until = time.monotonic() + 30
        while not path.exists() and time.monotonic() < until:
            time.sleep(0.01)
        time.sleep(seconds)
        if process.poll() is None:
            process.send_signal(signal.SIGKILL)
            kills += 1
        process.communicate()
    alone = spn.simulate(spn.load("basics/mm1k.spn"), seed=4, precision=0.001)
    assert kills
    assert out.strip() == str(alone.to_dict()["measures"])


# --- files that are of no use ---------------------------------------------------------------------

MODEL = spn.parse(SMALL + "measure m = E(#a)")


@pytest.fixture
def saved_checkpoint(tmp_path: Path) -> Path:
    path = tmp_path / "run.ckpt"
    spn.simulate(MODEL, seed=1, precision=0.2, checkpoint=path)
    return path


def expect_error(model: Model, path: Path, **options: Any) -> str:
    before = path.read_bytes() if path.is_file() else b""
    with pytest.raises(SpnError) as e:
        spn.simulate(model, checkpoint=path, **options)
    assert not path.is_file() or path.read_bytes() == before
    assert isinstance(e.value, DataError)
    return f"{e.value.diagnostics[0].code}: {e.value.diagnostics[0].message}"


def test_checkpoint_of_another_run_is_rejected(saved_checkpoint: Path) -> None:
    requested: dict[str, Any] = {"seed": 1, "precision": 0.2}
    other = spn.parse(SMALL.replace("1/s", "2/s") + "measure m = E(#a)")
    assert "measures of text have changed" in expect_error(other, saved_checkpoint, **requested)
    assert "have changed" in expect_error(
        spn.parse(SMALL + "measure m = E(#b)"), saved_checkpoint, **requested
    )
    assert "E0720" in expect_error(
        MODEL, saved_checkpoint, **{**requested, "seed": 2}
    ) and "its seed is 1, not 2" in expect_error(
        MODEL, saved_checkpoint, **{**requested, "seed": 2}
    )
    assert "its precision is 0.2, not 0.1" in expect_error(
        MODEL, saved_checkpoint, **{**requested, "precision": 0.1}
    )
    assert "its horizon is None, not 5.0" in expect_error(
        MODEL, saved_checkpoint, **requested, horizon=5.0
    )
    assert spn.simulate(
        MODEL, checkpoint=saved_checkpoint, n_jobs=1, max_seconds=7, **requested
    ).converged


@pytest.mark.parametrize("at", [0, 10, 16, 18, 30, 85, 300, -1])
def test_damaged_checkpoint_is_rejected(at: int, saved_checkpoint: Path) -> None:
    content = bytearray(saved_checkpoint.read_bytes())
    content[at] ^= 1
    saved_checkpoint.write_bytes(content)
    assert "E0721" in expect_error(MODEL, saved_checkpoint, seed=1, precision=0.2)


@pytest.mark.parametrize("length", [0, 5, 40, 100, 1000])
def test_truncated_checkpoint_is_rejected(length: int, saved_checkpoint: Path) -> None:
    saved_checkpoint.write_bytes(saved_checkpoint.read_bytes()[:length])
    assert "E0721" in expect_error(MODEL, saved_checkpoint, seed=1, precision=0.2)


def test_unwritable_checkpoint_is_rejected(tmp_path: Path) -> None:
    assert "E0722" in expect_error(MODEL, tmp_path / "no such folder" / "run.ckpt", seed=1)
    assert "E0722" in expect_error(MODEL, tmp_path, seed=1)


def test_full_disk_does_not_abort_the_run(
    saved_checkpoint: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The run ends as it would have, the file stays as it was, and the result says so."""
    before = saved_checkpoint.read_bytes()

    def full(file: object) -> None:
        raise OSError(28, "No space left on device")

    monkeypatch.setattr("os.fsync", full)
    result = spn.simulate(MODEL, seed=1, precision=0.2, checkpoint=saved_checkpoint)
    assert result.converged and any(
        "could not be written (No space left on device)" in str(n) for n in result.notes
    )
    assert saved_checkpoint.read_bytes() == before


@pytest.mark.slow
def test_kinds_of_measure_keep_their_own_replications(tmp_path: Path) -> None:
    """A limit ends the long-run part before it has created all its sets of replications."""
    model = spn.parse("""place q capacity 20, up = 1, down
        timed arrive : -> q ~ exp(rate = 0.8/s)
        timed serve : q, ?up -> ~ exp(rate = 1/s) servers 1
        timed fail : up -> down ~ exp(mean = 1000 s)
        timed fix : down -> up ~ exp(mean = 100 s)
        measure available = P(#up == 1)
        measure queue = E(#q) over 0 s..1 h""")
    options: dict[str, Any] = {"seed": 1, "n_jobs": 1, "replications": 30}
    spn.simulate(model, checkpoint=tmp_path / "c", max_firings=6e5, **options)
    resumed = spn.simulate(model, checkpoint=tmp_path / "c", **options)
    assert resumed.measures == spn.simulate(model, **options).measures
