"""``spn trace`` on the command line."""

import csv
import json
from pathlib import Path
from typing import Any

import pytest

from tests.cli.conftest import Run


def _worker(path: str, rank: int) -> None:
    """Three steps of 100 us on a device: a kernel of 40 us, and a collective for which rank 0 waits
    10 us longer.
    """
    events: list[dict[str, Any]] = []
    for i in range(3):
        at, early = 100 * i, 10 * (1 - rank)
        launch = {"name": "cudaLaunchKernel", "cat": "cuda_runtime", "args": {"correlation": i}}
        events += [
            {"ph": "X", "cat": "user_annotation", "name": f"ProfilerStep#{i}", "ts": at, "dur": 100, "pid": 1, "tid": 1},
            {"ph": "X", "ts": at + 1, "dur": 1, "pid": 1, "tid": 1, **launch},
            {"ph": "X", "cat": "kernel", "name": "gemm", "ts": at + 5, "dur": 40, "pid": 0, "tid": 7, "args": {"correlation": i}},
            {"ph": "X", "cat": "kernel", "name": "ncclKernel_AllReduce", "ts": at + 60 - early, "dur": 20 + early, "pid": 0, "tid": 9,
             "args": {"correlation": i, "In msg nelems": 250, "dtype": "Float"}},
        ]  # fmt: skip
    Path(path).write_text(
        json.dumps({"schemaVersion": 1, "distributedInfo": {"rank": rank}, "traceEvents": events})
    )


@pytest.fixture
def ranks(spn: Run) -> tuple[str, str]:
    for rank in (0, 1):
        _worker(f"rank{rank}.json", rank)
    return "rank0.json", "rank1.json"


def test_trace_summary(spn: Run, ranks: tuple[str, str]) -> None:
    done = spn("trace", ranks[0], "--verbose")
    assert done.code == 0
    lines = done.out.splitlines()
    assert lines[0].startswith("rank0.json (Kineto format): 3 steps of ")
    assert "9 records of 3 operations from 12 entries, 279 us, 6 dependencies" in lines
    assert "1 rank: 0" in lines
    assert "Steps were detected by the profiler's step marks." in lines
    assert "Phases were timed on the device." in lines
    assert any(line.split()[:3] == ["compute", "40", "us"] for line in lines)
    assert "A step transfers 1,000 bytes." in lines
    assert "waiting time is unknown" in done.err


def test_waiting_is_separated_from_transfer(spn: Run, ranks: tuple[str, str]) -> None:
    data = json.loads(spn("trace", *ranks, "--json").out)
    assert data["ranks"] == [0, 1]
    assert data["steps"]["count"] == 6
    assert data["collectives"]["matched"] == 3
    assert data["collectives"]["service"] == pytest.approx(60e-6)
    assert data["collectives"]["wait"] == pytest.approx([30e-6, 0])
    text = " ".join(spn("trace", *ranks).out.split())
    assert "Rank 0 waited longest for the others: 30 us" in text


def test_records_as_a_table(spn: Run, ranks: tuple[str, str]) -> None:
    assert spn("trace", *ranks, "-o", "out.csv").code == 0
    with Path("out.csv").open(newline="") as file:
        rows = list(csv.DictReader(file))
    assert len(rows) == 18
    kernels = [r for r in rows if r["operation"] == "gemm"]
    assert {(r["rank"], r["step"], r["duration_ns"], r["bytes"], r["kind"]) for r in kernels} == {
        (str(rank), str(step), "40000", "", "compute") for rank in (0, 1) for step in range(3)
    }
    assert all(rows[int(r["depends_on"])]["operation"] == "cudaLaunchKernel" for r in kernels)
    assert {r["bytes"] for r in rows if r["collective"] == "all_reduce"} == {"1000"}
    parquet = pytest.importorskip("pyarrow.parquet")
    assert spn("trace", *ranks, "-o", "out.parquet").code == 0
    table = parquet.read_table("out.parquet").to_pylist()
    assert [str(r["start_ns"]) for r in table] == [r["start_ns"] for r in rows]
    assert table[0]["bytes"] is None


def test_strict_rejects_invalid_records(spn: Run, ranks: tuple[str, str]) -> None:
    text = Path(ranks[0]).read_text()
    Path("cut.json").write_text(text[:-40])
    assert spn("trace", ranks[0], "--strict").code == 0
    completed = spn("trace", "cut.json")
    assert (completed.code, "note: event cut off at the end of the file" in completed.err) == (
        0,
        True,
    )
    strict = spn("trace", "cut.json", "--strict")
    assert (strict.code, strict.out) == (2, "")
    assert "E0809" in strict.err


def test_missing_steps_are_explained(spn: Run) -> None:
    Path("t.csv").write_text("op,ms\na,1\nb,2\n")
    done = spn("trace", "t.csv")
    assert done.code == 0
    assert "no steps: t.csv has no start times" in done.out
    assert spn("trace", "t.csv", "--mark", "c").code == 2
    assert "there is no file u.csv" in spn("trace", "u.csv").err


@pytest.mark.parametrize("text", ['{"traceEv', '{"schemaVersion": 1, "traceEv'])
def test_truncated_trace_is_reported(spn: Run, text: str) -> None:
    Path("cut.json").write_text(text)
    done = spn("trace", "cut.json")
    assert done.code == 2 and "cut off" in done.err and "array" not in done.err


def test_log_pattern(spn: Run) -> None:
    Path("run.log").write_text("".join(f"round {k} lasted {100 + k}ms\n" for k in range(9)))
    done = spn(
        "fit", "run.log", "--pattern", "round {step} lasted {time}{unit}", "--family", "gamma"
    )
    assert done.code == 0 and "mean of 104 ms" in done.out


def test_matched_line_of_a_log_is_shown(spn: Run) -> None:
    Path("train.log").write_text("start\niter 1: loss 3, time 20ms\niter 2: loss 2, time 21ms\n")
    assert "'time' in line 2: iter 1: loss 3, time 20ms" in spn("trace", "train.log").out
