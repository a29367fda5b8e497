"""Accuracy of spn.predict on our recordings. Monte Carlo noise is below 0.2 % in each mean.

The bounds are regression guards on the errors under "Accuracy on our recordings" in
docs/validation.md.
"""

import numpy as np
import pytest

from tests.validation.recordings import (
    DATA_PARALLEL,
    PARAMETER_SERVER,
    SHARDED,
    cluster_series,
    count_rankings,
)


@pytest.mark.heavy
@pytest.mark.parametrize("name", DATA_PARALLEL)
def test_data_parallel_jobs(name):
    scores = np.concatenate([s.score(workers=[6], n_jobs=1) for s in DATA_PARALLEL[name]])
    assert np.abs(scores["error"]).mean() < 0.04
    assert (
        np.mean((scores["low"] < scores["measured"]) & (scores["measured"] < scores["high"])) >= 0.8
    )
    correct, pairs = count_rankings(scores)
    assert correct == pairs > 5  # One size saves time; docs/validation.md ranks all 36 pairs.


@pytest.mark.heavy
def test_sharded_jobs_and_pipelines():
    (group,) = SHARDED.values()
    assert np.abs([s.score(workers=[6], n_jobs=1).error for s in group]).mean() < 0.1


@pytest.mark.slow
def test_socket_server():
    group = PARAMETER_SERVER["socket server, 200 Mbit/s"]
    errors = np.abs(np.concatenate([s.score(n_jobs=1).error for s in group]))
    assert errors.mean() < 0.04 and errors.max() < 0.15


@pytest.mark.slow
def test_two_workers_of_a_small_tensorflow_model():
    """This run lies between taking turns and lockstep, which one worker cannot tell apart."""
    (score,) = PARAMETER_SERVER["TensorFlow server"][0].score(n_jobs=1)
    assert score.low < score.measured < score.high and abs(score.error) < 0.25


@pytest.mark.heavy
def test_pytorch_server():
    """The synchronous job repeats best; docs/validation.md gives the larger errors of the others."""
    # The error with 4 workers is 4.8 %, which the default sampling error could take over the limit.
    score = cluster_series("sync-ps").score(
        workers=[2, 4], n_jobs=1, precision=0.002, params={"exact": "all"}
    )
    assert np.abs(score.error).max() < 0.05
