"""Verdicts against simulation on many random timed nets."""

import pytest

from tests.oracles.verdicts import cross_check, random_interrupted_net


@pytest.mark.parametrize("seed", range(4, 150))
def test_verdicts_agree_with_simulation(seed: int) -> None:
    cross_check(seed)


@pytest.mark.parametrize("seed", range(4, 150))
def test_verdicts_agree_with_simulation_if_clocks_can_starve(seed: int) -> None:
    cross_check(seed, generate=random_interrupted_net)
