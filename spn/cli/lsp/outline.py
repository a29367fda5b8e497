"""Document outline: the tree of declarations."""

from collections.abc import Iterable

from spn.cli.lsp.names import Names
from spn.core.immutable import immutable
from spn.core.source import Span
from spn.lang.syntax import ast


@immutable()
class Entry:
    """An outline node. ``span`` covers the declaration and ``name_span`` only its name."""

    name: str
    kind: str
    span: Span
    name_span: Span
    detail: str = ""
    inside: tuple[Entry, ...] = ()


def outline(names: Names) -> tuple[Entry, ...]:
    """Return the top-level declarations of a file, with those of components nested."""
    return tuple(_entries(names.file.statements))


def _entries(statements: Iterable[ast.Statement]) -> Iterable[Entry]:
    for s in statements:
        match s:
            case ast.Places(items=items):
                for item in items:
                    yield Entry(item.name.text, "place", item.span, item.name.span)
            case ast.Component(name=name, body=body):
                yield Entry(name.text, "component", s.span, name.span, inside=tuple(_entries(body)))
            case ast.For() | ast.If():
                yield from _entries(ast.child_statements(s))
            case ast.Param(name=name):
                yield Entry(name.text, "parameter", s.span, name.span, s.type.span.text)
            case ast.Transition(name=name, distribution=distribution):
                yield Entry(
                    name.text,
                    "immediate transition" if distribution is None else "timed transition",
                    s.span,
                    name.span,
                )
            case ast.Use(name=name, component=component):
                yield Entry(name.text, "instance", s.span, name.span, component.text)
            case (
                ast.Dist(name=name)
                | ast.Link(name=name)
                | ast.Measure(name=name)
                | ast.Property(name=name)
                | ast.Import(name=name)
            ):
                kind = {"Dist": "distribution", "Import": "library"}.get(
                    type(s).__name__, type(s).__name__.lower()
                )
                yield Entry(name.text, kind, s.span, name.span)
