"""Long checks of the event queue on random nets with shared places and on a shared link."""

import math
from fractions import Fraction

import numpy as np
from hypothesis import given, settings
from hypothesis import strategies as st

from spn.core.compiled import compile_net
from spn.core.distributions.families import Deterministic
from spn.core.measure import FiringRate
from spn.core.net.model import INFINITE, Link, Net, Place, Timed, Transfer
from spn.simulation.engines.compiled import CompiledTrajectory
from tests.simulation.engines.test_agreement import compare
from tests.simulation.engines.test_events import MEASURED, contended_nets
from tests.simulation.nets import exp, gives, takes

BATCHES = 50
FIRINGS = 2_000_000  # a batch


@settings(max_examples=150)
@given(contended_nets(), st.integers(0, 2**32), st.sampled_from([math.inf, 5.0]))
def test_many_contended_nets(net: Net, seed: int, horizon: float) -> None:
    compare(net, seed, horizon, MEASURED)


def test_a_link_over_a_hundred_million_firings() -> None:
    """4 jobs that think for a mean of 1 s and send a fixed size that takes 0.5 s alone on one link:
    38/21 jobs/s by insensitivity, within 4 standard errors (about 1e-4 of it) in the whole run and
    in its last half, so that nothing drifts. False alarms: 1.3e-4.
    """
    jobs = (Place(name="thinking", initial=4), Place(name="sending"))
    think = Timed(
        name="think",
        distribution=exp(1.0),
        arcs=(takes("thinking"), gives("sending")),
        servers=INFINITE,
    )
    distribution, link = Deterministic(value=Fraction(1, 2)), Transfer(links=("up",))
    send = Timed(
        name="send",
        distribution=distribution,
        arcs=(takes("sending"), gives("thinking")),
        servers=INFINITE,
        transfer=link,
    )
    net = Net(places=jobs, transitions=(think, send), links=(Link(name="up", capacity=1),))
    rewards = (FiringRate("send"),)
    engine = CompiledTrajectory(compile_net(net, rewards), np.random.default_rng(12))
    rates = []
    before = np.zeros(2)
    for _ in range(BATCHES):
        engine.run(FIRINGS, math.inf)
        now = np.array([engine.time, engine.totals()[0]])
        rates.append((now - before)[1] / (now - before)[0])
        before = now
    for part in (rates, rates[BATCHES // 2 :]):
        assert abs(np.mean(part) - 38 / 21) < 4 * np.std(part, ddof=1) / math.sqrt(len(part))
