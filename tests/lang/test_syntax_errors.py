"""Errors in golden/syntax_errors.spn match golden/syntax_errors.txt.

Regenerate the messages with ``python tests/lang/test_syntax_errors.py`` and review the diff.
"""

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


@pytest.mark.parametrize(
    "model",
    [
        "place p = (if i == 1 then 1 else 0)",
        "place p = if (i == 1) then 1 else 0",
        "place p = if(i == 1 then 1 else 0)",
        "place p = if(i == 1, 1)",
        "for i in 1..2 { place p[i] = if i == 1 then 1 else 0 }",
        "param d : time =\n  if n > 1 then 1 s\n  else 2 s\nplace p",
        "timed t : a -> b ~ exp(rate = if #a > 1 then 1/s else 2/s)",
        "timed t : (if n > 1 then 1 else 2)*a -> b ~ det(1 s)",
    ],
)
def test_a_malformed_conditional_gets_one_error_with_its_form(model: str) -> None:
    text = render_diagnostics(model)
    assert "a conditional is written `if(condition, a, b)`" in text
    assert text.count("error[") == 1


@pytest.mark.parametrize(
    "model",
    ["if n > 1 then place p", "if (n > 1 then 1) { place p }", "place p =\nif n > 1 { place q }"],
)
def test_a_block_is_not_taken_for_a_conditional(model: str) -> None:
    assert "a conditional" not in render_diagnostics(model)


def test_golden_file_has_no_stale_entries() -> None:
    assert list(_entries("syntax_errors.txt")) == list(MODELS)


if __name__ == "__main__":
    (GOLDEN / "syntax_errors.txt").write_text(
        "".join(f"//// {t}\n{render_diagnostics(m)}" for t, m in MODELS.items()), encoding="utf-8"
    )
