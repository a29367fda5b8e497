"""Cases with known values: exponential and phase-type nets by the exact solver,
all of them by the simulator.

The exact values must agree to 1e-8, and so must the number of tangible markings where no phases
multiply it. A simulated value must lie in its own interval at the level of 4 standard errors of the
normal distribution, Student's t taken into account: a false alarm has probability 6.4e-5 a value,
and the seeds are fixed.
"""

import math
from functools import cache
from pathlib import Path
from typing import Any

import pytest

from spn.core.distributions.families import Exponential
from spn.core.expr.nodes import Node, tokens
from spn.core.measure import Average, Measure, Throughput
from spn.core.model import Model
from spn.core.net.model import Net, timed_transitions
from spn.simulation import simulate
from spn.solvers import CTMCSolver, solve
from tests.cases.net_json import expression, load
from tests.marks import slow

CASES = sorted((Path(__file__).resolve().parents[1] / "data/cases").iterdir())
LARGE = {"kanban3", "kanban4", "asgd100", "asgdi100", "cqn37"}
FOUR_SIGMA = 0.99993666  # P(|Z| < 4)
PRECISION = 0.008  # of that interval, relative: 0.2 % a standard error
ROUNDING = 1e-9  # of a deterministic cycle, whose interval has no width


def expected_measures(net: Net, expected: dict[str, Any]) -> dict[str, tuple[Node, float]]:
    """The long-run values a case gives, as measures with their true values."""
    collected: dict[str, tuple[Node, float]] = {}
    for condition, value in (expected.get("prob") or {}).items():
        collected[f"P({condition})"] = (Average(expression(condition)), value)
    for place, value in (expected.get("mean_tokens") or {}).items():
        collected[f"E({place})"] = (Average(tokens(place)), value)
    for transition, value in (expected.get("throughput") or {}).items():
        collected[f"X({transition})"] = (Throughput(transition), value)
    return collected


@cache
def model(folder: Path) -> tuple[Model, dict[str, float], dict[str, Any]]:
    net, expected = load(folder)
    requested = expected_measures(net, expected)
    measures = tuple(Measure(name=name, body=body) for name, (body, _) in requested.items())
    return (
        Model(name=folder.name, net=net, measures=measures, unitless=True),
        {n: v for n, (_, v) in requested.items()},
        expected,
    )


MARKOV = [f for f in CASES if not CTMCSolver().check(model(f)[0])]
LONG_RUN = [f for f in CASES if f.name != "kanban4" and model(f)[1]]


@pytest.mark.parametrize(
    "folder",
    [*(f for f in MARKOV if f.name not in LARGE), *slow(f for f in MARKOV if f.name in LARGE)],
    ids=lambda f: f.name,
)
def test_exact(folder: Path) -> None:
    m, exact_value, expected = model(folder)
    result = solve(m, method="ctmc")
    assert result.converged
    for name, value in exact_value.items():
        assert result[name] == pytest.approx(value, rel=1e-8, abs=1e-12), name
    if "tangible_states" in expected and all(
        isinstance(t.distribution, Exponential) for t in timed_transitions(m.net)
    ):
        assert result.details["states"] == expected["tangible_states"]


@pytest.mark.slow
@pytest.mark.parametrize("folder", LONG_RUN, ids=lambda f: f.name)
def test_simulated(folder: Path) -> None:
    m, expected, _ = model(folder)
    result = simulate(
        m, seed=20261130, precision=PRECISION, confidence=FOUR_SIGMA, max_firings=3_000_000
    )
    for name, value in expected.items():
        estimate = result.measures[name]
        assert estimate.half_width is not None and math.isfinite(estimate.half_width), name
        assert abs(estimate.value - value) <= estimate.half_width + ROUNDING * max(
            1.0, abs(value)
        ), (
            name,
            estimate,
            value,
        )


EXACTLY = {
    "alternating-renewal-weibull-lognormal": "product-form",
    "fork-join-3-uniform": "fork-join",
    "fork-join-det-exp": "fork-join",
    "marked-graph-ring3": "deterministic",
    "md1k-4": "mrp",
    "md1k10": "mrp",
    "preempt-repeat-det": "mrp",
    "preempt-repeat-different-uniform": "mrp",
    "race-exp-timeout": "mrp",
    "race-two-uniforms": "mrp",
    "rejuvenation-det-clock": "mrp",
    "semi-markov-cycle-8dist": "product-form",
    "two-deterministic-clocks": "parts",
}


@pytest.mark.parametrize("name", EXACTLY)
def test_general_distributions_are_solved_exactly(name: str) -> None:
    """What `auto` takes is exact: every case with distributions that are not phase-type, to
    rounding.
    """
    m, expected, _ = model(next(f for f in CASES if f.name == name))
    result = solve(m)
    assert (result.method, result.converged) == (EXACTLY[name], True)
    assert {n: result[n] for n in expected} == pytest.approx(expected, rel=1e-9, abs=1e-12)
