"""Outages that need several failures at once, and take more time than the precision allows."""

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


CHECKED = """units none  place w = 1, done, out, up = 3, down  measure x = throughput(step)
timed fail : up -> down ~ exp(mean = 30) servers inf
timed repair : down -> up ~ det(0.03) servers inf
timed step : w -> done ~ gamma(mean = 0.1, cv = 0.1)
timed heal : out -> w ~ det({outage})
immediate fine : done -> w
"""
LIFETIMES = """units none  place live = 1, out, up = 2, down  measure x = throughput(step)
timed fail : up -> down ~ {lifetime} servers inf
timed repair : down -> up ~ exp(mean = 4) servers inf
timed step : ?live -> ~ exp(mean = 0.1)
immediate trip : live, ?2*down -> out
timed heal : out -> live ~ det({{outage}})
"""
BRANCHES = """units none  place live = 1, out  measure x = throughput(step)
param p[i in 1..2] : number = [1e-5, 2e-5]  place up[i in 1..2] = 1  place c[i in 1..2]
place down[i in 1..2]
timed work[i in 1..2] : up[i] -> c[i] ~ exp(mean = 0.5 * i)
immediate keep[i in 1..2] : c[i] -> up[i] weight 1 - p[i]
immediate lose[i in 1..2] : c[i] -> down[i] weight p[i]
timed repair[i in 1..2] : down[i] -> up[i] ~ uniform(0.25 * i, 0.75 * i)
immediate trip : live, ?down[1], ?down[2] -> out
timed heal : out -> live ~ det({outage})
timed step : -> ~ exp(mean = 1) when #out == 0
"""
RING = """units none  place live = 1, out  measure x = throughput(step)
place up[i in 1..12] = 1  place down[i in 1..12]
timed fail[i in 1..12] : up[i] -> down[i] ~ exp(mean = 100)
timed repair[i in 1..12] : down[i] -> up[i] ~ det(0.05)
immediate trip : live -> out
    when any(#down[i] * #down[i mod 12 + 1] * #down[(i + 1) mod 12 + 1] > 0 for i in 1..12)
timed heal : out -> live ~ det({outage})
timed step : ?live -> ~ exp(mean = 0.1)
"""
ORDERED = """units none  place live = 1, out, check, a = 1, a1, a2, b = 1, b1
timed step : ?live -> ~ exp(mean = 1)  measure x = throughput(step)
timed fail_a : a -> a1 ~ exp(mean = 8400)
timed detect : a1 -> a2 ~ erlang(6, mean = 0.1)  timed repair_a : a2 -> a ~ erlang(2, mean = 4.5)
timed fail_b : b -> b1, check ~ erlang(4, mean = 43000)
timed repair_b : b1 -> b ~ erlang(6, mean = 0.8)
immediate pass : check ->  immediate trip : check, live -> out priority 2 when #a == 0 and #b == 0
timed heal : out -> live ~ det({outage})
"""
STALL = """units none  place out, ready = 1, stalled, buffer  measure x = throughput(step)
timed step : !out -> ~ lognormal(mean = 1, cv = 0.05)
timed stall : ready -> stalled ~ exp(mean = 1000)  timed resume : stalled -> ready ~ exp(mean = 10)
timed arrive : !out -> buffer ~ exp(mean = 10)
timed write : buffer, ?ready -> ~ uniform(0.005, 0.015) servers 1
immediate trip : 20*buffer -> out  timed heal : out -> ~ det({outage}) servers 1
"""
# An absence sees five failures with probability prod(k / (k + 50) for k in 2..6) = 1.6e-6.
CREW = """units none  place out, here = 1, away, up = 6, down  measure x = throughput(step)
timed step : !out -> ~ gamma(mean = 1, cv = 0.05)
timed leave : here -> away ~ exp(mean = 1e4)  timed come_back : away -> here ~ exp(mean = 20)
timed fail : up, !out -> down ~ exp(mean = 1000) servers inf
timed repair : down, ?here -> up ~ exp(mean = 1) servers 1
immediate trip : 5*down -> 5*up, out  timed heal : out -> ~ det({outage}) servers 1
"""
# Independent parts that are down for shares q[i] of the time are all down for a share prod(q), and
# enter that state at the rate prod(q) * sum(1 / repair time).
OUTAGES = {
    "guard at the end of a step": (
        CHECKED + "immediate trip : done -> out when #up == 0 priority 2",
        1e-8,
    ),
    "test arc": (CHECKED + "immediate trip : done, ?3*down -> out priority 2", 1e-8),
    "weight": (CHECKED + "immediate trip : done -> out weight if(#up == 0, 100, 0)", 1e-8),
    "wear-out": (LIFETIMES.format(lifetime="weibull(mean = 3e4, cv = 0.4)"), 9e-9),
    "failures in one order": (ORDERED, 1.3e-8),
    "overflow during a stall": (STALL, 2**-20 / 1010),
    "failures while the crew is away": (CREW, 1.7e-10),
    "unlikely branches": (BRANCHES, 6e-10),
    "neighbours in a ring": (RING, 9e-8),
}


@pytest.mark.parametrize("share", [0.1, 1e-6])
@pytest.mark.parametrize("name", OUTAGES)
def test_an_outage_prevents_convergence_only_if_it_matters(name: str, share: float) -> None:
    text, rate = OUTAGES[name]
    model = spn.parse(text.format(outage=share / rate))
    result = spn.simulate(model, seed=1, n_jobs=1, max_firings=6e6)
    assert result.converged == (share < 1e-3), result.notes
    assert result.converged or any("but the effect lasts" in note for note in result.notes)


def test_an_outage_that_seems_negligible_but_would_outlast_the_run_gets_a_note() -> None:
    text = LIFETIMES.format(lifetime="exp(mean = 3e7)").format(outage=1e7)
    result = spn.simulate(spn.parse(text), seed=1, n_jobs=1)
    assert result.converged
    (note,) = (note for note in result.notes if "too rarely to matter" in note)
    assert "once in 1e+14 s" in note  # The rate is 2 * 4 / 3e7^2.


def test_maintenance_windows_can_overlap_if_their_lengths_are_random() -> None:
    text = LIFETIMES.format(lifetime="det(3e4)").format(outage=1e7)
    result = spn.simulate(spn.parse(text), seed=1, n_jobs=1, max_firings=2e6)
    assert any("trip fires only" in note for note in result.notes), result.notes


def test_noisy_pilots_do_not_hide_a_hang_during_a_failure_of_the_watchdog() -> None:
    """A step hangs with probability 1e-5, and its watchdog is down for 1 s in 600."""
    waits = 62, 55, 38, 27, 29, 21, 18, 15, 3, 9, 0
    steps = 41703, 46347, 57807, 65407, 63799, 68968, 71125, 73105, 81276, 77183, 83252
    distances = (math.log(0.5 ** (k / 2) / 1e-5) for k in range(len(waits)))
    assert _extrapolate(zip(distances, waits, steps, strict=True), 3) > 1e-5 / 600 / 10
