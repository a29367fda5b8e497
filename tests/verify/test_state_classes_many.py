"""Classes of clock ages: random nets of phase-type clocks against the chain of their phases."""

from __future__ import annotations

import random

import pytest

from spn.core.errors import AnalysisError
from spn.io.loading import parse
from spn.solvers import StateClassSolver, solve

DISTRIBUTIONS = [
    "erlang(2, mean = 1)",
    "erlang(3, mean = 0.7)",
    "hyperexp(probs = [0.4, 0.6], rates = [1, 3])",
]
PLACES = ["p0", "p1", "p2", "p3"]


def random_net(seed: int) -> str:
    """Up to two general clocks among exponential ones, with memories, servers, guards, tests,
    resets and an immediate.
    """
    r = random.Random(seed)
    lines = ["units none", *(f"place {p} = {r.choice([0, 1, 1])}" for p in PLACES), "place key = 1"]
    general = r.randint(1, 2)
    for i in range(r.randint(3, 5)):
        a, b = r.sample(PLACES, 2)
        distribution = (
            r.choice(DISTRIBUTIONS) if i < general else f"exp(rate = {r.choice([0.5, 1, 2, 3])})"
        )
        memory = r.choice(["", " memory resume"]) if i < general else ""
        test = f", ?{r.choice(PLACES)}" if r.random() < 0.2 else ""
        guard = f" when #{r.choice(PLACES)} {r.choice(['< 2', '> 0'])}" if r.random() < 0.35 else ""
        resets = " resets t0" if i >= general and r.random() < 0.15 else ""
        lines.append(f"timed t{i} : {a}{test} -> {b} ~ {distribution}{memory}{guard}{resets}")
        lines.append(f"measure x{i} = throughput(t{i})")
    if r.random() < 0.4:
        a, b, c = r.sample(PLACES, 3)
        lines.append(f"immediate meet : {a}, {b} -> {c}, key when #key < 3")
    return "\n".join([*lines, *(f"measure e{p} = E(#{p})" for p in PLACES)])


@pytest.mark.parametrize("seed", range(40))
def test_random_nets_have_the_values_of_the_chain_of_phases(seed: int) -> None:
    model = parse(random_net(seed))
    try:
        ours = StateClassSolver(algorithm="clock-ages").solve(model)
    except AnalysisError as error:
        assert {d.code for d in error.diagnostics} <= {"E0694", "E0600"}
        return
    chain = solve(model, method="ctmc")
    for name, v in ours.measures.items():
        assert v.value == pytest.approx(chain[name], rel=1e-8, abs=1e-10, nan_ok=True), name
