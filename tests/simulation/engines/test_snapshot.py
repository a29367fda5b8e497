"""A restored trajectory continues exactly like the original."""

import json
import math
import pickle
from collections.abc import Callable

import numpy as np
import pytest
from hypothesis import given
from hypothesis import strategies as st

from spn.core.compiled import CompiledNet, compile_net
from spn.core.errors import SpnError
from spn.core.expr.nodes import tokens
from spn.core.measure import FiringRate, Reward, TimeAverage
from spn.core.net.model import Net
from spn.simulation.engines.compiled import CompiledTrajectory
from spn.simulation.engines.direct import clock_rates
from spn.simulation.engines.protocol import Engine
from spn.simulation.engines.reference import Trajectory
from spn.simulation.engines.snapshot import Snapshot
from tests.simulation.engines.test_direct import exponential_approximation, queue
from tests.simulation.nets import event_queue, random_nets, rewards_of

Make = Callable[[CompiledNet, tuple[Reward, ...], np.random.Generator], Engine]
CHUNK = 11


def direct(compiled, rewards, rng):
    return CompiledTrajectory(compiled, rng, clock_rates(compiled))


def through_text(s: Snapshot) -> Snapshot:
    """As it comes back from a file without pickled parts."""
    arrays = {
        name: np.frombuffer(a.tobytes(), dtype=a.dtype).copy() for name, a in s.arrays.items()
    }
    return Snapshot(s.engine, s.firings, arrays, json.loads(json.dumps(s.rest)))


def through_pickle(s: Snapshot) -> Snapshot:
    return pickle.loads(pickle.dumps(s))


def observe_run(engine: Engine, horizon: float) -> list[object]:
    """Record the next firings and the generator state for exact comparison."""
    reported: list[object] = []
    try:
        for _ in range(6):
            ending = engine.run(CHUNK, horizon)
            reported += [
                ending,
                engine.firings,
                engine.marking,
                engine.time,
                engine.totals().tolist(),
                engine.rates().tolist(),
            ]
            reported.append(getattr(engine, "words", None))
    except SpnError as error:
        reported.append([str(d) for d in error.diagnostics])
    return reported


def check(make: Make, net: Net, seed: int, before: int, horizon: float) -> None:
    rewards = rewards_of(net)
    compiled = compile_net(net, rewards)
    original = make(compiled, rewards, np.random.default_rng(seed))
    try:
        original.run(before, horizon)
    except SpnError:
        return  # nothing continues from there
    taken = original.snapshot()
    expected = observe_run(original, horizon)
    elsewhere = make(compiled, rewards, np.random.default_rng(seed))
    for through in (through_text, through_pickle):
        elsewhere.restore(through(taken))  # the second time over a trajectory that is further on
        assert observe_run(elsewhere, horizon) == expected
    original.restore(taken)
    assert observe_run(original, horizon) == expected


HORIZONS = st.sampled_from([math.inf, 3.0, 10.0])


@pytest.mark.parametrize("make", [pytest.param(Trajectory, marks=pytest.mark.slow), event_queue])
@pytest.mark.usefixtures("short_loops")
@given(net=random_nets(), seed=st.integers(0, 2**32), before=st.integers(0, 60), horizon=HORIZONS)
def test_event_queue_resumes_identically(
    make: Make, net: Net, seed: int, before: int, horizon: float
) -> None:
    check(make, net, seed, before, horizon)


@pytest.mark.parametrize("make", [direct])
@pytest.mark.usefixtures("short_loops")
@given(
    net=random_nets().map(exponential_approximation),
    seed=st.integers(0, 2**32),
    before=st.integers(0, 60),
    horizon=HORIZONS,
)
def test_direct_method_resumes_identically(
    make: Make, net: Net, seed: int, before: int, horizon: float
) -> None:
    check(make, net, seed, before, horizon)


def by_library(
    compiled: CompiledNet, rewards: tuple[Reward, ...], rng: np.random.Generator
) -> Trajectory:
    return Trajectory(compiled, rewards, rng, library=True)


@pytest.mark.slow
@pytest.mark.usefixtures("short_loops")
@given(net=random_nets(), seed=st.integers(0, 2**32), before=st.integers(0, 60), horizon=HORIZONS)
def test_clocks_with_numpys_generator(net: Net, seed: int, before: int, horizon: float) -> None:
    check(by_library, net, seed, before, horizon)


@pytest.mark.parametrize("make", [Trajectory, event_queue, direct])
def test_restored_copies_diverge_with_different_generators(make: Make) -> None:
    """Copies diverge with different generators and agree with equal ones."""
    net = queue(0.9, 10)
    rewards = (TimeAverage(tokens("q")), FiringRate("serve"))
    compiled = compile_net(net, rewards)
    original = make(compiled, rewards, np.random.default_rng(1))
    original.run(100, math.inf)
    taken = original.snapshot()
    copy = make(compiled, rewards, np.random.default_rng(2))

    def on(seed: int) -> list[float]:
        copy.restore(taken)
        copy.reseed(np.random.default_rng(seed))
        assert (copy.time, copy.firings, copy.marking) == (
            original.time,
            original.firings,
            original.marking,
        )
        copy.run(50, math.inf)
        return [copy.time, *copy.totals()]

    assert on(5) == on(5)
    assert on(5) != on(6)


def test_a_snapshot_of_another_kind_is_rejected() -> None:
    net = queue(0.9, 10)
    compiled = compile_net(net, ())
    kernel, plain = (
        make(compiled, (), np.random.default_rng(1)) for make in (event_queue, Trajectory)
    )
    with pytest.raises(ValueError, match="CompiledTrajectory cannot be restored into a Trajectory"):
        plain.restore(kernel.snapshot())
