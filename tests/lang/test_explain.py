"""Check that the error catalogue is complete and that its examples produce their codes.

The first ``spn`` block of an entry must produce the code, and the second must not. Words after
``spn`` name the analysis or method to run, followed by its ``name=value`` options.
"""

import re
from pathlib import Path

import pytest

from spn.core.errors import SpnError
from spn.core.resources import read_error_catalogue
from spn.io.loading import parse
from spn.simulation import simulate
from spn.simulation.splitting import splitting
from spn.solvers import solve

ROOT = Path(__file__).resolve().parents[2]
PAGES = read_error_catalogue()
CODE = re.compile(r"""["']([EW]0\d{3})["']""")
BLOCK = re.compile(r"^```(spn(?: [\w=-]+)*)\n(.*?)^```$", re.DOTALL | re.MULTILINE)
USED = {
    code
    for path in (ROOT / "spn").rglob("*.py")
    for code in CODE.findall(path.read_text(encoding="utf-8"))
}
EXAMPLES = [
    pytest.param(code, how, text, bool(k), id=f"{code}{' corrected' if k else ''}")
    for code, page in PAGES.items()
    for k, (how, text) in enumerate(BLOCK.findall(page))
]
LANGUAGE = re.compile(r"E0[1-4]|W0[23]")
# of nets built in Python, and of what a caller gives
ONLY_BUILT = {"E0405", "E0406", "E0212", "E0415"}


def collect_codes(how: str, text: str) -> set[str]:
    """Return the codes of all errors and warnings for a model."""
    try:
        model = parse(text.rstrip("\n"))
        match how:
            case "spn solve":
                solve(model, seed=1, max_firings=1e5)
            case "spn splitting":
                splitting(model, seed=1, max_seconds=60, precision=0.9)
            case "spn simulate":
                simulate(model, seed=1, max_firings=1e6, max_seconds=60)
            case "spn":
                pass
            case _:
                _, method, *options = how.split()
                solve(model, method, **dict(option.split("=") for option in options))
    except SpnError as error:
        return {d.code for d in error.diagnostics}
    return {w.code for w in model.warnings}


def test_every_code_has_a_page_and_every_page_a_code() -> None:
    assert sorted(PAGES) == sorted(USED)


def test_every_code_of_the_language_has_an_example() -> None:
    shown = {str(p.values[0]) for p in EXAMPLES}
    assert {code for code in PAGES if LANGUAGE.match(code)} - shown - ONLY_BUILT == set()


@pytest.mark.parametrize(("code", "how", "text", "corrected"), EXAMPLES)
def test_an_example_gives_its_code(code: str, how: str, text: str, corrected: bool) -> None:
    codes = collect_codes(how, text)
    assert code not in codes and not any(c[0] == "E" for c in codes) if corrected else code in codes
