"""The recording, models and parameter file that 0.7.0 (commit 511cd2c2) wrote open whole."""

import csv
import json
import shutil
from pathlib import Path

import numpy as np
import pytest

from spn.recorder import FORMAT
from spn.sgd.reading.recording import read_recording
from tests.cli.conftest import Run

STORED = Path(__file__).parents[1] / "data/stored"


def test_a_recording_keeps_its_trace_steps_and_facts(spn: Run) -> None:
    steps = json.loads(spn("trace", STORED / "recording", "--json").out)["steps"]
    assert steps["count"] == 2 and len(steps["left_out"]) == 1  # The first is a warm-up.
    recording = read_recording(STORED / "recording/rank0.pt.trace.json.gz")
    with open(STORED / "recording/rank0.steps.csv") as table:
        times = [float(row["duration_s"]) for row in csv.DictReader(table)]
    assert np.isin(recording.times, times).all() and len(recording.times) > 0.9 * len(times)
    assert recording.sizes["trainable_bytes"] == 4 * (64 * 32 + 32)
    assert recording.samples == 8


@pytest.mark.parametrize("command", ["trace", "predict"])
def test_a_newer_recording_is_refused(command: str, spn: Run) -> None:
    shutil.copytree(STORED / "recording", "run")
    Path("run/rank0.recording.json").write_text(json.dumps({"format": FORMAT + 1}))
    done = spn(command, "run")
    assert done.code == 2 and "newer" in done.err and "upgrade spn" in done.err


def test_a_predicted_model_with_a_parameter_file(spn: Run) -> None:
    done = spn("solve", STORED / "job.spn", "--params", STORED / "four.spn", "--json")
    # the value that 0.7.0 computed
    assert json.loads(done.out)["measures"]["steps"]["value"] == pytest.approx(10351.19, rel=1e-4)


def test_an_exported_queue(spn: Run) -> None:
    """M/M/1/3 at a load of 1/2, whose states have the probabilities 8, 4, 2 and 1 in 15."""
    measures = json.loads(spn("solve", STORED / "queue.pnml", "--json").out)["measures"]
    assert measures["E(#queue)"]["value"] == pytest.approx(11 / 15)
