"""Theorems and bounds in comparisons of mechanisms, against closed forms and solved values."""

import math
import re
from functools import cache

import pytest

import spn
from spn.core.result import Estimate
from spn.sgd.comparison.bottlenecks import describe_bound
from spn.sgd.comparison.ordering import Alternative, add_ordering
from spn.sgd.comparison.resource_limits import find_limits

CONSTANT = {"spread": 0, "update": 0, "workers": 2}
TRANSFER = 97.5 * 2**20 / 1.25e9  # seconds, with the default size and bandwidth


def compare(names, grid=None, **params):
    return spn.compare(
        [f"sgd/{x}.spn" for x in names.split()], grid, params=params, seed=1, n_jobs=1
    )


def conclude(text, grid, measure="steps", **params):
    """Return the theorems on a model, without the proofs of its guarantees."""
    model = spn.parse(text, **params)
    table = spn.compare(model, grid, measure=measure, guarantees=False, n_jobs=1)
    (axis,) = grid
    alternatives = [
        Alternative(row.coordinates, model.with_params(**{axis: row[axis]}), row.result)
        for row in table
    ]
    return [x for x in add_ordering(table, alternatives).summary if x.startswith("Theorem")]


@pytest.mark.heavy
@pytest.mark.parametrize(
    ("name", "grid", "params"),
    [
        ("overlap", {"overlap": [False, True]}, {}),
        ("fsdp", {"prefetch": [0, 1]}, {"layers": 2}),
        ("streaming_diloco", {"lag": [0, 1]}, {"interval": 2}),
        ("ring", {"compression": [1, 0.5]}, {}),
        ("ring", {"compute": [0.2, 0.1]}, {"spread": 0.3}),
    ],
)
def test_a_theorem_agrees_with_the_solved_order(name, grid, params):
    table = compare(name, grid, **CONSTANT | params)
    (theorem,) = table.details["dominance"]
    (axis,) = grid
    assert theorem["faster"] == table.label({axis: table[axis][1]})
    assert table["steps"][0] < table["steps"][1]
    # With constant times, a marked graph attains the bound from its circuits.
    if name != "streaming_diloco" and "spread" not in params:
        assert [float(x["bound"]) for x in table.details["bounds"]] == pytest.approx(
            table["steps"], rel=1e-3
        )


@pytest.mark.parametrize(
    ("name", "grid"), [("sync_ps", {"compression": [1, 0.5]}), ("ring", {"spread": [0.1, 0.2]})]
)
def test_no_theorem_for_shared_links_or_unordered_delays(name, grid):
    assert conclude(f'import "sgd/{name}.spn"', grid) == []


def test_ring_against_tree():
    """Among 8 workers, a ring sends 14/8 of the bytes in 14 messages, and a tree 6 times in 6."""
    factor = (6 - 14 / 8) / (14 - 6)
    table = compare(
        "ring tree", {"delay": [0.99 * factor * TRANSFER, 1.01 * factor * TRANSFER]}, workers=8
    )
    assert [x["faster"] for x in table.details["dominance"]] == ["ring", "tree"]
    assert f"(tree) if delay ≤ {factor} * size / bandwidth" in str(table)


@pytest.mark.parametrize(
    ("extra", "tokens", "is_proved"),
    [
        ("0 s", "1", True),
        ("if(lag == 0.5 s, k * 9 s, 0 s)", "1", False),
        ("0 s", "if(lag == 0.5 s, 9 - 4 * k, 1)", False),
    ],
)
def test_a_threshold_needs_linear_delays_and_one_structure(extra, tokens, is_proved):
    """k lag + 2 s / k is equal for k = 1 and 2 at 1 s. The variants differ only in between."""
    text = f"""param k : count = 1  param lag : time = 0 s  place p = {tokens}
    timed t : p -> p ~ det(k * lag + 2 s / k + {extra}) servers inf  measure steps = throughput(t)"""
    claim = "Theorem for steps: (k = 2) is at least as fast as (k = 1) if lag ≤ 1000 ms"
    assert any(x.startswith(claim) for x in conclude(text, {"k": [1, 2]})) == is_proved


@pytest.mark.parametrize("measure", ["steps", "step_time", "examples"])
def test_a_theorem_is_about_the_compared_measure(measure):
    """Accumulation takes fewer steps, but more examples."""
    theorems = conclude(
        'import "sgd/all_reduce.spn"', {"accumulation": [1, 4]}, measure, **CONSTANT
    )
    claim = f"Theorem for {measure}: (accumulation = 1) is at least as fast as (accumulation = 4)."
    assert theorems == ([] if measure == "examples" else [claim])


BUFFERED = """param workers : count = 4  param goal : count = 4  param active : count = workers div 2
param update : time = 1 s  param size : bytes = 1 B  param bandwidth : bytes/s = 4 B/s
role size : workers
link wire(capacity = bandwidth)
place ticket = active, slot = goal, filled
timed optimize : goal*filled -> goal*slot ~ exp(mean = update) servers 1
for i in 1..workers {
  place idle[i] = 1, busy[i], done[i], sent[i]
  immediate start[i] : idle[i], ticket -> busy[i]
  timed work[i] : busy[i] -> done[i] ~ exp(mean = 2 s)
  timed send[i] : done[i] -> sent[i] ~ size over wire
  immediate put[i] : sent[i], slot -> idle[i], filled, ticket
}
measure steps in 1/h = sum(throughput(start[i]) for i in 1..workers)"""


@cache
def bound(text):
    hourly = Estimate(value=1, unit="1/h", unit_factor=1 / 3600)
    return describe_bound(spn.parse(text), hourly)


@pytest.mark.heavy
def test_a_formula_holds_at_other_values():
    """By default goal = workers, and the link and the server have the same limit."""
    cells = bound(BUFFERED)
    assert cells["bound"] == "3200"  # 2 tickets / 2.25 s, per hour
    formula = cells["upper bound"].replace("(ticket)", "")
    for change in ({"update": 50}, {"size": 90, "active": 7}, {"active": 1}):
        values = {"goal": 3, "active": 5, "update": 1, "size": 2, "bandwidth": 5} | change
        cycle = 2 + values["size"] / values["bandwidth"]
        limits = find_limits(spn.parse(BUFFERED, workers=7, **values).net.folded, {"start[*]": 7})
        expected = min(limit.value for limit in limits)
        assert eval(formula, values | {"N": 7, "cycle": cycle}) == pytest.approx(expected)


@pytest.mark.heavy
def test_shared_tokens_delay_the_change_of_bottleneck_whatever_the_names():
    names = {
        "workers": "update",
        "update": "workers",
        "bandwidth": "x",
        "ticket": "y",
        "optimize": "z",
    }

    def rename(text):
        return re.sub(r"\w+", lambda word: names.get(word[0], word[0]), text)

    cells = bound(BUFFERED)
    assert cells["bottleneck changes"] == "at N = 18, to optimize"  # 9 tickets / 2.25 s = 4/s
    assert bound(rename(BUFFERED)) == {key: rename(cell) for key, cell in cells.items()}


def test_no_formula_if_the_cheapest_route_depends_on_the_values():
    text = BUFFERED.replace(
        "  immediate put", "timed other[i] : done[i] -> sent[i] ~ 2 B over wire immediate put"
    )
    formula = bound(text.replace("mean = update", "mean = 5 ms"))["upper bound"]
    assert formula == "min(200 * goal, N / cycle, active / cycle(ticket)) in 1/s"


def test_bound_difference_and_formats():
    table = compare("async_ps tree", {"workers": [4, 16]})
    row = table.details["bounds"][0]
    assert row["upper bound"] == (
        "min(bandwidth / weights, bandwidth / (compression * size), 1 / update, N / cycle)"
    )
    assert float(row["solved"]) < float(row["bound"]) == pytest.approx(1 / TRANSFER, rel=1e-3)
    assert f"N = {math.ceil(2 + 0.192 / TRANSFER)}," in row["bottleneck changes"]
    assert "reverses between workers = 4 and workers = 16" in table.summary[-1]
    assert "| unbounded (all N > 1) | ≥ N - 1 (all N) |" in table.to_markdown()
    assert list(table.to_pandas()["max staleness"])[1:3] == ["unbounded (all N > 1)", "0 (all N)"]


@pytest.mark.slow
def test_a_tie_is_simulated_in_pairs():
    models = dict.fromkeys("ab", spn.load("sgd/async_ps.spn", workers=2))
    table = spn.compare(models, method="simulate", seed=1, n_jobs=1)
    assert "in paired runs" in table.summary[-1]


@pytest.mark.slow
def test_a_pipeline_is_compared_by_examples():
    """Its `steps` count every stage, and would put it ahead in spite of its bubble."""
    table = compare("all_reduce gpipe", size=1, **CONSTANT)
    assert re.match(r"With 2 workers, all_reduce is fastest: \S+ examples/s", table.summary[0])
