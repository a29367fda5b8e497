"""The notebooks run and their stored outputs are current."""

import re
from pathlib import Path
from typing import Any

import nbformat
import pytest

pytest.importorskip("nbclient")
pytest.importorskip("ipykernel")

from tests.examples.notebooks import NOTEBOOKS, execute_notebook

TIMES = re.compile(r"\d[\d.]* (ms|s|min)\b")  # how long something took
# what they would cost, as far as there was time to find out
ALTERNATIVES = re.compile(r"alternatives: [^)]*")


def texts(book: Any) -> list[str]:
    """What the cells print and return, as text, without the time that it took."""
    actual = [
        o.get("text") or o.get("data", {}).get("text/plain", "")
        for c in book.cells
        for o in c.get("outputs", ())
    ]
    return [TIMES.sub("…", ALTERNATIVES.sub("…", text)) for text in actual]


def assert_outputs_are_current(path: Path) -> None:
    trace = nbformat.read(path, as_version=4)
    now = execute_notebook(path)
    assert texts(now) == texts(trace)
    pictures = [
        sum("<svg" in str(o.get("data", {})) for c in book.cells for o in c.get("outputs", ()))
        for book in (now, trace)
    ]
    assert pictures[0] == pictures[1] > 0


@pytest.mark.slow
def test_the_first_notebook() -> None:
    """The others simulate for longer and are in tests/verify."""
    assert_outputs_are_current(NOTEBOOKS[0])
