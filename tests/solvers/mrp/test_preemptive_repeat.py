"""Repeated work against closed forms: with failures at rate r during work w the mean time is E(e^(r
W) - 1) (1/r + 1/m).
"""

import math
import random
from dataclasses import replace
from fractions import Fraction as F

import pytest

from spn.core.distributions.families import (
    Deterministic,
    Empirical,
    Erlang,
    Exponential,
    Gamma,
    HyperExponential,
    Lognormal,
    Mixture,
    Pareto,
    Uniform,
)
from spn.core.errors import AnalysisError
from spn.core.expr.nodes import tokens
from spn.core.model import Model
from spn.core.net.builder import NetBuilder
from spn.simulation import simulate
from spn.solvers import solve
from tests.solvers.nets import E, X, model


def job(distribution, fail: float = 0.4, mend: float = 2.0, **options) -> NetBuilder:
    b = NetBuilder()
    for name, k in (("job", 1), ("up", 1), ("down", 0)):
        b.place(name, k)
    b.timed(
        "work", ["job", "up"], ["job", "up"], distribution=distribution, memory="repeat", **options
    )
    b.timed("fail", ["job", "up"], ["job", "down"], rate=fail)
    b.timed("fix", "down", "up", rate=mend)
    return b


@pytest.mark.parametrize(
    ("distribution", "transform"),
    [
        (Exponential(rate=1.0), 1 / 0.6),
        (Erlang(k=3, rate=2.0), (2 / 1.6) ** 3),
        (Gamma(shape=2.5, scale=0.4), (1 - 0.16) ** -2.5),
        (Uniform(low=0.5, high=2.5), (math.exp(1.0) - math.exp(0.2)) / 0.8),
        (Deterministic(value=F(3, 2)), math.exp(0.6)),
        (Empirical(values=(F(1), F(2), F(4))), (math.exp(0.4) + math.exp(0.8) + math.exp(1.6)) / 3),
        (
            Mixture(parts=((0.25, Deterministic(value=F(1))), (0.75, Exponential(rate=2.0)))),
            0.25 * math.exp(0.4) + 0.75 * 2 / 1.6,
        ),
        (HyperExponential(probs=(0.5, 0.5), rates=(1.0, 3.0)), 0.5 / 0.6 + 1.5 / 2.6),
    ],
    ids=lambda x: x.describe() if hasattr(x, "describe") else "",
)
def test_completion_time(distribution, transform: float) -> None:
    time = (transform - 1) * (1 / 0.4 + 1 / 2)
    result = solve(model(job(distribution), x=X("work"), down=E("down")), method="mrp")
    assert result["x"] == pytest.approx(1 / time, rel=1e-10)
    # failures and repairs alternate, whatever the work
    assert result["down"] == pytest.approx(0.5 / 3.0, rel=1e-10)


def test_scale_and_speed_are_constants() -> None:
    result = solve(
        model(job(Uniform(low=0.5, high=2.5), scale=4, speed=8), x=X("work")), method="mrp"
    )
    time = ((math.exp(0.5) - math.exp(0.1)) / 0.4 - 1) * 3
    assert result["x"] == pytest.approx(1 / time, rel=1e-10)


@pytest.mark.parametrize(
    "distribution",
    [
        Exponential(rate=0.4),
        Exponential(rate=0.1),
        Lognormal(mu=0.0, sigma=0.3),
        Pareto(alpha=3.0, scale=1.0),
    ],
)
def test_an_infinite_mean_is_recognised(distribution) -> None:
    for method in ("mrp", "auto"):
        with pytest.raises(AnalysisError) as error:
            solve(model(job(distribution), x=X("work")), method=method)
        assert error.value.diagnostics[0].code == "E0678"
        assert "work" in error.value.diagnostics[0].message


def richer() -> Model:
    """Preempted by urgent work that queues; with an idle time after completion, erlang repairs, and
    an immediate choice.
    """
    b = NetBuilder()
    for name, k in (("job", 1), ("idle", 0), ("seen", 0), ("urgent", 0), ("room", 2)):
        b.place(name, k)
    b.timed(
        "work",
        "job",
        "seen",
        distribution=Uniform(low=0.2, high=1.2),
        memory="repeat",
        inhibitors="urgent",
    )
    b.immediate("good", "seen", "idle", weight=3)
    b.immediate("bad", "seen", "job", weight=1)
    b.timed("next", "idle", "job", rate=2)
    b.timed("come", "room", "urgent", rate=F(1, 2), servers=1)
    b.timed("serve", "urgent", "room", distribution=Erlang(k=2, rate=4.0), servers=1)
    return model(
        b,
        x=X("work"),
        good=X("good"),
        idle=E("idle"),
        urgent=E("urgent"),
        both=X("good") / X("work"),
    )


def test_against_the_simulator() -> None:
    """Within the interval of 4 standard errors (false alarm 6.4e-5 a value)."""
    result = solve(richer())
    assert result.method == "mrp"
    other = simulate(richer(), seed=3, precision=0.01, confidence=0.99993666)
    for name, v in other.measures.items():
        assert v.half_width is not None
        assert abs(result[name] - v.value) <= v.half_width + 1e-12
    assert result["both"] == pytest.approx(3 / 4, rel=1e-12)


@pytest.mark.as_written
def test_two_clocks_at_once_are_rejected_by_name() -> None:
    b = job(Exponential(rate=1.0))
    b.timed("also", "job", "job", rate=1, memory="repeat")
    with pytest.raises(AnalysisError) as error:
        solve(model(b, x=X("work")), method="mrp")
    (d,) = error.value.diagnostics
    assert d.code == "E0660"
    assert "work and also" in d.message


def test_a_clock_that_is_stopped_for_good_ends_in_a_dead_marking() -> None:
    """Works of 1 or 2, one after the other, until a failure: in the long run nothing."""
    b = NetBuilder()
    for name, k in (("job", 1), ("up", 1)):
        b.place(name, k)
    b.timed(
        "work",
        "job",
        "job",
        tests="up",
        distribution=Empirical(values=(F(1), F(2))),
        memory="repeat",
    )
    b.timed("fail", "up", (), rate=1)
    result = solve(model(b, x=X("work"), job=E("job")), method="mrp")
    assert (result["x"], result["job"]) == (0, 1)
    assert [(c.kind, c.probability, dict(c.marking)) for c in result.classes] == [
        ("dead", 1, {"job": 1})
    ]


def test_every_recurrent_class_is_reported() -> None:
    """A choice, weights 1:3, between a place where work is preempted and one where it is not."""
    b = job(Uniform(low=0.5, high=2.5))
    b.place("start", 1)
    b.place("safe")
    b.timed("calm", "safe", "safe", distribution=Uniform(low=0.5, high=2.5), memory="repeat")
    net = replace(
        b.build(),
        places=tuple(replace(p, initial=0) if p.name == "job" else p for p in b.build().places),
    )
    choice = NetBuilder()
    for p in net.places:
        choice.place(p.name, p.initial)
    choice.immediate("here", "start", "job", weight=1)
    choice.immediate("there", "start", "safe", weight=3)
    net = replace(net, transitions=(*net.transitions, *choice.build().transitions))
    result = solve(model(net, x=X("work"), y=X("calm")), method="mrp")
    time = ((math.exp(1.0) - math.exp(0.2)) / 0.8 - 1) * 3
    assert {round(c.probability, 12): c.measures for c in result.classes} == {
        0.25: {"x": pytest.approx(1 / time, rel=1e-10), "y": 0},
        0.75: {"x": 0, "y": pytest.approx(1 / 1.5, rel=1e-10)},
    }
    assert result["y"] == pytest.approx(0.5, rel=1e-10)


def surroundings(seed: int, distribution, memory: str) -> NetBuilder:
    """Work that is stopped, slowed down, frozen and reset by tokens on a ring; another general
    clock between two works.
    """
    rng = random.Random(seed)
    b = NetBuilder()
    for name, k in (
        ("p0", 1),
        ("p1", rng.randint(0, 1)),
        ("p2", 0),
        ("on", 1),
        ("off", 0),
        ("job", 1),
        ("rest", 0),
    ):
        b.place(name, k)
    for k in range(3):
        resets = ["work"] if rng.random() < 0.3 else []
        b.timed(
            f"t{k}",
            f"p{k}",
            f"p{(k + 1) % 3}",
            rate=rng.choice([0.3, 1.0, 2.5]),
            servers=rng.choice([1, "inf"]),
            resets=resets,
        )
    speed = rng.choice([1, 1 + tokens("p1"), tokens("p2"), tokens("on") + tokens("p1")])
    guard = {"when": tokens("p1") < 1} if rng.random() < 0.5 else {}
    b.timed(
        "work",
        ["job", "on"],
        ["rest", "on"],
        distribution=distribution,
        memory=memory,
        speed=speed,
        **guard,
    )
    b.timed("sleep", "rest", "job", distribution=Uniform(low=0.1, high=0.9))
    b.timed("stop", "on", "off", rate=0.6)
    b.timed("go", "off", "on", distribution=Erlang(k=2, rate=2.0))
    return b


@pytest.mark.parametrize("seed", range(10))
def test_nearly_constant_repeat_matches_restart(seed: int) -> None:
    """Two values 1e-10 apart are conditioned on; one value is followed jump by jump."""
    near = Empirical(values=(F(1), 1 + F(1, 10**10)))
    measures = {"work": X("work"), "on": E("on"), "job": E("job"), "p0": E("p0"), "seen": X("t0")}
    one, other = (
        solve(model(surroundings(seed, distribution, memory), **measures), method="mrp")
        for distribution, memory in ((near, "repeat"), (1, "restart"))
    )
    assert one.converged and other.converged
    for name in measures:
        assert one[name] == pytest.approx(other[name], rel=1e-8), name


def test_repeated_constant_work_allows_other_general_clocks() -> None:
    """While it is stopped nothing is remembered, so that the repair may have any distribution."""
    b = job(1)
    net = b.build()
    changed = tuple(
        replace(t, distribution=Uniform(low=0.25, high=0.75)) if t.name == "fix" else t
        for t in net.transitions
    )
    result = solve(model(replace(net, transitions=changed), x=X("work")))
    assert result["x"] == pytest.approx(1 / ((math.exp(0.4) - 1) * (1 / 0.4 + 0.5)), rel=1e-12)
