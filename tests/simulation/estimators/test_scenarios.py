"""Every kind of rare event, with every kind of effect, in every kind of measure.

The nets have only phase-type delays, so the Markov chain solver gives the true values. The default
tests take a few combinations; tests/verify takes all.
"""

from __future__ import annotations

from itertools import product

import pytest

import spn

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


@pytest.mark.parametrize("case", [c for c in CASES if c[2] != "steady state"][::23], ids=", ".join)
def test_negligible_effect_does_not_prolong_replications(case: tuple[str, str, str]) -> None:
    assert simulate_case(case, 7, 1e-5) == (True, True)
