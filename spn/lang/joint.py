"""Joint distributions in the language: ``dist step = joint("steps.csv")``, then ``~ step.forward``.

A name declared so is a row of its own (see :mod:`spn.core.distributions.joint`), and so is another
name for the same table: ``dist other = step``, or the parameter of a component, which every
instance has its own of. In the checker's table of works, ``"step."`` stands for the columns of a
table that are not listed (None: all are), ``"step.forward"`` for one of them.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping

from spn.core.errors import closest_match
from spn.core.expr.dimensions import DATA, TIME, Dimension
from spn.lang import ast
from spn.lang.distribution_files import agreed, check_file
from spn.lang.infer import Context, Inference, spell
from spn.lang.keywords import quoted
from spn.lang.scope import Kind

TABLE = "joint"


def is_table(inference: Inference, node: ast.Expr) -> bool:
    """Does an expression stand for a table, not for a distribution?"""
    if isinstance(node, ast.Call):
        return node.function.text == TABLE
    return isinstance(node, ast.Name) and not node.path and f"{node.text}." in inference.works


def from_file(node: ast.Call) -> bool:
    """Is a table read from a file, rather than listed?"""
    return not node.arguments or node.arguments[0].name is None


# --- checking -------------------------------------------------------------------------------------


def declare(inference: Inference, name: str, node: ast.Expr) -> None:
    """Check a table that gets a name, and enter its columns."""
    for column, work in columns(inference, node).items():
        inference.works.setdefault(f"{name}.{column}", work)


def columns(inference: Inference, node: ast.Expr) -> Mapping[str, Dimension | None]:
    """The dimension of the work of every column of a table; under "" that of those that are not
    listed, None where all are.
    """
    if isinstance(node, ast.Name):
        inference.scope.value(node, inference.report)
        return known(inference.works, node.text)
    assert isinstance(node, ast.Call)
    if from_file(node):
        check_file(inference, node)
        return {"": inference.dimension(TIME)}
    found: dict[str, Dimension | None] = {"": None}
    for a in node.arguments:
        if (
            a.name is None
            or a.weight is not None
            or a.given is not None
            or not isinstance(a.value, ast.ListOf)
            or a.name.text in found
        ):
            inference.report.error(
                "E0207",
                f"{TABLE}(…) takes a file, or columns: {TABLE}(forward = [1 ms, 2 ms], …), each "
                "once",
                a.span,
            )
            continue
        found[a.name.text] = _column_of(inference, a.name.text, a.value)
    return found


def _column_of(inference: Inference, name: str, values: ast.ListOf) -> Dimension | None:
    """The dimension of a listed column: what its first value says; bare zeros say nothing."""
    where, due = Context(f"column {quoted(name)} of {TABLE}(…)"), None
    for value in values.items:
        if due is not None:
            if not (isinstance(value, ast.Number) and value.value == 0):
                inference.quantity(value, due, where)
        elif (
            not (isinstance(value, ast.Number) and value.value == 0)
            and (found := inference.infer(value, where)) is not None
        ):
            due = found.dimension
            if due not in (inference.dimension(TIME), inference.dimension(DATA)):
                message = f"{where.what}: a time or a size is due, found {spell(due)}"
                inference.report.error(
                    "E0303", message, value.span, help="write the unit: 3 ms, or 4 MB"
                )
    return due


def known(works: Mapping[str, Dimension | None], name: str) -> dict[str, Dimension | None]:
    """The columns of a table by its name, as far as the checker knows them."""
    return {k.removeprefix(f"{name}."): v for k, v in works.items() if k.startswith(f"{name}.")}


def column(
    inference: Inference, node: ast.Name, due: Dimension | None, where: Context
) -> Dimension | None:
    """The dimension of the work of ``step.forward``."""
    table = ast.Name(node.path[0].text, node.path[0].span)
    if inference.scope.value(table, inference.report) is None:
        return None
    if len(node.path) != 2 or any(step.indices for step in node.path):
        inference.report.error(
            "E0416",
            f"{node.text} is no column of {quoted(table.text)}",
            node.span,
            help="write TABLE.COLUMN",
        )
        return None
    name, listed = node.path[1].text, known(inference.works, table.text)
    if table.text in inference.works:
        _no_table(inference, table)
        return None
    if "" not in listed:  # the parameter of a component: what that is given must have this column
        work = agreed(inference, listed.get(name), due, node, where)
        inference.works[f"{table.text}.{name}"] = work
        return work
    if name not in listed and listed[""] is None:
        _no_column(inference, name, [c for c in listed if c], table.text, node)
        return None
    return agreed(inference, listed.get(name, listed[""]), due, node, where)


def given(
    inference: Inference, node: ast.Expr, needed: Mapping[str, Dimension | None], where: Context
) -> None:
    """Check a table that is given to a component, which draws from the columns ``needed``."""
    if isinstance(node, ast.Name) and _is_given(inference, node):
        # handed on: what it is given there must have these columns
        if inference.scope.value(node, inference.report) is not None:
            inference.works.update(
                {
                    f"{node.text}.{c}": inference.works.get(f"{node.text}.{c}", d)
                    for c, d in needed.items()
                }
            )
        return
    if not is_table(inference, node):
        help = f'give {TABLE}("steps.csv"), or the name of one'
        inference.report.error(
            "E0416", f"{where.what}: a table of recorded steps is due", node.span, help=help
        )
        return
    found = columns(inference, node)
    for name, due in needed.items():
        if name not in found and found[""] is None:
            _no_column(inference, name, [c for c in found if c], node.span.text, node)
        else:
            agreed(inference, found.get(name, found[""]), due, node, where)


def _is_given(inference: Inference, name: ast.Name) -> bool:
    """Is a name that of a parameter of the component around, of which nothing is known but what is
    drawn from it?
    """
    symbol = inference.scope.values.get(name.text)
    known_distribution = name.text in inference.works or f"{name.text}." in inference.works
    return (
        symbol is not None and symbol.kind is Kind.DIST and not name.path and not known_distribution
    )


def misplaced(inference: Inference, node: ast.Call) -> None:
    """The error for a table where a distribution is due."""
    columns(inference, node)
    help = f'write dist step = {TABLE}("steps.csv"), then ~ step.forward'
    inference.report.error(
        "E0416",
        f"{TABLE}(…) is a table of several distributions, here one is due",
        node.span,
        help=help,
    )


def whole(inference: Inference, name: ast.Name) -> None:
    """The error for the name of a table where a distribution is due."""
    found = next((c for c in known(inference.works, name.text) if c), "COLUMN")
    help = f"name the column: {quoted(name.text)}.{quoted(found)}"
    inference.report.error(
        "E0416",
        f"{quoted(name.text)} is a table of several distributions, here one is due",
        name.span,
        help=help,
    )


def _no_table(inference: Inference, name: ast.Name) -> None:
    help = f'a table is declared by dist {quoted(name.text)} = {TABLE}("steps.csv")'
    inference.report.error(
        "E0416", f"{quoted(name.text)} is one distribution, it has no columns", name.span, help=help
    )


def _no_column(inference: Inference, name: str, has: list[str], table: str, node: ast.Expr) -> None:
    inference.report.error(
        "E0416",
        f"{quoted(table)} has no column {quoted(name)}",
        node.span,
        help=column_help(name, has),
    )


def column_help(name: str, has: list[str]) -> str:
    """What to write instead of a column that does not exist."""
    near = closest_match(name, has)
    listed = ", ".join(map(quoted, has[:20])) + (" …" if len(has) > 20 else "")
    return f"did you mean {quoted(near)}?" if near else f"it has {listed}" if has else ""


def asked(works: Mapping[str, Dimension | None], name: str) -> Iterator[str]:
    """The columns that a component draws from a table that it is given under this name."""
    return (c for c in known(works, name) if c)
