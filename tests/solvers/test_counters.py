"""Places that only count do not prevent an exact solution. Values are from renewal theory."""

import math

import pytest

import spn
from spn.solvers.auto.counters import find_counters

CYCLE = """
place idle = 1, busy, made = 2
timed begin : idle -> busy ~ exp(mean = 1 s)
timed finish : busy -> idle, made ~ exp(mean = 3 s)
measure rate = throughput(finish)
measure count = E(#made)
"""


@pytest.mark.parametrize("delay", ["exp(mean = 3 s)", "det(3 s)", "uniform(2 s, 4 s)"])
def test_growing_counter_is_infinite_and_the_rest_exact(delay: str) -> None:
    result = spn.solve(
        spn.parse(CYCLE.replace("exp(mean = 3 s)", delay) + "measure stay = 2 * sojourn(made)")
    )
    assert list(result.measures) == ["rate", "count", "stay"]
    assert result["rate"] == pytest.approx(0.25, rel=1e-9)
    assert result["count"] == result["stay"] == math.inf
    assert any("0.25 tokens per second" in str(note) for note in result.notes)


@pytest.mark.parametrize("method", ["ctmc", "product-form", "simulate"])
def test_named_methods_reduce_too(method: str) -> None:
    options = {"seed": 1, "precise_for": ["count"]} if method == "simulate" else {}
    assert spn.solve(spn.parse(CYCLE), method=method, **options)["count"] == math.inf


def test_transient_measures_and_properties_see_the_counter() -> None:
    result = spn.solve(
        spn.parse(
            CYCLE + "measure early = E(#made) at 2 s\nmeasure wait = E(time until #made >= 7)\n"
            "property few : always #made < 5"
        )
    )
    assert result["early"] == pytest.approx(2 + 2 / 4 + 3 / 16 * math.expm1(-8 / 3), rel=1e-9)
    assert result["wait"] == pytest.approx(20, rel=1e-9)
    assert result.properties["few"].holds is False


def test_counter_that_stops_has_a_finite_mean() -> None:
    """The number of cycles is geometric with mean 1."""
    result = spn.solve(spn.parse(CYCLE + "timed quit : idle -> ~ exp(mean = 1 s)"))
    assert result["rate"] == 0
    assert result["count"] == pytest.approx(3)


def test_net_that_is_only_a_counter() -> None:
    result = spn.solve(spn.parse("place n\ntimed t : -> 3*n ~ exp(rate = 2/s)\nmeasure x = E(#n)"))
    assert result["x"] == math.inf and any("by 6 tokens" in str(note) for note in result.notes)


def test_marking_dependent_increment() -> None:
    result = spn.solve(spn.parse(CYCLE.replace("idle, made", "idle, (2 * #busy)*made")))
    assert any("by 0.5 tokens" in str(note) for note in result.notes)


@pytest.mark.parametrize(
    ("old", "new"),
    [
        ("1 s)", "1 s) speed 1 + #made"),
        ("made = 2", "made = 2 capacity 9"),
        (": idle", ": idle, made"),
    ],
)
def test_place_that_affects_the_net_is_not_a_counter(old: str, new: str) -> None:
    assert not find_counters(spn.parse(CYCLE.replace(old, new)).net)
