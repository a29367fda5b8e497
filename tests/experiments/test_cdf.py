"""Simulated distribution functions of passage times, against the exact solver."""

import math

import pytest

import spn

QUEUE = """units none  place q capacity 12
    timed arrive : -> q ~ exp(rate = 0.7)  timed serve : q -> ~ exp(rate = 1) servers 1"""
TIME = "time until #q >= 10"


def test_a_relative_precision_is_not_required_near_zero():
    """The first probabilities are below 1e-5. False-alarm probability 1e-4 for each point."""
    model = spn.parse(QUEUE)
    exact = spn.cdf(model, TIME, until=40, points=21)["probability"]
    table = spn.cdf(
        model,
        TIME,
        until=40,
        points=21,
        method="simulate",
        precision=0.1,
        confidence=0.9999,
        seed=1,
        max_firings=5_000_000,
    )
    assert 0 < exact[1] < 1e-5
    for row, expected in zip(table.rows, exact, strict=True):
        estimate = row.measures["probability"]
        assert row.result.converged
        assert abs(estimate.value - expected) <= estimate.error <= 0.1 * max(estimate.value, 0.2)


def test_the_default_times_are_round_numbers_in_the_models_unit():
    """The 99th percentile is 9.2 h, and 39 steps of 0.3 h are the first to pass it by a tenth."""
    text = "place up = 1  timed fail : up -> ~ exp(mean = 2 h)"
    model = spn.parse(f"{text}  measure life in h = E(time until #up == 0)")
    table = spn.cdf(model, "time until #up == 0")
    assert table.unit("time") == ("h", 3600)
    assert table["time"] == [1080 * k for k in range(40)]


def test_intervals_stay_between_zero_and_one():
    """An exponential time with mean 1 is never 0, and exceeds 30 with probability 1e-13."""
    model = spn.parse("units none  place up = 1  timed fail : up -> ~ exp(rate = 1)")
    table = spn.cdf(model, "time until #up == 0", until=30, points=4, method="simulate", seed=1)
    first, *_, last = (row.measures["probability"] for row in table.rows)
    assert 0 == first.low == first.value < first.high and last.low < last.value == last.high == 1
    (series,) = spn.plot(table).charts[0].series
    assert min(series.low) == 0 and max(series.high) == 1


def test_remainder_completes_the_distribution() -> None:
    model = spn.parse("place up = 1  timed fail : up -> ~ exp(rate = 1/s)")
    table = spn.cdf(model, "time until #up == 0", until=2)
    assert table.details["beyond"] == pytest.approx(math.exp(-2))


@pytest.mark.heavy
@pytest.mark.parametrize(
    "options", [{"seed": 1, "until": 40}, {"seed": 3, "until": 30, "horizon": 100}]
)
def test_curve_rises_although_only_some_points_are_controlled(options):
    model = spn.parse("""units none  place q  timed a : -> q ~ exp(rate = 0.7)
        timed s : q -> ~ lognormal(mean = 1, cv = 0.5) servers 1""")
    curve = spn.cdf(
        model,
        "time from a to s",
        method="simulate",
        points=301,
        precision=0.02,
        n_jobs=1,
        **options,
    )["probability"]
    assert list(curve) == sorted(curve) and curve[0] == 0 and 0.99 < curve[-1] <= 1
