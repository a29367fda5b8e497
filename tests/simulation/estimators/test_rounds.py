"""Large marked graphs need fewer rounds if they regenerate at a barrier, and more if they are rings.

The seeds are fixed. A comparison has a false-alarm probability of at most 0.001.
"""

import numpy as np
import pytest

import spn
from spn.structural.marked_graph import count_steps_across, regenerates_at
from tests.lang.test_folding import unfold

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
    result = spn.simulate(
        unfold(spn.parse(FORK_JOIN + extra)), seed=1, precision=0.1, n_jobs=1, engine="compiled"
    )
    estimate = result.measures["answer"]
    assert result.converged and result.details["batches"] == batches
    assert abs(estimate.value - ROUND_TIME) < 2 * estimate.half_width


RING = """units none  param n : count = {n}  place left[i in 1..n] = 1, right[i in 1..n] = 1, own[i in 1..n] = 1
    timed step[i in 1..n] : left[i], right[i], own[i]
        -> own[i], left[i mod n + 1], right[(i + n - 2) mod n + 1] ~ gamma(mean = 1, cv = 0.3)
    measure x = sum(throughput(step[i]) for i in 1..n) / n"""


@pytest.mark.parametrize("n", [4, 64])
def test_steps_across_a_ring(n: int) -> None:
    assert count_steps_across(spn.parse(RING.format(n=n)).net) == n


@pytest.mark.heavy
def test_large_ring_slows_down_long_after_its_start() -> None:
    """The reference is the max-plus recursion of the ring, whose error is about 3e-4."""
    n, warm_up, steps = 256, 5_000, 20_000
    rng, ends, progress = np.random.default_rng(0), np.zeros(n), []
    for length in (warm_up, steps):
        for _ in range(length):
            ends = np.max([ends, np.roll(ends, 1), np.roll(ends, -1)], axis=0)
            ends += rng.gamma(1 / 0.09, 0.09, n)
        progress.append(ends.mean())
    model = spn.parse(RING.format(n=n))
    for seed in (2,):
        result = spn.simulate(model, seed=seed, confidence=0.999)
        assert result.converged
        assert abs(result["x"] - steps / np.ptp(progress)) < result.measures["x"].half_width


def test_batches_follow_a_wave_of_jobs() -> None:
    """The false-alarm probability is below 1e-3."""
    model = spn.parse("""units none  place a = 500, b  measure steps = throughput(t)
        timed t : a -> b ~ lognormal(mean = 1, cv = 0.001) servers inf
        timed u : b -> a ~ det(0.25) servers inf""")
    result = spn.simulate(model, seed=1, precision=0.001, max_firings=3e6)
    assert result.converged
    assert abs(result["steps"] - 400) < 2 * result.measures["steps"].error
