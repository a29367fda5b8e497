"""Names from a user's files stay text in spreadsheets, terminals, documents and commands."""

import csv
import json
import shlex
from pathlib import Path

import pytest
from hypothesis import given
from hypothesis import strategies as st

import spn
from spn.cli.main import main
from spn.core import shell
from spn.core.escapes import escape_cell, unescape_cell
from spn.core.table import escape_markdown
from spn.simulation.history_reader import read_path
from tests.marks import posix_only

FORMULAS = ["=1+1", "@SUM(A1)", "-2+3", "+cmd", "'=quoted"]
CONTROLS = "op\x1b[2J\x9b0m\x07\u202e"


@pytest.fixture(autouse=True)
def working_folder(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)


def write_trace(names):
    events = [
        {"ph": "X", "pid": 1, "tid": 1, "name": name, "ts": 100 * k, "dur": 10 + k}
        for k, name in enumerate(names * 3)
    ]
    Path("t.json").write_text(json.dumps({"traceEvents": events}))


def find_formulas(file):
    with open(file, newline="", encoding="utf-8") as stream:
        return {
            cell for row in csv.reader(stream) for cell in row if cell.startswith(tuple("=@+-"))
        }


@given(st.text("'=+-@ \t1.ea"))
def test_the_escape_of_a_cell_can_be_undone(text):
    assert unescape_cell(escape_cell(text)) == text


@pytest.mark.parametrize("value", [-1.5, "-1.5", "-1e-05", "-inf", "it's", None])
def test_numbers_and_plain_texts_are_not_escaped(value):
    assert escape_cell(value) == value


def test_records_are_read_back_with_their_names():
    write_trace(FORMULAS)
    assert main(["trace", "t.json", "-o", "r.csv"]) == 0
    assert not find_formulas("r.csv")
    assert set(spn.read_trace("r.csv", column="duration_ns").operations) == set(FORMULAS)


def test_results_and_trajectories_have_no_formulas():
    Path("m.spn").write_text(
        "param `@n` : count = 1\nplace `=p` = `@n`\n"
        "timed `+t` : `=p` -> `=p` ~ exp(mean = 1 s) servers inf\nmeasure `-x` = throughput(`+t`)"
    )
    assert main(["compare", "m.spn", "--over", "`@n`=1,2", "-o", "r.csv"]) == 0
    assert main(["simulate", "m.spn", "--horizon", "9", "--seed", "1", "--path", "p.csv"]) == 0
    assert not find_formulas("r.csv") | find_formulas("p.csv")
    assert len(read_path(spn.load("m.spn"), "p.csv").times)


@pytest.mark.parametrize(
    "command", ["fit t.json", "fit t.json --json", "solve m.spn", "check e.spn"]
)
def test_control_characters_are_not_printed(command, capsys):
    write_trace([CONTROLS, "two\nlines"])
    Path("m.spn").write_text(
        f"place p = 1 timed t : p -> p ~ det(1 s) measure `{CONTROLS}` = E(#p)", encoding="utf-8"
    )
    Path("e.spn").write_text(f"place p = `{CONTROLS}`", encoding="utf-8")
    main(command.split())
    out, err = capsys.readouterr()
    assert "op" in out + err
    assert (out + err).replace("\n", "").isprintable() and "\nlines" not in out
    if "--json" in command:
        assert json.dumps(CONTROLS) in json.dumps(json.loads(out))


def test_results_in_python_have_no_control_characters():
    model = spn.parse(f"place p = 1 timed t : p -> p ~ det(1 s) measure `{CONTROLS}` = E(#p)")
    assert str(spn.solve(model)).replace("\n", "").isprintable()


@pytest.mark.parametrize(
    ("text", "escaped"),
    [
        ("x < 3 and `<b>`", "x < 3 and `<b>`"),
        ("<img src=x>", r"\<img src=x>"),
        (r"\<img>", r"\\\<img>"),
        ("![a](b) [1/s]", r"![a]\(b) [1/s]"),
    ],
)
def test_names_are_no_markup(text, escaped):
    assert escape_markdown(text) == escaped


@posix_only
def test_a_suggested_command_keeps_its_arguments():
    name = "time_s $(id)"
    assert shlex.split(shell.format_command("fit", Path("-t.csv"), "--column", name))[2:] == [
        "./-t.csv",
        "--column",
        name,
    ]


def test_powershell_expands_nothing(monkeypatch):
    monkeypatch.setattr(shell, "IS_WINDOWS", True)
    assert shell.quote("$(calc) `n") == '"`$(calc) ``n"'
