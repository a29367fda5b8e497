"""A simulation either samples the slow behaviour of a net or says that it has not converged."""

from __future__ import annotations

import math

import pytest

import spn
from spn.simulation.control import Control
from spn.simulation.estimators.convergence.facts import NetFacts

MODES = """
    place fast = 1, slow
    timed work : -> ~ uniform(0.9, 1.1) speed 1 / (1 + 3 * #slow)
    measure x = throughput(work)
"""
STALL = """
    place a = 1, b, stalled
    timed work : a -> b ~ uniform(0.9, 1.1)
    immediate ok : b -> a weight 1 - 1 / n
    immediate hang : b -> stalled weight 1 / n
    timed recover : stalled -> a ~ det(n / 10)
    measure x = throughput(work)
"""
# infinitely many markings
LARGE = "place q  timed arrive : -> q ~ exp(rate = 0.1)  timed serve : q -> ~ exp(rate = 1)  "

# Net with a slow time scale n, its long-run value by the renewal-reward theorem, and the cause to
# name.
SLOW_NETS = {
    "slow periods": (
        MODES
        + "timed fall : fast -> slow ~ exp(mean = n)  timed rise : slow -> fast ~ exp(mean = n "
        "/ 9)",
        0.925,
        "fall",
    ),
    "marking-dependent rate": (
        MODES
        + "timed fall : fast -> slow ~ exp(rate = #fast / n)  timed rise : slow -> fast ~ det(n "
        "/ 9)",
        0.925,
        "fall",
    ),
    "pending clock": (LARGE + MODES + "timed throttle : fast -> slow ~ det(n)", 0.25, "throttle"),
    "nearly decomposable": (
        """place a = 1, b, c, d
        timed ab : a -> b ~ exp(rate = 1)  timed ba : b -> a ~ exp(rate = 2)
        timed cd : c -> d ~ exp(rate = 1)  timed dc : d -> c ~ exp(rate = 1)
        timed leave : a -> c ~ exp(mean = n)  timed back : c -> a ~ exp(mean = n)
        measure x = P(#a > 0)""",
        2 / 7,
        "leave",
    ),
    "unlikely branch": (STALL, 1 / 1.1, "hang"),
    "mixture": (
        "timed step : -> ~ mix(1 - 1 / n: uniform(0.9, 1.1), 1 / n: det(n / 10 + 1))  measure x "
        "= throughput(step)",
        1 / 1.1,
        "step",
    ),
    "draining credit": (
        """place credit = 10 * n
        timed earn : -> credit ~ uniform(1.9, 2.1)  timed spend : credit -> ~ uniform(0.9, 1.1)
        measure x = throughput(spend)""",
        0.5,
        "credit",
    ),
    "late absorption": (
        LARGE
        + "place up = 1  timed work : ?up -> ~ uniform(0.9, 1.1)  timed fail : up -> ~ exp(mean "
        "= n)  measure x = 1 + throughput(work)",
        1.0,
        "fail",
    ),
}


def parse(text: str, n: int = 1) -> spn.Model:
    return spn.parse(f"units none  param n : count = {n}\n{text}")


def assert_covers(result: spn.Result, expected: float, name: str = "x") -> None:
    """Twice the 95 % half-width: false-alarm probability about 1e-4."""
    estimate = result.measures[name]
    assert result.converged, result.notes
    assert abs(estimate.value - expected) <= 2 * estimate.half_width + 1e-9


@pytest.mark.parametrize("case", SLOW_NETS)
def test_slow_behaviour_is_sampled(case: str) -> None:
    text, expected, _ = SLOW_NETS[case]
    assert_covers(spn.simulate(parse(text, 2000), seed=1, precision=0.15), expected)


@pytest.mark.parametrize("case", SLOW_NETS)
@pytest.mark.parametrize("replications", [None, pytest.param(4, marks=pytest.mark.slow)])
def test_unsampled_behaviour_is_named(case: str, replications: int | None) -> None:
    text, _, cause = SLOW_NETS[case]
    result = spn.simulate(parse(text, 10**9), seed=1, max_firings=3e5, replications=replications)
    assert not result.converged
    assert result.measures["x"].half_width == math.inf
    assert any(cause in note.split() for note in result.notes)


def test_hopeless_run_stops_early() -> None:
    result = spn.simulate(parse(STALL, 10**12), seed=1)
    assert not result.converged
    assert result.details["firings"] < 1e7


@pytest.mark.parametrize("arrival_rate", [1, 1.5])
def test_net_without_steady_state_does_not_converge(arrival_rate: float) -> None:
    model = parse(f"""place queue, stock
        timed arrive : -> queue ~ exp(rate = {arrival_rate})  timed serve : queue -> stock ~ exp(rate = 1)
        measure waiting = E(#queue)  measure stocked = E(#stock)""")
    result = spn.simulate(model, seed=1)
    assert result.details["firings"] < 1e8
    assert not result.converged
    assert [estimate.half_width for estimate in result.measures.values()] == [math.inf, math.inf]


@pytest.mark.parametrize(("shape", "moment"), [(0.9, "mean"), (1.5, "variance")])
def test_infinite_moments_are_reported(shape: float, moment: str) -> None:
    result = spn.simulate(
        parse(f"timed t : -> ~ pareto(alpha = {shape}, scale = 1)  measure x = throughput(t)"),
        seed=1,
    )
    assert not result.converged
    assert any(f"infinite {moment}" in note for note in result.notes)


@pytest.mark.parametrize(
    "addition",
    [
        "timed timeout : a -> b ~ det(1e9)",
        "timed frozen : a -> b ~ exp(rate = #never)",
        "timed unreachable : never -> a ~ det(1e9)",
        "place other = 1  timed unrelated : other -> ~ exp(mean = 1e9)",
        "timed downstream : made -> ~ det(1e9)",
    ],
)
def test_harmless_slow_transitions_do_not_prolong_a_run(addition: str) -> None:
    cycle = (
        "place a = 1, b, never, made  timed t : a -> b ~ uniform(0.9, 1.1)  timed u : b -> a, "
        "made ~ det(1)"
    )
    result = spn.simulate(parse(f"{cycle}  {addition}  measure x = throughput(t)"), seed=1)
    assert_covers(result, 0.5)
    assert result.details["firings"] < 1e5


@pytest.mark.slow
def test_irreversible_choice_in_a_large_net_is_weighted() -> None:
    choice = "place s = 1  immediate good : s -> weight 19  immediate bad : s -> slow"
    assert_covers(
        spn.simulate(parse(LARGE + MODES + choice), seed=1, precision=0.03), 0.95 + 0.05 / 4
    )


@pytest.mark.slow
@pytest.mark.parametrize(
    "path",
    [
        "timed t : a -> done ~ mix(0.995: uniform(0.99, 1.01), 0.005: det(21))",
        """place b, c  timed t : a -> b ~ uniform(0.99, 1.01)  immediate ok : b -> done weight 199
        immediate hang : b -> c  timed recover : c -> done ~ det(20)""",
    ],
)
def test_first_passage_samples_rare_delays(path: str) -> None:
    model = parse(f"place a = 1, done  {path}  measure x = E(time until #done > 0)")
    assert_covers(spn.simulate(model, seed=1, precision=0.05, n_jobs=1), 1.1)


@pytest.mark.slow
def test_stale_synchronous_workers_use_up_their_credit() -> None:
    """The slower worker sets the pace, 3.852 steps/s, for any large bound (measured after a warm-up
    of 2,000 s).
    """
    params = {"workers": 2, "bound": 100, "slowest": 1.2, "sharing": "ideal"}
    result = spn.simulate(
        spn.load("sgd/stale_sync.spn", params=params), seed=1, precise_for=["steps"]
    )
    assert result.converged
    assert result["steps"] == pytest.approx(3.852, rel=0.01)


@pytest.mark.slow
def test_small_probability_has_a_default_absolute_tolerance() -> None:
    """P(q >= 4) = 0.1^4 in an M/M/1 queue at load 0.1."""
    model = parse(LARGE + "measure x = P(#q >= 4)")
    assert_covers(spn.simulate(model, seed=1, max_firings=1e7), 1e-4)
    assert not spn.simulate(model, seed=1, max_firings=1e7, precision=0.01).converged


def test_short_replications_are_independent() -> None:
    """Replications that share their set-up still have the binomial standard error."""
    result = spn.simulate(
        parse("place a = 1, b  timed t : a -> b ~ uniform(0, 10)  measure x = P(#b > 0) at 1"),
        seed=1,
        precision=0.05,
    )
    assert_covers(result, 0.1)
    assert result.measures["x"].half_width == pytest.approx(
        2 * math.sqrt(0.09 / result.details["replications"]), rel=0.4
    )


def test_delay_below_the_time_resolution_is_reported() -> None:
    model = parse(
        "place a = 1, b  timed t : a -> b ~ det(1e-18)  timed u : b -> a ~ det(1)  measure x = "
        "E(#a)"
    )
    assert not spn.simulate(model, seed=1).converged


@pytest.mark.parametrize("measure", ["E(#q)", "quantile(0.5, #q)"])
def test_limit_during_a_pilot_run_is_an_error(measure: str) -> None:
    with pytest.raises(spn.AnalysisError, match="E0706"):
        spn.simulate(parse(f"{LARGE} measure x = {measure}"), seed=1, max_seconds=1e-9)


def test_counter_has_a_finite_average_over_a_horizon() -> None:
    """A Poisson count with rate 1 averages 5 over the first 10 time units."""
    model = parse("place made  timed t : -> made ~ exp(rate = 1)  measure x = E(#made)")
    assert_covers(spn.solve(model, seed=1, horizon=10.0, precision=0.1), 5.0)


CYCLE = (
    "place a = 1, b, c  timed u : b -> a ~ det(1)  measure x = throughput(u)  timed t : a -> b ~ "
)


@pytest.mark.parametrize(
    "text",
    [
        "exp(mean = 1)  timed rare : a -> c ~ det(18)",
        "exp(mean = 1)  timed rare : a -> c ~ det(18)  timed recover : c -> a ~ det(1e8)",
        "exp(mean = 1) memory repeat  timed rare : a -> c ~ det(18)  timed retry : c -> a ~ det(1)",
        "uniform(0, 0.001)  timed rare : a -> c ~ exp(mean = 1e4)",
    ],
)
def test_rare_event_with_a_lasting_effect_prevents_convergence(text: str) -> None:
    result = spn.simulate(parse(LARGE + CYCLE + text), seed=1, max_firings=3e5)
    assert not result.converged
    assert any("rare" in note.split() for note in result.notes)


@pytest.mark.parametrize("rare", ["det(18)", "exp(mean = 1e8)"])
def test_rare_event_with_a_short_detour_is_ignored(rare: str) -> None:
    model = parse(
        f"{CYCLE} exp(mean = 1)  timed rare : a -> c ~ {rare}  timed recover : c -> a ~ det(60)"
    )
    assert_covers(spn.simulate(model, seed=1, max_firings=3e5), 0.5)


@pytest.mark.parametrize("alpha", [0.5, 0.525, 1, 1.5])
def test_race_of_heavy_tails(alpha: float) -> None:
    """The minimum of two Pareto delays is one with twice the index, here with a mean of 1.5."""
    delay = f"pareto(alpha = {alpha}, scale = 1)"
    result = spn.simulate(parse(f"{CYCLE}{delay}  timed hedge : a -> b ~ {delay}"), seed=1)
    assert result.converged == (alpha > 1)
    if result.converged:
        assert_covers(result, 1 / 2.5)


def test_heavy_tail_cut_off_by_a_timeout_converges() -> None:
    """E[min(X, 100)] = 3 - 2 / sqrt(100) for this Pareto distribution."""
    assert_covers(
        spn.simulate(
            parse(CYCLE + "pareto(alpha = 1.5, scale = 1)  timed cut : a -> b ~ det(100)"), seed=1
        ),
        1 / 3.8,
    )


@pytest.mark.parametrize(
    ("t", "u"), [("uniform(1, 2)", "det(1.999999)"), ("det(1)", "det(1) weight 1e-12")]
)
def test_improbable_deadlock_has_a_witness(t: str, u: str) -> None:
    model = parse(f"""place a = 1, b  timed t : a -> b ~ {t}  timed u : a -> ~ {u}
        timed back : b -> a ~ exp(rate = 1)  property alive : deadlock_free""")
    verdict = spn.solve(model).properties["alive"]
    assert (verdict.holds, verdict.firings[-1]) == (False, "u")


@pytest.mark.slow
def test_short_replications_are_the_same_in_both_engines() -> None:
    model = parse(
        "place a = 2, b  timed t : a -> b ~ uniform(0, 2)  measure x = E(#b) at 1  measure y = E(#b) over 0.5..2"
    )
    python, compiled = (
        spn.simulate(model, seed=1, precision=0.5, engine=engine)
        for engine in ("python", "compiled")
    )
    assert [python["x"], python["y"]] == pytest.approx([compiled["x"], compiled["y"]], rel=1e-12)
    assert python.details["firings"] == compiled.details["firings"]


QUEUE = "place q  measure x = E(#q)  timed t : -> q ~ exp(rate = 0.2)  "
POPULATION = "place q = 60  measure x = E(#q)  timed t : q -> 2*q ~ exp(rate = 60)  "
CLOCKED = (
    "place q  timed t : -> q ~ det(1)  timed noise : -> ~ exp(rate = 1)  measure x = E(#q)  "
    "timed u : q -> ~ "
)


@pytest.mark.parametrize(
    ("text", "cause"),
    [
        (QUEUE + "timed u : q -> ~ exp(rate = if(#q < 1e6, 1, 0.1))", "metastable"),
        (QUEUE + "timed u : q -> ~ det(1) speed 1 / (1 + #q / 50)", "metastable"),
        (QUEUE + "timed u : q, !25*q -> ~ uniform(0, 2)", "may be permanent"),
        (
            """place free = 500, q  measure x = E(#q)  timed t : free -> q ~ exp(rate = 0.2)
            timed u : q -> free ~ exp(rate = if(#free > 480, 1, 0.1))""",
            "may be permanent",
        ),
        (POPULATION + "timed die : q -> ~ exp(rate = 1) servers inf", "may be permanent"),
        (CLOCKED + "det(1.00000001)", "periodically"),
        (CLOCKED + "det(7.0000001) servers 7", "periodically"),
        (CLOCKED + "uniform(0.999999, 1.000001)", "hardly ever idle"),
    ],
)
def test_pilots_find_a_late_change_of_behaviour(text: str, cause: str) -> None:
    result = spn.simulate(parse(text), seed=1, precision=0.2, max_firings=3e5, n_jobs=1)
    assert not result.converged
    assert any(cause in note for note in result.notes)


@pytest.mark.parametrize(
    ("text", "expected"),
    [
        (QUEUE + "timed u : q -> ~ exp(rate = if(#q < 20, 1, 0.25))", 0.25),
        (CLOCKED + "uniform(0, 1) speed if(#q < 5, 1, 0.01)", 0.5),  # Timing excludes the collapse.
        (POPULATION + "timed die : 2*q -> q ~ exp(rate = #q)", 60),  # The last one survives.
        (CLOCKED + "det(0.9999999)", 0.9999999),
    ],
)
def test_pilots_accept_a_stable_queue(text: str, expected: float) -> None:
    assert_covers(spn.simulate(parse(text), seed=1, precision=0.2, n_jobs=1), expected)


@pytest.mark.parametrize("measure", ["E(time until #a == 0)", "P(#a == 0) at 1"])
def test_horizon_without_effect_is_reported(measure: str) -> None:
    model = parse(f"place a = 1  timed t : a -> ~ uniform(0, 2)  measure x = {measure}")
    result = spn.simulate(model, seed=1, precision=0.5, horizon=0.1, n_jobs=1)
    assert any("horizon has no effect" in note for note in result.notes)


def test_barrier_is_not_metastable() -> None:
    """Its cycle has a fixed number of firings, so regular observations miss most markings."""
    assert spn.simulate(spn.load("sgd/ring.spn"), seed=1, precision=0.1, n_jobs=1).converged


def test_a_large_weight_on_rare_markings_is_not_missed() -> None:
    """In M/M/1 at load 0.2, P(q > 14) = 0.2^15 adds 33 to a mean of 0.25, and E(q^2) is 0.375."""
    queue = "units none place q timed a : -> q ~ exp(rate = 0.2) timed s : q -> ~ exp(rate = 1) servers 1 measure x = "
    result = spn.simulate(spn.parse(queue + "E(#q + if(#q > 14, 1e12, 0))"), seed=1)
    assert not result.converged and "large effect on x" in " ".join(result.notes)
    assert_covers(spn.simulate(spn.parse(queue + "E(#q^2)"), seed=1), 0.375)


@pytest.mark.parametrize(
    ("measure", "value"),
    [
        ("if(P(#a > 0) > 0.49999, 1, 0)", None),
        ("ceil(8.00001 * P(#a > 0))", None),
        ("max(0, P(#a > 0) - 0.49999)", None),
        ("max(1, P(#a > 0))", 1),
        ("ceil(7 * P(#a > 0))", 4),
        ("if(P(#a > 0) > 0.4, 1, 0)", 1),
    ],
)
def test_a_step_is_exact_only_away_from_its_threshold(measure: str, value: int | None) -> None:
    """P(#a > 0) is 0.5 by symmetry. The check uses four standard errors: false alarms 1e-4."""
    text = f"""units none  place a = 1, b  measure x = {measure}
        timed t : a -> b ~ uniform(0, 2)  timed u : b -> a ~ uniform(0, 2)"""
    result = spn.simulate(spn.parse(text), seed=2, max_firings=3e5)
    assert result.converged == (value is not None)
    assert (result["x"] == value) if value else ("threshold" in " ".join(result.notes))


@pytest.mark.parametrize("work", ["lognormal(mean = 1, cv = 0.5)", "uniform(0, 2)"])
def test_repeated_unbounded_work_is_reported(work: str) -> None:
    """Work w takes about e^(w / 10) attempts, which has no mean if w is lognormal."""
    text = f"""units none  place a = 1, b  measure x = throughput(w)
        timed w : a -> a ~ {work} memory repeat
        timed fail : a -> b ~ exp(mean = 10)  timed repair : b -> a ~ det(0.01)"""
    notes = spn.simulate(spn.parse(text), seed=1, precision=0.05).notes
    assert any("repeats unbounded work" in note for note in notes) == ("lognormal" in work)


def test_few_replications_that_miss_a_likely_failure_do_not_converge() -> None:
    """A run fails with probability 0.18, and with this seed none of the five does."""
    text = """units none  place up = 1  measure x = throughput(work)
        timed work : ?up -> ~ uniform(0, 2)  timed fail : up -> ~ exp(mean = 500)"""
    result = spn.simulate(spn.parse(text), seed=2, horizon=100, replications=5)
    assert not result.converged and "fail fires only about once in 5 " in " ".join(result.notes)


@pytest.mark.parametrize("failures", [2, 9])
def test_a_permanent_slowdown_after_failures_in_a_row(failures: int) -> None:
    """It happens eventually, and each step then takes 10 instead of 1."""
    text = f"""units none  place a = 1, b, failed, slow  measure x = throughput(work)
        timed work : a -> b ~ uniform(0.9, 1.1) scaled 1 + 9 * #slow
        immediate pass : b, flush failed -> a weight 0.9
        immediate fail : b -> a, failed weight 0.1
        immediate degrade : {failures}*failed, !slow -> slow priority 2"""
    result = spn.simulate(spn.parse(text), seed=1, max_firings=1e6)
    if failures == 2:
        assert_covers(result, 0.1)
    else:
        assert not result.converged and "mark slow permanently" in " ".join(result.notes)


def saturated_links(workers: int) -> tuple[spn.Model, float]:
    """Return workers that start as one cohort, and their throughput by mean value analysis."""
    queue = throughput = 0.0
    for n in range(1, workers + 1):
        throughput = n / (0.18 + 2 * (1 + queue))
        queue = throughput * (1 + queue)
    text = f"""link down(capacity = 1 GB/s) link up(capacity = 1 GB/s)
    place idle = {workers}, fetched, computed
    timed pull : idle -> fetched ~ 1 GB over down
    timed step : fetched -> computed ~ empirical([177 ms, 180 ms, 183 ms]) servers inf
    timed push : computed -> idle ~ 1 GB over up
    measure x = throughput(push)"""
    return spn.parse(text), throughput


def test_a_cohort_that_dissolves_slowly() -> None:
    """Stopping at the precision biases each run by -0.7 %. False-alarm probability below 1e-4."""
    model, expected = saturated_links(48)
    values = [spn.simulate(model, seed=seed, n_jobs=1)["x"] for seed in range(4)]
    assert sum(values) / 4 == pytest.approx(expected, rel=0.003)


@pytest.mark.parametrize(
    ("measure", "expected"), [("quantile(0.95, #sending)", 62), ("E(#sending)", 51.2)]
)
def test_independent_workers_that_start_together(measure: str, expected: float) -> None:
    """The number of senders is binomial(256, 0.2) in the long run, but 0 or 256 for a long time."""
    text = f"""place computing = 256, sending
    timed compute : computing -> sending ~ empirical([799 ms, 800 ms, 801 ms]) servers inf
    timed send : sending -> computing ~ det(200 ms) servers inf
    measure x = {measure}"""
    result = spn.simulate(spn.parse(text), seed=1, n_jobs=1, max_firings=3_000_000)
    assert result.converged == measure.startswith("E")
    assert abs(result["x"] - expected) <= 2 * result.measures["x"].half_width + 1e-9


@pytest.mark.parametrize(
    "compute",
    [
        "lognormal(mean = 800 ms, cv = 0.012) servers inf  immediate log : 100*done ->",
        "mix(0.98: det(800 ms), 0.02: det(1.8 s)) servers inf  immediate log : done ->",
    ],
    ids=["counter of steps", "retry of a whole cycle"],
)
def test_a_hidden_cohort(compute: str) -> None:
    """The binomial 0.95 quantile is 61 or 62; that of the starting cohort is above 250."""
    text = f"""place computing = 256, sending, done
    timed send : sending -> computing, done ~ normal(mean = 200 ms, sd = 0.5 ms) servers inf
    timed compute : computing -> sending ~ {compute}
    measure x = quantile(0.95, #sending)"""
    result = spn.simulate(spn.parse(text), seed=2, n_jobs=1, max_firings=2_000_000)
    assert not result.converged or result["x"] < 70


QUEUE = "place q  timed arrive : -> q ~ exp(rate = 0.8)  timed serve : q -> ~ exp(rate = 1)"


@pytest.mark.parametrize(
    ("measure", "expected"), [("P(#q < 25)", 1 - 0.8**25), ("9 + P(#q >= 25)", 9 + 0.8**25)]
)
def test_average_that_varies_in_few_episodes(measure: str, expected: float) -> None:
    """The length of an M/M/1 queue is geometric."""
    model = parse(f"{QUEUE}  measure x = {measure}")
    for seed in range(8):
        assert_covers(spn.simulate(model, seed=seed, n_jobs=1), expected)


def test_transient_average_that_varies_in_few_replications() -> None:
    model = parse(
        f"{QUEUE.replace('0.8)', '0.8) when #q < 60')}  measure x = P(#q < 30) over 0..500"
    )
    expected = spn.solve(model, "ctmc")["x"]
    for seed in range(6):
        assert_covers(spn.simulate(model, seed=seed, n_jobs=1), expected)


def test_constant_server_that_rarely_waits() -> None:
    model = parse("""place q, free = 22  timed arrive : free -> q ~ exp(rate = 1.15) servers 1
        timed serve : q -> free ~ det(1) servers 1  measure x = throughput(serve)""")
    expected = spn.solve(model, "mrp")["x"]
    for seed in range(3):
        assert_covers(spn.simulate(model, seed=seed, n_jobs=1), expected)


def test_the_high_digits_of_a_counter_are_no_replicas_of_the_low_ones() -> None:
    """The throughput is 1 for the first 2^24 steps, but 0.5 in the long run."""
    text = """place bit[i in 0..24], carry[i in 0..25]
    timed step : -> carry[0] ~ gamma(mean = 1 s, cv = 0.1) scaled 1 + 2 * #bit[24]
    immediate set[i in 0..24] : carry[i], !bit[i] -> bit[i]
    immediate clear[i in 0..24] : carry[i], bit[i] -> carry[i + 1]
    immediate wrap : carry[25] ->
    measure x = throughput(step)"""
    result = spn.simulate(spn.parse(text), seed=1, n_jobs=1, max_firings=1e6)
    assert not result.converged
    assert any("still drifts" in note for note in result.notes)


@pytest.mark.parametrize("hold", ["uniform(8 s, 10 s)", "det(9 s)"])
def test_two_groups_that_lock_each_other_out(hold: str) -> None:
    """The mean is 9 by symmetry, but 18 as long as the first group keeps the lock."""
    text = f"""place idle_a = 2, idle_b = 20, a = 18, b
    timed enter_a : idle_a, !b -> a ~ exp(mean = 1 s) servers inf
    timed enter_b : idle_b, !a -> b ~ exp(mean = 1 s) servers inf
    timed leave_a : a -> idle_a ~ {hold} servers inf
    timed leave_b : b -> idle_b ~ {hold} servers inf
    measure x = E(#a)"""
    result = spn.simulate(spn.parse(text), seed=1, n_jobs=1, max_firings=1e6)
    assert not result.converged
    assert any("may be permanent" in note for note in result.notes)


@pytest.mark.parametrize("size", [32, 100])
def test_a_lock_that_the_first_group_to_arrive_keeps(size: int) -> None:
    """With this seed, the same group wins in all runs."""
    text = f"""place ia = {size}, ib = {size}, a, b
    timed ea : ia, !b -> a ~ exp(mean = 1 s) servers inf
    timed eb : ib, !a -> b ~ exp(mean = 1 s) servers inf
    timed la : a -> ia ~ lognormal(mean = 9 s, cv = 0.5) servers inf
    timed lb : b -> ib ~ lognormal(mean = 9 s, cv = 0.5) servers inf
    measure x = E(#b)"""
    result = spn.simulate(spn.parse(text), seed=1, n_jobs=1, max_firings=2e6)
    assert not result.converged
    assert any("may be permanent" in note for note in result.notes)


@pytest.mark.parametrize("steps", [100, 50_000])
def test_a_counter_beyond_its_last_threshold(steps: int) -> None:
    """False-alarm probability 1e-4 per case."""
    text = f"""place n
    timed step : -> n ~ gamma(mean = 100 ms, cv = 0.2) scaled if(#n < {steps}, 3, 1)
    measure x = throughput(step)"""
    result = spn.simulate(spn.parse(text), seed=1, n_jobs=1)
    assert result.converged
    assert result["x"] == pytest.approx(10, abs=2 * result.measures["x"].error)


def test_very_short_run_asks_for_time(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(Control, "seconds", lambda control: control.firings / 500)
    model = parse(SLOW_NETS["nearly decomposable"][0], 1000)
    result = spn.simulate(model, seed=1, n_jobs=1, max_seconds=60)
    assert not result.converged
    assert len(result.notes) == 2 and "allow more seconds" in result.notes[1]


def test_checks_end_after_the_time_limit(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(NetFacts, "remaining_seconds", lambda facts: -60.0)
    model = parse("timed t : -> ~ uniform(1, 2)  measure x = throughput(t)")
    result = spn.simulate(model, seed=1, n_jobs=1, max_firings=2e5)
    assert not result.converged
    assert any("checks did not finish" in note for note in result.notes)


HANGS = """place working = {workers}  measure x = throughput(step)
    timed step : working -> working ~ mix(1 - {p}: lognormal(mean = 1, cv = 0.3), {p}: det({hang}))
        servers inf"""


def test_hangs_of_a_large_fleet_that_have_not_ended() -> None:
    """The throughput is 4096 / 1.06, but about 4090 during the first minute."""
    model = parse(HANGS.format(workers=4096, p=1e-4, hang=600))
    result = spn.simulate(model, seed=1, n_jobs=1, max_firings=2e6)
    assert not result.converged
    assert any(note.startswith("step can take") for note in result.notes)


def test_hangs_of_a_fleet_are_waited_for() -> None:
    model = parse(HANGS.format(workers=1024, p=2e-3, hang=50))
    assert_covers(spn.simulate(model, seed=1, n_jobs=1, precision=0.05), 1024 / 1.098)


def test_huge_transfers_of_a_large_fleet_that_have_not_ended() -> None:
    """The link is always busy, so x is 1 MB/s / 1.06 kB, but about 1000/s at first."""
    model = spn.parse("""link up(capacity = 1 MB/s)  place w = 4096  measure x = throughput(send)
        timed send : w -> w ~ mix(0.9999: lognormal(mean = 1 kB, cv = 0.3), 0.0001: det(600 kB))
            over up""")
    result = spn.simulate(model, seed=1, n_jobs=1, precision=0.05, max_firings=2e6)
    assert not result.converged
    assert any(note.startswith("send can take") for note in result.notes)


def test_hangs_beside_a_rival_that_is_seldom_enabled() -> None:
    """A restart every 2 s cancels one clock of 4,096, so most hangs last their whole 600 s."""
    restart = """place due  timed schedule : -> due ~ exp(mean = 2)
        timed restart : due, working -> ready ~ uniform(0.01, 0.02) servers 1  place ready
        timed start : ready -> working ~ uniform(0.01, 0.02) servers inf"""
    model = parse(f"{HANGS.format(workers=4096, p=1e-4, hang=600)}  {restart}")
    result = spn.simulate(model, seed=1, n_jobs=1, precision=0.05, max_firings=1e7)
    assert not result.converged
    assert any(note.startswith("step can take") for note in result.notes)


@pytest.mark.parametrize("threshold", [15, 20])
def test_queue_whose_drift_vanishes_has_no_finite_mean(threshold: int) -> None:
    """Beyond the threshold, pi(n) / pi(n - 1) = n / (n + 1.5), so pi(n) falls like n^-1.5."""
    model = spn.parse(
        f"""units none  place q  measure x = E(#q)
        timed arrive : -> q ~ exp(rate = 1)
        timed serve : q -> ~ exp(rate = if(#q < {threshold}, 3, 1 + 1.5 / #q)) servers 1"""
    )
    result = spn.simulate(model, seed=1, n_jobs=1)
    assert not result.converged
    assert any("does not return" in note for note in result.notes)
