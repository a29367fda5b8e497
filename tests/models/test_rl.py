"""The models of reinforcement learning."""

from dataclasses import replace

import pytest

import spn
from tests.models.shipped import FOLDER

SMALL = {"batch": 1, "slots": 2, "bound": 1}


def is_strict(model):
    claims = tuple(p for p in model.properties if p.name == "strict")
    return spn.prove(replace(model, properties=claims))["strict"].holds


def test_only_discarding_is_strict():
    assert is_strict(spn.load("rl/overtaken.spn", **SMALL)) is False
    assert is_strict(spn.load("rl/discard.spn", room=1, **SMALL)) is True


@pytest.mark.slow
@pytest.mark.parametrize(
    ("right", "wrong"), [("!bound*age", "!(bound + 1)*age"), ("< cohorts - 1", "< cohorts")]
)
def test_a_broken_rule_for_discarding_is_refuted(right, wrong):
    text = (FOLDER / "rl/discard.spn").read_text().replace(right, wrong)
    assert is_strict(spn.parse(text, base=FOLDER / "rl", room=1, **SMALL)) is False


def test_without_running_ahead_the_phases_add_up():
    result = spn.solve(spn.load("rl/paced.spn", bound=0, batch=2, spread=0))
    assert result["step_time"] == pytest.approx(160 + 325 / 6 + 240 / 2 + 3)
    assert result["staleness"] == 0
