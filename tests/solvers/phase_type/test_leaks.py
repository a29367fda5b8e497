"""Long-run values are flagged if phases take a way out that the delays exclude."""

from __future__ import annotations

import math

import pytest

import spn
from spn.solvers.phase_type import leaks
from spn.statespace.graph import explore_graph
from spn.statespace.space import Limits

RACE = """units none  place p = 1, a, b, n
    timed fast : p -> a ~ {}  timed slow : p -> b ~ det(1)  """
BACK = "timed back : a -> p ~ exp(mean = 1)  "
ALWAYS_WINS = RACE.format("det(2) speed 4")
# The timed net stays in the first mode. With phases, both modes are equally likely at every order.
MODES = """units none  place p = 1, a, q, b  measure x = P(#p + #a == 1)
    timed work : p -> a ~ det(0.5)  timed leave : p -> q ~ det(1)  timed back : a -> p ~ exp(mean = 1)
    timed rest : q -> b ~ det(0.5)  timed enter : q -> p ~ det(1)  timed again : b -> q ~ exp(mean = 1)"""
# The race is decided by immediate transitions, without a conflict between the clocks.
ORDER = """units none  place p = 1, q = 1, a, b, dead  measure x = throughput(back)
    timed first : p -> a ~ det(0.5)  timed second : q -> b ~ det(1)
    immediate fail : p, b -> dead  timed back : a, b -> p, q ~ exp(mean = 1)"""


@pytest.mark.parametrize(
    ("text", "expected"),
    [
        (ALWAYS_WINS + BACK + "measure x = throughput(fast)", 2 / 3),
        (RACE.format("uniform(0.2, 0.8)") + BACK + "measure x = throughput(fast)", 2 / 3),
        (
            ALWAYS_WINS + "timed back : a -> n ~ exp(mean = 1) measure x = E(time until #n == 1)",
            1.5,
        ),
        (MODES, 1),
        (ORDER, 0.5),
    ],
    ids=["dead marking", "bounded delay", "mean passage", "two modes", "order"],
)
def test_leak_is_flagged(text: str, expected: float) -> None:
    model = spn.parse(text)
    result = spn.solve(model, "phase-type", max_states=200)
    assert not result.converged and result.measures["x"].error == math.inf
    assert "may be wrong at every order" in result.notes[0]
    # Where `auto` simulates, this is ten standard errors: a false alarm is below 1e-9.
    assert spn.solve(model, seed=1)["x"] == pytest.approx(expected, rel=0.05)


@pytest.mark.parametrize(
    ("text", "expected"),
    [
        # Either can win. An attempt takes 3/4, and half of them are followed by another.
        (RACE.format("uniform(0, 2)") + BACK + "measure x = E(time until #b == 1)", 2.5),
        (ALWAYS_WINS + BACK + "timed retry : b -> p ~ det(1) measure x = throughput(fast)", 2 / 3),
        (ALWAYS_WINS + BACK + "measure x = P(#a == 1) at 0.75", math.exp(-0.25)),
    ],
    ids=["open race", "way back", "transient"],
)
def test_harmless_race_is_not_flagged(text: str, expected: float) -> None:
    result = spn.solve(spn.parse(text), "phase-type", order=32)
    assert result.converged and result["x"] == pytest.approx(expected, rel=0.1)


def test_unchecked_race_is_flagged(monkeypatch: pytest.MonkeyPatch) -> None:
    """A lumped chain can be within the state limit when the graph of all markings is not."""
    monkeypatch.setattr(leaks, "explore_graph", lambda net, _: explore_graph(net, Limits(states=1)))
    result = spn.solve(spn.parse(MODES), "phase-type", max_states=200)
    assert not result.converged and "too many markings to check" in result.notes[0]
