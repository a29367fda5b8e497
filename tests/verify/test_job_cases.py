"""Everyday questions to spn predict. The README beside the cases defines their keys."""

import json
import os
import re
from pathlib import Path

import pytest

from spn.cli.main import main

FOLDER = Path(os.environ.get("SPN_JOB_CASES", Path(__file__).parents[3] / "shared/cases/jobs"))
CASES = sorted({file.parent.name for file in FOLDER.glob("*/case.json")})
PLANNING = (
    "steady-language-model",
    "fit-within-one-node",
    "link-given-by-its-rate",
    "measured-tokens-per-second",
)
CASES += [f"../planning/{name}" for name in PLANNING if (FOLDER / "../planning" / name).exists()]


def list_strings(data):
    if isinstance(data, dict):
        data = list(data.values())
    if isinstance(data, list):
        return [text for item in data for text in list_strings(item)]
    return [data] if isinstance(data, str) else []


@pytest.mark.skipif(not CASES, reason="needs the cases in $SPN_JOB_CASES")
@pytest.mark.parametrize("name", CASES)
def test_case(name, monkeypatch, capsys):
    monkeypatch.chdir(FOLDER / name)
    case = json.loads(Path("case.json").read_text())
    assert main([*case["command"], "--json", "--seed", "1"]) == 0
    data = json.loads(capsys.readouterr().out)
    text = "\n".join(list_strings(data))
    assert all(re.search(pattern, text, re.I) for pattern in case.get("says", ()))
    assert not any(re.search(pattern, text, re.I) for pattern in case.get("never_says", ()))
    values = {f"step_time:{row['workers']}": row["step_time"] for row in data["rows"]}
    values |= {f"input:{entry['name']}": entry["value"] for entry in data["assumptions"]}
    first = data["rows"][0]
    values |= {
        "any:samples per second": first.get("samples_per_second"),
        "any:seconds": first.get("duration"),
        "step_time:8 slow": first["step_time"],
        "step_time:8 fast": data["rows"][-1]["step_time"],
        "row:step_time": data["rows"][-1]["step_time"],
        "best_gain": max((change["gain"] for change in data["changes"]), default=0),
    }
    for key, (low, high) in case["values"].items():
        # These two cannot be answered from their inputs, so the output must say why.
        if name in ("profiler-overhead", "assumed-variation-listed"):
            assert re.search(case["or_told"], text, re.I)
        else:
            assert low <= values[key] <= high
