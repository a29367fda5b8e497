"""A measure that cannot be computed is reported, and the others are computed as without it."""

import json
import math
from pathlib import Path
from typing import Any

import pytest

import spn
from tests.cli.conftest import Run

NET = """units none  param rate : number = 1  place a = 1, b, c
    timed start : a -> b ~ exp(rate = rate)  timed lose : b -> a ~ exp(rate = 1)
    timed pass : b -> c ~ exp(rate = 1)  timed finish : c -> a ~ exp(rate = 1)
    measure idle = P(#a == 1)
"""
WITH_DELAY = NET + "measure delay = E(time from finish to finish)\n"


@pytest.mark.parametrize(
    ("method", "query", "code", "options"),
    [
        ("auto", "E(time from finish to finish)", "E0621", {"precise_for": ["bad"]}),
        ("ctmc", "E(time from finish to finish)", "E0621", {}),
        ("mrp", "P(#c > 0 before #b > 1)", "E0623", {}),
        ("product-form", "P(#c > 0) at 1", "E0655", {}),
        ("simulate", "throughput(start) at 1", "E0625", {"seed": 1}),
        ("simulate", "E(1 / #b)", "E0702", {"seed": 1}),
        ("simulate", "P(time from pass to finish <= 1)", "E0705", {"seed": 1, "warmup": 50}),
    ],
)
def test_other_measures_are_unaffected(
    method: str, query: str, code: str, options: dict[str, Any]
) -> None:
    model = spn.parse(f"{NET} measure bad = {query}  measure twice = 2 * bad")
    result = spn.solve(model, method, **options)
    shared = {name: value for name, value in options.items() if name != "precise_for"}
    assert dict(result) == dict(spn.solve(spn.parse(NET), method, **shared))
    assert {name: d.code for name, d in result.failures.items()} == {"bad": code, "twice": code}
    with pytest.raises(spn.AnalysisError, match=code):
        result["bad"]


def test_a_passage_is_solved_although_the_whole_chain_is_too_large() -> None:
    model = spn.parse("""units none  place left = 1000  timed take : left -> ~ exp(rate = 2) servers 1
        measure mean = E(#left)  measure third = E(time until #left == 997)""")
    result = spn.solve(model, "ctmc", max_states=100)
    assert dict(result) == {"third": pytest.approx(1.5)}
    assert result.failures["mean"].code == "E0602"


@pytest.mark.parametrize(
    "command",
    ["solve", "solve --verify --seed 1", "simulate --seed 1", "simulate -O splitting=#a --seed 1"],
)
def test_commands_print_the_rest_and_fail(spn: Run, tmp_path: Path, command: str) -> None:
    path = tmp_path / "net.spn"
    path.write_text(WITH_DELAY)
    done = spn(*command.split(), str(path))
    assert done.code == 3
    assert "idle" in done.out and "error[E0621]: delay failed: " in done.out
    assert "NOT CONVERGED" not in done.out and "nan" not in done.out
    measures = json.loads(spn(*command.split(), str(path), "--json").out)["measures"]
    assert measures["delay"]["kind"] == "failed" and "E0621" in measures["delay"]["note"]


def test_sweep_keeps_the_other_columns_and_resumes(tmp_path: Path) -> None:
    model = spn.parse(WITH_DELAY)
    for _ in range(2):
        table = spn.sweep(model, {"rate": [1, 3]}, n_jobs=1, checkpoint=tmp_path / "journal")
        assert table["idle"] == pytest.approx([1 / 2, 1 / 4])
        assert all(map(math.isnan, table["delay"])) and not table.converged
        assert str(table).count("error[E0621]") == 1
        assert [bool(record["failed"]) for record in table.to_records()] == [False, True] * 2
    assert "resumed 2" in str(table)


def test_a_comparison_draws_no_conclusion_from_a_failed_measure() -> None:
    models = {"one": spn.parse(WITH_DELAY), "two": spn.parse(WITH_DELAY, rate=2)}
    with pytest.raises(spn.AnalysisError, match="E0621"):
        spn.compare(models, measure="idle", x="delay", n_jobs=1)
