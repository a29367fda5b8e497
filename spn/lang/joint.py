"""Type checking of joint distributions, such as ``dist step = joint("steps.csv")``.

Each declared name samples its own row (:mod:`spn.core.distributions.joint`). So does an alias such
as ``dist other = step``, and each instance that receives the table as an argument.

In ``Inference.works``, ``"step.forward"`` holds the dimension of one column. ``"step."`` holds that
of unlisted columns, or None if all columns are listed.
"""

from collections.abc import Iterator, Mapping

from spn.core.errors import closest_match
from spn.core.expr.dimensions import DATA, TIME, Dimension
from spn.lang.infer import Context, Inference, describe_dimension
from spn.lang.scope import Kind
from spn.lang.syntax import ast
from spn.lang.syntax.keywords import quoted
lazy from spn.lang.distribution_files import check_file, unify_dimensions

TABLE = "joint"


def is_table(inference: Inference, node: ast.Expr) -> bool:
    """Return whether an expression denotes a joint table."""
    if isinstance(node, ast.Call):
        return node.function.text == TABLE
    return isinstance(node, ast.Name) and not node.path and f"{node.text}." in inference.works


def from_file(node: ast.Call) -> bool:
    """Return whether a table is read from a file rather than written inline."""
    return not node.arguments or node.arguments[0].name is None


# --- checking -------------------------------------------------------------------------------------


def declare(inference: Inference, name: str, node: ast.Expr) -> None:
    """Check a table declaration and register its columns."""
    for column, work in columns(inference, node).items():
        inference.works.setdefault(f"{name}.{column}", work)


def columns(inference: Inference, node: ast.Expr) -> Mapping[str, Dimension | None]:
    """Return the dimension of each column, with the key "" for unlisted columns."""
    if isinstance(node, ast.Name):
        inference.scope.value(node, inference.report)
        return declared_columns(inference.works, node.text)
    assert isinstance(node, ast.Call)
    if from_file(node):
        check_file(inference, node)
        return {"": inference.dimension(TIME)}
    dimensions: dict[str, Dimension | None] = {"": None}
    for a in node.arguments:
        if (
            a.name is None
            or a.weight is not None
            or a.given is not None
            or not isinstance(a.value, ast.ListOf)
            or a.name.text in dimensions
        ):
            inference.report.error(
                "E0207",
                f"{TABLE}(…) takes a file, or columns: {TABLE}(forward = [1 ms, 2 ms], …), each "
                "once",
                a.span,
            )
            continue
        dimensions[a.name.text] = _column_of(inference, a.name.text, a.value)
    return dimensions


def _column_of(inference: Inference, name: str, values: ast.ListOf) -> Dimension | None:
    """Infer the dimension of an inline column from its first value that is not a bare 0."""
    where = Context(f"column {quoted(name)} of {TABLE}(…)")
    expected = None
    for value in values.items:
        if expected is not None:
            if not (isinstance(value, ast.Number) and value.value == 0):
                inference.quantity(value, expected, where)
        elif (
            not (isinstance(value, ast.Number) and value.value == 0)
            and (inferred := inference.infer(value, where)) is not None
        ):
            expected = inferred.dimension
            if expected not in (inference.dimension(TIME), inference.dimension(DATA)):
                message = (
                    f"{where.what}: expected a time or a size, got {describe_dimension(expected)}"
                )
                inference.report.error(
                    "E0303", message, value.span, help="write the unit: 3 ms, or 4 MB"
                )
    return expected


def declared_columns(
    works: Mapping[str, Dimension | None], name: str
) -> dict[str, Dimension | None]:
    """Return the registered column dimensions of a named table."""
    return {k.removeprefix(f"{name}."): v for k, v in works.items() if k.startswith(f"{name}.")}


def column(
    inference: Inference, node: ast.Name, expected: Dimension | None, where: Context
) -> Dimension | None:
    """Check a column reference such as ``step.forward`` and return its dimension."""
    table = ast.Name(node.path[0].text, node.path[0].span)
    if inference.scope.value(table, inference.report) is None:
        return None
    if len(node.path) != 2 or any(step.indices for step in node.path):
        inference.report.error(
            "E0416",
            f"{node.text} is not a column of {quoted(table.text)}",
            node.span,
            help="write TABLE.COLUMN",
        )
        return None
    name = node.path[1].text
    listed = declared_columns(inference.works, table.text)
    if table.text in inference.works:
        _no_table(inference, table)
        return None
    if "" not in listed:  # a component parameter: require this column of its argument
        work = unify_dimensions(inference, listed.get(name), expected, node, where)
        inference.works[f"{table.text}.{name}"] = work
        return work
    if name not in listed and listed[""] is None:
        _no_column(inference, name, [c for c in listed if c], table.text, node)
        return None
    return unify_dimensions(inference, listed.get(name, listed[""]), expected, node, where)


def check_argument(
    inference: Inference, node: ast.Expr, needed: Mapping[str, Dimension | None], where: Context
) -> None:
    """Check that a table passed to a component has the ``needed`` columns."""
    if isinstance(node, ast.Name) and _is_parameter(inference, node):
        # A forwarded parameter inherits the required columns.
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
            "E0416", f"{where.what}: expected a table of recorded steps", node.span, help=help
        )
        return
    dimensions = columns(inference, node)
    for name, expected in needed.items():
        if name not in dimensions and dimensions[""] is None:
            _no_column(inference, name, [c for c in dimensions if c], node.span.text, node)
        else:
            unify_dimensions(inference, dimensions.get(name, dimensions[""]), expected, node, where)


def _is_parameter(inference: Inference, name: ast.Name) -> bool:
    """Return whether a name is a component parameter whose type is inferred from use."""
    symbol = inference.scope.values.get(name.text)
    known_distribution = name.text in inference.works or f"{name.text}." in inference.works
    return (
        symbol is not None and symbol.kind is Kind.DIST and not name.path and not known_distribution
    )


def report_table_call(inference: Inference, node: ast.Call) -> None:
    """Report a ``joint(...)`` call that is used as a single distribution."""
    columns(inference, node)
    help = f'write dist step = {TABLE}("steps.csv"), then ~ step.forward'
    inference.report.error(
        "E0416",
        f"{TABLE}(…) is a table of several distributions, but one is expected",
        node.span,
        help=help,
    )


def report_table_name(inference: Inference, name: ast.Name) -> None:
    """Report a table name that is used without a column."""
    example = next((c for c in declared_columns(inference.works, name.text) if c), "COLUMN")
    help = f"name the column: {quoted(name.text)}.{quoted(example)}"
    inference.report.error(
        "E0416",
        f"{quoted(name.text)} is a table of several distributions, but one is expected",
        name.span,
        help=help,
    )


def _no_table(inference: Inference, name: ast.Name) -> None:
    help = f'a table is declared by dist {quoted(name.text)} = {TABLE}("steps.csv")'
    inference.report.error(
        "E0416", f"{quoted(name.text)} is one distribution, it has no columns", name.span, help=help
    )


def _no_column(
    inference: Inference, name: str, available: list[str], table: str, node: ast.Expr
) -> None:
    inference.report.error(
        "E0416",
        f"{quoted(table)} has no column {quoted(name)}",
        node.span,
        help=column_help(name, available),
    )


def column_help(name: str, available: list[str]) -> str:
    """Suggest alternatives to an unknown column."""
    near = closest_match(name, available)
    listed = ", ".join(map(quoted, available[:20])) + (" …" if len(available) > 20 else "")
    if near:
        return f"did you mean {quoted(near)}?"
    return f"it has {listed}" if available else ""


def required_columns(works: Mapping[str, Dimension | None], name: str) -> Iterator[str]:
    """Return the columns that a component uses from a table parameter."""
    return (c for c in declared_columns(works, name) if c)
