"""A clock stops when its token is taken, even if another token arrives in the same instant."""

import math

import numpy as np
import pytest

from spn.core.compiled import compile_net
from spn.core.net import semantics
from spn.core.net.interruptions import list_interruptions
from spn.simulation.engines.reference import Trajectory
from tests.oracles.interruptions import compare_with_simulation, make_interrupted_net
from tests.simulation.engines.test_agreement import compare
from tests.simulation.engines.test_snapshot import check
from tests.simulation.nets import event_queue


class LiteralTrajectory(Trajectory):
    """Judges all input arcs after every firing, without asking where that can matter."""

    def _fire_one(self, t, reset, *, counted):
        self.interruptions.clear()
        super()._fire_one(t, reset, counted=counted)
        for s in self.stations.values():
            self._limit_clocks(
                s, semantics.count_supplied_clocks(self.rules, s.index, self.marking)
            )


def check_engines(seed: int) -> None:
    net = make_interrupted_net(seed).net
    compare(net, seed, math.inf)
    check(event_queue, net, seed, 40, math.inf)


def check_literal_rule(seed: int) -> None:
    """With single servers and no memoryless clocks, the shortcuts must not change any draw."""
    compiled = compile_net(make_interrupted_net(seed, "ageing", servers=["1"]).net)
    runs = [x(compiled, (), np.random.default_rng(seed)) for x in (Trajectory, LiteralTrajectory)]
    for run in runs:
        run.run(200, math.inf)
    assert runs[0].marking == runs[1].marking
    assert runs[0].time == pytest.approx(runs[1].time, rel=1e-9)


@pytest.mark.parametrize("seed", range(20))
def test_kernel_follows_the_reference_draw_for_draw(seed):
    check_engines(seed)


@pytest.mark.parametrize("seed", range(10))
def test_no_interruption_is_overlooked(seed):
    check_literal_rule(seed)


def test_the_random_nets_have_interruptions():
    assert sum(bool(list_interruptions(make_interrupted_net(seed).net)) for seed in range(20)) > 15


@pytest.mark.heavy
@pytest.mark.parametrize("method", ["ctmc", "mrp", "deterministic"])
@pytest.mark.as_written
def test_exact_methods_agree_or_decline(method):
    models = (make_interrupted_net(seed, method) for seed in range(12))
    assert sum(compare_with_simulation(model, method) for model in models) >= 2
