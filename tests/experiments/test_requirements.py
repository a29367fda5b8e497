"""Answers to requirements, against Erlang's C formula and that of Pollaczek and Khinchine.

Each simulated answer is wrong with a probability of at most 1e-3.
"""

import math
from pathlib import Path

import pytest
from scipy.optimize import brentq

import spn
from spn.core import budget
from spn.experiments.requirements import RequirementCheck
from tests.experiments.queues import erlang_c, mean_response, single_server, source

DESK = Path(__file__).parents[1] / "data/pictures/desk.spn"
SURE = {"method": "simulate", "seed": 1, "confidence": 0.999, "n_jobs": 1}


def wait(agents, tickets=20):
    """Return the mean wait of the desk in minutes, for tickets per hour."""
    load = tickets * 9 / 60
    return erlang_c(agents, load) * 9 / (agents - load) if load < agents else math.inf


def in_2_min(agents, tickets=20):
    load = tickets * 9 / 60
    return 1 - erlang_c(agents, load) * math.exp(-(agents - load) * 2 / 9) if load < agents else 0


def list_answers(table, *names):
    return [tuple(point[name] for name in names) for point in table.details["answer"]]


def compare_curve(rate, require, **options):
    return spn.compare(source("net", rate, "count"), {"x": range(1, 8)}, require=require, **options)


def test_the_number_of_agents_agrees_with_erlang_c():
    sizes = range(2, 8)  # Two agents are overloaded, and three have a load of exactly 1.
    table = spn.compare(DESK, {"agents": sizes}, require="in_2_min >= 90 %", seed=1)
    assert [row.meets for row in table] == [in_2_min(n) >= 0.9 for n in sizes]
    assert table.summary == (
        "The smallest value of agents that meets `in_2_min >= 90 %` is 6, of the 6 values tried.",
    )
    assert table.measure == "in_2_min" and table.converged


@pytest.mark.parametrize(
    "text",
    [
        "wait <= 1 min",
        "60 s >= wait",
        "sojourn(queue) < 1 min",
        "(wait + 9 min) * 2 <= (19 + 1) * 1 min",
        "E(#queue) <= tickets * 1 min",
        "9 * E(#queue) <= E(#talking)",
    ],
)
def test_equivalent_conditions_have_one_answer(text):
    table = spn.compare(DESK, {"agents": [7, 5, 6]}, require=text, n_jobs=1)
    assert [row.meets for row in table] == [wait(n) <= 1 for n in (7, 5, 6)]
    assert list_answers(table, "agents") == [(6,)]


def test_the_highest_load_agrees_with_erlang_c():
    table = spn.compare(DESK, crossing=("tickets", "5/h", "19/h"), require="wait <= 2 min")
    (crossing,) = table.details["crossings"]
    expected = brentq(lambda tickets: wait(4, tickets) - 2, 5, 19)
    assert crossing["low"] <= expected / 3600 <= crossing["high"] <= 1.0001 * crossing["low"]
    assert table.summary[0] == (
        "The model meets `wait <= 2 min` at every value of tickets tried from 5/h (the lowest) up "
        f"to {expected:.4g}/h."
    )


@pytest.mark.parametrize(
    ("rate", "require", "sentence"),
    [
        ("x", "rate <= 3.5/s", "The largest value of x that meets `rate <= 3.5/s` is 3"),
        ("x", "rate >= 1/s", "Every value of x from 1 to 7 meets `rate >= 1/s`."),
        ("x", "rate > 3/s", "The smallest value of x that meets `rate > 3/s` is 4"),
        ("x * (8 - x)", "rate >= 15/s", "The values of x that meet `rate >= 15/s` are 3 to 5"),
        ("x * (8 - x)", "rate <= 12/s", "that meet `rate <= 12/s` are 1 to 2, and 6 to 7"),
        ("x", "rate == 4.2/s within 10 %", "that meets `rate == 4.2/s within 10 %` is 4"),
        ("x", ["rate >= 2/s", "x <= 3"], "that meet both requirements are 2 to 3"),
        ("x * (8 - x)", "rate >= 17/s", "The nearest is x = 4, where `rate` is 16/s."),
    ],
)
def test_no_measure_is_taken_to_be_monotone(rate, require, sentence):
    scope = "" if sentence.endswith(".") else ", of the 7 values tried."
    assert compare_curve(rate, require, n_jobs=1).summary[0].endswith(sentence + scope)


@pytest.mark.parametrize(
    ("kind", "values", "limit", "sentence"),
    [
        ("count", [1, 2, 4, 12], 0, "The 4 values of x tried from 1 to 12 all meet"),
        ("number", [1, 2, 3], 0, "The 3 values of x tried from 1 to 3 all meet"),
        ("count", [1, 4, 6, 9, 12], 30, "are 4, 6 and 9, of the 5 values tried."),
        ("number", range(1, 13), 25, "are the 8 tried from 3 to 10, of the 12 values tried."),
    ],
)
def test_values_between_those_tried_are_not_claimed(kind, values, limit, sentence):
    model = source("net", "x * (13 - x)", kind)
    table = spn.compare(model, {"x": values}, require=f"rate >= {limit}/s", n_jobs=1)
    assert sentence in table.summary[0]


def test_a_crossing_claims_nothing_beyond_its_range():
    model = source("net", "x * (8 - x)")
    table = spn.compare(model, crossing=("x", 1, 7), require="rate <= 12/s", n_jobs=1)
    assert table.summary[0].endswith(
        "tried from 1 (the lowest) up to 2 and from 6 up to 7 (the highest)."
    )


def test_both_edges_of_a_range_are_found():
    model = source("net", "x * (8 - x)")
    table = spn.compare(model, crossing=("x", 1, 7), require="rate >= 14/s", n_jobs=1)
    found = [(crossing["holds"], crossing["at"]) for crossing in table.details["crossings"]]
    assert found == [("above", pytest.approx(4 - 2**0.5)), ("below", pytest.approx(4 + 2**0.5))]


def test_a_range_between_two_points_of_the_scan_is_found():
    model = source("net", "x * (8 - x)")
    table = spn.compare(model, crossing=("x", 1, 7.4), require="rate >= 15.99/s", n_jobs=1)
    assert not any(row.meets for row in table)
    assert table.summary[0].endswith("at every value of x tried from 3.9 up to 4.1.")
    *_, first, second = spn.plot(table).charts[0].series
    assert (*first.x, *first.y, *second.x) == pytest.approx((3.9, 15.99, 4.1), rel=1e-5)


def test_a_gap_in_the_values_is_pointed_out():
    table = spn.compare(source("net", "x", "count"), {"x": [2, 4, 8]}, require="rate >= 5/s")
    assert table.summary[0].endswith("tried. The values between 4 and 8 were not tried.")


def test_a_short_run_that_missed_the_busy_periods_does_not_decide():
    """The recursion of Kiefer and Wolfowitz gives 979 ± 6 ms from 4e8 jobs; short runs give less."""
    model = spn.parse("""place waiting order fifo, idle = 8, busy
timed arrive : -> waiting ~ exp(rate = 70/s)
immediate start : waiting, idle -> busy
timed done : busy -> idle ~ lognormal(mean = 100 ms, cv = 1.5) servers inf
measure p99 in ms = quantile(0.99, time from arrive to done)""")
    for seed in (0, 1, 10):
        table = spn.compare(model, require="p99 <= 900 ms", seed=seed, max_firings=2e6, n_jobs=1)
        assert not table[0].meets
    # The interval reaches far up, but that must not keep its lower end from refuting a limit.
    (row,) = spn.compare(model, require="p99 <= 750 ms", seed=1, max_firings=5e6, n_jobs=1)
    assert row.meets is False and 0.75 < row.measures["p99"].low < 0.979 < row.measures["p99"].high
    with pytest.raises(spn.ModelError, match="write 900 ms"):
        spn.compare(model, require="p99 <= 900")


def test_a_time_limit_keeps_the_first_run(monkeypatch):
    def solve(model, method, **options):
        if "max_firings" not in options:
            raise budget.time_limit_error()
        return spn.solve(model, method, **options)

    monkeypatch.setattr("spn.experiments.requirements.solve", solve)
    condition = f"response <= {mean_response(0.5)} s"
    table = spn.compare(single_server(), require=condition, precision=1e-6, **SURE)
    assert table[0]["response"] == pytest.approx(mean_response(0.5), rel=0.02)


def test_a_column_of_staleness_can_have_a_limit():
    """With 4 equal workers, a gradient waits for 3 others on average, and for more in the tail."""
    conditions = ["staleness <= 3.5", "staleness_p99 >= 3"]
    table = spn.compare("sgd/async_ps.spn", require=conditions, seed=1)
    assert table[0].meets and "guarantees" not in table.details


def test_the_best_of_several_parameters():
    grid = {"agents": [4, 5, 6], "tickets": ["10/h", "15/h"]}
    meeting = [(n, x) for n in grid["agents"] for x in (10, 15) if wait(n, x) <= 0.5]
    assert meeting == [(4, 10), (5, 10), (5, 15), (6, 10), (6, 15)]
    table = spn.compare(DESK, grid, require="wait <= 30 s")
    assert list_answers(table, "agents", "tickets") == [(4, 10 / 3600), (5, 15 / 3600)]
    assert "if agents should be small and tickets should be large" in table.summary[0]
    table = spn.compare(DESK, grid, require="wait <= 30 s", measure="agents / tickets", best="min")
    assert list_answers(table, "agents", "tickets") == [(5, 15 / 3600)]


def test_a_lower_limit_on_a_percentage_may_be_a_fraction():
    table = spn.compare(DESK, {"agents": [5, 6]}, require="in_2_min >= 0.9", n_jobs=1)
    assert [row.meets for row in table] == [in_2_min(n) >= 0.9 for n in (5, 6)]


@pytest.mark.parametrize(
    ("condition", "smallest"),
    [("busy <= 75 %", 8), ("busy < 75 %", 9), ("throughput(done) >= 100/s", 7)],
)
def test_an_exact_value_may_equal_its_limit(condition, smallest):
    """100 requests per second of 60 ms keep 6 threads busy, and none is lost."""
    model = spn.parse("""param threads : count = 8
    place queue, idle = threads, serving
    timed arrive : -> queue ~ exp(rate = 100/s)
    immediate start : queue, idle -> serving
    timed done : serving -> idle ~ exp(mean = 60 ms) servers inf
    measure busy in % = E(#serving) / threads""")
    table = spn.compare(model, {"threads": range(7, 13)}, require=condition, n_jobs=1)
    assert [row.meets for row in table] == [n >= smallest for n in range(7, 13)]


def test_prices_choose_the_cheapest_alternative():
    """Of the designs with x * y >= 4, a unit of the rate costs (3 x + y) / (x y)."""
    model = spn.parse("""param x : count = 1  param y : count = 1
    timed work : -> ~ exp(rate = x * y * 1/s)  measure rate = throughput(work)""")
    grid = {"x": [1, 2, 3], "y": [1, 2, 4]}
    conditions = ["rate >= 4/s", "rate <= 6/s"]
    table = spn.compare(model, grid, require=conditions, prices={"x": 3, "y": 1}, n_jobs=1)
    assert list_answers(table, "x", "y") == [(1, 4)]


def test_a_requirement_over_a_horizon_counts_the_unfinished_jobs():
    """Each job takes 10 s, so none finishes within the horizon, and none within 8 s."""
    model = spn.parse("""place p  timed arrive : -> p ~ exp(rate = 1/s)
        timed serve : p -> ~ det(10 s) servers inf  measure stay = sojourn(p)""")
    for condition, meets in {
        "stay <= 8 s": False,
        "quantile(0.9, time from arrive to serve) <= 11 s": True,
        "P(time from arrive to serve <= 8 s) >= 0.1": False,
    }.items():
        assert spn.compare(model, require=condition, horizon=5, seed=1)[0].meets is meets


def test_a_crossing_is_a_triple():
    with pytest.raises(spn.SpnError, match="a parameter and two values"):
        spn.compare(DESK, crossing="tickets=5/h..19/h", require="wait <= 2 min")


def test_the_best_of_several_models():
    models = [source(name, rate) for name, rate in {"a": "1", "b": "2", "c": "3"}.items()]
    table = spn.compare(models, require="rate <= 2.5/s", n_jobs=1)
    assert table.summary[0].endswith("`rate` is highest for b (2/s), and lowest for a (1/s).")
    assert spn.plot(table).charts[0].categories == ("a (meets)", "b (meets)", "c (fails)")
    assert spn.plot(table).render()


def test_a_simulation_runs_only_as_long_as_its_verdict_needs():
    loads = [0.2, 0.5, 0.6, 1, 1.2]
    limit = 1.002 * mean_response(0.5)
    table = spn.compare(single_server(), {"load": loads}, require=f"response <= {limit} s", **SURE)
    assert [row.meets for row in table] == [True, True, False, False, False]
    far, near, _, critical, overloaded = (row.result.details["firings"] for row in table)
    assert 2 * far < near
    assert max(critical, overloaded) < 6e6
    assert table.converged and "NOT CONVERGED" not in str(table)


def test_a_value_at_the_limit_leaves_two_candidates():
    limit = mean_response(0.5)
    grid = {"load": [0.4, 0.5, 0.6]}
    table = spn.compare(
        single_server(), grid, require=f"response <= {limit} s", precision=0.01, **SURE
    )
    assert [row.meets for row in table] == [True, None, False]
    assert table.summary[0].endswith("is 0.4 or 0.5, of the 3 values tried.")
    assert table.summary[1].startswith("load = 0.5 is too close to call.")
    best = spn.compare(
        single_server(),
        grid,
        require=f"response <= {limit} s",
        measure="10 * load",
        best="max",
        precision=0.01,
        **SURE,
    )
    assert sorted(list_answers(best, "load")) == [(0.4,), (0.5,)]


def test_a_wait_that_is_seldom_seen_plainly_meets_its_limit():
    assert wait(12) < 1e-4
    table = spn.compare(DESK, {"agents": [4, 12]}, require="wait <= 1 min", **SURE)
    assert [row.meets for row in table] == [False, True]
    assert table[1].result.details["firings"] < 6e6


def test_a_run_without_an_estimate_decides_nothing():
    model = single_server("det(10 s)")
    condition = "P(time from arrive to serve <= 20 s) >= 0.1"
    table = spn.compare(model, require=condition, horizon=1e-9, replications=100)
    assert table[0].meets is None


def test_an_infinite_mean_meets_no_limit():
    model = single_server("pareto(alpha = 1.5, scale = 1/3 * 1 s)")
    table = spn.compare(model, require="response <= 1000 s", max_firings=3e6, **SURE)
    assert table[0].meets is not True


def test_the_table_and_the_plot_show_the_limit():
    table = compare_curve("x", "rate >= 2.5/s * (1 + x / 100)", n_jobs=1)
    assert [cells[-1] for cells in table.to_table().rows] == ["no"] * 2 + ["yes"] * 5
    _, limit, rings, answer = spn.plot(table).charts[0].series
    assert limit.y == pytest.approx([2.5 + x / 40 for x in range(1, 8)])
    assert rings.x == (3, 4, 5, 6, 7)
    assert (answer.x, answer.y) == ((3,), (3,))


def test_a_small_limit_is_not_hidden_by_large_values():
    (chart,) = spn.plot(compare_curve("x * x * x", "rate <= 2/s", n_jobs=1)).charts
    assert chart.y.high is None and chart.y.focus == (0, 1)
    (chart,) = spn.plot(compare_curve("x", "rate >= 2/s", n_jobs=1)).charts
    assert chart.y.focus is None


def test_a_checkpoint_keeps_verdicts_only_for_the_same_requirement(tmp_path):
    options = {"checkpoint": tmp_path / "points", "n_jobs": 1}
    for limit, answer, is_resumed in ((2.5, 3, False), (2.5, 3, True), (4.5, 5, False)):
        table = compare_curve("x", f"rate >= {limit}/s", **options)
        assert list_answers(table, "x") == [(answer,)]
        assert ("resumed" in str(table)) == is_resumed


def test_an_invalid_point_is_not_taken_for_a_failure():
    table = spn.compare(source("net", "x", "count"), {"x": [0, 1, 2]}, require="rate >= 2/s")
    assert [row.meets for row in table] == [None, False, True]
    assert table.summary[1].startswith("x = 0 has no result")


@pytest.mark.parametrize(
    ("require", "options", "words"),
    [
        ("rate >= 2/s", {}, "largest value of x that is known to meet `rate >= 2/s` is 3,"),
        ("rate <= 5/s", {"measure": "rate", "best": "min"}, "that are known to meet"),
    ],
)
def test_a_point_without_a_result_is_no_answer(require, options, words):
    model = source("net", "(5 - x)", "count")
    table = spn.compare(model, {"x": [1, 3, 8, 12]}, require=require, n_jobs=1, **options)
    assert [row.meets for row in table] == [True, True, None, None]
    assert list_answers(table, "x") == [(3,)] and words in table.summary[0]
    assert table.summary[1].startswith("x = 8 and 12 have no result")


@pytest.mark.parametrize(
    ("text", "code"),
    [
        ("waiting <= 2 min", "E0201"),
        ("wait <= 2", "E0302"),
        ("wait <= 2/s", "E0302"),
        ("in_2_min >= 90", "E0301"),
        ("busy <= 0.5", "E0301"),
        ("0.5 > busy", "E0301"),
        ("wait", "E0115"),
        ("wait <= 2 min and busy <= 80 %", "E0101"),
        ("wait <= 2 min where agents = 3", "E0101"),
    ],
)
def test_a_bad_condition_is_refused_before_any_point_is_solved(text, code):
    solved = []
    with pytest.raises(spn.ModelError, match=code):
        spn.compare(DESK, {"agents": [4, 5]}, require=text, progress=lambda *x: solved.append(x))
    assert not solved


def test_a_measure_in_backquotes_keeps_its_column_and_unit():
    model = spn.parse("timed t : -> ~ det(1 s)  measure `my rate` in 1/min = throughput(t)")
    table = spn.compare(model, require="`my rate` >= 50/min")
    assert table[0].meets and {n: e.unit for n, e in table.measures.items()} == {"my rate": "1/min"}


def test_only_the_run_of_an_undecided_requirement_is_repeated(monkeypatch):
    """The throughput is exactly its limit, whereas the median of about 1 is far from its own."""
    model = spn.parse("""units none  place q
        timed arrive : -> q ~ uniform(0, 2)  timed serve : q -> ~ uniform(0.5, 1.5) servers inf
        measure median = quantile(0.5, time from arrive to serve)
        measure rate = throughput(serve)""")
    solved = []

    def record(model, *arguments, **options):
        solved.append(list(model.measure_names))
        return spn.solve(model, *arguments, **options)

    monkeypatch.setattr("spn.experiments.requirements.solve", record)
    monkeypatch.setattr("spn.experiments.requirements.FIRST_FIRINGS", 1_500_000)
    check = RequirementCheck(texts=("median <= 2", "rate <= 1"), n_points=1, max_firings=2_000_000)
    monkeypatch.setattr("spn.experiments.requirements.RESOLUTION", 1e-6)
    result = check(model, "simulate", seed=1)
    assert solved == [["median", "rate"], ["rate"]]
    assert [verdict.holds for verdict in result.properties.values()] == [True, None]
    assert result["median"] == pytest.approx(1, rel=0.01)


@pytest.mark.parametrize("options", [{}, SURE])
def test_condition_on_a_sum_over_replicas(options):
    """The requirement is built separately from the net, and must still find its replicas."""
    model = spn.parse("""for i in 1..2 {
        place up[i] = 1, down[i]
        timed fail[i] : up[i] -> down[i] ~ weibull(mean = 90 h, cv = 0.7)
        timed fix[i] : down[i] -> up[i] ~ gamma(mean = 10 h, cv = 0.5)
    }
    measure outage = P(sum(#up[i] for i in 1..2) < 1)""")
    (row,) = spn.compare([model], require="outage <= 0.012", **options)
    assert row.meets
    assert abs(row["outage"] - 0.01) <= (row.measures["outage"].error or 1e-12)
