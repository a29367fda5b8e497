"""Nets with a second regime, and replicas of which only one has a costly failure.

True values come from the Markov chain solver or from renewal theory. A result may be marked as not
converged; otherwise twice its interval must hold the true value, which fails with probability 1e-4.
"""

from __future__ import annotations

from itertools import product

import numpy as np
import pytest

import spn
from spn.core.compiled import compile_net
from spn.experiments.paired import PairedSimulation
from spn.simulation.control import Control
from spn.simulation.estimators.convergence.collapses import displace
from spn.simulation.estimators.convergence.facts import NetFacts
from tests.simulation.estimators.test_convergence import assert_covers, parse

# Each family has a parameter x, with a range over which its collapse goes from rare to usual.
FAMILIES = {
    "thrashing": (
        """place think = 40, q  timed arrive : think -> q ~ exp(mean = {x}) servers inf
        timed serve : q -> think ~ exp(rate = 100 / (1 + (#q / 12.8)^3)) servers 1""",
        (1.25, 0.85),
    ),
    "contention far from the bound": (
        """place q capacity 150  timed arrive : -> q ~ exp(rate = {x})
        timed serve : q -> ~ exp(rate = 10 / (1 + (#q / 14)^4)) servers 1
        timed leave : q -> ~ exp(rate = 0.12) servers inf""",
        (3.6, 5),
    ),
    "retry storm": (
        """place q capacity 15, orbit capacity 60  timed arrive : -> q ~ exp(rate = {x})
        timed serve : q -> ~ exp(rate = 10 / (1 + #orbit / 100)) servers 1
        timed expire : q -> q, orbit ~ exp(rate = 0.4) servers inf when #q > 8
        timed retry : orbit -> q ~ exp(rate = 0.3) servers inf""",
        (3.6, 5.2),
    ),
    "shared backend": (
        """place r[i in 1..3] capacity 5  place q capacity 1  timed arrive : -> q ~ exp(rate = 9)
        timed serve : q -> ~ exp(rate = 9 / (1 + #r[1]))
        timed a[i in 1..3] : -> r[i] ~ exp(rate = {x})
        timed s[i in 1..3] : r[i] -> ~ exp(rate = 100 / (1 + (sum(#r[j] for j in 1..3) / 6)^6))
            servers 1""",
        (3, 9),
    ),
    "thread pool": (
        """place q capacity 20, free = 12, a, w, b  timed arrive : -> q ~ exp(rate = {x})
        immediate take : q, free -> a  timed outer : a -> w ~ exp(mean = 0.05) servers inf
        immediate nest : w, free -> b priority 2
        timed serve : b -> 2*free ~ exp(mean = 0.02) servers inf
        timed restart : 12*w -> 12*free ~ exp(mean = 600)""",
        (8, 32),
    ),
    "cooling cache": (
        """place q = 40, cold  timed evict : q -> cold ~ exp(rate = {x}) servers inf
        timed serve : cold -> q ~ exp(rate = 0.04 + (#q / 40)^3) servers inf""",
        (0.1, 0.16),
    ),
}
MEASURES = ("throughput(serve)", "E(#q)", "quantile(0.9, #q)", "E(#q) over 0..300")
CASES = list(product(FAMILIES, MEASURES, np.linspace(0, 1, 5).tolist()))


def simulate_case(case: tuple[str, str, float], seed: int = 1) -> tuple[bool, bool]:
    """Return whether a simulation converges, and whether twice its interval holds the true value."""
    (text, ends), measure = FAMILIES[case[0]], case[1]
    x = np.interp(case[2], [0, 1], ends)
    model = parse(f"{text.replace('{x}', f'{x:.4g}')}  measure x = {measure}")
    result = spn.simulate(model, seed=seed, n_jobs=1, max_firings=2e6, precision=0.03)
    error = abs(result["x"] - spn.solve(model, method="ctmc")["x"])
    return result.converged, error <= 2 * result.measures["x"].error + 1e-9


@pytest.mark.parametrize("case", CASES[2::13], ids=str)
def test_collapse_is_sampled_or_reported(case: tuple[str, str, float]) -> None:
    converged, covers = simulate_case(case)
    assert covers or not converged


def test_collapse_is_named() -> None:
    text = FAMILIES["thrashing"][0].replace("{x}", "0.853") + "  measure x = throughput(serve)"
    result = spn.simulate(parse(text), seed=1, n_jobs=1, max_firings=1e6)
    assert "q rises to" in " ".join(result.notes)


def test_runaway_within_a_horizon() -> None:
    """The queue never returns, and the horizon ends before it gets far."""
    text = """place q {}  timed arrive : -> q ~ exp(rate = 6.3)  measure x = E(#q) over 0..30
        timed serve : q -> ~ exp(rate = 10 / (1 + (#q / 22)^8)) servers 1"""
    exact = spn.solve(parse(text.format("capacity 400")), method="ctmc")["x"]
    result = spn.solve(
        parse(text.format("").replace(" over 0..30", "")),
        method=PairedSimulation(seed=1, horizon=30),
    )
    assert abs(result["x"] - exact) < 2 * result.measures["x"].error
    assert result.details["unsampled"]["x"][0] > 0


@pytest.mark.parametrize(
    "text",
    [
        """place fa = 12, fb = 12, a, b  timed x : fa -> a ~ exp(rate = 8) servers 1
        timed y : fb -> b ~ exp(rate = 8) servers 1
        timed ab : a, ?fb -> fa ~ exp(rate = 30) servers 1
        timed ba : b, ?fa -> fb ~ exp(rate = 30) servers 1""",
        """place a capacity 12, b capacity 12  timed x : -> a ~ exp(rate = 8)
        timed y : -> b ~ exp(rate = 8)  timed ab : a, !12*b -> ~ exp(rate = 30) servers 1
        timed ba : b, !12*a -> ~ exp(rate = 30) servers 1""",
    ],
    ids=["free slots", "capacities"],
)
def test_buffers_that_block_each_other(text: str) -> None:
    """Both buffers are eventually full, so the long-run throughput is 0."""
    text += "  measure x = throughput(ab)"
    assert spn.solve(parse(text), method="ctmc")["x"] == 0
    # With a queue beside them, the simulator cannot enumerate the markings to find this out.
    queue = "place q  timed i : -> q ~ exp(rate = 1)  timed o : q -> ~ exp(rate = 2) servers 1"
    model = parse(f"{text}  {queue}")
    result = spn.simulate(model, seed=1, n_jobs=1, max_firings=3e5)
    assert not result.converged
    assert "blocks the net" in " ".join(result.notes)


POOL = """for i in 1..n {{ place q[i] capacity 200, free[i] = 16, a[i], w[i], b[i]
    timed arrive[i] : -> q[i] ~ exp(rate = if(i == n, 40, 4 + i))
    immediate take[i] : q[i], free[i] -> a[i] when {0}
    timed outer[i] : a[i] -> w[i] ~ exp(mean = 0.05) servers inf
    immediate nest[i] : w[i], free[i] -> b[i] priority 2 when {0}
    timed serve[i] : b[i] -> 2*free[i] ~ exp(mean = 0.02) servers inf }}
    measure x = throughput(serve[n])"""


@pytest.mark.parametrize(
    ("guard", "pools"),
    [("#free[i] > 2", 1), ("(#a[i] + #w[i]) / 2 + #b[i] <= 6.5", 1), ("true", 6)],
)
def test_pool_with_nested_calls(guard: str, pools: int) -> None:
    """All threads of the last pool eventually wait for a second one, so its throughput is 0."""
    model = spn.parse(f"units none  let n : count = {pools}  {POOL.format(guard)}")
    result = spn.simulate(model, seed=1, n_jobs=1, max_firings=3e5)
    assert not result.converged
    assert "blocks the net" in " ".join(result.notes)


def test_contention_without_a_second_regime_converges() -> None:
    model = parse(FAMILIES["thrashing"][0].replace("{x}", "2") + "  measure x = E(#q)")
    result = spn.simulate(model, seed=1, n_jobs=1, max_firings=1e6, precision=0.03)
    assert_covers(result, spn.solve(model, method="ctmc")["x"])


def test_paired_difference_allows_for_a_collapse() -> None:
    """None of the 32 replications collapses, and the sample mean is 1.48 instead of 2.17."""
    text = """place q capacity 40  timed a : -> q ~ exp(rate = 6)
        timed s : q -> ~ exp(rate = if(#q > 16, 3, 10)) servers 1  measure x = E(#q)"""
    exact = spn.solve(parse(text + " over 0..200"), method="ctmc")["x"]
    result = spn.solve(parse(text), method=PairedSimulation(seed=1, horizon=200))
    assert abs(result["x"] - exact) < result.measures["x"].error
    assert result.details["unsampled"]["x"][0] > 0.3


def test_displacement_keeps_invariants_and_bounds() -> None:
    net = parse(FAMILIES["thrashing"][0].replace("{x}", "1")).net
    assert displace(net, (38, 2), [1], 10) == (28, 12)
    assert displace(net, (38, 2), [1], 100) == (0, 40)
    assert displace(net, (38, 2), [1], -100) == (40, 0)


@pytest.mark.parametrize(
    ("clauses", "weight"),
    [
        ("det(1) servers k[i]", "1"),
        ("det(1) priority k[i]", "1"),
        ("det(1) over net cap k[i]", "1"),
        ("det(1) over net latency k[i]", "1"),
        ("det(1)", "k[i]"),
    ],
)
@pytest.mark.parametrize("measure", ["sum({} * E(#a[i]) for", "E(sum({} * #a[i] for"])
def test_replicas_that_differ_have_their_own_class(clauses: str, weight: str, measure: str) -> None:
    body = measure.format(weight) + " i in 1..3)" + ")" * measure.startswith("E")
    model = parse(
        f"""param k[i in 1..3] : count = [2, 2, 3]  link net(capacity = 9)  measure x = {body}
        for i in 1..3 {{ place a[i] = 4  timed t[i] : a[i] -> ~ {clauses} }}"""
    )
    control = Control(n_jobs=1, max_seconds=1, max_firings=1)
    facts = NetFacts(compile_net(model.net), model.measures, 0.01, control)
    assert facts.representatives("transition") == [0, 2]


def test_slow_link_of_the_last_replica() -> None:
    """The long-run value is 10 / (1 + 5 / 21600) + 5 / (1 + 4000 / 21600) = 14.22, not 15."""
    model = spn.parse(
        """param wan[i in 1..3] : bytes/s = [10 GB/s, 10 GB/s, 12.5 MB/s]
        link store(capacity = 40 GB/s)  measure x = sum(throughput(step[i]) for i in 1..3)
        for i in 1..3 { place up[i] = 1, down[i]
            timed step[i] : ?up[i] -> ~ lognormal(mean = 200 ms, cv = 0.1)
            timed preempt[i] : up[i] -> down[i] ~ exp(mean = 6 h)
            timed restore[i] : down[i] -> up[i] ~ 50 GB over store cap wan[i] }"""
    )
    result = spn.simulate(model, seed=1, n_jobs=1, max_firings=3e5)
    assert not result.converged
    assert "preempt[3]" in " ".join(result.notes)


PAUSES = """place ok = 1, out  timed fail : ok -> out ~ exp(mean = 1e9)  timed fix : out -> ok ~ det(5.03)
    for i in 1..2 { place work[i] = 1, pause[i]
        timed run[i] : work[i] -> pause[i] ~ det(0.9) when i == 1 or #ok == 1
        timed resume[i] : pause[i] -> work[i] ~ det(0.1) }"""
POLLERS = """place idle = 20, late, busy  timed wait : idle -> late ~ det(54) servers inf
    timed wake : late -> busy ~ uniform(0, 0.01) servers inf
    timed poll : busy -> idle ~ det(6) servers inf"""


@pytest.mark.parametrize(
    ("text", "measure", "is_sensitive"),
    [
        (PAUSES, "P(#pause[1] + #pause[2] > 0)", True),  # 0.1 in phase, 1 - 0.9^2 in the long run
        (PAUSES, "P(#pause[1] > 0)", False),
        (POLLERS, "P(#busy > 0)", True),  # 0.1 in phase, 1 - 0.9^20 in the long run
        (POLLERS, "quantile(0.95, #busy)", True),
        (POLLERS, "E(#busy) / 20", False),
    ],
)
def test_phases_that_mix_slowly(text: str, measure: str, is_sensitive: bool) -> None:
    result = spn.simulate(
        parse(f"{text}  measure x = {measure}"), seed=1, n_jobs=1, max_firings=5e6
    )
    assert ("keep their initial phases" in " ".join(result.notes)) == is_sensitive
    assert result.converged != is_sensitive
    assert is_sensitive or result["x"] == pytest.approx(0.1, rel=0.01)


ARRIVALS = "place q, done  timed arrive : -> q ~ exp(rate = 1)  measure x = throughput(serve)"
COMMIT_IF_EMPTY = """timed serve : q -> done ~ uniform(0.2, 0.4) servers 1
    immediate commit : ?done, !q, flush done ->"""
COMMIT_IF_IDLE = """place idle = 1, busy  immediate start : q, idle -> busy priority 3
    timed serve : busy -> idle, done ~ uniform(0.2, 0.4)  immediate commit : done, idle -> idle"""


@pytest.mark.parametrize("server", [COMMIT_IF_EMPTY, COMMIT_IF_IDLE], ids=["inhibitor", "priority"])
@pytest.mark.parametrize(
    "replay",
    [
        "flush done -> #done*q ~ det(10)",
        "flush done -> #done*q ~ exp(mean = 30)",
        "done -> q ~ exp(mean = 30) servers inf",
    ],
)
def test_replay_of_uncommitted_work(server: str, replay: str) -> None:
    """A long queue is never committed, so x tends to 1 / 0.3, while runs show about 1."""
    result = spn.simulate(parse(f"{ARRIVALS}  {server}  timed replay : {replay}"), seed=1)
    assert not result.converged
    assert "q rises to" in " ".join(result.notes)


def test_loss_of_uncommitted_work_is_no_collapse() -> None:
    text = f"{ARRIVALS}  {COMMIT_IF_EMPTY}  timed lose : flush done -> ~ det(10)"
    result = spn.simulate(parse(text), seed=1)
    assert result.converged
    assert result["x"] == pytest.approx(1, rel=0.02)


@pytest.mark.parametrize(("servers", "expected"), [("inf", 0.879), ("1", 100 / 103)])
def test_damage_that_spreads_during_a_rare_delay(servers: str, expected: float) -> None:
    """By renewal reward, x = 100 / (101 + damage). A Yule process gives 2.833 + 1e-5 * 1e6."""
    text = f"""place hidden = 1, damage = 1 capacity 1000000  measure x = P(#damage == 0)
        timed detect : hidden -> ~ mix(0.99999: uniform(0.5, 1.5), 0.00001: det(20))
        timed spread : ?hidden, damage -> 2*damage ~ exp(rate = 1) servers {servers}
        timed repair : damage, !hidden -> ~ det(1) servers 1
        timed fail : !hidden, !damage -> hidden, damage ~ exp(mean = 100)"""
    result = spn.simulate(parse(text), seed=1, n_jobs=1, max_firings=1e6)
    assert result.converged == (servers == "1")
    assert result["x"] == pytest.approx(expected, abs=2 * (result.measures["x"].error or 0))


@pytest.mark.parametrize(
    ("odds", "factor", "setting"),
    [(50, 500, "scaled {}"), (1000, 1e4, "scaled {}"), (1000, 1e4, "speed 1 / {}")],
)
def test_rare_long_draw_on_a_rare_slow_path(odds: int, factor: float, setting: str) -> None:
    """Draw and path are independent, so a cycle takes 1 + E(draw) E(factor) on average."""
    text = f"""place idle = 1, choice, busy, slow  measure x = throughput(think)
        timed think : idle -> choice ~ lognormal(mean = 1, cv = 0.1)
        immediate usual : choice -> busy weight {odds - 1}
        immediate detour : choice -> busy, slow
        timed fetch : busy, flush slow -> idle ~ empirical([0.001, 100], weights = [9999, 1])
            {setting.format(f"if(#slow > 0, {factor}, 1)")}"""
    result = spn.simulate(parse(text), seed=1, n_jobs=1, max_firings=5e6)
    assert not result.converged
    assert any("rare long delays" in note for note in result.notes)
    assert result.measures["x"].error == np.inf


@pytest.mark.parametrize(("failures", "expected"), [(1, 0.9 / (10 + 1e-3 / 8 * 0.9)), (11, 0)])
def test_back_off_that_doubles_a_token_count(failures: int, expected: float) -> None:
    """With failure probability p, a job waits for the sum of (2 p)^n / 2000 over n >= 1."""
    text = f"""place ready = 1, sent, waiting, window = 1  measure x = throughput(succeed)
        timed send : ready -> sent ~ lognormal(mean = 10, cv = 0.2)
        immediate succeed : sent, flush window -> ready, window weight 9
        immediate fail : sent -> waiting, #window*window weight {failures}
        timed wait : waiting -> ready ~ uniform(0, 1e-3) scaled #window"""
    result = spn.simulate(parse(text), seed=1, n_jobs=1, max_firings=1e6)
    assert result.converged == (expected > 0)
    if result.converged:
        assert result["x"] == pytest.approx(expected, abs=2 * (result.measures["x"].error or 0))


@pytest.mark.parametrize("alpha", [2.5, 6])
@pytest.mark.parametrize("arcs", [(", flush age", ""), ("", ", flush age")])
def test_second_moment_of_a_flushed_counter(alpha: float, arcs: tuple[str, str]) -> None:
    """For a period T, renewal theory gives (E(T^3) / 3 + E(T^2) / 2) / E(T)."""
    text = f"""place running = 1, done, age  measure x = E(#age^2)
        timed period : running{arcs[0]} -> done ~ shift(pareto(alpha = {alpha}, scale = 0.1), 10)
        immediate restart : done{arcs[1]} -> running
        timed tick : -> age ~ exp(rate = 1)"""
    result = spn.simulate(parse(text), seed=1, n_jobs=1, max_firings=1e7)
    assert result.converged == (alpha > 3)
    if result.converged:
        assert result["x"] == pytest.approx(39.199, abs=2 * (result.measures["x"].error or 0))


def test_overflow_in_a_pilot_prevents_convergence() -> None:
    """E(2^(T / 3)) is infinite for a lognormal outage T, so the true value is 0."""
    text = """place up = 1, down, missed  measure x = P(#missed == 0)
        timed fail : up -> down ~ exp(mean = 100)
        timed repair : down -> up ~ lognormal(mean = 2, cv = 0.5)
        timed miss : ?down -> missed ~ det(3)
        timed rejoin : ?up, ?missed, flush missed -> ~ det(0.1) scaled 2^#missed"""
    result = spn.simulate(parse(text), seed=1, n_jobs=1, max_firings=1e6)
    assert not result.converged
    assert result.measures["x"].error == np.inf


@pytest.mark.parametrize(
    "queue",
    [
        "place q  timed serve : q -> ~ exp(rate = 1 / (1 + 1e-4 * #q)) servers 1",
        "place q  timed serve : q -> ~ gamma(mean = 1, cv = 0.5) scaled 1 + 1e-8 * #q servers 1",
        "place q capacity 100000  timed serve : q -> ~ exp(rate = 1 / (1 + 1e-4 * #q)) servers 1",
        """place q  timed serve : q -> ~ exp(rate = 1) servers 1
        timed retry : q -> 2*q ~ exp(rate = 1e-6) servers inf""",
    ],
)
def test_overload_beyond_ten_thousand_tokens(queue: str) -> None:
    """Long queues grow for ever, or up to their capacity, although a run sees a length of about 1."""
    model = parse(f"{queue}  timed arrive : -> q ~ exp(rate = 0.5)  measure x = E(#q)")
    result = spn.simulate(model, seed=1, n_jobs=1, precision=0.05, max_firings=1e5)
    assert not result.converged
    assert any("once q holds" in note for note in result.notes)


def test_overload_through_a_second_place() -> None:
    """The junk follows a tenth of the queue, so beyond 23,334 jobs service is slower than arrivals."""
    model = parse("""place q, junk  timed arrive : -> q ~ exp(rate = 0.3)  measure x = E(#q)
        timed serve : q -> ~ exp(rate = 1 / (1 + 0.001 * #junk)) servers 1
        timed litter : ?q -> junk ~ exp(rate = 0.001 * #q) servers 1
        timed clean : junk -> ~ exp(rate = 0.01) servers inf""")
    result = spn.simulate(model, seed=1, n_jobs=1)
    assert not result.converged
    assert any("once q holds" in note for note in result.notes)


def test_exponential_growth_that_a_reset_ends() -> None:
    """The population e^t of a Yule process has the mean 3 / (3 - 1) at an exponential age."""
    model = parse("""place q = 1  timed split : q -> 2*q ~ exp(rate = 1) servers inf
        timed reset : flush q -> q ~ exp(rate = 3)  measure x = E(#q)""")
    assert_covers(spn.simulate(model, seed=1, n_jobs=1), 1.5)


def test_slow_recovery_of_a_large_pool_is_not_a_second_regime() -> None:
    """M/M/1000 at load 0.99; the mean follows from the birth-death equations."""
    model = parse("""place q  timed arrive : -> q ~ exp(rate = 990)
        timed serve : q -> ~ exp(rate = 1) servers 1000  measure x = E(#q)""")
    counts = np.arange(1, 5000)
    logarithms = np.cumsum(np.log(990 / np.minimum(counts, 1000)))
    expected = np.average(counts, weights=np.exp(logarithms - logarithms.max()))
    assert_covers(spn.simulate(model, seed=1, n_jobs=1, precision=0.05), float(expected))


@pytest.mark.parametrize(
    ("text", "expected"),
    [
        # Processor sharing at load 0.6, by insensitivity.
        ("timed serve : q -> ~ det(1) servers inf speed 1 / #q  measure x = E(#q)", 1.5),
        # The longer of two queues gets no arrivals, so the other grows for a long time.
        (
            """place a, b  measure x = throughput(first) + throughput(second)
            immediate left : q -> a when #a <= #b  immediate right : q -> b when #b <= #a
            timed first : a -> ~ exp(rate = 0.4) servers 1
            timed second : b -> ~ exp(rate = 0.4) servers 1""",
            0.6,
        ),
        # The service of a huge batch outlasts a pilot.
        (
            """place batch  measure x = E(#batch | serve) * throughput(serve)
            immediate start : !batch, ?q, flush q -> #q*batch
            timed serve : ?batch, flush batch -> ~ det(1) scaled 0.5 + #batch""",
            0.6,
        ),
    ],
)
def test_temporary_growth_of_a_very_long_queue(text: str, expected: float) -> None:
    model = parse(f"place q  timed arrive : -> q ~ exp(rate = 0.6)  {text}")
    assert_covers(spn.simulate(model, seed=1, n_jobs=1, precision=0.05), expected)


def test_failed_retries_are_no_collapse() -> None:
    """The orbit of an M/M/1 retrial queue holds rho (lambda + rho theta) / ((1 - rho) theta) = 1
    customer (Falin and Templeton, Retrial Queues, 1997).
    """
    model = spn.parse("""units none  place orbit, busy
        timed enter : !busy -> busy ~ exp(rate = 0.5)
        timed defer : ?busy -> orbit ~ exp(rate = 0.5)
        timed succeed : orbit, !busy -> busy ~ exp(rate = 1) servers inf
        timed fail : orbit, ?busy -> orbit ~ exp(rate = 1) servers inf
        timed serve : busy -> ~ exp(rate = 1)
        measure x = E(#orbit)""")
    result = spn.simulate(model, seed=1, n_jobs=1, precision=0.05, confidence=0.9999)
    assert result.converged
    assert abs(result["x"] - 1) < result.measures["x"].half_width


def test_distant_regime_behind_a_huge_constant() -> None:
    """The birth-death product formula gives 6872, and the first regime has 612."""
    model = parse("""place q  timed serve : q -> ~ exp(rate = 1) servers inf
        timed arrive : -> q ~ exp(rate = 600 + 6500 * #q^4 / (#q^4 + 3000^4))  measure x = E(#q)""")
    result = spn.simulate(model, seed=1, n_jobs=1, max_firings=2e6)
    assert not result.converged and "the effect may be permanent" in str(result)


BATCHES = """units none  place q, batch, idle = 1  measure x = throughput(serve)
    timed arrive : -> q ~ exp(rate = 1)
    immediate start : idle, {size} * q -> {size} * batch when #q > 0
    timed serve : flush batch, ?batch -> idle ~ det(0.3) scaled {cost}"""


def test_unlimited_batch_with_a_quadratic_cost() -> None:
    """Beyond 66 jobs, each batch is larger than the last on average."""
    model = spn.parse(BATCHES.format(size="#q", cost="1 + #batch^2 / 20"))
    assert "grows faster than its batch" in str(spn.simulate(model, seed=1).notes)


@pytest.mark.parametrize(("size", "cost"), [("#q", "#batch"), ("min(#q, 8)", "1 + #batch^2 / 20")])
def test_stable_batch_server_has_no_notes(size: str, cost: str) -> None:
    result = spn.simulate(spn.parse(BATCHES.format(size=size, cost=cost)), seed=1)
    assert result.converged and not result.notes


REPLICAS = """units none  place up[i in 1..5] = 1, down[i in 1..5], q capacity 20
    timed fail[i in 1..5] : up[i] -> down[i] ~ exp(rate = 0.003)
    timed copy[i in 1..5] : down[i] -> up[i] ~ lognormal(mean = 1, cv = 0.5) {copy}
    timed arrive : -> q ~ exp(rate = 10)  timed drop : q -> ~ exp(rate = 0.1) servers inf
    timed serve : q -> ~ exp(rate = 20) servers 1 {serve}  measure x = throughput(serve)"""


@pytest.mark.parametrize(
    "needs_a_replica",
    [
        "when any(#up[j] > 0 for j in 1..5)",
        "when not all(#down[j] > 0 for j in 1..5)",
        "when max(#up[j] for j in 1..5) > 0",
        "when sum(if(#up[j] > 0, 1, 0) for j in 1..5) >= 2",
        "speed min(1, sum(#up[j] for j in 1..5))",
    ],
)
def test_loss_of_all_replicas_behind_a_nonlinear_guard(needs_a_replica: str) -> None:
    """The throughput is 0 if a copy needs a replica. Otherwise the loss is too rare to matter."""
    fatal = spn.parse(REPLICAS.format(copy=needs_a_replica, serve=needs_a_replica))
    result = spn.simulate(fatal, seed=1, max_firings=2e6)
    assert not result.converged and "the marking blocks" in str(result.notes)
    result = spn.simulate(spn.parse(REPLICAS.format(copy="", serve=needs_a_replica)), seed=1)
    weights = np.cumprod([1, *(10 / (20 + 0.1 * k) for k in range(1, 21))])  # of the queue alone
    assert result.converged
    assert abs(result["x"] - 20 * (1 - 1 / weights.sum())) < 2 * result.measures["x"].error


BACKLOG = """units none  place q capacity {room}, backlog  measure x = throughput(serve)
    timed serve : q -> ~ exp(rate = 1 / (1 + {cost} * #backlog)) servers 1  {arrivals}"""
ARRIVE = "timed arrive : -> backlog ~ exp(rate = 0.5)"
RETRIES = """timed arrive : -> q ~ exp(rate = 0.5)
    timed reject : -> backlog ~ exp(rate = 0.5) when #q == 30
    timed retry : backlog -> q ~ exp(rate = 0.1) servers inf"""


@pytest.mark.parametrize(
    ("arrivals", "cost", "converged"),
    [
        (f"{ARRIVE}  immediate admit : backlog -> q", 0.02, False),
        (f"{ARRIVE}  timed admit : backlog -> q ~ exp(rate = 10) servers 1", 0.02, False),
        (RETRIES, 0.02, False),
        (RETRIES, 0.005, True),  # once in 6e37 s
    ],
)
def test_collapse_of_a_backlog_behind_a_full_buffer(
    arrivals: str, cost: float, converged: bool
) -> None:
    """Beyond 1 / cost waiting jobs, the server is slower than the arrivals."""
    model = spn.parse(BACKLOG.format(room=30, cost=cost, arrivals=arrivals))
    result = spn.simulate(model, seed=1, max_firings=2e6)
    assert result.converged == converged
    assert "backlog rises to" in str(result.notes)


@pytest.mark.parametrize(("slowdown", "cause"), [(12, "q rises to"), (20, "takes very long")])
def test_collapse_that_a_pilot_meets_before_the_sample(slowdown: int, cause: str) -> None:
    """Most busy periods take about 2, but the birth-death formula gives means above 1e6."""
    model = spn.parse(f"""units none  place q = 1 capacity 64  measure x = E(time until #q == 0)
        timed arrive : -> q ~ exp(rate = 0.5)
        timed serve : q -> ~ exp(rate = 1 / (1 + #q / {slowdown})) servers 1""")
    assert spn.solve(model)["x"] > 1e6
    result = spn.simulate(model, seed=1, n_jobs=1, replications=100, max_firings=1e7)
    assert not result.converged
    assert cause in str(result.notes)


def test_replications_outlast_a_short_warm_up() -> None:
    """The queue needs about 3,000 time units to approach its mean of 0.9 / 0.1."""
    model = spn.parse("""units none  place q = 300 capacity 400  measure x = E(#q)
        timed arrive : -> q ~ exp(rate = 0.9)  timed serve : q -> ~ exp(rate = 1) servers 1""")
    result = spn.simulate(model, seed=1, n_jobs=1, replications=100, warmup=10)
    assert result.converged
    assert abs(result["x"] - 9) < 2 * result.measures["x"].error  # false alarms: 1e-4
