"""The examples in docstrings give the output that they show."""

import doctest
import importlib
import inspect
import re
import shutil
from annotationlib import Format
from pathlib import Path

import pytest

import spn

ROOT = Path(__file__).resolve().parents[1]
MODULES = [
    ".".join(path.relative_to(ROOT).with_suffix("").parts).removesuffix(".__init__")
    for path in sorted((ROOT / "spn").rglob("*.py"))
    if ">>> " in path.read_text(encoding="utf-8")
]


@pytest.mark.parametrize("name", MODULES)
def test_examples(name: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    shutil.copytree(
        ROOT / "examples", tmp_path / "examples", ignore=shutil.ignore_patterns("papers")
    )
    monkeypatch.chdir(tmp_path)  # some examples write files
    failed, attempted = doctest.testmod(
        importlib.import_module(name), extraglobs={"spn": spn}, verbose=False
    )
    assert attempted and not failed


@pytest.mark.parametrize("name", [n for n in spn.__all__ if n.islower()])
def test_exported_functions_have_all_sections(name: str) -> None:
    sections = {"Parameters", "Returns", "Raises", "Examples"}
    not_applicable = {"save": {"Returns"}, "tokens": {"Raises"}}.get(name, set())
    assert sections - not_applicable <= set(inspect.getdoc(getattr(spn, name)).splitlines())


def test_returned_types_are_exported_and_documented() -> None:
    # tokens and equal return expressions, which are only operands; play returns a widget.
    functions = {name for name in spn.__all__ if name.islower()} - {"tokens", "equal", "play"}
    for function in [spn.NetBuilder.build, *(getattr(spn, name) for name in functions)]:
        annotation = inspect.signature(function, annotation_format=Format.STRING).return_annotation
        for name in set(re.findall(r"[A-Z]\w+", annotation)) - {"None"}:
            assert "Attributes" in getattr(spn, name).__doc__, name


def test_the_reference_lists_every_public_name_once() -> None:
    page = (ROOT / "docs/reference/api.md").read_text(encoding="utf-8")
    assert sorted(re.findall(r"`(\w+)`", page)) == sorted(spn.__all__)
