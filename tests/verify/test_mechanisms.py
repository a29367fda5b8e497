"""Long simulations of the library's mechanisms, each with a false-alarm probability of 1e-4."""

import json
from pathlib import Path

import pytest

import spn
from tests.models.test_mechanisms import FINE, IDEAL, INSTANT, check, solve
from tests.oracles.clusters import Cluster, Step

SEPARATE = Path(__file__).parents[1] / "data" / "separate_nets.json"


@pytest.mark.parametrize(
    ("name", "params", "other"),
    [
        ("async_ps", IDEAL, "intro/async_ps"),
        ("sync_ps", IDEAL, "intro/sync_ps"),
        ("all_reduce", {}, "intro/ring"),
        ("local_sgd", {"period": 1}, "intro/ring"),
        ("backup_workers", {"backups": 0}, "sync_ps"),
        ("k_batch", {"needed": 1}, "async_ps"),
    ],
)
def test_limiting_cases(name, params, other):
    expected = solve(other, "steps")
    check(solve(name, "steps", **params), expected.value, expected.half_width)


@pytest.mark.parametrize(
    ("name", "params", "steps"),
    [
        ("backup_workers", {}, 3 / (1 / 4 + 1 / 3 + 1 / 2)),
        ("k_async", {}, 2 / (1 / 4 + 1 / 3)),
        ("k_batch_sync", {}, 4),
        ("gossip", {}, 2 / (1 / 4 + 1 / 3)),
        ("ssp", {"workers": 2, "bound": 1}, 2 * 4 / 5),  # a random walk on five leads
    ],
)
def test_exponential_workers(name, params, steps):
    check(solve(name, "steps", step="exp(mean = 1 s)", update=0, **INSTANT, **params), steps)


@pytest.mark.parametrize(
    ("name", "rule"),
    [("sync_ps", {"sync": True}), ("backup_workers", {"first": 2, "drop": True})],
)
def test_against_an_independent_simulator(name, rule):
    operations = [(1, (), (0,)), (3, (0,), (1,)), (2, (1,), ())]
    step = Step(0, operations, [(1, 0), (3, 0)], [(2, 0, (1,)), (2, 0, (2,))], [(0.5, 0, (0, 1))])
    expected = Cluster(step, 3, 1, 2, 2, slowest=1.7, **rule).run(5000) / 5000
    params = {"workers": 3, "slowest": 1.7, "compute": 6, "size": 4, "bandwidth": 2}
    check(
        solve(name, "steps", apply="det(0.5 s)", spread=0, **params, **FINE, **IDEAL),
        expected,
        3 / 5000,
    )


@pytest.mark.parametrize(
    ("name", "workers", "notes"),
    [
        ("local_sgd", 1024, []),
        # One worker is a backup, so each round discards 1 of 256 gradients.
        (
            "backup_workers",
            256,
            ["0.39 % of the gradients are discarded by cancel, and do not count as steps"],
        ),
    ],
)
def test_a_large_barrier_does_not_seem_to_drift(name, workers, notes):
    result = spn.simulate(
        spn.load(f"sgd/{name}.spn", workers=workers), seed=1, n_jobs=1, max_firings=20_000_000
    )
    assert result.converged
    assert list(result.warnings()) == notes


@pytest.mark.parametrize(
    ("name", "expected"),
    [
        ("gpipe", 47.825295169),
        ("1f1b", 47.374857420),
        ("interleaved", 40.461417119),
        ("zero_bubble", 38.703001807),
    ],
)
def test_exponential_pipelines(name, expected):
    """The expected values come from independently built Markov chains."""
    check(solve(name, update=0, activation=0, step="exp(mean = 96 s)", correlated=False), expected)


def test_weibull_failures():
    """The expected value is a renewal-reward sum."""
    failure = "weibull(shape = 0.5, scale = 90 min)"
    check(solve("checkpoint", "goodput", interval=1800, failure=failure), 0.756023016)


@pytest.mark.parametrize("case", json.loads(SEPARATE.read_text()), ids=lambda case: case["name"])
def test_agrees_with_separately_written_nets(case):
    """Those nets had no components or folding. Twice their 95 % half-width is 3.9 standard errors."""
    check(solve(case["name"], "steps", **case["params"]), case["steps"], 2 * case["half_width"])
