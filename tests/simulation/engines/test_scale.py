"""The shortcuts for large nets match the reference engine, and long runs can be stopped."""

import math
import os
import subprocess
import sys

import numpy as np
import pytest

import spn
from spn.core import budget
from spn.core.compiled import compile_net
from spn.simulation.engines.compiled import CompiledTrajectory
from spn.simulation.estimators.estimands import collect_rewards
from tests.simulation.engines.test_agreement import observe_run, pair, same

WORKERS = """
param n : count = {n}
link server(capacity = 100 B/s)
link nic[i in 1..n](capacity = {nic} B/s)
place lock = 2
place a[i in 1..n] = 1, b[i in 1..n], c[i in 1..n], d[i in 1..n], e[i in 1..n]
for i in 1..n {{
  timed work[i] : a[i] -> b[i] ~ empirical([1 s, 2 s]) {work}
  timed push[i] : b[i] -> c[i] ~ empirical([0 B, 10 B, 20 B]) over server, nic[i] {push}
  immediate enter[i] : c[i], lock -> d[i] {enter}
  timed hold[i] : d[i] -> e[i], lock ~ det(0.1 s)
}}
immediate barrier : e[*] -> a[*]
measure total = E(sum(i * #b[i] for i in 1..n) + max(i * #c[i] for i in 1..n))
measure used = utilisation(server) + utilisation(nic[1])
"""


@pytest.mark.parametrize(
    "options",
    [
        pytest.param({"n": 70, "enter": "priority if(i > 3, 2, 1)"}, marks=pytest.mark.slow),
        {"nic": 25, "push": "latency 1 s", "work": "weight i", "enter": "weight i"},
        {"work": "speed if(sum(#b[j] for j in 1..n) > 3, 0, 1)", "push": "priority 2"},
        {"enter": "when sum(#b[j] for j in 1..n) < 5"},
    ],
)
def test_ties_barrier_lock_links_and_cached_sums(options: dict[str, object]) -> None:
    defaults = {"n": 18, "nic": 100, "work": "", "push": "", "enter": ""}
    model = spn.parse(WORKERS.format(**defaults | options))
    fast, slow = pair(model.net, 1, collect_rewards([m.body for m in model.measures], model))
    same(observe_run(fast, 7, math.inf), observe_run(slow, 7, math.inf))
    assert fast.firings > 140


@pytest.mark.parametrize(("nic", "groups"), [(100, 1), (99, 3)])
def test_links_that_never_limit_do_not_split_groups(nic: int, groups: int) -> None:
    model = spn.parse(WORKERS.format(n=3, nic=nic, work="", push="", enter=""))
    assert len(compile_net(model.net).groups) == groups


@pytest.mark.parametrize("transition", ["timed t : p -> p ~ det(1 s)", "immediate t : p -> p"])
def test_an_endless_run_returns_to_python(transition: str) -> None:
    net = spn.parse(f"place p = 1000000000000\n{transition}").net
    with pytest.raises(budget.TimeLimitError), budget.limit(0.05):
        CompiledTrajectory(compile_net(net), np.random.default_rng(1)).run(2**62, math.inf)


@pytest.mark.skipif(
    sys.platform != "linux" or "ASAN_OPTIONS" in os.environ, reason="needs RLIMIT_AS"
)
def test_failed_allocation_is_explained() -> None:
    script = """
import resource, numpy, spn
from spn.core.compiled import compile_net
from spn.simulation.engines import compiled
net = spn.parse("place p = 1000000 timed t : p -> p ~ det(1 s) servers inf").net
run = compiled.CompiledTrajectory(compile_net(net), numpy.random.default_rng(1))
limit = int(open("/proc/self/statm").read().split()[0]) * resource.getpagesize() + 2**25
resource.setrlimit(resource.RLIMIT_AS, (limit, limit))
run.run(1, 1.0)
"""
    run = subprocess.run(
        [sys.executable, "-c", script], capture_output=True, text=True, check=False
    )
    assert "error[E0707]: the state of the simulation" in run.stderr


def test_many_short_replications() -> None:
    """Two exponential stages end by time 1 with probability 1 - 2/e. False alarm: 1e-6."""
    model = spn.parse("""units none place a = 1, b, c  measure p = P(#c == 1) at 1
        timed t : a -> b ~ exp(rate = 1)  timed u : b -> c ~ exp(rate = 1)""")
    result = spn.simulate(model, seed=1, replications=100_000, confidence=1 - 1e-6)
    assert result.details["replications"] == 100_000
    assert abs(result["p"] - (1 - 2 / math.e)) < result.measures["p"].half_width < 0.02
