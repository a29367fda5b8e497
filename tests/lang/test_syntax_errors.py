"""Errors in golden/syntax_errors.spn match golden/syntax_errors.txt.

Regenerate the messages with ``python tests/lang/test_syntax_errors.py`` and review the diff.
"""

from __future__ import annotations

from pathlib import Path

import pytest

from spn.core.errors import ModelError, render
from spn.core.source import Source
from spn.lang.syntax.parse import parse

GOLDEN = Path(__file__).parent / "golden"


def _entries(file: str) -> dict[str, str]:
    """The parts of a golden file, by the title after ``////``."""
    parts = (GOLDEN / file).read_text(encoding="utf-8").split("//// ")[1:]
    return {title: body for title, _, body in (p.partition("\n") for p in parts)}


MODELS = _entries("syntax_errors.spn")


def render_diagnostics(model: str) -> str:
    with pytest.raises(ModelError) as e:
        parse(Source("model.spn", model.rstrip("\n")))
    return "\n".join(render(d) for d in e.value.diagnostics) + "\n"


@pytest.mark.parametrize("title", MODELS)
def test_diagnostics_match_golden_file(title: str) -> None:
    assert render_diagnostics(MODELS[title]) == _entries("syntax_errors.txt")[title]


def test_golden_file_has_no_stale_entries() -> None:
    assert list(_entries("syntax_errors.txt")) == list(MODELS)


if __name__ == "__main__":
    (GOLDEN / "syntax_errors.txt").write_text(
        "".join(f"//// {t}\n{render_diagnostics(m)}" for t, m in MODELS.items()), encoding="utf-8"
    )
