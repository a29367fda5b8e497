"""The delays of the jobs that start in a window, against Lindley's recursion."""

import math
from dataclasses import replace
from functools import cache

import numpy as np
import pytest

import spn
from spn.core.measure import select_jobs
from spn.io.writing import model_text
from spn.simulation.estimators import horizon_delays

RISING = """
place calm = 1, waiting
timed rise   : calm -> ~ det(10 s)
timed arrive : -> waiting ~ exp(rate = if(#calm == 1, 0.5/s, 1/s))
timed serve  : waiting -> ~ exp(mean = 0.8 s)  servers 1
"""
SPELLINGS = """
measure mean  = E(time from arrive to serve) over 10 s..20 s
measure late  = P(time from arrive to serve > 2 s) over 10 s..20 s
measure p90   = quantile(0.9, time from arrive to serve) over 10 s..20 s
measure worst = E(longest time from arrive to serve) over 10 s..20 s
measure stay  = sojourn(waiting) over 10 s..20 s
measure early = E(time from arrive to serve) over 0 s..4 s
measure rise_ = mean - early
"""
# Job k starts at 2k s and takes 2 + k s. Arrivals tie with departures at 8 s, 14 s and so on.
CONSTANT = """
param service : time = 3 s
place queue
timed arrive : -> queue ~ det(2 s)
timed serve  : queue -> ~ det(service)  servers 1
"""
CLOSING = """
place open = 1, queue
timed close  : open -> ~ det(10 s)
timed arrive : ?open -> queue ~ exp(rate = 1/s)
timed serve  : queue -> ~ exp(rate = 2/s)  servers 1
"""


@cache
def run_lindley():
    """Return the arrivals and delays of RISING in many runs, with the shape (jobs, runs)."""
    rng = np.random.default_rng(1)
    expected = rng.exponential(size=(45, 200_000)).cumsum(axis=0)  # arrivals so far, on average
    arrivals = np.where(expected < 5, 2 * expected, expected + 5)
    departure = 0.0
    delays = []
    for arrival in arrivals:
        departure = np.maximum(departure, arrival) + rng.exponential(0.8, len(arrival))
        delays.append(departure - arrival)
    return arrivals, np.array(delays)


def select(start, end):
    arrivals, delays = run_lindley()
    return delays[(start < arrivals) & (arrivals <= end)]


@cache
def compute_expected():
    arrivals, delays = run_lindley()
    times = select(10, 20)
    return {
        "mean": times.mean(),
        "late": (times > 2).mean(),
        "p90": np.quantile(times, 0.9),
        "worst": np.where((arrivals > 10) & (arrivals <= 20), delays, 0).max(axis=0).mean(),
        "stay": times.mean(),
        "early": select(0, 4).mean(),
        "rise_": times.mean() - select(0, 4).mean(),
    }


def assert_close(estimate, expected):
    assert abs(estimate.value - expected) <= 2 * estimate.half_width < 0.25 * expected


@pytest.mark.parametrize("engine", ["auto", "python"])
def test_every_spelling_agrees_with_the_recursion(engine):
    result = spn.solve(spn.parse(RISING + SPELLINGS), seed=1, replications=2000, engine=engine)
    for name, expected in compute_expected().items():
        assert_close(result.measures[name], expected)


@pytest.mark.heavy
def test_intervals_cover():
    """Of 100 intervals at 95 %, fewer than 88 cover with a probability of 0.0015."""
    model = spn.parse(RISING + SPELLINGS)
    results = [spn.simulate(model, seed=k, replications=400, n_jobs=1) for k in range(100)]
    for name, expected in compute_expected().items():
        estimates = (result.measures[name] for result in results)
        assert sum(e.low <= expected <= e.high for e in estimates) >= 88, name


def test_a_window_is_a_horizon_with_a_warm_up():
    text = RISING + "measure mean = E(time from arrive to serve)"
    window = spn.simulate(spn.parse(text + " over 10 s..20 s"), seed=1, replications=50)
    horizon = spn.simulate(spn.parse(text), seed=1, replications=50, warmup=10, horizon=20)
    assert window["mean"] == horizon["mean"]
    assert "horizon" not in window.provenance.options


def test_a_window_ignores_the_horizon_of_other_measures():
    model = spn.parse(
        CONSTANT + "measure all = E(time from arrive to serve)\n"
        "measure some = E(time from arrive to serve) over 4 s..10 s"
    )
    result = spn.solve(model, horizon=4)
    assert (result["all"], result["some"]) == (3.5, 6)
    assert [n.measures for n in result.notes if n.kind == "unused_option"] == [("some",)]


def test_other_measures_stay_exact_and_exact_methods_decline():
    model = spn.parse(
        "place q capacity 1  timed a : !q -> q ~ exp(rate = 1/s)  timed b : q -> ~ exp(rate = 3/s)\n"
        "measure busy = P(#q > 0)  measure t = E(time from a to b) over 1 s..2 s"
    )
    result = spn.solve(model, seed=1, precision=0.05)
    assert result.measures["busy"].kind == "exact"
    assert_close(result.measures["t"], 1 / 3)
    assert spn.solve(model, "ctmc").failures["t"].code == "E0623"


def test_replicas_keep_their_own_jobs():
    """Each worker starts at 1 s, 4 s and so on. Worker 1 is never folded into the others."""
    model = spn.parse("""for i in 1..4 {
      place idle[i] = 1, busy[i]
      timed begin[i] : idle[i] -> busy[i] ~ det(1 s)
      timed end[i]   : busy[i] -> idle[i] ~ det(2 s)
    }
    measure stay = sojourn(busy[1]) over 0 s..5 s
    measure none = E(time from begin[1] to end[1]) over 2 s..3 s""")
    result = spn.solve(model)
    assert result["stay"] == 2
    assert math.isnan(result["none"])


def test_constant_delays_need_one_run():
    model = spn.parse(
        CONSTANT
        + """
        measure mean = E(time from arrive to serve) over 4 s..10 s
        measure late = P(time from arrive to serve > 5 s) over 4 s..10 s
        measure p99  = quantile(0.99, time from arrive to serve) over 0 s..20000 s"""
    )
    result = spn.simulate(model)
    assert [result[x] for x in ("mean", "late", "p99")] == [6, pytest.approx(2 / 3), 9902]
    assert {e.error for e in result.measures.values()} == {0}
    assert result.converged
    assert result.details["replications"] == 1


def test_a_random_order_is_random_even_with_constant_delays():
    """Of two jobs that arrive together, either may pass the second stage first."""
    model = spn.parse("""place ready = 1, first, second, pool order random, gate, served
    timed early : ready -> first, second ~ det(1 s)
    timed delay : second -> later ~ det(1 s)
    place later
    immediate one : first -> pool
    immediate two : later -> pool
    timed open  : -> gate ~ det(3 s)
    immediate serve : pool, gate -> served
    measure worst = E(longest time from one or two to serve) over 0 s..2.5 s""")
    # The longest delay is 4 s in the order of arrival, and 5 s in the other.
    assert_close(spn.simulate(model, seed=1).measures["worst"], 4.5)


def test_a_tie_that_matters_is_random():
    model = spn.parse("""place free = 1, busy
    timed arrive : -> door ~ det(1 s)
    place door
    immediate enter : door, free -> busy  priority 2
    immediate leave : door ->
    timed serve : busy -> free ~ det(1 s)
    measure served = P(time from arrive to serve <= 1 s | arrive) over 1 s..2 s""")
    assert_close(spn.simulate(model, seed=1).measures["served"], 0.5)


@pytest.mark.parametrize(
    "measure",
    [
        "E(time from arrive to serve)",
        "P(time from arrive to serve > 1 s)",
        "quantile(0.9, time from arrive to serve)",
        "E(longest time from arrive to serve)",
        "quantile(0.5, longest time from arrive to serve)",
        "sojourn(queue)",
    ],
)
def test_a_window_without_jobs_has_no_value(measure):
    model = spn.parse(CLOSING + f"measure x = {measure} over 20 s..30 s")
    result = spn.solve(model, seed=1, replications=20)
    assert math.isnan(result["x"])
    (note,) = (n for n in result.notes if n.measures)
    assert note.kind == "no_jobs"
    assert "between 20 s and 30 s in any of 20 runs" in note.message


def test_rare_jobs_are_found():
    text = CLOSING + "measure x = E(time from arrive to serve) over 0 s..5 ms"
    assert_close(spn.solve(spn.parse(text), seed=1, precision=0.12).measures["x"], 0.5)


def test_only_the_window_with_endless_jobs_fails():
    text = CLOSING.replace("queue -> ~", "queue, ?open -> ~").replace(
        "exp(rate = 2/s)", "det(0.01 s)"
    )
    model = spn.parse(
        text + "measure early = E(time from arrive to serve) over 0 s..5 s\n"
        "measure last = E(time from arrive to serve) over 9.9 s..10 s"
    )
    result = spn.solve(model, seed=1, replications=2000)
    assert result["early"] == pytest.approx(0.01, rel=0.02)
    assert result.failures["last"].code == "E0628"


def test_a_requirement_can_name_a_window():
    limit = "quantile(0.5, time from arrive to serve) over 4 s..10 s <= 2 s"
    grid = {"service": [1, 2, 3]}
    table = spn.compare([spn.parse(CONSTANT)], grid=grid, require=limit, n_jobs=1)
    assert [row.meets for row in table] == [True, True, False]


def test_a_written_model_keeps_its_windows():
    model = spn.parse(RISING + SPELLINGS)
    built = spn.Model(name="built", net=model.net, measures=model.measures)
    assert [m.body for m in spn.parse(model_text(built)).measures] == [
        m.body for m in model.measures
    ]


def test_python_can_give_a_window():
    model = spn.parse(CONSTANT)
    stay = spn.Measure(name="stay", body=select_jobs(spn.Sojourn("queue"), (4, 10)))
    assert spn.solve(replace(model, measures=(stay,)))["stay"] == 6


@pytest.mark.parametrize(
    ("measure", "code", "words"),
    [
        ("E(time from arrive to serve) at 5 s", "E0220", "no value at an instant"),
        ("sojourn(queue) total over 0 s..5 s", "E0220", "no total"),
        ("quantile(0.5, #queue) over 0 s..5 s", "E0220", "a quantile cannot"),
        ("quantile(0.5, time until #queue > 1) over 0 s..5 s", "E0220", "a quantile cannot"),
        ("E(time from arrive to serve) over 5 s..5 s", "E0420", "empty"),
        ("E(time from arrive to serve over 0 s..5 s)", "E0122", "closing parenthesis"),
    ],
)
def test_misplaced_windows(measure, code, words):
    with pytest.raises(spn.ModelError, match=words) as caught:
        spn.parse(CONSTANT + f"measure x = {measure}")
    assert caught.value.diagnostics[0].code == code


def test_a_checkpoint_keeps_its_number_of_delays(tmp_path, monkeypatch):
    model = spn.parse(RISING + "measure p90 = quantile(0.9, time from arrive to serve)")
    options = {"seed": 1, "horizon": 20, "precision": 0.02, "checkpoint": tmp_path / "run"}
    assert not spn.simulate(model, max_firings=100_000, **options).converged
    monkeypatch.setattr(horizon_delays, "KEPT_PER_GROUP", 100)
    assert_close(spn.simulate(model, **options).measures["p90"], np.quantile(select(0, 20), 0.9))


def test_a_curve_has_the_jobs_of_each_interval():
    model = spn.parse(RISING + SPELLINGS)
    table = spn.transient(model, 20, of=["mean", "p90"], points=5, seed=1)
    assert table["time"] == [5, 10, 15, 20]
    for row in table:
        times = select(row["time"] - 5, row["time"])
        assert_close(row.measures["mean"], times.mean())
        assert_close(row.measures["p90"], np.quantile(times, 0.9))


def test_a_curve_has_gaps_where_no_job_starts():
    model = spn.parse(CLOSING + "measure x = E(time from arrive to serve)  measure n = E(#queue)")
    table = spn.transient(model, 20, points=3, seed=1)
    assert np.isnan(table["x"]).tolist() == [True, False, True]
    assert table["n"][0] == 0
    assert "no_jobs" in [note.kind for note in table.list_notes()]


def test_a_delay_that_cannot_be_computed_leaves_the_other_curves():
    model = spn.parse(
        "place q  timed a : !q -> q ~ exp(rate = 1/s)  timed b : q -> ~ exp(rate = 1/s)\n"
        "measure busy = P(#q > 0)  measure t = E(time from a to b)"
    )
    table = spn.transient(model, 1, points=2, method="ctmc")
    assert table["busy"][1] == pytest.approx((1 - math.exp(-2)) / 2)
    assert table.notes[0].measures == ("t",)


def test_the_distribution_of_a_window():
    time = "time from arrive to serve over 10 s..20 s"
    table = spn.cdf(spn.parse(RISING), time, until=4, points=3, seed=1)
    assert_close(table[1].measures["probability"], (select(10, 20) <= 2).mean())


def test_a_replay_with_ties_needs_one_run(tmp_path):
    """Whole seconds make many arrivals tie with departures."""
    rng = np.random.default_rng(1)
    gaps, services = rng.integers(1, 5, 500), rng.integers(1, 4, 500)
    rows = np.column_stack([gaps, services])
    np.savetxt(tmp_path / "log.csv", rows, "%d", ",", header="gap_s,work_s", comments="")
    text = """place queue
    timed arrive : -> queue ~ replay("log.csv", column = "gap_s")
    timed serve  : queue -> ~ replay("log.csv", column = "work_s")  servers 1
    measure p95 = quantile(0.95, time from arrive to serve) over 100 s..900 s"""
    arrivals = gaps.cumsum()
    departure = 0
    delays = []
    for arrival, service in zip(arrivals, services, strict=True):
        departure = max(departure, arrival) + service
        delays += [departure - arrival] * int(100 < arrival <= 900)
    model = spn.parse(text, base=tmp_path)
    result = spn.solve(model)
    assert spn.jobs(model)["delay"].tolist() == delays
    assert result["p95"] == np.quantile(delays, 0.95, method="inverted_cdf")
    assert result.details["replications"] == 1
