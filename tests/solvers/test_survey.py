"""The survey of applicable methods, and verification by a second method."""

from dataclasses import replace

import pytest

from spn.io.loading import load, parse
from spn.solvers import solve
from spn.solvers.auto.methods import METHODS
from spn.solvers.auto.survey import methods, predict_method, verify

MD1 = "models/basics/md1k.spn"


def survey_methods(model) -> dict:
    return {o.name: o for o in methods(model)}


def test_every_method_is_listed_and_errors_point_at_the_text():
    methods = survey_methods(load(MD1))
    assert tuple(methods) == tuple(METHODS)
    assert {name for name, o in methods.items() if o.applies} == {
        "mrp",
        "simulate",
    }
    assert methods["mrp"].cost == "4 markings"
    assert [d.code for d in methods["ctmc"].reasons] == ["E0610"]
    assert all(d.span is not None for d in methods["ctmc"].reasons)


def test_costs():
    assert survey_methods(load("models/intro/async_ps.spn", params={"workers": 64}))[
        "product-form"
    ].cost.startswith("4.79e+04 markings")
    many = parse(
        "units none\nplace a = 30000, b\ntimed x : a -> b ~ exp(rate = 1)\ntimed y : b -> a ~ "
        "exp(rate = 1)\nmeasure m = E(#a)\n"
    )
    assert survey_methods(many)["ctmc"].cost == "more than 20,000 markings"


def test_survey_explores_markings_when_needed():
    two = parse(
        "units none\nplace a = 1, b = 1\ntimed s : a -> a ~ uniform(0, 1)\ntimed t : b -> b ~ "
        "uniform(0, 2)\nmeasure x = throughput(t)\n"
    )
    by_method = survey_methods(two)
    assert by_method["mrp"].reasons[0].code == "E0660"
    many = parse(
        "units none\nplace a = 30000, b, c = 1\ntimed x : a -> b ~ exp(rate = 1)\ntimed y : b "
        "-> a ~ exp(rate = 1)\n"
        "timed z : c -> c ~ det(1)\nmeasure m = E(#a)\n"
    )
    (offer,) = [o for o in methods(many) if o.name == "mrp"]
    assert offer.applies and not offer.certain
    assert offer.cost == "more than 20,000 markings would have to be explored to decide"


@pytest.mark.parametrize(
    ("text", "expected", "applicable"),
    [
        (
            "timed x : a -> b ~ exp(rate = 1) servers inf  timed y : b -> a ~ exp(rate = 2) servers 1",
            6 / 5,
            {"ctmc", "product-form", "mrp", "simulate"},
        ),
        (
            "timed x : a -> b ~ det(1) servers inf  immediate y : 2*b -> 2*a",
            2.0,
            {"fork-join", "deterministic", "simulate"},
        ),
    ],
)
def test_applicable_methods_solve_and_the_others_give_a_reason(text, expected, applicable):
    model = parse(f"units none  place a = 2, b  {text}  measure m = throughput(x)")
    offers = survey_methods(model)
    assert {name for name, offer in offers.items() if offer.applies} == applicable
    assert all(offers[name].reasons for name in offers.keys() - applicable)
    for name in applicable - {"simulate"}:
        assert solve(model, method=name)["m"] == pytest.approx(expected, rel=1e-5)


@pytest.mark.parametrize(
    "file",
    [
        "basics/md1k",
        "basics/mm1k",
        "basics/fork_join",
        pytest.param("intro/async_ps", marks=pytest.mark.slow),
        pytest.param("basics/ties", marks=pytest.mark.slow),
    ],
)
def test_two_methods_agree(file):
    model = load(f"models/{file}.spn")
    first = solve(model, seed=1, max_seconds=20)
    second = verify(model, first, seed=1, max_seconds=120)
    assert second.details["method"] not in ("", first.method) or first.method == "simulate"
    assert second.details["agrees"], second
    assert second.to_dict()["agrees"] is True


def test_wrong_value_is_detected():
    model = load("models/basics/central_server.spn")
    expected = solve(model)
    name, value = next(iter(expected.measures.items()))
    wrong = replace(
        expected, measures={**expected.measures, name: replace(value, value=value.value * 1.001)}
    )
    second = verify(model, wrong)
    assert second.details["agrees"] is False
    assert [n for n, c in second.details["checks"].items() if c["agrees"] is False] == [name]


def test_a_simulation_without_a_finite_interval_verifies_nothing():
    model = parse("""units none  place day = 1, night  measure x = throughput(step)
        timed step : -> ~ exp(rate = 1) speed 1 + #night
        timed dusk : day -> night ~ exp(rate = 1e-12)
        timed dawn : night -> day ~ exp(rate = 2e-12)""")
    result = solve(model)
    assert result.measures["x"].value == pytest.approx(4 / 3)
    second = verify(model, result, seed=1, max_seconds=5)
    assert second.details["agrees"] is None
    assert "has no reliable error for x" in str(second)


@pytest.mark.parametrize(
    ("file", "name", "some"),
    [
        ("basics/mm1k", "ctmc", ""),
        ("basics/md1k", "mrp", ""),
        ("basics/two_machines", "deterministic", ""),
        ("intro/ring", "fork-join", ""),
        ("sgd/k_async", "simulate", ""),
    ],
)
def test_survey_predicts_the_automatic_choice(file, name, some):
    model = load(f"models/{file}.spn")
    assert predict_method(model, methods(model)) == (name, some)
    if name != "simulate" and not some:
        assert solve(model).method == name


def test_survey_predicts_the_choice_per_measure():
    model = load("models/intro/sync_ps.spn")
    rest = ", ".join(m.name for m in model.measures if m.name != "waiting")
    assert predict_method(model, methods(model)) == ("fork-join", rest)


def test_applicable_methods_report_their_cost():
    for file in (
        "basics/mm1k",
        "basics/md1k",
        "basics/two_machines",
        "basics/preempted_repeat",
        "intro/sync_ps",
    ):
        assert all(o.cost for o in methods(load(f"models/{file}.spn")) if o.applies)


def test_the_second_method_does_not_repeat_the_first():
    ring = load("models/intro/ring.spn")
    assert verify(ring, solve(ring), seed=1, max_seconds=20).details["method"] != "fork-join"


def test_survey_of_an_empty_net():
    nothing = parse("")
    assert survey_methods(nothing)["ctmc"].applies
    assert "measure" not in str(solve(nothing, "ctmc"))


@pytest.mark.parametrize(
    ("file", "second", "also"),
    [("md1k", "simulate", ""), ("central_server", "product-form", "")],
)
def test_verification_prefers_an_independent_method(file, second, also):
    """Methods that explore the markings alike would overlook the same fault there."""
    model = load(f"models/basics/{file}.spn")
    result = verify(model, solve(model), seed=1, max_seconds=20)
    assert (result.details["method"], result.details["also"], result.details["agrees"]) == (
        second,
        also,
        True,
    )
