"""The models of mechanisms: against closed forms and each other, exactly where the nets are the
same model; and what they prove.
"""

from __future__ import annotations

from dataclasses import replace
from pathlib import Path

import pytest

from spn.core.distributions.factory import distribution
from spn.core.errors import SpnError
from spn.core.model import Model
from spn.core.result import Result
from spn.io.loading import load, parse
from spn.sgd import closed_form as form
from spn.simulation.history import path
from spn.solvers import solve

ROOT = Path(__file__).resolve().parents[2]
SGD = ROOT / "models/sgd"
MARKOV = {"step": "exp(mean = 180 ms)", "message": "exp(mean = 97.5 MiB)"}
PULL = 97.5 * 2**20 / 1.25e9  # seconds of a message alone on its link


def exact(name: str, **params: object) -> Result:
    """The model of that name, solved exactly with exponential computations and messages."""
    return solve(asked(name, {**MARKOV, **params}), method="ctmc")


def asked(name: str, params: dict[str, object]) -> Model:
    """The model of that name without the properties that it claims."""
    return replace(load(SGD / f"{name}.spn", params=params), properties=())


def value(name: str, measure: str = "steps", **params: object) -> float:
    return exact(name, **params).measures[measure].value


# --- nets that are the same model in different clothes


def asynchronous(workers: int) -> float:
    return form.mean_value_analysis(workers, 0.18, [PULL, PULL, 0.012])


@pytest.mark.parametrize("workers", [1, 2, 3])
def test_one_shard_or_one_gradient_in_an_update_is_the_asynchronous_server(workers):
    right = asynchronous(workers)
    assert value("async_ps", workers=workers) == pytest.approx(right, rel=1e-9)
    assert value("async_ps_workers", workers=workers) == pytest.approx(right, rel=1e-9)
    assert value("async_shards", workers=workers, shards=1) == pytest.approx(right, rel=1e-9)
    assert value("k_async", workers=workers, needed=1) == pytest.approx(right, rel=1e-9)


@pytest.mark.parametrize("workers", [1, 2, 3])
def test_what_waits_for_everybody_is_the_synchronous_server(workers):
    right = value("sync_ps", workers=workers)
    assert value("sync_shards", workers=workers, shards=1) == pytest.approx(right, rel=1e-9)
    assert value("backup_workers", workers=workers, backups=0) == pytest.approx(right, rel=1e-9)
    assert value("k_async", workers=workers, needed=workers) == pytest.approx(right, rel=1e-9)


@pytest.mark.parametrize("workers", [1, 2, 3])
def test_whole_messages_in_random_order_are_a_queue_of_product_form(workers):
    one_piece = {
        "workers": workers,
        "step": MARKOV["step"],
        "piece": f"exp(mean = {PULL} s)",
        "quantum": "98 MiB",
    }
    assert solve(asked("async_ps_turns", one_piece), method="ctmc").measures[
        "steps"
    ].value == pytest.approx(asynchronous(workers), rel=1e-9)


@pytest.mark.parametrize("name", ["halving_doubling", "local_sgd"])
def test_other_names_of_a_ring(name):
    """Four workers are a power of two: halving and doubling has the volume of a ring; with period 1
    local SGD is one.
    """
    more = {"period": 1} if name == "local_sgd" else {}
    assert value(name, workers=4, **more) == pytest.approx(value("ring", workers=4), rel=1e-9)


def test_heterogeneous_workers_wait_for_the_slowest():
    """Without messages a tree is a barrier: rates 1, 1, 1 and 1/2 (T05), with updates of an almost
    vanishing time.
    """
    round_ = value(
        "tree", "round", slowest=2, step="exp(mean = 1 s)", message="exp(mean = 1 B)", update="1 us"
    )
    assert round_ == pytest.approx(2.747619047619, rel=1e-5)


def test_slow_periods():
    """A share of 1/3 of the time everything takes 4 times as long: the mean pace is 3/4 of the full
    one, the mean time of a step longer.
    """
    periods = {"slow_every": "200 s", "slow_for": "100 s", "slow_factor": 4}
    pace = value(
        "k_batch",
        workers=1,
        needed=1,
        size="1 B",
        message="exp(mean = 1 B)",
        update="1 us",
        **periods,
    )
    assert pace == pytest.approx(0.75 / 0.18, rel=1e-4)


# --- bounded staleness


def bounded(rates: list[float], bound: int) -> float:
    """Steps per second of workers that compute and nothing else, by the library's parts."""
    n = len(rates)
    each = "".join(
        f"use S.trainer gpu{i}(idle[{i}], done[{i}], step, slow = {1 / r})\n"
        for i, r in enumerate(rates, 1)
    )
    text = f"""import "library/sgd.spn" as S
dist step = exp(mean = 1 s)
place idle[i in 1..{n}] = 1
place done[i in 1..{n}]
immediate advance : ->
{each}use S.clock own[i in 1..{n}](done[i], idle[i], advance, {bound})
measure steps = {" + ".join(f"throughput(gpu{i}.train)" for i in range(1, n + 1))}
property stale : always all(#own[i].ahead <= {bound} + 1 for i in 1..{n})
"""
    found = solve(parse(text), method="ctmc")
    assert found.properties["stale"].holds
    return found.measures["steps"].value


@pytest.mark.parametrize("bound", range(6))
def test_two_equal_workers_of_bounded_staleness(bound):
    assert bounded([1, 1], bound) == pytest.approx(form.stale_synchronous(bound, 1), rel=1e-12)


@pytest.mark.parametrize(
    ("bound", "rate"), [(0, 1.92), (1, 2.639916983743), (2, 2.992762778609), (3, 3.200720141377)]
)
def test_four_equal_workers_of_bounded_staleness(bound, rate):  # T07
    assert bounded([1] * 4, bound) == pytest.approx(rate, rel=1e-11)


@pytest.mark.parametrize("bound", [0, 1, 2, 5])
def test_two_unequal_workers_of_bounded_staleness(bound):  # T07
    assert bounded([1, 0.5], bound) == pytest.approx(
        form.stale_synchronous(bound, 1, 0.5), rel=1e-12
    )


# --- the first K


@pytest.mark.parametrize(("k", "n"), [(1, 3), (2, 3), (3, 3), (3, 5)])
def test_the_first_k_of_n(k, n):
    """Backup workers stop the others, K-async lets them go on; of exponential times, without
    memory, both take the order statistic.
    """
    right = form.order_statistic(distribution("exp", mean=1), k, n)
    fast = {
        "workers": n,
        "step": "exp(mean = 1 s)",
        "size": "1 B",
        "message": "exp(mean = 1 B)",
        "update": "1 us",
    }
    assert value("backup_workers", "round", backups=n - k, **fast) == pytest.approx(right, rel=1e-5)
    assert 1 / value("k_async", "updates", needed=k, **fast) == pytest.approx(right, rel=1e-5)
    assert value("k_batch", needed=k, **fast) == pytest.approx(n, rel=1e-4)
    assert value("k_batch", needed=k, restart="true", **fast) == pytest.approx(n, rel=1e-4)


@pytest.mark.parametrize("needed", [1, 2, 3])
def test_mean_staleness(needed):
    assert value("k_async", "staleness", workers=3, needed=needed) == pytest.approx(
        form.staleness(3, needed)
    )
    if needed == 1:
        assert value("async_ps", "staleness", workers=3) == pytest.approx(
            form.staleness(3), rel=1e-9
        )
        assert value("async_shards", "staleness", workers=3, shards=1) == pytest.approx(
            form.staleness(3), rel=1e-9
        )


# --- constant times: schedules in fractions

SIZE, STARTUP, UPDATE = 100e6, 1e-3, 1e-6
FIXED = {"step": "det(500 ms)", "apply": "det(1 us)", "size": "100 MB", "startup": "1 ms"}


def constant(name: str, measure: str = "round", **params: object) -> float:
    """The exact value where nothing is random."""
    return solve(asked(name, {**FIXED, **params}), method="deterministic").measures[measure].value


@pytest.mark.parametrize("workers", [2, 3, 4])
def test_constant_rounds_of_collectives(workers):
    for name in ("ring", "tree", "halving_doubling", "ring_rounds"):
        formula = getattr(form, name.removesuffix("_rounds"))
        right = 0.5 + UPDATE + formula(SIZE, workers, 1.25e9, STARTUP)
        assert constant(name, workers=workers) == pytest.approx(right, rel=1e-12)


@pytest.mark.parametrize("workers", [5, 6, 9])
def test_constant_rounds_where_the_workers_are_no_power_of_two(workers):
    """Rounds and volumes are parameters of these models; one worker's net does for all."""
    for name in ("tree", "halving_doubling"):
        model = asked(name, {**FIXED, "workers": workers})
        exchange = next(p.value for p in model.parameters if p.name == "exchange")
        assert float(exchange) == pytest.approx(
            getattr(form, name)(SIZE, workers, 1.25e9, STARTUP), rel=1e-12
        )


def test_a_constant_hierarchical_round():
    right = 0.5 + UPDATE + form.hierarchical(SIZE, 2, 2, 1.25e9, 1e10, STARTUP, 1e-4)
    assert constant("hierarchical", workers=4, per_node=2, hop="100 us") == pytest.approx(
        right, rel=1e-12
    )


@pytest.mark.parametrize(
    ("gbit", "parameters", "compute", "seconds"),  # T09, N = 8, no overlap
    [
        (10, 25_557_032, "150 ms", 0.293119),
        (25, 25_557_032, "150 ms", 0.207248),
        (1, 138_357_544, "250 ms", 7.998022),
    ],
)
def test_a_ring_of_eight(gbit, parameters, compute, seconds):
    found = constant(
        "ring",
        workers=8,
        size=4 * parameters,
        bandwidth=f"{gbit} Gbit/s",
        step=f"det({compute})",
        startup="0 s",
    )
    assert found - UPDATE == pytest.approx(seconds, abs=1e-6)


@pytest.mark.parametrize("bucket", [100e6, 40e6, 25e6])
def test_constant_rounds_with_buckets(bucket):
    """The recursion of T11 with three workers."""
    right = form.bucket_step(
        SIZE, bucket, 0.5 / 3, 1 / 3, lambda b: form.ring(b, 3, 1.25e9, STARTUP)
    )
    assert constant("overlap", workers=3, bucket=bucket) == pytest.approx(right + UPDATE, rel=1e-9)


# T02
@pytest.mark.parametrize(
    ("shards", "beside", "step"),
    [(1, False, 1.78), (2, False, 1.14), (4, False, 0.82), (2, True, 1.06)],
)
def test_constant_rounds_of_shards(shards, beside, step):
    right = 0.5 + 2 * form.parameter_server(SIZE, 8, 1.25e9, shards=shards, colocated=beside)
    assert right == pytest.approx(step, rel=1e-12)
    model = asked(
        "sync_shards",
        {
            **FIXED,
            "workers": 8,
            "shards": shards,
            "colocated": str(beside).lower(),
            "startup": "0 s",
        },
    )
    found = path(model, 4 * step, seed=1)
    updates = found.times[found.fired == found.transitions.index("absorb[1]")]
    assert updates[-1] - updates[-2] == pytest.approx(right + UPDATE / shards, rel=1e-9)


def transmission(order: int, layers: int) -> float:
    """Seconds of a step of one worker: pulls one after another, then the passes over the layers,
    and pushes as gradients come.
    """
    message, ahead, behind = SIZE / layers / 1.25e9 + STARTUP, 0.5 / 3 / layers, 1 / 3 / layers
    wanted = list(range(layers)) if order == 1 else list(range(layers))[::-1]
    have = {layer: (i + 1) * message for i, layer in enumerate(wanted)}
    now = sent = 0.0
    for layer in range(layers):
        now = max(now, have[layer]) + ahead
    for _ in range(layers):
        now += behind
        sent = max(sent, now) + message
    return sent


@pytest.mark.parametrize("order", [1, 2])
@pytest.mark.parametrize("layers", [1, 3])
def test_order_of_transmission(order, layers):
    found = constant(
        "transmission_order", "steps", workers=1, layers=layers, order=order, apply="det(1 ns)"
    )
    assert 1 / found == pytest.approx(transmission(order, layers), rel=1e-7)


# --- gossip


def test_a_pair_that_averages_between_gradients():
    """One asks after its own gradient and waits until the other has done one; the other computes
    all the time but for averages.
    """
    a, b = 1 / 0.18, 1 / PULL
    found = exact("gossip", workers=2).measures
    averages = 1 / (2 / a + 1 / b)
    assert found["averages"].value == pytest.approx(averages, rel=1e-9)
    assert found["steps"].value == pytest.approx(averages + a * (1 - averages / b), rel=1e-9)


def test_a_pair_that_averages_meanwhile():
    a, b = 1 / 0.18, 1 / PULL
    longest = 1 / a + 1 / b - 1 / (a + b)
    assert value("gossip", workers=2, overlap="true") == pytest.approx(1 / longest + a, rel=1e-9)


@pytest.mark.parametrize(("ring", "overlap"), [("true", "false"), ("false", "true")])
def test_matched_gossip_cannot_stop_and_the_arcs_prove_it(ring, overlap):
    model = load(
        SGD / "gossip.spn",
        params={**MARKOV, "workers": 6, "ring": ring, "overlap": overlap, "bandwidth": "1 Gbit/s"},
    )
    found = solve(model, method="ctmc").properties["alive"]
    assert found.holds and "structure" in found.reason


def test_unmatched_gossip_stops():
    model = load(SGD / "gossip.spn", params={**MARKOV, "workers": 3, "matched": "false"})
    found = solve(model, method="ctmc").properties["alive"]
    assert found.holds is False


@pytest.mark.parametrize(
    ("name", "part"),
    [("overlap", "bucket"), ("async_ps_turns", "quantum"), ("sync_ps_tcp", "segment")],
)
def test_parts_of_a_message_have_a_size(name, part):
    with pytest.raises(SpnError, match=f"parameter {part} = 0 B is outside its range"):
        load(SGD / f"{name}.spn", params={part: "0 B"})
