"""The max-plus recursion against the event simulator on many random marked graphs."""

import math

from scipy import stats

import spn
from tests.simulation.test_max_plus import RECURSION, make_marked_graph

NETS = 200


def test_intervals_of_the_differences_contain_zero() -> None:
    """False-alarm probability below 1e-4."""
    covering = 0
    for seed in range(NETS):
        model = make_marked_graph(seed)
        result = spn.simulate(model, seed=seed)
        events = spn.simulate(model, seed=seed, precision=0.004, engine="compiled", n_jobs=1)
        assert result.converged and result.details["method"] == RECURSION
        error = math.hypot(result.measures["steps"].error, events.measures["steps"].error)
        covering += abs(result["steps"] - events["steps"]) <= error
    assert covering >= stats.binom.ppf(1e-4, NETS, 0.95)
