"""A PyTorch profile taken here and now reads as the program measured itself: the script of
examples/, two processes over gloo.

It takes an interpreter that has torch: this one, or the one that the environment variable
SPN_TORCH_PYTHON names.
"""

import importlib.util
import json
import os
import re
import subprocess
import sys
from pathlib import Path

import numpy as np
import pytest

import spn
from spn.traces import Kind, read, read_rows, steps

SCRIPT = Path(__file__).resolve().parents[2] / "examples" / "profile_training.py"
STEPS = 12


def interpreter() -> str:
    """One that has torch; the test is skipped where there is none."""
    if importlib.util.find_spec("torch") is not None:
        return sys.executable
    named = os.environ.get("SPN_TORCH_PYTHON")
    if not named:
        pytest.skip("torch is not installed, and SPN_TORCH_PYTHON names no interpreter that has it")
    return named


def test_a_profile_reads_as_the_program_measured_itself(tmp_path: Path) -> None:
    out, own = tmp_path / "profile.json.gz", tmp_path / "truth.json"
    command = [interpreter(), str(SCRIPT), str(out), "--steps", str(STEPS), "--truth", str(own)]
    subprocess.run(command, check=True, capture_output=True, timeout=300)
    truth, trace = json.loads(own.read_text()), read(out)
    assert trace.problems == ()
    assert trace.origin.format == "Kineto"
    step_table = steps(trace)
    left_out = sum(p.count for p in step_table.problems)  # a slow first step counts as a warm-up
    assert len(step_table) + left_out == STEPS == len(truth["step_ns"])
    first = int(trace.mark_number.min())
    measured = np.array(truth["step_ns"])[step_table.number - first]
    # The profiler's marks and the program's clock are read a few calls apart: a small part of a
    # step, whatever the machine does.
    # A regression guard, since the profiler and the loop read their clocks at different points.
    assert np.median(np.abs(step_table.step - measured) / measured) < 0.05
    assert (step_table.bytes == truth["gradient_bytes"]).all()
    assert set(np.unique(trace.rank).tolist()) <= {0, -1}
    for name in ("forward", "backward"):
        assert trace.named(name).sum() == STEPS
        assert (trace.kind[trace.named(name)] == Kind.COMPUTE).all()
    assert (step_table.exposed <= step_table.communication).all() and (
        step_table.compute + step_table.exposed <= step_table.step
    ).all()
    table = read_rows(out)
    assert (table["forward"] + table["backward"] <= step_table.step).all()


def test_missing_torch_is_reported(tmp_path: Path) -> None:
    (tmp_path / "torch.py").write_text("raise ImportError('No module named torch')")
    environment = {**os.environ, "PYTHONPATH": str(tmp_path)}
    done = subprocess.run(
        [sys.executable, str(SCRIPT), "x.json"],
        capture_output=True,
        text=True,
        env=environment,
        check=False,
    )
    assert (
        done.returncode == 1
        and "pip install torch" in done.stderr
        and "Traceback" not in done.stderr
    )


def test_the_documented_recipe(tmp_path: Path) -> None:
    (recipe,) = re.findall(
        r"```py\n(.*?)```", (SCRIPT.parents[1] / "docs/how-to/traces.md").read_text(), re.S
    )
    job = """import torch
model, loader = torch.nn.Linear(500, 200), torch.randn(30, 64, 500)
optimizer = torch.optim.Adam(model.parameters())
def train_step(batch):
    optimizer.zero_grad(); model(batch).sum().backward(); optimizer.step()
"""
    subprocess.run([interpreter(), "-c", job + recipe], cwd=tmp_path, check=True, timeout=300)
    prediction = spn.predict(tmp_path / "traces", workers=2, explain=False)
    assert prediction.job.size == 4 * 501 * 200
