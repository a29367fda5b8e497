"""Firing sequences that are called feasible occur in simulated runs.

A feasible sequence with a probability of at least 1e-3 is missed with a probability of 2e-9.
"""

import math

import numpy as np
import pytest

import spn
from spn.core.compiled import compile_net
from spn.core.net import semantics
from spn.core.net.model import Net, initial_marking
from spn.simulation.engines.compiled import CompiledTrajectory
from spn.statespace.witness import is_schedulable
from tests.oracles.verdicts import random_net

LENGTH, RUNS = 4, 20_000


def find_unobserved(net: Net) -> tuple[int, set[tuple[int, ...]]]:
    """Return the number of schedulable sequences, and those that no run begins with."""
    rules, paths = semantics.rules(net), {tuple[int, ...](): initial_marking(net)}
    for _ in range(LENGTH):
        paths = {
            (*path, t): semantics.fire(rules, t, marking)
            for path, marking in paths.items()
            for t in semantics.may_fire(rules, marking)
        }
    missing = {x for x in paths if is_schedulable(net, [net.transitions[t].name for t in x])}
    count, compiled = len(missing), compile_net(net)
    for seed in range(RUNS):
        if not missing:
            break
        engine = CompiledTrajectory(compiled, np.random.default_rng(seed))
        engine.take_log()
        engine.run(LENGTH, math.inf)
        missing.discard(tuple(engine.take_log()["transition"][:LENGTH].tolist()))
    return count, missing


def test_schedulable_sequences_occur() -> None:
    results = [find_unobserved(spn.parse(random_net(seed)).net) for seed in range(1, 40, 2)]
    assert sum(count for count, _ in results) > 20
    assert not any(missing for _, missing in results)


@pytest.mark.parametrize(("earliest", "is_feasible"), [(1.999999, True), (2, False), (3, False)])
@pytest.mark.parametrize("unit", ["ns", "d"])
def test_ranges_must_overlap(earliest: float, is_feasible: bool, unit: str) -> None:
    text = f"""place a = 1  timed work : a -> ~ uniform(1 {unit}, 2 {unit})
        timed stop : a -> ~ uniform({earliest} {unit}, 4 {unit})"""
    assert is_schedulable(spn.parse(text).net, ["stop"]) == is_feasible
