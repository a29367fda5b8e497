"""Stopping rules for values near 0, unobserved events, undefined values and reducible nets."""

import math
from pathlib import Path

import numpy as np
import pytest

import spn
from spn.core.errors import AnalysisError
from spn.core.expr.nodes import call, tokens
from spn.core.measure import Average, Sojourn, Throughput, Utilisation
from spn.experiments.expectations import Outcome, check_expectations
from spn.io.loading import parse
from spn.simulation import simulate
from spn.simulation.estimators.absorption import absorption_probabilities
from spn.simulation.estimators.batch_means import GROUPS
from spn.simulation.estimators.intervals import (
    MAGNITUDE_SHARE,
    VarianceComponent,
    combine_variances,
    interval,
    unobserved_rate_bound,
)
from spn.simulation.estimators.magnitude import magnitude
from spn.simulation.estimators.recurrent_classes import marking_graph
from spn.simulation.estimators.value_ranges import MIN_EFFORT
from tests.tolerances import SIMULATION_TOLERANCE, assert_within_sampling_error

RENEWAL = """
    units none
    place a = 1  place b
    timed t : a -> b ~ uniform(0.5, 1.5)
    timed u : b -> a ~ uniform(0.5, 1.5)
"""


# --- the magnitude of terms -----------------------------------------------------------------------


def test_magnitude_is_that_of_the_largest_term() -> None:
    x, y = Throughput("x"), Throughput("y")
    assert magnitude(x) is None
    assert magnitude(2 * x / y) is None
    assert magnitude(x - y) == call("max", call("abs", x), call("abs", y))
    assert magnitude(3 * (x - y)) == 3 * magnitude(x - y)


def test_time_averages_that_are_added_are_one_time_average() -> None:
    """So 1 - P(up) is no difference of large terms, and a rare failure keeps its relative
    precision.
    """
    up = Average(tokens("up") > 0)
    assert magnitude(1 - up) == Average(call("abs", 1 - (tokens("up") > 0)))
    assert magnitude((Average(tokens("a")) - Average(tokens("b"))) / 2) is not None
    assert magnitude(Average(tokens("a") - tokens("b"))) == Average(
        call("abs", tokens("a") - tokens("b"))
    )
    assert magnitude(Average(tokens("a") - 1 > 0)) is None  # a condition is never negative
    assert magnitude(Average(tokens("a"), given="t")) is None
    assert magnitude(Utilisation("x") * Sojourn("p")) is None


def test_near_zero_a_width_is_judged_by_the_terms() -> None:
    part = VarianceComponent(variance=1e-8, freedom=60)
    difference = combine_variances(1e-5, (part,), 0.95, samples=64, magnitude=2.0)
    assert difference.near_zero
    assert difference.relative() == pytest.approx(difference.half_width / (MAGNITUDE_SHARE * 2.0))
    alone = combine_variances(1e-5, (part,), 0.95, samples=64)
    assert alone.relative() == pytest.approx(difference.half_width / 1e-5)
    clear = combine_variances(1.0, (part,), 0.95, samples=64, magnitude=2.0)
    assert not clear.near_zero and clear.relative() == pytest.approx(clear.half_width)


def test_cancellation_error_is_ignored() -> None:
    rows = np.column_stack([np.ones(10), np.linspace(1, 2, 10)])
    estimate = interval(rows, lambda a: float((a[0] + 1e8) - a[0] - 1e8), 0.95, magnitude=1e8)
    assert (estimate.value, estimate.half_width) == (0.0, 0.0)


def test_zero_value_terminates() -> None:
    """Two equal renewal processes: the difference of their throughputs is 0."""
    twice = (
        RENEWAL + "place c = 1  place d  timed v : c -> d ~ uniform(0.5, 1.5)  timed w : d -> c ~ "
        "uniform(0.5, 1.5)"
    )
    model = spn.parse(
        twice + "measure gap = throughput(t) - throughput(v)  measure rate = throughput(t)"
    )
    result = simulate(model, seed=1, max_firings=3e7)
    gap = result.measures["gap"]
    assert result.converged
    assert gap.half_width is not None and gap.half_width <= 0.01 * MAGNITUDE_SHARE * result["rate"]
    assert abs(gap.value) <= 2 * gap.half_width
    assert gap.note


def test_a_rare_event_keeps_its_relative_precision() -> None:
    """An outage of 0.001 in 1.001 s, however the measure is written."""
    model = spn.parse("""
        units none
        place up = 1  place down
        timed fail : up -> down ~ uniform(0.5, 1.5)
        timed mend : down -> up ~ uniform(0.0005, 0.0015)
        measure direct = P(#down == 1)
        measure inverse = 1 - P(#up == 1)
    """)
    result = simulate(model, seed=1, precision=0.02)
    for v in result.measures.values():
        assert v.half_width is not None and v.half_width <= 0.02 * v.value
        assert_within_sampling_error(v, 0.001 / 1.001, at_most=0.05)


def test_staleness_of_a_single_worker_is_0_at_once() -> None:
    result = simulate(spn.load("models/intro/async_ps.spn", workers=1), seed=1, max_firings=2e6)
    staleness = result.measures["staleness"]
    assert result.converged
    assert (staleness.value, staleness.half_width) == (0.0, 0.0)


# --- what was never seen --------------------------------------------------------------------------


NEVER = """
    units none
    place a = 1  place b
    timed soon : a -> b ~ det(1)
    timed late : a -> b ~ det(2)
    timed back : b -> a ~ exp(rate = 1)
    measure never = throughput(late)
    measure share = P(#b <= 1)
    measure twice = E(#a | late)
    measure rate  = throughput(back)
"""


def test_unobserved_event_is_not_reported_impossible() -> None:
    """The second delay is longer than the first: its transition can fire by the marking, yet never
    does.
    """
    result = simulate(spn.parse(NEVER), seed=1)
    never, share, twice = (result.measures[n] for n in ("never", "share", "twice"))
    assert result.converged and result.details["firings"] >= MIN_EFFORT
    assert never.value == 0.0 and never.note
    batches = result.details["batches"]
    grouped = batches - batches % GROUPS
    exposure = result.details["simulated_time"] * grouped / batches
    # At 95 % the four streams weigh more than the rule of three.
    # The tolerance is a regression guard: `exposure` assumes batches of equal duration.
    assert never.half_width == pytest.approx(4 / exposure, rel=0.1)
    assert share.value == pytest.approx(1.0) and share.half_width == 0.0  # no marking has more
    assert math.isnan(twice.value)
    assert any("never" in str(note) and "seen" in str(note) for note in result.notes)


def test_the_rule_of_three() -> None:
    assert unobserved_rate_bound(0.95, 1000.0, 1) == pytest.approx(0.0029957, rel=1e-4)
    assert unobserved_rate_bound(0.95, 1000.0, 4) == 0.004
    assert unobserved_rate_bound(0.95, 0.0, 1) == math.inf


def test_a_time_average_that_never_varied_has_no_interval() -> None:
    model = spn.parse(
        NEVER.replace("late : a -> b", "late : a -> b, c") + "place c  measure none = P(#c > 0)"
    )
    none = simulate(model, seed=1).measures["none"]
    assert (none.value, none.half_width) == (0.0, math.inf)


def test_expectations_on_unobserved_events(tmp_path: Path) -> None:
    """Decided as soon as the run is long enough to have seen it; not before."""
    file = tmp_path / "never.spn"
    file.write_text(NEVER + "expect never == 0 within abs 1e-4  expect never < 1e-3")
    assert [v.outcome for v in check_expectations(spn.load(file), "simulate", seed=1)] == [
        Outcome.PASS,
        Outcome.PASS,
    ]
    file.write_text(NEVER + "expect never == 1e-9 within 1 %")
    assert [
        v.outcome for v in check_expectations(spn.load(file), "simulate", seed=1, max_firings=2e6)
    ] == [Outcome.UNDECIDED]


def test_constant_measure_is_exact() -> None:
    model = spn.parse(
        RENEWAL
        + "place p = 7  place z  timed x : 8*p -> z ~ det(1)  timed y : z -> 8*p ~ det(1)"
        + "measure none = throughput(x)  measure seven = E(#p)  measure all = P(#a + #b == 1)"
    )
    result = simulate(model, seed=1, max_firings=100_000)
    assert [result[n] for n in ("none", "seven", "all")] == pytest.approx([0, 7, 1])
    assert all(v.half_width == 0 for v in result.measures.values())
    assert result.converged


def test_a_rare_event_is_not_taken_for_impossible() -> None:
    """First seen after thousands of firings: an early batch without it must not end the run."""
    model = spn.parse(
        RENEWAL + "place c = 1  place d  timed v : c -> d ~ det(2000)  timed w : d -> c ~ det(1)  "
        "measure m = throughput(v)"
    )
    result = simulate(model, seed=1)
    assert result["m"] == pytest.approx(1 / 2001, rel=SIMULATION_TOLERANCE)


@pytest.mark.heavy
@pytest.mark.parametrize("seed", range(2))
def test_periodic_rare_event_has_a_nonzero_interval(seed: int) -> None:
    """Once in 2001 s, with faster noise beside it: batches that each hold the event once say
    nothing about how often it comes. Intervals at 99 %; what is deterministic misses none.
    """
    model = spn.parse(
        RENEWAL
        + "place c = 1  place d  timed v : c -> d ~ det(2000)  timed w : d -> c ~ det(1)"
        + "measure often = throughput(v)  measure share = P(#d == 1)"
    )
    result = simulate(model, seed=seed, confidence=0.99)
    for v in result.measures.values():
        assert v.half_width is not None
        assert abs(v.value - 1 / 2001) <= v.half_width


def test_an_undefined_measure_ends_the_run() -> None:
    text = (
        RENEWAL
        + "place z  place y  timed never : 2*a, z -> y ~ det(1)  timed fill : 3*a -> z ~ det(1)"
    )
    model = spn.parse(
        text + "measure m = E(#a | never)  measure n = throughput(never) / throughput(never)  "
        "measure o = sojourn(y)"
    )
    result = simulate(model, seed=1, max_firings=100_000)
    assert all(math.isnan(v.value) for v in result.measures.values())
    assert result.converged
    assert any("undefined" in str(note) for note in result.notes)


# --- classes --------------------------------------------------------------------------------------

RACE = """
    units none
    place s = 1  place a  place b  place c
    timed x : s -> a ~ {distribution}
    timed y : s -> b ~ exp(rate = 2)
    timed p : a -> c ~ lognormal(mean = 2, cv = 1)
    timed q : c -> a ~ det(1)
    timed r : b -> 2*b ~ exp(rate = 1) when #b < 3  servers 1
    measure rate = throughput(p)
    measure left = E(#b)
"""


def test_absorption_probabilities_of_exponential_races_are_exact() -> None:
    """exp(2) against exp(2), then a chain in one of the classes; markings on the way with one
    candidate of any distribution are no obstacle.
    """
    graph = marking_graph(spn.parse(RACE.format(distribution="exp(rate = 2)")).net)
    assert graph is not None
    probabilities = absorption_probabilities(graph)
    assert probabilities is not None and sorted(probabilities) == pytest.approx([0.5, 0.5])
    erlang = marking_graph(spn.parse(RACE.format(distribution="erlang(2, mean = 1)")).net)
    assert erlang is not None and absorption_probabilities(erlang) is None


def test_absorption_probabilities_through_a_loop() -> None:
    """A walk on 0..4 from 1, up with 2/3: ruin has probability ((1/2)^1 - (1/2)^4) / (1 -
    (1/2)^4).
    """
    graph = marking_graph(
        spn.parse("""
        units none
        place n = 1  place on = 1  place off
        timed up   : n, on -> 2*n, off ~ exp(rate = 2) when #n > 0 and #n < 4
        timed down : n, on -> off      ~ exp(rate = 1) when #n > 0 and #n < 4
        timed next : off -> on         ~ lognormal(mean = 1, cv = 1)
        """).net
    )
    assert graph is not None
    probabilities = absorption_probabilities(graph)
    assert probabilities is not None
    ruined = next(
        p
        for p, c in zip(probabilities, graph.closed, strict=True)
        if next(iter(c.markings))[0] == 0
    )
    assert ruined == pytest.approx((0.5 - 0.5**4) / (1 - 0.5**4), rel=1e-12)


def test_exact_probabilities_leave_only_the_long_runs_to_estimate() -> None:
    result = simulate(spn.parse(RACE.format(distribution="exp(rate = 2)")), seed=1)
    assert result.converged
    assert "exact absorption probabilities" in result.reason
    assert result.measures["left"].half_width == 0.0 and result["left"] == pytest.approx(1.5)
    assert result["rate"] == pytest.approx(0.5 / 3, rel=SIMULATION_TOLERANCE)
    assert result.details["firings"] < 1e6
    assert [(c.kind, c.probability) for c in result.classes] == [
        ("dead", pytest.approx(0.5)),
        ("recurrent", pytest.approx(0.5)),
    ]


def test_probabilities_by_many_short_runs() -> None:
    """erlang(2, mean 1) is before exp(2) with probability 1/4."""
    result = simulate(
        spn.parse(RACE.format(distribution="erlang(2, mean = 1)")),
        seed=2,
        precision=0.1,
        confidence=0.999,
    )
    assert result.converged
    assert "short runs" in result.reason
    for name, expected in (("rate", 0.25 / 3), ("left", 0.75 * 3)):
        v = result.measures[name]
        assert v.half_width is not None
        assert abs(v.value - expected) <= v.half_width


@pytest.mark.slow
def test_engines_and_workers_agree_on_classes() -> None:
    model = spn.parse(RACE.format(distribution="erlang(2, mean = 1)"))
    first, *others = [
        simulate(model, seed=3, precision=0.2, n_jobs=w, engine=e).measures
        for w, e in ((1, "python"), (1, "compiled"), (3, "compiled"))
    ]
    for other in others:
        for name, v in other.items():
            assert (v.value, v.half_width) == pytest.approx(
                (first[name].value, first[name].half_width), rel=1e-9
            )


def test_a_class_of_tiny_probability_has_its_exact_weight() -> None:
    text = (
        "units none  place s = 1  place a  place b  timed x : s -> a ~ exp(rate = 1)  timed y : "
        "s -> b ~ exp(rate = 1e-7)"
    )
    text += (
        "  timed p : a -> a ~ exp(rate = 3)  timed q : b -> b ~ lognormal(mean = 2, cv = 1)  "
        "measure rare = throughput(q)"
    )
    result = simulate(spn.parse(text), seed=1)
    assert result.converged
    assert result["rare"] == pytest.approx(0.5e-7, rel=SIMULATION_TOLERANCE)


def test_an_absorbing_marking_needs_no_run() -> None:
    """Absorption after e^20 cycles on average; nothing but the marking where it ends matters."""
    model = spn.parse("""
        units none
        place n = 20  place dead
        timed up   : n -> 2*n ~ exp(rate = 100) when #n > 0 and #n < 40  servers 1
        timed down : n ->     ~ exp(rate = 1)  servers 1
        immediate die : !n, !dead -> dead
        measure gone = P(#dead == 1)
    """)
    result = simulate(model, seed=1, max_firings=1000)
    assert result.converged and result["gone"] == 1.0
    (only,) = result.classes
    assert (only.kind, only.probability) == ("dead", 1.0)


# --- clocks without number ------------------------------------------------------------------------


def test_more_clocks_than_memory_is_an_error() -> None:
    model = spn.parse(
        "units none  place a = 10000000000  timed t : a -> ~ erlang(k = 2, rate = 1) servers "
        "inf  measure m = throughput(t)"
    )
    with pytest.raises(AnalysisError, match=r"E0707.*10,000,000,000 clocks of t"):
        simulate(model, seed=1, horizon=1.0)


EVADED = """units none place a = 2, b, c
    timed t : a, !2*b -> b ~ det(3)  servers 1  timed u : b -> c ~ det(2) servers 2  timed v : c, ?b -> a ~ det(1)
    measure rate = throughput(v)  measure idle = E(#a)"""


def test_a_dead_marking_that_times_exclude() -> None:
    """Two tokens in c are dead, but the constant delays never let both get there: the net goes
    round forever, t every 4.
    """
    model = spn.parse(EVADED)
    graph = marking_graph(model.net)
    assert graph is not None and graph.evadable and [c.absorbing for c in graph.closed] == [True]
    exact = spn.solve(model, method="deterministic")
    result = simulate(model, seed=1)
    assert result.converged and exact["rate"] == pytest.approx(0.25)
    for name, v in result.measures.items():
        assert v.value == pytest.approx(exact[name], abs=(v.half_width or 0) + 1e-12)
    shares = {
        b["low"]: b["share"]
        for b in spn.histogram(model, "#a", method="simulate", seed=1).details["bins"]
    }
    assert sum(n * p for n, p in shares.items()) == pytest.approx(exact["idle"], abs=1e-2)
    assert not marking_graph(
        spn.parse(EVADED.replace("det(3)", "exp(mean = 3)").replace("det(2)", "exp(mean = 2)")).net
    ).evadable


def test_deterministic_replications_account_for_a_partial_period() -> None:
    """10,000 firings are no integer of rounds of three: each of the equal replications is off by
    the same.
    """
    round_ = (
        "place a = 1, b, c timed t : a -> b ~ det(3) timed u : b -> c ~ det(2) timed v : c -> a "
        "~ det(1)"
    )
    more = "place d = 1, e timed w : d -> e ~ det(0.7) timed x : e -> d ~ det(0.4)"
    for net in (round_, f"{round_} {more}"):
        result = simulate(
            spn.parse(f"units none {net} measure rate = throughput(t) measure share = P(#a > 0)"),
            seed=1,
            replications=8,
        )
        for name, expected in (("rate", 1 / 6), ("share", 0.5)):
            v = result.measures[name]
            assert abs(v.value - expected) <= (v.half_width or 0) + 1e-12


@pytest.mark.parametrize(("name", "staleness"), [("async_ps", 3), ("sync_ps", 0)])
def test_a_constant_measure_has_no_error(name: str, staleness: int) -> None:
    result = simulate(spn.load(f"sgd/{name}.spn", layers=2), seed=1, precision=0.1)
    estimate = result.measures["staleness"]
    assert (estimate.value, estimate.half_width) == (pytest.approx(staleness), 0)
    assert "inf" not in str(result)


@pytest.mark.heavy
def test_a_constant_staleness_is_proved_without_a_reachability_graph() -> None:
    """All other workers always hold a gradient, and the server applies 4 gradients per update."""
    result = simulate(spn.load("sgd/k_batch.spn", workers=16, needed=4), seed=1, precision=0.1)
    estimate = result.measures["staleness"]
    assert (estimate.value, estimate.half_width) == (pytest.approx(15 / 4), pytest.approx(0))


def test_a_run_without_selected_measures_lets_its_queue_fill() -> None:
    """An M/M/1 queue at load 0.95 holds 19 jobs; the false-alarm probability is about 1e-4."""
    model = parse("""units none  place q  timed arrive : -> q ~ exp(rate = 0.95)
        timed serve : q -> ~ exp(rate = 1) servers 1
        measure length = E(#q)  measure first = E(time until #q > 0)""")
    result = simulate(model, seed=1, precise_for=["first"], precision=0.2)
    length = result.measures["length"]
    assert abs(length.value - 19) <= 2 * length.error < 10
