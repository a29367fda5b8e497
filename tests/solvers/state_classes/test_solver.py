"""Concurrent general clocks against closed forms, other solvers and simulation."""

from __future__ import annotations

import pytest

from spn.core.errors import AnalysisError
from spn.core.result import Result
from spn.io.loading import parse
from spn.simulation import simulate
from spn.solvers import StateClassSolver, solve

CYCLES = """units none
place a = 1, b = 1, c, d
timed s : a -> c ~ {}
timed t : b -> d ~ {}
timed u : c -> a ~ {}
timed v : d -> b ~ {}
measure first = P(#a == 1)
measure both = P(#a == 1 and #b == 1)
measure x = throughput(t)
"""
BARRIER = """units none
place w = {0}, d
timed s : w -> d ~ uniform(0.5, 1.5) servers inf
immediate all : {0}*d -> {0}*w
measure x = throughput(all)
"""
PRIORITY = """units none
place high, low
timed come : -> high ~ exp(rate = 0.3) when #high < 2
timed too : -> low ~ exp(rate = 0.4) when #low < 2
timed serve : high -> ~ {}
timed work : low -> ~ {} memory {} when #high == 0
measure x = throughput(work)
measure l = E(#low)
measure idle = P(#high + #low == 0)
"""


def exact(text: str) -> Result:
    result = solve(parse(text), method=StateClassSolver(algorithm="clock-ages"))
    assert result.converged
    assert result.residual is not None and result.residual < 1e-11
    return result


@pytest.mark.slow
def test_two_independent_workers() -> None:
    """The fraction of time both are at work is the product of the two."""
    result = exact(CYCLES.format("uniform(0, 1)", "uniform(0.2, 2)", "exp(rate = 1)", "det(0.5)"))
    shares = 0.5 / 1.5, 1.1 / 1.6
    assert result["first"] == pytest.approx(shares[0], rel=1e-11)
    assert result["both"] == pytest.approx(shares[0] * shares[1], rel=1e-11)
    assert result["x"] == pytest.approx(1 / 1.6, rel=1e-11)


def test_auto_selects_state_classes_for_concurrent_clocks() -> None:
    result = solve(
        parse(
            CYCLES.format(
                "uniform(0, 1)",
                "triangular(low = 0, mode = 1, high = 2)",
                "exp(rate = 1)",
                "exp(rate = 2)",
            )
        )
    )
    assert result.method == "state-classes"
    assert result["both"] == pytest.approx(0.5 / 1.5 * 1.0 / 1.5, rel=1e-11)
    assert "s, t" in result.reason


@pytest.mark.parametrize(
    ("n", "rounds"),
    [
        (2, 0.8571428571428571),
        (4, 0.7692307692307693),
        pytest.param(8, 0.72, marks=pytest.mark.slow),
    ],
)
def test_workers_that_start_together_have_one_age(n: int, rounds: float) -> None:
    """The mean of the largest of n uniform(0.5, 1.5) is 0.5 + n / (n + 1)."""
    result = exact(BARRIER.format(n))
    assert result["x"] == pytest.approx(rounds, rel=1e-12)
    assert result["x"] == pytest.approx(1 / (0.5 + n / (n + 1)), rel=1e-12)


@pytest.mark.slow
@pytest.mark.parametrize("memory", ["resume", "restart"])
def test_preemption_matches_ctmc(memory: str) -> None:
    text = PRIORITY.format(
        "erlang(2, mean = 1)", "hyperexp(probs = [0.4, 0.6], rates = [1, 3])", memory
    )
    ours, chain = exact(text), solve(parse(text), method="ctmc")
    for name in ours.measures:
        assert ours[name] == pytest.approx(chain[name], rel=1e-10), name


def test_preemption_matches_mrp() -> None:
    """That of the interruptions is exponential: then the classes and the embedded chain solve the
    same net.
    """
    text = PRIORITY.format("exp(rate = 1)", "uniform(0.2, 1.4)", "resume")
    ours, other = exact(text), solve(parse(text), method="mrp")
    for name in ours.measures:
        assert ours[name] == pytest.approx(other[name], rel=1e-10), name


@pytest.mark.slow
def test_a_producer_and_a_consumer_lie_in_the_intervals_of_the_simulator() -> None:
    """At 99.99 % for two values each: a false alarm 1 in 2,500 at most."""
    for text in (
        "units none place free = 3, full timed p : free -> full ~ uniform(0.5, 1.5) timed c : "
        "full -> free ~ det(0.9)"
        " measure x = throughput(p) measure l = E(#full)",
        PRIORITY.format("uniform(0, 2)", "det(1)", "resume"),
    ):
        ours, drawn = exact(text), simulate(parse(text), seed=3, precision=0.01, confidence=0.9999)
        for name, v in drawn.measures.items():
            assert v.half_width is not None
            assert abs(v.value - ours[name]) <= v.half_width, name


def test_servers_whose_clocks_are_stopped_at_random() -> None:
    text = """units none
        place q = 2, f
        timed s : q -> f ~ erlang(2, mean = 1) servers 2
        timed back : 2*f -> 2*q ~ exp(rate = 1)
        timed take : q -> f ~ exp(rate = 0.3)
        measure l = E(#q)
        measure x = throughput(s)
        measure n = quantile(0.9, #q)
    """
    ours, chain = exact(text), solve(parse(text), method="ctmc")
    for name in ours.measures:
        assert ours[name] == pytest.approx(chain[name], rel=1e-10), name


def test_recurrent_classes_have_their_probabilities() -> None:
    """Beside a clock of its own, weights 1:3 lead into det(1)/exp(1) or det(1)/exp(3): 0.125 and
    0.5625 of the time in the constants.
    """
    result = exact("""units none
        place start = 1, a, b, c, d, k = 1
        timed tick : k -> k ~ uniform(0, 1)
        immediate left : start -> a weight 1
        immediate right : start -> b weight 3
        timed s : a -> c ~ det(1)
        timed t : c -> a ~ exp(rate = 1)
        timed u : b -> d ~ det(1)
        timed v : d -> b ~ exp(rate = 3)
        measure one = P(#a == 1)
        measure two = P(#b == 1)
        measure ticks = throughput(tick)
    """)
    assert {n: v.value for n, v in result.measures.items()} == pytest.approx(
        {"one": 0.125, "two": 0.5625, "ticks": 2.0}, rel=1e-11
    )
    assert [c.probability for c in result.classes] == pytest.approx([0.25, 0.75])


def test_absorbing_net() -> None:
    result = exact("""units none
        place a = 1, b = 1, c
        timed s : a -> c ~ uniform(0, 1)
        timed t : b -> c ~ uniform(0, 2)
        measure l = E(#c)
        measure x = throughput(s)
    """)
    assert (result["l"], result["x"]) == (pytest.approx(2.0), 0.0)
    assert [c.kind for c in result.classes] == ["dead"]


@pytest.mark.parametrize(
    ("text", "says"),
    [
        (
            "place a = 1, b = 1, c = 1 timed s : a -> a ~ uniform(0, 1) timed t : b -> b ~ "
            "uniform(0, 2) timed u : c -> c ~ uniform(0, 3)",
            "independent ages, in marking a=1, b=1, c=1",
        ),
        (
            "place a = 1, b = 1 timed s : a -> a ~ det(2) timed t : b -> b ~ det(3)",
            "s and t may expire at the same time",
        ),
        (
            "place a = 2 timed s : a -> a ~ uniform(0, 1) speed #a + 1 timed t : a -> ~ "
            "exp(rate = 1)",
            "changes its speed",
        ),
    ],
)
def test_errors_name_transitions_and_lines(text: str, says: str) -> None:
    with pytest.raises(AnalysisError, match=says) as e:
        StateClassSolver(algorithm="clock-ages").solve(
            parse(f"units none {text} measure x = throughput(s)")
        )
    assert {d.code for d in e.value.diagnostics} == {"E0694"}
    assert e.value.diagnostics[0].span is not None
