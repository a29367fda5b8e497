"""The recorder against real PyTorch, in the interpreter SPN_TORCH_PYTHON or else in this one."""

import json
import os
import re
import shutil
import subprocess
import sys
from pathlib import Path

import pytest

import spn
from spn import recorder

PYTHON = os.environ.get("SPN_TORCH_PYTHON", sys.executable)
SCRIPT = Path(__file__).with_name("training_job.py")
TORCHRUN = ("-m", "torch.distributed.run", "--nproc-per-node=2")
TRAINABLE = 4 * (33 * 64 + 65)


def require(package):
    code = f"import importlib.util as u; assert u.find_spec('{package}')"
    if subprocess.run([PYTHON, "-c", code], capture_output=True, check=False).returncode:
        pytest.skip(f"needs {package}: set SPN_TORCH_PYTHON to an interpreter that has it")


@pytest.fixture(autouse=True)
def cluster(tmp_path, monkeypatch):
    require("torch")
    monkeypatch.chdir(tmp_path)
    monkeypatch.delenv("PYTHONPATH", raising=False)
    monkeypatch.setenv("OMP_NUM_THREADS", "1")
    shutil.copy(recorder.__file__, tmp_path)


def run(*command):
    return subprocess.run(
        command, capture_output=True, text=True, timeout=200, start_new_session=True, check=False
    )


def record(features, code=0, launcher=()):
    """Record the job, and check that it has exactly the losses of an unrecorded run."""
    command = [PYTHON, *launcher, SCRIPT, *features.split()]
    (losses,) = re.findall(r"losses \[\d.*", run(*command).stdout)
    done = run(PYTHON, "recorder.py", "-o", "run", "--", *command)
    assert done.returncode == code, done.stderr
    assert losses in done.stdout
    return done


def check_recording(steps=10, workers=1):
    facts = json.loads(Path("run/rank0.recording.json").read_text())
    assert facts["trainable_bytes"] == TRAINABLE
    assert facts["frozen_bytes"] == 4 * 17 * 32
    assert facts["optimizer_bytes"] == 2 * TRAINABLE + 4 * 4  # two moments, and four counters
    assert facts["batch_size"] == 8
    assert len(os.listdir("run")) == 3 * workers
    parameters = spn.calibrate("run", warmup=0).parameters
    assert parameters["accumulation"] == 2
    assert parameters["size"] == TRAINABLE
    assert len(spn.read_trace("run").mark_number) == steps * workers


@pytest.mark.parametrize("features", ["workers optimizers", "no-loader", "compile"])
def test_loop(features):
    assert "10 profiled and 39 unprofiled" in record(features).stderr
    check_recording()


def test_torchrun():
    record("ddp", launcher=TORCHRUN)
    check_recording(workers=2)


@pytest.mark.parametrize(
    ("package", "features", "workers"),
    [("transformers", "trainer", 1), ("lightning", "lightning ddp workers", 2)],
)
def test_framework(package, features, workers):
    require(package)
    record(features)
    check_recording(workers=workers)


@pytest.mark.parametrize(("features", "steps"), [("early-profiler", 10), ("late-profiler", 5)])
def test_script_keeps_its_profiler(features, steps):
    record(features)
    check_recording(steps)
    assert len(spn.read_trace("own.json").mark_number) == 3


@pytest.mark.parametrize(("features", "code"), [("exit", 7), ("interrupt", 130)])
def test_end_while_profiling(features, code):
    record(features, code)
    check_recording(steps=5)


def test_end_before_profiling():
    assert "no trace was written" in record("short").stderr
    assert spn.calibrate("run").parameters["size"] == TRAINABLE


def test_failure_does_not_stop_training():
    assert "training continues" in record("lose-folder").stderr
