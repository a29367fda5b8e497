"""How often an answer is wrong if its limit lies within 1 % of the true value at one point.

At most 5 % of the answers may be wrong. The bound on their number is binomial, with a false-alarm
probability below 1e-3. A limit on firings keeps the runs short, and leaves more points undecided.
"""

import math

import numpy as np
import pytest
from scipy.stats import binom

import spn
from tests.experiments.queues import mean_response, single_server

SEEDS = 200
LOADS = [0.3, 0.5, 0.7]
# The response time of an M/M/1 queue is exponential with the rate 1 - load.
CASES = {
    "mean": (single_server, "response <= {} s", mean_response),
    "quantile": (
        lambda: single_server("exp(mean = 1 s)"),
        "quantile(0.9, time from arrive to serve) <= {} s",
        lambda load: math.log(10) / (1 - load),
    ),
    "probability": (
        lambda: single_server("exp(mean = 1 s)"),
        "P(time from arrive to serve > 2 s) <= {}",
        lambda load: math.exp(-2 * (1 - load)),
    ),
}


@pytest.mark.parametrize("case", CASES)
def test_few_answers_are_wrong_near_the_limit(case):
    build, condition, exact = CASES[case]
    model = build()
    n_wrong = 0
    n_single = 0
    for seed, offset in enumerate(np.linspace(-0.01, 0.01, SEEDS)):
        limit = exact(0.5) * (1 + offset)
        table = spn.compare(
            model,
            {"load": LOADS},
            "simulate",
            require=condition.format(limit),
            seed=seed,
            max_firings=5e6,
            n_jobs=1,
        )
        answer = [point["load"] for point in table.details["answer"]]
        n_wrong += max(load for load in LOADS if exact(load) <= limit) not in answer
        n_single += len(answer) == 1
    assert n_wrong <= binom.isf(1e-3, SEEDS, 0.05)
    assert (
        n_single > 0.1 * SEEDS
    )  # An answer that always named both candidates would never be wrong.
