"""Reading the files of parameter values that the option ``--params`` takes."""

from dataclasses import replace
from pathlib import Path

from spn.core.errors import DataError, ModelError, make_error
from spn.core.files import decode_text, read_input
from spn.core.source import Source
from spn.lang.syntax import ast
from spn.lang.syntax.concrete_syntax import nodes
from spn.lang.syntax.parse import parse


def read_settings(path: str | Path) -> dict[str, str]:
    """Read a parameter file as overrides for :func:`spn.load`, or raise SpnError."""
    try:
        file = parse(Source(str(path), decode_text(read_input(path))))
    except (OSError, UnicodeDecodeError) as error:
        raise make_error(DataError, "E0801", f"{path} cannot be read: {error}") from None
    except ModelError as error:
        help = "write one line for each value, such as: param workers : count = 16"
        raise ModelError(*(replace(d, help=help) for d in error.diagnostics)) from None
    values: dict[str, str] = {}
    for statement in file.statements:
        match statement:
            case ast.Dist(distribution=value) | ast.Param(default=value, low=None, high=None) if (
                value and not statement.index and statement.name.text not in values
            ):
                values[statement.name.text] = _anchor_paths(value)
            case _:
                message = (
                    "a parameter file must have only param and dist statements with values, "
                    "each name once, and no ranges or indices"
                )
                raise make_error(DataError, "E0802", message, span=statement.span)
    return values


def _anchor_paths(value: ast.Expr) -> str:
    """Return the text of a value, with the folder added to data files that lie next to its source."""
    text = value.span.text
    folder = Path(value.span.source.name).parent
    firsts = (n.arguments[0].value for n in nodes(value) if isinstance(n, ast.Call) and n.arguments)
    # A data file is the first argument of a call. Working from the end keeps earlier positions
    # valid.
    for file in sorted(firsts, key=lambda node: -node.span.start):
        if isinstance(file, ast.Text) and (path := folder / file.value).exists():
            start, end = (at - value.span.start for at in (file.span.start, file.span.end))
            text = f'{text[:start]}"{path.as_posix()}"{text[end:]}'
    return text
