"""Closed forms for AD-PSGD, Streaming DiLoCo and the quorum."""

import math
from dataclasses import replace

import pytest

import spn

# A step computes for 1 s, and the model takes 3 s on a link.
CONSTANT = {"workers": 2, "compute": 1, "spread": 0, "update": 0, "size": 3000, "bandwidth": 1000}


def solve_steps(name, **params):
    model = spn.load(f"sgd/{name}.spn", params=CONSTANT | params)
    steps = tuple(m for m in model.measures if m.name == "steps")
    return spn.solve(replace(model, measures=steps, properties=()), seed=1)["steps"]


def test_only_active_workers_of_ad_psgd_wait():
    assert solve_steps("ad_psgd", workers=4, handshake=0.5) == pytest.approx(2 + 2 / 4.5)


@pytest.mark.parametrize("lag", [0, 1, 2])
def test_streaming_diloco_hides_lag_steps_of_its_exchange(lag):
    expected = 2 * 4 / (4 + max(0, 3 / 2 - lag))
    assert solve_steps("streaming_diloco", fragments=2, interval=4, lag=lag) == pytest.approx(
        expected
    )


def test_a_quorum_of_one_restarts_its_step_after_a_failure():
    """Work of length 1 with restarts takes (lifetime + downtime) (exp(1 / lifetime) - 1).

    If this is simulated, the tolerance is six standard errors.
    """
    steps = solve_steps("quorum", workers=1, lifetime=2, downtime=3)
    assert steps == pytest.approx(1 / (5 * math.expm1(1 / 2)), rel=0.03)


@pytest.mark.slow
def test_a_quorum_leaves_a_straggler_behind():
    """A round is a step, the patience and the all-reduce. Failures cost less than 0.01 %."""
    steps = solve_steps("quorum", minimum=1, slowest=1000, patience=0.5, lifetime=1e5, downtime=1)
    assert steps == pytest.approx(1 / 4.5 + 1 / 1000, rel=0.01)
