"""The state space against an independent oracle over the rationals and the reference semantics."""

from dataclasses import replace
from unittest.mock import patch

import numpy as np
import pytest
from hypothesis import assume, given
from hypothesis import strategies as st

from spn.core.errors import SemanticsError
from spn.core.expr.nodes import ONE, as_node, conditional, equal, tokens
from spn.core.measure import FiringRate, LinkRate, RunningClocks, TimeAverage
from spn.core.net import semantics
from spn.core.net.builder import NetBuilder
from spn.core.net.model import Net, Timed, initial_marking
from spn.statespace import StateSpace
from spn.statespace.explore import explore as explore_default
from spn.statespace.graph import distribution_rates, explore_graph
from spn.statespace.space import Limits
from tests.oracles import gspn
from tests.simulation.nets import exp, random_nets

PLACES = ("a", "b", "c")


def explore(*arguments, eliminate: bool = False, **options) -> StateSpace:
    """Explore through the full graph, or with vanishing markings eliminated on the fly."""
    with patch.dict(explore_default.__globals__, MAX_GRAPH_STATES=0 if eliminate else 10**9):
        return explore_default(*arguments, **options)


def check_graph(net: Net) -> None:
    """Compare the graph, or the error, with a search on the reference semantics."""
    r, rates, arcs = semantics.rules(net), distribution_rates(net), []
    markings, index = [initial_marking(net)], {initial_marking(net): 0}
    try:
        for m in markings:
            firings = semantics.enabled_immediates(r, m) or [
                (t, rates[t] * speed * semantics.running_clocks(r, t, m))
                for t, speed in semantics.clock_rates(r, m).items()
                if speed > 0
            ]
            for t, weight in firings:
                after = semantics.fire(r, t, m)
                if index.setdefault(after, len(index)) == len(markings):
                    markings.append(after)
                arcs.append((index[m], t, index[after], float(weight)))
    except SemanticsError as error:
        with pytest.raises(SemanticsError) as caught:
            explore_graph(net, Limits())
        assert str(caught.value) == str(error)
        return
    graph = explore_graph(net, Limits())
    assert list(map(tuple, graph.markings.tolist())) == markings
    columns = np.column_stack([graph.source, graph.transition, graph.target, graph.weight])
    np.testing.assert_allclose(columns, np.reshape(arcs, (-1, 4)), rtol=1e-13)


@st.composite
def nets(draw: st.DrawFn, varying: bool = False) -> Net:
    """Bounded nets of three places with every kind of arc, guards, priorities, and rates and
    weights that depend on the marking; with ``varying`` multiplicities too.
    """
    b = NetBuilder()
    for place in PLACES:
        b.place(place, draw(st.integers(0, 2)), capacity=2)
    place, count = st.sampled_from(PLACES), st.sampled_from([1, 1, 1, 2])
    many = (
        st.sampled_from(
            [1, 1, 1, 2, tokens("a"), 2 - tokens("b"), conditional(tokens("c") > 0, 1, 2)]
        )
        if varying
        else count
    )
    some = st.dictionaries(place, many, max_size=2)
    quantity = st.sampled_from(
        [1, 2, 5, 1 + tokens("a"), tokens("b") * 3, conditional(tokens("c") > 1, 1, 2)]
    )
    for i in range(draw(st.integers(2, 5))):
        common = {
            "inputs": {draw(place): draw(count), **draw(st.dictionaries(place, many, max_size=1))},
            "outputs": draw(some),
            "tests": draw(st.sampled_from([(), (), ("a",), ("b",)])),
            "inhibitors": draw(st.sampled_from([(), (), {"c": 2}, {"a": 1}])),
            "flushes": draw(st.sampled_from([(), (), (), ("b",)])),
            "when": draw(
                st.sampled_from([None, None, tokens("a") < 2, equal(tokens("b"), tokens("c"))])
            ),
        }
        if draw(st.booleans()) and i:
            b.immediate(
                f"t{i}", **common, weight=draw(quantity), priority=draw(st.sampled_from([1, 1, 2]))
            )
        else:
            b.timed(
                f"t{i}", **common, rate=draw(quantity), servers=draw(st.sampled_from([1, 2, "inf"]))
            )
    return b.build()


def matrix(space: StateSpace) -> np.ndarray:
    dense = np.zeros((space.n, space.n))
    dense[space.rates.sources(), space.rates.columns] = space.rates.values
    return dense


@given(nets(varying=True), st.sampled_from([False, True]))
def test_random_nets_agree_with_the_oracle(net: Net, eliminate: bool) -> None:
    """Through the graph, and by the kernel that passes over vanishing markings."""
    rewards = [FiringRate(t.name) for t in net.transitions]
    try:
        expected = gspn.chain(net)
    except gspn.Trap, SemanticsError:
        with pytest.raises(SemanticsError):
            explore(net, eliminate=eliminate)
        return
    space = explore(net, rewards, eliminate=eliminate)
    markings = [tuple(m) for m in space.markings.tolist()]
    assert sorted(markings) == sorted(expected.rates)
    index = {m: k for k, m in enumerate(markings)}
    rates, initial = np.zeros((space.n, space.n)), np.zeros(space.n)
    for m, row in expected.rates.items():
        for to, rate in row.items():
            rates[index[m], index[to]] = float(rate)
    for m, p in expected.initial.items():
        initial[index[m]] = float(p)
    np.testing.assert_allclose(matrix(space), rates, rtol=1e-12)
    np.testing.assert_allclose(space.initial, initial, rtol=1e-12)
    for t, reward in enumerate(rewards):
        np.testing.assert_allclose(
            space.rewards[reward],
            [float(expected.firings[m].get(t, 0)) for m in markings],
            rtol=1e-12,
            atol=1e-15,
        )


@given(nets(varying=True))
def test_graph_matches_the_reference_semantics(net: Net) -> None:
    check_graph(net)


@given(random_nets())
def test_graph_with_links(net: Net) -> None:
    places = tuple(replace(p, initial=min(p.initial, 3), capacity=3) for p in net.places)
    transitions = tuple(
        replace(t, distribution=exp(2.0), scale=ONE) if isinstance(t, Timed) else t
        for t in net.transitions
    )
    check_graph(replace(net, places=places, transitions=transitions))


@given(nets(varying=True))
def test_lazy_and_eager_rewards_agree(net: Net) -> None:
    """Of every kind, with values read in the marking before a firing, vanishing ones included; and
    the absorbing markings.
    """
    value = conditional(tokens("a") > 0, tokens("b") + 3, 1 / (1 + tokens("c")))
    rewards = [TimeAverage(tokens("a")), TimeAverage(value), TimeAverage(as_node(2))]
    rewards += [f for t in net.transitions for f in (FiringRate(t.name), FiringRate(t.name, value))]
    rewards += [RunningClocks(t.name) for t in net.transitions if isinstance(t, Timed)]
    try:
        expected = explore(net, rewards)
    except SemanticsError:
        assume(False)
    space = explore(net, rewards, eliminate=True)
    assert set(space.rewards) == set(expected.rewards) and space.arcs == expected.arcs
    place = {tuple(m): i for i, m in enumerate(space.markings.tolist())}
    order = [place[tuple(m)] for m in expected.markings.tolist()]
    for p in rewards:
        np.testing.assert_allclose(
            space.rewards[p][order], expected.rewards[p], rtol=1e-13, err_msg=str(p)
        )
    for kind in ("dead", "stuck"):
        assert {tuple(space.markings[i]) for i in getattr(space, kind)} == {
            tuple(expected.markings[i]) for i in getattr(expected, kind)
        }


def test_kernel_grows_its_buffers() -> None:
    """A closed tandem of 4 stations and 40 jobs: C(43, 3) = 12,341 markings, far more than the
    kernel is given room for at first.
    """
    b = NetBuilder()
    for i in range(4):
        b.place(f"p{i}", 40 * (i == 0))
    for i in range(4):
        b.timed(f"t{i}", f"p{i}", f"p{(i + 1) % 4}", rate=1 + i, servers=i + 1)
    check_graph(b.build())


@given(nets(varying=True))
def test_the_graph_is_breadth_first(net: Net) -> None:
    try:
        g = explore_graph(net, Limits())
    except SemanticsError:
        assume(False)
    r = semantics.rules(net)
    assert (np.diff(g.parent) >= 0).all()
    for s in range(1, len(g.parent)):
        before, after = (tuple(g.markings[k].tolist()) for k in (g.parent[s], s))
        assert semantics.fire(r, int(g.via[s]), before) == after


def test_links_and_clocks_in_every_state() -> None:
    b = NetBuilder()
    b.link("nic", 100)
    b.place("think", 3)
    b.place("out")
    b.timed("ask", "think", "out", rate=1, servers=2)
    b.timed("send", "out", "think", rate=0.1, over="nic", cap=40)
    rewards = [
        RunningClocks("ask"),
        RunningClocks("send"),
        LinkRate("nic"),
        FiringRate("send"),
        TimeAverage(tokens("out") ** 2),
    ]
    for eliminate in (False, True):
        space = explore(b.build(), rewards, eliminate=eliminate)
        assert space.markings.tolist() == [[3, 0], [2, 1], [1, 2], [0, 3]]
        got = [space.rewards[p].tolist() for p in rewards]
        assert got == [
            [2, 2, 1, 0],
            [0, 1, 2, 3],
            [0, 40, 80, 100],
            [0, 4, 8, pytest.approx(10)],
            [0, 1, 4, 9],
        ]


def test_a_value_at_a_firing_is_read_in_the_vanishing_marking() -> None:
    b = NetBuilder()
    for place, k in (("p", 1), ("v", 0)):
        b.place(place, k)
    b.timed("go", "p", {"v": 3}, rate=2)
    b.immediate("drop", {"v": 1}, (), when=tokens("v") > 1)
    b.immediate("end", {"v": 1}, "p", when=equal(tokens("v"), 1))
    value = FiringRate("drop", tokens("v"))
    assert explore(b.build(), [value]).rewards[value].tolist() == [pytest.approx(2 * (3 + 2))]


def test_a_vanishing_loop_left_once_in_1e18_turns_is_exact() -> None:
    """Sequential choice between two exits, each of weight w against 1 for going round: the exits
    share by their own odds.
    """
    b = NetBuilder()
    for place, k in (("p", 1), ("x", 0), ("y", 0), ("l", 0), ("r", 0)):
        b.place(place, k)
    b.timed("go", "p", "x", rate=1)
    b.immediate("xy", "x", "y", weight=10**18)
    b.immediate("yx", "y", "x", weight=10**18)
    b.immediate("left", "x", "l", weight=1)
    b.immediate("right", "y", "r", weight=3)
    b.timed("lp", "l", "p", rate=1)
    b.timed("rp", "r", "p", rate=1)
    space = explore(b.build(), [FiringRate("left"), FiringRate("right"), FiringRate("xy")])
    start = space.markings.tolist().index([1, 0, 0, 0, 0])
    assert space.rewards[FiringRate("left")][start] == pytest.approx(1 / 4, rel=1e-14)
    assert space.rewards[FiringRate("right")][start] == pytest.approx(3 / 4, rel=1e-14)
    assert space.rewards[FiringRate("xy")][start] == pytest.approx(1e18 / 4, rel=1e-13)


def test_a_net_without_places_has_one_marking() -> None:
    b = NetBuilder()
    b.timed("tick", rate=3)
    space = explore(b.build(), [FiringRate("tick")])
    assert (space.n, space.rewards[FiringRate("tick")].tolist(), len(space.dead)) == (1, [3.0], 0)


def test_dead_and_stuck_markings_are_distinguished() -> None:
    b = NetBuilder()
    for place, k in (("s", 1), ("d", 0), ("f", 0)):
        b.place(place, k)
    b.timed("die", "s", "d", rate=1)
    b.timed("freeze", "s", "f", rate=1)
    b.timed("frozen", "f", "s", rate=tokens("d"))
    space = explore(b.build())
    assert [space.markings[i].tolist() for i in space.dead] == [[0, 1, 0]]
    assert [space.markings[i].tolist() for i in space.stuck] == [[0, 0, 1]]


@pytest.mark.parametrize("eliminate", [False, True])
def test_a_vanishing_loop_that_can_be_left(eliminate: bool) -> None:
    """From p3 the token goes round p3, p5, p6, p4 and is back, or at p4 leaves for p2, with odds of
    one to one.
    """
    b = NetBuilder()
    for place in ("p1", "p2", "p3", "p4", "p5", "p6"):
        b.place(place, int(place == "p1"))
    b.timed("in", "p1", "p3", rate=2)
    for t, before, after in (
        ("a", "p3", "p5"),
        ("b", "p5", "p6"),
        ("c", "p6", "p4"),
        ("back", "p4", "p3"),
        ("out", "p4", "p2"),
    ):
        b.immediate(t, before, after)
    b.timed("on", "p2", "p1", rate=7.1)
    space = explore(b.build(), [FiringRate("on"), FiringRate("back")], eliminate=eliminate)
    assert space.n == 2
    rate = 1 / (1 / 2 + 1 / 7.1)
    assert rate == pytest.approx(1.5604395604, rel=1e-10)
    pi = np.array([rate / 2, rate / 7.1])
    assert pi @ space.rewards[FiringRate("on")] == pytest.approx(rate, rel=1e-14)
    # once on average: one to one
    assert pi @ space.rewards[FiringRate("back")] == pytest.approx(rate, rel=1e-14)


@pytest.mark.parametrize("sent", [5, 1500])
def test_many_vanishing_markings_after_one_firing(sent: int) -> None:
    """More of them than the kernel keeps at a time are left to the graph: the last four tokens go
    left or are lost, by their own choice.
    """
    b = NetBuilder()
    for place, k in (("ready", 1), ("sent", 0), ("left", 0)):
        b.place(place, k)
    b.timed("send", "ready", {"sent": sent}, rate=1)
    b.immediate("l", "sent", "left", weight=3)
    b.immediate("r", "sent", (), weight=1, when=tokens("sent") < 5)
    space = explore(b.build(), [FiringRate("l"), FiringRate("r")], eliminate=True)
    place = {tuple(m): i for i, m in enumerate(space.markings.tolist())}
    start = place[1, 0, 0]
    for lost, probability in enumerate([81 / 256, 108 / 256, 54 / 256, 12 / 256, 1 / 256]):
        assert matrix(space)[start, place[0, 0, sent - lost]] == pytest.approx(
            probability, rel=1e-13
        )
    assert space.rewards[FiringRate("l")][start] == pytest.approx(sent - 1, rel=1e-13)
    assert space.rewards[FiringRate("r")][start] == pytest.approx(1, rel=1e-13)


@pytest.mark.slow
def test_long_rows_are_sorted_and_merged() -> None:
    """One token that jumps among 90 places, to some of them by two transitions: rows far longer
    than those kept in order as they grow.
    """
    b = NetBuilder()
    rng = np.random.default_rng(5)
    rates = np.zeros((90, 90))
    for i in range(90):
        b.place(f"p{i}", int(i == 0))
    for k, (i, j) in enumerate(rng.integers(0, 90, size=(9000, 2)).tolist()):
        b.timed(f"t{k}", f"p{i}", f"p{j}", rate=k % 7 + 1)
        rates[i, j] += (k % 7 + 1) * (i != j)
    space = explore(b.build(), eliminate=True)
    order = np.argmax(space.markings[:], axis=1)
    np.testing.assert_allclose(matrix(space), rates[np.ix_(order, order)], rtol=1e-13)
    for i in range(90):
        columns = space.rates.columns[space.rates.indptr[i] : space.rates.indptr[i + 1]]
        assert (np.diff(columns) > 0).all() and len(columns) > 40
