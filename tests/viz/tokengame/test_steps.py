"""Played step by step, a net does what the reference trajectory does, and every step is one of the
semantics.
"""

import math
from itertools import pairwise

import pytest

from spn.core.compiled import compile_net
from spn.core.expr.nodes import Tokens
from spn.core.measure import TimeAverage
from spn.core.net import semantics
from spn.io.loading import load, parse
from spn.simulation.engines.reference import Trajectory
from spn.simulation.streams import generator
from spn.viz.tokengame.frames import View
from spn.viz.tokengame.games import Game
from spn.viz.tokengame.steps import Steps
from tests.viz.cluster import cluster

# immediates with weights, links with latency, the three memories, constant delays that meet,
# resets, many servers
MODELS = [
    "intro/async_ps.spn", "sgd/async_ps.spn", "sgd/backup_workers.spn", "sgd/gossip.spn", "basics/preempted_resume.spn",
    "basics/preempted_repeat.spn", "basics/preempted_restart.spn", "basics/ties.spn", "basics/initial_choice.spn", "basics/polling.spn",
]  # fmt: skip
FIRINGS = 100


@pytest.mark.parametrize("name", MODELS)
def test_steps_are_those_of_the_reference(name: str) -> None:
    net = load(name).net
    requested = tuple(TimeAverage(Tokens(p.name)) for p in net.places)
    compiled = compile_net(net, requested)
    reported: list[tuple[int, tuple[int, ...], float]] = []
    reference = Trajectory(compiled, requested, generator(7, 0))
    reference.on_firing = lambda t, marking, time: reported.append((t, marking, time))
    reference.run(FIRINGS, math.inf)
    steps = Steps(compiled, requested, generator(7, 0))
    # the immediates that resolve a vanishing initial marking are no firings of the reference
    while steps.reset is not None:
        assert steps.time == 0 and steps.step()
    for t, marking, time in reported:
        before = steps.marking
        assert t in steps.may_fire() and semantics.fire(steps.rules, t, before) == marking
        soonest = min((some[0][0] for _, some in steps.clocks().values()), default=0.0)
        entering = any(part == 1.0 for _, some in steps.clocks().values() for _, part in some)
        assert entering or steps.time + soonest == pytest.approx(time, rel=1e-9, abs=1e-9)
        assert steps.step()
        assert (steps.last, steps.marking, steps.time) == (t, marking, time)
    assert steps.firings == reference.firings
    assert steps.totals().tolist() == reference.totals().tolist()


@pytest.mark.parametrize("name", MODELS)
def test_token_moves_give_the_next_marking(name: str) -> None:
    game = Game(View(load(name)), seed=3)
    frames = [game.now(), *game.go_on(0, None, 25)]
    for before, after in pairwise(frames):
        marking = list(before["marking"])
        for p, n in after["taken"]:
            marking[p] -= n
        assert min(marking) >= 0
        for p, n in after["brought"]:
            marking[p] += n
        assert marking == after["marking"]
        assert after["fired"] in before["able"]


def test_any_transition_that_may_fire_can_be_chosen() -> None:
    game = Game(View(cluster()), seed=1)
    r = game.view.rules
    for k in range(400):  # the last of those that may fire, each time
        before, able = game.steps.marking, game.steps.may_fire()
        time = game.steps.time
        (frame,) = game.go_on(k, able[-1], 1)
        assert (frame["fired"], frame["chosen"]) == (able[-1], True)
        assert tuple(frame["marking"]) == semantics.fire(r, able[-1], before)
        assert game.steps.time == time


def test_game_resumes_from_any_step() -> None:
    game = Game(View(cluster()), seed=5)
    first = game.go_on(0, None, 157)
    (chosen,) = game.go_on(53, first[52]["able"][-1], 1)
    assert chosen["chosen"] and chosen != first[53]
    later = game.go_on(54, None, 10)
    assert game.go_on(57, None, 7) == later[3:]  # The choice is repeated too.
    assert game.go_on(53, None, 104) == first[53:]


def test_running_estimates() -> None:
    """Two seconds there and one second back, derived from the delays."""
    text = "place a = 1\nplace b\ntimed go : a -> b ~ det(2 s)\ntimed back : b -> a ~ det(1 s)\n"
    game = Game(
        View(
            parse(
                text + "measure there = P(#b > 0)\nmeasure rate = throughput(go)\nmeasure soon = "
                "E(time until #b > 0)\n"
            )
        ),
        seed=1,
    )
    frames = game.go_on(0, None, 4)
    assert [f["time"] for f in frames] == [2, 3, 5, 6]
    assert [f["tokens"] for f in frames][1] == [0.666667, 0.333333]
    # a first passage cannot be estimated from one trajectory
    assert frames[-1]["measures"] == [0.333333, 0.333333]
    assert frames[-1]["counts"] == [2, 2]
    assert frames[0]["clocks"] == [(1, 1, [(1.0, 1.0)])]


def test_absorption_is_reported() -> None:
    game = Game(View(parse("place a = 1\ntimed go : a -> ~ det(2 s)\n")), seed=1)
    (frame,) = game.go_on(0, None, 5)
    assert (frame["able"], frame["end"], frame["time"]) == ([], "final", 2)
    stuck = Game(
        View(
            parse(
                "units none\nplace a = 1\nplace b = 1\ntimed go : a -> a ~ exp(rate = #b)\n"
                "timed take : b -> ~ exp(rate = 1)\n"
            )
        ),
        seed=1,
    )
    (frame,) = stuck.go_on(0, 1, 5)
    assert (frame["able"], frame["end"], frame["clocks"]) == (
        [],
        "stuck",
        [(0, 1, [(None, frame["clocks"][0][2][0][1])])],
    )
