"""Recognition of the library's statements in a copy that a user may have edited.

The library's values are only examples, which a prediction replaces, whereas it keeps those that the
author of a mechanism has chosen. A file counts as a *copy* of a library file if it contains most of
that file's statements. Those statements are the library's, and edited or added ones the author's.
A mechanism that repeats one line, such as ``param layers : count = 1``, has thus made a choice.
"""

from collections import Counter
from collections.abc import Hashable
from dataclasses import fields, is_dataclass
from functools import cache, lru_cache

from spn.core.errors import ModelError
from spn.core.expr.units import UNITS
from spn.core.resources import folder
from spn.core.source import Source, Span
from spn.lang.syntax import ast
from spn.lang.syntax.parse import parse


def extract_meaning(node: object) -> Hashable:
    """Return a key for some syntax that ignores comments, units and the order within blocks."""
    if isinstance(node, ast.Quantity) and node.unit.text in UNITS:
        dimension, factor = UNITS[node.unit.text]
        return dimension, node.value * factor
    if isinstance(node, tuple):
        parts = tuple(map(extract_meaning, node))
        is_block = node and isinstance(node[0], ast.Statement)
        return frozenset(Counter(parts).items()) if is_block else parts
    if is_dataclass(node):
        values = (getattr(node, f.name) for f in fields(node) if f.compare and f.name != "doc")
        return type(node).__name__, *map(extract_meaning, values)
    return node


def is_from_library(span: Span) -> bool:
    """Return whether some text is part of a statement of ``library/``, or of an unchanged copy."""
    return any(s.start <= span.start < s.end for s in _locate_library_statements(span.source))


@lru_cache(maxsize=128)
def _locate_library_statements(source: Source) -> list[Span]:
    # The first two cases only save parsing the whole library.
    if source.text in _read_folder("library"):
        return [Span(source, 0, len(source.text))]
    if source.text in _read_folder("sgd"):
        return []
    try:
        spans = _index_statements(source)
    except ModelError:  # This is a table, or the file of another tool.
        return []
    found = []
    for original in map(_index_statements, _read_folder("library").values()):
        common = original.keys() & spans.keys()
        if 2 * len(common) > len(original):
            found += [spans[meaning] for meaning in common]
    return found


@lru_cache(maxsize=128)
def _index_statements(source: Source) -> dict[Hashable, Span]:
    """Return the statements of a file by their meaning, without the imports, whose paths vary."""
    statements = (s for s in parse(source).statements if not isinstance(s, ast.Include))
    return {extract_meaning(s): s.span for s in statements}


@cache
def _read_folder(name: str) -> dict[str, Source]:
    """Return the bundled files in a folder, by their text."""
    paths = (folder("models") / name).glob("*.spn")
    sources = (Source(str(path), path.read_text(encoding="utf-8")) for path in paths)
    return {source.text: source for source in sources}
