"""Outages that need several failures in one step, and take more time than the precision allows."""

from __future__ import annotations

import math

import pytest

import spn
from spn.simulation.estimators.convergence.masking import _extrapolate

COPIES = """units none  param p[i in 1..3] : number = [0.003, 0.002, 0.01]
place go[i in 1..3] = 1  place sent[i in 1..3]  place n, bad
timed send[i in 1..3] : go[i] -> sent[i] ~ uniform(0.9, 1.1)
immediate keep[i in 1..3] : sent[i] -> n weight 1 - p[i]
immediate lose[i in 1..3] : sent[i] -> n, bad weight p[i]
measure x = throughput(step)
"""
REPLICA = """place go{0} = 1, a{0}, hung{0}
immediate run{0} : go{0} -> a{0} weight 1 - {1}  immediate hang{0} : go{0} -> hung{0} weight {1}
timed work{0} : a{0} -> d ~ exp(mean = {2})  timed wake{0} : hung{0} -> d ~ exp(mean = 3600)
"""
HEDGED = f"""units none  place d  measure x = throughput(step)
{REPLICA.format(0, 0.01, 0.01)} {REPLICA.format(1, 0.005, 0.02)} {REPLICA.format(2, 0.02, 0.05)}
immediate step : d, flush a0, flush a1, flush a2, flush hung0, flush hung1, flush hung2
    -> go0, go1, go2 resets work0, work1, work2, wake0, wake1, wake2"""


@pytest.mark.parametrize(
    ("text", "cause"),
    [
        (
            COPIES
            + """immediate step : 3*n, flush bad -> go[*] when #bad < 3
            timed restore : 3*n, 3*bad -> go[*] ~ det(3e6)""",
            "restore is enabled only",
        ),
        (
            COPIES.replace("0.003, 0.002, 0.01", "0.01, 0.005, 0.002")
            + "timed step : 3*n, flush bad -> go[*] ~ det(0.001) scaled 1 + floor(#bad / 3) * 1e9",
            "#bad >= 3",
        ),
        (HEDGED, "wake"),
    ],
    ids=["transition", "scale", "exponential"],
)
def test_the_cause_is_reported(text: str, cause: str) -> None:
    result = spn.simulate(spn.parse(text), seed=1, n_jobs=1, max_firings=2e6)
    assert not result.converged
    assert any(cause in note for note in result.notes), result.notes


def test_noisy_pilots_do_not_hide_a_hang_during_a_failure_of_the_watchdog() -> None:
    """A step hangs with probability 1e-5, and its watchdog is down for 1 s in 600."""
    waits = 62, 55, 38, 27, 29, 21, 18, 15, 3, 9, 0
    steps = 41703, 46347, 57807, 65407, 63799, 68968, 71125, 73105, 81276, 77183, 83252
    distances = (math.log(0.5 ** (k / 2) / 1e-5) for k in range(len(waits)))
    assert _extrapolate(zip(distances, waits, steps, strict=True), 3) > 1e-5 / 600 / 10
