"""The delays of the jobs that start within a horizon.

Two half-widths give a false alarm in about 1 of 10,000 seeds for each value.
"""

import math

import numpy as np
import pytest

import spn

OVERLOADED = """
place queue
timed arrive : -> queue ~ exp(rate = 2/s)
timed serve  : queue -> ~ exp(rate = 1.5/s)  servers 1
measure prompt  = P(time from arrive to serve <= 2 s)
measure p90     = quantile(0.9, time from arrive to serve)
measure mean    = E(time from arrive to serve)
measure stay    = sojourn(queue)
measure longest = E(longest time from arrive to serve)
measure calm    = P(longest time from arrive to serve <= 4 s)
measure bad_day = quantile(0.8, longest time from arrive to serve)
"""
CLOSING = """place open = 1, waiting order fifo
timed close  : open -> ~ det(10 s)
timed arrive : ?open -> waiting ~ exp(rate = 2/s)
timed serve  : waiting, ?open -> ~ det(2 s) servers inf
"""


def assert_close(result, values):
    for name, expected in values.items():
        estimate = result.measures[name]
        assert abs(estimate.value - expected) <= 2 * estimate.half_width < 0.2 * expected, name


def simulate_by_recursion(start, end, runs=200_000):
    """Return the delays of the jobs that arrive in a window, by Lindley's recursion; else NaN."""
    rng = np.random.default_rng(1)
    arrivals = rng.exponential(0.5, (50, runs)).cumsum(axis=0)
    departure = np.zeros(runs)
    delays = []
    for arrival in arrivals:
        departure = np.maximum(departure, arrival) + rng.exponential(1 / 1.5, runs)
        delays.append(np.where((start < arrival) & (arrival <= end), departure - arrival, np.nan))
    return np.array(delays)


@pytest.mark.parametrize(("warmup", "horizon"), [(None, 3), (4, 10)])
def test_an_overloaded_queue(warmup, horizon):
    model = spn.parse(OVERLOADED)
    result = spn.solve(model, horizon=horizon, warmup=warmup, replications=2048, seed=1)
    by_run = simulate_by_recursion(warmup or 0, horizon)
    delays = by_run[np.isfinite(by_run)]
    longest = np.nan_to_num(by_run).max(axis=0)
    expected = {
        "prompt": np.mean(delays <= 2),
        "p90": np.quantile(delays, 0.9),
        "mean": delays.mean(),
        "stay": delays.mean(),
        "longest": longest.mean(),
        "calm": np.mean(longest <= 4),
        "bad_day": np.quantile(longest, 0.8),
    }
    assert_close(result, expected)
    assert not result.notes


def test_the_distribution_and_a_paired_comparison_cover_the_same_jobs():
    delays = simulate_by_recursion(0, 3)
    delays = delays[np.isfinite(delays)]
    model = spn.parse(OVERLOADED)
    curve = spn.cdf(model, "time from arrive to serve", until=6, points=4, horizon=3, seed=1)
    expected = [np.mean(delays <= t) for t in (0, 2, 4, 6)]
    assert list(curve["probability"]) == pytest.approx(expected, abs=0.02)
    options = {"horizon": 3, "paired": True, "replications": 1000, "seed": 1}
    (row,) = spn.sweep(model, {}, measures=["stay"], **options)
    assert_close(row.result, {"stay": delays.mean()})


@pytest.mark.parametrize("engine", ["compiled", "python"])
def test_stays_add_up_and_combine_with_averages(engine):
    """A heartbeat does not end a stay, and each batch brings two."""
    model = spn.parse("""place a, b
        timed arrive : -> 2*a ~ det(1 s)
        timed beat : a -> a ~ uniform(0 s, 1 s) servers inf resets beat
        timed move : a -> b ~ det(5 s) servers inf
        timed leave : b -> ~ det(7 s) servers inf
        measure total = sojourn(a) + sojourn(b)
        measure load = sojourn(a) * throughput(arrive)""")
    result = spn.simulate(model, horizon=10, replications=4, seed=1, engine=engine)
    assert (result["total"], result["load"]) == pytest.approx((12, 5))


def test_later_arrivals_still_overtake():
    """Under lifo, a job that finds a server busy waits for a busy period, here 1 / (2 - 1) s."""
    model = spn.parse("""place waiting order lifo, idle = 1, busy
        timed arrive : -> waiting ~ exp(rate = 1/s)
        immediate start : waiting, idle -> busy
        timed finish : busy -> idle ~ exp(rate = 2/s)
        measure x = E(time from arrive to start) / P(#idle == 0)""")
    assert_close(spn.solve(model, horizon=1, seed=1, precision=0.03), {"x": 1})


def test_jobs_that_never_end_are_infinitely_late():
    """The jobs of the last 2 s of 10 are never served."""
    model = spn.parse(f"""{CLOSING}
        measure prompt = P(time from arrive to serve <= 1 h)
        measure p50 = quantile(0.5, time from arrive to serve)
        measure p90 = quantile(0.9, time from arrive to serve)
        measure mean = E(time from arrive to serve)
        measure stay = sojourn(waiting)""")
    result = spn.solve(model, horizon=10, replications=1000, seed=1)
    assert_close(result, {"prompt": 0.8})
    assert result["p50"] == pytest.approx(2)
    (note,) = (note for note in result.notes if note.kind == spn.NoteKind.UNFINISHED_JOBS)
    assert note.shares == pytest.approx([0.2], abs=0.015)  # five standard errors
    assert {name: x.code for name, x in result.failures.items()} == dict.fromkeys(
        ("p90", "mean", "stay"), "E0628"
    )


def test_a_share_beyond_the_time_reached_is_refused():
    model = spn.parse(f"""{CLOSING}  timed tick : -> ~ det(1 s)
        measure soon = P(time from arrive to serve <= 1 h)
        measure ever = P(time from arrive to serve <= 1000 h)""")
    result = spn.solve(model, horizon=10, replications=200, seed=1)
    assert_close(result, {"soon": 0.8})
    assert result.failures["ever"].code == "E0628"


def test_delays_are_undefined_if_no_job_starts():
    model = spn.parse(OVERLOADED.replace("exp(rate = 2/s)", "det(1 s)"))
    result = spn.solve(model, horizon=0.5, seed=1)
    assert math.isnan(result["prompt"]) and math.isnan(result["p90"])
    assert result["longest"] == 0


def test_the_longest_delay_needs_a_horizon():
    result = spn.solve(spn.parse(OVERLOADED.replace("2/s", "1/s")), seed=1, precision=0.1)
    assert result.failures.keys() == {"longest", "calm", "bad_day"}
    assert "give a horizon" in result.failures["longest"].help
