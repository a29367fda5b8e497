"""Replications with common random numbers."""

import functools
import math

import numpy as np
import pytest

import spn
from spn.core.compiled import compile_net
from spn.core.distributions.inversion import invert_unbounded
from spn.core.distributions.random import Random
from spn.core.model import Model
from spn.experiments.paired import PairedSimulation
from spn.simulation.common_random_numbers import (
    SynchronisedSimulator,
    choice_words,
    synchronised_trajectory,
    tabulate_quantiles,
    uniform_source,
)
from spn.simulation.engines.reference import Trajectory
from spn.simulation.estimators.estimands import collect_rewards

MANY = """
link line(capacity = 100 B/s)
place a = 3, b, c, d, pool = 4, hot
place f = 2, g
timed send  : a -> b ~ gamma(mean = 40 B, cv = 0.5) over line latency 0.1 s
timed think : b -> c ~ lognormal(mean = 300 ms, cv = 0.8) servers inf
immediate left    : c -> d weight 2
immediate right   : c -> a weight 1
timed back  : d -> a ~ hyperexp(mean = 1 s, cv = 2) memory resume  servers 1
timed tick  : pool -> hot ~ det(0.2 s) servers 2
timed tock  : hot -> pool ~ empirical([0.2 s, 0.4 s])
timed hold  : f -> g ~ exp(rate = 1/s * (1 + #g)) servers 2
timed free  : g -> f ~ mix(0.5: weibull(shape = 2, scale = 1 s), 0.3: exp(mean = 1 s), 0.2: det(1 s))
measure n = E(#b)
measure rate = throughput(back)
measure used = utilisation(line)
"""


def observe(
    model: Model, seed: int, horizon: float, warmup: float = 5.0, **options
) -> dict[str, list[float]]:
    solver = PairedSimulation(seed=seed, horizon=horizon, warmup=warmup, **options)
    return solver.solve(model).details["observations"]


def test_kernel_matches_inversion_in_the_reference_engine(monkeypatch: pytest.MonkeyPatch) -> None:
    model, key = spn.parse(MANY), (1, 2)
    compiled = compile_net(model.net, collect_rewards([m.body for m in model.measures], model))
    slow = Trajectory(compiled, compiled.rewards, np.random.default_rng(0))
    slow.random, sources = Random(choice_words(key, "")), {}
    for t, name in enumerate(t.name for t in compiled.net.transitions):
        slow.work_streams[t] = Random(choice_words(key, f"part {name}"))
        slow.choice_streams[t] = Random(choice_words(key, f"choice {name}"))
        for k, row in enumerate(compiled.clockwork.rows.get(t, ())):
            sources[id(row.leaf)] = uniform_source(key, f"work {name} {k}" if k else f"work {name}")
    tabulate = functools.cache(tabulate_quantiles)
    monkeypatch.setattr(
        "spn.simulation.engines.reference.draw_leaf",
        lambda leaf, _: float(tabulate(leaf.distribution).quantile(sources[id(leaf)](1))[0]),
    )
    fast = synchronised_trajectory(compiled, key)
    for engine in (slow, fast):
        engine.run(2000, math.inf)
    assert fast.totals() == pytest.approx(slow.totals(), rel=1e-12)


def parse_loop(delay: str) -> Model:
    return spn.parse(f"place p = 1  timed t : p -> p ~ {delay}  measure r = throughput(t)")


@pytest.mark.parametrize(
    "delay",
    [
        "gamma(mean = 1 s, cv = 10)",
        "erlang(k = 300, mean = 1 s)",
        "hyperexp(probs = [0.5, 0.5], rates = [0.001/s, 10000/s])",
        "hypoexp(rates = [1.5/s, 3/s])",
        "beta(alpha = 0.5, beta = 2, low = 1 s, high = 2 s)",
        "maximum(hypoexp(rates = [3/s, 6/s]), 3)",
    ],
)
def test_tables_keep_the_probabilities_and_the_mean(delay: str) -> None:
    exact = parse_loop(delay).net.transitions[0].distribution
    table = tabulate_quantiles(exact)
    levels = np.array([0.01, 0.3, 0.5, 0.9, 0.999, 1 - 1e-7])
    assert table.family == "histogram"
    assert exact.survival(table.quantile(levels)) == pytest.approx(1 - levels, rel=3e-5)
    assert table.mean() == pytest.approx(exact.mean(), rel=1e-5)


@pytest.mark.parametrize("delay", ["{}", "min({}, 2 s)", "maximum({}, 3)"])
def test_draws_do_not_search_for_their_quantiles(delay: str, monkeypatch) -> None:
    model = parse_loop(delay.format("hypoexp(rates = [1.5/s, 3/s])"))
    searches = []

    def search(cdf, levels):
        searches.append(np.size(levels))
        return invert_unbounded(cdf, levels)

    monkeypatch.setattr("spn.core.distributions.hypoexponential.invert_unbounded", search)
    rate = np.mean(observe(model, 1, 20_000.0)["r"])
    assert rate == pytest.approx(1 / model.net.transitions[0].distribution.mean(), rel=0.003)
    assert sum(searches) < 1000  # of more than 300,000 draws


def test_interruption_while_drawing_reaches_the_caller() -> None:
    def interrupt(t, component):
        raise KeyboardInterrupt

    engine = synchronised_trajectory(compile_net(spn.parse(MANY).net), (1, 2))
    engine.kernel.use_tapes(interrupt)
    with pytest.raises(KeyboardInterrupt):
        engine.run(10, math.inf)


def test_streams_are_reproducible_and_differ_between_replications() -> None:
    first, again, other = (uniform_source((1, replication), "t")(1)[0] for replication in (2, 2, 3))
    assert first == again != other


def test_models_with_equal_names_get_equal_works() -> None:
    """Of a distribution twice as long the works are twice as long: half as many of them in the same
    time.
    """
    fast, slow = (
        spn.parse(
            f"place p = 1\ntimed t : p -> p ~ gamma(mean = {m} s, cv = 0.3)\nmeasure r = "
            "throughput(t)"
        )
        for m in (1, 2)
    )
    a, b = observe(fast, 4, 500.0), observe(slow, 4, 1000.0, warmup=10.0)
    assert a["r"][0] == pytest.approx(2 * b["r"][0])


def test_replications_do_not_depend_on_threads_or_stages() -> None:
    model = spn.parse(MANY)
    together = observe(model, 5, 20.0, replications=40)
    assert observe(model, 5, 20.0, replications=40, n_jobs=2) == together
    assert observe(model, 5, 20.0, replications=10, first=30)["n"] == together["n"][30:]


def test_interruption_keeps_the_earlier_replications(monkeypatch: pytest.MonkeyPatch) -> None:
    trajectory = SynchronisedSimulator.trajectory

    def interrupt(self: SynchronisedSimulator, stream: int):
        if stream == 7:
            raise KeyboardInterrupt
        return trajectory(self, stream)

    monkeypatch.setattr(SynchronisedSimulator, "trajectory", interrupt)
    result = PairedSimulation(horizon=20.0).solve(spn.parse(MANY))
    assert result.interrupted and not result.converged
    assert len(result.details["observations"]["n"]) == 7


RARE = """param stall : time = 1 s  param lifetime : time = 1 d  place w = 1, stalled
timed work : w -> w ~ lognormal(mean = 1 s, cv = 0.1) memory resume
timed fail : w -> stalled ~ exp(mean = lifetime)  timed repair : stalled -> w ~ det(stall)
measure x = throughput(work)"""


@pytest.mark.parametrize("days", [1, 10, 1000])
def test_difference_allows_for_failures_that_no_replication_contains(days: int) -> None:
    """A failure in 200 s loses 75 s or 1 s of work on average, depending on the stall."""
    model = spn.parse(RARE, lifetime=f"{days} d")
    table = spn.compare(model, {"stall": [100, 1]}, horizon=200, difference=True, seed=1, n_jobs=1)
    difference, expected = table.rows[1].measures["difference"], 74 / (days * 86400)
    assert difference.low <= expected <= difference.high < 10 * expected + 2e-3
    assert table.converged == (days > 1)


BUFFER = """param k : count = 8  place q capacity k  measure x = E(#q)
timed a : -> q ~ exp(rate = 0.5/s)  timed s : q -> ~ exp(rate = 1/s) servers 1"""


@pytest.mark.parametrize("seed", [5, 14, 16])
def test_buffers_that_seldom_fill_get_a_conservative_difference(seed: int) -> None:
    """With these seeds, at most two pairs differ. The means come from the matrix exponential."""
    options = {"horizon": 100, "difference": True, "seed": seed, "n_jobs": 1}
    first, second = spn.compare(spn.parse(BUFFER), {"k": [8, 10]}, **options).rows
    difference, ratio = second.measures["difference"], second.measures["ratio"]
    assert difference.low < 0.0096127 < difference.high < first.measures["x"].error
    assert ratio.low < 1.01 < ratio.high and "few replications differ" in difference.note


PARETO = """param work : time = 1 s  place waiting, idle = 1, busy
timed arrive : -> waiting ~ exp(rate = 0.5/s)
immediate start : waiting, idle -> busy
timed serve : busy -> idle ~ pareto(alpha = 2.5, scale = 0.6 * work)
measure wait = sojourn(waiting)"""


@pytest.mark.parametrize("seed", range(3))
def test_unseen_tail_cancels_between_similar_models(seed: int) -> None:
    """By Pollaczek and Khinchine, the wait is 0.45 work^2 / (1 - work / 2)."""
    grid = {"work": ["1 s", "0.98 s"]}
    options = {"horizon": 10_000, "warmup": 500, "difference": True, "n_jobs": 1}
    row = spn.compare([spn.parse(PARETO)], grid, seed=seed, **options).rows[1]
    gap = row.measures["difference"]
    assert gap.low < 0.45 * 0.98**2 / 0.51 - 0.9 < gap.high < 0


def test_a_quantile_is_compared_without_pairing() -> None:
    model = spn.parse(f"{PARETO}  measure median = quantile(0.5, time from arrive to serve)")
    with pytest.raises(spn.AnalysisError, match="paired=false"):
        spn.compare([model], {"work": ["1 s", "0.9 s"]}, measure="median", horizon=100)
    table = spn.sensitivity(model, "median", "simulate", seed=1, precision=0.05, n_jobs=1)
    assert any("a smaller --precision narrows" in text for text in table.warnings())
