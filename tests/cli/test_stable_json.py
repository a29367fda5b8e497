"""The keys of the JSON output that docs/reference/stability.md promises to keep."""

import json
from pathlib import Path

import pytest

from tests.cli.conftest import MM1K, Run

RESULT = {"measures", "properties", "diagnostics", "growing_places", "converged"}
MEASURE = {"value", "unit", "half_width", "low", "high", "confidence", "kind"}
TABLE = {"rows", "units", "failures", "complete", "seed"}


def read_json(spn: Run, *arguments: str) -> dict:
    return json.loads(spn(*arguments, "--json").out)


@pytest.mark.parametrize("command", ["solve", "simulate"])
def test_a_result(spn: Run, command: str) -> None:
    output = read_json(spn, command, "mm1k.spn", "--seed", "1")
    assert output.keys() >= RESULT
    assert output["measures"]["delay"].keys() >= MEASURE
    assert output["measures"]["delay"]["unit"] == "s"


def test_a_comparison_and_a_sweep(spn: Run) -> None:
    Path("swept.spn").write_text(f"{MM1K}\nsweep room in 1..2")
    (swept,) = read_json(spn, "solve", "swept.spn")["sweeps"]
    for table in (swept, read_json(spn, "compare", "mm1k.spn", "--over", "room=1,2")):
        assert table.keys() >= TABLE
        assert table["rows"][0].keys() >= {"model", "parameters", "measures"}


def test_a_proof(spn: Run) -> None:
    Path("claims.spn").write_text(f"{MM1K}\nproperty alive : deadlock_free")
    assert read_json(spn, "prove", "claims.spn")["properties"]["alive"]["holds"] is True


def test_a_diagnostic(spn: Run) -> None:
    Path("overloaded.spn").write_text("""units none  place queue  measure length = E(#queue)
        timed arrive : -> queue ~ exp(rate = 2)  timed serve : queue -> ~ exp(rate = 1) servers 1""")
    output = read_json(spn, "solve", "overloaded.spn")
    assert output["measures"]["length"]["value"] == "inf"
    assert output["diagnostics"][0].keys() >= {"kind", "code", "measures", "subjects"}


def test_a_prediction(spn: Run) -> None:
    job = "-p compute=1s -p size=100MB --bandwidth 10Gbit/s --workers 2 --seed 1"
    output = read_json(spn, "predict", *job.split())
    assert output.keys() >= TABLE
    keys = {"mechanism", "workers", "value", "low", "high", "step_time", "efficiency"}
    assert output["rows"][0].keys() >= keys
