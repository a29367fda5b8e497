"""Everyday questions to spn predict. The README beside the cases defines their keys."""

import json
import os
import re
from pathlib import Path

import pytest

from spn.cli.main import main

FOLDER = Path(os.environ.get("SPN_JOB_CASES", Path(__file__).parents[3] / "shared/cases/jobs"))
CASES = sorted({file.parent.name for file in FOLDER.glob("*/case.json")})
CASES += sorted(f"../planning/{f.parent.name}" for f in FOLDER.glob("../planning/*/case.json"))
# These leave a value open, for which the error must ask.
AMBIGUOUS = {
    "../planning/global-batch-in-tokens": [],
    "../planning/log-with-global-batch": ["--layout=data=8"],
    "../planning/log-of-accumulated-steps": ["--layout=data=1", "-p", "accumulation=8"],
}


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
    command = [*case["command"], "--json", "--seed", "1"]
    if name in AMBIGUOUS:
        assert main(command) == 2
        assert re.search(case["or_warned"], "".join(capsys.readouterr()), re.I)
        command = [word.replace("=4M", "=4Mtokens") for word in command]
        command += AMBIGUOUS[name]
    assert main(command) == 0
    data = json.loads(capsys.readouterr().out)
    text = "\n".join(list_strings(data))
    assert all(re.search(pattern, text, re.I) for pattern in case.get("says", ()))
    assert not any(re.search(pattern, text, re.I) for pattern in case.get("never_says", ()))
    values = {f"step_time:{row['workers']}": row.get("step_time") for row in data["rows"]}
    values |= {f"input:{entry['name']}": entry["value"] for entry in data["assumptions"]}
    first = data["rows"][0]
    values |= {
        "any:samples per second": first.get("samples_per_second"),
        "any:seconds": first.get("duration"),
        "step_time:8 slow": first.get("step_time"),
        "step_time:8 fast": data["rows"][-1].get("step_time"),
        **{f"row:{key}": value for key, value in data["rows"][-1].items()},
        **{f"best:{key}": value for key, value in data.get("best", {}).items()},
        "best_gain": max((change["gain"] for change in data["changes"]), default=0),
    }
    for key, (low, high) in case.get("values", {}).items():
        # These two cannot be answered from their inputs, so the output must say why.
        if name in ("profiler-overhead", "assumed-variation-listed"):
            assert re.search(case["or_told"], text, re.I)
        else:
            assert low <= values[key] <= high
