"""Transitions that fire often, but rarely lose a token.

Twice the interval of a converged result misses the true value with probability 1e-4.
"""

from __future__ import annotations

import pytest

import spn
from tests.simulation.estimators.test_convergence import parse

WORKERS = """place computing = 4, waiting, saving, disk = 1  measure x = throughput(compute)
    timed compute : computing -> waiting ~ lognormal(mean = 1, cv = 0.3) servers inf
    immediate start : waiting, disk -> saving
    timed save : saving -> computing, disk ~ det(5e-3)
"""


@pytest.mark.parametrize(
    "crash",
    [
        "timed crash : flush waiting -> ~ exp(mean = 100)",
        "timed crash : flush waiting -> ~ det(100)",
        "timed crash : #waiting*waiting -> ~ uniform(50, 150) servers 1",
        """place down  timed crash : -> down ~ exp(mean = 100)
        immediate drop : down, flush waiting ->""",
    ],
)
def test_workers_that_are_lost_for_good(crash: str) -> None:
    """Workers wait and are lost until one is left, so x is 1 / 1.005, although it starts near 4."""
    result = spn.simulate(parse(WORKERS + crash), seed=1, n_jobs=1, max_firings=2e6)
    assert not result.converged
    assert any("crash fires while #waiting >= 1" in note for note in result.notes)


@pytest.mark.parametrize(
    ("text", "expected"),
    [
        (
            WORKERS + "timed crash : flush waiting -> #waiting*computing ~ exp(mean = 100)",
            4 / 1.005,
        ),
        (
            """place queue  timed arrive : -> queue ~ uniform(0.5, 1.5)
            timed serve : queue -> ~ det(1e-3) servers 1  measure x = throughput(serve)
            timed crash : flush queue -> ~ exp(mean = 100)""",
            1,
        ),
        (
            """place job = 1, sent  measure x = throughput(receive)
            timed tick : job, flush sent -> sent ~ uniform(0.5, 1.5)
            timed receive : sent -> job ~ det(1e-3)""",
            1 / 1.001,
        ),
    ],
)
def test_harmless_flush(text: str, expected: float) -> None:
    result = spn.simulate(parse(text), seed=1, n_jobs=1)
    assert result.converged
    assert result["x"] == pytest.approx(expected, abs=2 * (result.measures["x"].error or 0))


def test_loss_that_delays_a_first_passage() -> None:
    """The mean is 100 + 1e-5 * 1e7 = 200, but almost all replications take about 100."""
    text = """place job = 1, sent, done  measure x = E(time until #done >= 100)
        timed work : job -> sent ~ uniform(0.5, 1.5) servers 1
        timed receive : sent -> job, done ~ det(1e-5) servers 1
        timed crash : flush sent -> ~ exp(mean = 100)
        timed restore : !job, !sent -> job ~ det(1e7)"""
    result = spn.simulate(parse(text), seed=1, n_jobs=1, max_firings=5e6)
    assert not result.converged
    assert any("crash fires while #sent >= 1" in note for note in result.notes)


@pytest.mark.parametrize(
    ("workers", "arcs", "rate", "is_lossy"),
    [
        (4, "flush b -> a", 1e6, True),
        (4, "b, flush b -> a", 1e6, True),
        (12, "flush b -> min(#b, 6)*a", 80, True),
        (12, "b -> (#b < 8)*a", 60, True),
        (4, "flush b -> #b*a", 1e6, False),
        (12, "min(#b, 6)*b -> min(#b, 6)*a", 80, False),
    ],
)
def test_batch_that_rarely_exceeds_its_limit(
    workers: int, arcs: str, rate: float, is_lossy: bool
) -> None:
    model = parse(f"""place a = {workers}, b  measure x = throughput(work)
        timed work : a -> b ~ exp(mean = 1) servers inf
        timed batch : {arcs} ~ exp(rate = {rate}) servers 1 when #b > 0""")
    result = spn.simulate(model, seed=1, n_jobs=1, max_firings=2e6)
    assert result.converged != is_lossy
    if result.converged:
        expected = spn.solve(model, method="ctmc")["x"]
        assert result["x"] == pytest.approx(expected, abs=2 * (result.measures["x"].error or 0))


def test_limit_that_no_pilot_reaches() -> None:
    """Only 6 workers remain in the long run, so x is about 6 / 1.01 instead of 12 / 1.01."""
    text = """place a = 12, b  measure x = throughput(work)
        timed work : a -> b ~ lognormal(mean = 1, cv = 0.5) servers inf
        timed batch : flush b -> min(#b, 6)*a ~ det(0.02)"""
    result = spn.simulate(parse(text), seed=1, n_jobs=1, max_firings=2e6)
    assert not result.converged
    assert any("batch fires while #b >= 7" in note for note in result.notes)


def test_flush_after_a_transfer() -> None:
    text = """place computing = 4, waiting, saving, disk = 1  link up(capacity = 1 MB/s)
        timed compute : computing -> waiting ~ lognormal(mean = 1 s, cv = 0.3) servers inf
        immediate start : waiting, disk -> saving  measure x = throughput(compute)
        timed save : saving -> computing, disk ~ det(5 ms)
        timed swap : flush waiting -> ~ exp(mean = 100 MB) over up servers 1"""
    result = spn.simulate(spn.parse(text), seed=1, n_jobs=1, max_firings=2e6)
    assert not result.converged
    assert any("swap fires while #waiting >= 1" in note for note in result.notes)


@pytest.mark.parametrize(
    ("arcs", "is_lossy"),
    [
        ("flush b, #c*c -> (min(#b, #limit) + #c)*a", True),
        ("flush b, flush c -> min(#b + #c, 6)*a", True),
        ("min(#b, #limit)*b, flush c -> (min(#b, #limit) + #c)*a", False),
        ("flush b, flush c -> (#b + #c)*a", False),
    ],
)
def test_batch_that_depends_on_several_places(arcs: str, is_lossy: bool) -> None:
    model = parse(f"""place a = 12, b, c, limit = 6  measure x = throughput(work)
        timed work : a -> b ~ exp(mean = 1) servers inf
        timed evaluate : a -> c ~ exp(mean = 10) servers inf
        timed batch : {arcs} ~ erlang(4, mean = 0.02) servers 1""")
    result = spn.simulate(model, seed=1, n_jobs=1, max_firings=2e6)
    assert result.converged != is_lossy
    if result.converged:
        expected = spn.solve(model, method="ctmc")["x"]
        assert result["x"] == pytest.approx(expected, abs=2 * (result.measures["x"].error or 0))
