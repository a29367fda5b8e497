"""Cached parsing. As with Python's bytecode, the trees of files are kept between runs.

Starting the parser and reading the library would take a fifth of the time of a short command.
"""

import os
import pickle
from contextlib import suppress
from functools import cache, lru_cache
from hashlib import sha256
from pathlib import Path

from spn.core.resources import cache_folder, grammar
from spn.core.source import Source
from spn.core.version import __version__
from spn.lang.syntax import ast
lazy from spn.lang.syntax import parser

CACHE_SIZE = 64  # trees in memory; a sweep elaborates the same few files repeatedly
MAX_STORED = 200  # trees on disk
MAX_STORED_LENGTH = 100_000  # characters


@lru_cache(maxsize=CACHE_SIZE)
def parse(source: Source) -> ast.File:
    """Parse a model; raise one ModelError with all syntax errors."""
    path = _locate_tree(source)
    if path is not None:
        # A damaged pickle can raise any error, and is then replaced like a missing one.
        with suppress(Exception):
            stored: ast.File = pickle.loads(path.read_bytes())
            return stored
    tree = parser.parse_file(source)
    if path is not None:
        with suppress(OSError, RecursionError):
            _store_tree(tree, path)
    return tree


@lru_cache(maxsize=CACHE_SIZE)
def parse_constant(source: Source) -> ast.Expr:
    """Parse a single expression, such as the parameter value ``10 Gbit/s``."""
    return parser.parse_expression(source)


def _locate_tree(source: Source) -> Path | None:
    """Return where the tree of a file belongs, or None if it is not to be stored."""
    if len(source.text) > MAX_STORED_LENGTH or not os.path.isfile(source.name):
        return None
    folder, version = _open_store()
    if folder is None:
        return None
    key = ascii((version, source.name, source.text))
    return folder / sha256(key.encode()).hexdigest()


@cache
def _open_store() -> tuple[Path | None, str]:
    """Return the folder of the trees, and a text that changes whenever the parser does."""
    edits = sorted(path.stat().st_mtime_ns for path in Path(__file__).parent.glob("*.py"))
    return cache_folder("trees"), f"{__version__} {edits} {grammar()}"


def _store_tree(tree: ast.File, path: Path) -> None:
    stored = list(path.parent.iterdir())
    if len(stored) >= MAX_STORED:
        for old in stored:
            old.unlink(missing_ok=True)
    unfinished = path.with_suffix(f".{os.getpid()}")
    unfinished.write_bytes(pickle.dumps(tree))
    unfinished.replace(path)
