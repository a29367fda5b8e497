"""Fork-join rounds with shared links and servers, against recorded simulations and closed forms."""

import math
from dataclasses import replace

import numpy as np
import pytest

from spn.core.errors import AnalysisError
from spn.io.loading import load, parse
from spn.simulation import simulate
from spn.solvers import ForkJoinSolver, solve


def only(model, *names):
    return replace(
        model, measures=tuple(m for m in model.measures if m.name in names), properties=()
    )


# workers, Gbit/s, spread: steps, relative half-width (99 %); 5 s of simulation each with seed 1
SYNCHRONOUS = {
    (2, 10, 0.08): (3.91354, 3e-5),
    (4, 100, 0.08): (15.8474, 10e-5),
    (8, 100, 0.08): (26.1186, 15e-5),
    (16, 10, 0.08): (5.74462, 1e-5),
    (16, 400, 0.08): (62.9381, 29e-5),
    (16, 100, 0.1): (37.4966, 29e-5),
    (16, 100, 0.3): (35.7783, 102e-5),
    (16, 100, 1.0): (20.8374, 275e-5),
    (64, 10, 0.08): (6.02011, 40e-5),
    (64, 400, 0.08): (149.69, 58e-5),
}


@pytest.mark.parametrize(("workers", "gigabits", "spread"), SYNCHRONOUS)
def test_the_synchronous_parameter_server(workers, gigabits, spread):
    params = {"workers": workers, "bandwidth": f"{gigabits} Gbit/s", "spread": spread}
    result = solve(
        only(load("models/intro/sync_ps.spn", params=params), "steps", "training", "round"),
        method="fork-join",
    )
    steps, half_width = SYNCHRONOUS[workers, gigabits, spread]
    assert result["steps"] == pytest.approx(steps, rel=2 * half_width)
    assert result["training"] == pytest.approx(0.18 / result["round"], rel=1e-6)


@pytest.mark.parametrize(
    ("workers", "slow", "steps", "half_width"),
    [(4, 2, 9.68823, 36e-5), (16, 1.2, 37.0629, 35e-5), (32, 1.05, 46.4652, 44e-5)],
)
def test_a_straggler(workers, slow, steps, half_width):
    model = parse(f"""link down(capacity = 100 Gbit/s) link up(capacity = 100 Gbit/s)
        let n[g in 1..2] : count = [{workers - 1}, 1]
        timed absorb : -> ~ exp(mean = 12 ms) servers 1
        for g in 1..2 {{
          place a[g] = n[g], b[g], c[g], e[g]
          timed pull[g] : a[g] -> b[g] ~ 97.5 MiB over down
          timed train[g] : b[g] -> c[g] ~ lognormal(mean = 180 ms * {slow}^(g - 1), cv = 0.08) servers inf
          timed push[g] : c[g] -> e[g] ~ 97.5 MiB over up
          join absorb : n[g]*e[g] -> n[g]*a[g]
        }}
        measure steps = {workers} * throughput(absorb)""")
    result = solve(model, method="fork-join")
    assert result["steps"] == pytest.approx(steps, rel=2 * half_width)


ROUND = """units none
param n : count = 3
link wire(capacity = 1)
place a = n, b, c, d
timed x : a -> b ~ {} servers inf
timed y : b -> c ~ {}
timed z : c -> d ~ {} servers inf
immediate meet : n*d -> n*a
measure rounds = throughput(meet)
measure held = E(#b)
measure late = E(#d)
measure used = {}
"""


@pytest.mark.parametrize(
    ("first", "station", "last", "used"),
    [
        ("exp(mean = 1)", "exp(mean = 0.3) over wire", "exp(mean = 0.2)", "utilisation(wire)"),
        ("exp(mean = 1)", "exp(mean = 0.3)", "exp(mean = 0.2)", "utilisation(y)"),
        ("exp(mean = 1)", "exp(mean = 0.5) servers 2", "exp(mean = 0.2)", "utilisation(y)"),
        ("exp(mean = 0.5)", "erlang(k = 3, rate = 9)", "exp(mean = 0.01)", "utilisation(y)"),
        (
            "exp(mean = 1)",
            "exp(mean = 0.3) over wire cap 0.6",
            "exp(mean = 0.2)",
            "utilisation(wire)",
        ),
    ],
)
@pytest.mark.as_written
def test_random_work_at_a_station_is_left_to_the_markov_chain(first, station, last, used):
    model = only(parse(ROUND.format(first, station, last, used)), "rounds", "used")
    assert [d.code for d in ForkJoinSolver().check(model)] == ["E0656"]
    assert solve(model).method == "ctmc"


@pytest.mark.parametrize("station", ["det(0.3)", "det(0.3) over wire"])
@pytest.mark.as_written
def test_only_the_sum_of_tokens_at_station_and_barrier_is_known(station):
    """Two tokens: E max(A, B) + w + E(w - |A - B|)^+ + 0.5, where |A - B| is exponential."""
    model = parse(ROUND.format("exp(mean = 1)", station, "det(0.5)", "E(#b + #d)"), params={"n": 2})
    assert [d.span for d in ForkJoinSolver().check(model)] == [
        m.span for m in only(model, "held", "late").measures
    ]
    result = solve(only(model, "rounds", "used"), method="fork-join")
    length = 1.5 + 0.3 + (0.3 + math.expm1(-0.3)) + 0.5
    assert result["rounds"] == pytest.approx(1 / length, rel=1e-9)
    assert result["used"] == pytest.approx(2 * (length - 1.5) / length, rel=1e-9)


def test_a_server_in_order_with_constant_times_is_exact():
    """The barrier at 99.99 %: false alarms 1 in 10,000."""
    text = ROUND.format(
        "lognormal(mean = 1, cv = 0.3)", "det(0.3) servers 3", "det(0.5)", "utilisation(y)"
    )
    model = parse(text, params={"n": 20})
    ours = solve(only(model, "rounds"), method="fork-join")
    drawn = simulate(model, seed=5, precision=0.01, confidence=0.9999, max_seconds=20)
    assert abs(ours["rounds"] - drawn["rounds"]) <= drawn.measures["rounds"].half_width


@pytest.mark.parametrize(
    ("text", "code", "message"),
    [
        (
            "link w(capacity = 1)\nplace a = 2, b, c = 2, d\ntimed x : a -> b ~ det(1) over w "
            "share 2\ntimed y : c -> d ~ det(1) over w\n"
            "immediate m : 2*b, 2*d -> 2*a, 2*c",
            "E0656",
            "different shares",
        ),
        (
            "link w(capacity = 1)\nlink v(capacity = 1)\nplace a = 2, b\ntimed x : a -> b ~ "
            "det(1) over w, v\nimmediate m : 2*b -> 2*a",
            "E0656",
            "2 links",
        ),
        (
            "link w(capacity = 1)\nplace a = 3, b\ntimed x : a -> b ~ det(1) over w servers 2\n"
            "immediate m : 3*b -> 3*a",
            "E0656",
            "2 servers",
        ),
        (
            "place a = 2, b\ntimed x : a -> b ~ det(1) when #b < 1  servers 1\ntimed y : b -> a ~ exp(rate "
            "= 1)",
            "E0656",
            "condition",
        ),
    ],
)
def test_unsupported_contention_is_rejected(text, code, message):
    model = parse(f"units none\n{text}\nmeasure q = E(#a)\n")
    diagnostics = ForkJoinSolver().check(model)
    assert any(d.code == code and message in d.message for d in diagnostics), [
        d.message for d in diagnostics
    ]
    with pytest.raises(AnalysisError):
        solve(model, method="fork-join")


@pytest.mark.parametrize(("alpha", "seconds"), [(1.5, 0.08), (2.2, 0.0008)])
def test_heavy_tail_before_a_link(alpha: float, seconds: float) -> None:
    """The round is the maximum of X_(k) + (n - k + 1) c. Five standard errors: false alarm 1e-6."""
    n, samples = 64, 20_000
    text = f"""units none  link wire(capacity = 1)  place a = {n}, m, b
        timed work : a -> m ~ pareto(alpha = {alpha}, scale = 0.1) servers inf
        timed send : m -> b ~ {seconds} over wire  immediate meet : {n}*b -> {n}*a
        measure x = 1 / throughput(meet)"""
    arrivals = np.sort(0.1 * (1 + np.random.default_rng(1).pareto(alpha, (samples, n))))
    waits = (arrivals + seconds * np.arange(n, 0, -1)).max(axis=1) - arrivals[:, -1]
    last = 0.1 * math.gamma(n + 1) * math.gamma(1 - 1 / alpha) / math.gamma(n + 1 - 1 / alpha)
    result = solve(parse(text), "fork-join")
    assert result.converged
    assert result["x"] == pytest.approx(last + waits.mean(), abs=5 * waits.std() / samples**0.5)
