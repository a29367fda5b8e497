"""Discretisations that blur a narrow delay agree with each other, and must not be trusted."""

from __future__ import annotations

import pytest
from scipy.stats import irwinhall

import spn
from spn.core.errors import NotApplicableError
from spn.solvers.selection import solve_exactly
from spn.solvers.state_classes import semi_markov_transient


def cycle(delay: str, time: float) -> spn.Model:
    return spn.parse(f"""units none  place a = 1, b  measure p = P(#a == 1) at {time}
        timed t : a -> b ~ {delay}  timed u : b -> a ~ det(1)""")


@pytest.mark.parametrize(
    ("delay", "time"),
    [
        ("lognormal(mean = 1, cv = 0.01)", 1000.5),
        ("lognormal(mean = 1, cv = 0.02)", 600.5),
        ("uniform(0.95, 1.05)", 1000.5),
        ("uniform(0.999, 1.001)", 200.5),
    ],
)
def test_unresolved_delay_is_left_to_simulation(delay: str, time: float) -> None:
    with pytest.raises(NotApplicableError, match="too many steps"):
        spn.solve(cycle(delay, time), "state-classes")
    assert not isinstance(solve_exactly(cycle(delay, time)), spn.Result)


def test_fast_exponential_delay_must_be_resolved_too() -> None:
    with pytest.raises(NotApplicableError, match="interquartile range"):
        spn.solve(cycle("exp(mean = 0.001)", 1000.5), "state-classes")


@pytest.mark.parametrize("method", ["state-classes", "mrp"])
def test_resolved_delay(method: str, monkeypatch: pytest.MonkeyPatch) -> None:
    """The third cycle ends at 5.7 + 0.2 S, where S is the sum of three standard uniforms."""
    monkeypatch.setattr(semi_markov_transient, "LEVELS", 4)
    result = spn.solve(cycle("uniform(0.9, 1.1)", 6.1), method)
    assert result.converged and result["p"] == pytest.approx(irwinhall(3).cdf(2), abs=1e-4)


def test_large_error_is_not_converged(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(semi_markov_transient, "LEVELS", 3)
    result = spn.solve(cycle("lognormal(mean = 1, cv = 0.1)", 40.5), "state-classes")
    assert not result.converged and "too coarse" in " ".join(result.notes)
