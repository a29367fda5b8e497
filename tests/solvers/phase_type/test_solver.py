"""The phase-type solver: closed forms, error estimates and order of convergence."""

from __future__ import annotations

import math
from fractions import Fraction as F

import numpy as np
import pytest

from spn.core.distributions.families import (
    Deterministic,
    Erlang,
    Gamma,
    Lognormal,
    Pareto,
    Uniform,
    Weibull,
)
from spn.core.errors import AnalysisError
from spn.core.expr.nodes import equal, tokens
from spn.core.measure import Horizon
from spn.core.model import Model
from spn.core.net.builder import NetBuilder
from spn.io.loading import parse
from spn.solvers import solve
from spn.solvers.phase_type import solver as phasetype
from spn.solvers.phase_type.extrapolation import limit
from spn.structural.bounds import Bounds
from tests.solvers.nets import E, P, X, model


def queue(distribution, room: int, rate: float = 0.8) -> Model:
    b = NetBuilder("queue")
    b.place("free", room)
    b.place("q")
    b.timed("arrive", "free", "q", rate=rate)
    b.timed("serve", "q", "free", distribution=distribution)
    return model(b, **{f"p{k}": P(equal(tokens("q"), k)) for k in range(room + 1)}, mean=E("q"))


def within(result, right: dict[str, float]) -> None:
    """Every value lies within its stated error, and the error is small."""
    for name, value in right.items():
        v = result.measures[name]
        assert v.half_width is not None
        assert abs(v.value - value) <= v.half_width + 1e-9
        assert v.half_width <= 2e-5


def test_m_d_1_3() -> None:
    """Load 0.8, by the embedded chain."""
    result = solve(queue(Deterministic(value=F(1)), 3), method="phase-type")
    within(result, {"p0": 0.282639192, "p1": 0.346385898, "p2": 0.267675921, "p3": 0.103298990})
    assert result.converged
    assert "serve: det(1) by" in result.notes[0]


@pytest.mark.slow
@pytest.mark.parametrize(
    "distribution",
    [
        Uniform(low=0.5, high=1.5),
        Gamma(shape=6.25, scale=0.16),
        Weibull(shape=2.0, scale=1.0),
        Lognormal(mu=-0.08, sigma=0.4),
    ],
)
def test_m_g_1_with_a_large_buffer(distribution) -> None:
    """Pollaczek and Khinchine: L = rho + lambda^2 E S^2 / (2 (1 - rho)). At load 0.3 the 21st
    customer is never met (1e-10).
    """
    rate = 0.3
    rho, second = rate * distribution.mean(), distribution.variance() + distribution.mean() ** 2
    result = solve(queue(distribution, 20, rate), method="phase-type", accuracy=1e-5)
    within(result, {"mean": rho + rate**2 * second / (2 * (1 - rho)), "p0": 1 - rho})


def test_a_semi_markov_cycle_depends_on_means_alone() -> None:
    distributions = [
        Uniform(low=1, high=3),
        Weibull(shape=2, scale=1),
        Lognormal(mu=0, sigma=0.5),
        Pareto(alpha=3, scale=1),
        Deterministic(value=F(1)),
    ]
    b = NetBuilder()
    for k in range(len(distributions)):
        b.place(f"s{k}", int(k == 0))
    for k, distribution in enumerate(distributions):
        b.timed(f"t{k}", f"s{k}", f"s{(k + 1) % len(distributions)}", distribution=distribution)
    result = solve(model(b, x=X("t0")), method="phase-type", order=2)
    assert result["x"] == pytest.approx(
        1 / sum(distribution.mean() for distribution in distributions), rel=1e-9
    )


def race(distribution) -> Model:
    """A distribution against exp(rate = 1): its probability is its Laplace transform at 1; each
    round takes a mean of (1 - L) and then 1 s.
    """
    b = NetBuilder()
    for name in ("s", "won", "lost"):
        b.place(name, int(name == "s"))
    b.timed("a", "s", "won", distribution=distribution)
    b.timed("other", "s", "lost", rate=1)
    b.timed("again", "won", "s", rate=1)
    b.timed("too", "lost", "s", rate=1)
    return model(b, a=X("a"), b=X("other"))


@pytest.mark.parametrize(
    "distribution",
    [
        Deterministic(value=F(1)),
        Uniform(low=0.5, high=1.5),
        pytest.param(Weibull(shape=3, scale=1), marks=pytest.mark.slow),
        pytest.param(Lognormal(mu=0, sigma=0.3), marks=pytest.mark.slow),
    ],
)
def test_the_order_of_convergence_is_one_and_extrapolation_gains(distribution) -> None:
    u = (np.arange(400_000) + 0.5) / 400_000
    expected = float(np.mean(np.exp(-distribution.quantile(u))))
    expected = expected / (1 - expected + 1)
    result = solve(race(distribution), method="phase-type", accuracy=1e-8)
    errors = [abs(v - expected) for v in result.details["values_by_order"]["a"]]
    for k in range(2, len(errors) - 1):
        assert math.log2(errors[k] / errors[k + 1]) == pytest.approx(1.0, abs=0.15)
    assert abs(result["a"] - expected) < 1e-3 * errors[-1] + 2e-8
    # that of the average above
    assert abs(result["a"] - expected) <= result.measures["a"].half_width + 1e-7


def test_two_clocks_at_once_state_an_error_that_holds() -> None:
    """U(0, 2) against U(1, 4): b wins with probability 1/12. Corners that meet break the powers of
    1/k, and the error says so.
    """
    b = NetBuilder()
    for name in ("s", "x", "y"):
        b.place(name, int(name == "s"))
    b.timed("a", "s", "x", distribution=Uniform(low=0, high=2))
    b.timed("b", "s", "y", distribution=Uniform(low=1, high=4))
    b.timed("rx", "x", "s", rate=1)
    b.timed("ry", "y", "s", rate=1)
    result = solve(
        model(b, s=E("s"), a=X("a"), b=X("b")),
        method="phase-type",
        accuracy=1e-3,
        max_states=10_000,
    )
    for name, expected in (
        ("s", 0.49295774647887325),
        ("a", 0.4647887323943662),
        ("b", 0.04225352112676056),
    ):
        v = result.measures[name]
        assert abs(v.value - expected) <= v.half_width <= 2e-3


def test_a_barrier_of_constants_converges_as_one_over_the_root() -> None:
    """Two constants of 1 s side by side: 1 round a second; Erlang distributions apart give a mean
    maximum of 1 + c / sqrt(k).
    """
    b = NetBuilder()
    for name in ("a", "b"):
        b.place(name, 1)
        b.place(f"{name}_done")
        b.timed(f"work_{name}", name, f"{name}_done", distribution=1)
    b.immediate("join", ["a_done", "b_done"], ["a", "b"])
    result = solve(model(b, x=X("join")), method="phase-type", max_states=2_000)
    v = result.measures["x"]
    assert abs(v.value - 1) <= v.half_width <= 0.3
    assert limit(result.details["values_by_order"]["x"]).order == pytest.approx(0.5, abs=0.2)
    assert not result.converged


@pytest.mark.parametrize(("phases", "n"), [("moments2", 3), ("moments3", 9)])
def test_few_phases(phases: str, n: int) -> None:
    """uniform(0, 2) in an M/G/1/8 queue: near the limit of the converging ones; no error is
    estimated.
    """
    m = queue(Uniform(low=0, high=2), 8, 0.5)
    expected = solve(m, method="phase-type")["mean"]
    result = solve(m, method="phase-type", phases=phases)
    assert result["mean"] == pytest.approx(expected, rel=5e-3)
    assert result.details["phases"] == {"serve": n}
    assert result.measures["mean"].half_width is None
    assert any("nothing is known about its error" in note for note in result.notes)


def test_several_servers_and_resumed_work() -> None:
    """M/G/2/2 is insensitive (Erlang's loss formula); a constant work that is interrupted and
    resumed takes its work plus the stops.
    """
    b = NetBuilder()
    b.place("free", 2)
    b.place("q")
    b.timed("arrive", "free", "q", rate=1)
    b.timed("serve", "q", "free", distribution=Uniform(low=0.5, high=1.5), servers=2)
    b.place("job", 1)
    b.place("up", 1)
    b.place("down")
    b.timed("work", "job", "job", tests="up", distribution=2, memory="resume")
    b.timed("fail", "up", "down", rate=1)
    b.timed("mend", "down", "up", rate=3)
    result = solve(
        model(b, lost=P(equal(tokens("q"), 2))),
        method="phase-type",
        max_states=40_000,
        accuracy=1e-4,
    )
    assert result["lost"] == pytest.approx(1 / 5, abs=1e-4)
    jobs = NetBuilder()
    for name, k in (("job", 1), ("up", 1), ("down", 0)):
        jobs.place(name, k)
    jobs.timed("work", "job", "job", tests="up", distribution=2, memory="resume")
    jobs.timed("fail", "up", "down", rate=1)
    jobs.timed("mend", "down", "up", rate=3)
    assert solve(model(jobs, x=X("work")), method="phase-type")["x"] == pytest.approx(
        3 / 4 / 2, rel=1e-9
    )


def test_transient_values() -> None:
    """A constant of 1 s is over at 2 s, and not at 1/2 s; near the step itself the error says how
    little is known.
    """
    b = NetBuilder()
    b.place("a", 1)
    b.place("b")
    b.timed("t", "a", "b", distribution=1)
    m = model(
        b,
        early=Horizon(E("b"), None, F(1, 2)),
        late=Horizon(E("b"), None, F(2)),
        near=Horizon(E("b"), None, F("1.02")),
    )
    result = solve(m, method="phase-type")
    assert result["early"] == pytest.approx(0, abs=1e-5)
    assert result["late"] == pytest.approx(1, abs=1e-5)
    assert result.measures["near"].half_width > 1e-2


def test_phase_type_distributions_are_exact() -> None:
    result = solve(queue(Erlang(k=2, rate=2.0), 3), method="phase-type")
    assert result.method == "ctmc"
    assert result["mean"] == solve(queue(Erlang(k=2, rate=2.0), 3), method="ctmc")["mean"]


def test_unsupported_nets_are_rejected() -> None:
    b = NetBuilder()
    b.place("a", 1)
    b.timed("t", "a", "a", distribution=Pareto(alpha=1.0, scale=1.0))
    b.timed("u", "a", "a", distribution=0)
    b.timed("v", "a", "a", distribution=1, memory="repeat")
    with pytest.raises(AnalysisError) as error:
        solve(model(b, x=X("t")), method="phase-type")
    assert sorted(d.code for d in error.value.diagnostics) == ["E0611", "E0675", "E0675"]
    with pytest.raises(AnalysisError) as error:
        solve(queue(Deterministic(value=F(1)), 3), method="phase-type", phases="moments2")
    assert error.value.diagnostics[0].code == "E0676"
    with pytest.raises(AnalysisError) as error:
        solve(queue(Deterministic(value=F(1)), 300), method="phase-type", max_states=20)
    assert error.value.diagnostics[0].code == "E0676"
    for options in ({"phases": "erlang"}, {"order": 0}, {"accuracy": -1}):
        with pytest.raises(AnalysisError):
            solve(queue(Deterministic(value=F(1)), 3), method="phase-type", **options)


# --- extrapolation --------------------------------------------------------------------------------


@pytest.mark.parametrize("power", [0.5, 1.0, 1.5, 2.0])
def test_the_limit_of_a_power_series(power: float) -> None:
    values = [1 + 0.3 / k**power + 0.1 / k ** (power + 1) for k in (2, 4, 8, 16, 32, 64)]
    extrapolation = limit(values)
    assert extrapolation.order == pytest.approx(power, abs=0.05)
    assert abs(extrapolation.value - 1) <= extrapolation.error < abs(values[-1] - 1) * 7
    assert abs(extrapolation.value - 1) < 0.1 * abs(values[-1] - 1)


def test_extrapolation_from_few_values() -> None:
    assert limit([1.0]).error == math.inf
    assert limit([1.0, 1.0]).error < 1e-12
    assert limit([math.inf, math.inf]).error == 0
    assert limit([1.0, 1.1, 0.9]).error >= 0.2


def test_few_values_state_an_error_that_holds() -> None:
    """What is missing from throughputs and means of nets with a gamma distribution of shape 0.4 and
    a Weibull distribution of shape 0.7, against `mrp`: 2, 4, 8 (and 16) stages a mean, whose
    differences look more regular than they are.
    """
    for missing in (
        [2.8e-4, 1.58e-4, 7.18e-5, 2.68e-5],
        [3.1e-4, 1.34e-4, 4.11e-5],
        [-2.12e-2, -6.66e-3, -1.11e-4],
        [-1.32e-3, -1.02e-3, -3.7e-4, -4.12e-6],
        [6.95e-4, 2.38e-4, 1.09e-5],
    ):
        extrapolation = limit([1 + x for x in missing])
        assert abs(extrapolation.value - 1) <= extrapolation.error


def test_the_next_order_is_left_out_where_time_is_short() -> None:
    result = phasetype.PhaseTypeSolver(accuracy=1e-15, max_seconds=1e-9).solve(
        queue(Deterministic(value=F(1)), 3)
    )
    assert result.details["orders"] == [2]
    assert not result.converged
    assert any(
        n.startswith("order 4 was left out: the 2 that are needed would take about")
        for n in result.notes
    )
    with pytest.raises(AnalysisError, match="time limit was reached"):
        solve(queue(Deterministic(value=F(1)), 3), method="phase-type", max_seconds=0)


@pytest.mark.slow
def test_unboundedness_is_checked_before_expansion(monkeypatch: pytest.MonkeyPatch) -> None:
    """Once the markings of the model are found to be finitely many, so are those with phases; here
    the structure gives no bound.
    """
    from spn.statespace import limits

    seen: list[int] = []
    monkeypatch.setattr(limits, "bounds", lambda net: Bounds(most={}, flows=(), complete=False))
    real = limits.find_growth
    monkeypatch.setattr(
        limits,
        "find_growth",
        lambda rules, history: (seen.append(len(rules.net.places)), real(rules, history)),
    )
    solve(queue(Deterministic(value=F(1)), 300), method="phase-type", order=4)
    assert set(seen) == {2}


def test_a_cycle_of_discrete_and_continuous_delays_depends_only_on_their_means() -> None:
    text = (
        "units none\nplace a = 1, b, c\ntimed x : a -> b ~ empirical([1, 2, 6])\ntimed y : b -> "
        "c ~ uniform(1, 3)\n"
        "timed z : c -> a ~ det(2)\nmeasure m = throughput(z)\n"
    )
    assert solve(parse(text), method="phase-type")["m"] == pytest.approx(1 / 7, rel=1e-8)


@pytest.mark.parametrize(("long", "noted"), [("50 s", True), ("5 s", False)])
def test_a_tail_that_is_not_refined_is_reported(long, noted, monkeypatch):
    monkeypatch.setattr(phasetype, "MAX_ORDER", 4)
    text = f"""place q capacity 2  timed arrive : -> q ~ exp(rate = 0.9/s)
        timed serve : q -> ~ mix(0.99: det(0.5 s), 0.01: det({long}))  measure n = E(#q)"""
    notes = solve(parse(text), "phase-type").notes
    assert any("with probability 0.01" in note for note in notes) == noted


@pytest.mark.parametrize(
    ("options", "unused"),
    [
        ({"phases": "moments2"}, []),
        ({"phases": "moments2", "order": 8, "accuracy": 1e-3}, ["order", "accuracy"]),
        ({"order": 8, "accuracy": 1e-3}, ["accuracy"]),
    ],
)
def test_options_without_effect_are_noted(options: dict[str, object], unused: list[str]) -> None:
    result = solve(queue(Uniform(low=0.0, high=2.0), 3), method="phase-type", **options)
    assert [note.split()[2] for note in result.notes if "has no effect" in note] == unused
