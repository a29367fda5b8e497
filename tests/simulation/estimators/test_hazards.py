"""Failures that only a rare marking, or the end of a short race, makes possible.

Each ends the work for much longer than the time between two failures, so a run that has not seen one
is wrong by far more than its interval.
"""

from __future__ import annotations

from itertools import product

import pytest
from scipy import stats

import spn
from spn.core.expr.deficit import deficit
from spn.core.expr.evaluate import evaluate
from spn.core.net.enabling import unopposed_condition
from spn.simulation.estimators.convergence.timeouts import estimate_timeout_rate

QUEUE = """units none  place q capacity 30, w = 1, z, down, alarm, one = 1
timed arrive : -> q ~ exp(rate = 0.3)  timed serve : q -> ~ exp(rate = 1) servers 1
timed work : w -> z ~ gamma(mean = 1, cv = 0.3)  immediate resume : z -> w
timed repair : down -> w ~ det(1e9)
measure x = throughput(work)
"""
OVERLOADS = [
    "max(0, #q - 12)",
    "#q div 13",
    "max(#q, 12) - 12",
    "1e-15 + max(0, #q - 12)",
    "(#q / 13)^40",
]


def assert_names(text: str, cause: str) -> None:
    result = spn.simulate(spn.parse(text), seed=1, max_firings=2e5)
    assert not result.converged
    assert any(cause in note and "but the effect" in note for note in result.notes)


@pytest.mark.parametrize("overload", OVERLOADS)
@pytest.mark.parametrize(
    "failure",
    ["timed fail : w -> down ~ exp(rate = {})", "immediate fail : z -> down weight {}"],
)
def test_a_rate_or_weight_that_rises_in_a_long_queue(failure: str, overload: str) -> None:
    assert_names(QUEUE + failure.format(overload), "fail")


@pytest.mark.parametrize(
    "failure",
    [
        "timed fail : w -> down ~ det(0.1) speed max(0, #q - 12)",
        "timed fail : w, !max(1, #q - 11) * one -> down ~ exp(rate = 1)",
        "timed fail : -> max(0, #q - 12) * alarm ~ det(1)  immediate stop : alarm, w -> down",
    ],
)
def test_other_forms_of_an_overload(failure: str) -> None:
    assert_names(QUEUE + failure, "fail")


def test_a_usual_branch_whose_weight_vanishes() -> None:
    text = QUEUE.replace("resume : z -> w", "resume : z -> w weight max(0, 13 - #q)")
    assert_names(text + "immediate fail : z -> down weight 1e-20", "resume")


def test_a_weight_that_needs_all_replicas_down() -> None:
    text = """units none  place up[i in 1..3] = 1, down[i in 1..3], w = 4, z
    timed crash[i in 1..3] : up[i] -> down[i] ~ exp(mean = 500)
    timed boot[i in 1..3] : down[i] -> up[i] ~ lognormal(mean = 1, cv = 0.3)
    timed work : w -> z ~ lognormal(mean = 1, cv = 0.1) servers inf
    immediate resume : z -> w  immediate lose : z -> weight #down[1] * #down[2] * #down[3]
    measure x = throughput(work)"""
    assert_names(text, "lose")


@pytest.mark.parametrize("window", ["det(1e-7)", "exp(mean = 1e-7)"])
def test_a_crash_during_a_short_commit(window: str) -> None:
    """It occurs once in 1e7 s, and the note must say so."""
    text = f"""units none  place w = 1, z, degraded
    timed work : w -> z ~ gamma(mean = 1, cv = 0.3)  timed commit : z -> w ~ {window}
    timed crash : z -> degraded ~ exp(mean = 1)  timed crawl : degraded -> degraded ~ exp(mean = 2)
    measure x = throughput(work) + throughput(crawl)"""
    result = spn.simulate(spn.parse(text), seed=1, max_firings=2e5)
    assert not result.converged
    (note,) = (note for note in result.notes if note.startswith("crash fires only about once in"))
    assert float(note.split()[6]) == pytest.approx(1e7, rel=0.1)


def test_a_pool_that_grows_when_all_workers_are_busy() -> None:
    """It ends with 12 workers, and the throughput is then half as high again."""
    text = """units none  place w = 8, busy  measure x = throughput(work)
    timed work : w -> busy ~ exp(rate = 1) servers inf
    timed push : busy -> (if(#w == 0 and #busy < 12, 2, 1)) * w ~ exp(rate = 10) servers inf"""
    assert_names(text, "#w == 0")


@pytest.mark.parametrize(
    "rate",
    [
        "max(0, #a - 2) * #b",
        "(#a - 2) * (#a - 2) * (#b div 3)",
        "min(#a, #b)^2 / (1 + #a)",
        "floor(#a / 2) + sqrt(max(0, #b - 3))",
        "if(#a > 2 or #b > 0, ceil(#a / 7), 0)",
        "2^#a",
        "(#a == #b) * 3",
    ],
)
def test_the_deficit_of_a_transition_is_0_exactly_where_its_rate_is_positive(rate: str) -> None:
    net = spn.parse(f"units none  place a, b  timed t : -> a, b ~ exp(rate = {rate})").net
    (transition,) = net.transitions
    condition = unopposed_condition(transition, net)
    distance = deficit(condition)
    for a, b in product(range(6), repeat=2):
        marking = {"a": a, "b": b}
        is_positive = evaluate(transition.speed, marking) > 0  # type: ignore[union-attr]
        assert bool(evaluate(condition, marking)) == is_positive
        assert distance is None or (evaluate(distance, marking) == 0) == is_positive


def watchdog(stages: int, probability: float) -> spn.Model:
    """Return a cycle of normal delays whose total exceeds a deadline with this probability."""
    deadline = stats.norm(stages, 0.1 * stages**0.5).isf(probability)
    return spn.parse(f"""units none  place s[i in 0..{stages - 1}] = i == 0, up = 1, down
    timed watchdog : up -> down ~ det({deadline:.4f})  timed restart : down -> up ~ det(1e5)
    timed stage[i in 0..{stages - 2}] : s[i], ?up -> s[i + 1] ~ normal(mean = 1, sd = 0.1)
    timed last : s[{stages - 1}] -> s[0] ~ normal(mean = 1, sd = 0.1) resets watchdog
    measure x = throughput(last)""")


@pytest.mark.parametrize("stages", range(2, 10))
@pytest.mark.parametrize("probability", [1e-6, 1e-8])
def test_the_rate_of_a_timeout_is_not_far_underestimated(stages: int, probability: float) -> None:
    """The pilots have fixed seeds, and each number of stages gives them other extremes."""
    net = watchdog(stages, probability).net
    rate = estimate_timeout_rate(net, [0], 0.7, 250_000, lambda: None)
    assert 0.1 < rate * stages / probability < 1000


def test_a_watchdog_over_two_stages() -> None:
    """Restarts take a tenth of the time that the steps do."""
    result = spn.simulate(watchdog(2, 2e-6), seed=1, max_firings=2e5)
    assert not result.converged
    assert abs(result["x"] - 1 / 2.2) < result.measures["x"].error


@pytest.mark.parametrize(
    ("step", "probability"),
    [
        ("normal(mean = 1, sd = 0.07)", stats.norm(1, 0.07).cdf(0.6)),
        ("gamma(mean = 1, cv = 0.1)", stats.gamma(100, scale=0.01).cdf(0.6)),
        ("mix(1 - 1e-7 : det(1), 1e-7 : det(0.5))", 1e-7),
    ],
)
def test_a_short_step_that_overtakes_a_write(step: str, probability: float) -> None:
    """Nothing in the marking announces it, and the recovery consists of many ordinary firings."""
    text = f"""units none  place w = 1, done, writing, lost, redone  measure x = throughput(step)
    timed step : w -> done ~ {step}  timed write : writing -> ~ det(0.6) servers 1
    immediate next : done, !writing -> w, writing  immediate clash : done, writing -> 1e7 * lost
    timed redo : lost -> redone ~ det(1) servers 1  immediate resume : 1e7 * redone -> w"""
    result = spn.simulate(spn.parse(text), seed=1, max_firings=1e5)
    assert not result.converged
    note = next(note for note in result.notes if note.startswith("clash fires only about once in"))
    assert 0.1 < float(note.split()[6]) * probability < 10


def test_a_penalty_on_the_difference_of_two_queues() -> None:
    text = """units none  place a capacity 15, b capacity 15
    timed fill_a : -> a ~ exp(rate = 1)  timed drain_a : a -> ~ exp(rate = 2) servers 1
    timed fill_b : -> b ~ exp(rate = 2)  timed drain_b : b -> ~ exp(rate = 1) servers 1
    measure x = E(#b + 1e9 * max(0, #a - #b - 12))"""
    result = spn.simulate(model := spn.parse(text), seed=1, max_firings=2e5)
    assert not result.converged
    assert abs(result["x"] - spn.solve(model, "ctmc")["x"]) < result.measures["x"].error


@pytest.mark.parametrize("seed", [1, 2])
@pytest.mark.parametrize("rate", ["#s * #i / 20", "2.5 * #i - #i^2 / 20"])
def test_an_epidemic_that_rarely_dies_out(rate: str, seed: int) -> None:
    """The rate is also 0 when all are infected, which is likelier but harmless. The mean is 4.4."""
    text = f"""place i = 25, s = 25  measure x = E(#i)
    timed infect : s -> i ~ exp(rate = ({rate}) / 1 s) servers 1
    timed recover : i -> s ~ exp(mean = 1 s) servers inf
    timed arrive : s -> i ~ exp(mean = 1e7 s) servers 1"""
    result = spn.simulate(spn.parse(text), seed=seed, max_firings=1e6)
    assert not result.converged
    assert "but the effect lasts" in str(result.notes)


def test_a_pool_with_rare_long_jobs_has_one_regime() -> None:
    """Its warm-up outlasts a short pilot. Little's law; false-alarm probability 1e-4."""
    text = """units none  place q  measure x = E(#q)  timed arrive : -> q ~ exp(rate = 100)
    timed work : q -> ~ mix(0.999 : det(1), 0.001 : det(1000)) servers inf"""
    result = spn.simulate(spn.parse(text), seed=1, precision=0.03)
    assert result.converged
    assert result["x"] == pytest.approx(199.9, abs=2 * result.measures["x"].error)


@pytest.mark.parametrize(
    "attempt",
    [
        "timed send[i] : try[i] -> sent[i] ~ uniform(0.5, 1.5)\n"
        "immediate ack[i] : sent[i] -> try[1] weight 9  immediate lose[i] : sent[i] -> try[i + 1]",
        "timed ack[i] : try[i] -> try[1] ~ exp(rate = 0.9)\n"
        "timed lose[i] : try[i] -> try[i + 1] ~ exp(rate = 0.1)",
    ],
)
@pytest.mark.parametrize("attempts", [9, 14])
def test_a_failover_after_a_chain_of_retries(attempts: int, attempt: str) -> None:
    """Each attempt has its own places, and the middle ones look like replicas of each other."""
    text = f"""units none  place try[i in 1..{attempts + 1}] = i == 1, sent[i in 1..{attempts}]
    place primary = 1  for i in 1..{attempts} {{ {attempt} }}
    timed fail_over : try[{attempts + 1}], flush primary -> try[1] ~ exp(mean = 1)
    measure x = throughput(ack[1]) * (1 + E(#primary))"""
    result = spn.simulate(spn.parse(text), seed=1, max_firings=2e5)
    assert not result.converged


@pytest.mark.parametrize(
    ("heartbeat", "limit"), [("gamma(mean = 1, cv = 0.5)", 6), ("exp(mean = 1)", 14)]
)
def test_a_failover_after_missed_heartbeats(heartbeat: str, limit: int) -> None:
    """By symmetry each mode lasts half the time, so the throughput is 0.75 and not 1."""
    text = f"""units none  place primary = 1, standby, missed, client = 1
    timed heartbeat : flush missed -> ~ {heartbeat}  timed check : -> missed ~ det(1)
    immediate fail_over : {limit} * missed, primary -> standby
    immediate fail_back : {limit} * missed, standby -> primary
    timed request : client -> client ~ lognormal(mean = 1, cv = 0.3) scaled 1 + #standby
    measure x = throughput(request)"""
    assert_names(text, "fail_over")


def test_a_magnified_excess_that_was_always_0() -> None:
    """The exact value is 1.66."""
    text = """units none  place q capacity 400  measure x = 1 + 1e6 * E(max(#q - 70, 0))
    timed arrive : -> q ~ exp(rate = 0.8)  timed serve : q -> ~ exp(rate = 1) servers 1"""
    assert not spn.simulate(spn.parse(text), seed=1, max_firings=2e6).converged
