"""Notes are selected and merged by their fields, whatever their wording."""

import ast
import re
from pathlib import Path

import pytest

import spn

TEXT_FIELDS = re.compile(r"\b(message|reason|headline|help|notes?|warnings?|caveat)\b|str\(error\)")
SEARCHES = {"startswith", "endswith", "partition", "removeprefix", "removesuffix", "find"}


def make_row(n, *notes):
    measures = {"x": spn.Estimate(value=n)}
    return spn.Row({"n": n}, spn.Result(method="ctmc", reason="", measures=measures, notes=notes))


def test_a_table_merges_a_warning_whose_figures_vary():
    def warn(message, subject):
        return spn.Note(message, spn.NoteKind.MODEL_WARNING, subjects=(subject,), code="W0301")

    rows = (
        make_row(1),
        make_row(2, warn("two tokens", "a"), warn("two more", "a")),
        make_row(3, warn("elsewhere", "b"), warn("three tokens", "a")),
    )
    notes = [(note.message, note.scope) for note in spn.ResultTable(rows=rows).list_notes()]
    assert notes == [("two tokens", "n = 2; n = 3"), ("two more", "n = 2"), ("elsewhere", "n = 3")]


def test_a_checkpoint_restores_the_records(tmp_path):
    model = spn.parse("""units none  param r : number = 1  place p = 1
        timed t : p -> p ~ exp(rate = r)  measure x = 1 / P(#p == 0)""")
    first, second = (spn.sweep(model, {"r": [2]}, checkpoint=tmp_path / "saved") for _ in range(2))
    assert "resumed" in str(second) and second[0].result.notes == first[0].result.notes
    assert [(note.kind, note.measures) for note in second[0].result.notes] == [
        ("undefined", ("x",))
    ]


def find_searched_text(node):
    match node:
        case ast.Call(func=ast.Attribute(value=text, attr=method)) if method in SEARCHES:
            return text
        case ast.Compare(left=ast.Constant(value=str()), ops=[ast.In() | ast.NotIn()]):
            return node.comparators[0]
    return None


@pytest.mark.heavy
def test_no_code_searches_the_wording_of_a_message():
    found = set()
    for path in Path(spn.__file__).parent.rglob("*.py"):
        for node in ast.walk(ast.parse(path.read_text(encoding="utf-8"))):
            if (text := find_searched_text(node)) and TEXT_FIELDS.search(ast.unparse(text)):
                found.add(path.name)
    # Python's JSONDecodeError says only in its message that a string was cut off.
    assert found == {"jsonstream.py"}
