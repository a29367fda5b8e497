"""Replications with common random numbers."""

from __future__ import annotations

import math

import numpy as np
import pytest

import spn
from spn.core.compiled import compile_net
from spn.core.distributions.random import Random
from spn.core.model import Model
from spn.simulation.common_random_numbers import (
    Key,
    PairedRuns,
    TimeWindow,
    choice_words,
    run_replications,
    synchronised_trajectory,
    uniform_source,
)
from spn.simulation.control import Control
from spn.simulation.engines.protocol import Floats
from spn.simulation.engines.reference import Trajectory
from spn.simulation.estimators.base import collect_rewards

MANY = """
link line(capacity = 100 B/s)
place a = 3, b, c, d, pool = 4, hot
place f = 2, g
timed send  : a -> b ~ gamma(mean = 40 B, cv = 0.5) over line latency 0.1 s
timed think : b -> c ~ lognormal(mean = 300 ms, cv = 0.8) servers inf
immediate left    : c -> d weight 2
immediate right   : c -> a weight 1
timed back  : d -> a ~ hyperexp(mean = 1 s, cv = 2) memory resume
timed tick  : pool -> hot ~ det(0.2 s) servers 2
timed tock  : hot -> pool ~ empirical([0.2 s, 0.4 s])
timed hold  : f -> g ~ exp(rate = 1/s * (1 + #g)) servers 2
timed free  : g -> f ~ mix(0.5: weibull(shape = 2, scale = 1 s), 0.3: exp(mean = 1 s), 0.2: det(1 s))
measure n = E(#b)
measure rate = throughput(back)
measure used = utilisation(line)
"""


def runs(model: Model, seed: int, horizon: float = 60.0) -> PairedRuns:
    span = TimeWindow(horizon=horizon, warmup=5.0, seed=seed)
    rewards = collect_rewards([m.body for m in model.measures], model)
    return PairedRuns(
        model,
        model.measures,
        rewards,
        span,
        Control(n_jobs=1, max_seconds=600, max_firings=math.inf),
    )


def test_kernel_matches_inversion_in_the_reference_engine(monkeypatch: pytest.MonkeyPatch) -> None:
    compiled, key = runs(spn.parse(MANY), 1).simulator.compiled, (1, 2)
    slow = Trajectory(compiled, compiled.rewards, np.random.default_rng(0))
    slow.random, sources = Random(choice_words(key, "")), {}
    for t, name in enumerate(t.name for t in compiled.net.transitions):
        slow.work_streams[t] = Random(choice_words(key, f"part {name}"))
        slow.choice_streams[t] = Random(choice_words(key, f"choice {name}"))
        for k, row in enumerate(compiled.clockwork.rows.get(t, ())):
            sources[id(row.leaf)] = uniform_source(key, f"work {name} {k}" if k else f"work {name}")
    monkeypatch.setattr(
        "spn.simulation.engines.reference.draw_leaf",
        lambda leaf, _: float(leaf.distribution.quantile(sources[id(leaf)](1))[0]),
    )
    fast = synchronised_trajectory(compiled, key)
    for engine in (slow, fast):
        engine.run(2000, math.inf)
    assert fast.totals() == pytest.approx(slow.totals(), rel=1e-12)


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
    time, about.
    """
    fast, slow = (
        spn.parse(
            f"place p = 1\ntimed t : p -> p ~ gamma(mean = {m} s, cv = 0.3)\nmeasure r = "
            "throughput(t)"
        )
        for m in (1, 2)
    )
    a, b = runs(fast, 4, horizon=500.0), runs(slow, 4, horizon=1000.0)
    # the same works, but for the warm-up
    assert a.row(0)[0] * 495 == pytest.approx(b.row(0)[0] * 995, abs=8)


def test_threads_make_the_same_runs_and_limits_end_them(monkeypatch: pytest.MonkeyPatch) -> None:
    """40 replications by two threads and by one are equal; an interruption in the midst keeps those
    before it.
    """
    model = spn.parse(MANY)
    one, two = runs(model, 5, horizon=20.0), runs(model, 5, horizon=20.0)
    two.simulator.control.n_jobs = 2
    assert run_replications([one], 40) == run_replications([two], 40) == 40
    assert one.rows(40).tolist() == two.rows(40).tolist()
    broken, _simulate = runs(model, 5, horizon=20.0), PairedRuns._simulate

    def interrupted(self: PairedRuns, key: Key) -> Floats:
        if key[1] == 7:
            raise KeyboardInterrupt
        return _simulate(self, key)

    monkeypatch.setattr(PairedRuns, "_simulate", interrupted)
    assert 1 <= run_replications([broken], 40) <= 7 and broken.simulator.control.interrupted
