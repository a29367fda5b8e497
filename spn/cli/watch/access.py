"""Which files the values on the live page may name.

Whoever has the page's address can type a value, and an error would quote the file that it names. A
value is therefore confined to the folder of its model, and to the files that the model names itself.
The model's text and the command line are the user's own, and may name any path.
"""

import os
import re
from collections.abc import Iterator
from pathlib import Path

from spn.cli.watch.tasks import Revision
from spn.core.errors import DataError, make_error
from spn.io.loading import read_declarations
from spn.lang.distribution_files import FILE_OPTIONS
from spn.lang.syntax import ast

# Each text between two quotes, except the value of an option such as `name = "/job:worker"`. The
# matches overlap, so that a quote in a comment or a name cannot hide the string that follows it.
_OPTIONS = "|".join(sorted({name for names in FILE_OPTIONS.values() for name in names}))
_STRING = re.compile(rf"""(\b(?:{_OPTIONS}) *= *)?"(?=([^"\n]*)")""")


def check_access(revision: Revision, *values: str) -> None:
    """Raise DataError if a value from the page names a file that is closed to it."""
    folder = revision.path.parent
    for name in (name for value in values for name in _list_strings(value)):
        files = _list_files(_locate(name, Path(), folder))
        outside = (file for file in files if not file.is_relative_to(os.path.realpath(folder)))
        if any(file not in _list_named_files(revision) for file in outside):
            raise make_error(
                DataError,
                "E0801",
                f"a value on the page cannot name {name}, which is outside the folder of "
                f"{revision.argument}",
                help="copy the file into that folder, or name it in the model or with -p",
            )


def _list_strings(text: str) -> list[str]:
    return [string for option, string in _STRING.findall(text) if not option and "\0" not in string]


def _locate(name: str, *folders: Path) -> Path:
    """Return where a model finds a file, or else its path in the last folder."""
    paths = [folder / name for folder in folders]
    return next(filter(os.path.exists, paths), paths[-1])


def _list_files(path: Path) -> Iterator[Path]:
    """Yield where a path leads. A reader of a folder also follows the symbolic links in it."""
    targets = [Path(os.path.realpath(path))]
    for target in targets:  # The list grows meanwhile.
        yield target
        links = (Path(os.path.realpath(x)) for x in target.rglob("*") if x.is_symlink())
        targets += (link for link in links if link not in targets) if os.path.isdir(target) else ()


def _list_named_files(revision: Revision) -> Iterator[Path]:
    """Yield the data files that the command line, the model and its imports name."""
    folder = revision.path.parent
    for name in (name for _, value in revision.given for name in _list_strings(value)):
        yield from _list_files(_locate(name, Path(), folder))
    file = read_declarations(revision.path)
    statements = list(file.statements) if file else []
    for statement in statements:  # The list grows meanwhile.
        statements += ast.child_statements(statement)
        calls = (
            x for e in ast.expressions(statement) for x in ast.walk(e) if isinstance(x, ast.Call)
        )
        for text in (a.value for call in calls for a in call.arguments if a.name is None):
            if isinstance(text, ast.Text):
                beside = Path(text.span.source.name).parent
                yield from _list_files(_locate(text.value, beside, folder, Path()))
