"""Rare events by splitting: closed forms and the exact solver, at fixed seeds.

Estimates are compared at 4.5 times the standard error (half-width / 1.96): false alarm about 1e-5
each, where the interval is right.
"""

import math

import pytest

import spn
from spn.core.errors import AnalysisError
from spn.core.measure import TimeAverage
from spn.simulation.control import Control
from spn.simulation.engines.protocol import StopReason
from spn.simulation.splitting import splitting
from spn.simulation.splitting.importance import parse_importance
from spn.simulation.splitting.restart import Levels
from spn.simulation.splitting.simulator import SplittingSimulator
from tests.tolerances import assert_within_sampling_error

QUEUE = """
units none
param k : count = 30
place q capacity k
timed arrive : -> q ~ exp(rate = 0.5)
timed serve : q -> ~ exp(rate = 1)  servers 1
"""
MACHINES = """
units none
place upa = 4
place upb = 3
place downa, downb
timed faila : upa -> downa ~ exp(rate = 0.002) servers inf
timed failb : upb -> downb ~ exp(rate = 0.001) servers inf
timed repa : downa -> upa ~ exp(rate = if(#downa > 0, 1, 0))
timed repb : downb -> upb ~ exp(rate = if(#downa > 0, 0, 1))
"""


def near(result: spn.Result, name: str, exact: float) -> bool:
    v = result.measures[name]
    assert v.half_width is not None
    return abs(v.value - exact) <= 4.5 / 1.96 * v.half_width and v.half_width < exact


@pytest.mark.parametrize(("k", "seed"), [(12, 1), (30, 2)])
def test_overflow_of_a_queue(k: int, seed: int) -> None:
    """M/M/1/K with load 1/2: P(q = K) = rho^K (1 - rho) / (1 - rho^(K+1)), 4.7e-10 for K = 30."""
    model = spn.parse(
        QUEUE + "measure full = P(#q >= k)\nmeasure again = throughput(arrive) accept W0324 : q",
        params={"k": k},
    )
    exact = 0.5**k * 0.5 / (1 - 0.5 ** (k + 1))
    result = splitting(model, "#q", seed=seed, precision=0.15, max_seconds=120)
    assert result.converged and near(result, "full", exact)
    assert_within_sampling_error(result.measures["again"], 0.5 * (1 - exact), at_most=0.04)
    assert result.details["gain"] > (1e4 if k == 30 else 2)


@pytest.mark.slow
def test_a_repairable_system_against_the_exact_solver() -> None:
    model = spn.parse(MACHINES + "measure down = P(#upa == 0)")
    exact = spn.solve(model, method="ctmc")["down"]
    result = splitting(model, seed=3, precision=0.15, max_seconds=120)
    assert exact < 1e-8 and result.converged and near(result, "down", exact)
    assert "derived from down" in result.reason


@pytest.mark.slow
def test_first_passages_and_values_at_a_time_against_the_exact_solver() -> None:
    text = (
        "measure fails = P(time until #upa == 0 <= 300)\nmeasure out = P(#upa <= 1) over "
        "0..200\nmeasure at = P(#upa <= 1) at 5"
    )
    model = spn.parse(MACHINES + text)
    exact = spn.solve(model, method="ctmc")
    result = splitting(model, seed=4, precision=0.3, max_seconds=120)
    assert exact["fails"] < 1e-5
    assert all(near(result, name, exact[name]) for name in ("fails", "out", "at"))


@pytest.mark.slow
@pytest.mark.as_written
def test_a_queue_with_constant_service() -> None:
    """M/D/1/K, where copies go on with the rest of their clocks. Embedded chain of M/G/1/K: pi_j of
    the unlimited chain for j < K, and P(full) = 1 - 1 / (pi_0 + rho) with the pi normalised over j
    < K (Takagi, Queueing Analysis 2, 1993, section 5.1).
    """
    model = spn.parse("""
units none
place q capacity 4
timed arrive : -> q ~ exp(rate = 0.2)
timed serve : q -> ~ det(1)
measure full = P(#q == 4)
""")
    result = splitting(model, seed=5, precision=0.05, max_seconds=100)
    assert near(result, "full", full_md1k(0.2, 4))


def full_md1k(rho: float, k: int) -> float:
    a = [math.exp(-rho) * rho**j / math.factorial(j) for j in range(k + 1)]
    pi = [1.0]
    for j in range(k - 1):
        pi.append(
            (pi[j] - pi[0] * a[j] - sum(pi[i] * a[j - i + 1] for i in range(1, j + 1))) / a[0]
        )
    return 1 - 1 / (pi[0] / sum(pi) + rho)


@pytest.mark.parametrize("service", ["exp(rate = 1)  servers 1", "uniform(0, 6)  servers 2"])
def test_kernel_matches_recursive_restart(service: str) -> None:
    model = spn.parse(QUEUE.replace("exp(rate = 1)  servers 1", service), params={"k": 9})
    control = Control(n_jobs=1, max_seconds=math.inf, max_firings=math.inf)
    simulator = SplittingSimulator(
        model.net,
        (TimeAverage(spn.tokens("q")),),
        parse_importance(model, "#q"),
        7,
        control,
        "auto",
    )
    levels = Levels(thresholds=(2.0, 4.0, 5.0, 7.0), factors=(3, 2, 1, 3))
    simulator.set_levels(levels)
    path, bounds, hits = simulator.path(0), (-math.inf, *levels.thresholds, math.inf), [0] * 4

    def follow(floor: int) -> float:
        region, total = floor, 0.0
        while region >= floor:
            before = path.engine.totals()[0]
            stop = path.advance(bounds[region], bounds[region + 1], 2**60, 500.0)
            total += levels.weights()[region] * (path.engine.totals()[0] - before)
            if stop is StopReason.HORIZON:
                break
            if path.value < bounds[region]:
                region -= 1
                continue
            hits[region] += 1
            state = path.keep()
            for _ in range(levels.factors[region] - 1):
                total += follow(region + 1)
                path.back(state)
            region += 1
        return total

    run = simulator.restart(0, simulator.count_firings)
    run.run(2**60, 500.0)
    assert run.totals()[0] == pytest.approx(follow(0), rel=1e-12)
    assert simulator.tally.hits.tolist() == hits and hits[-1] > 0


def test_splitting_is_unbiased_for_any_thresholds() -> None:
    """Unbiased with thresholds that are crossed several at a time, at bulk arrivals, with factors
    that fit nothing.
    """
    model = spn.parse("""
units none
place q capacity 12
timed arrive : -> 3*q ~ exp(rate = 0.2)
timed serve : q -> ~ exp(rate = 1)  servers 1
measure high = P(#q >= 9)
measure serves = throughput(serve)
""")
    exact = spn.solve(model, method="ctmc")
    result = splitting(
        model, "#q", levels=[1, 2, 3, 5, 6, 7, 8.5], seed=6, precision=0.03, max_seconds=60
    )
    assert near(result, "high", exact["high"]) and near(result, "serves", exact["serves"])


def test_the_mean_time_of_a_token_is_by_littles_law() -> None:
    """M/M/1/2 with load 1/2: E(#q) = 4/7, of which throughput 3/7 makes 4/3."""
    model = spn.parse(QUEUE + "measure stay = E(time from arrive to serve)", params={"k": 2})
    assert near(splitting(model, "#q", seed=7, precision=0.05, max_seconds=60), "stay", 4 / 3)


def test_pilot_may_reach_the_threshold_limit(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    """Each has a factor, though none was found to lead on to the rare event; the estimate is
    unbiased still. Closed form: see above.
    """
    monkeypatch.setattr("spn.simulation.splitting.pilot.MAX_LEVELS", 2)
    result = splitting(
        spn.parse(QUEUE + "measure full = P(#q >= k)", params={"k": 12}),
        "#q",
        seed=1,
        precision=0.15,
        max_seconds=120,
    )
    assert len(result.details["levels"]) == 2 and near(result, "full", 0.5**13 / (1 - 0.5**13))
    assert any("2 thresholds, the maximum" in str(n) for n in result.notes)


@pytest.mark.slow
def test_misleading_importance_is_reported() -> None:
    """Two queues, of which the wrong one is followed: nothing or little is met, and the result says
    that it is not to be trusted.
    """
    model = spn.parse("""
units none
place q capacity 20
place r capacity 20
timed arrive : -> q ~ exp(rate = 0.4)
timed serve : q -> ~ exp(rate = 1)  servers 1
timed arrives : -> r ~ exp(rate = 0.4)
timed serves : r -> ~ exp(rate = 1)
measure full = P(#q >= 20)
""")
    result = splitting(model, "#r", seed=1, max_firings=3e6, max_seconds=60)
    assert not result.converged
    assert any("unreliable" in str(n) for n in result.notes)


@pytest.mark.parametrize(
    ("measure", "options", "code"),
    [
        ("E(time until #q == k)", {}, "E0732"),
        ("quantile(0.9, time until #q == k)", {}, "E0732"),
        ("P(#q == k) over 2..3", {}, "E0732"),
        ("P(time from arrive to serve <= 2)", {"importance": "#q"}, "E0732"),
        ("quantile(0.9, time from arrive to serve)", {"importance": "#q"}, "E0732"),
        ("E(#q)", {}, "E0731"),
        ("P(#q == k)", {"importance": "E(#q)"}, "E0204"),
        ("P(#q == k)", {"levels": [3, 2]}, "E0705"),
        ("P(#q == k)", {"levels": ["a"]}, "E0705"),
        ("P(#q == k)", {"precision": -1}, "E0705"),
        ("P(#q == k)", {"engine": "fast"}, "E0705"),
    ],
)
def test_unsupported_measures_are_rejected(
    measure: str, options: dict[str, object], code: str
) -> None:
    with pytest.raises(spn.SpnError) as raised:
        splitting(spn.parse(QUEUE + f"measure x = {measure}"), **options)  # type: ignore[arg-type]
    assert raised.value.diagnostics[0].code == code


def test_absorbing_net_rejects_steady_state_splitting() -> None:
    model = spn.parse(
        "units none\nplace a = 3\nplace b\ntimed t : a -> b ~ exp(rate = 1)  servers 1\nmeasure x = P(#b == 3)"
    )
    with pytest.raises(AnalysisError) as raised:
        splitting(model, seed=1)
    assert raised.value.diagnostics[0].code == "E0732"


def test_first_passage_of_a_short_queue() -> None:
    model = spn.parse(QUEUE + "measure x = P(time until #q >= 7 <= 20)")
    assert near(splitting(model, seed=4, precision=0.3), "x", spn.solve(model, method="ctmc")["x"])


SLOW_MODE = """speed if(#ok > 0, 1, 0.2)
timed degrade : ok -> slow ~ exp(mean = 1e7)  timed recover : slow -> ok ~ exp(mean = 100)"""


@pytest.mark.heavy
@pytest.mark.parametrize(
    "measure", ["P(#q == 12)", pytest.param("P(time until #q == 12 <= 50)", marks=pytest.mark.slow)]
)
@pytest.mark.parametrize(
    ("service", "note"),
    [
        ("exp(rate = 1) " + SLOW_MODE, "degrade is often enabled but hardly ever fires"),
        ("hyperexp(probs = [0.999999, 0.000001], rates = [1, 0.02])", "very long delay of serve"),
        ("mix(0.99999: exp(rate = 1), 0.00001: det(100))", "very long delay of serve"),
        ("lognormal(mean = 1, cv = 0.7)", "very long delay of serve"),
    ],
)
@pytest.mark.as_written
def test_routes_that_splitting_cannot_favour(service: str, note: str, measure: str) -> None:
    """The rare route multiplies the probability of a full queue, by 20 for the second service."""
    model = spn.parse(f"""units none  place q capacity 12, ok = 1, slow timed arrive : -> q ~ exp(rate = 0.3)
        timed serve : q -> ~ {service}  measure p = {measure}""")
    result = splitting(model, seed=2, precision=0.5, max_firings=3e6)
    assert not result.converged and note in " ".join(map(str, result.notes))


@pytest.mark.parametrize(("load", "k"), [(0.1, 8), (0.7, 48)])
def test_alternatives_of_an_event(load: float, k: int) -> None:
    """The second queue is the main route if its load is 0.7, but it starts farther away."""
    model = spn.parse(f"""units none  place q, r  measure p = P(#q >= 8 or #r >= {k})
        timed aq : -> q ~ exp(rate = 0.1)  timed sq : q -> ~ exp(rate = 1)  servers 1
        timed ar : -> r ~ exp(rate = {load})  timed sr : r -> ~ exp(rate = 1)  servers 1""")
    result = splitting(model, seed=1, precision=0.3)
    if k == 8:
        assert result.converged and near(result, "p", 2e-8)
    else:
        assert not result.converged and "nearest alternative" in " ".join(map(str, result.notes))


REPLICAS = """place up = 4, down, risky
timed fix : down -> up ~ exp(mean = 10 h) servers 1
timed fail : up -> down ~ exp(mean = 5000 h) servers inf when #down == 0
timed fail_again : up -> risky ~ exp(mean = 5000 h) servers inf when #down > 0
immediate covered : risky -> down weight 0.9999
"""
UNCOVERED = "immediate uncovered : risky, flush up -> (#up + 1)*down weight 0.0001"


@pytest.mark.heavy
@pytest.mark.parametrize(
    ("text", "importance", "note"),
    [
        (f"{UNCOVERED} measure x = P(time until #down >= 4 <= 1000 h)", None, "is often enabled"),
        ("measure x = 1 - P(#up > 0) at 100 h", None, "never seen to vary"),
    ],
)
def test_transient_event_that_no_path_reaches(text: str, importance: str | None, note: str) -> None:
    """The exact first value is 5.1e-7, of which only 3.6e-8 comes from covered failures."""
    result = splitting(spn.parse(REPLICAS + text), importance, seed=1, replications=2000)
    assert not result.converged and note in " ".join(map(str, result.notes))


def test_long_run_takes_no_replications() -> None:
    with pytest.raises(AnalysisError, match="not from replications"):
        splitting(spn.parse(QUEUE + "measure x = P(#q >= 20)"), replications=100)


def test_tokens_keep_their_clocks_in_split_paths() -> None:
    """The population is Poisson, with the mean 2 * E(min(uniform(0, 2), 1)) = 1.5."""
    model = spn.parse("""units none  place q  timed arrive : -> q ~ exp(rate = 2)
        timed reply : q -> ~ uniform(0, 2)  servers inf  timed timeout : q -> ~ det(1)  servers inf
        measure crowded = P(#q >= 9)""")
    exact = sum(math.exp(-1.5) * 1.5**k / math.factorial(k) for k in range(9, 30))
    assert near(splitting(model, "#q", seed=1, precision=0.15), "crowded", exact)


LOSS = """units none  place queue, free = 25, request
timed arrive : -> request ~ exp(rate = 0.6)
immediate admit : request, free -> queue priority 2
immediate lose : request ->
timed serve : queue -> free ~ exp(rate = 1) servers 1
measure lost = throughput(lose) / throughput(arrive)
"""


def test_loss_by_an_immediate_transition() -> None:
    result = splitting(spn.parse(LOSS), seed=1, precision=0.05, max_firings=5e7)
    assert result.converged
    assert_within_sampling_error(
        result.measures["lost"], 0.4 * 0.6**25 / (1 - 0.6**26), at_most=0.1
    )


@pytest.mark.parametrize(("room", "is_rare"), [(15, True), (3, False)])
def test_plain_simulation_points_to_splitting(room: int, is_rare: bool) -> None:
    model = spn.parse(LOSS.replace("25", str(room)))
    result = spn.simulate(model, seed=1, precision=1e-4, max_firings=3e6)
    assert not result.converged
    assert any("splitting=auto" in str(note) for note in result.notes) == is_rare


def test_without_thresholds_the_target_is_that_of_a_plain_simulation() -> None:
    model = spn.parse("""units none  place up = 1, down  measure x = P(#down > 0)
        timed fail : up -> down ~ exp(mean = 1000)  timed fix : down -> up ~ det(1)""")
    result = splitting(model, seed=1)
    assert result.converged and "plain simulation" in str(result)
    assert abs(result["x"] - 1 / 1001) / 2 <= result.measures["x"].error <= 0.01 * result["x"]
