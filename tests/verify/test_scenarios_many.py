"""All combinations of a rare event, an effect and a measure, against the Markov chain solver."""

from __future__ import annotations

import pytest

from tests.simulation.estimators import test_collapses
from tests.simulation.estimators.test_scenarios import CASES, NEGLIGIBLE, simulate_case


@pytest.mark.parametrize("n", [6, 10])
@pytest.mark.parametrize("case", CASES, ids=", ".join)
def test_large_effect_is_sampled_or_reported(case: tuple[str, str, str], n: int) -> None:
    converged, covers = simulate_case(case, n, 0.2)
    assert covers or not converged


@pytest.mark.parametrize("case", NEGLIGIBLE, ids=", ".join)
def test_negligible_effect_is_ignored(case: tuple[str, str, str]) -> None:
    assert simulate_case(case, 8, 1e-5) == (True, True)


@pytest.mark.parametrize("case", test_collapses.CASES, ids=str)
def test_collapse_is_sampled_or_reported(case: tuple[str, str, float]) -> None:
    converged, covers = test_collapses.simulate_case(case)
    assert covers or not converged
