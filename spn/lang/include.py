"""Resolution of ``import "file"`` statements into a single list of statements.

A model file contributes all its statements except expectations and sweeps, which describe its own
defaults. A CSV file sets the array parameters that its columns name.
"""

import csv
import os
import re
from collections.abc import Callable, Iterable, Iterator, Mapping
from dataclasses import dataclass, field, replace
from fractions import Fraction
from typing import Protocol

from spn.core.errors import ModelError, SpnError, make_error, suggest_closest
from spn.core.formatting import shorten
from spn.core.grouping import group_pairs
from spn.core.source import Source
from spn.lang.marking_formulas import mark_formulas
from spn.lang.syntax import ast
from spn.lang.syntax.parse import parse, parse_constant

LABEL_COLUMN = "name"  # describes a row for the reader and sets nothing
MAX_IMPORTS = 200  # files
_NOT_IMPORTED = (ast.Expect, ast.Sweep, ast.UnitsNone)
_REDECLARABLE = (ast.Param, ast.Dist, ast.Measure, ast.Property, ast.Component)


class Reader(Protocol):
    """Loader of imported files."""

    def library(self, file: str, importer: Source) -> Source:
        """Load an import or raise SpnError. Sources with equal names must be the same file."""


def resolve_includes(file: ast.File, reader: Reader | None) -> ast.File:
    """Return the file with its includes substituted and its choices declared as constants."""
    resolver = _Includes(reader)
    statements = resolver.apply_redeclarations(resolver.expand(file, (file.source.name,)))
    resolver.apply_tables(statements)
    statements = resolver.replace_roles(statements)
    return replace(file, statements=tuple(mark_formulas(_declare_choices(statements))))


@dataclass(slots=True)
class _Includes:
    reader: Reader | None
    names: dict[str, str] = field(default_factory=dict)  # real path -> name when first read
    imports: dict[str, set[str]] = field(default_factory=dict)  # direct and indirect
    tables: list[tuple[ast.Include, Source]] = field(default_factory=list)
    redeclared: set[str] = field(default_factory=set)

    def expand(self, file: ast.File, importers: tuple[str, ...]) -> list[ast.Statement]:
        self.names.setdefault(os.path.realpath(file.source.name), file.source.name)
        self.imports[file.source.name] = set()
        statements: list[ast.Statement] = []
        for statement in file.statements:
            if isinstance(statement, ast.Include):
                statements += self._read(statement, file, importers)
            else:
                statements.append(statement)
        return statements

    def _read(
        self, include: ast.Include, file: ast.File, importers: tuple[str, ...]
    ) -> list[ast.Statement]:
        if self.reader is None:
            raise _error(include, "this text has no folder to import from", "load it from a file")
        try:
            source = self.reader.library(include.file.value, file.source)
        except SpnError as error:
            raise ModelError(*(replace(d, span=include.span) for d in error.diagnostics)) from None
        name = self.names.get(os.path.realpath(source.name), source.name)
        if name not in self.imports and len(self.names) > MAX_IMPORTS:
            raise _error(
                include, f"more than {MAX_IMPORTS} files are imported", "merge some of them"
            )
        if name in importers:
            cycle = " -> ".join((*importers, source.name))
            raise _error(include, f"circular import: {cycle}", "remove the circular import")
        for importer in importers:
            self.imports[importer] |= {name, *self.imports.get(name, ())}
        if name in self.imports:
            return []
        if source.name.endswith(".csv"):
            self.tables.append((include, source))
            return []
        included = parse(source)
        if included.is_unitless != file.is_unitless:
            raise _error(include, "`units none` must be in both files or in neither")
        statements = self.expand(included, (*importers, source.name))
        return list(_leave_out(statements, lambda s: isinstance(s, _NOT_IMPORTED)))

    def apply_redeclarations(self, statements: list[ast.Statement]) -> list[ast.Statement]:
        """Let a file's declarations replace those it imports, at the earlier of both positions."""
        merged: list[ast.Statement] = []
        positions: dict[tuple[type, str], int] = {}
        for statement in statements:
            at = len(merged)
            is_constant = isinstance(statement, ast.Param) and statement.derived
            if isinstance(statement, _REDECLARABLE) and not is_constant:
                at = positions.setdefault((type(statement), statement.name.text), at)
            if at < len(merged) and self._replaces(statement, merged[at]):
                merged[at] = _inherit(statement, merged[at])
            elif at < len(merged) and self._replaces(merged[at], statement):
                merged[at] = _inherit(merged[at], statement)
            else:
                merged.append(statement)
                continue
            if isinstance(own := merged[at], ast.Param) and own.default:
                self.redeclared.add(own.name.text)
        return merged

    def replace_roles(self, statements: list[ast.Statement]) -> list[ast.Statement]:
        """Drop the imported declarations of each role that a file declares itself."""
        roles = list(ast.list_roles(tuple(statements)))
        replaced = {
            id(old)
            for old in roles
            for new in roles
            if new.name == old.name and self._replaces(new, old)
        }
        if not replaced:
            return statements
        return list(_leave_out(statements, lambda s: id(s) in replaced))

    def apply_tables(self, statements: list[ast.Statement]) -> None:
        """Set the defaults of arrays. As with declarations, a file replaces what it imports."""
        arrays = {
            s.name.text: (i, s)
            for i, s in enumerate(statements)
            if isinstance(s, ast.Param) and s.index and not s.derived
        }
        setters = group_pairs(
            (name, (include, source, values))
            for include, source in self.tables
            for name, values in _read_columns(include, source, arrays)
        )
        for name, tables in setters.items():
            position, array = arrays[name]
            is_redeclared = name in self.redeclared
            rivals: list[ast.Statement] = [include for include, *_ in tables]
            if is_redeclared:
                rivals.append(array)
            kept = [t for t in tables if not any(self._replaces(s, t[0]) for s in rivals)]
            for include, source, values in kept:
                is_late = array.span.source == include.span.source and (
                    array.span.start > include.span.start
                )
                if is_redeclared and is_late:
                    message = f"{name} is set by {source.name} and then declared again"
                    raise _error(include, message, "remove the declaration, or the column")
                is_sibling = array.span.source != include.span.source and not self._replaces(
                    include, array
                )
                if is_redeclared and is_sibling:
                    message = f"{name} is set by both {source.name} and {array.span.source.name}"
                    raise _error(include, message, "remove the declaration, or the column")
                if source.text != kept[0][1].text:
                    message = f"{name} is set by both {kept[0][1].name} and {source.name}"
                    raise _error(include, message, "remove one of the columns")
                statements[position] = replace(array, default=values)

    def _replaces(self, one: ast.Statement, other: ast.Statement) -> bool:
        return other.span.source.name in self.imports.get(one.span.source.name, ())


def _leave_out(
    statements: Iterable[ast.Statement], is_unwanted: Callable[[ast.Statement], bool]
) -> tuple[ast.Statement, ...]:
    """Remove some statements, also within blocks."""

    def prune(s: ast.Statement) -> ast.Statement:
        if isinstance(s, ast.If):
            then = _leave_out(s.then, is_unwanted)
            return replace(s, then=then, otherwise=_leave_out(s.otherwise, is_unwanted))
        if isinstance(s, ast.For | ast.Component):
            return replace(s, body=_leave_out(s.body, is_unwanted))
        return s

    return tuple(prune(s) for s in statements if not is_unwanted(s))


def _inherit(own: ast.Statement, included: ast.Statement) -> ast.Statement:
    """Keep the documentation and range of a redeclared parameter, unless it has its own."""
    if isinstance(own, ast.Param) and isinstance(included, ast.Param):
        own = replace(own, replaces=included)
        if ast.choices(included.type):  # the included file relies on their order
            own = replace(own, type=included.type)
        if own.low is None:
            own = replace(own, low=included.low, high=included.high)
    return replace(own, doc=own.doc or included.doc)


def _read_columns(
    include: ast.Include, source: Source, arrays: Mapping[str, tuple[int, ast.Param]]
) -> Iterator[tuple[str, ast.Expr]]:
    """Yield each array's name and values. Columns ``x[1]``, ``x[2]`` give the second index of x."""
    lines = [line for line in source.text.splitlines() if line.strip() and line[0] != "#"]
    try:
        header, *rows = list(csv.reader(lines, skipinitialspace=True)) or [[]]
    except csv.Error as error:
        raise _error(include, f"{source.name} is not valid CSV: {error}") from None
    if not header or len(set(header)) < len(header):
        raise _error(include, f"{source.name} must start with a row of distinct column names")
    for number, row in enumerate(rows, start=1):
        if len(row) != len(header):
            message = f"row {number} of {source.name} must have {len(header)} cells, got {len(row)}"
            raise _error(include, message)
    names = [title.partition("[")[0].strip() for title in header]
    for name in dict.fromkeys(n for n in names if n != LABEL_COLUMN):
        if name not in arrays:
            raise _error(
                include,
                f"column {name} of {source.name} is not an array parameter of the model",
                suggest_closest(name, arrays),
            )
        titles = {title.strip(): k for k, title in enumerate(header) if names[k] == name}
        if list(titles) == [name]:
            cells = [row[titles[name]] for row in rows]
        else:
            order = _sort_columns(include, source, titles, arrays[name][1])
            cells = [f"[{', '.join(row[k] for k in order)}]" for row in rows]
        text = "[" + ",\n".join(cells) + "]"
        yield name, parse_constant(Source(f"<column {name} of {source.name}>", text))


def _sort_columns(
    include: ast.Include, source: Source, titles: Mapping[str, int], array: ast.Param
) -> list[int]:
    """Return the positions of the columns ``x[1]``, ``x[2]``, ... in the order of their indices."""
    matches = {k: re.fullmatch(r"[^[]*\[ *(-?\d{1,9}) *\]", title) for title, k in titles.items()}
    positions = {int(match[1]): k for k, match in matches.items() if match}
    name = array.name.text
    first = min(positions, default=1)
    if isinstance(last := array.index[-1], ast.Range) and isinstance(last.low, ast.Number):
        first = int(last.low.value)
    if sorted(positions) != list(range(first, first + len(titles))):
        message = (
            f"the columns of {name} in {source.name} must be named {name}, or {name}[{first}], "
            f"{name}[{first + 1}] and so on, got {shorten(', '.join(titles), 60)}"
        )
        raise _error(include, message, "write units in the cells")
    return [positions[index] for index in sorted(positions)]


def _declare_choices(statements: list[ast.Statement]) -> Iterator[ast.Statement]:
    """Declare the words of a type such as ``[ideal, tcp]`` as the constants 0, 1, and so on."""
    declared: set[tuple[int, str]] = set()
    for statement in statements:
        for number, word in ast.number_choices(statement):
            if (number, word.text) not in declared:
                declared.add((number, word.text))
                yield ast.Param(
                    name=word,
                    type=ast.Name("count", word.span),
                    default=ast.Number(Fraction(number), word.span),
                    derived=True,
                    span=word.span,
                )
        yield statement


def _error(include: ast.Include, message: str, help: str = "") -> SpnError:
    return make_error(ModelError, "E0234", message, span=include.span, help=help)
