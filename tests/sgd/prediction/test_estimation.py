"""The estimators behind a prediction: measured runs and variation between steps."""

from pathlib import Path

import numpy as np
import pytest

import spn
from spn.sgd.job.variation import expected_wait, sample_steps
from spn.sgd.mechanism import find_mechanism
from spn.sgd.prediction.request.measured import read_runs
from tests.sgd.inputs import read_values

ROOT = Path(__file__).parents[3]


@pytest.mark.parametrize(
    "text",
    [
        "",
        "workers\n2",
        "workers,value\n2,-1",
        "workers,value\nx,1",
        "mechanism,workers,value\nunheard,2,1",
    ],
)
def test_invalid_runs(tmp_path, text):
    (tmp_path / "runs.csv").write_text(text)
    with pytest.raises(spn.SpnError, match="E0842"):
        read_runs(tmp_path / "runs.csv", [find_mechanism("all-reduce")], [])


@pytest.mark.parametrize("family", ["normal", "exponential", "uniform"])
def test_ten_steps_give_the_wait_for_the_slowest_of_64(family):
    """Plain resampling gives 0.65, 0.52 and 0.84 of the wait. The standard error is below 0.03."""
    draw = getattr(np.random.default_rng(1), family)
    population = draw(size=(5000, 64))
    tables = [sample_steps(10 + draw(size=(10, 1))) for _ in range(400)]
    wait = np.mean([expected_wait(table[:, 0], 64) for table in tables])
    # A regression guard on a known bias. Ten steps do not show the shape of the tail, and the
    # ratios are 1.07, 0.82 and 1.43.
    assert 0.7 < wait / (population.max(axis=1).mean() - population.mean()) < 1.5


def test_coarse_model_has_the_inputs_of_the_fine_one():
    trace = spn.read_profile(ROOT / "examples/training_trace.json.gz")
    parameters = read_values(trace)
    assert parameters["size"] == 4 * 1_323_018  # the weights of the recorded network
    inputs = {
        a.name: a.value for a in spn.predict(trace, workers=1, explain=False, n_jobs=1).assumptions
    }
    for name in ("compute", "update", "size", "bandwidth"):
        assert parameters[name] == pytest.approx(inputs[name], rel=0.01)
