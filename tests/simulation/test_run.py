"""Complete runs: stopping, seeds, horizons, recurrent classes, interruption and errors."""

import json
import math
from typing import Any

import numpy as np
import pytest

from spn.core.compiled import compile_net
from spn.core.distributions.families import Uniform
from spn.core.errors import AnalysisError, SemanticsError, SpnError
from spn.core.expr.nodes import Node, as_node, tokens
from spn.core.measure import (
    Average,
    FiringRate,
    Measure,
    Sojourn,
    Throughput,
    TimeAverage,
    Utilisation,
)
from spn.core.model import Model
from spn.core.net.model import INFINITE, Immediate, Net, Place, Timed, Transition
from spn.io.loading import parse
from spn.simulation import simulate, trajectory
from spn.simulation.control import Progress
from spn.simulation.engines.protocol import Engine, StopReason
from spn.simulation.engines.reference import Trajectory
from spn.simulation.estimators.recurrent_classes import closed_classes
from spn.simulation.streams import check_distinct_streams, generator
from tests.lang.test_folding import unfold
from tests.simulation.nets import det, event_queue, exp, gives, inhibits, takes


def model(transitions: list[Transition], measures: dict[str, Node], **tokens_in: int) -> Model:
    net = Net(
        places=tuple(Place(name=n, initial=k) for n, k in tokens_in.items()),
        transitions=tuple(transitions),
    )
    return Model(
        name="test", net=net, measures=tuple(Measure(name=n, body=b) for n, b in measures.items())
    )


def mm1k(rate: float = 0.8) -> Model:
    ts: list[Transition] = [
        Timed(name="in", distribution=exp(rate), arcs=(gives("q"), inhibits("q", 5))),
        Timed(name="out", distribution=exp(1), arcs=(takes("q"),)),
    ]
    return model(
        ts,
        {
            "x": Throughput("out"),
            "n": Average(tokens("q")),
            "w": Sojourn("q"),
            "u": Utilisation("out") * 2 + 1,
        },
        q=0,
    )


def dying() -> Model:
    return model(
        [Timed(name="t", distribution=exp(1), arcs=(takes("P"), gives("D")))],
        {"n": Average(tokens("P")), "x": Throughput("t")},
        P=10,
        D=0,
    )


def figures(result: Any) -> dict[str, tuple[float, float]]:
    return {name: (v.value, v.half_width) for name, v in result.measures.items()}


# --- equal seeds, equal results -------------------------------------------------------------------


def test_threads_do_not_change_the_result() -> None:
    one, three = (simulate(mm1k(), seed=5, precision=0.05, n_jobs=n) for n in (1, 3))
    assert figures(one) == figures(three)
    assert one.details["firings"] == three.details["firings"]


def test_replications_do_not_depend_on_workers() -> None:
    runs = [
        simulate(dying(), seed=5, precision=0.05, horizon=7.0, n_jobs=w, engine="compiled")
        for w in (1, 3)
    ]
    assert figures(runs[0]) == figures(runs[1])


def test_seeds_differ_and_the_one_used_is_reported() -> None:
    a, b = simulate(mm1k(), precision=0.1), simulate(mm1k(), precision=0.1)
    assert a.provenance is not None and b.provenance is not None
    assert a.provenance.seed is not None
    assert a.provenance.seed != b.provenance.seed
    assert figures(simulate(mm1k(), precision=0.1, seed=a.provenance.seed)) == figures(a)
    json.dumps(a.to_dict())


def test_equal_streams_are_rejected() -> None:
    with pytest.raises(AnalysisError, match="same stream"):
        check_distinct_streams([generator(1, 0), generator(1, 1), generator(1, 0)])
    check_distinct_streams([generator(1, k) for k in range(100)])


# --- precision and coverage -----------------------------------------------------------------------


def test_stops_at_requested_precision() -> None:
    precisions = (0.1, 0.02, 0.005)
    firings = []
    for precision in precisions:
        result = simulate(mm1k(), seed=3, precision=precision)
        assert result.converged
        assert all(
            v.half_width is not None and v.half_width <= precision * abs(v.value)
            for v in result.measures.values()
        )
        firings.append(result.details["firings"])
    assert firings[0] < firings[1] < firings[2]


@pytest.mark.slow
def test_intervals_cover_at_their_level() -> None:
    """60 runs at 90 % with the stopping rule on: fewer than 43 hits has probability 2e-5 at 90
    %.
    """
    p = [0.8**k for k in range(6)]
    n = sum(k * v for k, v in enumerate(p)) / sum(p)
    hits = 0
    for seed in range(60):
        v = simulate(mm1k(), seed=seed, precision=0.04, confidence=0.9, engine="compiled").measures[
            "n"
        ]
        assert v.half_width is not None
        hits += abs(v.value - n) <= v.half_width
    assert hits >= 43


def test_warm_up_of_a_far_start_is_left_out() -> None:
    """2000 tokens drain through a server at load 1/2: without a cut the mean queue would be far
    above 1.
    """
    ts: list[Transition] = [
        Timed(name="in", distribution=exp(0.5), arcs=(gives("q"),)),
        Timed(name="out", distribution=exp(1), arcs=(takes("q"),)),
    ]
    result = simulate(
        model(ts, {"n": Average(tokens("q"))}, q=2000), seed=1, precision=0.02, confidence=0.9999
    )
    v = result.measures["n"]
    assert result.converged and v.half_width is not None
    assert result.details["warm_up"] > 1000
    assert abs(v.value - 1) <= v.half_width + 0.01


def test_given_warm_up_is_used() -> None:
    result = simulate(mm1k(), seed=1, precision=0.05, warmup=123.0)
    assert 123 <= result.details["warm_up"] < 1000
    result = simulate(mm1k(), seed=1, warmup=123.0, horizon=200.0, replications=4)
    assert result.details["warm_up"] == 123


def test_a_deterministic_net_is_exact() -> None:
    ts: list[Transition] = [
        Timed(name="t", distribution=det("0.25"), arcs=(takes("a"), gives("a")))
    ]
    v = simulate(model(ts, {"x": Throughput("t")}, a=1), seed=1).measures["x"]
    assert (v.value, v.half_width) == (pytest.approx(4.0), 0.0)


@pytest.mark.heavy
def test_limits_leave_it_unconverged() -> None:
    result = simulate(mm1k(), seed=1, precision=1e-6, max_firings=50_000)
    assert not result.converged
    assert result.details["firings"] <= 50_000
    timed = simulate(mm1k(), seed=1, precision=1e-9, max_seconds=2.0)
    assert not timed.converged
    assert "stopped at the time limit" in timed.warnings()


def test_an_unstable_queue_does_not_converge() -> None:
    ts: list[Transition] = [
        Timed(name="in", distribution=exp(1.5), arcs=(gives("q"),)),
        Timed(name="out", distribution=exp(1), arcs=(takes("q"),)),
    ]
    result = simulate(model(ts, {"n": Average(tokens("q"))}, q=0), seed=1, max_firings=1e6)
    assert not result.converged
    assert any("no steady state" in str(note) for note in result.notes)


def test_until_replaces_the_precision() -> None:
    calls: list[float] = []

    def enough(actual: Any) -> bool:
        calls.append(actual["n"].half_width)
        return bool(actual["n"].half_width < 0.05)

    result = simulate(mm1k(), seed=1, until=enough)
    assert result.converged
    assert calls[-1] < 0.05 <= calls[0]


# --- horizons and absorbing markings --------------------------------------------------------------


def test_net_that_dies_within_a_horizon() -> None:
    """10 deaths at rate 1 within 100 s, the state held to the horizon: the time average of #P is
    0.55, not 5.5.
    """
    result = simulate(dying(), seed=1, horizon=100.0, precision=0.04, confidence=0.9999)
    n, x = result.measures["n"], result.measures["x"]
    assert n.half_width is not None
    assert abs(n.value - 0.55) <= n.half_width
    assert x.value == pytest.approx(0.1)
    path = trajectory(dying(), 100.0, 1)
    assert (path.firings, path.time, path.ending) == (10, 100.0, StopReason.STILL)
    assert path.averages[FiringRate("t")] == pytest.approx(0.1)


def test_transient_average() -> None:
    """Over [0, 10] the same average is 5.2084801249."""
    v = simulate(dying(), seed=1, horizon=10.0, precision=0.04, confidence=0.9999).measures["n"]
    assert v.half_width is not None
    assert abs(v.value - 5.2084801249) <= v.half_width


@pytest.mark.parametrize("engine", ["python", "compiled"])
def test_a_horizon_includes_what_happens_at_it(engine: Any) -> None:
    ts: list[Transition] = [Timed(name="t", distribution=det("0.1"), arcs=(takes("a"), gives("a")))]
    net = model(ts, {"x": Throughput("t")}, a=1)
    for horizon, fired in ((0.3, 3), (0.7, 7), (0.29999, 2)):
        path = trajectory(net, horizon, 1, engine=engine)
        assert (path.firings, path.time) == (fired, horizon)
    horizon = 200.0 if engine == "python" else 5000.0
    assert trajectory(net, horizon, 1, engine=engine).firings == 10 * horizon


def test_long_run_of_a_net_that_dies() -> None:
    result = simulate(dying(), seed=1)
    assert figures(result) == {"n": (0.0, 0.0), "x": (0.0, 0.0)}
    assert result.converged
    (only,) = result.classes
    assert (only.kind, only.probability, only.marking) == ("dead", 1.0, {"D": 10})


def test_classes_are_mixed_with_their_probabilities() -> None:
    """1/4 end in a ring at 2 per second, 3/4 in a dead marking with 8 tokens."""
    ts: list[Transition] = [
        Immediate(name="left", arcs=(takes("s"), gives("a"))),
        Immediate(name="right", arcs=(takes("s"), gives("d", 8)), weight=as_node(3)),
        Timed(name="ring", distribution=exp(2), arcs=(takes("a"), gives("a"))),
    ]
    m = model(ts, {"x": Throughput("ring"), "d": Average(tokens("d"))}, s=1, a=0, d=0)
    result = simulate(m, seed=1, precision=0.2, confidence=0.999)
    for name, expected in (("x", 0.5), ("d", 6.0)):
        v = result.measures[name]
        assert v.half_width is not None
        assert abs(v.value - expected) <= v.half_width
    kinds = {c.kind: c for c in result.classes}
    assert kinds["dead"].probability == pytest.approx(0.75)
    # The probabilities are exact, so the interval above also bounds the rate of the ring.
    assert kinds["recurrent"].measures["x"] == pytest.approx(4 * result["x"])
    assert result.measures["x"].half_width <= 0.05 * 0.5
    assert kinds["dead"].measures == {"x": 0.0, "d": 8.0}


def test_stuck_is_not_dead() -> None:
    """Speed 0 in the marking reached: enabled, but nothing will ever happen."""
    ts: list[Transition] = [
        Timed(
            name="t",
            distribution=exp(1),
            arcs=(takes("a"), gives("b")),
            speed=as_node(tokens("a") > 1) * 1,
        )
    ]
    result = simulate(model(ts, {"a": Average(tokens("a"))}, a=3, b=0), seed=1)
    (only,) = result.classes
    assert (only.kind, only.marking) == ("stuck", {"a": 1, "b": 2})
    assert result["a"] == 1.0


@pytest.mark.as_written
def test_unexpected_absorption_switches_to_replications() -> None:
    """Too many markings to see beforehand (two open queues), yet every run ends: a timer stops the
    arrivals.
    """
    ts: list[Transition] = [
        Timed(name="in", distribution=exp(50), arcs=(takes("on"), gives("on"), gives("q"))),
        Timed(name="off", distribution=Uniform(low=0, high=2), arcs=(takes("on"),)),
        Timed(name="out", distribution=exp(30), arcs=(takes("q"), gives("sum")), servers=INFINITE),
    ]
    m = model(ts, {"sum": Average(tokens("sum"))}, on=1, q=0, sum=0)
    result = simulate(m, seed=1, precision=0.05, confidence=0.999)
    assert "reached an absorbing marking" in result.reason
    v = result.measures["sum"]
    assert v.half_width is not None
    assert abs(v.value - 50) <= v.half_width  # 50/s for 1 s on average


def test_fixed_replications() -> None:
    result = simulate(mm1k(), seed=1, replications=10, horizon=50.0)
    assert result.details["replications"] == 10
    assert {v.samples for v in result.measures.values()} == {10}
    assert result.converged
    assert not simulate(mm1k(), seed=1, replications=10, horizon=50.0, precision=0.01).converged


def test_closed_classes() -> None:
    ring = closed_classes(mm1k().net)
    assert ring is not None
    assert [(len(c.markings), c.absorbing) for c in ring] == [(6, False)]
    dead = closed_classes(dying().net)
    assert dead is not None
    assert [(c.markings, c.absorbing) for c in dead] == [(frozenset({(0, 10)}), True)]
    opened = model([Timed(name="in", distribution=exp(1), arcs=(gives("q"),))], {}, q=0)
    assert closed_classes(opened.net) is None


# --- interruption and errors --------------------------------------------------------------------


def test_interruption_keeps_partial_estimates() -> None:
    seen: list[Progress] = []

    def interrupt(progress: Progress) -> None:
        if progress.measures:
            seen.append(progress)
        if len(seen) == 2:
            raise KeyboardInterrupt

    result = simulate(mm1k(), seed=1, precision=1e-6, progress=interrupt)
    assert result.details["interrupted"]
    assert not result.converged
    assert "interrupted" in map(str, result.notes)
    v = result.measures["n"]
    assert v.half_width is not None and math.isfinite(v.half_width)


@pytest.mark.usefixtures("short_loops")
@pytest.mark.parametrize("engine", ["python", "compiled"])
@pytest.mark.parametrize("kind", ["immediate", "det"])
def test_zero_time_loops_name_their_transitions(engine: Any, kind: str) -> None:
    ping, pong = (takes("a"), gives("b")), (takes("b"), gives("a"))
    if kind == "immediate":
        loop: list[Transition] = [
            Immediate(name="ping", arcs=ping),
            Immediate(name="pong", arcs=pong),
        ]
    else:
        loop = [
            Timed(name="ping", distribution=det(0), arcs=ping),
            Timed(name="pong", distribution=det(0), arcs=pong),
        ]
    begin = Timed(name="begin", distribution=exp(1), arcs=(takes("s"), gives("a")))
    m = model([begin, *loop], {"x": Throughput("begin")}, s=1, a=0, b=0)
    with pytest.raises(SemanticsError, match="ping, pong") as caught:
        simulate(m, seed=1, engine=engine, horizon=100.0)
    assert "begin" not in str(caught.value)


@pytest.mark.parametrize("engine", [pytest.param("python", marks=pytest.mark.slow), "compiled"])
def test_a_zero_time_loop_is_reported_in_replications_too(engine: Any) -> None:
    """Their stretches are shorter than the limit at which a loop is called one: no average over no
    time.
    """
    loop = [
        Timed(name="ping", distribution=det(0), arcs=(takes("a"), gives("b"))),
        Timed(name="pong", distribution=det(0), arcs=(takes("b"), gives("a"))),
    ]
    with pytest.raises(SemanticsError, match="ping, pong"):
        simulate(
            model(loop, {"x": Throughput("ping")}, a=1, b=0), seed=1, replications=4, engine=engine
        )


WRONG: list[tuple[str, dict[str, Any], str]] = [
    ("speed", {"speed": tokens("a") * 2 - 5}, "speed"),
    ("scale", {"scale": tokens("a") - 2}, "scale"),
    ("multiplicity", {"arcs": (takes("a"), gives("b", tokens("a") / 2))}, "integer"),
    ("guard", {"guard": as_node(1) / (tokens("a") - 1) > 0}, "division by zero"),
]


@pytest.mark.parametrize("make", [Trajectory, event_queue])
@pytest.mark.parametrize(("name", "change", "text"), WRONG, ids=[w[0] for w in WRONG])
def test_wrong_quantities_name_transition_and_marking(
    make: Any, name: str, change: dict[str, Any], text: str
) -> None:
    fields: dict[str, Any] = {"arcs": (takes("a"), gives("b")), **change}
    ts: list[Transition] = [Timed(name="bad", distribution=exp(1), **fields)]
    net = model(ts, {}, a=3, b=0).net
    engine: Engine = make(compile_net(net, ()), (), np.random.default_rng(1))
    with pytest.raises(SemanticsError) as caught:
        engine.run(100, math.inf)
    assert text in str(caught.value)
    assert "bad" in str(caught.value) and "a=" in str(caught.value)


@pytest.mark.parametrize("make", [Trajectory, event_queue])
def test_weights_that_sum_to_zero(make: Any) -> None:
    ts: list[Transition] = [
        Timed(name="in", distribution=exp(1), arcs=(gives("v"),)),
        Immediate(name="a", arcs=(takes("v"),), weight=tokens("v") - 1),
    ]
    engine: Engine = make(compile_net(model(ts, {}, v=0).net, ()), (), np.random.default_rng(1))
    with pytest.raises(SemanticsError, match="sum to 0"):
        engine.run(100, math.inf)


@pytest.mark.parametrize("make", [Trajectory, event_queue])
def test_undefined_measures_are_rejected(make: Any) -> None:
    rewards = (TimeAverage(as_node(1) / tokens("q")),)
    engine: Engine = make(compile_net(mm1k().net, rewards), rewards, np.random.default_rng(1))
    with pytest.raises(SemanticsError, match="division by zero"):
        engine.run(100, math.inf)


@pytest.mark.parametrize(
    "options",
    [
        {"precision": 0},
        {"precision": math.nan},
        {"confidence": 1.0},
        {"replications": 1},
        {"horizon": -1.0},
        {"warmup": 5.0, "horizon": 4.0},
    ],
)
def test_options_out_of_range(options: dict[str, Any]) -> None:
    with pytest.raises(SpnError, match="E0705"):
        simulate(mm1k(), seed=1, **options)


@pytest.mark.parametrize("unit", ["s", "ns"])
def test_timedelta_is_not_a_number_of_seconds(unit: str) -> None:
    with pytest.raises(SpnError, match="horizon must be a number of seconds"):
        simulate(mm1k(), seed=1, horizon=np.timedelta64(5, unit))


def test_endless_passage_keeps_the_other_measures() -> None:
    model = parse("""place a = 1, b  timed t : a -> a ~ uniform(1 s, 3 s) resets u
        timed u : a -> b ~ shift(exp(mean = 1 s), 4 s)
        measure wait = E(time until #b > 0)  measure first = throughput(t) total over 0 s..3 s""")
    result = simulate(model, seed=1, max_firings=1e6, n_jobs=1)
    assert math.isnan(result["wait"]) and not result.converged
    assert "wait: the run was stopped before the first estimate" in map(str, result.notes)
    # The first firing is certain, and the second has probability 1/8.
    assert result["first"] == pytest.approx(9 / 8, abs=2 * result.measures["first"].error)


def test_nothing_estimated_is_an_error() -> None:
    with pytest.raises(AnalysisError, match="before any estimate"):
        simulate(mm1k(), seed=1, horizon=1e9, max_firings=1000, engine="python")


@pytest.mark.parametrize("seed", range(2))
def test_interval_of_a_minimum_allows_for_its_bias(seed: int) -> None:
    """All rates are 1. The plain interval lies below; this one does with probability about 1e-3."""
    model = parse("""timed s[i in 1..64] : -> ~ gamma(mean = 1 s, cv = 0.3)
        measure slowest = min(throughput(s[i]) for i in 1..64)""")
    slowest = simulate(unfold(model), seed=seed, n_jobs=1).measures["slowest"]
    assert slowest.low < 1 < slowest.high and slowest.confidence == 0.95


def test_notes_on_a_horizon() -> None:
    model = parse("""param warmup : time = 30 s  place q  timed a : -> q ~ exp(mean = 1 s)
        timed b : q -> ~ det(warmup) servers inf
        measure delay = E(time from a to b)  measure stay = sojourn(q)  measure n = E(#q)""")
    result = simulate(model, horizon=120, warmup=10, seed=1, n_jobs=1)
    (note,) = result.warnings()
    assert "not the model's parameter warmup" in note
    assert result["delay"] == result["stay"] == pytest.approx(30)


def test_stopping_rule_must_be_a_function() -> None:
    model = parse("timed t : -> ~ exp(mean = 1 s)  measure x = throughput(t)")
    with pytest.raises(AnalysisError, match="until must be a function, got 5"):
        simulate(model, until=5)  # type: ignore[arg-type]
