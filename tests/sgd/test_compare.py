"""Theorems and bounds in comparisons of mechanisms, against closed forms and solved values."""

import math

import pytest

import spn

CONSTANT = {"spread": 0, "update": 0, "workers": 2}
TRANSFER = 97.5 * 2**20 / 1.25e9  # seconds, with the default size and bandwidth


def compare(names, grid=None, **params):
    return spn.compare(
        [f"sgd/{x}.spn" for x in names.split()], grid, params=params, seed=1, n_jobs=1
    )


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
    assert compare(name, grid).details["dominance"] == []


def test_ring_against_tree():
    """Among 8 workers, a ring sends 14/8 of the bytes in 14 messages, and a tree 6 times in 6."""
    factor = (6 - 14 / 8) / (14 - 6)
    table = compare(
        "ring tree", {"delay": [0.99 * factor * TRANSFER, 1.01 * factor * TRANSFER]}, workers=8
    )
    assert [x["faster"] for x in table.details["dominance"]] == ["ring", "tree"]
    assert f"(tree) if delay ≤ {factor:.4g} × size / bandwidth" in str(table)


def test_bound_difference_and_formats():
    table = compare("async_ps tree", {"workers": [4, 16]})
    row = table.details["bounds"][0]
    assert row["upper bound"] == "min(bandwidth / size, 1 / update, N / cycle)"
    assert float(row["solved"]) < float(row["bound"]) == pytest.approx(1 / TRANSFER, rel=1e-3)
    assert f"N = {math.ceil(2 + 0.192 / TRANSFER)}," in row["bottleneck changes"]
    assert "reverses between workers = 4 and workers = 16" in table.summary[-1]
    assert "| async_ps | yes | unbounded | - | ≥ N - 1 |" in table.to_markdown()
    assert list(table.to_pandas()["max staleness"]) == ["unbounded", "unbounded", "0", "0"]


def test_a_tie_is_simulated_in_pairs():
    models = dict.fromkeys("ab", spn.load("sgd/async_ps.spn", workers=2))
    table = spn.compare(models, method="simulate", seed=1, n_jobs=1)
    assert "in paired runs" in table.summary[-1]


def test_a_pipeline_is_compared_by_examples():
    """Its `steps` count every stage, and would put it ahead in spite of its bubble."""
    table = compare("all_reduce gpipe", size=1, **CONSTANT)
    assert table.summary[0] == "all_reduce has the highest value of examples."
