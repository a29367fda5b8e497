"""Runs with common random numbers: the kernel makes those of plain Python to the last bit; works
that run out.
"""

from __future__ import annotations

import math

import pytest

import spn
import spn.simulation.common_random_numbers as module
from spn.core.compiled import compile_net
from spn.core.model import Model
from spn.simulation import load_kernels
from spn.simulation.common_random_numbers import (
    InversionStream,
    Key,
    PairedRuns,
    TimeWindow,
    run_replications,
)
from spn.simulation.control import Control
from spn.simulation.engines.protocol import Floats
from spn.simulation.estimators.base import required_primitives
from spn.simulation.recorded import FIRST, recordable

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
timed free  : g -> f ~ weibull(shape = 2, scale = 1 s)
measure n = E(#b)
measure rate = throughput(back)
measure used = utilisation(line)
"""


def runs(model: Model, seed: int, horizon: float = 60.0) -> PairedRuns:
    span = TimeWindow(horizon=horizon, warmup=5.0, seed=seed)
    wanted = required_primitives([m.body for m in model.measures], model)
    return PairedRuns(
        model,
        model.measures,
        wanted,
        span,
        Control(n_jobs=1, max_seconds=600, max_firings=math.inf),
    )


def test_the_kernel_makes_the_same_runs() -> None:
    """Every distribution, a link with latency, choices, ties, memory: rows are equal up to
    rounding.
    """
    load_kernels()
    model = spn.parse(MANY)
    compiled, python = runs(model, 1), runs(model, 1)
    python.simulator.engine, compiled.simulator.engine = "python", "compiled"
    for k in range(12):
        # integrals are summed in another order
        assert python.row(k) == pytest.approx(compiled.row(k), rel=1e-12)
    assert python.firings == compiled.firings > 3000
    # lists that were too short were made longer
    assert compiled._recorder is not None and max(compiled._recorder.counts.values()) > FIRST


def test_what_is_not_recorded() -> None:
    """A distribution of several parts goes to plain Python, even where the kernel is asked for."""
    model = spn.parse(
        "place p = 1\ntimed t : p -> p ~ mix(0.5: det(1 s), 0.5: exp(mean = 1 s))\nmeasure r = "
        "throughput(t)"
    )
    assert not recordable(model.net, compile_net(model.net))
    asked = runs(model, 2)
    asked.simulator.engine = "compiled"
    assert 30 < asked.row(0)[0] * 55 < 90 and asked._recorder is None


def test_streams_are_reproducible_and_differ_between_replications() -> None:
    first, again, other = (
        InversionStream((1, replication), "t", lambda u: u).next() for replication in (2, 2, 3)
    )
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
    load_kernels()
    model = spn.parse(MANY)
    one, two = runs(model, 5, horizon=20.0), runs(model, 5, horizon=20.0)
    two.simulator.control.n_jobs = 2
    assert run_replications([one], 40) == run_replications([two], 40) == 40
    assert one.rows(40).tolist() == two.rows(40).tolist()
    broken, made = runs(model, 5, horizon=20.0), PairedRuns._simulate

    def interrupted(self: PairedRuns, key: Key) -> Floats:
        if key[1] == 7:
            raise KeyboardInterrupt
        return made(self, key)

    monkeypatch.setattr(PairedRuns, "_simulate", interrupted)
    assert 1 <= run_replications([broken], 40) <= 7 and broken.simulator.control.interrupted


def test_too_many_works_are_not_recorded(monkeypatch: pytest.MonkeyPatch) -> None:
    load_kernels()
    model = spn.parse(MANY)
    right = runs(model, 6, horizon=20.0).row(0)
    monkeypatch.setattr(module, "MAX_WORKS", 300)
    assert runs(model, 6, horizon=20.0).row(0).tolist() == pytest.approx(right.tolist(), rel=1e-12)
