"""Throughput of the library's mechanisms against closed forms and each other.

Simulations have a fixed seed, and each comparison a false-alarm probability of 1e-4.
"""

from dataclasses import replace

import numpy as np
import pytest

import spn
from spn.cli.main import main
from tests.models.shipped import MECHANISMS

CONSTANT = {"spread": 0, "apply": "det(update)"}
INSTANT = {"bandwidth": "1e4 TB/s"}
IDEAL = {"sharing": "ideal"}
PIPELINE = {"compute": 96, "spread": 0, "update": 0, "activation": 0}  # F = B = W = 1 s
FINE = {
    "layers": 2,
    "forward_time": [1, 2],
    "backward_time": [2, 1],
    "parameter_bytes": [1, 3],
    "gradient_bytes": [2, 2],
}


def solve(name, measure="step_time", precision=0.005, **params):
    model = spn.load(f"{name}.spn" if "/" in name else f"sgd/{name}.spn", params=params)
    assert not model.warnings
    model = replace(
        model,
        properties=(),
        overrides=(),
        measures=tuple(m for m in model.measures if m.name == measure),
    )
    method = "auto" if params.get("spread") == 0 or name == "checkpoint" else "simulate"
    return spn.solve(
        model, method, seed=1, confidence=0.9999, precision=precision, n_jobs=1
    ).measures[measure]


def check(estimate, expected, slack=0.0):
    assert estimate.value == pytest.approx(
        expected, rel=1e-6, abs=(estimate.half_width or 0) + slack
    )


@pytest.mark.parametrize("workload", [{}, {**FINE, "accumulation": 2}], ids=["coarse", "fine"])
@pytest.mark.parametrize("name", MECHANISMS)
def test_all_agree_with_one_worker_and_an_instant_network(name, workload):
    estimate = solve(name, workers=1, **CONSTANT, **INSTANT, **workload)
    check(estimate, 0.18 * workload.get("accumulation", 1) + 0.012)


@pytest.mark.parametrize(
    ("name", "params"),
    [
        ("all_reduce", {}),
        ("overlap", {}),
        ("zero1", {}),
        ("fsdp", {"layers": 3}),
        ("local_sgd", {"period": 1}),
        ("sync_ps", {"layers": 2}),
        ("backup_workers", {"backups": 0}),
        ("k_async", {"needed": 4}),
        ("ssp", {"bound": 0}),
        ("gpipe", {"stages": 1, "microbatches": 1}),
    ],
)
def test_all_barriers_agree_with_an_instant_network(name, params):
    """The largest of four uniform times has the mean 4/5."""
    check(solve(name, precision=0.02, step="uniform(0 s, 1 s)", update=0, **INSTANT, **params), 0.8)


@pytest.mark.heavy
@pytest.mark.parametrize(
    ("name", "constant", "delayed", "unequal"),
    [
        ("gpipe", 33, 34.5, 45),
        ("1f1b", 33, 37, 42),
        ("interleaved", 28.5, 32, 37.5),
        ("zero_bubble", 27, 30, 38),
    ],
)
def test_pipelines(name, constant, delayed, unequal):
    """Table 2 of Qi et al. (2024), and an independent calculation of the other cases."""
    check(solve(name, **PIPELINE), constant)
    check(solve(name, **PIPELINE, delay=0.25), delayed)
    check(solve(name, **PIPELINE | {"activation": 1}, bandwidth=4), delayed)
    check(solve(name, **PIPELINE, load=[1, 1.5, 1, 1]), unequal)


def test_a_blocking_send_lengthens_the_pass():
    """GPipe takes the sum of all passes, and m - 1 times the longest of each direction."""
    step = 4 * 3 + 6 * 0.25 + 7 * (1.25 + 2.25)
    check(solve("gpipe", **PIPELINE, delay=0.25, blocking=True), step)
    check(solve("gpipe", **PIPELINE | {"activation": 1}, bandwidth=4, blocking=True), step)


@pytest.mark.parametrize(("correlated", "expected"), [(True, 24.68359375), (False, 22.272742957)])
def test_a_long_microbatch_is_long_everywhere(correlated, expected):
    """The expected values enumerate all draws."""
    shape = {"workers": 8, "stages": 2, "microbatches": 2, "update": 0, "activation": 0}
    check(
        solve(
            "1f1b",
            precision=0.02,
            step="empirical([12 s, 36 s])",
            correlated=correlated,
            **shape,
            **INSTANT,
        ),
        expected,
    )


ZERO = {"workers": 64, "size": 15e9, "bandwidth": 25e9, "compute": 1}
SMALL = {"workers": 8, "size": 8, "bandwidth": 1, "compute": 1}
LAYERS = {"workers": 2, "layers": 4, "compute": 36, "bandwidth": 1}


@pytest.mark.parametrize(
    ("name", "params", "expected"),
    [
        ("all_reduce", ZERO, 1 + 1.18125),
        ("zero1", ZERO, 1 + 1.18125),
        ("fsdp", ZERO, 1 + 1.771875),
        ("fsdp", {**ZERO, "shards": 1}, 1 + 1.18125),
        ("fsdp", {**ZERO, "accumulation": 2}, 2 * 2.771875),
        ("fsdp", {**SMALL, "shards": 4}, 1 + 3 * 6 + 2),
        # Forward g + f + (L - 1) max(g, f), then the backward pass and the last reduce-scatter.
        ("fsdp", {**LAYERS, "size": 16, "reshard": False}, 14 + 24 + 2),
        ("fsdp", {**LAYERS, "size": 40, "reshard": False}, 23 + 24 + 5),
        ("fsdp", {**LAYERS, "size": 16, "prefetch": 0}, 36 + 8 * 2 + 2),
        ("all_reduce", {**SMALL, "accumulation": 3, "compression": 0.5}, 3 + 7),
        ("all_reduce", {**SMALL, "algorithm": "tree", "delay": 1}, 1 + 6 * 9),
        ("all_reduce", {**SMALL, "algorithm": "halving_doubling", "delay": 1}, 1 + 14 + 6),
        (
            "hierarchical",
            {**SMALL, "per_node": 4, "local_bandwidth": 4, "oversubscription": 2},
            1 + 3 + 16,
        ),
        ("all_reduce", {**SMALL, "per_node": 4, "local_bandwidth": 4}, 1 + 14),
        ("diloco", {**SMALL, "size": 4e9, "bandwidth": "1 Gbit/s"}, 1.56),
    ],
)
def test_collectives(name, params, expected):
    check(solve(name, spread=0, update=0, **params), expected)


@pytest.mark.parametrize(
    ("params", "expected"),
    [
        ({"shards": 2, "shard_size": [1, 3]}, 1 + 2 * 12),
        ({"shards": 2, "colocated": True}, 1 + 2 * 4),
        ({"oversubscription": 4}, 1 + 2 * 32),
        ({"sharing": "tcp", "unfairness": 0}, 1 + 2 * 16),  # a barrier empties the queue
        ({"workers": 1, "layers": 2, "compute": 30}, 4 + 30 + 4),
        ({"workers": 1, "layers": 2, "compute": 30, "order": "reverse"}, 8 + 30 + 4),
        ({"workers": 1, "layers": 2, "compute": 30, "order": "random"}, 6 + 30 + 4),
    ],
)
def test_server_networks(params, expected):
    params = SMALL | IDEAL | {"workers": 2} | params
    check(solve("sync_ps", step="det(compute)", update=0, **params), expected)


@pytest.mark.parametrize("name", ["zero1", "fsdp"])
def test_a_sharded_update_has_its_own_barrier(name):
    """A step is the largest of four uniform passes plus the largest of four uniform updates."""
    times = dict.fromkeys(("step", "apply"), "uniform(0 s, 1 s)")
    check(solve(name, precision=0.02, layers=2, **times, **INSTANT), 1.6)


def test_checkpoints():
    """Daly's formula."""
    check(solve("checkpoint", "goodput"), 0.732023810)
    check(solve("checkpoint", "best_interval"), 39.160632 * 60)
    check(solve("checkpoint", "goodput", interval=1800), 0.726473584)


@pytest.mark.parametrize(
    ("name", "params", "advice"),
    [
        (
            "1f1b",
            {"stages": 3},
            "configuration: stages must divide workers, got stages = 3, workers = 4",
        ),
        ("fsdp", {"shards": 3}, "must divide workers"),
        ("interleaved", {"microbatches": 6}, "must divide microbatches"),
        (
            "gpipe",
            {"workers": 6, "stages": 3, "per_node": 2},
            "divisor of per_node, got stages = 3, per_node = 2",
        ),
        ("gpipe", {"stages": 9}, "range 1..workers, here 1..4"),
        ("gpipe", {"slow_every": 1}, "no parameter"),
        ("all_reduce", {"slow_every": -1}, "outside its range"),
    ],
)
def test_invalid_configurations(name, params, advice):
    with pytest.raises(spn.ModelError, match=advice):
        spn.load(f"sgd/{name}.spn", params=params)


def test_the_straggler_is_one_of_the_workers():
    params = {"workers": 2, "spread": 0, "apply": "det(0 s)", "size": "1 GB", "bandwidth": "1 GB/s"}
    model = spn.load("sgd/sync_ps_straggler.spn", compute=3, **params)
    assert spn.solve(model)["step_time"] == pytest.approx(2 + 2 * 3 + 1)


@pytest.mark.parametrize(("period", "warns"), [("0s", True), ("1s", False)])
def test_a_parameter_without_effect_is_reported(capsys, period, warns):
    main(
        ["states", "sgd/all_reduce.spn", "-pworkers=1", "-pslow_factor=3", f"-pslow_every={period}"]
    )
    assert ("has no effect" in capsys.readouterr().err) == warns


@pytest.mark.heavy
@pytest.mark.parametrize(
    ("workers", "update", "shape"), [(2, 0.2, 1), (16, 0.05, 9), (64, 0.012, 144)]
)
def test_different_workers_can_be_last_at_each_bucket(workers, update, shape):
    """The slack of 0.7 % covers four standard errors of the direct sample."""
    rng, size = np.random.default_rng(1), (400_000 // workers, workers)
    starts, works = rng.exponential(update, size), rng.gamma(shape, 0.18 / shape, size)
    end = 0.0
    for fraction in (3 / 6, 4 / 6, 5 / 6, 1):
        end = np.maximum(end, (starts + fraction * works).max(axis=1)) + 0.04 * (1 - 1 / workers)
    step = f"gamma(mean = compute, cv = {shape**-0.5})"
    estimate = solve("overlap", workers=workers, update=update, step=step, size=8, bandwidth=100)
    check(estimate, end.mean(), 0.007 * end.mean())


def test_a_large_barrier_needs_few_rounds():
    """Batches that cut through rounds would need about 2,000 of them."""
    model = spn.load("intro/ring.spn", workers=200, step="uniform(0 s, 1 s)", update=0, **INSTANT)
    result = spn.simulate(model, seed=1, n_jobs=1, confidence=0.9999, precise_for=["round"])
    check(result.measures["round"], 200 / 201)
    assert result.details["firings"] < 500 * 401


@pytest.mark.slow
def test_a_large_pipeline_is_exact_and_proved():
    params = PIPELINE | {"workers": 32, "microbatches": 256, "compute": 3 * 32 * 256}
    model = spn.load("sgd/1f1b.spn", params=params)
    result = spn.solve(model)
    assert result["step_time"] == (256 + 31) * 3 and result.method == "deterministic"
    assert all("`spn prove`" in p.reason for p in result.properties.values() if not p.holds)
    assert all(p.holds for p in spn.prove(model).properties.values())


def test_the_backward_pass_of_frozen_layers_hides_the_all_reduce():
    """The all-reduce takes 150 ms, and the frozen layer runs for 60 ms of them."""
    params = {"layers": 2, "gradient_bytes": [0, 1], "size": "100 MB", "bandwidth": "1 GB/s"}
    check(solve("all_reduce", **params, **CONSTANT), 0.18 + 0.09 + 0.012)


@pytest.mark.parametrize(("loading", "expected"), [(0.3, 0.342), (0.5, 0.5)])
def test_a_loader_works_during_communication(loading, expected):
    params = {"size": "100 MB", "bandwidth": "1 GB/s", "loading": loading}
    check(solve("all_reduce", **params, **CONSTANT), expected)


def test_update_overlaps_a_collective_that_ends_with_the_step():
    """The all-reduce takes 150 ms, during which the update of 100 ms runs."""
    params = {
        "operations": 2,
        "duration": [18, 10],
        "compute": 0.28,
        "after": 1,
        "size": "100 MB",
        "bandwidth": "1 GB/s",
    }
    check(solve("traced", **params, **CONSTANT), 0.18 + 0.15)


@pytest.mark.parametrize(
    ("name", "passes"), [("all_reduce", "accumulation"), ("local_sgd", "period")]
)
def test_passes_draw_independently(name, passes):
    """The mean maximum of two Erlang times with two phases of mean 1 s is 2.75 s."""
    params = {"workers": 2, "step": "exp(mean = 1 s)", "update": 0, passes: 2, **INSTANT}
    check(solve(name, **params), 2.75 / (2 if name == "local_sgd" else 1))


@pytest.mark.slow
def test_replicas_of_a_pipeline_draw_independently():
    """A step takes 1 s, or 11 s with probability 0.1, and waits for the slower of two workers."""
    table = {"step": "mix(0.9: det(1 s), 0.1: det(11 s))"}
    estimate = solve("gpipe", workers=2, stages=1, microbatches=1, update=0, **table, **INSTANT)
    check(estimate, 0.81 + 0.19 * 11)


def test_a_pipeline_waits_for_the_slowest_update():
    """The mean maximum of four exponential updates is 25/12 of their mean."""
    params = {"workers": 4, "stages": 1, "compute": 1, "spread": 0, "update": 1, **INSTANT}
    check(solve("gpipe", **params), 1 + 25 / 12)


@pytest.mark.parametrize("order", ["first_use", "reverse"])
def test_layers_do_not_hide_the_latency_of_a_server(order):
    params = {"workers": 1, "layers": 4, "delay": 0.05, "order": order, "size": "4 kB"}
    check(solve("sync_ps", **params, **CONSTANT), 0.05 + 0.18 + 0.05 + 0.012, slack=1e-5)


def test_colocated_servers_share_the_core():
    """Three quarters of each pull and push cross a core of 1 GB/s."""
    network = {"oversubscription": 4, "bandwidth": "1 GB/s", "size": "100 MB", **IDEAL}
    estimate = solve("async_ps", "steps", shards=4, colocated=True, compute=0.01, **network)
    assert estimate.low <= 1 / 0.15
