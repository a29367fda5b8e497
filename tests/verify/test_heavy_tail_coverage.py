"""Nominal 95 % intervals cover the mean delay of queues with heavy-tailed service times.

At least 180 of 200 intervals must contain the true value. At a coverage of 95 %, the false-alarm
probability is 1.2e-3 per case.

A plain average over a long recursion would itself be too low, so it cannot be the reference. The
references for two stations therefore start from the Pollaczek-Khinchine formula for each station.
Only the difference from their sum is simulated, in which the long waits cancel.
"""

import math
from functools import cache

import numpy as np
import pytest
from scipy import stats

import spn
from spn.core.arrays import Floats

SEEDS = 200
# The few runs that draw an extremely long delay end here, and their intervals count too.
MAX_FIRINGS = 5e7
LOAD = 0.5
SERVICES = {  # Each has the mean 1.
    "lognormal": ("lognormal(mean = 1, cv = 3)", stats.lognorm(math.log(10) ** 0.5, 0, 10**-0.5)),
    "pareto": ("pareto(alpha = 2.5, scale = 0.6)", stats.pareto(2.5, 0, 0.6)),
}
NETS = {
    "single": "place a  timed arrive : -> a ~ gap  timed leave : a -> ~ service",
    "tandem": """place a, b  timed arrive : -> a ~ gap
        timed first : a -> b ~ service  timed leave : b -> ~ service""",
    "fork-join": """place a, b, c, d  timed arrive : -> a, b ~ gap
        timed left : a -> c ~ service  timed right : b -> d ~ service  immediate leave : c, d ->""",
}


def compute_responses(arrivals: Floats, services: Floats) -> Floats:
    """Return the response times at one server, by the closed form of Lindley's recursion."""
    work = np.cumsum(services)
    return work + np.maximum.accumulate(arrivals - (work - services)) - arrivals


@cache
def compute_mean_delay(net: str, service: str) -> float:
    """Return the mean delay, with a standard error of at most 0.1 %."""
    distribution = SERVICES[service][1]
    single = 1 + LOAD * distribution.moment(2) / (2 * (1 - LOAD))
    if net == "single":
        return single
    rng = np.random.default_rng(1)
    jobs = 2_000_000
    differences = []
    for _ in range(40):
        arrivals = np.cumsum(rng.exponential(1 / LOAD, jobs))
        services = distribution.rvs((2, jobs), random_state=rng)
        first, second = (compute_responses(arrivals, x) for x in services)
        if net == "tandem":
            differences.append(np.mean(compute_responses(arrivals + first, services[1]) - second))
        else:  # max(x, y) = x + y - min(x, y)
            differences.append(-np.mean(np.minimum(first, second)))
    return 2 * single + float(np.mean(differences))


@pytest.mark.parametrize(
    ("net", "service", "precision"),
    [
        ("single", "lognormal", 0.1),
        ("single", "pareto", 0.05),
        ("tandem", "lognormal", 0.1),
        ("tandem", "pareto", 0.05),
        ("fork-join", "lognormal", 0.1),
        ("fork-join", "pareto", 0.1),
    ],
)
@pytest.mark.as_written
def test_coverage(net: str, service: str, precision: float) -> None:
    model = spn.parse(
        f"units none  dist gap = exp(rate = {LOAD})  dist service = {SERVICES[service][0]}  "
        f"{NETS[net]}  measure delay = E(time from arrive to leave)"
    )
    expected = compute_mean_delay(net, service)
    options = {"precision": precision, "n_jobs": 1, "max_seconds": 900, "max_firings": MAX_FIRINGS}
    results = [spn.simulate(model, seed=seed, **options) for seed in range(SEEDS)]
    covered = sum(abs(r["delay"] - expected) <= r.measures["delay"].error for r in results)
    converged = sum(r.converged for r in results)
    print(f"{covered} of {SEEDS} intervals contain {expected:.4f}, and {converged} runs converged")
    assert covered >= 0.9 * SEEDS
    assert converged >= 0.75 * SEEDS  # Giving up would be an easy way to cover.
