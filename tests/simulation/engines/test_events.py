"""The event queue on large nets: shared places, gates and per-transition random streams."""

import math
from dataclasses import replace

import numpy as np
import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from spn.core.compiled import compile_net
from spn.core.distributions.families import Lognormal
from spn.core.distributions.random import Random, seeded
from spn.core.expr.nodes import ONE, tokens
from spn.core.measure import FiringRate, RunningClocks, TimeAverage
from spn.core.net.model import Arc, Immediate, Net, Place, Timed, Transition
from spn.simulation.engines.compiled import CompiledTrajectory
from spn.simulation.engines.reference import Trajectory
from tests.simulation.engines.test_agreement import CHUNK, compare, observe_run, pair, same
from tests.simulation.nets import (
    checks,
    det,
    distributions,
    exp,
    gives,
    inhibits,
    random_nets,
    takes,
)

WORKERS = 20  # enough for the kernel to treat their common places as shared

MEASURED = (
    TimeAverage(tokens("lock")),
    TimeAverage(tokens("b3") * 2),
    FiringRate("begin1"),
    FiringRate("end0", value=tokens("other")),
)

locks = st.sampled_from(["lock", "lock", "other", "both", "test", "inhibitor"])


def start_conditions(lock: str) -> tuple[Arc, ...]:
    """Start conditions: a token of a place that all share, or of two, or that they are in
    some state.
    """
    match lock:
        case "both":
            return takes("lock"), takes("other")
        case "test":
            return takes("lock"), checks("other")
        case "inhibitor":
            return (takes("lock"), inhibits("other", 2))
    return (takes(lock),)


def returns(expected: tuple[Arc, ...]) -> tuple[Arc, ...]:
    return tuple(gives(a.place) for a in expected if a.kind == "input")


@st.composite
def contended_nets(draw: st.DrawFn) -> Net:
    """Workers that wait for places which all of them share: by immediates of all sorts, or racing
    for them with clocks.
    """
    kinds = draw(st.lists(st.tuples(locks, st.booleans()), min_size=1, max_size=3))
    racing = draw(st.sampled_from([0, 0, 1, 2]))
    even = draw(st.booleans())
    places = [
        Place(name="lock", initial=draw(st.sampled_from([1, 2]))),
        Place(name="other", initial=draw(st.sampled_from([0, 1, 3]))),
    ]
    transitions: list[Transition] = []
    for w in range(WORKERS):
        lock, unlock = kinds[w % len(kinds)]
        expected = start_conditions(lock)
        places += [Place(name=f"{p}{w}", initial=int(p == "a")) for p in "abc"]
        transitions.append(
            Timed(
                name=f"think{w}",
                distribution=draw(distributions),
                arcs=(takes(f"a{w}"), gives(f"b{w}")),
            )
        )
        begins = (takes(f"b{w}"), *expected, gives(f"c{w}"))
        if racing and w % 3 < racing:
            transitions.append(
                Timed(name=f"begin{w}", distribution=draw(distributions), arcs=begins)
            )
        else:
            transitions.append(
                Immediate(
                    name=f"begin{w}",
                    arcs=begins,
                    weight=ONE if even or w % 4 else tokens("other") + 1,
                )
            )
        back = returns(expected) if unlock or lock != "other" else ()
        transitions.append(
            Timed(
                name=f"end{w}", distribution=exp(3.0), arcs=(takes(f"c{w}"), gives(f"a{w}"), *back)
            )
        )
    transitions.append(
        Timed(name="toggle", distribution=det("0.7"), arcs=(gives("other"), inhibits("other", 3)))
    )
    transitions.append(Timed(name="drain", distribution=exp(1.0), arcs=(takes("other"),)))
    return Net(places=tuple(places), transitions=tuple(transitions))


@pytest.mark.usefixtures("short_loops")
@settings(max_examples=12)
@given(contended_nets(), st.integers(0, 2**32))
def test_engines_agree_with_many_dependent_transitions(net: Net, seed: int) -> None:
    compare(net, seed, math.inf, MEASURED)


def lock_net(*kinds: str) -> Net:
    begins = [
        Immediate(
            name=f"begin{w}",
            arcs=(takes(f"b{w}"), *start_conditions(kinds[w % len(kinds)]), gives(f"c{w}")),
        )
        for w in range(len(kinds) * WORKERS)
    ]
    ends = [
        Timed(
            name=f"end{w}",
            distribution=exp(1.0),
            arcs=(
                takes(f"c{w}"),
                gives(f"b{w}"),
                *returns(start_conditions(kinds[w % len(kinds)])),
            ),
        )
        for w in range(len(begins))
    ]
    places = [Place(name="lock", initial=1), Place(name="other", initial=1)]
    places += [
        Place(name=f"{p}{w}", initial=int(p == "b")) for w in range(len(begins)) for p in "bc"
    ]
    return Net(places=tuple(places), transitions=(*begins, *ends))


@pytest.mark.parametrize("kinds", [("lock",), ("lock", "other"), ("both",), ("lock", "both")])
def test_engines_agree_on_gated_transitions(kinds: tuple[str, ...]) -> None:
    net = lock_net(*kinds)
    compare(net, 3, math.inf, (TimeAverage(tokens("lock")), FiringRate("begin0")))


def test_a_lock_taken_by_one_of_many_at_random() -> None:
    """Of 20 that wait each gets the lock equally often: chi-squared over 40,000 turns. False
    alarms: 1e-6.
    """
    from scipy import stats

    net = lock_net("lock")
    rewards = tuple(FiringRate(f"begin{w}") for w in range(WORKERS))
    engine = CompiledTrajectory(compile_net(net, rewards), np.random.default_rng(4))
    engine.run(80_000, math.inf)
    assert stats.chisquare(engine.totals()).pvalue > 1e-6


@pytest.mark.usefixtures("short_loops")
@settings(max_examples=10)
@given(random_nets(), st.integers(0, 2**32))
def test_streams_of_single_transitions(net: Net, seed: int) -> None:
    fast, slow = pair(net, seed)
    count = len(net.transitions)
    works, choices = (
        [seeded(np.random.SeedSequence(seed, spawn_key=(k, t))) for t in range(count)]
        for k in range(2)
    )
    rows = dict.fromkeys(fast.compiled.clockwork.joint, (1, 2, 3, 4))
    fast.kernel.set_streams([fast.words, *works, *choices, *rows.values()])
    slow.row_streams.update({name: Random(words) for name, words in rows.items()})
    slow.work_streams.update({t: Random(words) for t, words in enumerate(works)})
    slow.choice_streams.update({t: Random(words) for t, words in enumerate(choices)})
    same(observe_run(fast, CHUNK, math.inf), observe_run(slow, CHUNK, math.inf))


def test_per_transition_streams_are_independent() -> None:
    """The first transition's works are the same beside a second one of another distribution."""
    done = []
    for rate in (1.0, 50.0):
        distributions_of = {"t": exp(1.0), "u": exp(rate)}
        transitions = tuple(
            Timed(name=n, distribution=distribution, arcs=(takes(n), gives(n)))
            for n, distribution in distributions_of.items()
        )
        net = Net(
            places=(Place(name="t", initial=1), Place(name="u", initial=1)), transitions=transitions
        )
        rewards = (FiringRate("t"),)
        engine = CompiledTrajectory(compile_net(net, rewards), np.random.default_rng(1))
        engine.kernel.set_streams([(k, 2, 3, 4) for k in range(5)])
        engine.run(10**9, 50.0)
        done.append(engine.totals()[0])
    assert done[0] == done[1] > 0


def test_reference_accepts_numpy_generator() -> None:
    net = Net(
        places=(Place(name="p", initial=1),),
        transitions=(Timed(name="t", distribution=exp(1.0), arcs=(takes("p"), gives("p"))),),
    )
    compiled = compile_net(net, ())
    rng, same_rng, untouched = (np.random.default_rng(1) for _ in range(3))
    engine = Trajectory(compiled, (), rng, library=True)
    engine.run(3, math.inf)
    assert engine.time == pytest.approx(sum(same_rng.standard_exponential() for _ in range(3)))
    Trajectory(compiled, (), rng := untouched).run(3, math.inf)
    assert rng.bit_generator.state == np.random.default_rng(1).bit_generator.state


@pytest.mark.parametrize("load", [1, 7])
def test_billions_of_tokens(load: int) -> None:
    """Single servers on 10^9 tokens: the kernel follows the reference, and no token is lost."""
    start = 10**9
    places = (Place(name="a", initial=start), Place(name="b"))
    forth = Timed(
        name="forth",
        distribution=Lognormal(mu=0.0, sigma=0.5),
        arcs=(takes("a", load * 10**8), gives("b", load * 10**8)),
    )
    back = Timed(name="back", distribution=det("0.3"), arcs=(takes("b", 10**8), gives("a", 10**8)))
    net = Net(places=places, transitions=(forth, back))
    compare(net, 5, math.inf, (TimeAverage(tokens("a")), RunningClocks("back")))
    rewards = (TimeAverage(tokens("a") + tokens("b")),)
    engine = CompiledTrajectory(compile_net(net, rewards), np.random.default_rng(2))
    engine.run(5000, math.inf)
    assert engine.totals()[0] == pytest.approx(start * engine.time, rel=1e-12)


def test_run_does_not_mutate_the_compiled_net() -> None:
    """The compiled net is not changed by a run: a second trajectory of it does the same."""
    net = replace(lock_net("lock", "both"), links=())
    rewards = (FiringRate("begin0"),)
    compiled = compile_net(net, rewards)
    ends = []
    for _ in range(2):
        engine = CompiledTrajectory(compiled, np.random.default_rng(7))
        engine.run(5000, math.inf)
        ends.append((engine.time, engine.words, engine.marking))
    assert ends[0] == ends[1]
