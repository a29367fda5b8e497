"""Large marked graphs that regenerate at a barrier need fewer rounds."""

import pytest

import spn
from spn.structural.marked_graph import regenerates_at

FORK_JOIN = """units none
    param n : count = 1100
    immediate begin : done[*] -> busy[*]
    for i in 1..n {
      place busy[i], done[i] = 1
      timed work[i] : busy[i] -> done[i] ~ exp(rate = 1)  servers 1
    }
    measure answer = 1 / throughput(begin)
"""
ROUND_TIME = sum(1 / k for k in range(1, 1101))  # the mean maximum of exponentials
EXTRA = "place a, b = {}  join begin : b -> a  timed extra : a -> b ~ {}  servers 1"
LOOP = """place a, b = 1, c, d = 1  join begin : b -> a  timed t : a, d -> b, c ~ det(1)
    timed u : c -> d ~ det(1)"""


@pytest.mark.parametrize(
    ("extra", "expected"),
    [
        ("", True),
        (EXTRA.format(1, "det(1)"), True),
        (EXTRA.format(2, "det(1)"), False),  # may lag by a round
        (LOOP, False),  # u may still be running at the barrier
        ("place a  join begin : -> a", False),  # not a marked graph
    ],
)
def test_regeneration_at_a_barrier(extra, expected):
    assert regenerates_at(spn.parse(FORK_JOIN + extra, n=3).net, "begin") is expected


@pytest.mark.parametrize(
    ("extra", "batches"),
    [
        ("", 16),
        (EXTRA.format(1, "uniform(0, 0.001)"), 64),  # 16 rounds would draw it too rarely
    ],
)
def test_independent_rounds_are_not_grouped(extra, batches):
    """An error of two half-widths has a false-alarm probability of 2e-4."""
    result = spn.simulate(spn.parse(FORK_JOIN + extra), seed=1, precision=0.1, n_jobs=1)
    estimate = result.measures["answer"]
    assert result.converged and result.details["batches"] == batches
    assert abs(estimate.value - ROUND_TIME) < 2 * estimate.half_width
