"""The kernel follows the reference draw for draw."""

from collections.abc import Sequence

import numpy as np
import pytest
from hypothesis import given
from hypothesis import strategies as st

from spn.core.compiled import compile_net
from spn.core.errors import SpnError
from spn.core.measure import Reward
from spn.core.net.model import Net
from spn.simulation.engines.compiled import CompiledTrajectory
from spn.simulation.engines.reference import Trajectory
from tests.simulation.nets import random_nets, rewards_of

FIRINGS = 150
CHUNK = 7  # the kernel is stopped and resumed, which must not matter


def observe_run(
    engine: Trajectory | CompiledTrajectory, chunk: int, horizon: float
) -> list[object]:
    """Everything observable along a run: markings and times, then totals, and the state of the
    stream; or the error.
    """
    reported: list[object] = []
    try:
        for _ in range(FIRINGS // chunk):
            ending = engine.run(chunk, horizon)
            reported.append((ending, engine.firings, engine.marking, engine.time))
            if ending != "firings":
                break
        reported.append(engine.totals().tolist())
        reported.append(engine.random.words if isinstance(engine, Trajectory) else engine.words)
        reported.append(engine.drew)
        reported.append(engine.counters().ravel().tolist())
    except SpnError as error:
        reported.append([d.code for d in error.diagnostics])
    return reported


def pair(
    net: Net, seed: int, measured: Sequence[Reward] = ()
) -> tuple[CompiledTrajectory, Trajectory]:
    """Both engines on a net; measured is what :func:`tests.simulation.nets.rewards_of` says
    where nothing else is given.
    """
    rewards = tuple(measured) or rewards_of(net)
    compiled = compile_net(net, rewards)
    rng = np.random.default_rng(seed)
    return CompiledTrajectory(compiled, rng), Trajectory(compiled, rewards, rng)


def compare(net: Net, seed: int, horizon: float, measured: Sequence[Reward] = ()) -> None:
    fast, slow = pair(net, seed, measured)
    same(observe_run(fast, CHUNK, horizon), observe_run(slow, CHUNK, horizon))


def same(fast: list[object], slow: list[object]) -> None:
    assert len(fast) == len(slow)
    for a, b in zip(fast, slow, strict=True):
        if isinstance(a, tuple):
            assert a[:3] == b[:3]
            assert a[3] == pytest.approx(b[3], rel=1e-9)
        elif isinstance(a, list) and a and isinstance(a[0], float):
            assert a == pytest.approx(b, rel=1e-9, abs=1e-9)
        else:
            assert a == b


@pytest.mark.heavy
@pytest.mark.usefixtures("short_loops")
@given(random_nets(), st.integers(0, 2**32), st.sampled_from([float("inf"), 3.0, 10.0]))
def test_kernel_and_reference_agree_on_random_nets(net: Net, seed: int, horizon: float) -> None:
    compare(net, seed, horizon)
