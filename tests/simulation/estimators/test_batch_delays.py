"""Delays of tokens that arrive or are served in batches, against closed forms.

A simulated value may miss by twice its half-width, a false-alarm probability of 1e-4 per value.
"""

import math

import pytest

import spn

ARRIVE = "timed arrive : -> q ~ exp(rate = 1)"
# M/M/1 with bulk service has an exponential delay of rate (1 - r) / r, where r + r^2 = 1.
BULK_RATE = (math.sqrt(5) - 1) / 2
# Each net has its mean delay and the probability of a delay of at most 1.
CASES = {
    "a shuttle takes everyone": (f"{ARRIVE}  timed leave : flush q -> ~ det(4)", 2, 1 / 4),
    "up to two are served": (
        f"{ARRIVE}  timed leave : min(#q, 2)*q -> ~ exp(rate = 1) servers 1",
        1 / BULK_RATE,
        1 - math.exp(-BULK_RATE),
    ),
    "crowds wait for the residual time of a shuttle": (
        "timed arrive : -> 300*q ~ exp(rate = 1)  timed leave : flush q -> ~ uniform(0, 2)",
        2 / 3,
        3 / 4,
    ),
    "pairs leave at once": (f"{ARRIVE}  immediate leave : 2*q ->", 1 / 2, 1 - math.exp(-1) / 2),
    "groups meet infinitely many servers": (
        "timed arrive : -> 3*q ~ exp(rate = 1)  timed leave : q -> ~ uniform(0, 4) servers inf",
        2,
        1 / 4,
    ),
    "groups of one and three alternate": (
        """place odd  timed arrive : flush odd -> (1 - #odd)*odd, (1 + 2 * #odd)*q ~ uniform(4, 5)
        timed leave : q -> ~ uniform(0.6, 1) servers 1""",
        0.8 * (1 + 1 + 2 + 3) / 4,
        1 / 2,
    ),
    "a shuttle and then a walk": (
        f"""{ARRIVE}  place walking  timed ride : flush q -> #q*walking ~ det(2)
        timed leave : walking -> ~ uniform(0, 1) servers inf""",
        3 / 2,
        1 / 4,
    ),
}


@pytest.mark.heavy
@pytest.mark.parametrize("name", CASES)
def test_delay_of_each_token(name: str) -> None:
    net, mean, probability = CASES[name]
    model = spn.parse(f"""units none  place q order fifo  {net}
        measure mean = E(time from arrive to leave)
        measure soon = P(time from arrive to leave <= 1)""")
    result = spn.solve(model, seed=1, precision=0.02)
    assert result.converged
    for measure, value in {"mean": mean, "soon": probability}.items():
        error = result.measures[measure].error or 0.0
        assert result[measure] == pytest.approx(value, rel=1e-6, abs=2 * error)


def test_exact_delay_of_a_token_that_waits_for_a_later_one() -> None:
    """Every other token waits for its partner, and the rest of the way takes no time."""
    model = spn.parse(f"""units none  place q, paired  {ARRIVE}
        immediate pair : 2*q -> 2*paired  immediate leave : paired ->
        measure soon = P(time from arrive to leave <= 1)""")
    assert spn.solve(model, "ctmc")["soon"] == pytest.approx(1 - math.exp(-1) / 2)
