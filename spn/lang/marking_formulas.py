"""Recognition of the ``let`` statements that depend on the marking.

``let down : bool = #up < 2`` has the syntax of a constant, but no value before the net runs. Such a
statement becomes an :class:`ast.Formula`. The checker records each use in ``Scope.formula_uses``,
and the evaluator replaces the use with the definition, so the built net does not contain the name.
"""

from collections.abc import Iterable, Iterator, Set
from dataclasses import replace

from spn.lang.syntax import ast


def mark_formulas(
    statements: Iterable[ast.Statement], inherited: Set[str] = frozenset()
) -> Iterator[ast.Statement]:
    """Yield the statements, with a Formula for each ``let`` that depends on the marking."""
    formulas = set(inherited)
    for s in statements:
        if isinstance(s, ast.Component):
            visible = formulas - {formal.name.text for formal in s.formals}
            yield replace(s, body=tuple(mark_formulas(s.body, visible)))
        elif isinstance(s, ast.Param) and is_formula(s, formulas):
            formulas.add(s.name.text)
            yield ast.Formula(definition=s, span=s.span, doc=s.doc)
        else:
            yield s


def is_formula(s: ast.Param, formulas: Set[str]) -> bool:
    """Return whether a declaration is a ``let`` that reads a place or one of the `formulas`."""
    if not s.derived or s.default is None:
        return False
    hidden = {formal.name.text for formal in s.formals}
    hidden |= {slot.variable.text for slot in s.index if isinstance(slot, ast.Range)}
    return _reads_marking(s.default, formulas - hidden)


def _reads_marking(node: ast.Expr, formulas: Set[str]) -> bool:
    match node:
        case (
            ast.Marking() | ast.Name(path=(_, _, *_))
        ):  # The only values of instances are formulas.
            return True
        case ast.Name(path=(ast.PathSegment(text=name),)) | ast.Name(text=name) if name in formulas:
            return True
        case ast.Call(function=function) if function.text in formulas:
            return True
        case ast.Reduction(ranges=ranges):
            formulas = formulas - {r.variable.text for r in ranges}
    return any(_reads_marking(child, formulas) for child in ast.children(node))
