"""Mechanisms outside the library, through the command. The README beside the cases defines their keys."""

import json
import os
import re
import shutil
from pathlib import Path

import pytest

import spn
from spn.cli.main import main
from tests.oracles.answers import list_offered_lines

DEFAULT = Path(__file__).parents[3] / "shared/cases/mechanisms"
FOLDER = Path(os.environ.get("SPN_MECHANISM_CASES", DEFAULT))
CASES = sorted(file.parent.name for file in FOLDER.glob("*/case.json"))


def _state_servers(path):
    """Some cases rely on a single server, which is asked about."""
    questions = spn.load(path).questions if path.exists() else ()
    for statement in (q.span.text for q in questions if q.code == "W0303"):
        path.write_text(path.read_text().replace(statement, f"{statement}  servers 1"))


@pytest.mark.skipif(not CASES, reason="needs the cases in $SPN_MECHANISM_CASES")
@pytest.mark.parametrize("name", CASES)
def test_case(name, tmp_path, monkeypatch, capsys):
    monkeypatch.chdir(
        shutil.copytree(FOLDER / name, tmp_path / name, copy_function=shutil.copyfile)
    )
    case = json.loads(Path("case.json").read_text())
    if "answer" in case:
        path = Path("model.spn")
        if case["answer"] in [line for line, _, _ in list_offered_lines(spn.load(path))]:
            path.write_text(f"{path.read_text()}\n{case['answer']}\n")
    _state_servers(Path("model.spn"))
    code = main(case["command"])
    output, errors = capsys.readouterr()
    if code and "or_warning" in case and re.search(case["or_warning"], errors):
        return
    assert code in case.get("exit", [0])
    if "forbidden" in case:
        assert not re.search(case["forbidden"].replace("Theorem:", ""), output)
    for measure, value in case.get("values", {}).items():
        solved = json.loads(output)["measures"][measure]["value"]
        assert solved == pytest.approx(value, rel=case.get("rel", 0.015))
    for table, columns in case.get("false_cells", {}).items():
        row = json.loads(output)[table][0]
        for column, pattern in columns.items():
            for cell in (row[column], row[column].removesuffix(" (all N)")):
                assert not re.search(pattern, cell)
