"""Probabilities and quantiles of the delays of the jobs that finish before a horizon."""

import math

import numpy as np
import pytest

import spn

OVERLOADED = """
place queue
timed arrive : -> queue ~ exp(rate = 2/s)
timed serve  : queue -> ~ {}  servers 1
measure prompt = P(time from arrive to serve <= 2 s)
measure p90    = quantile(0.9, time from arrive to serve)
"""


def simulate_by_recursion(start, end, runs=50_000):
    """Return the delays of the jobs that leave in a window, by Lindley's recursion."""
    rng = np.random.default_rng(1)
    arrivals = rng.exponential(0.5, (60, runs)).cumsum(axis=0)
    departure = np.zeros(runs)
    delays = []
    for arrival in arrivals:
        departure = np.maximum(departure, arrival) + rng.exponential(1 / 1.5, runs)
        delays.append((departure - arrival)[(start < departure) & (departure <= end)])
    return np.concatenate(delays)


@pytest.mark.parametrize(("warmup", "horizon"), [(None, 3), (4, 10)])
def test_an_overloaded_queue(warmup, horizon):
    """Two half-widths give a false alarm in about 1 of 1,000 seeds."""
    model = spn.parse(OVERLOADED.format("exp(rate = 1.5/s)"))
    result = spn.solve(model, horizon=horizon, warmup=warmup, replications=1000, seed=1)
    delays = simulate_by_recursion(warmup or 0, horizon)
    for name, expected in ("prompt", np.mean(delays <= 2)), ("p90", np.quantile(delays, 0.9)):
        estimate = result.measures[name]
        assert abs(estimate.value - expected) < 2 * estimate.half_width < 0.2 * expected
    assert "only the jobs that finish" in str(result)


def test_the_share_of_unfinished_jobs_is_given():
    """Of the jobs that arrive within 10 s and take 2 s, those of the last 2 s are unfinished.

    The tolerance is five standard errors for 20,000 jobs.
    """
    model = spn.parse(OVERLOADED.format("det(2 s)").replace("servers 1", "servers inf"))
    result = spn.solve(model, horizon=10, replications=1000, seed=1)
    (note,) = (note for note in result.notes if note.kind == spn.NoteKind.UNFINISHED_JOBS)
    assert note.shares == pytest.approx([0.2], abs=0.015)


def test_a_mean_of_finished_jobs_is_not_described_as_one_per_arrival():
    text = """place queue order fifo
    timed arrive  : -> queue ~ exp(rate = 2/s)
    timed serve   : queue -> ~ det(0.6 s) servers 1
    timed give_up : queue -> ~ det(3 s) servers inf
    measure mean = E(time from arrive to serve)"""
    result = spn.solve(spn.parse(text), horizon=10, replications=10, seed=1)
    assert "only the jobs that finish" in str(result) and "per arrival" not in str(result)


def test_delays_are_undefined_if_no_job_finishes():
    result = spn.solve(spn.parse(OVERLOADED.format("det(1 s)")), horizon=0.5, seed=1)
    assert math.isnan(result["prompt"])
    assert math.isnan(result["p90"])


def test_the_bias_of_a_mean_delay_is_noted():
    text = OVERLOADED.format("exp(rate = 1.5/s)") + "measure mean = E(time from arrive to serve)"
    result = spn.solve(spn.parse(text), horizon=10, replications=10, seed=1)
    assert "mean: over a horizon, a mean delay is" in str(result)
