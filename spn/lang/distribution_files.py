"""File arguments and dimension checks shared by ordinary and joint distributions."""

from dataclasses import replace

from spn.core.errors import closest_match
from spn.core.expr.dimensions import Dimension
from spn.lang.infer import Context, Inference, describe_dimension
from spn.lang.syntax import ast

_TABLE = (
    *("unit", "where", "counts", "dates", "decimal", "day", "sheet", "hidden"),
    *("rows", "censored", "format"),
)
_READING = ("name", "mark", "column", "pattern", *_TABLE)
FILE_OPTIONS = {
    "fit": (*_READING, "family", "criterion", "method", "zeros", "draws"),
    "empirical": (*_READING, "draws"),
    "replay": (*_READING, "position", "ties"),
    "joint": ("mark", *_TABLE),
}


def unify_dimensions(
    inference: Inference,
    work: Dimension | None,
    expected: Dimension | None,
    node: ast.Expr,
    where: Context,
) -> Dimension | None:
    """Unify an actual and an expected dimension; report a mismatch and return None."""
    if work is None or expected is None or work == expected:
        return work or expected
    help = "over a link the distribution is of a size, elsewhere of a time"
    message = (
        f"{where.what}: expected a distribution of {describe_dimension(expected)}, got one of "
        f"{describe_dimension(work)}"
    )
    inference.report.error("E0303", message, node.span, help=help)
    return None


def check_file(inference: Inference, node: ast.Call) -> None:
    """Check the file name and options of a distribution that reads data."""
    name = node.function.text
    report = inference.report
    options = FILE_OPTIONS[name]
    first, *rest = node.arguments or (None,)
    if first is None or first.name is not None or not isinstance(first.value, ast.Text):
        report.error("E0207", f'{name}(…) takes a file first: {name}("file.csv", …)', node.span)
        return
    given = [a.name.text for a in rest if a.name]
    for a in rest:
        if a.name is None or a.name.text not in options:
            near = closest_match(a.name.text, options) if a.name else None
            help = f"did you mean {near} = …?" if near else f"options are {', '.join(options)}"
            report.error("E0207", f"{name}(…) does not take this", a.span, help=help)
        elif given.count(a.name.text) > 1:
            report.error("E0207", f"{name}(…) takes {a.name.text} only once", a.span)
            return
        elif a.name.text == "censored" and a.value.span.text == "0":
            continue
        elif not isinstance(a.value, ast.Text | ast.Name):
            report.error(
                "E0207", f"{a.name.text} must be a word or a string in double quotes", a.value.span
            )


def split_position(node: ast.Call) -> tuple[ast.Call, str]:
    """Return a call of ``replay`` without its ``position``, and the word that this has."""
    words = [a for a in node.arguments if a.name and a.name.text == "position"][:1]
    rest = tuple(a for a in node.arguments if all(a is not x for x in words))
    return replace(node, arguments=rest), "".join(_read_word(a.value) for a in words)


def _read_word(node: ast.Expr) -> str:
    return node.value if isinstance(node, ast.Text) else node.span.text


def file_arguments(node: ast.Call) -> tuple[ast.Text, dict[str, str]]:
    """Return the file name and named options of a checked call such as ``fit(...)``."""
    first, *rest = node.arguments
    assert isinstance(first.value, ast.Text)
    options = {a.name.text: _read_word(a.value) for a in rest if a.name}
    return first.value, options
