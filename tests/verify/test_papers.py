"""The accuracy that docs/papers.md reports. Monte Carlo noise is below 0.3 % in each mean."""

import runpy
from pathlib import Path

import numpy as np

from tests.validation.recordings import branch_series

STUDY = runpy.run_path(str(Path(__file__).parents[2] / "examples/papers/reproduce.py"))
# This job's queue holds only 1.6 MB. Unless that is stated, the worst error is 27 %.
SHALLOW_QUEUE = "mobilenetv2-1ps-30mbit"


def test_real_architectures():
    jobs = [STUDY["predict_job"](*key, runs) for key, runs in STUDY["read_runs"]().items()]
    points = [point for job in jobs for point in job if point["workers"] > 1]
    errors, baseline = (
        abs(STUDY["list_errors"](points, method))
        for method in ("fine model", "mean value analysis")
    )
    assert errors.mean() < min(0.07, baseline.mean())
    assert errors[[p["job"] != SHALLOW_QUEUE for p in points]].max() < 0.2
    assert np.mean([p["low"] <= np.mean(p["runs"]) <= p["high"] for p in points]) >= 0.8


def test_a_shallow_queue_that_is_stated():
    runs = STUDY["read_runs"]()[SHALLOW_QUEUE, "async-ps"]
    points = STUDY["predict_job"](SHALLOW_QUEUE, "async-ps", runs, params={"buffer": "1.6 MB"})
    assert abs(STUDY["list_errors"](points, "fine model")).max() < 0.2


def test_branched_job():
    orders = "slow", "wide"
    scores = [branch_series(a, b).score(workers=[2, 3]) for a in orders for b in orders]
    assert np.abs([score.error for score in scores]).mean() < 0.1
