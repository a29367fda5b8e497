"""The direct method at length: hundreds of random nets against the reference, and a hundred
million firings against a closed form.
"""

import math

import numpy as np
import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from spn.core.compiled import compile_net
from spn.core.expr.nodes import tokens
from spn.core.measure import FiringRate, TimeAverage
from spn.core.net.model import Net
from spn.simulation.engines.compiled import CompiledTrajectory
from spn.simulation.engines.direct import clock_rates
from tests.simulation.engines.test_direct import (
    exponential_approximation,
    observe_run,
    pair,
    queue,
    same,
)
from tests.simulation.nets import random_nets

BATCHES = 100
FIRINGS = 1_000_000  # a batch


@pytest.mark.usefixtures("short_loops")
@settings(max_examples=500)
@given(
    random_nets().map(exponential_approximation),
    st.integers(0, 2**32),
    st.sampled_from([math.inf, 3.0, 10.0]),
)
def test_many_random_nets(net: Net, seed: int, horizon: float) -> None:
    slow, fast = pair(net, seed)
    same(observe_run(fast, horizon), observe_run(slow, horizon))


def test_a_hundred_million_firings() -> None:
    """M/M/1/10 at load 0.9: mean number and throughput within 4 standard errors (about 1e-3 of the
    mean) over 10^8 firings, and as many arrivals as services but for the tokens that are there.
    False alarms: 1.3e-4.
    """
    r = 0.9
    full = (1 - r) * r**10 / (1 - r**11)
    expected = np.array([r / (1 - r) - 11 * r**11 / (1 - r**11), r * (1 - full)])
    rewards = (TimeAverage(tokens("q")), FiringRate("serve"), FiringRate("arrive"))
    compiled = compile_net(queue(r, 10), rewards)
    engine = CompiledTrajectory(compiled, np.random.default_rng(11), clock_rates(compiled))
    rows = []
    before = np.zeros(4)
    for _ in range(BATCHES):
        engine.run(FIRINGS, math.inf)
        now = np.array([engine.time, *engine.totals()])
        rows.append((now - before)[1:3] / (now - before)[0])
        before = now
    error = np.std(rows, axis=0, ddof=1) / math.sqrt(BATCHES)
    assert (abs(np.mean(rows, axis=0) - expected) < 4 * error).all()
    served, arrived = engine.totals()[1:]
    assert arrived - served == engine.marking[0] and arrived + served == BATCHES * FIRINGS
