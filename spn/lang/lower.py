"""Lowering of checked syntax trees to core expressions in base units."""

from __future__ import annotations

import math
from dataclasses import dataclass, field
from fractions import Fraction

from spn.core.expr.dimensions import Dimension
from spn.core.expr.evaluate import UndefinedError, arithmetic, fold
from spn.core.expr.nodes import (
    ONE,
    Binary,
    BinaryOp,
    Call,
    Conditional,
    Exact,
    Function,
    Node,
    Number,
    Tokens,
    Unary,
    children,
)
from spn.core.measure import (
    Average,
    Delay,
    Horizon,
    Passage,
    Quantile,
    Sojourn,
    Throughput,
    Utilisation,
    expressions_in,
)
from spn.core.source import Span
from spn.lang import ast
from spn.lang.scope import Report
from spn.lang.units import UNITS

LARGEST = 10**300
MAX_BITS = 4096  # of numerator and denominator; a longer constant is rounded to a float


class EvaluationError(Exception):
    """A value that an expression needs could not be computed; the reason is already reported."""


@dataclass(slots=True)
class Values:
    """The values of parameters and the bodies of measures, by name."""

    numbers: dict[str, Exact] = field(default_factory=dict)
    counts: set[str] = field(default_factory=set)  # the parameters of type count
    # `let` constants and elements of array parameters, which expansion substitutes.
    constants: dict[str, tuple[Exact, Dimension] | None] = field(default_factory=dict)
    bodies: dict[str, Node] = field(default_factory=dict)


def lower(node: ast.Expr, values: Values) -> Node:
    """Convert a type-checked expression, substituting parameters and measures."""
    match node:
        case ast.Number(value=value, span=span):
            return Number(value, span=span)
        case ast.Value(value=value, span=span):
            return Number(value, span=span)
        case ast.Truth(value=value, span=span):
            return Number(Fraction(value), span=span)
        case ast.Quantity(value=value, unit=unit, span=span):
            return Number(value * UNITS[unit.text][1], span=span)
        case ast.Name():
            return _lower_name(node, values)
        case ast.Marking(place=place, span=span):
            return Tokens(place.text, span=span)
        case ast.Unary(op=op, operand=operand, span=span):
            return Unary(op, lower(operand, values), span=span)
        case ast.Binary(op=op, left=left, right=right, span=span):
            return Binary(op, lower(left, values), lower(right, values), span=span)
        case ast.Conditional(test=test, then=then, otherwise=otherwise, span=span):
            return Conditional(
                lower(test, values), lower(then, values), lower(otherwise, values), span=span
            )
        case ast.Call():
            return _call(node, values)
        case ast.Timed(measure=measure, start=start, end=end, total=total, span=span):
            query = _call(measure, values)
            assert isinstance(query, Average | Throughput)
            return Horizon(
                query,
                None if start is None else _query_constant(start, values),
                _query_constant(end, values),
                total,
                span=span,
            )
    raise EvaluationError


def _lower_name(name: ast.Name, values: Values) -> Node:
    if name.text in UNITS and not name.in_quotes:
        return Number(UNITS[name.text][1], span=name.span)
    if name.text in values.numbers:
        return Number(values.numbers[name.text], span=name.span)
    if name.text in values.bodies:
        return values.bodies[name.text]
    raise EvaluationError


def _call(node: ast.Call, values: Values) -> Node:
    first = node.arguments[0]
    match node.function.text:
        case "P" | "E" if isinstance(first.value, ast.Until | ast.FromTo):
            return _lower_passage(node, first.value, None, values)
        case "quantile":
            level = _query_constant(first.value, values)
            second = node.arguments[1]
            if isinstance(second.value, ast.Until | ast.FromTo):
                return _lower_passage(node, second.value, level, values)
            return Quantile(
                level,
                fold(lower(second.value, values)),
                second.given.text if second.given else None,
                span=node.span,
            )
        case "P" | "E":
            transition = first.given.text if first.given else None
            return Average(fold(lower(first.value, values)), transition, span=node.span)
        case "throughput":
            return Throughput(_target(first), span=node.span)
        case "utilisation":
            return Utilisation(_target(first), span=node.span)
        case "sojourn":
            return Sojourn(_target(first), span=node.span)
        case name:
            return Call(
                Function(name),
                tuple(lower(a.value, values) for a in node.arguments),
                span=node.span,
            )


def _lower_passage(
    node: ast.Call, time: ast.Until | ast.FromTo, level: Exact | None, values: Values
) -> Node:
    """Lower the mean, probability or quantile of a passage time or token delay."""
    within = None if time.bound is None else _query_constant(time.bound, values)
    if isinstance(time, ast.FromTo):
        query: Node = Delay(time.first.text, time.second.text, level, within, span=node.span)
    else:
        query = Passage(fold(lower(time.condition, values)), within, level, span=node.span)
    return Binary(BinaryOp.SUB, ONE, query, span=node.span) if time.op is BinaryOp.GT else query


def _query_constant(node: ast.Expr, values: Values) -> Exact:
    """Evaluate a constant argument of a query."""
    tree = fold(lower(node, values))
    if not isinstance(tree, Number):
        raise UndefinedError("not a constant")
    return limit_precision(tree.value)


def _target(argument: ast.Argument) -> str:
    assert isinstance(argument.value, ast.Name)
    return argument.value.text


def lower_and_fold(node: ast.Expr, values: Values, report: Report, what: str) -> Node:
    """Lower and fold an expression; report invalid constants and raise :class:`EvaluationError`."""
    if isinstance(node, ast.Value | ast.Number) and not _problem(
        leaf := Number(node.value, span=node.span)
    ):
        return leaf
    try:
        tree = fold(lower(node, values))
    except ArithmeticError:
        report.error("E0408", f"{what} is out of range", node.span)
        raise EvaluationError from None
    if not check_constants(tree, node.span, report, what):
        raise EvaluationError
    return tree


def check_constants(tree: Node, span: Span, report: Report, what: str) -> bool:
    """Return whether all constants are defined and in range, reporting the first that is not."""
    stack = [tree]
    while stack:
        node = stack.pop()
        below = expressions_in(node) or children(node)
        if isinstance(node, Number):
            problem = _problem(node)
        else:
            problem = _evaluation_problem(node) if children(node) else ""
        if problem:
            report.error("E0408", f"{what} {problem}", getattr(node, "span", None) or span)
            return False
        stack.extend(below)
    return True


def _evaluation_problem(node: Node) -> str:
    if not all(isinstance(c, Number) for c in children(node)):
        return ""
    try:
        arithmetic(node, lambda n: Fraction(0))
    except UndefinedError as e:
        return f"is undefined: {e}"
    except ArithmeticError:
        return "is out of range"
    return ""


def _problem(number: Number) -> str:
    value = number.value
    if isinstance(value, float):
        if not math.isfinite(value):
            return (
                "is undefined: not a number" if math.isnan(value) else "is out of range: infinite"
            )
    elif abs(value.numerator) < LARGEST > value.denominator:
        return ""
    elif abs(value.numerator) > LARGEST * value.denominator:
        return "is out of range: above 1e300"
    elif value != 0 and value.denominator > LARGEST * abs(value.numerator):
        return "is out of range: below 1e-300"
    return ""


def constant(node: ast.Expr, values: Values, report: Report, what: str) -> Exact:
    """Evaluate an expression that does not depend on the marking."""
    tree = lower_and_fold(node, values, report, what)
    if not isinstance(tree, Number):
        report.error("E0408", f"{what} is not a constant", node.span)
        raise EvaluationError
    return limit_precision(tree.value)


def limit_precision(value: Exact) -> Exact:
    """Round a fraction to a float if it exceeds ``MAX_BITS``."""
    long = (
        isinstance(value, Fraction)
        and max(value.numerator.bit_length(), value.denominator.bit_length()) > MAX_BITS
    )
    return float(value) if long else value
