"""Every kind of rare event, with every kind of effect, in every kind of measure.

The nets have only phase-type delays, so the Markov chain solver gives the true values. The default
tests take a few combinations; tests/verify takes all.
"""

from __future__ import annotations

import re
from itertools import product

import pytest

import spn
from tests.simulation.estimators.test_convergence import assert_covers, parse

PASS = "immediate pass : called -> ready {done}  "
PAIR = "timed mend : down -> up ~ exp(mean = 0.5)  timed crash : up, !hit -> down ~ "
# Each marks `alarm` about once in 10^n steps of one second.
TRIGGERS = {
    "slow": PASS + "timed fail : ?ready, !hit -> alarm ~ exp(mean = 10^n)",
    "wear": PASS + "timed fail : !hit -> alarm ~ erlang(2, mean = 4 * 10^(n / 2))  "
    "timed service : -> ~ exp(mean = 10) resets fail",
    "branch": PASS + "immediate fail : called, !hit -> ready, alarm weight 0.1^n",
    "two branches": PASS
    + """place suspect  immediate doubt : called, !hit -> suspect weight 0.1^(n / 2)
        immediate clear : suspect -> ready
        immediate fail : suspect -> ready, alarm weight 0.1^(n / 2)""",
    "three stages": PASS
    + """place sick, worse  immediate doubt : called, !hit -> sick weight 0.1^(n / 3)
        timed check : sick -> ready ~ exp(rate = 1)
        timed decline : sick -> worse ~ exp(rate = 0.1^(n / 3))  immediate clear : worse -> ready
        immediate fail : worse -> ready, alarm weight 0.1^(n / 3)""",
    "streak": """place streak  immediate pass : called, flush streak -> ready {done} weight 0.9
        immediate bad : called -> ready, streak weight 0.1
        immediate fail : n*streak -> alarm priority 2""",
    "streak and branch": """place streak, suspect
        immediate pass : called, flush streak -> ready {done} weight 0.9
        immediate bad : called -> ready, streak weight 0.1
        immediate doubt : (n - 2)*streak -> suspect priority 2
        immediate clear : suspect -> priority 4
        immediate fail : suspect -> alarm weight 0.01 priority 4""",
    "overflow": PASS
    + """place q  timed arrive : !hit -> q ~ exp(rate = 0.4)  timed serve : q -> ~ exp(rate = 1)
        immediate fail : (2 * n + 2)*q -> alarm""",
    "two failures": PASS + PAIR + "exp(mean = 10^(n / 2)) servers inf  place up = 2, down  "
    "immediate fail : 2*down -> 2*up, alarm",
    "three failures": PASS + PAIR + "exp(mean = 10^(n / 3)) servers inf  place up = 3, down  "
    "immediate fail : 3*down -> 3*up, alarm",
    "mirrors": PASS
    + """place up[i in 1..3] = 1  place down[i in 1..3]
        timed crash[i in 1..3] : up[i], !hit -> down[i] ~ exp(mean = 2 * 10^(n / 2))
        timed mend[i in 1..3] : down[i] -> up[i] ~ erlang(2, mean = 0.5)
        immediate fail[i in 1..3] : down[i], down[i mod 3 + 1] -> up[i], up[i mod 3 + 1], alarm""",
    "guard": PASS + PAIR + "exp(mean = 10^(n / 3)) servers inf  place up = 2, down  "
    "timed fail : !hit -> alarm ~ exp(mean = 10^(n / 3)) when #up == 0",
    "window": PASS
    + """place open  timed begin : !open, !hit -> open ~ exp(mean = 10^(n / 2) / 2)
        timed end : open -> ~ exp(mean = 0.1)
        timed fail : open -> alarm ~ exp(mean = 10^(n / 2) / 5)""",
    "crash in a window": PASS
    + """place open  timed begin : !open -> open ~ exp(mean = 1)
        timed end : open -> ~ exp(mean = 10^(-n / 2))
        timed fail : flush open, !hit -> #open*alarm ~ exp(mean = 10^(n / 2))""",
    "slow call": """place phase  immediate pass : phase -> ready {done}
        timed second : called -> phase ~ mix(1 - 0.1^n: erlang(4, mean = 0.1), 0.1^n: exp(mean = 300))
            resets fail
        timed fail : !hit -> alarm ~ erlang(25, mean = 20)""",
    "timeout": PASS
    + """timed fail : ready, !hit -> ready, alarm ~ erlang(25, mean = 1.2 * n + 1.5)
        join step : -> resets fail""",
    "watchdog": """place phase  timed second : called -> phase ~ exp(mean = 0.5) resets fail
        immediate pass : phase -> ready {done}
        timed fail : !hit -> alarm ~ erlang(25, mean = 1.5 * n + 2)""",
}
# The clauses of a step and the transitions that end an incident, which costs about `cost` steps.
EFFECTS = {
    "outage": ("when #hit == 0", "timed repair : hit -> ~ exp(mean = cost)"),
    "slowdown": ("speed 1 / (1 + cost * #hit)", "join step : flush hit ->"),
    "retry loop": (
        "when #hit == 0",
        """place tried  timed probe : ?hit -> tried ~ exp(mean = 1)
        immediate again : tried -> weight cost  immediate back : tried, hit ->""",
    ),
    "escalation": (
        "when #hit == 0",
        """place late  timed triage : ?hit, !late -> late ~ exp(mean = 1)
        timed quick : hit, !late -> ~ exp(mean = 0.001)
        timed repair : hit, late -> ~ exp(mean = 1000 * cost)""",
    ),
    "penalty": ("", "timed repair : hit -> ~ exp(mean = 1)"),
    "long penalty": ("", "timed repair : hit -> ~ exp(mean = 100)"),
}
PENALTIES = {
    "steady state": "throughput(step) + cost * P(#hit > 0)",
    "total": "(throughput(step) total over 0..10) + cost * (throughput(raise) total over 0..10)",
    "average": "(throughput(step) over 5..10) + cost * (P(#hit > 0) over 5..10)",
    "instant": "E(1 + #busy + cost * #hit) at 10",
}
DELAYS = {"steady state": "throughput(step)", "passage": "E(time until #done >= 10)"}
CASES = [
    (trigger, effect, measure)
    for trigger, effect in product(TRIGGERS, EFFECTS)
    for measure in (PENALTIES if "penalty" in effect else DELAYS)
]
# A long run still waits for 200 firings of a slow transition that is enabled only now and then, and
# extrapolation overestimates a timeout that needs a rare delay.
NEGLIGIBLE = [
    case
    for case in CASES
    if (case[0], case[2]) != ("three stages", "steady state") and case[0] != "slow call"
]


def build_model(case: tuple[str, str, str], n: int, cost: float) -> spn.Model:
    trigger, effect, measure = case
    clauses, recovery = EFFECTS[effect]
    text = f"""units none  let n : count = {n}  let cost : number = {cost:.2g}
        place ready = 1, called, done, hit, alarm, busy
        timed step : ready -> called ~ erlang(3, mean = 1) {clauses}
        timed start : !busy -> busy ~ exp(mean = 1)  timed stop : busy -> ~ exp(mean = 1)
        {TRIGGERS[trigger].format(done=", done" if measure == "passage" else "")}
        immediate raise : alarm, flush hit -> hit priority 3  {recovery}
        measure x = {(PENALTIES if "penalty" in effect else DELAYS)[measure]}"""
    return spn.parse(text)


def simulate_case(case: tuple[str, str, str], n: int, share: float) -> tuple[bool, bool]:
    """Return whether a simulation converges, and whether twice its interval holds the true value.

    The cost is chosen such that the event changes the measure by about `share`. A correct interval
    fails with probability 1e-4.
    """
    costs = 1, 10 ** (n - 3)
    low, high = (spn.solve(build_model(case, n, cost), method="ctmc")["x"] for cost in costs)
    model = build_model(case, n, costs[1] * share / abs(high / low - 1))
    result = spn.simulate(model, seed=1, n_jobs=1, max_firings=1e6, precision=0.02)
    error = abs(result["x"] - spn.solve(model, method="ctmc")["x"])
    return result.converged, error <= 2 * result.measures["x"].error


@pytest.mark.parametrize("case", CASES[::17], ids=", ".join)
def test_large_effect_is_sampled_or_reported(case: tuple[str, str, str]) -> None:
    converged, covers = simulate_case(case, 7, 0.2)
    assert covers or not converged


@pytest.mark.parametrize(
    "case", [("two failures", "penalty", "total"), ("mirrors", "outage", "steady state")]
)
def test_two_very_rare_failures_are_reported(case: tuple[str, str, str]) -> None:
    """A pilot sees one failure by chance, or finds the outage without its rate."""
    assert simulate_case(case, 10, 0.2) == (False, True)


@pytest.mark.parametrize("trigger", ["wear", "overflow"])
def test_negligible_outage_of_a_slow_part_or_a_long_queue(trigger: str) -> None:
    assert simulate_case((trigger, "outage", "steady state"), 8, 1e-5) == (True, True)


@pytest.mark.parametrize("case", NEGLIGIBLE[::29], ids=", ".join)
def test_negligible_effect_is_ignored(case: tuple[str, str, str]) -> None:
    assert simulate_case(case, 7, 1e-5) == (True, True)


HANG = "mix(1 - 1e-8: det(0.02), 1e-8: det(60))"
SEIZE = f"""place q, gpu = 1, busy  timed arrive : -> q ~ exp(rate = 25)
    immediate take : q, gpu -> busy  timed serve : busy -> gpu ~ {HANG} """


@pytest.mark.parametrize(
    "text",
    [
        # By Pollaczek-Khinchine, the hang adds 9 % to the queue but only 0.003 % to the load.
        SEIZE + "measure x = E(#q)",
        SEIZE + "measure x = E(#q) over 120..140",
        # Eight checkpoints take 0.8 s, and a hang adds 0.5 s on average.
        """place a = 1, saving  measure x = P(#saving > 0) total over 0..30600
        timed begin : a -> saving ~ det(3600)
        timed save : saving -> a ~ mix(1 - 1e-5: lognormal(mean = 0.1, cv = 0.1), 1e-5: det(7200))""",
        # A pause of 0.4 s overflows the queue once in 1e4 s, and each restart takes 900 s.
        """place q, up = 1, down  measure x = throughput(serve)  timed arrive : ?up -> q ~ det(0.01)
        timed serve : q -> ~ mix(1 - 1e-6: uniform(0.001, 0.009), 1e-6: det(0.4))
        immediate crash : 20*q, up -> down  timed restart : down -> up ~ det(900)""",
    ],
)
def test_rare_delay_with_an_indirect_effect_prevents_convergence(text: str) -> None:
    result = spn.simulate(parse(text), seed=1, n_jobs=1, max_firings=3e5, precision=0.05)
    assert not result.converged
    assert re.search("(takes .* s|crash fires) only about once", " ".join(result.notes))


POOL = """place up = 8, down  measure x = throughput(step)
    timed step : !down -> ~ lognormal(mean = 1, cv = 0.1) speed #up / 8 """


def test_failure_of_one_of_many_with_a_quick_repair_is_ignored() -> None:
    text = """timed fail : up -> down ~ exp(mean = 1e9) servers inf
        timed repair : down -> up ~ det(60) servers inf"""
    assert_covers(spn.simulate(parse(POOL + text), seed=1, n_jobs=1, max_firings=1e5), 1)


@pytest.mark.parametrize(
    "text",
    [
        "timed fail : up -> ~ exp(mean = 1e9)",
        """place spare = 1000  timed fail : up -> down ~ exp(mean = 1e9)
        timed replace : down, spare -> up ~ det(60)""",
    ],
)
def test_failure_that_uses_up_tokens_is_not_ignored(text: str) -> None:
    """The long-run throughput is 0."""
    result = spn.simulate(parse(POOL + text), seed=1, n_jobs=1, max_firings=1e5)
    assert result["x"] == 0 if result.converged else "fail" in " ".join(result.notes)


BURST = """place b, q  timed user : -> b ~ exp(rate = 50)  timed batch : -> 10000*b ~ det(3600)
    immediate enter : b -> q  timed serve : q -> ~ lognormal(mean = 0.001, cv = 0.3) """
BACKUP = """link wire(capacity = 1)  place a = 1, b, idle = 1, saving
    timed enter : a -> b ~ lognormal(mean = 0.1, cv = 0.1)  timed serve : b -> a ~ 0.1 over wire
    timed begin : idle -> saving ~ det(10)
    timed save : saving -> idle ~ empirical([1e-4, 1000], weights = [1999, 1]) over wire """


@pytest.mark.parametrize("net", [BURST, BACKUP], ids=["burst", "backup"])
@pytest.mark.parametrize(
    "measure", ["quantile(0.99, time from enter to serve)", "P(time from enter to serve <= 0.15)"]
)
def test_rare_event_that_delays_many_tokens_prevents_convergence(net: str, measure: str) -> None:
    """The burst and the large backup each delay 5 % of the tokens."""
    result = spn.simulate(parse(f"{net} measure x = {measure}"), seed=1, n_jobs=1, max_firings=1e6)
    assert not result.converged and re.search("batch fires|save", " ".join(result.notes))


def test_rare_burst_decides_a_quantile_at_firings() -> None:
    text = BURST.replace("det(3600)", "exp(mean = 36000)").replace("10000", "100000")
    model = parse(text + "measure x = quantile(0.99, #q | serve)")
    result = spn.simulate(model, seed=1, n_jobs=1, max_firings=2e6)
    assert not result.converged and "batch fires" in " ".join(result.notes)


@pytest.mark.parametrize("measure", ["throughput(step)", "E(time until #done >= 10)"])
@pytest.mark.parametrize("special", [1, 5, 8])
def test_one_replica_with_a_long_repair_prevents_convergence(measure: str, special: int) -> None:
    """Its failures take a tenth of the time, and those of the others next to none."""
    text = f"""place down, done  place up[i in 1..8] = 1  place off[i in 1..8]
        timed fail[i in 1..8] : up[i] -> off[i], down ~ exp(mean = 1e9)
        timed repair[i in 1..8] : off[i], down -> up[i] ~ det(if(i == {special}, 1e8, 1))
        timed step : !down -> done ~ lognormal(mean = 1, cv = 0.1)  measure x = {measure}"""
    result = spn.simulate(parse(text), seed=1, n_jobs=1, max_firings=1e5)
    assert not result.converged and f"fail[{special}] fires" in " ".join(result.notes)


@pytest.mark.parametrize(("rate", "converges"), [("0.07 * #q", False), ("0.3 / (1 + #q)", True)])
def test_collapse_during_a_passage(rate: str, converges: bool) -> None:
    """Beyond 14 tokens the first queue grows, so its mean busy period is 6053 instead of 1.08."""
    model = parse(f"""place q = 1 capacity 45  measure x = E(time until #q == 0)
        timed arrive : -> q ~ exp(rate = {rate})  timed serve : q -> ~ exp(rate = 1)""")
    result = spn.simulate(model, seed=1, n_jobs=1, max_firings=1e5, precision=0.05)
    assert result.converged == converges
    assert ("#q >= 45" in " ".join(result.notes)) != converges


@pytest.mark.parametrize("special", [1, 3])
def test_one_replica_that_collapses_prevents_convergence(special: int) -> None:
    """Beyond 22 tokens its queue grows, so it is nearly always full."""
    text = f"""place q[i in 1..3] capacity 200  measure x = sum(E(#q[i]) for i in 1..3)
        timed arrive[i in 1..3] : -> q[i] ~ exp(rate = 0.4)
        timed serve[i in 1..3] : q[i] -> ~ exp(rate = if(#q[i] > 22, if(i == {special}, 0.2, 0.9), 1))"""
    result = spn.simulate(parse(text), seed=1, n_jobs=1, max_firings=3e5, precision=0.1)
    assert not result.converged and f"q[{special}]" in " ".join(result.notes)


def test_rare_delay_with_an_infinite_mean_in_a_passage() -> None:
    text = """place a  measure x = E(time until #a > 9)
        timed t : -> a ~ mix(0.99999: det(1), 0.00001: pareto(alpha = 0.9, scale = 1))"""
    result = spn.simulate(parse(text), seed=1, n_jobs=1, max_firings=1e5)
    assert not result.converged and "infinite mean" in " ".join(result.notes)


MACHINES = """place up = 8, down, job = 1, done  timed fail : up -> down ~ exp(mean = 100) servers inf
    timed mend : down -> up ~ exp(mean = 4) servers 1  """
WORK = MACHINES + "timed work : job -> job{} ~ {}  measure x = {}"
QUEUE = """place q  timed arrive : -> q ~ exp(rate = 0.9)  timed serve : q -> ~ exp(rate = 1) servers 1
    measure x = """
STOCK = """place stock = 20, ordered  timed sell : stock -> ordered ~ exp(rate = 1) servers 1
    timed supply : ordered -> stock ~ lognormal(mean = 4, cv = 0.5) servers inf  measure x = """
COMMIT = """place job = 1, open, n, up = 1, down  timed work : job, ?up -> open ~ exp(mean = 600)
    timed commit : open, ?up -> job{} ~ exp(mean = 0.001)  timed crash : up -> down ~ exp(mean = 3600)
    timed restore : down -> up ~ exp(mean = 60) {}  measure x = {}"""
# A crash meets a commit with probability 1 / 600001, which adds 500 s to the mean restore.
UPTIME, SLOW = 3600 / 4160, "if(#open > 0, 2e-7, 1)"
FLEET = """place a = 10000, b  measure x = E(#a)  timed leave : a -> ~ exp(rate = #a * 1e-6)
    timed t : flush a -> #a*b ~ exp(rate = 1)  timed u : flush b -> #b*a ~ exp(rate = 1)
    timed enrol : -> a ~ exp(rate = 4.5e-3)"""
STALLED = "if(#up > 0, 8 / #up, 8e6)"


@pytest.mark.parametrize(
    ("text", "expected"),
    [
        # The first two come from the embedded chain at the starts of work, and the others from
        # the stationary or transient distribution of a birth-death process, or renewal theory.
        (WORK.format("", f"exp(mean = 10) scaled {STALLED}", "throughput(work)"), 0.06173),
        (WORK.format("", "exp(mean = 10) scaled 8 / max(#up, 1e-6)", "throughput(work)"), 0.06173),
        (WORK.format(", done", f"det(10) scaled {STALLED}", "E(time until #done >= 5)"), 65.25),
        (WORK.format(", (if(#up == 0, 8e6, 1))*done", "exp(mean = 10)", "E(#done) at 100"), 19.549),
        (MACHINES + "measure x = E(1 / max(#up, 1e-9))", 184.1),
        (STOCK + "E(#stock + 1e6 * max(5 - #stock, 0))", 22.326),
        (COMMIT.format("", "scaled 1 + 5e6 * #open", "P(#up > 0)"), UPTIME),
        (COMMIT.format("", f"speed {SLOW}", "P(#up > 0)"), UPTIME),
        (COMMIT.format(", n", f"speed {SLOW}", "E(time until #n >= 5)"), 3000 / UPTIME),
        (QUEUE + "E(1.09 ^ #q)", 0.1 / (1 - 0.9 * 1.09)),
    ],
)
def test_huge_values_in_rare_markings(text: str, expected: float) -> None:
    """An error of two half-widths has a false-alarm probability of 1e-4."""
    result = spn.simulate(parse(text), seed=3, precision=0.1, max_firings=1e7, n_jobs=1)
    estimate = result.measures["x"]
    assert abs(estimate.value - expected) <= 2 * estimate.half_width
    assert not result.converged


def test_drifting_total_of_places_that_exchange_their_tokens() -> None:
    """Arrivals and departures balance at x = 4500, but x starts at 5000."""
    result = spn.simulate(parse(FLEET), seed=3, max_firings=2e6, n_jobs=1)
    assert not result.converged and "total of the tokens in a and b" in str(result)


@pytest.mark.parametrize(
    ("repair", "converges"),
    [
        ("pareto(alpha = 0.9, scale = 10)", False),  # x is 0
        ("pareto(alpha = 1.0001, scale = 100)", False),  # 1 / 1.1
        ("mix(0.9999: exp(mean = 1), 0.0001: det(1e10))", False),  # 1 / 1.1
        ("pareto(alpha = 1.5, scale = 10)", True),  # 1 / (1 + 3e-6)
        ("pareto(alpha = 0.9, scale = 10)  timed swap : down -> idle ~ det(100)", True),
    ],
)
def test_rare_long_delay_after_a_rare_event(repair: str, converges: bool) -> None:
    """By the renewal-reward theorem, x is 1 / (1 + 1e-7 * the mean time of a repair)."""
    model = spn.parse(f"""units none  place idle = 1, done, down  measure x = throughput(work)
        timed work : idle -> done ~ uniform(0.9, 1.1)
        immediate ok : done -> idle  immediate crash : done -> down weight 1e-7
        timed repair : down -> idle ~ {repair}""")
    assert spn.simulate(model, seed=1, max_firings=2e6, n_jobs=1).converged == converges
