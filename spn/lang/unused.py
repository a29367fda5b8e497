"""Warnings about parts of a model file that have no effect."""

import re
from collections.abc import Iterable, Iterator
from dataclasses import replace
from difflib import get_close_matches

from spn.core.errors import Diagnostic, Severity
from spn.core.model import RECORDED_STEPS
from spn.core.net.model import Net
from spn.core.resources import is_bundled
from spn.core.source import Span
from spn.lang.compose import kind_of_formal
from spn.lang.scope import INHERITED, Kind, Scope
from spn.lang.syntax import ast
from spn.lang.syntax.keywords import quoted
from spn.structural.lint.questions import ask
lazy from spn.lang.bundled import is_from_library

IDENTIFIER = re.compile(r"[^\W\d]\w*")
# A comment that is an arithmetic expression, after a statement.
DIVISION = re.compile(r"\)* *(// ?(\(*\w+\)*(?: *(?:[-+*]|//) *\(*\w+\)*)*)) *\r?$", re.MULTILINE)


def warn_isolated(file: ast.File, net: Net) -> Iterator[Diagnostic]:
    """Warn about the places of a file that no arc touches."""
    included = {s.span.source for s in file.statements} - {file.source}
    touched = {a.place for t in net.transitions for a in t.arcs}
    for place in net.places:
        if place.name not in touched and place.span and place.span.source not in included:
            warning = _warning("W0201", f"no arc touches place {quoted(place.name)}", place.span)
            yield replace(warning, nodes=(place.name,))


def warn_unused(file: ast.File, scope: Scope) -> Iterator[Diagnostic]:
    """Warn about an empty file and unused declarations."""
    if not file.statements:
        yield _warning(
            "W0203",
            "there is no statement in this text, so the model is empty",
            Span(file.source, 0, 0),
        )
    # An overridden distribution may have been a parameter's only use, so do not warn then.
    replaced = any(
        isinstance(s, ast.Dist) and s.distribution.span.source is not s.span.source
        for s in file.statements
    )
    words = {word.text for s in file.statements for _, word in ast.number_choices(s)}
    values = [(kind, scope.values) for kind in INHERITED]
    for kind, space in (*values, (Kind.LINK, scope.links)):
        own_source = file.source if kind is Kind.LINK or not replaced else None
        for symbol in space.values():
            if (
                symbol.kind is kind
                and (kind, symbol.name.text) not in scope.used
                and symbol.name.text != RECORDED_STEPS
                and symbol.name.text not in words
                and (symbol.name.span.source is own_source or _is_misspelt(symbol.name, scope))
            ):
                yield _warning(
                    "W0202", f"{kind} {quoted(symbol.name.text)} is not used", symbol.name.span
                )
    yield from _unused_parts(file, scope)
    yield from _find_divisions_in_comments(file.statements, scope)


def _is_misspelt(name: ast.Name, scope: Scope) -> bool:
    """Return whether a user's declaration nearly has the name of one in another file.

    It is then reported even in an imported file, whose other declarations may serve other models.
    """
    if is_bundled(name.span.source) or is_from_library(name.span):
        return False
    others = (x.name for x in scope.values.values() if x.name.span.source is not name.span.source)
    # Names such as rate_a and rate_b belong to a series.
    candidates = [other.text for other in others if other.text[:-1] != name.text[:-1]]
    return bool(get_close_matches(name.text, candidates, cutoff=0.8))


def _find_divisions_in_comments(
    statements: Iterable[ast.Statement], scope: Scope
) -> Iterator[Diagnostic]:
    """Ask about Python's integer division, as in ``256 // workers``, which starts a comment."""
    for s in statements:
        yield from _find_divisions_in_comments(ast.child_statements(s), scope)
        if (match := DIVISION.match(s.span.source.text, s.span.end)) is None:
            continue
        numbers = (e for e in ast.expressions(s) if e is not getattr(s, "distribution", None))
        if all(s.span.source.text[e.span.end : s.span.end].strip(") ") for e in numbers):
            continue
        names = IDENTIFIER.findall(match[2])
        is_label = match[2] in IDENTIFIER.findall(s.span.text)  # repeats a name
        is_remark = not names and not match[2].isdecimal()  # such as a range, or a worked sum
        if not (is_label or is_remark) and all(
            n in scope.values and scope.values[n].kind is Kind.PARAM for n in names
        ):
            span = Span(s.span.source, *match.span(1))
            yield ask(
                "W0204",
                f"`{match[1]}` is a comment, but looks like a division",
                span,
                (),
                (f"write `div {match[2]}`", "it is an integer division"),
                ("move it to a line of its own", "it is a comment"),
            )


def _unused_parts(file: ast.File, scope: Scope) -> Iterator[Diagnostic]:
    """Warn about unused component parameters, imports and (if any is used) components."""
    used = scope.used_components.union(
        *(c.scope.used_components for c in scope.components.values())
    )
    for component in scope.components.values():
        if component.statement.span.source is not file.source:
            continue
        if used and component.name not in used:
            yield _warning(
                "W0202",
                f"component {quoted(component.name)} is not used",
                component.statement.name.span,
            )
        formulas = (s for s in component.statement.body if isinstance(s, ast.Formula))
        for name in (s.definition.name for s in formulas):
            if component.name in used and (Kind.FORMULA, name.text) not in component.scope.used:
                yield _warning("W0202", f"formula {quoted(name.text)} is not used", name.span)
        for formal in component.statement.formals:
            if (kind_of_formal(formal), formal.name.text) not in component.scope.used:
                message = (
                    f"parameter {quoted(formal.name.text)} of component {quoted(component.name)} "
                    "is not used"
                )
                yield _warning("W0202", message, formal.name.span)
    for s in file.statements:
        if isinstance(s, ast.Import) and not any(
            u.partition(".")[0] == s.name.text for u in used if "." in u
        ):
            yield _warning("W0202", f"import {quoted(s.name.text)} is not used", s.name.span)


def _warning(code: str, message: str, span: Span | None) -> Diagnostic:
    return Diagnostic(code=code, message=message, span=span, severity=Severity.WARNING)
