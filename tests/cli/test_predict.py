"""The outputs of the predict command."""

import json
import subprocess
import sys
from pathlib import Path

import pytest

from tests.sgd.synthetic import step_time, write_job


@pytest.mark.heavy
def test_json_and_files(spn):
    outputs = ["report.html", "plot.svg", "job.spn", "timeline.json"]
    done = spn(
        "predict", *write_job(Path(), 2), "--workers", "4", "--json", *(f"-o{o}" for o in outputs)
    )
    data = json.loads(done.out)
    (row,) = data["rows"]
    assert done.code == 0 and (row["mechanism"], row["workers"]) == ("all-reduce", 4)
    assert row["step_time"] == pytest.approx(step_time(4), rel=0.01)
    assert (
        row["low"] < row["value"] == pytest.approx(4 / row["step_time"])
        and row["value"] < row["high"]
    )
    assert data["replay"]["ok"] and data["assumptions"] and "exact" not in done.out
    assert Path("report.html").read_text().count("<svg") >= 4  # curve, two timelines, net
    assert spn("check", "job.spn").code == spn("trace", "timeline.json").code == 0


def test_a_timeline_never_replaces_a_trace(spn):
    (trace,) = write_job(Path())
    before = trace.read_bytes()
    assert spn("predict", trace, "-o", trace).code == 2
    assert trace.read_bytes() == before


@pytest.mark.heavy
def test_another_process_resumes_a_plan(tmp_path: Path) -> None:
    job = "-p compute=1s -p size=1GB -p batch=10 -p samples=100000 --bandwidth 100Gbps"
    checkpoint = tmp_path / "search.jsonl"
    command = f"plan --deadline 1h --workers 4 --mechanism ddp {job} --checkpoint {checkpoint}"
    saved = []
    for _ in range(2):
        subprocess.run([sys.executable, "-m", "spn", *command.split()], check=True)
        saved.append(checkpoint.read_text())
    assert saved[0] and saved[1] == saved[0]


def test_validate_belongs_only_to_predict(spn):
    job = ["-p", "compute=1s", "-p", "size=1MB", "--workers", "1", "--validate", "1=2s"]
    (run,) = json.loads(spn("predict", *job, "--json").out)["validation"]
    assert run["error"] == pytest.approx(1, abs=0.02) and not run["in_interval"]
    assert "No such option" in spn("plan", *job).err


def test_memory_is_shown_if_it_is_asked_for(spn):
    def shows_memory(*options):
        return "Memory per" in spn("predict", "-pcompute=1s", "--workers", "1", *options).out

    assert not shows_memory("-psize=1MB")
    assert shows_memory("-psize=1MB", "-pmemory=16GB")
    assert shows_memory("-psize=1MB", "--verbose")
    assert not shows_memory("-psize=10GB")  # A lower bound without a capacity says nothing.
