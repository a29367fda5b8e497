"""The table of sizes in docs/reference/architecture.md agrees with the package, whose names are stable."""

import ast
import re
from collections import Counter
from pathlib import Path

import pytest

ROOT = Path(__file__).parents[1]
ROW = re.compile(r"^\| [^|]+ \| ([^|]+) \| ([\d,]+) \| (\d+) % \|$", re.MULTILINE)


def test_sizes_are_current_and_cover_every_package():
    rows = ROW.findall((ROOT / "docs/reference/architecture.md").read_text(encoding="utf-8"))
    row_of = {name: cell for cell, _, _ in rows for name in re.findall(r"`(.+?)`", cell)}
    lines = Counter()
    for file in (ROOT / "spn").rglob("*"):
        is_entry_point = file.parent.name == "spn" and file.stem.startswith("__")
        if file.suffix not in (".py", ".pxd") or is_entry_point:
            continue
        module = ".".join(file.relative_to(ROOT / "spn").with_suffix("").parts)
        packages = [name for name in row_of if f"{module}.".startswith(f"{name}.")]
        assert packages, f"the table lacks {module}"
        lines[row_of[max(packages, key=len)]] += len(file.read_bytes().splitlines())
    for cell, stated, share in rows:
        assert int(stated.replace(",", "")) == pytest.approx(lines[cell], rel=0.1), cell
        true_share = 100 * lines[cell] / lines.total()
        assert int(share) == pytest.approx(true_share, rel=0.1, abs=1), cell


def test_no_lazy_name_of_a_package_is_also_its_module():
    """Importing the module first would replace the name, so the order of imports would matter."""
    hidden = [
        f"{file}: {alias.asname or alias.name}"
        for file in (ROOT / "spn").rglob("__init__.py")
        for node in ast.walk(ast.parse(file.read_bytes()))
        if isinstance(node, ast.ImportFrom) and node.is_lazy
        for alias in node.names
        if any((file.parent / f"{alias.asname or alias.name}{end}").exists() for end in ("", ".py"))
    ]
    assert not hidden


@pytest.mark.heavy
def test_no_field_loads_a_lazy_import():
    """A dataclass evaluates the annotations of its fields. A `type` alias defers that."""
    loaded = []
    for file in (ROOT / "spn").rglob("*.py"):
        body = ast.parse(file.read_bytes()).body
        imports = [node for node in body if getattr(node, "is_lazy", False)]
        lazy = {alias.asname or alias.name for node in imports for alias in node.names}
        members = [
            member for node in body if isinstance(node, ast.ClassDef) for member in node.body
        ]
        loaded += [
            f"{file}:{node.lineno}: {node.id}"
            for member in members
            if isinstance(member, ast.AnnAssign)
            for node in ast.walk(member.annotation)
            if isinstance(node, ast.Name) and node.id in lazy
        ]
    assert not loaded
