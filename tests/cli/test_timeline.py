"""``spn simulate --timeline``: what is said, what is refused."""

from __future__ import annotations

import json
from pathlib import Path

import pytest

from tests.cli.conftest import Run

MODEL = """
component worker(step : dist) {
  place idle = 1, half
  timed forward  : idle -> half ~ step.forward
  timed backward : half -> idle ~ step.backward
}
dist step = joint(forward = [1 ms, 3 ms], backward = [2 ms, 6 ms])
use worker w[i in 1..2](step)
measure rate = throughput(w[1].backward) + throughput(w[2].backward)
"""


def test_a_run_is_written_and_read_back(spn: Run) -> None:
    Path("m.spn").write_text(MODEL)
    done = spn("simulate", "m.spn", "--timeline", "run.json.gz", "--horizon", "1 s", "--seed", "1")
    assert (
        done.code == 0
        and "run.json.gz: " in done.out
        and "up to 1 s (the horizon), seed 1" in done.out
    )
    found = json.loads(spn("trace", "run.json.gz", "--json").out)
    assert (
        found["problems"] == []
        and found["steps"]["count"] > 100
        and sorted(found["nodes"]) == ["steps", "w[1]", "w[2]"]
    )


def test_trace_reads_what_is_there_and_writes_what_is_not(spn: Run) -> None:
    Path("m.spn").write_text(MODEL)
    done = spn("simulate", "m.spn", "--trace", "new.json", "--max-firings", "100", "--seed", "1")
    # ended by the limit
    assert (
        done.code == 3
        and "no new.json to take parameters from: the run is written to it" in done.err
    )
    written = Path("new.json").read_text()
    assert json.loads(written)["otherData"]["seed"] == 1
    again = spn("simulate", "m.spn", "--trace", "new.json", "--horizon", "2 s", "--seed", "2")
    assert (
        again.code == 3
        and "error[E0705]" in again.err
        and "--timeline new.json writes it anew" in again.err
    )
    assert Path("new.json").read_text() == written
    assert (
        spn("simulate", "m.spn", "--timeline", "new.json", "--horizon", "2 s", "--seed", "2").code
        == 0
    )


def test_sgd_trace_writes_the_same(spn: Run) -> None:
    Path("m.spn").write_text(MODEL)
    assert (
        spn("sgd", "trace", "m.spn", "-o", "one.json", "--horizon", "1 s", "--seed", "7").code == 0
    )
    assert (
        spn("simulate", "m.spn", "--timeline", "two.json", "--horizon", "1 s", "--seed", "7").code
        == 0
    )
    assert Path("one.json").read_bytes() == Path("two.json").read_bytes()


@pytest.mark.parametrize(
    ("more", "code"),
    [
        (["--timeline", "m.spn", "--horizon", "1 s"], "E0914"),
        (["--timeline", "x.json"], "E0705"),
        (["--timeline", "x.json", "--horizon", "1 s", "--precision", "1%"], "E0705"),
        (["--timeline", "x.json", "--horizon", "1 s", "--step", "nothing"], "E0705"),
        (["--timeline", "x.json", "--horizon", "10000 h"], "E0705"),
        (["--timeline", "none/x.json", "--horizon", "1 s"], "E0914"),
        (["--step", "rate"], "E0705"),
        (["--path", "x.csv", "--step", "rate", "--horizon", "1 s"], "E0705"),
        (["--trace", "none.json"], "E0901"),
    ],
)
def test_what_is_refused(spn: Run, more: list[str], code: str) -> None:
    Path("m.spn").write_text(MODEL)
    done = spn("simulate", "m.spn", *more)
    assert done.code in (2, 3) and f"error[{code}]" in done.err
    assert not Path("x.json").exists()
