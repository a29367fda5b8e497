"""Coverage of crossings, selections and differences against exact values.

Each bound on the number of correct seeds is binomial, with a false-alarm probability below 1e-3.
"""

from typing import Any

import pytest
from scipy.stats import binom

import spn
from spn.core.model import Model

QUEUE = """
units none
param load : number = {load}
place free = {room}, q
timed arrive : free -> q ~ exp(rate = load) servers 1
timed serve : q -> free ~ {distribution} servers {servers}
measure n = E(#q)
measure served = throughput(serve)
measure exact = E(#q) over 2..30
"""
ALARM = 1e-3


def queue(servers: int, distribution: str, load: float = 0.8, room: int = 20) -> Model:
    return spn.parse(
        QUEUE.format(servers=servers, distribution=distribution, load=load, room=room),
        name=f"{servers} of {distribution} at {load}",
    )


def least(promised: float, seeds: int) -> int:
    return int(binom.ppf(ALARM, seeds, promised))


def most(promised: float, seeds: int) -> int:
    return int(binom.ppf(1 - ALARM, seeds, promised))


def test_crossings() -> None:
    seeds, models = 20, [queue(1, "exp(rate = 1.6)"), queue(2, "exp(rate = 1)")]
    search = {"crossing": ("load", 0.2, 1.6)}
    exact = spn.compare(models, measure="exact", **search).details["crossings"][0]["at"]
    options = {"horizon": 30.0, "warmup": 2.0, "replications": 20, "confidence": 0.8, **search}
    brackets = [spn.compare(models, seed=s, **options).details["crossings"] for s in range(seeds)]
    assert any(brackets)
    assert sum(all(c["low"] <= exact <= c["high"] for c in own) for own in brackets) >= least(
        0.8, seeds
    )


@pytest.mark.parametrize("shared", [True, False])
def test_selection_where_the_best_is_better_by_the_indifference(shared: bool) -> None:
    """The right queue of three in 75 % of 100 seeds or more, two being worse by exactly what would
    not matter (slippage); with random numbers that they share, and with other names of transitions
    and so independent ones.
    """
    seeds = 100

    def named(name: str, rate: float) -> Model:
        text = QUEUE.format(servers=1, distribution=f"exp(rate = {rate})", load=0.8, room=20)
        return spn.parse(
            text
            if shared
            else text.replace("arrive", f"arrive_{name}")
            .replace("timed serve ", f"timed serve_{name} ")
            .replace("(serve)", f"(serve_{name})"),
            name=name,
        )

    models = [named("a", 1.0), named("b", 1.2), named("c", 1.0)]
    values = [spn.solve(m, method="ctmc")["exact"] for m in models]
    options: dict[str, Any] = {
        "horizon": 30.0,
        "warmup": 2.0,
        "best": "min",
        "indifference": values[0] - values[1],
    }
    expected = sum(
        spn.compare(
            models, confidence=0.75, replications=6, seed=seed, n_jobs=1, **options
        ).details["best"]
        == "b"
        for seed in range(seeds)
    )
    assert expected >= least(0.75, seeds), f"{expected} of {seeds}"


def test_a_difference_by_inversion() -> None:
    """90 % intervals for the difference of a gamma and an exponential service, 16 replications, 100
    seeds.
    """
    seeds, models = (
        100,
        [queue(1, "exp(mean = 1)", room=6), queue(1, "erlang(2, mean = 1)", room=6)],
    )
    expected = (
        spn.solve(models[1], method="ctmc")["exact"] - spn.solve(models[0], method="ctmc")["exact"]
    )
    hits = 0
    for seed in range(seeds):
        table = spn.compare(
            models,
            difference=True,
            n_jobs=1,
            horizon=30.0,
            warmup=2.0,
            seed=seed,
            replications=16,
            confidence=0.9,
        )
        gap = table.rows[1].measures["difference"]
        hits += gap.low <= expected <= gap.high
    assert least(0.88, seeds) <= hits <= most(0.92, seeds), f"{hits} of {seeds}"
