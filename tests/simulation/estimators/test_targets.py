"""The default targets by kind of measure, on queues with closed forms."""

import math

import pytest

import spn
from spn.simulation.estimators.intervals import Interval
from spn.simulation.estimators.quantiles import spanning_interval
from spn.simulation.estimators.targets import DefaultTarget

MM1 = """units none  place q  timed arrive : -> q ~ exp(rate = 0.9)
    timed serve : q -> ~ exp(mean = 1) servers 1  measure x = """
DELAY = "time from arrive to serve"
SHARE = "throughput(serve) / throughput(arrive)"


def find_width(measure, interval, effort):
    return DefaultTarget(spn.parse(MM1 + measure).measures[0]).find_width(interval, effort)


@pytest.mark.parametrize(
    ("measure", "value", "error", "effort", "width"),
    [
        (f"E({DELAY})", 10, 1, 10**9, 0),
        ("throughput(serve)", 0.01, 0.001, 10**9, 0),
        (f"quantile(0.9, {DELAY})", 10, 1, 10**9, 0),
        (f"quantile(0.95, {DELAY})", 10, 1, 10**6, 0.3),
        (f"quantile(0.99, {DELAY})", 10, 1, 10**5, 0),
        ("P(#q > 50)", 0.005, 0.002, 10**6, 0.001),
        (SHARE, 0.02, 0.002, 10**6, 0.001),
        (SHARE, 0.001, 0.0002, 10**6, 0),
        (SHARE, 0.001, 0.0002, 4 * 10**6, 0.0001),
        (SHARE, 0.001, 0.00002, 4 * 10**6, 0),  # It is only a factor of 4 from 1 %.
    ],
)
def test_accepted_widths(measure, value, error, effort, width):
    interval = Interval(value=value, half_width=error, confidence=0.95, samples=64)
    assert find_width(measure, interval, effort) == pytest.approx(width)


@pytest.mark.parametrize(
    ("expression", "ends", "width"),
    [("#q", (6, 7), 1), ("#q", (6, 8), 0), ("#q / 2", (6, 7), 0), (DELAY, (6, 7), 0)],
)
def test_a_count_may_stay_between_two_neighbours(expression, ends, width):
    interval = spanning_interval(7, ends, confidence=0.95, samples=64)
    assert find_width(f"quantile(0.5, {expression})", interval, 10**6) == width


def test_a_given_precision_is_never_loosened():
    model = spn.parse(f"{MM1} quantile(0.99, {DELAY})")
    default, given = (spn.simulate(model, seed=1, precision=x) for x in (None, 0.01))
    assert given.measures["x"].error <= 0.01 * given["x"] < default.measures["x"].error
    assert default.converged
    assert abs(default["x"] - math.log(100) / 0.1) <= 2 * default.measures["x"].error


def test_a_deadline_across_places_is_no_slow_start():
    model = spn.parse("""units none  place front order fifo, back order fifo
        timed call : -> front ~ exp(rate = 8)
        timed parse : front -> back ~ lognormal(mean = 0.01, cv = 0.5) servers 2
        timed work : back -> ~ lognormal(mean = 0.4, cv = 1) servers 4
        timed expire : front or back -> ~ det(4) servers inf
        measure x = throughput(expire) / throughput(call)""")
    result = spn.simulate(model, seed=1, max_firings=3e5)
    assert result["x"] > 0 and "start together" not in str(result)


def test_a_long_line_is_not_taken_for_several_classes():
    """Its short runs disagree for this seed."""
    model = spn.parse("""units none  place q[k in 1..20]  timed arrive : -> q[1] ~ exp(rate = 0.9)
        timed serve[k in 1..19] : q[k] -> q[k + 1] ~ gamma(mean = 1, cv = 0.7) servers 1
        timed leave : q[20] -> ~ gamma(mean = 1, cv = 0.7) servers 1
        measure x = E(time from arrive to leave)""")
    assert "batches" in spn.simulate(model, seed=3, max_firings=2e6).reason
