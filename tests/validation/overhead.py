"""Errors of the one-worker step time: python -m tests.validation.overhead PYTHON_WITH_TORCH.

Each round lies between two unrecorded runs and is compared with their mean, which cancels drift.
"""

import json
import subprocess
import sys
import tempfile
from pathlib import Path

import numpy as np

SPN = (sys.executable, "-m", "spn")
ROUNDS = 5


def run(*command):
    return subprocess.run(command, capture_output=True, text=True, check=True).stdout


def predict(folder):
    result = json.loads(run(*SPN, "predict", folder, "--workers", "1", "--seed", "1", "--json"))
    is_warned = any("--step-time" in warning for warning in result["warnings"])
    return result["rows"][0]["step_time"], is_warned


def format_errors(ratios):
    errors = 100 * (ratios - 1)
    return f"{np.median(errors):+.0f} % ({errors.min():+.0f} to {errors.max():+.0f})"


def measure(python, model, folder):
    job = (python, Path(__file__).with_name("overhead_job.py"), model)
    plain = [float(run(*job))]
    for i in range(ROUNDS):
        run(*job, f"{folder}/stock{i}")
        run(*SPN, "record", "-o", f"{folder}/record{i}", "--", *job)
        plain.append(float(run(*job)))
    truth = np.add(plain[1:], plain[:-1]) / 2
    stock, warned = np.transpose([predict(f"{folder}/stock{i}") for i in range(ROUNDS)])
    recorded = [predict(f"{folder}/record{i}")[0] for i in range(ROUNDS)]
    ratios = (stock / truth, recorded / truth, np.divide(plain[1:], plain[:-1]))
    cells = (model, f"{np.median(plain) * 1e3:.1f} ms", *map(format_errors, ratios))
    print(f"| {' | '.join(cells)} | {warned.sum():.0f} of {ROUNDS} |", flush=True)


if __name__ == "__main__":
    for name in ("transformer", "convolutional", "recurrent"):
        with tempfile.TemporaryDirectory() as scratch:
            measure(sys.argv[1], name, scratch)
