"""Replacement of fitted distributions with literals."""

import textwrap
from dataclasses import fields

from spn.core.model import RECORDED_STEPS, declare_sample_size
from spn.core.source import Source
from spn.lang.distribution_files import file_arguments
from spn.lang.distributions import Resolver
from spn.lang.source.format import WIDTH, format_source
from spn.lang.syntax import ast
from spn.lang.syntax.concrete_syntax import nodes, statements
from spn.lang.syntax.parse import parse


def freeze_distributions(source: Source, resolver: Resolver) -> str:
    """Return model text with each ``fit(...)`` replaced by its result at full precision.

    A comment above each statement records the fit, and a parameter the size of the smallest sample.
    Raises DataError for an unreadable file and
    ModelError for syntax errors.
    """
    file = parse(source)
    unit = "" if file.is_unitless else "s"
    text = source.text
    sizes = list[int]()
    for statement in sorted(statements(file), key=lambda s: s.span.start, reverse=True):
        calls = [
            n
            for part in _own_parts(statement)
            for n in nodes(part)
            if isinstance(n, ast.Call) and _is_fit(n)
        ]
        notes: list[str] = []
        for call in sorted(calls, key=lambda c: c.span.start, reverse=True):
            fit = resolver.fit(*file_arguments(call))
            sizes.append(fit.distribution.sample_size)
            notes.insert(0, f"{' '.join(call.span.text.split())}: {fit.description}")
            text = text[: call.span.start] + fit.distribution.literal(unit) + text[call.span.end :]
        if notes:
            at = _above(text, statement.span.start)
            text = text[:at] + _comment(notes, at > 0 and text[at - 1] != "\n") + text[at:]
    if size := min(sizes, default=0):
        text = _record_sample_size(Source(source.name, text), size)
    return format_source(Source(source.name, text))


def _record_sample_size(source: Source, size: int) -> str:
    """Declare the size of a sample, unless an earlier one was smaller."""
    for s in parse(source).statements:
        if isinstance(s, ast.Param) and s.name.text == RECORDED_STEPS and s.default:
            old = s.default.span
            new = (
                min(size, int(old.text) or size)
                if old.text.isdecimal()
                else f"min({size}, {old.text})"
            )
            return f"{source.text[: old.start]}{new}{source.text[old.end :]}"
    return f"{source.text}\n{declare_sample_size(size)}\n"


def _own_parts(statement: ast.Statement) -> list[object]:
    """Return the fields of a statement other than its nested blocks."""
    parts = [getattr(statement, f.name) for f in fields(statement)]
    return [
        p for p in parts if not (isinstance(p, tuple) and p and isinstance(p[0], ast.Statement))
    ]


def _above(text: str, start: int) -> int:
    """Return the offset for a comment: above the statement's doc comment, or else inline."""
    at = text.rfind("\n", 0, start) + 1
    if text[at:start].strip():
        return start
    while at and text[text.rfind("\n", 0, at - 1) + 1 : at].lstrip().startswith("///"):
        at = text.rfind("\n", 0, at - 1) + 1
    return at


def _comment(notes: list[str], inside: bool) -> str:
    lines = [
        line
        for note in notes
        for line in textwrap.wrap(note, WIDTH - 6, break_long_words=False, break_on_hyphens=False)
    ]
    return ("\n" if inside else "") + "".join(f"// {line}\n" for line in lines)


def _is_fit(call: ast.Call) -> bool:
    return (
        call.function.text == "fit"
        and bool(call.arguments)
        and isinstance(call.arguments[0].value, ast.Text)
    )
