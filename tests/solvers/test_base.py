"""Solver instances, typed failures, and the choice of an algorithm within a method."""

import pytest

from spn.core.errors import AnalysisError, LimitExceededError, NotApplicableError
from spn.io.loading import load, parse
from spn.solvers import CTMCSolver, DeterministicSolver, MRPSolver, Simulation, solve

CYCLE = """units none
place a = 1, b
timed s : a -> b ~ {}
timed t : b -> a ~ det(2)
measure x = throughput(t)
"""


def test_keywords_override_the_options_of_an_instance():
    result = solve(
        load("models/basics/mm1k.spn"), CTMCSolver(solver="lu", max_states=1), max_states=99
    )
    expected = {"method": "ctmc", "solver": "lu", "max_states": 99}
    assert expected.items() <= result.provenance.options.items()


def test_an_instance_and_a_name_give_the_same_seeded_run():
    model = parse(CYCLE.format("uniform(0, 2)"))
    options = {"seed": 0, "precision": 0.2}
    assert solve(model, Simulation(**options))["x"] == solve(model, "simulate", **options)["x"]


def test_solvers_give_up_with_typed_errors():
    with pytest.raises(NotApplicableError):
        CTMCSolver().solve(load("models/basics/md1k.spn"))
    with pytest.raises(LimitExceededError):
        CTMCSolver(max_states=1).solve(load("models/basics/mm1k.spn"))


@pytest.mark.parametrize("solver", [DeterministicSolver, MRPSolver])
def test_an_unknown_algorithm_is_rejected(solver):
    with pytest.raises(AnalysisError, match="E0616"):
        solver(algorithm="fast")


@pytest.mark.parametrize(
    ("method", "text", "detail"),
    [
        ("deterministic", CYCLE.format("det(1)"), "critical_cycle"),
        ("deterministic", CYCLE.format("det(1)") + "measure n = E(#a)", "period"),
        ("mrp", CYCLE.format("uniform(0, 2)") + "timed late : a -> b ~ det(5)", "races"),
    ],
)
def test_a_method_selects_an_algorithm_that_applies(method, text, detail):
    result = solve(parse(text), method)
    assert (result.method, result["x"]) == (method, pytest.approx(1 / 3))
    assert detail in result.details
