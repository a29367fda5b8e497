"""The accuracy that docs/papers.md reports. Monte Carlo noise is below 0.3 % in each mean."""

import runpy
from pathlib import Path

import numpy as np

from tests.validation.recordings import branch_series

STUDY = runpy.run_path(str(Path(__file__).parents[2] / "examples/papers/reproduce.py"))


def test_real_architectures():
    jobs = [STUDY["predict_job"](*key, runs) for key, runs in STUDY["read_runs"]().items()]
    points = [point for job in jobs for point in job if point["workers"] > 1]
    errors, baseline = (
        abs(STUDY["list_errors"](points, method))
        for method in ("fine model", "mean value analysis")
    )
    assert errors.mean() < min(0.07, baseline.mean()) and errors.max() < 0.2
    assert np.mean([p["low"] <= np.mean(p["runs"]) <= p["high"] for p in points]) >= 0.8


def test_branched_job():
    orders = "slow", "wide"
    scores = [branch_series(a, b).score(workers=[2, 3]) for a in orders for b in orders]
    assert np.abs([score.error for score in scores]).mean() < 0.1
