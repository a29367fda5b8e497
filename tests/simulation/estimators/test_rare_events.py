"""An event that a run has not seen either prevents convergence or is shown to be negligible."""

from __future__ import annotations

import math

import numpy as np
import pytest

import spn
from spn.core.compiled import compile_net
from spn.core.net.model import transition_index
from spn.simulation.control import Control
from spn.simulation.engines.compiled import CompiledTrajectory
from spn.simulation.estimators.convergence.facts import NetFacts
from spn.simulation.estimators.convergence.scenarios import ScenarioSearch
from spn.simulation.estimators.convergence.timeouts import estimate_timeout_rate
from tests.simulation.estimators.test_convergence import assert_covers, parse

# A step takes 1 and fails with probability 0.1, so n failures in a row take about 10^n steps.
STEP = """place a = 1, b, failed, down  measure x = throughput(step)
    immediate pass : b, flush failed -> a weight 9  immediate fail : b -> a, failed weight 1
    timed step : a -> b ~ gamma(mean = 1, cv = 0.1) """
TRIP = "immediate trip : n*failed, a -> down priority 2  timed repair : down -> a ~ det(1e7)"
# At load 0.5, an M/M/1 queue overflows about 2^-n times per unit of time.
QUEUE = """place q, up = 1, down  measure x = throughput(serve)
    timed arrive : -> q ~ exp(rate = 0.5)  timed serve : q, ?up -> ~ """
OVERFLOW = " immediate trip : n*q, up -> down  timed repair : down, flush q -> up ~ det(1e8)"
WATCHDOG = """place a = 1, b, up = 1, down  measure x = throughput(first)
    timed first : a, ?up -> b ~ {0}  timed second : b -> a ~ {0} resets trip
    timed trip : up -> down ~ det(n / 10) """
RESTART = "timed repair : down -> up ~ det(1e8)"
TRANSFER = """link wire(capacity = 1)  place a = 1, down  measure x = throughput(send)
    timed send : a -> a ~ exp(mean = 1) over wire resets trip
    timed trip : a -> down ~ det(n)  timed repair : down -> a ~ det(1e8)"""


@pytest.mark.parametrize(
    ("text", "n", "cause"),
    [
        pytest.param(STEP + TRIP, 8, "trip fires only", id="failures in a row"),
        pytest.param(
            STEP + "immediate trip : n*failed -> 1e8*down priority 2  "
            "timed rebuild : down -> ~ det(0.5) resets step",
            8,
            "trip fires only",
            id="many short delays",
        ),
        pytest.param(STEP + "scaled if(#failed >= n, 1e8, 1)", 8, "#failed >= 8", id="condition"),
        pytest.param(STEP + "scaled n^#failed", 9, "the condition", id="exponential backoff"),
        pytest.param(QUEUE + "exp(mean = 1)" + OVERFLOW, 25, "trip fires only", id="overflow"),
        # A service longer than 200, in which about 100 tokens arrive, has probability 3e-8.
        pytest.param(
            QUEUE + "lognormal(mean = 1, cv = 1.5)" + OVERFLOW,
            100,
            "trip fires only",
            id="overflow during one long service",
        ),
        pytest.param(
            WATCHDOG.format("exp(mean = 1)") + RESTART, 200, "trip fires only", id="watchdog"
        ),
        pytest.param(TRANSFER, 18, "trip fires only", id="timeout of a transfer"),
    ],
)
def test_lasting_effect_prevents_convergence(text: str, n: int, cause: str) -> None:
    """By the renewal-reward theorem, each of these events lowers x by more than 5 %."""
    result = spn.simulate(parse(text, n), seed=1, max_firings=3e5, precision=0.03, n_jobs=1)
    assert not result.converged
    assert cause in " ".join(result.notes)


@pytest.mark.parametrize(
    ("text", "n", "expected"),
    [
        (STEP + TRIP, 15, 1),
        (STEP + TRIP.replace("1e7", "10"), 7, 1),
        (STEP + "scaled if(#failed >= n, 1e8, 1)", 16, 1),
        (STEP + "scaled n^#failed", 2, 0.8 / 0.9),
        (QUEUE + "exp(mean = 1)" + OVERFLOW, 60, 0.5),
        (QUEUE + "det(1)" + OVERFLOW, 60, 0.5),
        (WATCHDOG.format("uniform(0.9, 1.1)"), 23, 0.5),
        (TRANSFER.replace("1e8", "1e4"), 300, 1),
    ],
)
def test_negligible_event_is_ignored(text: str, n: int, expected: float) -> None:
    result = spn.simulate(parse(text, n), seed=1, max_firings=3e6, precision=0.03, n_jobs=1)
    assert_covers(result, expected)


@pytest.mark.parametrize("n", [20, 50])
def test_splitting_estimates_the_rate_and_the_recovery(n: int) -> None:
    """A busy period reaches n with probability 1 / (2^n - 1), and one begins every 4 seconds.

    Forty stages that half of 100 trials pass have a standard error of 0.6 in the logarithm. With
    the mean of 250 exponential recoveries, the false-alarm probability is about 1e-3.
    """
    text = QUEUE + "exp(mean = 1)" + OVERFLOW.replace("det(1e8)", "exp(mean = 1000)")
    model = parse(text, n)
    control = Control(n_jobs=1, max_seconds=math.inf, max_firings=math.inf)
    facts = NetFacts(compile_net(model.net), model.measures, 0.01, control)
    engine = CompiledTrajectory(facts.compiled, np.random.default_rng(1))
    engine.run(10_000, math.inf)
    search = ScenarioSearch(facts)
    search.search_long_runs(engine.marking, engine.counters(), engine.time, set())
    scenario = next(s for s in search.scenarios.values() if s.description == "trip fires")
    assert abs(math.log(scenario.rate * 4 * 2**n)) < 3
    assert 800 < scenario.seconds < 1250


def test_extrapolation_overestimates_an_exponential_tail() -> None:
    net = parse(TRANSFER, 20).net
    rate = estimate_timeout_rate(net, [transition_index(net)["trip"]], 0.05, 100_000, lambda: None)
    assert math.exp(-20) < rate < 1e-5


@pytest.mark.parametrize(
    "measure",
    ["throughput(serve) - 1e8 * throughput(drop)", "throughput(serve) - 1e8 * P(#q > 27)"],
)
def test_interval_allows_for_a_term_that_was_never_observed(measure: str) -> None:
    """The rare terms are about 1e8 / 2^30 and 1e8 / 2^29, so x is below 0.45."""
    text = f"""place q  timed arrive : -> q ~ exp(rate = 0.5)  timed serve : q -> ~ exp(rate = 1)
        immediate drop : 29*q -> 28*q  measure x = {measure}"""
    result = spn.simulate(parse(text), seed=1, max_firings=3e5, n_jobs=1)
    assert not result.converged and result.measures["x"].half_width > 0.2


def test_large_impulse_in_an_unseen_marking_is_reported() -> None:
    text = QUEUE.replace("throughput(serve)", "E(if(#q > 21, 1e7, 1) | arrive)") + "exp(mean = 1)"
    result = spn.simulate(parse(text), seed=1, max_firings=3e5, n_jobs=1)
    assert not result.converged and "large effect on x" in " ".join(result.notes)


MG1 = "place q  measure x = E(#q)  timed arrive : -> q ~ exp(rate = 0.2)  timed serve : q -> ~ "
GLITCH = "place ok = 1, y  timed on : ok -> y ~ exp(mean = 10)  timed off : y -> ok ~ det(1e-5)  "


@pytest.mark.parametrize(
    ("text", "cause"),
    [
        # By Pollaczek-Khinchine, the rare branch adds 3 % to x but only 0.08 % to the load.
        (MG1 + "mix(0.999998: exp(mean = 1), 0.000002: det(400))", "that fill q"),
        (MG1 + "pareto(alpha = 2.5, scale = 1)", "that fill q"),
        # Half of the mean comes from a phase with probability 5e-17.
        ("timed t : -> ~ hyperexp(mean = 1, cv = 1e8)  measure x = throughput(t)", "rare long"),
        # One draw in a million is a million times longer, which halves x.
        (
            GLITCH + "timed t : -> ~ uniform(0, 2) scaled 1 + 1e6 * #y  measure x = throughput(t)",
            "the marking gives t",
        ),
        (
            GLITCH + "place q  timed t : -> (1 + 1e6 * #y)*q ~ exp(mean = 1)  "
            "timed clear : flush q -> ~ det(1)  measure x = E(#q)",
            "the marking gives t",
        ),
        (
            GLITCH + "place a = 1, b, c  timed wait : a -> b ~ uniform(50, 60)  "
            "timed t : b -> c ~ det(1) scaled 1 + 1e8 * #y  measure x = E(time until #c > 0)",
            "t has a very long delay",
        ),
        # Mean value analysis gives 0.577, and lockstep 0.4.
        (
            """link wire(capacity = 1)  place a = 8, b  measure x = throughput(send)
            timed think : a -> b ~ mix(1 - 1e-7: det(12), 1e-7: uniform(4, 20)) servers inf
            timed send : b -> a ~ 1 over wire""",
            "lockstep",
        ),
        # The tokens are independent, so x is 0.25, but they start in phase.
        (
            """place a = 2, b  measure x = P(#a == 2)  timed u : b -> a ~ det(1) servers inf
            timed t : a -> b ~ normal(mean = 1, sd = 0.00001) servers inf""",
            "lockstep",
        ),
        # The batch adds 1 to a mean of 10.
        (
            """place q  timed t : -> q ~ det(0.1)  timed batch : -> 100000*q ~ exp(mean = 1e5)
            timed serve : q -> ~ uniform(0, 2) servers inf  measure x = E(#q) at 5.05""",
            "batch fires only",
        ),
    ],
)
def test_rare_draws_with_a_large_effect_prevent_convergence(text: str, cause: str) -> None:
    result = spn.simulate(parse(text), seed=1, max_firings=3e5, precision=0.02, n_jobs=1)
    assert not result.converged
    assert cause in " ".join(result.notes)


def test_short_daily_pause_does_not_prolong_a_run() -> None:
    text = """place up = 1, down  measure x = throughput(step)
        timed step : ?up -> ~ lognormal(mean = 0.2, cv = 0.1)
        timed pause : up -> down ~ det(86400)  timed resume : down -> up ~ det(1)"""
    result = spn.simulate(parse(text), seed=1, n_jobs=1)
    assert_covers(result, 5)
    assert result.details["firings"] < 1e5


FAILURE = "place up = 1, down  timed fail : up -> down ~ exp(mean = 1e6)  "
JOBS = "place jobs = 100  measure x = E(time until #jobs == 0)  timed work : jobs -> ~ uniform(0.9, 1.1) "


@pytest.mark.parametrize(
    "text",
    [
        # An outage adds 1e-6 * 100 * 60^2 / 6 = 0.06 to a mean of 0.75.
        """place q  measure x = E(#q) over 0..60  timed arrive : -> q ~ exp(rate = 100)
        timed serve : q, ?up -> ~ det(0.005)""",
        # Both add about 5 to a mean of 100.
        JOBS + "scaled 1 + 999 * #down",
        JOBS + "immediate redo : down -> 50000*jobs",
        # The expected penalty is 10.
        "timed t : -> ~ uniform(0, 2)  measure x = (throughput(t) total over 0..100) - 1e5 * (throughput(fail) total over 0..100)",
    ],
)
def test_improbable_firing_with_a_large_effect_needs_more_replications(text: str) -> None:
    result = spn.simulate(parse(FAILURE + text), seed=1, max_firings=1e6, precision=0.03, n_jobs=1)
    assert not result.converged
    assert "fail fires only" in (notes := " ".join(result.notes)) and "large effect on x" in notes


def test_improbable_firing_with_a_small_effect_is_ignored() -> None:
    assert_covers(
        spn.simulate(parse(FAILURE + JOBS + "scaled 1 + #down"), seed=1, n_jobs=1), 100.005
    )


def test_retry_with_a_second_timeout_converges() -> None:
    text = """place idle = 1, first, second  measure x = throughput(think)
        dist reply = lognormal(mean = 0.1, cv = 0.5)  timed think : idle -> first ~ exp(mean = 1)
        timed ok : first -> idle ~ reply  timed retry : first -> second ~ det(2)
        timed late : second -> idle ~ reply  timed abandon : second -> idle ~ det(4)"""
    assert_covers(spn.simulate(parse(text), seed=1, n_jobs=1), 1 / 1.1)


def test_timeout_that_loses_every_tie_is_ignored() -> None:
    text = """place a = 1, b, k = 3  measure x = throughput(t)
        timed t : a -> b ~ det(0.1) scaled #k priority 2  timed timeout : a -> ~ det(0.3)
        timed u : b -> a ~ exp(mean = 1)"""
    assert_covers(spn.simulate(parse(text), seed=1, n_jobs=1), 1 / 1.3)


@pytest.mark.parametrize("delay", ["det(0)", "0 over wire"])
def test_zero_delay_always_beats_a_random_one(delay: str) -> None:
    text = f"""link wire(capacity = 1)  place a = 1, b, lost  measure x = throughput(back)
        timed go : a -> b ~ {delay}  timed crash : a -> lost ~ exp(mean = 10)
        timed back : b -> a ~ uniform(1, 3)"""
    assert_covers(spn.solve(parse(text), seed=1, n_jobs=1), 0.5)


@pytest.mark.parametrize("delay", ["exp(rate = 1 / 2^#failed)", "det(1) speed 0.5^#failed"])
def test_backoff_is_not_stuck_when_its_rate_underflows(delay: str) -> None:
    """A success takes the sum of 0.1^n 2^n, which is 1.25."""
    text = STEP.replace("gamma(mean = 1, cv = 0.1)", delay).replace("(step)", "(pass)")
    result = spn.solve(parse(text + " property alive : live"), seed=1, n_jobs=1, max_firings=3e5)
    assert result["x"] == pytest.approx(0.8, rel=0.02)
    assert result.properties["alive"].holds is not False


@pytest.mark.parametrize("failure", ["exp(mean = 10)", "det(10)"])
def test_rare_long_work_that_is_repeated_prevents_convergence(failure: str) -> None:
    """The long job takes e^15 attempts or never ends, which lowers x from 0.86 to 0.027 or 0."""
    text = f"""place a = 1, b  measure x = throughput(work)
        timed work : a -> a ~ mix(1 - 1e-6: uniform(0.5, 1.5), 1e-6: det(150)) memory repeat
        timed fail : a -> b ~ {failure}  timed repair : b -> a ~ exp(mean = 1)"""
    result = spn.simulate(parse(text), seed=1, max_firings=3e5, n_jobs=1)
    assert not result.converged and "work has rare long delays" in " ".join(result.notes)


REPEATED = """place a = 1, b  measure x = throughput(work)
    timed work : a -> a ~ exp(mean = 1) memory repeat
    timed fail : a -> b ~ exp(rate = n / 10)  timed repair : b -> a ~ det(1e-4)"""


def test_repeated_work_with_a_finite_variance_converges() -> None:
    """Work w takes (e^(r w) - 1) / r with failures at rate r, which is 1 / (1 - r) on average."""
    assert_covers(spn.simulate(parse(REPEATED, 3), seed=1, precision=0.03, n_jobs=1), 0.7)


@pytest.mark.parametrize("n", [7, 11])
def test_repeated_work_with_an_infinite_variance_does_not_converge(n: int) -> None:
    result = spn.simulate(parse(REPEATED, n), seed=1, max_firings=3e5, precision=0.1, n_jobs=1)
    assert not result.converged and "work has rare long delays" in " ".join(result.notes)


@pytest.mark.parametrize(
    ("service", "measure"),
    [
        ("pareto(alpha = 2.9, scale = 0.65)", "E(#q^2)"),
        ("pareto(alpha = 3.9, scale = 0.65)", "E(#q^3)"),
        ("lognormal(mean = 1, cv = 0.5)", "E(2^#q)"),
    ],
)
def test_infinite_moment_of_a_queue_does_not_converge(service: str, measure: str) -> None:
    """Moment k of an M/G/1 queue needs moment k + 1 of the service (Pollaczek-Khinchine)."""
    text = f"""place q  measure x = {measure}
        timed arrive : -> q ~ exp(rate = 0.05)  timed serve : q -> ~ {service}"""
    result = spn.simulate(parse(text), seed=1, max_firings=3e5, precision=0.1, n_jobs=1)
    assert not result.converged and "delays that fill q" in " ".join(result.notes)


def test_unfinished_pilot_prevents_convergence(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(NetFacts, "remaining_seconds", lambda self: -1.0)
    monkeypatch.setattr("spn.simulation.estimators.convergence.checker.GRACE_SECONDS", 60.0)
    result = spn.simulate(parse(STEP + TRIP, 8), seed=1, precision=0.03, n_jobs=1)
    assert not result.converged and "did not finish" in " ".join(result.notes)
    assert math.isfinite(result.measures["x"].error)


@pytest.mark.parametrize(
    ("service", "measure", "expected"),
    [
        ("normal(mean = 1e-3, sd = 1e-6)", "P(time from a to s <= 1e-3)", 0.5),
        ("exp(mean = 1e-7)", "P(time from a to s <= 1e-7)", 1 - math.exp(-1)),
        ("det(1e-5)", "1e5 * quantile(0.9, time from a to s)", 1),
    ],
)
def test_delays_of_rare_tokens_are_not_rounded(service: str, measure: str, expected: float) -> None:
    """Tokens are so far apart that the delay is the service time."""
    text = f"""place q  measure x = {measure}
        timed a : -> q ~ exp(mean = 1000)  timed s : q -> ~ {service}"""
    result = spn.simulate(parse(text), seed=1, n_jobs=1, max_firings=3e5)
    assert result["x"] == pytest.approx(expected, abs=2 * result.measures["x"].error + 1e-9)
    assert result.measures["x"].error < 0.01


@pytest.mark.parametrize(
    ("measure", "is_constant"),
    [("P(#off > 0 | t)", False), ("E(#on | t)", False), ("E(#a | t)", True)],
)
def test_average_at_firings_is_exact_only_if_it_cannot_vary(
    measure: str, is_constant: bool
) -> None:
    """A firing sees the token in `off` with probability 5e-6."""
    text = f"""place a = 1, on = 1, off  measure x = {measure}  timed t : a -> a ~ exp(mean = 100)
        timed down : on -> off ~ exp(mean = 6)  timed up : off -> on ~ exp(mean = 3e-5)"""
    result = spn.simulate(parse(text), seed=1, n_jobs=1, max_firings=2e5)
    assert result.measures["x"].error == (0 if is_constant else math.inf)


RETRY = """place waiting = 1, failures, failed, answered, done
    timed request : waiting -> answered ~ lognormal(mean = 0.01, cv = 0.3)
    immediate pass : answered -> done weight 0.99
    immediate fail : answered -> failed, failures weight 0.01
    timed retry : failed -> waiting """
PASSAGE = " measure x = E(time until #done > 0)"
BACKOFF = "~ det(0.01) scaled if(#failures >= n, 360000, 1)"


@pytest.mark.parametrize(
    "text",
    [
        BACKOFF + PASSAGE,
        BACKOFF + " measure x = P(#done == 0) total over 0..7200",
        "~ det(0.01) speed if(#failures < n, 1, 1 / 360000)" + PASSAGE,
        "~ det(0.01) scaled 80^min(#failures - 1, n)" + PASSAGE,
        "~ det(0.01) when #failures < n  timed park : failed -> waiting ~ det(3600) when #failures >= n"
        + PASSAGE,
    ],
)
def test_long_backoff_after_several_failures_prevents_convergence(text: str) -> None:
    """A wait of an hour has probability 1e-6, which adds a third to the mean time."""
    result = spn.simulate(parse(RETRY + text, 3), seed=1, n_jobs=1, max_firings=1e5)
    assert not result.converged and "large effect on x" in " ".join(result.notes)


def test_backoff_after_many_failures_is_negligible() -> None:
    result = spn.simulate(parse(RETRY + BACKOFF + PASSAGE, 6), seed=1, n_jobs=1)
    assert_covers(result, 0.01 / 0.99 + 0.01 * 0.01 / 0.99)


@pytest.mark.parametrize("size", ["50 GB", "1 kB"])
def test_transfer_that_is_still_in_its_latency(size: str) -> None:
    """The large transfer halves the rate for half of the time; the small one changes nothing."""
    text = f"""link l(capacity = 1 MB/s)  place a = 1, b = 1  measure x = throughput(w)
        timed w : a -> a ~ uniform(0.9 MB, 1.1 MB) over l
        timed big : b -> b ~ {size} over l latency 100000 s"""
    result = spn.simulate(spn.parse(text), seed=1, n_jobs=1, max_firings=3e5)
    is_large = size == "50 GB"
    assert result.converged != is_large
    assert ("slow transition big" in " ".join(result.notes)) == is_large


TIMEOUT = """place a = 1, b, c, d, q  measure x = throughput(next)
    timed next : b -> a ~ exp(mean = 0.1)  timed recover : c -> a ~ det(1e5) """
RETRIED = """timed work : a -> d ~ lognormal(mean = 1, cv = 0.05)  immediate ok : d -> b weight 9
    immediate again : d -> a  timed timeout : a -> c ~ det(n + 0.5)"""


@pytest.mark.parametrize(
    "race",
    [
        RETRIED,
        """timed work : a -> b ~ uniform(0.9, 1.1)  timed timeout : a -> c ~ det(4)
        timed restart : -> ~ exp(mean = 10) resets work""",
        """timed work : a -> b ~ uniform(0.9, 1.1) scaled 1 + #q  timed timeout : a -> c ~ det(6)
        timed enter : -> q ~ exp(rate = 0.05)  timed leave : q -> ~ det(5) servers inf""",
        """timed work : a -> b ~ empirical([1, 2], weights = [99999, 1])
        timed timeout : a -> c ~ det(2) priority 2""",
    ],
    ids=["retries", "resets", "scaled", "tie"],
)
def test_timeout_that_one_typical_draw_cannot_trigger(race: str) -> None:
    """It fires once in 1e5 to 1e6 jobs, and its recovery then costs 10 to 50 % of the throughput."""
    result = spn.simulate(parse(TIMEOUT + race, 5), seed=1, n_jobs=1, max_firings=3e6)
    assert not result.converged


def test_timeout_after_many_retries_is_negligible() -> None:
    assert_covers(spn.simulate(parse(TIMEOUT + RETRIED, 30), seed=1, n_jobs=1), 1 / (1 / 0.9 + 0.1))


WATCHDOG = """place todo = 300, done, up = 1, down  timed recover : down -> up ~ det(86400)
    timed step : todo, ?up -> done ~ lognormal(mean = 0.1, cv = 0.3) servers 1 resets watchdog """


@pytest.mark.parametrize(
    "measure", ["E(time until #done >= 30)", "(E(#done) at 3) + 1e6 * (P(#down > 0) at 3)"]
)
@pytest.mark.parametrize(("deadline", "converges"), [(0.45, False), (2, True)])
def test_timeout_that_no_replication_contains(
    measure: str, deadline: float, converges: bool
) -> None:
    """A step exceeds 0.45 s with probability 6.8e-8, which adds 6 % to either measure."""
    text = f"{WATCHDOG} timed watchdog : up -> down ~ det({deadline})  measure x = {measure}"
    result = spn.simulate(parse(text), seed=1, n_jobs=1, precision=0.02, max_firings=3e5)
    assert result.converged == converges
    assert ("watchdog fires only" in " ".join(result.notes)) != converges


def test_capped_backoff_in_the_steady_state() -> None:
    """Each of six levels adds 1 ms per job on average, but the last has probability 1e-6."""
    text = """place a = 1, b, n, w  measure x = throughput(ok)
        timed s : a -> b ~ gamma(mean = 0.1, cv = 0.1)  immediate ok : b, flush n -> a weight 0.9
        immediate no : b -> w, n weight 0.1  timed wait : w -> a ~ det(0.001) scaled 10^min(#n, 6)"""
    result = spn.simulate(parse(text), seed=1, n_jobs=1, max_firings=3e6)
    assert not result.converged and "#n >= 6" in " ".join(result.notes)


BARRIER = """place run = 8, arrived, done, up = 1, down  measure x = E(time until #done >= 10)
    timed step : run, ?up -> arrived ~ lognormal(mean = 0.1, cv = 0.3) servers inf
    immediate barrier : 8 * arrived -> 8 * run, done resets watchdog
    timed restart : down -> up ~ det(21600)  timed watchdog : up -> down ~ """


@pytest.mark.parametrize(("deadline", "converges"), [(0.45, False), (600, True)])
def test_watchdog_of_a_barrier_in_replications(deadline: float, converges: bool) -> None:
    """One of 80 steps exceeds 0.45 s with probability 5e-6, which adds 8 % to the mean."""
    result = spn.simulate(parse(f"{BARRIER} det({deadline})"), seed=1, n_jobs=1, max_firings=1e6)
    assert result.converged == converges
    assert ("watchdog fires only" in " ".join(result.notes)) != converges


@pytest.mark.parametrize(("failures", "converges"), [(3, False), (8, True)])
def test_circuit_breaker_in_a_passage_time(failures: int, converges: bool) -> None:
    """Three failures in a row add 20 * 0.02^3 * 600 s, or 5 %, to the mean; eight add nothing."""
    text = """place w = 1, c, streak, done, open  measure x = E(time until #done >= 20)
        timed call : w -> c ~ gamma(mean = 0.1, cv = 0.2)  timed cool : open -> w ~ det(600)
        immediate ok : c, flush streak -> w, done weight 98  immediate bad : c -> w, streak weight 2
        immediate trip : n * streak, w -> open priority 2"""
    result = spn.simulate(parse(text, failures), seed=1, n_jobs=1, max_firings=1e6)
    assert result.converged == converges
    expected = 20 * (0.1 / 0.98 + 0.02**failures * 600)
    assert result["x"] == pytest.approx(expected, abs=2 * result.measures["x"].error)


def test_interval_allows_for_an_outage_below_the_precision() -> None:
    """Two independent alternating renewal processes; the pauses alone give 0.99999 ± 1e-7."""
    model = spn.parse("""place up = 1, paused, on = 1, off  measure x = P(#up + #on == 2)
        timed pause : up -> paused ~ uniform(50 s, 150 s)
        timed resume : paused -> up ~ uniform(0.5 ms, 1.5 ms)
        timed fail : on -> off ~ weibull(mean = 365 d, cv = 0.7)
        timed repair : off -> on ~ uniform(2 h, 6 h)""")
    result = spn.simulate(model, seed=1, n_jobs=1)
    assert abs(result["x"] - 100 / 100.001 * 8760 / 8764) < result.measures["x"].half_width < 0.002
    assert any("fail fires too rarely" in note for note in result.notes)
