"""``spn trace`` shows the steps that a prediction uses."""

import pytest

import spn
from spn.sgd.reading.sources import read_records
from spn.sgd.reading.summary import summarise
from tests.datasets import DATA, THIRD_PARTY, needs_third_party

SUFFIXES = {".json", ".gz", ".pb", ".csv", ".log", ".out", ".txt", ".et", ".sqlite", ".tgz"}


def list_files(*folders):
    files = [path for folder in folders for path in sorted(folder.rglob("*"))]
    return [path for path in files if path.suffix in SUFFIXES and path.is_file()]


def check_agreement(path):
    """Return whether the file can be predicted, after comparing both readings of it."""
    try:
        job = spn.read_profile(path)
    except spn.SpnError:
        return False
    data, recording = summarise(read_records([path], {}), {}, None, None)
    phases = {phase["name"]: phase["mean"] for phase in data["steps"]["phases"]}
    # A prediction copies the steps of a pipeline's only traced stage, and keeps one rank of each
    # tensor-parallel group.
    if job.layout.pipeline == job.layout.tensor == 1:
        assert data["steps"]["count"] == len(job.steps), path
    # It also averages over whole cycles of a periodic exchange.
    assert phases["step"] == pytest.approx(
        job.recording.profiled_time or job.step_time, rel=0.01
    ), path
    if recording.facts:
        assert recording.step_time == job.recording.step_time, path
    if "compute" in phases:
        parts = sum(phases.get(name, 0) for name in ("compute", "update", "wait", "exposed"))
        assert parts == pytest.approx(phases["step"], rel=1e-4), path
    return True


@pytest.mark.heavy
def test_own_traces_and_logs():
    files = list_files(DATA / "traces", DATA / "field", DATA.parents[1] / "examples")
    assert sum(map(check_agreement, files)) > 100


@pytest.mark.heavy
@needs_third_party
def test_public_traces_and_logs():
    folders = [
        THIRD_PARTY / "traces" / name
        for name in ("kineto", "logs", "horovod", "nsight", "chakra", "tf1", "tf2")
    ]
    assert sum(map(check_agreement, list_files(*folders))) > 5


def test_step_of_a_log_contains_its_optimizer():
    """The timers are 300 ms forward, 650 ms backward and 50 ms for the optimizer."""
    records = read_records([DATA / "field/log-phase-timers/train.log"], {})
    phases = summarise(records, {}, None, None)[0]["steps"]["phases"]
    assert {p["name"]: p["mean"] for p in phases} == pytest.approx({"step": 1, "update": 0.05})
