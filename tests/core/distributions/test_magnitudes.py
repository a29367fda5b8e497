"""Extreme numbers in a distribution give its right mean or an error, and never a crash."""

import random
from contextlib import suppress

import pytest

import spn
from tests.lang.random_models import make_distribution

LOOP = "place p = 1  timed t : p -> p ~ {}  measure m = throughput(t)"


@pytest.mark.parametrize(
    "delay",
    [
        "total(2: min(exp(mean = 2 s), 1e300 s))",
        "min(exp(mean = 2 s), 1e300 s)",
        "scale(det(1e-100 s), 1e200)",
        "mix(1e-300: shift(det(1 s), 1e300 s), 1: det(1 s))",
    ],
)
def test_a_number_beyond_the_range_is_refused(delay):
    with pytest.raises(spn.ModelError, match="between 1e-100 and 1e100"):
        spn.parse(LOOP.format(delay))


def test_the_largest_cap_changes_nothing():
    model = spn.parse(LOOP.format("total(2: min(exp(mean = 2 s), 1e100 s))"))
    assert spn.solve(model)["m"] == pytest.approx(1 / 4)
    with pytest.raises(spn.ModelError, match="between 1e-100 and 1e100"):
        spn.distribution("min", spn.distribution("exp", mean=2), 1e300)


def test_a_variance_may_overflow():
    model = spn.parse(LOOP.format("mix(1e-200: lognormal(mu = 500, sigma = 1), 1: det(1 s))"))
    assert model.net.transitions[0].distribution.variance() == float("inf")


@pytest.mark.parametrize("seed", range(40))
@pytest.mark.slow
def test_extreme_delays_are_simulated_or_refused(seed):
    delay = make_distribution(random.Random(seed), ("1e100 s", "1e-100 s", "1e90 s", "2 s"), 1.0)
    with suppress(spn.SpnError):
        result = spn.simulate(spn.parse(LOOP.format(delay)), seed=1, max_firings=1e5)
        assert not result["m"] < 0
