"""Simulation of joint distributions against closed forms, in both engines.

Statistical tests have fixed seeds and state their false-alarm probability.
"""

import math
from fractions import Fraction
from itertools import product

import numpy as np
import pytest

from spn.core.compiled import compile_net
from spn.core.distributions.joint import joint
from spn.core.distributions.random import Random
from spn.core.errors import AnalysisError
from spn.core.expr.nodes import tokens
from spn.core.measure import FiringRate, TimeAverage
from spn.core.model import Model
from spn.core.net.check import check
from spn.core.net.model import Net, Place, Timed
from spn.core.result import Estimate
from spn.io.loading import parse
from spn.lang.source.netfile import model_text
from spn.simulation import simulate
from spn.simulation.common_random_numbers import choice_words, synchronised_trajectory
from spn.simulation.engines.compiled import CompiledTrajectory
from spn.simulation.engines.reference import Trajectory
from spn.solvers import CTMCSolver, solve
from spn.structural.analysis import bounds
from tests.simulation.nets import gives, takes

ROWS = [(10, 20), (30, 70), (12, 25), (11, 30)]  # ms
FORWARD, BACKWARD = (tuple(Fraction(row[k], 1000) for row in ROWS) for k in (0, 1))
STEP = (
    f"dist step = joint(forward = [{', '.join(f'{a} ms' for a, _ in ROWS)}], backward = "
    f"[{', '.join(f'{b} ms' for _, b in ROWS)}])"
)
FAR = 4.9  # standard errors: one test in a million is a false alarm


def chain(n: int = 1) -> Net:
    """Workers that go forward and backward repeatedly, each with its own row."""
    places, transitions = [], []
    for i in range(n):
        distribution = joint(f"w{i}", {"forward": FORWARD, "backward": BACKWARD})
        places += [Place(name=f"a{i}", initial=1), Place(name=f"b{i}")]
        transitions += [
            Timed(
                name=f"f{i}",
                distribution=distribution["forward"],
                arcs=(takes(f"a{i}"), gives(f"b{i}")),
            ),
            Timed(
                name=f"b{i}",
                distribution=distribution["backward"],
                arcs=(takes(f"b{i}"), gives(f"a{i}")),
            ),
        ]
    return Net(places=tuple(places), transitions=tuple(transitions))


def firing_times(engine: Trajectory | CompiledTrajectory, firings: int) -> np.ndarray:
    collected = []
    for _ in range(firings):
        engine.run(1, math.inf)
        collected.append(engine.time)
    return np.array(collected)


def engines(net: Net, seed: int) -> tuple[CompiledTrajectory, Trajectory]:
    rewards = (FiringRate("f0"), TimeAverage(tokens("a0")))
    compiled = compile_net(net, rewards)
    return CompiledTrajectory(compiled, np.random.default_rng(seed)), Trajectory(
        compiled, rewards, np.random.default_rng(seed)
    )


def test_parts_of_a_step_are_those_of_one_recorded_step() -> None:
    fast, slow = engines(chain(), 1)
    times = firing_times(slow, 4000)
    assert firing_times(fast, 4000).tolist() == times.tolist()
    parts = np.diff(np.concatenate(([0.0], times))).reshape(-1, 2)
    actual = {(round(a * 1000), round(b * 1000)) for a, b in parts}
    assert actual == set(ROWS)
    # Rows are drawn uniformly: counts of 2000 draws, chi-squared with 3 degrees of freedom, beyond
    # 30.7 once in a million.
    counts = np.unique(np.round(parts[:, 0] * 1000), return_counts=True)[1]
    assert ((counts - 500) ** 2 / 500).sum() < 30.7


def test_variance_of_a_step_has_the_covariance_of_its_parts() -> None:
    fast, _ = engines(chain(), 2)
    steps = np.diff(np.concatenate(([0.0], firing_times(fast, 20_000)[1::2])))
    sums = np.array([float(a + b) for a, b in zip(FORWARD, BACKWARD, strict=True)])
    n, variance = len(steps), sums.var()
    assert abs(steps.mean() - sums.mean()) < FAR * math.sqrt(variance / n)
    fourth = ((sums - sums.mean()) ** 4).mean()
    assert abs(steps.var() - variance) < FAR * math.sqrt((fourth - variance**2) / n)
    apart = (
        np.array([float(v) for v in FORWARD]).var() + np.array([float(v) for v in BACKWARD]).var()
    )
    assert variance > 1.5 * apart  # which independent parts would miss


def inside(actual: Estimate, value: float) -> bool:
    """Whether an estimate's interval holds a value."""
    assert actual.half_width is not None
    return abs(actual.value - value) <= actual.half_width


BARRIER = """
component worker(arrived : place, step : dist) {
  place idle = 1, half
  timed forward  : idle -> half    ~ step.forward
  timed backward : half -> arrived ~ step.backward
}
place arrived
use worker w[i in 1..2](arrived, step)
immediate barrier : 2*arrived -> w[*].idle
measure rate = throughput(barrier)
"""


def test_workers_have_rows_of_their_own() -> None:
    """The mean round is that of the larger of two independent steps, whose parts are correlated.
    False alarm: 1e-3 by the interval.
    """
    sums = [a + b for a, b in ROWS]
    mean = sum(max(x, y) for x, y in product(sums, sums)) / len(sums) ** 2 / 1000
    estimate = simulate(parse(STEP + BARRIER), seed=3, precision=0.005, confidence=0.999).measures[
        "rate"
    ]
    assert inside(estimate, 1 / mean)
    # forward and backward of different steps
    apart = [a + b for a, b in product(FORWARD, BACKWARD)]
    other = float(sum(max(x, y) for x, y in product(apart, apart))) / len(apart) ** 2
    assert not inside(estimate, 1 / other)


PARALLEL = """
place idle = 1, a, b, c, d
immediate fork : idle -> a, b
timed forward  : a -> c ~ step.forward
timed backward : b -> d ~ step.backward
immediate meet : c, d -> idle
measure rate = throughput(meet)
"""


def test_the_larger_of_two_parts_of_one_step() -> None:
    """E max(X, Y) of correlated X, Y; here backward is always the larger. False alarm: 1e-3 by the
    interval.
    """
    mean = sum(max(row) for row in ROWS) / len(ROWS) / 1000
    estimate = simulate(parse(STEP + PARALLEL), seed=4, precision=0.005, confidence=0.999).measures[
        "rate"
    ]
    assert inside(estimate, 1 / mean)


def test_one_column_alone_is_an_empirical_distribution() -> None:
    text = (
        STEP
        + " place a = 1, b timed t : a -> b ~ step.forward timed u : b -> a ~ exp(mean = 5 ms) "
        "measure rate = throughput(t)"
    )
    alone = text.replace("step.forward", f"empirical([{', '.join(f'{a} ms' for a, _ in ROWS)}])")
    for method in ("mrp", "auto"):
        assert solve(parse(text), method=method)["rate"] == pytest.approx(
            solve(parse(alone), method=method)["rate"], rel=1e-12
        )
    estimate = simulate(parse(text), seed=5, precision=0.01, confidence=0.999).measures["rate"]
    assert inside(estimate, 1 / (0.01575 + 0.005))


@pytest.mark.parametrize(
    "method",
    ["ctmc", "fork-join", "mrp", "deterministic"],
)
def test_exact_methods_reject_rows_by_name(method: str) -> None:
    with pytest.raises(AnalysisError) as caught:
        solve(parse(STEP + BARRIER), method=method)
    assert any("w[1].forward" in d.message for d in caught.value.diagnostics)


def test_auto_simulates_and_bounds_take_no_mean() -> None:
    model = parse(STEP + BARRIER)
    assert CTMCSolver().check(model)
    assert solve(model, seed=1, precision=0.05).method == "simulate"
    assert {(b.lower, b.upper) for b in bounds(model)} == {(0.0, math.inf)}


def test_an_aborted_step_begins_a_new_row() -> None:
    """A step that is stopped half-way continues with another recorded step, not with the rest of
    the first.
    """
    distribution = joint("w", {"forward": [1, 10], "backward": [1, 10]})
    net = Net(
        places=(Place(name="a", initial=1), Place(name="b")),
        transitions=(
            Timed(name="f0", distribution=distribution["forward"], arcs=(takes("a"), gives("b"))),
            Timed(name="b0", distribution=distribution["backward"], arcs=(takes("b"), gives("a"))),
            Timed(
                name="abort",
                distribution=joint("x", {"y": [5]})["y"],
                arcs=(takes("b"), gives("a")),
            ),
        ),
    )
    rewards = (FiringRate("f0"), TimeAverage(tokens("a")))
    slow = Trajectory(compile_net(net, rewards), rewards, np.random.default_rng(0))
    reported: list[tuple[int, float]] = []
    slow.on_firing = lambda t, m, time: reported.append((t, time))
    slow.run(3000, math.inf)
    times = np.diff([0.0, *(time for _, time in reported)])
    for (t, _), (u, _), first, second in zip(
        reported, reported[1:], times, times[1:], strict=False
    ):
        if t == 0:
            assert (first, second, u) in {(1.0, 1.0, 1), (10.0, 5.0, 2)}


def test_rows_can_have_streams_of_their_own() -> None:
    net = chain(2)
    fast, slow = engines(net, 7)
    streams = [(11, 12, 13, 14), (21, 22, 23, 24)]
    nothing = [(0, 0, 0, 1)] * len(net.transitions)
    fast.kernel.set_streams([fast.words, *nothing, *nothing, *streams])
    slow.row_streams.update(
        {
            row: Random(words)
            for row, words in zip(slow.compiled.clockwork.joint, streams, strict=True)
        }
    )
    assert firing_times(fast, 500).tolist() == firing_times(slow, 500).tolist()


def test_common_random_numbers_draw_the_same_rows_in_both_engines() -> None:
    net, key = chain(2), (5, 3)
    rewards = (FiringRate("f0"), TimeAverage(tokens("a0")))
    compiled = compile_net(net, rewards)
    fast, slow = synchronised_trajectory(compiled, key), engines(net, 0)[1]
    slow.row_streams = {row: Random(choice_words(key, f"row {row}")) for row in slow.current}
    for engine in (slow, fast):
        engine.run(10**6, 20.0)
    assert fast.firings == slow.firings > 500
    assert fast.totals().tolist() == pytest.approx(slow.totals().tolist(), rel=1e-12)


def test_a_snapshot_holds_the_current_rows() -> None:
    for engine in engines(chain(2), 8):
        engine.run(101, math.inf)
        retained = engine.snapshot()
        first = firing_times(engine, 50)
        engine.restore(retained)
        assert firing_times(engine, 50).tolist() == first.tolist()


def test_rows_of_two_tables_under_one_name_are_an_error() -> None:
    one, other = joint("w", {"x": [1, 2], "y": [1, 2]}), joint("w", {"y": [3, 4]})
    net = Net(
        places=(Place(name="a", initial=1),),
        transitions=(
            Timed(name="t", distribution=one["x"], arcs=(takes("a"), gives("a"))),
            Timed(name="u", distribution=one["y"], arcs=(takes("a"), gives("a"))),
            Timed(name="v", distribution=other["y"], arcs=(takes("a"), gives("a"))),
        ),
    )
    assert [d.code for d in check(net)] == ["E0415"]
    with pytest.raises(ValueError, match="differ in length"):
        joint("w", {"x": [1], "y": [1, 2]})
    with pytest.raises(ValueError, match="at least one column"):
        joint("w", {})


SHARED = """units none  dist x = shared({})  place a0 = 1, b0, c0
    timed f0 : a0 -> b0 ~ x
    timed g0 : b0 -> c0 ~ mix(0.5: scale(x, 2), 0.5: shift(x, 1))
    timed h0 : c0 -> a0 ~ x"""


@pytest.mark.parametrize(
    "delay",
    [
        "lognormal(mean = 1, cv = 2)",
        "empirical([1, 2, 5], weights = [5, 2, 1])",
        "maximum(total(2: uniform(0, 1)), 3)",
        "mix(0.3: det(0.1), 0.3: scale(exp(mean = 1), 2), 0.4: shift(weibull(mean = 1, cv = 2), 1))",
    ],
)
def test_uses_of_a_shared_draw_get_one_sample(delay: str) -> None:
    net = parse(SHARED.format(delay)).net
    fast, slow = (firing_times(engine, 3000) for engine in engines(net, 3))
    assert fast.tolist() == slow.tolist()
    first, second, third = np.diff(fast, prepend=0.0).reshape(-1, 3).T
    assert third == pytest.approx(first, abs=1e-9)
    assert (np.isclose(second, 2 * first) | np.isclose(second, first + 1)).all()
    marginal = net.transitions[0].distribution
    assert abs(first.mean() - marginal.mean()) < FAR * math.sqrt(marginal.variance() / len(first))
    assert parse(model_text(Model(name=net.name, net=net))).net == net
