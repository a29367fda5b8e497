"""Regimes that only a rare order of firings ends, and fallbacks that a priority usually prevents."""

from __future__ import annotations

import re

import numpy as np
import pytest
from scipy import stats

import spn
from spn.core.expr.deficit import deficit
from spn.core.expr.evaluate import evaluate
from spn.core.net.enabling import unopposed_condition
from tests.simulation.estimators.test_convergence import assert_covers, parse

CLIENTS = 16
BATCHING = """place think = n, q, run, gpu = 1, busy
    timed ask : think -> q ~ exp(mean = {pause}) servers inf
    immediate start : gpu, #q*q -> #q*run, busy when #q > 0
    timed infer : busy, #run*run -> gpu, #run*think ~ {work} scaled 1 + #run / 4 servers 1
    measure x = {measure}"""
SLOTS = """place q, slots = 16, busy, down
    timed arrive : !down -> q ~ exp(rate = 30)
    immediate admit : q, slots -> busy priority 2
    timed serve : busy -> slots ~ exp(mean = 0.1) servers inf
"""
RESTART = "timed restart : down -> ~ exp(mean = 86400) servers 1  measure x = throughput(serve)"
FALLBACKS = {
    "immediate": f"{SLOTS} immediate fail : q -> down  {RESTART}",
    "timed": f"{SLOTS} timed fail : q -> down ~ det(0.0001) servers 1  {RESTART}",
    "penalty": f"""{SLOTS} immediate fail : q -> down
        measure x = 1e6 * (P(#down > 0) at 10) + (E(#busy) at 10)""",
    "pool that never shrinks": """place q, idle, busy  timed arrive : -> q ~ exp(rate = 5)
        immediate warm : q, idle -> busy priority 2  immediate cold : q -> busy
        timed serve : busy -> idle ~ lognormal(mean = 0.1, cv = 0.5) servers inf
        measure x = E(#idle)""",
    "spares that run out": """place active = 8, spare = 6, need, broken, lost
        timed fail : active -> need, broken ~ weibull(mean = 100, cv = 0.8) servers inf
        immediate swap : need, spare -> active priority 2  immediate shrink : need -> lost
        timed fix : broken -> spare ~ det(2) servers inf  measure x = throughput(fail)""",
}


def mean_batch_size(pause: float) -> float:
    """Return E(#run) from the chain of batch sizes: a batch holds those who asked during the last."""
    sizes = np.arange(1, CLIENTS + 1)
    durations = 10 * (1 + sizes / 4)
    asked = stats.binom.pmf(
        np.arange(CLIENTS + 1), CLIENTS - sizes[:, None], -np.expm1(-durations / pause)[:, None]
    )
    asked[:, 1] += asked[:, 0]
    shares = np.linalg.matrix_power(asked[:, 1:], 2**16)[0] * durations
    idle = asked[:, 0] * pause / CLIENTS * shares / durations
    return float(shares @ sizes / (shares.sum() + idle.sum()))


@pytest.mark.parametrize("work", ["det(10)", "gamma(mean = 10, cv = 0.2)"])
@pytest.mark.parametrize("measure", ["E(#run)", "sojourn(q)", "quantile(0.9, #q)"])
def test_cohorts_that_hardly_mix(work: str, measure: str) -> None:
    """The clients start as cohorts of 1 and 15, for E(#run) = 12.1; the long-run value is 8.01."""
    model = parse(BATCHING.format(pause=1, work=work, measure=measure), CLIENTS)
    result = spn.simulate(model, seed=1, max_firings=3e5)
    assert not result.converged
    assert "regime in which they start" in "".join(result.notes)


@pytest.mark.parametrize("pause", [5, 20])
def test_cohorts_that_mix(pause: float) -> None:
    model = parse(BATCHING.format(pause=pause, work="det(10)", measure="E(#run)"), CLIENTS)
    assert_covers(spn.simulate(model, seed=1), mean_batch_size(pause))


@pytest.mark.parametrize("name", FALLBACKS)
def test_fallback_behind_a_priority(name: str) -> None:
    """Each rare firing changes the result by more than 15 %, and no run of this length samples it."""
    assert not spn.simulate(parse(FALLBACKS[name]), seed=1, max_firings=1e6).converged


def test_distance_to_a_fallback() -> None:
    net = parse(FALLBACKS["immediate"]).net
    (fail,) = (t for t in net.transitions if t.name == "fail")
    distance = deficit(unopposed_condition(fail, net))
    assert [evaluate(distance, {"q": 1, "slots": k}) for k in (0, 1, 5)] == [0, 1, 5]


@pytest.mark.parametrize(
    "service",
    [
        "timed serve : ?run, flush run -> ~ det(0.001) scaled 10 + #run * if(#run > 11, 20, 2)",
        """timed serve : ?run, flush run -> ~ det(0.015) when #run <= 12
        timed swap : ?run, flush run -> ~ det(1) when #run > 12""",
    ],
)
def test_batch_that_makes_all_later_ones_large(service: str) -> None:
    """A large batch takes so long that the queue fills; the throughput then falls from 100 for good."""
    text = f"""place q capacity 64, run  timed arrive : -> q ~ exp(rate = 100)
        immediate start : !run, #q*q -> #q*run when #q > 0  {service}
        measure x = throughput(arrive)"""
    result = spn.simulate(parse(text), seed=1, max_firings=1e6)
    assert not result.converged and "only about once in" in "".join(result.notes)


FLEET = """place up = 256, down
    timed step : ?240*up -> ~ uniform(0.9 * {step}, 1.1 * {step}) servers 1
    timed expire : up -> down ~ {life} servers inf
    timed renew : down -> up ~ exp(mean = 12) servers inf  measure x = {step} * throughput(step)"""


@pytest.mark.parametrize("life", ["det(168)", "empirical([100, 150, 254])"])
def test_fleet_that_has_not_aged(life: str) -> None:
    """No node expires during a run, but in the long run more than 16 are down half of the time."""
    model = parse(FLEET.format(step=2e-5, life=life))
    assert not spn.simulate(model, seed=1, max_firings=1.5e7).converged


def test_fleet_that_has_aged() -> None:
    """The nodes are independent alternating renewal processes, so the number down is binomial."""
    text = FLEET.format(step=1, life="empirical([100, 150, 254])") + "  measure y = P(#up >= 240)"
    assert_covers(spn.simulate(parse(text), seed=1), stats.binom.cdf(16, 256, 12 / 180), "y")


POOL = """place pool = 64, used, done  timed take : pool -> used ~ exp(rate = 100) servers 1
    timed serve : used -> done ~ empirical([0.005, 0.01]) servers inf
    immediate give_back : done -> pool weight 1 - 1e-5  immediate leak : done -> weight 1e-5
    measure x = throughput(give_back)  """


@pytest.mark.parametrize(
    "restart", ["", "timed restart : flush pool, flush used -> 64*pool ~ det(7 * 86400)"]
)
def test_pool_that_leaks(restart: str) -> None:
    """The pool is empty after 64,000 s, so the throughput is 0, or 10.6 with restarts, and not 100."""
    assert not spn.simulate(parse(POOL + restart), seed=1, max_firings=1e7).converged


TWO_JOBS = """link l(capacity = 1)  place start = 1, ta = 1, tb, qa, qb
    timed boot : start -> tb ~ uniform(0, 60)
    timed a : ta -> ta, qa ~ det(60)  timed b : tb -> tb, qb ~ det(60)
    timed xa : qa -> ~ det(3) over l  timed xb : qb -> ~ det(3) over l
    measure x = sojourn(qa)"""


def test_random_start_of_periodic_jobs_is_averaged() -> None:
    """The transfers overlap with probability 0.1, and then take 4.5 on average."""
    assert_covers(spn.simulate(parse(TWO_JOBS), seed=2, n_jobs=1), 3.15)


UNSAMPLED = {
    # Each failure costs 0.09 % of the throughput, and all of them 2.5 %.
    "many rare events together": """place run = 1, down[i in 1..30]
        timed step : run -> run ~ lognormal(mean = 0.2, cv = 0.1)
        timed fail[i in 1..30] : run -> down[i] ~ exp(mean = 1e6 * (1 + i / 1000))
        timed fix[i in 1..30] : down[i] -> run ~ det(900)  measure x = throughput(step)""",
    # With all requests outstanding, none can finish in time: the long-run value is 0.
    "req (holds|rises)": """link l(capacity = 100)  place idle = 200, req
        timed think : idle -> req ~ exp(mean = 3) servers inf
        timed send : req -> idle ~ det(1) over l
        timed retry : req -> req ~ det(0.6) servers inf resets send  measure x = throughput(send)""",
    # The mean outage is the sum of 1.1^k.
    "may be permanent": """place up = 1, down, tried, k
        timed step : up -> up ~ exp(mean = 0.01)  timed fail : up -> down ~ exp(mean = 2.6e6)
        timed retry : down -> tried ~ det(1) scaled 2^#k
        immediate works : tried, flush k -> up weight 0.45
        immediate fails : tried -> down, k weight 0.55  measure x = throughput(step)""",
    "needs firings of fail": """place run = 1, down
        timed step : run -> run ~ lognormal(mean = 0.02, cv = 0.1)
        timed fail : run -> down ~ exp(mean = 1e9)  timed fix : down -> run ~ det(1)
        measure x = throughput(step) / throughput(fail)""",
    # Every pulse of a meets one of b at first, but only 12 % do in the long run.
    "a and b fire periodically": """place ta = 1, tb = 1, qa, qb
        timed a : ta -> ta, qa ~ det(60)  timed b : tb -> tb, qb ~ det(0.016666667)
        timed xa : qa -> ~ det(0.002) servers 1  timed xb : qb -> ~ det(0.002) servers 1
        measure x = P(#qb > 0 | xa)""",
}


@pytest.mark.parametrize("cause", UNSAMPLED)
def test_cause_is_named(cause: str) -> None:
    seed, firings = (1, 2e4) if cause.startswith("many") else (2, 3e5)  # before the first event
    result = spn.simulate(parse(UNSAMPLED[cause]), seed=seed, max_firings=firings, n_jobs=1)
    assert not result.converged and re.search(cause, "\n".join(result.notes))


FLUSHES = """for i in 1..2 {{ place due[i]  immediate full[i] : 200*level[i] -> due[i]
    timed save[i] : due[i] -> ~ det(0.4) servers 1 }}  place level[i in 1..2]
    {writes}  measure x = P(#due[1] + #due[2] < 2)"""
SLOW_PHASES = {
    # In the long run the phases are independent, which gives 0.96 instead of about 0.8.
    "counters": FLUSHES.format(
        writes="timed write[i in 1..2] : -> level[i] ~ uniform(0.009, 0.011)"
    ),
    "counters of one stream": FLUSHES.format(
        writes="""timed write : -> level[*] ~ exp(rate = 100)
        timed repair : -> level[1] ~ exp(mean = 600)"""
    ),
    # Independent phases give 35 / 36 instead of 5 / 6.
    "timers that rarely wait": """for i in 1..2 { place up[i] = 1, due[i], snap[i], busy[i]
        timed timer[i] : up[i] -> due[i] ~ det(50)  immediate begin[i] : due[i], !busy[i] -> snap[i]
        timed restart[i] : snap[i] -> up[i] ~ det(10)
        timed arrive[i] : !busy[i], !snap[i] -> busy[i] ~ exp(rate = 0.2)
        timed write[i] : busy[i] -> ~ exp(mean = 0.02) }  measure x = P(#snap[1] + #snap[2] < 2)""",
}


@pytest.mark.parametrize("text", SLOW_PHASES.values(), ids=SLOW_PHASES)
def test_slowly_diffusing_phases(text: str) -> None:
    result = spn.simulate(parse(text), seed=1, max_firings=1e6, n_jobs=1)
    assert not result.converged and "fire periodically" in "\n".join(result.notes)


LOCKS = """place clients = 8, job = 1, A = 1, B = 1, needs_a, needs_b, has_a, has_b, busy, tidying
    timed think : clients -> needs_a ~ exp(mean = 1) servers inf
    timed wake : job -> needs_b ~ exp(mean = 600)
    timed first_a : needs_a, A -> has_a ~ {lock} servers 1
    timed first_b : needs_b, B -> has_b ~ {lock} servers 1
    timed then_b : has_a, B -> busy ~ {lock} servers 1 priority 2
    timed then_a : has_b, A -> tidying ~ {lock} servers 1 priority 2
    timed done : busy -> clients, A, B ~ lognormal(mean = 0.005, cv = 0.5)
    timed tidied : tidying -> job, A, B ~ lognormal(mean = 0.005, cv = 0.5)
    measure x = throughput(done)"""
DEADLOCKS = {
    "tasks that wait for their own pool": """place think = 200, q, threads = 18, parent, need, child
        timed ask : think -> q ~ exp(mean = 2) servers inf  immediate admit : q, threads -> parent
        timed prepare : parent -> need ~ lognormal(mean = 0.02, cv = 0.5) servers inf
        immediate spawn : need, threads -> child priority 2
        timed finish : child -> think, 2*threads ~ lognormal(mean = 0.03, cv = 0.5) servers inf
        measure x = throughput(finish)""",
    "locks in two orders, constant": LOCKS.format(lock="det(1e-5)"),
    # The queue makes the markings too many to list.
    "locks in two orders, random": LOCKS.format(lock="lognormal(mean = 1e-9, cv = 0.3)")
    + " place q  timed put : -> q ~ exp(rate = 1)  timed get : q -> ~ exp(rate = 2) servers 1",
}


@pytest.mark.parametrize("text", DEADLOCKS.values(), ids=DEADLOCKS)
def test_rare_but_certain_deadlock(text: str) -> None:
    """In each net, the measured transition eventually stops for good."""
    result = spn.simulate(parse(text), seed=3, max_firings=1e7, n_jobs=1)
    assert result["x"] == 0 or not result.converged


def test_next_failure_does_not_prolong_a_repair() -> None:
    """All arrivals are served, also during a rebuild."""
    text = """place up = 8, down, q  timed fail : up -> down ~ exp(mean = 3.6e8) servers inf
        timed rebuild : down -> up ~ det(3600) servers 1  timed arrive : -> q ~ exp(rate = 300)
        timed serve : q -> ~ lognormal(mean = 0.0016, cv = 0.5) servers 1 scaled if(#down == 0, 1, 1.5)
        measure x = throughput(serve)"""
    assert_covers(spn.simulate(parse(text), seed=1, n_jobs=1), 300)


def test_counters_of_one_loop_are_locked() -> None:
    """A cycle has 400 steps, 4 checkpoints and one evaluation."""
    text = """place run = 1, a, b, saving, testing
        timed step : run -> run, a, b ~ lognormal(mean = 0.2, cv = 0.1)
        immediate checkpoint : run, 100*a -> saving priority 2
        immediate evaluate : run, 400*b -> testing
        timed save : saving -> run ~ lognormal(mean = 5, cv = 0.2)
        timed score : testing -> run ~ det(8)  measure x = throughput(step)"""
    assert_covers(spn.simulate(parse(text), seed=1, n_jobs=1), 400 / (80 + 20 + 8))


@pytest.mark.parametrize(("seconds", "is_exact"), [(5, True), (60, False)])
def test_amplified_rounding_is_reported(seconds: int, is_exact: bool) -> None:
    """An independent simulator with rational arithmetic counts 342 transfers in 60 s."""
    jobs = [(100, 40, 1, 2), (100, 40, 2, 2), (120, 40, 2, 1), (120, 78, 2, 1)]
    text = "link l(capacity = 1 GB/s)" + "".join(
        f"""\nplace a{i} = 1, b{i}  timed c{i} : a{i} -> b{i} ~ det({compute} ms)
        timed x{i} : b{i} -> a{i} ~ {size} MB over l latency {latency} ms share {share}"""
        for i, (compute, size, latency, share) in enumerate(jobs)
    )
    model = spn.parse(f"{text}\nmeasure x = throughput(x0) total over 0 s..{seconds} s")
    result = spn.simulate(model, seed=1, n_jobs=1)
    estimate = result.measures["x"]
    assert result.converged == is_exact == (estimate.error == 0)
    assert is_exact or abs(estimate.value - 342) <= estimate.error
    # The reruns count as firings, and a limit that ends them keeps the value.
    cut = spn.simulate(model, seed=1, n_jobs=1, max_firings=0.95 * result.details["firings"])
    assert cut["x"] == result["x"] and not cut.converged
    assert "the check for rounding errors did not finish" in str(cut)


def test_distant_deadlock_is_named_if_no_estimate_is_available() -> None:
    model = spn.parse("""place up = 1, down, lost  measure x = throughput(work)
        timed work : ?up -> ~ lognormal(mean = 1 s, cv = 0.5)
        timed fail : up -> down ~ exp(mean = 1e6 s)
        timed lose : up -> lost ~ weibull(shape = 2, scale = 1e6 s)""")
    with pytest.raises(spn.AnalysisError, match=r"ends in a deadlock, such as \((down|lost)=1\)"):
        spn.simulate(model, seed=1, n_jobs=1, max_firings=1e5)


def test_transfers_of_discrete_sizes_tie_with_a_deadline() -> None:
    """The transfers take 80 or 320 ms and win a tie, so only two long ones miss the deadline.

    An error of two half-widths has a false-alarm probability of 1e-4.
    """
    model = spn.parse("""link l(capacity = 100 Mbit/s)  place todo = 2, sent, run = 1, idle
        timed send : todo, ?run -> sent ~ empirical([1 MB, 4 MB]) over l servers 1 priority 3
        timed deadline : run -> idle ~ det(0.4 s) priority 2
        immediate ok : 2*sent, run -> idle
        timed next : idle, flush todo, flush sent -> 2*todo, run ~ exp(mean = 1 s)
        measure x = throughput(deadline) / throughput(next)""")
    estimate = spn.simulate(model, seed=1, precision=0.05, n_jobs=1).measures["x"]
    assert abs(estimate.value - 0.25) < 2 * estimate.half_width


def test_variance_of_a_huge_count_keeps_its_rounding_error() -> None:
    """The used blocks have a Poisson distribution with mean 2."""
    model = spn.parse("""place free = 4000000, used  measure x = E(#free^2) - E(#free)^2
        timed take : free -> used ~ exp(rate = 2/s) servers 1
        timed give : used -> free ~ lognormal(mean = 1 s, cv = 0.5) servers inf""")
    estimate = spn.simulate(model, seed=1, n_jobs=1).measures["x"]
    assert abs(estimate.value - 2) < estimate.half_width


def test_high_water_mark_that_still_rises() -> None:
    """The mark ends at 50, so x is 2 / 3. It is about 0.89 after 300,000 firings."""
    model = spn.parse("""units none  place q capacity 50, mark  measure x = throughput(work)
        timed arrive : -> q ~ exp(rate = 0.5)  timed serve : q -> ~ exp(rate = 1) servers 1
        immediate raise : -> mark when #q > #mark
        timed work : -> ~ exp(rate = 1) speed 1 / (1 + #mark / 100)""")
    for seed in range(8):
        assert not spn.simulate(model, seed=seed, max_firings=1e6, n_jobs=1).converged


def test_outage_whose_retries_succeed_ever_more_rarely() -> None:
    """The formula for M/M/1 with breakdowns gives 0.4671; without long outages it is 0.431."""
    model = spn.parse("""units none  place q, k, down, up = 1, tried  measure x = E(#q)
        timed arrive : -> q ~ exp(rate = 0.3)  timed serve : q, ?up -> ~ exp(rate = 1) servers 1
        timed fail : up -> down ~ exp(rate = 0.001)  timed retry : down -> tried ~ det(0.5)
        immediate more : tried -> down, k weight #k + 1 when #k < 100000
        immediate stop : tried, flush k -> up weight 1.6""")
    assert not spn.simulate(model, seed=2, max_firings=1e7, n_jobs=1).converged


@pytest.mark.parametrize("cv", [1, 3])
def test_tie_at_different_variable_rates(cv: int) -> None:
    """Both transfers end together and t has priority, so the property holds."""
    model = spn.parse(f"""link l(capacity = 1 MB/s)  place a = 1, b, c, x = 1, y
        timed t : a -> b ~ 1 MB over l priority 2  timed u : a -> c ~ 3 MB over l share 3
        timed other : x -> y ~ exp(mean = 0.1 MB) over l
        timed w : y -> x ~ gamma(mean = 0.1 s, cv = {cv})
        timed again : b -> a ~ exp(mean = 1 s)  timed back : c -> a ~ exp(mean = 1 s)
        measure rate = throughput(t)  property p : always #c == 0""")
    result = spn.solve(model, "simulate", seed=1, precision=0.1, n_jobs=1)
    assert result.properties["p"].holds is not False
    assert ("can be decided by rounding" in str(result)) == (cv > 1)


def test_violation_after_ties_that_either_transfer_may_win() -> None:
    """The transfers tie at 2 s; `late` fires whichever wins."""
    model = spn.parse("""link slow(capacity = 1 B/s)  link fast(capacity = 2 B/s)
        place a = 2, b, waiting = 1, done
        timed t : a -> b ~ 1 B over slow latency 1 s servers 1
        timed u : a -> b ~ 4 B over fast servers 1
        timed back : b -> a ~ uniform(4 s, 5 s) servers 1
        timed late : waiting -> done ~ uniform(50 s, 60 s)  property p : always #done == 0""")
    assert spn.solve(model).properties["p"].holds is False


def test_schedule_that_outgrows_the_token_counts() -> None:
    text = "place a = 1  timed t : a -> (#a + 1)*a ~ det(1 s) servers 1  property p : bounded"
    assert spn.solve(spn.parse(text)).properties["p"].holds is not True


def test_two_regimes_of_a_lattice() -> None:
    """By symmetry x is 1 / 2, but a run stays at 0.997 for far longer than can be simulated."""
    field = "#s[(i+1) mod 6, j] + #s[(i+5) mod 6, j] + #s[i, (j+1) mod 6] + #s[i, (j+5) mod 6] - 2"
    model = spn.parse(f"""units none  place s[i in 0..5, j in 0..5] = 1  measure x = E(#s[0, 0])
        for i in 0..5 {{ for j in 0..5 {{
            timed on[i, j] : !s[i, j] -> s[i, j] ~ exp(rate = exp(1.5 * ({field})))
            timed off[i, j] : s[i, j] -> ~ exp(rate = exp(-1.5 * ({field})))
        }} }}""")
    result = spn.simulate(model, seed=1, max_firings=3e5, n_jobs=1)
    assert not result.converged
    assert "stay in the regime in which they start" in str(result)


@pytest.mark.parametrize(("batch", "mean"), [(2, np.inf), (1, 50 / 1.000001)])
def test_target_that_a_rare_batch_jumps_over(batch: int, mean: float) -> None:
    """An error of two half-widths has a false-alarm probability of 1e-4."""
    model = spn.parse(f"""units none  place q  measure x = E(time until #q == 50)
        timed one : -> q ~ exp(rate = 1)  timed many : -> {batch}*q ~ exp(rate = 1e-6)""")
    estimate = spn.simulate(model, seed=2, n_jobs=1).measures["x"]
    assert estimate.value == pytest.approx(mean, abs=2 * estimate.half_width)


def test_transfer_that_a_busy_link_never_lets_finish() -> None:
    """The slowest worker's push is always cancelled, although it would fit on an idle link."""
    model = spn.load("sgd/backup_workers.spn", workers=8, backups=1, slowest=3)
    assert spn.simulate(model, horizon=60, warmup=5, seed=1, replications=16).converged


@pytest.mark.parametrize("warmup", [0.0, 0.5])
def test_short_horizon_groups_its_replications(warmup: float) -> None:
    """P(down) is 1 - exp(-t). Two half-widths have a false-alarm probability of 1e-4."""
    model = spn.parse("""units none  place up = 1, down  measure x = P(#down == 1)
        timed fail : up -> down ~ exp(rate = 1)""")
    result = spn.simulate(model, horizon=1, warmup=warmup, precision=0.002, seed=1, n_jobs=1)
    expected = 1 - (np.exp(-warmup) - np.exp(-1)) / (1 - warmup)
    assert result.converged
    assert abs(result["x"] - expected) < 2 * result.measures["x"].half_width


def test_class_that_no_run_reaches_widens_the_interval() -> None:
    """Each of ten copies is lost with a probability of 1e-6."""
    model = spn.parse("""units none  place copying = 10, done, lost
        timed copy : copying -> done ~ lognormal(mean = 1, cv = 0.3) servers inf
        timed fail : copying -> lost ~ exp(mean = 1e6) servers inf
        measure loss = P(#lost > 0)  measure cost = E(#done + 1e6 * #lost)""")
    result = spn.simulate(model, seed=1, max_firings=2e4, n_jobs=1)
    assert not result.converged
    for name, value in {"loss": 1e-5, "cost": 20}.items():
        assert abs(result[name] - value) < result.measures[name].half_width


@pytest.mark.parametrize(
    "start",
    [
        "immediate ok : booting -> up  immediate fail : booting -> weight 1e-6",
        "timed ok : booting -> up ~ exp(mean = 1)  timed fail : booting -> ~ det(12)",
    ],
)
def test_improbable_start_after_which_a_queue_grows(start: str) -> None:
    """The mean length is infinite, but the throughput is 1 up to an error of 1e-5."""
    model = spn.parse(f"""units none  place booting = 1, up, queue  {start}
        timed arrive : -> queue ~ exp(rate = 1)  timed serve : queue, ?up -> ~ exp(rate = 2) servers 1
        measure length = E(#queue)  measure rate = throughput(serve)""")
    result = spn.simulate(model, seed=1, n_jobs=1)
    assert not result.converged
    assert result.measures["length"].half_width == np.inf
    assert abs(result["rate"] - 1) < 2 * result.measures["rate"].half_width < 0.02


@pytest.mark.parametrize("replications", [None, 20])
def test_regimes_that_the_first_arrival_selects(replications: int | None) -> None:
    """Two classes exclude each other. By insensitivity, x is (20 e^20 + 25 e^25) / (e^20 + e^25 - 1)
    = 24.97, but weighting the regimes by the first arrival gives 22.8.
    """
    model = parse("""place a, b  measure x = throughput(finish_a) + throughput(finish_b)
        timed admit_a : !b -> a ~ exp(rate = 20)  timed admit_b : !a -> b ~ exp(rate = 25)
        timed finish_a : a -> ~ lognormal(mean = 1, cv = 0.5) servers inf
        timed finish_b : b -> ~ lognormal(mean = 1, cv = 0.5) servers inf""")
    result = spn.simulate(model, seed=4, n_jobs=1, replications=replications, max_firings=5e6)
    assert not result.converged
    assert any(note.startswith("admit_") for note in result.notes)


GRID = """units none  place a[i in 0..7, j in 0..7]  measure x = throughput(end[0, 0])
    timed start[i in 0..7, j in 0..7] : !a[i, j], !a[(i + 1) mod 8, j], !a[(i + 7) mod 8, j],
        !a[i, (j + 1) mod 8], !a[i, (j + 7) mod 8] -> a[i, j] ~ exp(rate = 20)
    timed end[i in 0..7, j in 0..7] : a[i, j] -> ~ exp(rate = 1)"""


@pytest.mark.parametrize("start", ["0", "(i + j) mod 2 == 0"])
def test_grid_of_senders_that_settles_into_a_checkerboard(start: str) -> None:
    """With this seed, all runs favour the same half. By symmetry, x is below 0.5, and not 0.95."""
    model = spn.parse(GRID.replace("j in 0..7]", f"j in 0..7] = {start}", 1))
    result = spn.simulate(model, seed=4, max_firings=2e6)
    assert not result.converged and "much more often than its equal" in str(result.notes)


@pytest.mark.parametrize("holding", ["exp(mean = 1)", "det(1)"])
def test_lock_that_a_crowd_of_holders_practically_never_releases(holding: str) -> None:
    """By symmetry x is 50, but the classes alternate only about once in exp(100) seconds."""
    model = spn.parse(f"""units none  place a = 100, b  measure x = throughput(leave_a)
        timed enter_a : !b -> a ~ exp(rate = 100)  timed leave_a : a -> ~ {holding} servers inf
        timed enter_b : !a -> b ~ exp(rate = 100)  timed leave_b : b -> ~ {holding} servers inf""")
    assert "never happens that enter_b is enabled" in str(spn.simulate(model, seed=1).notes)


def test_a_transition_that_only_observes_a_queue_does_not_trap_it() -> None:
    """The second moment of an M/M/1 queue at half load is 3. False-alarm probability 1e-4."""
    model = spn.parse("""units none  place q  measure x = throughput(scan)
        timed arrive : -> q ~ exp(rate = 0.5)  timed serve : q -> ~ exp(rate = 1) servers 1
        timed scan : -> ~ exp(rate = 0.01 * #q^2)""")
    result = spn.simulate(model, seed=1, precision=0.03)
    assert result.converged
    assert result["x"] == pytest.approx(0.03, abs=2 * result.measures["x"].error)


def test_a_cold_cache_is_only_a_warm_up() -> None:
    """Each entry is cached for 10 / 11 of the time. False-alarm probability 1e-4."""
    model = spn.parse("""units none  place cold = 20000, warm  measure x = throughput(hit)
        timed miss : cold -> warm ~ exp(rate = #cold / 200)
        timed evict : warm -> cold ~ exp(rate = #warm / 2000)
        timed hit : -> ~ exp(rate = #warm / 200)""")
    result = spn.simulate(model, seed=1)
    assert result.converged
    assert result["x"] == pytest.approx(1000 / 11, abs=2 * result.measures["x"].error)
