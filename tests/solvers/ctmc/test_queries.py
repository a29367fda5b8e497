"""Transient values, first passages and quantiles against closed forms and simulation."""

import math

import pytest

from spn.core.errors import AnalysisError
from spn.core.model import Model
from spn.io.loading import parse
from spn.simulation import simulate
from spn.solvers import solve
from tests.tolerances import assert_within_sampling_error

AVAILABILITY = """
units none
place up = 1, down
timed fail : up -> down ~ exp(rate = 0.02)
timed repair : down -> up ~ exp(rate = 0.5)
"""
HYPO = """
units none
place a = 1, b, c, end
timed t1 : a -> b ~ exp(rate = 1)
timed t2 : b -> c ~ exp(rate = 2)
timed t3 : c -> end ~ exp(rate = 5)
"""
POISSON = "units none place count timed ev : !6*count -> count ~ exp(rate = 2)"
TMR = (
    "units none place up = 3, failed timed fail : up, !2*failed -> failed ~ exp(rate = 0.001) "
    "servers inf"
)

RIGHT = [
    (AVAILABILITY, "P(#up == 1) at 0.1", 0.998051110263188),
    (AVAILABILITY, "P(#up == 1) at 1", 0.9844046364603921),
    (AVAILABILITY, "P(#up == 1) at 5", 0.9643951376236283),
    (AVAILABILITY, "P(#up == 1) at 20", 0.9615396320185773),
    (AVAILABILITY, "P(#up == 1) over 0..10", 0.9688941082513257),
    (AVAILABILITY, "P(#up == 1) total over 0..10", 9.688941082513257),
    (AVAILABILITY, "throughput(fail) total over 0..10", 0.02 * 9.688941082513257),
    (AVAILABILITY, "throughput(fail) over 0..10", 0.02 * 0.9688941082513257),
    (AVAILABILITY, "throughput(fail) at 5", 0.02 * 0.9643951376236283),
    (AVAILABILITY, "P(#up == 1) at 0", 1),
    (AVAILABILITY, "P(#up == 1) at 1 - P(#up == 1)", 0.9844046364603921 - 25 / 26),
    (HYPO, "P(#end == 1) at 0.2", 0.009059953835870467),
    (HYPO, "P(#end == 1) at 1", 0.3047372112992344),
    (HYPO, "P(#end == 1) at 3", 0.8796635317243974),
    (HYPO, "P(time until #end == 1 <= 10)", 0.9998865036108499),
    (HYPO, "P(time until #end == 1 > 1)", 1 - 0.3047372112992344),
    (HYPO, "E(time until #end == 1)", 1.7),
    (HYPO, "E(time until #a == 1)", 0),
    (HYPO, "quantile(0.3047372112992344, time until #end == 1)", 1),
    (HYPO, "E(time until #a == 2)", math.inf),
    (POISSON, "P(#count == 0) at 0.5", math.exp(-1)),
    (POISSON, "P(#count == 5) at 0.5", 0.003065662009762019),
    (POISSON, "P(#count == 5) at 3", 0.16062314104798003),
    (POISSON, "P(#count == 6) at 2", 0.2148696129695948),
    (TMR, "P(#failed < 2) at 100", 0.9745558178705098),
    (TMR, "P(#failed < 2) at 2000", 0.049989412312869824),
    (TMR, "E(time until #failed == 2)", 833.3333333333334),
    (TMR, "quantile(0.5, time until #failed == 2)", math.log(2) / 0.001),
    (AVAILABILITY, "quantile(0.03, #up)", 0),
    (AVAILABILITY, "quantile(0.04, #up)", 1),
    (AVAILABILITY, "quantile(0.5, #up | repair)", 0),
]


@pytest.mark.parametrize(("net", "query", "value"), RIGHT, ids=[q for _, q, _ in RIGHT])
def test_queries_match_closed_forms(net: str, query: str, value: float) -> None:
    result = solve(parse(f"{net} measure x = {query}"), method="ctmc")
    assert result["x"] == pytest.approx(value, rel=1e-9)
    assert result.converged and result.residual is not None and result.residual < 1e-10


def test_an_initial_vanishing_marking() -> None:
    """Weights 1 : 3 into a and b: the distribution at 0, and a passage that is 0 with probability
    3/4.
    """
    net = """
    units none place start = 1, a, b
    immediate left : start -> a weight 1  immediate right : start -> b weight 3
    timed go : a -> b ~ exp(rate = 2)
    measure x = P(#a == 1) at 0  measure y = E(time until #b == 1)  measure z = P(time until #b == 1 <= 0)
    measure never = E(time until #start == 1)
    """
    result = solve(parse(net), method="ctmc")
    assert (result["x"], result["y"], result["z"]) == pytest.approx((0.25, 0.125, 0.75), rel=1e-12)
    assert result["never"] == math.inf  # it holds in a vanishing marking only
    assert any("#start == 1" in str(note) and "probability 0" in str(note) for note in result.notes)


def test_a_passage_of_an_unbounded_net_is_exact() -> None:
    """An empty queue (arrivals 1, service 2) reaches 3: means 1, 1 + 3, 1 + 3 + 7, by the recursion
    h(k) = (1 + 2 h(k - 1)) / 1.
    """
    net = (
        "units none place q timed arrive : -> q ~ exp(rate = 1) timed serve : q -> ~ exp(rate = "
        "2) servers 1"
    )
    result = solve(parse(f"{net} measure x = E(time until #q == 3)"))
    assert result.method == "ctmc"
    assert result["x"] == pytest.approx(1 + 3 + 7, rel=1e-12)


def test_first_passage_with_phase_type_delays() -> None:
    """Erlang(3) of mean 3: P(T <= 2) = 1 - e^-2 (1 + 2 + 2)."""
    net = "units none place a = 1, b timed t : a -> b ~ erlang(3, mean = 3)"
    result = solve(
        parse(
            f"{net} measure x = P(time until #b == 1 <= 2)  measure y = P(#b == 1) at 2  measure "
            "z = E(time until #b == 1)"
        )
    )
    assert result["x"] == pytest.approx(1 - math.exp(-2) * 5, rel=1e-12)
    assert result["y"] == pytest.approx(result["x"], rel=1e-12)
    assert result["z"] == pytest.approx(3, rel=1e-12)


def test_long_run_and_times_in_one_result() -> None:
    result = solve(
        parse(
            f"{AVAILABILITY} measure a = P(#up == 1) measure b = P(#up == 1) at 1 measure c = a / b"
        )
    )
    assert result["c"] == pytest.approx(25 / 26 / 0.9844046364603921)


# --- simulation -----------------------------------------------------------------------------------


MIXED = """
units none
place up = 2, down
timed fail : up -> down ~ exp(rate = 1) servers inf
timed fix : down -> up ~ exp(rate = 1) servers 1
measure m1 = P(#up == 1) at 0.5
measure m2 = E(#up) over 0..3
measure m3 = throughput(fail) total over 1..2
measure m4 = E(time until #up < 1)
measure m5 = P(time until #up < 1 <= 1)
"""


def test_estimates_agree_with_exact_values() -> None:
    """Within 4 standard errors: false alarms below 1e-4 a value; seeds are fixed."""
    model = parse(MIXED)
    exact = solve(model, method="ctmc")
    result = simulate(model, seed=7, replications=640, max_seconds=600)  # type: ignore[arg-type]
    assert list(result.measures) == list(exact.measures)
    for name, value in result.measures.items():
        assert value.half_width is not None
        assert abs(value.value - exact[name]) < 4 * value.half_width / 1.96, name


def test_mixed_query_types_in_one_result() -> None:
    model = parse(f"{MIXED} measure m6 = E(#up)")
    result = simulate(model, seed=7, precision=0.1)
    assert list(result.measures) == [m.name for m in model.measures]
    assert result.converged
    assert_within_sampling_error(result.measures["m6"], 0.8, at_most=0.2)
    assert result.details["replications"] > 0 and result.details["batches"] > 0


def test_constants_at_times() -> None:
    """det(2) races exp(0.5): what happens at a time has happened then."""
    net = (
        "units none place a = 1, b, c timed d : a -> b ~ det(2) timed e : a -> c ~ exp(rate = 0.5)"
    )
    requested = (
        "measure x = P(#a == 1) at 1.999 measure y = P(#b == 1) at 2 measure z = P(time until "
        "#b == 1 <= 2) measure w = P(#a == 0) at 2"
    )
    result = simulate(parse(f"{net} {requested}"), seed=3, replications=4096)
    # The shares are binomial. Four standard errors have a false-alarm probability of 1e-4.
    tolerance = 4 * math.sqrt(math.exp(-1) * (1 - math.exp(-1)) / 4096)
    assert result["x"] == pytest.approx(math.exp(-1.999 / 2), abs=tolerance)
    assert result["y"] == pytest.approx(math.exp(-1), abs=tolerance)
    assert result["z"] == pytest.approx(
        result["y"], abs=result.measures["z"].error
    )  # the same event
    # none of 4096 was otherwise
    assert result["w"] == 1 and result.measures["w"].half_width == pytest.approx(
        1 - 0.05 ** (1 / 4096)
    )


def test_deterministic_simulation_is_exact() -> None:
    net = "units none place a = 1, b, c timed d : a -> b ~ det(2) timed e : b -> c ~ det(1)"
    requested = (
        "measure x = P(#b == 1) at 2 measure y = P(time until #c == 1 <= 2) measure z = E(time "
        "until #c == 1) measure w = P(#c == 1)"
    )
    result = simulate(parse(f"{net} {requested}"), seed=3)
    assert [(v.value, v.half_width) for v in result.measures.values()] == [
        (1, 0),
        (0, 0),
        (3, 0),
        (1, 0),
    ]


def test_unobserved_event_has_a_nonzero_interval() -> None:
    """The condition is met within 10 s but for e^-40; a firing in the first 1e-9 s was not seen,
    yet is possible.
    """
    net = "units none place a = 1, b timed t : a -> b ~ exp(rate = 4)"
    requested = (
        "measure x = P(time until #b == 1 <= 10) measure y = throughput(t) total over 0..1e-9 "
        "measure z = E(#b) total over 0..1e-9"
    )
    result = simulate(parse(f"{net} {requested}"), seed=3, replications=1000)
    n = 1 - 0.05 ** (1 / 1000)
    assert [v.value for v in result.measures.values()] == [1, 0, 0]
    assert result.measures["x"].half_width == pytest.approx(n)
    assert result.measures["y"].half_width == pytest.approx(-math.log(0.05) / 1000)
    assert result.measures["z"].half_width == pytest.approx(n * 1e-9)


def test_a_condition_that_may_never_be_met_has_an_infinite_mean() -> None:
    net = (
        "units none place a = 1, b, c timed d : a -> b ~ det(2) timed e : a -> c ~ uniform(1, "
        "4) timed on : c -> c ~ det(1)"
    )
    result = simulate(
        parse(f"{net} measure x = E(time until #b == 1) measure y = P(time until #b == 1 <= 3)"),
        seed=3,
        replications=512,
    )
    assert result["x"] == math.inf
    # The share is binomial. Four standard errors have a false-alarm probability of 1e-4.
    assert result["y"] == pytest.approx(2 / 3, abs=4 * math.sqrt(2 / 9 / 512))
    assert any("could never be met" in str(note) for note in result.notes)


def test_auto_is_exact_with_one_or_two_general_clocks() -> None:
    one = "units none place a = 1, b timed d : a -> b ~ uniform(1, 3)"
    two = "units none place a = 1, b, c timed d : a -> b ~ det(2) timed e : a -> c ~ uniform(3, 4)"
    for net in (one, two):
        result = solve(parse(f"{net} measure x = E(time until #b == 1)"), seed=1)
        assert result.method == "mrp"
        assert result["x"] == pytest.approx(2, rel=1e-9)


# --- errors -------------------------------------------------------------------------------------


def expect_error(model: Model, method: str) -> list[tuple[str, str]]:
    with pytest.raises(AnalysisError) as e:
        simulate(model) if method == "simulate" else solve(model, method=method)
    return [(d.code, d.span.text if d.span else "") for d in e.value.diagnostics]


EXPONENTIAL = "units none place a = 1, b timed t : a -> b ~ exp(rate = 1) immediate u : b -> "
EXPONENTIAL += (
    "place c = 3, d timed lots : c -> d ~ exp(rate = 1)  servers 1 timed one : d -> c ~ exp(rate = 1) "
    "servers inf "
)
EXPONENTIAL += (
    "place e = 2, f, g immediate now : e -> f timed later : f -> g ~ exp(rate = 1)  servers 1 timed back : "
    "g -> e ~ exp(rate = 1) "
)


@pytest.mark.parametrize(
    ("query", "method", "code"),
    [
        ("E(time from u to t)", "auto", "E0621"),
        ("E(time from u to t)", "ctmc", "E0621"),
        ("E(time from u to t)", "simulate", "E0621"),
        ("P(time from lots to one <= 1)", "ctmc", "E0627"),
        ("P(time from now to later <= 1)", "ctmc", "E0627"),
        ("quantile(0.5, #a | u)", "ctmc", "E0622"),
        ("throughput(t) at 1", "simulate", "E0625"),
    ],
)
@pytest.mark.as_written
def test_unsupported_query_is_located(query: str, method: str, code: str) -> None:
    assert (code, query) in expect_error(parse(f"{EXPONENTIAL} measure x = {query}"), method)


def test_failure_reports_the_reasons_of_both_methods() -> None:
    net = (
        "units none place a = 1, b place c = 1, d timed t : a -> b ~ uniform(0, 1) timed u : c "
        "-> d ~ uniform(0, 1)"
    )
    diagnostic = expect_error(
        parse(f"{net} measure x = 1 / quantile(0.5, time until #b > 0) + E(time until #b > 0)"),
        "auto",
    )
    assert [code for code, _ in diagnostic] == ["E0623", "E0610", "E0610"]


def test_simulated_measure_cannot_mix_query_types() -> None:
    assert ("E0624", "measure x = P(#a == 1) at 1 - P(#a == 1)") in expect_error(
        parse(f"{EXPONENTIAL} measure x = P(#a == 1) at 1 - P(#a == 1)"), "simulate"
    )


def test_overflowing_times_give_the_steady_state() -> None:
    """Rates and times whose product is no number any more: the chain has long reached its steady
    state.
    """
    net = (
        "place a = 1, b timed t : a -> b ~ exp(rate = 3e10/s) timed u : b -> a ~ exp(rate = 1e10/s)"
    )
    result = solve(
        parse(f"{net} measure x = P(#b == 1) at 1e299 s measure y = E(#b) total over 0 s..1e299 s"),
        method="ctmc",
    )
    assert result["x"] == pytest.approx(0.75, rel=1e-12) and result["y"] == pytest.approx(
        7.5e298, rel=1e-12
    )


@pytest.mark.parametrize("time", [1.0, 1e3, 1e7])
def test_a_long_time_by_doubled_steps(time: float) -> None:
    """Two states with rates 3 and 1: P(b at t) = 3/4 (1 - e^(-4t)), and its integral."""
    net = (
        "units none place a = 1, b timed t : a -> b ~ exp(rate = 3) timed u : b -> a ~ exp(rate "
        "= 1)"
    )
    result = solve(
        parse(f"{net} measure x = P(#b == 1) at {time} measure y = E(#b) total over 0..{time}"),
        method="ctmc",
    )
    assert result["x"] == pytest.approx(-0.75 * math.expm1(-4 * time), rel=1e-12)
    assert result["y"] == pytest.approx(0.75 * (time + math.expm1(-4 * time) / 4), rel=1e-12)


def test_replicas_in_the_condition_of_a_first_passage() -> None:
    """Two machines that fail at rate 1: the first to fail, and both."""
    net = "place a[i in 1..2] = 1 timed t[i in 1..2] : a[i] -> ~ exp(rate = 1/s)"
    requested = (
        "measure f = P(time until any(#a[i] == 0 for i in 1..2) <= 1 s) measure g = P(time "
        "until all(#a[i] == 0 for i in 1..2) <= 1 s)"
    )
    result = solve(parse(f"{net} {requested}"), method="ctmc")
    assert result["f"] == pytest.approx(-math.expm1(-2)) and result["g"] == pytest.approx(
        math.expm1(-1) ** 2
    )
