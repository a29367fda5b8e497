"""The dependencies and the weekly workflow name everything that the code and its tests need."""

import ast
import re
import sys
import tomllib
from importlib.metadata import packages_distributions
from pathlib import Path

import pytest

ROOT = Path(__file__).parents[1]
SETTINGS = tomllib.loads((ROOT / "pyproject.toml").read_text(encoding="utf-8"))
EXTRAS = SETTINGS["project"]["optional-dependencies"]


def list_names(requirements):
    return {re.match(r"[\w-]+", text)[0].lower().replace("_", "-") for text in requirements}


def list_declared():
    extras = (EXTRAS[name] for name in EXTRAS.keys() - {"dev", "docs", "bench"})
    return list_names(SETTINGS["project"]["dependencies"]).union(*map(list_names, extras))


@pytest.mark.heavy
def test_every_dependency_is_imported():
    """One that is not could only make the installation fail."""
    imported = set()
    for file in (ROOT / "spn").rglob("*.py"):
        for node in ast.parse(file.read_bytes()).body:
            if isinstance(node, ast.Import):
                imported.update(alias.name for alias in node.names)
            elif isinstance(node, ast.ImportFrom):
                imported.add(node.module)
    packages = {name.partition(".")[0] for name in imported} - sys.stdlib_module_names
    providers = packages_distributions()
    used = list_names(name for package in packages for name in providers.get(package, ()))
    assert list_names(SETTINGS["project"]["dependencies"]) <= used


def test_the_weekly_workflow_requires_every_outside_program():
    workflow = ROOT / ".github/workflows/verify.yml"
    if not workflow.exists():
        pytest.skip("a source distribution has no workflows")
    required = set(
        re.findall(r"[\w-]+", workflow.read_text(encoding="utf-8").partition("missing")[2])
    )
    tests = "".join(file.read_text(encoding="utf-8") for file in (ROOT / "tests").rglob("*.py"))
    optional = re.findall(r'(?:importorskip|\brequire|shutil\.which)\(\s*"([\w-]+)', tests)
    outside = list_names(optional) - list_declared() - {"spn", "tests", "chromium"}
    assert {"stormpy", "torch", "pdflatex"} <= outside <= required
    assert list_names(SETTINGS["dependency-groups"]["outside"]) - {"mpich"} <= required
