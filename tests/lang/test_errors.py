"""Name, dimension and value errors in golden/errors.spn match golden/errors.txt.

Regenerate the messages with ``python tests/lang/test_errors.py`` and review the diff.
"""

from pathlib import Path

import pytest

from spn.core.errors import ModelError, render
from spn.io.loading import parse

GOLDEN = Path(__file__).parent / "golden"


def _entries(file: str) -> dict[str, str]:
    """The parts of a golden file, by the title after ``////``."""
    parts = (GOLDEN / file).read_text(encoding="utf-8").split("//// ")[1:]
    return {title: body for title, _, body in (p.partition("\n") for p in parts)}


MODELS = _entries("errors.spn")


def render_diagnostics(model: str) -> str:
    with pytest.raises(ModelError) as e:
        parse(model.rstrip("\n"), name="model.spn")
    return "\n".join(render(d) for d in e.value.diagnostics) + "\n"


@pytest.mark.parametrize("title", MODELS)
def test_diagnostics_match_golden_file(title: str) -> None:
    assert render_diagnostics(MODELS[title]) == _entries("errors.txt")[title]


def test_golden_file_has_no_stale_entries() -> None:
    assert list(_entries("errors.txt")) == list(MODELS)


if __name__ == "__main__":
    (GOLDEN / "errors.txt").write_text(
        "".join(f"//// {t}\n{render_diagnostics(m)}" for t, m in MODELS.items()), encoding="utf-8"
    )
