"""The claims `progress` and `survives`, on nets whose answer is evident and on random ones."""

import random
import re
from collections import Counter, defaultdict
from itertools import count

import pytest
import z3

import spn
from spn.core import budget
from spn.core.net import semantics
from spn.core.net.model import initial_marking
from spn.proofs.progress import needs_every_worker
from spn.proofs.prover import create_provers
from spn.solvers.verification.kinds import Technique
from spn.solvers.verification.properties import check_schedule
from spn.solvers.verification.verdicts import ProofSearch
from tests.proofs.exhaustive import explore
from tests.proofs.test_random_nets import generate

WORKERS = """units none
param n : count = 2 in 1..1000
place busy = n, done, day = 1, night
timed work : busy -> done ~ det(2) servers inf
immediate finish : done -> busy
timed dusk : day -> night ~ det(1)
timed dawn : night -> day ~ det(1)
role step : finish
role compute : work
"""
USED = "place used capacity 9  join finish : flush used -> used\n"


def decide(text, claim="progress", for_all=()):
    return spn.prove(spn.parse(f"{text}\nproperty p : {claim}"), for_all)["p"]


@pytest.mark.parametrize(
    ("change", "holds"),
    [
        ("", True),
        ("join work : -> speed 1 / (n + #night)", True),
        ("place fuel = 2  join work : fuel ->", False),
        ("join work : ?day ->", False),
        ("join dusk : -> resets work  join dawn : -> resets work", False),
        (
            "place off  join dusk : busy -> off  join dawn : off -> busy  join dusk : -> resets work",
            False,
        ),
        (USED + "join work : -> speed 1 - #used", False),
        (USED + "timed u : -> ~ exp(rate = 1 - #used)  role update : u", False),
        (
            USED + "link l(capacity = 1)  timed u : -> ~ 1 over l share 1 - #used  role update : u",
            False,
        ),
        (USED + "immediate u : done -> busy weight 1 - #used  role update : u", False),
        ("immediate drop : done -> busy priority 2  role fault : drop", False),
        ("immediate drop : done -> busy  role fault : drop", True),
        ("timed crash : busy -> ~ exp(rate = 1)  role fault : crash", False),
        ("timed abort : -> ~ det(1) resets work  role fault : abort", True),
    ],
)
def test_what_can_stall_training(change, holds):
    verdict = decide(WORKERS + change, for_all="n")
    assert verdict.holds is verdict.untimed is holds
    assert bool(verdict.assumptions) == ("fault" in change)


STARVED = """units none
param n : count = 2 in 1..1000
for i in 1..n {{
  place busy[i] = 1, done[i], away[i]
  timed work[i] : busy[i] -> done[i] ~ {work}
  timed cut[i] : busy[i] -> away[i] ~ {cut}
  immediate finish[i] : done[i] -> busy[i]
  immediate back[i] : away[i] -> busy[i]
}}
role step : finish[*]
role compute : work[*]
"""
STARVED_POOL = """units none
param n : count = 2 in 1..1000
place busy = n, done, away
timed work : busy -> done ~ {work} servers inf
timed cut : busy -> away ~ {cut} servers inf
immediate finish : done -> busy
immediate back : away -> busy
role step : finish
role compute : work
"""


@pytest.mark.parametrize("text", [STARVED, STARVED_POOL], ids=["array", "pool"])
@pytest.mark.parametrize("for_all", [(), "n"])
@pytest.mark.parametrize("claim", ["progress", "survives(1)", "live"])
@pytest.mark.parametrize("work", ["det(2)", "uniform(2, 3)"])
def test_work_that_is_always_interrupted_is_not_proved_to_progress(text, for_all, claim, work):
    """The work is enabled in every tangible marking, but starts again before it can finish."""
    verdict = decide(text.format(work=work, cut="uniform(0.5, 1)"), claim, for_all)
    assert verdict.holds is not True


@pytest.mark.parametrize("text", [STARVED, STARVED_POOL], ids=["array", "pool"])
def test_progress_despite_interruptions_is_not_claimed_for_any_delays(text):
    verdict = decide(text.format(work="exp(rate = 1)", cut="exp(rate = 1)"))
    assert verdict.holds and verdict.untimed is None
    assert verdict.timeouts and all(name.startswith("cut") for name in verdict.timeouts)


def test_interruptions_do_not_starve_work_that_is_resumed():
    verdict = decide(STARVED.format(work="det(2) memory resume", cut="uniform(0.5, 1)"))
    assert verdict.holds and verdict.untimed


def test_a_timeout_makes_progress_depend_on_the_delays():
    text = WORKERS + "timed abort : -> ~ uniform(1, 3) resets work"
    verdict = decide(text)
    assert verdict.holds is None and re.match("abort may recur.*role fault", verdict.reason)
    verdict = decide(re.sub(r"det\(.\)", "exp(rate = 1)", text))
    assert verdict.holds and verdict.untimed is None


def test_each_clock_is_a_worker_that_can_stop():
    text = WORKERS.replace("det(2)", "exp(rate = 1)")
    assert decide(text, "survives(n - 1)", "n")
    verdict = decide(text, "survives(min(n, 2 * n - 3))", "n")
    assert verdict.size == {"n": 3} and verdict.firings.count("stop in work") == 3


def test_slow_periods_do_not_hide_a_deadlock():
    model = spn.load("sgd/ad_psgd.spn", bipartite=False, workers=2)
    assert str(spn.prove(model)).count("grant[1] waits for unlocked[2]") == 1
    proofs = spn.prove(model.with_params(slow_every="60 s"))
    assert proofs["no_deadlock"] and proofs["can_continue"].holds is False
    assert "grant[1] waits for unlocked[2]" in str(proofs)


def test_a_prediction_reports_a_stall():
    params = {"bipartite": False, "slow_every": "60 s", "spread": 0.01}
    params |= {"compute": "100 ms", "size": "1 MB", "bandwidth": "1 Gbit/s"}
    with pytest.raises(spn.SpnError, match="can_continue of ad-psgd fails"):
        spn.predict(mechanism="ad-psgd", workers=[2], params=params, seed=1, n_jobs=1)


@pytest.mark.slow
def test_solving_leaves_a_long_search_to_prove():
    model = spn.parse("""units none
    for i in 1..19 {
      place up[i] = 1, down[i]
      timed fail[i] : up[i] -> down[i] ~ exp(rate = 1)
      timed repair[i] : down[i] -> up[i] ~ exp(rate = 1)
    }
    measure working = E(sum(#up[i] for i in 1..19))
    property p : reversible""")
    verdict = spn.solve(model).properties["p"]
    assert verdict.limit == "work" and "`spn prove`" in verdict.reason
    assert spn.prove(model)


def test_a_stall_is_found_in_an_infinite_graph():
    verdict = decide(
        WORKERS.replace("det(2)", "uniform(1, 2)")
        + "place days, fuel = 2  join dawn : -> days  join work : fuel ->"
    )
    assert verdict.holds is False and verdict.firings.count("finish") == 2


def test_obligations_are_written_only_for_what_the_solver_proves():
    claims = "property p : progress  property q : reversible  property r : always #night == 0"
    proofs = spn.prove(spn.parse(WORKERS + claims), smtlib=True)
    assert proofs.without_obligations == ("q",)
    assert "r: no obligations, since it is refuted" in proofs.smtlib
    context = z3.Context()
    assert set(z3.Z3_eval_smtlib2_string(context.ref(), proofs.smtlib).split()) == {"unsat"}


# --- random nets


def generate_training(seed):
    """Add roles, a background timer and disturbances to a random net without an early deadlock."""
    rng = random.Random(-seed - 1)
    texts = map(generate, count(1000 * seed))
    working = (x for x in texts if all(explore(spn.parse(x, n=n))["alive"] for n in (1, 3)))
    text = next(working).partition("property")[0]
    t0, t1, t2 = (f"t{k}[*]" if f"t{k}[" in text else f"t{k}" for k in range(3))
    if rng.random() < 0.5:
        text = text.replace("exp(rate = 1)", "exp(rate = 1) servers inf", 1)
    options = [
        f"role update : {t1}",
        f"join {t0} : ?day ->",
        f"join dusk : -> resets {t0}",
        f"join {t0} : -> speed {rng.choice(['1 + #night', '#day', '#free', '#busy < 2'])}",
        "join dusk : free ->  join dawn : -> free",
        "role fault : dusk",
        "role fault : reset" if "n > 0 { timed reset" in text else "",
    ]
    return f"""{text}
    place day = 1, night
    timed dusk : day -> night ~ exp(rate = 1)
    timed dawn : night -> day ~ exp(rate = 1)
    role compute : {t0}
    role step : {t2}
    {"  ".join(x for x in options if rng.random() < 0.2)}
    property none_stops : progress
    property one_stops : survives(min(1, n - 1))"""


def can_continue(net, stoppable):
    """Apply the definition to all pairs of a marking and the transitions in which workers hang."""
    rules = semantics.rules(net)
    pending = [(initial_marking(net), ())]
    states = set(pending)
    predecessors = defaultdict(set)
    sources = defaultdict(set)
    while pending:
        marking, stopped = state = pending.pop()
        successors = set()
        for t in semantics.may_fire(rules, marking):
            name = net.transitions[t].name
            if t in stopped and semantics.running_clocks(rules, t, marking) <= stopped.count(t):
                continue
            if name in net.roles.compute and len(stopped) < stoppable:
                successors.add((marking, (*stopped, t)))
            successors.add(after := (semantics.fire(rules, t, marking), stopped))
            if name not in net.roles.fault:
                predecessors[after].add(state)
                sources[name].add(state)
        pending += successors - states
        states |= successors
    for goal in filter(None, (net.roles.step, net.roles.update)):
        reaching = set()
        new = {state for name in goal for state in sources[name]}
        while new:
            reaching |= new
            new = {before for state in new for before in predecessors[state]} - reaching
        if reaching != states:
            return False
    return True


def stalls_with_fixed_delays(text, seed):
    rng = random.Random(seed)
    model = spn.parse(re.sub(r"exp\(rate = 1\)", lambda _: f"det({rng.choice('1139')})", text))
    findings = check_schedule(ProofSearch(model), {0: model.properties[0]})
    return any(verdict.holds is False for _, verdict in findings)


@pytest.mark.heavy
@pytest.mark.parametrize("seeds", [range(4), pytest.param(range(4, 300), marks=pytest.mark.slow)])
def test_verdicts_agree_with_the_definition(seeds):
    outcomes = Counter()
    for seed in seeds:
        model = spn.parse(text := generate_training(seed))
        search = ProofSearch(model, ["n"])
        with budget.allow(2_000_000):
            techniques = ~(Technique.SINGLE_SIZES | Technique.LAST_SMT)
            general = search.decide(model.properties, techniques=techniques)
        is_fragile = search.provers and all(map(needs_every_worker, search.provers))
        for n in (1, 2, 3):
            sized = model.with_params(n=n)
            single = ProofSearch(sized).decide(sized.properties, techniques=~Technique.SMT)
            for k, stoppable in enumerate((0, min(1, n - 1))):
                truth = can_continue(sized.net, stoppable)
                assert single[k].holds == truth and (truth or not general[k]), text
                outcomes[truth, bool(general[k])] += 1
            assert not (is_fragile and can_continue(sized.net, 1)), text
            if n == 2 and (general[0] or single[0].untimed) and "fault" not in text:
                assert not stalls_with_fixed_delays(text, seed), text
    assert outcomes[True, True] and outcomes[False, False], outcomes


def test_a_barrier_with_an_inhibitor_arc_needs_every_worker():
    model = spn.parse("""place busy = 4, done
        timed work : busy -> done ~ exp(mean = 1 s) servers inf
        timed sync : !busy, 4*done -> 4*busy ~ det(1 s)
        role step : sync  role compute : work""")
    assert needs_every_worker(*create_provers(model))
