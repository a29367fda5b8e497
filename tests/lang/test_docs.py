"""Check the examples and the completeness of the language reference."""

import re
from pathlib import Path

import pytest

from spn.core.distributions.families import FAMILIES
from spn.core.expr.units import UNITS
from spn.io.loading import parse
from spn.lang.syntax.keywords import AFTER_ARCS, COMBINATORS, FUNCTIONS, MEASURES, RESERVED

PAGE = (Path(__file__).resolve().parents[2] / "docs/reference/language.md").read_text(
    encoding="utf-8"
)
EXAMPLES = re.findall(r"^```spn\n(.*?)^```$", PAGE, re.DOTALL | re.MULTILINE)


@pytest.mark.parametrize("text", EXAMPLES, ids=[str(i) for i in range(len(EXAMPLES))])
def test_example_is_a_model(text: str) -> None:
    model = parse(text)
    assert model.net.transitions and model.measures and not model.warnings


def test_the_page_has_examples() -> None:
    assert len(EXAMPLES) >= 8


@pytest.mark.parametrize(
    "words", [RESERVED, AFTER_ARCS, FUNCTIONS, MEASURES, COMBINATORS, UNITS, FAMILIES], ids=min
)
def test_the_page_names_them_all(words: frozenset[str]) -> None:
    assert [w for w in words if not re.search(rf"(?<!\w){re.escape(w)}(?!\w)", PAGE)] == []


@pytest.mark.parametrize("name", FAMILIES)
def test_the_page_names_the_parameters_of_every_distribution(name: str) -> None:
    (line,) = [
        line
        for line in PAGE.splitlines()
        if re.match(rf"\| `{name}\b", line) and '"file"' not in line
    ]
    listed = set(re.findall(r"(\w+)=", line))
    known = {p.name: p.positional for form in FAMILIES[name].forms for p in form.parameters}
    assert listed <= set(known)
    assert {n for n, positional in known.items() if not positional} <= listed
