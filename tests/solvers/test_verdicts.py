"""Verdicts on timed nets. The expected values are derived from the delays."""

import pytest

import spn
from spn.core.errors import AnalysisError
from spn.io.loading import parse
from spn.solvers import solve
from spn.solvers.verification.verdicts import ProofSearch
from spn.statespace.space import Limits
from spn.statespace.states import states
from tests.oracles.verdicts import cross_check, replay_witness

EXP = "exp(mean = 1 s)"


@pytest.fixture(autouse=True)
def short_searches(monkeypatch: pytest.MonkeyPatch) -> None:
    """Searches that find nothing run to their limits, which suit far larger nets than these."""
    monkeypatch.setattr("spn.solvers.verification.properties.LONGEST_RUN", 150_000)
    monkeypatch.setattr("spn.solvers.verification.properties.SHORT_RUNS_WORK", 50_000)


def queue(arrival: str, service: str) -> str:
    return f"place q timed arrive : -> q ~ {arrival} timed serve : q -> ~ {service}"


def race(first: str, second: str, *, back: str = EXP) -> str:
    text = (
        f"place a = 1, b, c timed t : a -> b ~ {first} timed u : a -> c ~ {second} timed v : b "
        f"-> a ~ {back or 'det(1 s)'}"
    )
    return f"{text} timed w : c -> a ~ {back}" if back else text


SELDOM_SLOW = "empirical([10 ms, 50 ms], weights = [99, 1])"
DRAW = "dist draw = shared(uniform(0 s, 1 s)) "
LINK = "link net(capacity = 1 MB/s) "
# Thirty independent jobs have 2^30 markings, and every run ends in a deadlock.
JOBS = (
    "place s[i in 1..30] = 1, a[i in 1..30] for i in 1..30 { immediate g[i] : s[i] -> a[i] "
    "timed t[i] : a[i] -> ~ uniform(1 s, 2 s) }"
)


@pytest.mark.parametrize(
    ("net", "claim", "holds"),
    [
        (queue("det(2 s)", "det(1 s)"), "bounded", True),
        (queue("det(1 s)", "det(1 s)"), "bounded", True),
        (queue("det(2 s)", "det(3 s) servers inf"), "bounded", True),
        pytest.param(
            queue("det(1 s)", "det(10000 s) servers inf"), "bounded", None, marks=pytest.mark.slow
        ),
        (queue("det(1 s)", "det(2 s)"), "bounded", False),
        (queue("det(2 s)", "empirical([1 s, 3 s])"), "bounded", False),
        (queue("uniform(2 s, 3 s)", "uniform(1 s, 2 s)"), "bounded", None),
        (queue(EXP, "det(0 s)"), "bounded", None),
        (queue(EXP, "det(0.1 s) servers 2"), "bounded", False),
        (queue("det(2 s)", EXP), "bounded", False),
        (queue(EXP, "det(0.001 s)"), "always #q < 9", False),
        (queue("uniform(1 s, 2 s)", "det(3 s)"), "always #q < 50", False),
        # The violations of the next four have a probability below 1e-30 per race.
        (race("shift(exp(mean = 100 ms), 3 s)", "det(10 s)"), "always #c == 0", False),
        (race("det(1 s)", "lognormal(mean = 9 s, cv = 0.05)"), "always #c == 0", False),
        (
            race("normal(mean = 1 s, sd = 1 ms)", "uniform(5 s, 6 s)", back=""),
            "deadlock_free",
            False,
        ),
        (LINK + race("1 MB over net", "erlang(400, mean = 9 s)"), "always #c == 0", False),
        (race("det(1 s)", "shift(lognormal(mean = 9 s, cv = 0.05), 1 s)"), "always #c == 0", True),
        (race("det(1 s)", f"{EXP} memory repeat"), "live", None),
        (race("det(1 s)", f"{EXP} memory repeat"), "leads(#b > 0, #c > 0)", None),
        (race("det(1 s)", f"{EXP} memory resume"), "live", True),
        (race(EXP, f"{EXP} memory repeat"), "leads(#b > 0, #c > 0)", True),
        (race("det(2 s)", "empirical([1 s, 3 s]) memory repeat", back="det(1 s)"), "live", False),
        (race("det(2 s)", "empirical([1 s, 3 s])", back="det(1 s)"), "live", True),
        # The tables of sums and maxima omit improbable values, which must not lead to a proof.
        (race(f"total(64: {SELDOM_SLOW})", "det(3 s)"), "always #c == 0", False),
        (race(f"total(4: {SELDOM_SLOW})", "det(201 ms)"), "always #c == 0", True),
        (race("det(1.5 s)", "maximum(empirical([1 s, 2 s]), 1100)"), "always #c == 0", False),
        (
            race("total(40: empirical([1 s, 1.013 s, 1.1007 s, 2 s]))", "det(80 s)"),
            "always #c == 0",
            None,
        ),
        (race("total(3: uniform(1 s, 2 s))", "det(6 s)"), "always #c == 0", True),
        (race("total(3: uniform(1 s, 2 s))", "det(5.9999 s)"), "always #c == 0", False),
        (race("maximum(normal(mean = 1 s, sd = 1 ms), 8)", "det(2 s)"), "always #c == 0", False),
        (race("det(0 s)", EXP), "always #c == 0", True),
        (race(f"{EXP} scaled #b", EXP), "live", None),
        (race("det(1 s)", "det(2 s)", back=""), "deadlock_free", True),
        (race("det(1 s)", "det(2 s) memory resume", back=""), "deadlock_free", False),
        (race("det(1 s) resets u", "det(2 s) memory resume", back=""), "deadlock_free", True),
        (race("det(1 s)", "det(1 s)", back=""), "deadlock_free", False),
        (race("det(1 s) priority 2", "det(1 s)", back=""), "deadlock_free", True),
        (race("det(1 s)", "det(1 s) weight #b", back=""), "deadlock_free", True),
        (race("det(1 s) speed #b", "det(2 s)", back=""), "deadlock_free", False),
        (race("uniform(1 s, 3 s)", "det(2 s)", back=""), "deadlock_free", False),
        (
            race("uniform(1 s, 3 s)", "det(2 s)", back="") + " timed spin : c -> c ~ det(1 s)",
            "leads(#b > 0, #a > 1)",
            False,
        ),
        (race(EXP, EXP), "home(1 / #b > 2)", None),
        (JOBS, "deadlock_free", False),
        (JOBS, "reversible", False),
    ],
)
def test_verdict(net: str, claim: str, holds: bool | None) -> None:
    model = parse(f"{net} property p : {claim}")
    (verdict,) = ProofSearch(model, limits=Limits(states=1000)).decide(model.properties)
    assert verdict.holds is holds
    if holds is False and claim != "bounded":
        replay_witness(model.net, verdict)


@pytest.mark.parametrize("seed", range(4))
def test_verdicts_agree_with_simulation(seed: int) -> None:
    cross_check(seed)


def test_untimed_results_are_labelled() -> None:
    model = parse(queue("uniform(2 s, 3 s)", "det(1 s)") + " property p : bounded")
    finding = solve(model).to_dict()["properties"]["p"]
    assert (finding["holds"], finding["untimed"]) == (None, False)
    with pytest.raises(AnalysisError, match="the untimed net is unbounded"):
        states(model)
    space = states(parse(race("det(1 s)", "det(2 s)")))
    assert space.to_dict()["live"] is None and "untimed net: live" in repr(space)


@pytest.mark.as_written
def test_self_loops_on_one_token_both_fire() -> None:
    model = parse(
        "place p = 1 timed t : p -> p ~ det(1 s) timed u : p -> p ~ det(1 s) measure x = "
        "throughput(t) + throughput(u)"
    )
    assert solve(model).measures["x"].value == 2
    warning = model.warnings[0]
    assert warning.code == "W0304" and "the same token" in warning.message


@pytest.mark.parametrize(
    "delay",
    [
        "beta(alpha = 2, beta = 12, low = 0 s, high = 1 s)",
        "triangular(low = 0 s, mode = 0.1 s, high = 0.950001 s)",
    ],
)
def test_a_deadlock_at_the_very_end_of_a_range(delay: str) -> None:
    model = parse(
        f"place a = 1, b timed work : a -> a ~ {delay} timed late : a -> b ~ det(0.95 s) "
        "property alive : deadlock_free"
    )
    assert solve(model).properties["alive"].holds is False


DEEP = """place w = 1, x, n
    timed t : w -> x, n ~ det(1 s)
    timed u : x, !60000*n -> w ~ uniform(1 s, 2 s)
    timed v : x, !60000*n -> w ~ det(1.5 s)"""


@pytest.mark.heavy
@pytest.mark.parametrize(
    ("claim", "firings"),
    [
        ("deadlock_free", 119_999),
        ("always #n < 50000", 99_999),
        ("leads(#n == 7, #n == 3)", 119_999),
    ],
)
def test_deep_counterexamples_are_found(claim: str, firings: int, monkeypatch) -> None:
    """Every run fires t for the kth time in firing 2 k - 1. The run spans several segments."""
    monkeypatch.setattr("spn.solvers.verification.properties.SEGMENT", 100_000)
    monkeypatch.setattr("spn.statespace.monitors.SEARCHED", 10)
    model = parse(f"{DEEP} property p : {claim}")
    (verdict,) = ProofSearch(model, limits=Limits(states=30_000)).decide(model.properties)
    assert verdict.holds is False and len(verdict.firings) == firings
    assert verdict.marking == {"x": 1, "n": verdict.firings.count("t")}


@pytest.mark.parametrize("service", ["empirical([1, 2.2], weights = [9, 1])", "uniform(1, 2.2)"])
def test_a_violation_that_needs_many_long_delays_in_a_row(service: str) -> None:
    """Each longest service adds 0.2 to the backlog, so about 20 of them bring a fourth customer."""
    model = spn.parse(f"""units none  place q  property short : always #q <= 3
        timed arrive : -> q ~ det(2)  timed serve : q -> ~ {service}""")
    verdict = spn.solve(model).properties["short"]
    assert verdict.holds is False
    assert verdict.firings.count("arrive") - verdict.firings.count("serve") == 4


def test_rounding_of_a_paused_clock_gives_no_counterexample() -> None:
    """Both clocks advance from the end of the pause, and `late` always needs more than 10 s."""
    model = parse("""place a = 1, off = 1, on, bad
        timed wake : off -> on ~ det(10 h)
        timed good : a, on -> a, off ~ det(10 s) resets late
        timed late : a -> bad ~ uniform(10 s, 11 s) speed #on
        property safe : always #bad == 0""")
    (verdict,) = ProofSearch(model, limits=Limits(states=2000)).decide(model.properties)
    assert verdict.holds is not False


@pytest.mark.parametrize(
    ("first", "second", "holds"),
    [
        ("1", "1.0000000000000000001", True),
        ("1.0000000000000000001", "1.0000000000000000002", True),
        ("1.0000000000000000001", "0.9000000000000000001", False),
        ("1.0000000000000000001", "1.0000000000000000001", False),
    ],
)
def test_counterexample_does_not_rest_on_rounding(
    first: str, second: str, holds: bool | None
) -> None:
    model = parse(race(f"det({first} s)", f"det({second} s)") + " property p : always #c == 0")
    assert ProofSearch(model, limits=Limits(states=500)).decide(model.properties)[0].holds is holds


RACE = """place idle = {tokens}, done, late
timed work : idle -> done ~ {work} servers 1
timed timeout : idle -> late ~ {timeout} servers 1
{back}
property punctual : always #late == 0
property running : deadlock_free"""
BACK = "timed back : done -> idle ~ exp(mean = 1 s) servers 1"
RESET = " timed tick : -> ~ exp(mean = 1 s) resets work"
# It interrupts only the work, which can therefore lose although its delay is shorter.
BORROW = """ place tool = 1, lent  join work : tool -> tool
timed borrow : tool -> lent ~ exp(mean = 1 s)  immediate give_back : lent -> tool"""


@pytest.mark.parametrize(
    ("work", "timeout", "tokens", "back", "holds"),
    [
        ("det(1 s)", "shift(exp(mean = 1 s), 1 s)", 1, BACK, True),
        ("uniform(1 s, 2 s)", "det(2 s)", 1, BACK, True),
        ("uniform(0.1 s, 0.3 s)", "uniform(0.3 s, 1 s)", 1, BACK, True),
        ("uniform(1 s, 2 s)", "det(1.9 s)", 1, BACK, False),
        ("det(1 s)", "mix(0.5: det(1 s), 0.5: uniform(1 s, 2 s))", 1, BACK, False),  # a tie
        ("uniform(1 s, 2 s)", "det(2 s) speed 2", 1, BACK, False),
        ("uniform(1 s, 2 s)", "det(2 s) memory resume", 1, BACK, False),
        ("uniform(1 s, 2 s)", "det(2 s)", 2, BACK, False),  # the timeout keeps running
        ("uniform(1 s, 2 s)", "det(2 s)", 1, "immediate back : done -> idle", True),
        ("uniform(1 s, 2 s)", "det(2 s)", 2, "immediate back : done -> idle", False),
        ("uniform(1 s, 2 s)", "det(2 s)", 1, BACK + BORROW, False),
        ("uniform(1 s, 2 s) resets timeout", "det(2 s)", 1, "immediate back : done -> idle", True),
        ("uniform(1 s, 2 s)", "det(2 s)", 1, BACK + RESET, False),
    ],
)
def test_races_of_delays_that_do_not_overlap(work, timeout, tokens, back, holds):
    model = spn.parse(RACE.format(work=work, timeout=timeout, tokens=tokens, back=back))
    verdicts = spn.solve(model, max_states=5000).properties
    assert verdicts["punctual"].holds is holds and (verdicts["running"].holds or not holds)


@pytest.mark.parametrize(
    ("arrival", "width", "is_feasible"),
    [
        ("uniform(0 s, 100 s)", "0.1 ms", True),
        ("exp(mean = 1 h)", "0.1 ms", True),
        ("uniform(0 s, 100 s)", "0 s", False),
        ("mix(0.5: uniform(0 s, 37 s), 0.5: shift(exp(mean = 1 s), 37.1 s))", "0.1 s", False),
    ],
)
def test_violation_in_a_narrow_window(arrival: str, width: str, is_feasible: bool) -> None:
    model = parse(
        f"""place sent = 1, closed = 1, arrived, opened, bad  property p : always #bad == 0
        timed arrive : sent -> arrived ~ {arrival}
        timed start : closed -> opened ~ det(37 s)  timed stop : opened -> ~ det({width})
        immediate hit : arrived, opened -> bad priority 2  immediate miss : arrived ->"""
    )
    verdict = solve(model, max_states=5000).properties["p"]
    assert (verdict.holds is False) == is_feasible
    assert not is_feasible or verdict.firings == ("start", "arrive", "hit")


@pytest.mark.parametrize(("deadline", "fails"), [(300, False), (299, True)])
def test_jobs_that_slow_each_other_down_and_end_at_a_deadline(deadline: int, fails: bool) -> None:
    """The speeds add up to 1, so the work ends at exactly 300 ms."""
    model = parse(
        f"""place a = 1, sent = 1, b, done, waiting = 1, late
        timed first : a -> done ~ det(200 ms) speed if(#b > 0, 0.5, 1) priority 2
        timed second : b -> done ~ det(100 ms) speed if(#a > 0, 0.5, 1) priority 2
        timed arrive : sent -> b ~ uniform(100 ms, 200 ms)  immediate finish : 2 * done, waiting ->
        timed expire : waiting -> late ~ det({deadline} ms)
        property p : always #late == 0  measure x = P(#late > 0) at 1 s"""
    )
    result = solve(model, method="simulate", seed=1, replications=100)
    assert (result.properties["p"].holds is False) == fails
    assert result["x"] == fails


@pytest.mark.parametrize(
    ("deadline", "is_feasible"),
    [("det(599 ms)", True), ("uniform(599 ms, 2 s)", True), ("uniform(600 ms, 2 s)", False)],
)
def test_deadline_below_the_worst_case_of_many_stages(deadline: str, is_feasible: bool) -> None:
    """Stage i takes at most 2 i ms, so all 24 take at most 600 ms."""
    model = parse(
        f"""place at[i in 0..24] = i == 0  place running = 1, missed
        timed stage[i in 1..24] : at[i - 1] -> at[i] ~ uniform(i * 1 ms, i * 2 ms)
        immediate finish : at[24], running -> at[0], running resets timer
        timed timer : running -> missed ~ {deadline}  property p : always #missed == 0"""
    )
    assert (solve(model, max_states=5000).properties["p"].holds is False) == is_feasible


@pytest.mark.parametrize(("longest", "holds"), [(5, True), (4, None), (3.5, None)])
def test_a_buffer_overflows_again_only_if_service_can_be_slower_than_arrivals(longest, holds):
    model = spn.parse(f"""units none  place offered, room = 3, queue  property alive : live
        timed arrive : -> offered ~ det(4)
        immediate admit : offered, room -> queue  immediate drop : offered, !room ->
        timed serve : queue -> room ~ uniform(3, {longest}) servers 1""")
    assert spn.solve(model).properties["alive"].holds is holds
