"""The direct method: kernel and reference draw for draw, and both against the general engine and
closed forms.
"""

import math
from dataclasses import replace
from fractions import Fraction

import numpy as np
import pytest
from hypothesis import given
from hypothesis import strategies as st

from spn.core.compiled import compile_net
from spn.core.errors import SpnError
from spn.core.expr.nodes import Number, conditional, equal, tokens
from spn.core.measure import FiringRate, RunningClocks, TimeAverage
from spn.core.net.model import INFINITE, Immediate, Memory, Net, Place, Timed
from spn.simulation.engines.compiled import CompiledTrajectory
from spn.simulation.engines.direct import clock_rates, obstacle
from spn.simulation.engines.protocol import StopReason
from tests.oracles.direct_method import DirectTrajectory
from tests.simulation.nets import det, exp, gives, random_nets, rewards_of, takes

FIRINGS = 150
CHUNK = 7  # a run is stopped and resumed, which must not matter
ERRORS = 4  # standard errors; with the seeds fixed, a false alarm has probability 6e-5 a comparison


def exponential_approximation(net: Net) -> Net:
    """The same net with exponential distributions, and without what the direct method does not
    take.
    """

    def to_exponential(k: int, t: Timed) -> Timed:
        memory = Memory.RESTART if t.memory is Memory.REPEAT else t.memory
        return replace(
            t,
            distribution=exp([0.5, 1.0, 3.0][k % 3]),
            scale=Number(Fraction(1 + k % 2)),
            transfer=None,
            memory=memory,
        )

    transitions = tuple(
        to_exponential(k, t) if isinstance(t, Timed) else t for k, t in enumerate(net.transitions)
    )
    return replace(net, transitions=transitions)


def pair(net: Net, seed: int) -> tuple[DirectTrajectory, CompiledTrajectory]:
    rewards = rewards_of(net)
    compiled = compile_net(net, rewards)
    slow = DirectTrajectory(compiled, rewards, np.random.default_rng(seed))
    return slow, CompiledTrajectory(compiled, np.random.default_rng(seed), clock_rates(compiled))


def observe_run(engine: DirectTrajectory | CompiledTrajectory, horizon: float) -> list[object]:
    """Everything observable along a run: markings and times, totals, and the state of the
    generator; or the error.
    """
    reported: list[object] = []
    try:
        for _ in range(FIRINGS // CHUNK):
            ending = engine.run(CHUNK, horizon)
            reported.append((ending, engine.firings, engine.marking, engine.time))
            if ending is not StopReason.FIRINGS:
                horizon = 2 * horizon
        reported += [engine.totals().tolist(), engine.rates().tolist(), engine.words, engine.drew]
    except SpnError as error:
        reported.append([d.code for d in error.diagnostics])
    return reported


def same(fast: list[object], slow: list[object]) -> None:
    assert len(fast) == len(slow)
    for a, b in zip(fast, slow, strict=True):
        if isinstance(a, tuple) and isinstance(b, tuple) and isinstance(a[0], StopReason):
            assert a[:3] == b[:3]
            assert a[3] == pytest.approx(b[3], rel=1e-9)
        elif isinstance(a, list) and a and isinstance(a[0], float):
            assert a == pytest.approx(b, rel=1e-9, abs=1e-9)
        else:
            assert a == b


@pytest.mark.usefixtures("short_loops")
@given(
    random_nets().map(exponential_approximation),
    st.integers(0, 2**32),
    st.sampled_from([math.inf, 3.0, 10.0]),
)
def test_kernel_and_reference_agree_on_random_nets(net: Net, seed: int, horizon: float) -> None:
    assert obstacle(net) == ""
    slow, fast = pair(net, seed)
    same(observe_run(fast, horizon), observe_run(slow, horizon))


@pytest.mark.slow
@given(random_nets().map(exponential_approximation), st.integers(0, 2**32))
def test_direct_method_and_clocks_have_equal_statistics(net: Net, seed: int) -> None:
    """Averages over [0, 20] by either method, 200 replications each, differ by less than 4 standard
    errors.
    """
    rewards = rewards_of(net)
    compiled = compile_net(net, rewards)

    def averages(direct: bool) -> np.ndarray:
        rows = []
        for k in range(200):
            rng = np.random.default_rng(np.random.SeedSequence(seed, spawn_key=(k, int(direct))))
            engine = (
                CompiledTrajectory(compiled, rng, clock_rates(compiled))
                if direct
                else CompiledTrajectory(compiled, rng)
            )
            engine.run(2**62, 20.0)
            rows.append(engine.totals() / 20)
        return np.array(rows)

    try:
        direct, clocks = averages(True), averages(False)
    except SpnError:
        return  # a net that is undefined in some marking; the comparison above covers it
    error = np.sqrt((direct.var(axis=0) + clocks.var(axis=0)) / 200)
    assert (abs(direct.mean(axis=0) - clocks.mean(axis=0)) <= ERRORS * error + 1e-9).all()


def queue(rho: float, room: int) -> Net:
    return Net(
        places=(Place(name="q", capacity=room),),
        transitions=(
            Timed(name="arrive", distribution=exp(rho), arcs=(gives("q"),)),
            Timed(name="serve", distribution=exp(1.0), arcs=(takes("q"),)),
        ),
    )


def compiled_run(
    net: Net, rewards: tuple[TimeAverage | FiringRate | RunningClocks, ...], firings: int
) -> np.ndarray:
    compiled = compile_net(net, rewards)
    engine = CompiledTrajectory(compiled, np.random.default_rng(3), clock_rates(compiled))
    engine.run(firings, math.inf)
    return engine.totals() / engine.time


def test_queue_against_its_closed_form() -> None:
    """M/M/1/10 at load 0.9: P(full) = (1-r) r^10 / (1-r^11), mean number r/(1-r) - 11
    r^11/(1-r^11).

    The asymptotic variances of the chain, from its Poisson equation, give standard errors of 0.22 %
    for the mean and 0.67 % for P(full). That of the throughput is smaller than both. The tolerances
    are four of them, for a false-alarm probability of 1e-4 each.
    """
    r = 0.9
    full = (1 - r) * r**10 / (1 - r**11)
    mean = r / (1 - r) - 11 * r**11 / (1 - r**11)
    actual = compiled_run(
        queue(r, 10),
        (TimeAverage(tokens("q")), FiringRate("serve"), TimeAverage(equal(tokens("q"), 10))),
        5_000_000,
    )
    assert actual[:2] == pytest.approx([mean, r * (1 - full)], rel=4 * 0.0022)
    assert actual[2] == pytest.approx(full, rel=4 * 0.0067)


def test_many_servers_and_a_speed_that_becomes_zero() -> None:
    """A closed loop of 10^9 tokens with infinitely many servers each way, rates 1 and 3: three
    quarters wait on the slow side. A transition whose speed is 0 wherever it is enabled never
    fires.
    """
    net = Net(
        places=(Place(name="a", initial=10**9), Place(name="b")),
        transitions=(
            Timed(
                name="go", distribution=exp(1.0), arcs=(takes("a"), gives("b")), servers=INFINITE
            ),
            Timed(
                name="back", distribution=exp(3.0), arcs=(takes("b"), gives("a")), servers=INFINITE
            ),
            Timed(
                name="never",
                distribution=exp(5.0),
                arcs=(takes("a"),),
                speed=conditional(tokens("a") > 0, 0, 1),
            ),
        ),
    )
    actual = compiled_run(net, (RunningClocks("go"), FiringRate("never")), 1000)
    assert actual[0] == pytest.approx(1e9, rel=1e-5) and actual[1] == 0


@pytest.mark.parametrize("change", ["distribution", "repeat", "scale", "none"])
def test_unsupported_features_are_reported(change: str) -> None:
    t = Timed(name="t", distribution=exp(1.0), arcs=(takes("a"),))
    changed = {
        "distribution": replace(t, distribution=det(1)),
        "repeat": replace(t, memory=Memory.REPEAT),
        "scale": replace(t, scale=tokens("a") + 1),
        "none": Immediate(name="t", arcs=(takes("a"),)),
    }
    net = Net(places=(Place(name="a", initial=1),), transitions=(changed[change],))
    assert obstacle(net)
    assert not obstacle(replace(net, transitions=(t,)))


def test_rates_of_very_different_size_keep_their_sum() -> None:
    """Once a transition 10^20 times as fast has stopped, what is left of the sum is the slow one's
    rate to the last digit.
    """
    net = Net(
        places=(Place(name="fast", initial=1000), Place(name="slow", initial=1)),
        transitions=(
            Timed(name="quick", distribution=exp(1e10), arcs=(takes("fast"),)),
            Timed(name="rare", distribution=exp(1e-10), arcs=(takes("slow"),)),
        ),
    )
    slow, fast = pair_of(net)
    for engine in (slow, fast):
        assert engine.run(1000, 1.0) is StopReason.FIRINGS
        assert (
            engine.run(1, math.inf) is StopReason.FIRINGS
            and engine.run(1, math.inf) is StopReason.STILL
        )
    assert fast.time == pytest.approx(slow.time, rel=1e-9) and slow.time > 1e8


def pair_of(net: Net) -> tuple[DirectTrajectory, CompiledTrajectory]:
    compiled = compile_net(net, ())
    slow = DirectTrajectory(compiled, (), np.random.default_rng(1))
    return slow, CompiledTrajectory(compiled, np.random.default_rng(1), clock_rates(compiled))


def test_sums_do_not_drift() -> None:
    """After a million firings with rates over twelve decades, the rates match the marking."""
    places = tuple(Place(name=p, initial=k) for p, k in zip("abcde", (7, 0, 3, 0, 5), strict=True))
    transitions = tuple(
        Timed(
            name=f"t{i}",
            distribution=exp(0.1 * 300.0**i),
            arcs=(takes(p), gives(q)),
            servers=INFINITE if i % 2 else 2,
        )
        for i, (p, q) in enumerate(zip("abcde", "bcdea", strict=True))
    )
    slow, fast = pair_of(Net(places=places, transitions=transitions))
    fast.run(1_000_000, math.inf)
    slow.marking = fast.marking
    slow.time, slow.random.words = fast.time, fast.words
    for engine in (slow, fast):
        engine.run(1000, math.inf)
    assert (fast.marking, fast.time) == (slow.marking, pytest.approx(slow.time, rel=1e-12))


def expect_error(engine: DirectTrajectory | CompiledTrajectory) -> list[str]:
    with pytest.raises(SpnError) as caught:
        engine.run(1000, math.inf)
    return [d.code for d in caught.value.diagnostics]


def test_a_sum_of_rates_beyond_double_precision_is_an_error() -> None:
    t = Timed(name="t", distribution=exp(1e308), arcs=(takes("a"), gives("a")), servers=INFINITE)
    for engine in pair_of(Net(places=(Place(name="a", initial=100),), transitions=(t,))):
        assert expect_error(engine) == ["E0703"]


@pytest.mark.usefixtures("short_loops")
@pytest.mark.parametrize("at_once", [True, False])
def test_a_loop_of_immediates_is_an_error(at_once: bool) -> None:
    """Met in the initial marking, or after a firing."""
    net = Net(
        places=(Place(name="a", initial=1), Place(name="b", initial=int(at_once)), Place(name="c")),
        transitions=(
            Timed(name="t", distribution=exp(1.0), arcs=(takes("a"), gives("b"))),
            Immediate(name="there", arcs=(takes("b"), gives("c"))),
            Immediate(name="back", arcs=(takes("c"), gives("b"))),
        ),
    )
    for engine in pair_of(net):
        assert expect_error(engine) == ["E0701"]


def test_a_long_chain_of_immediates_reads_every_rate_again() -> None:
    """One firing lets 40 tokens through."""
    net = Net(
        places=(Place(name="a", initial=2), Place(name="b"), Place(name="c")),
        transitions=(
            Timed(name="t", distribution=exp(1.0), arcs=(takes("a"), gives("b", 40))),
            Immediate(name="pass", arcs=(takes("b"), gives("c"))),
            Timed(name="u", distribution=exp(0.01), arcs=(takes("c"),), servers=INFINITE),
        ),
    )
    slow, fast = pair(net_with_places(net), 2)
    same(observe_run(fast, math.inf), observe_run(slow, math.inf))


def net_with_places(net: Net) -> Net:
    """With the places that :func:`rewards_of` measures."""
    names = {p.name for p in net.places}
    return replace(net, places=net.places + tuple(Place(name=p) for p in "abcd" if p not in names))


def test_listener_sees_every_firing() -> None:
    slow, fast = pair_of(queue(0.9, 10))
    heard: list[tuple[int, tuple[int, ...], float]] = []
    slow.on_firing = lambda t, marking, time: heard.append((t, marking, time))
    slow.run(50, math.inf)
    for t, marking, time in heard:
        before = fast.marking
        fast.run(1, math.inf)
        assert (fast.marking, fast.time) == (marking, pytest.approx(time, rel=1e-12))
        assert marking[0] - before[0] == (1, -1)[t]
    assert len(heard) == 50


def test_nothing_is_drawn_in_a_dead_net() -> None:
    net = Net(
        places=(Place(name="a"),),
        transitions=(Timed(name="t", distribution=exp(1.0), arcs=(takes("a"),)),),
    )
    for engine in pair_of(net):
        assert engine.run(10, 5.0) is StopReason.STILL
        assert engine.time == 5.0 and not engine.drew
