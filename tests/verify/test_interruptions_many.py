"""Many random nets in which tokens are taken and replaced within one instant.

The comparisons with simulations have a false-alarm probability below 1e-3 in all.
"""

import pytest

from spn.solvers.auto.methods import METHODS
from tests.oracles.interruptions import compare_with_simulation, make_interrupted_net
from tests.simulation.engines.test_interruptions import check_engines, check_literal_rule

GROUP = 50  # nets per test


@pytest.mark.parametrize("first", range(100, 2100, GROUP))
def test_kernel_follows_the_reference_draw_for_draw(first):
    for seed in range(first, first + GROUP):
        check_engines(seed)


@pytest.mark.parametrize("first", range(100, 600, GROUP))
def test_no_interruption_is_overlooked(first):
    for seed in range(first, first + GROUP):
        check_literal_rule(seed)


@pytest.mark.parametrize("first", range(100, 300, GROUP))
@pytest.mark.parametrize("delays", ["ctmc", "mrp", "deterministic"])
@pytest.mark.as_written
def test_exact_methods_agree_or_decline(delays, first):
    solved = 0
    for seed in range(first, first + GROUP):
        model = make_interrupted_net(seed, delays)
        methods = (method for method in METHODS if method != "simulate")
        solved += sum(compare_with_simulation(model, method) for method in methods)
    assert solved >= GROUP // 10
