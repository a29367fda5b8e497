"""The token deficit of a condition, which is 0 exactly where the condition holds.

The deficit of a comparison is the amount by which it fails. Deficits add for ``and``, and the
smaller one counts for ``or``.
"""

from __future__ import annotations

from dataclasses import replace

from spn.core.expr.evaluate import fold
from spn.core.expr.nodes import (
    COMPARISONS,
    Binary,
    BinaryOp,
    Call,
    Function,
    Node,
    Unary,
    UnaryOp,
    balanced_tree,
    call,
    conditional,
    equal,
)

_OPPOSITE = {
    BinaryOp.LT: BinaryOp.GE,
    BinaryOp.GE: BinaryOp.LT,
    BinaryOp.GT: BinaryOp.LE,
    BinaryOp.LE: BinaryOp.GT,
    BinaryOp.EQ: BinaryOp.NE,
    BinaryOp.NE: BinaryOp.EQ,
}


def deficit(condition: Node) -> Node | None:
    """Return the token deficit of a condition, or None for a numeric expression."""
    match condition:
        case (
            Binary(op=BinaryOp.LE | BinaryOp.LT, left=Call(function=Function.MAX) as extreme)
            | Binary(op=BinaryOp.GE | BinaryOp.GT, left=Call(function=Function.MIN) as extreme)
        ):
            # Each argument must meet the limit, and progress of any of them counts.
            parts: list[Node] = [replace(condition, left=x) for x in extreme.arguments]
            return deficit(balanced_tree(BinaryOp.AND, parts))
        case Binary(op=op) if op in COMPARISONS:
            return fold(_comparison_deficit(condition))
        case Binary(op=BinaryOp.AND | BinaryOp.OR as op, left=a, right=b):
            left, right = deficit(a), deficit(b)
            if left is None or right is None:
                return None
            return fold(left + right if op is BinaryOp.AND else call("min", left, right))
        case Unary(op=UnaryOp.NOT, operand=x):
            opposite = _negate(x)
            return None if opposite is None else deficit(opposite)
    return None


def _comparison_deficit(c: Binary) -> Node:
    a, b = c.left, c.right
    match c.op:
        case BinaryOp.GE:
            return _above_zero(b - a)
        case BinaryOp.LE:
            return _above_zero(a - b)
        case BinaryOp.GT:
            return conditional(c, 0, b - a + 1)
        case BinaryOp.LT:
            return conditional(c, 0, a - b + 1)
        case BinaryOp.EQ:
            return Call(Function.ABS, (fold(a - b),))
    return conditional(equal(a, b), 1, 0)


def _above_zero(x: Node) -> Node:
    return call("max", 0, x)


def _negate(x: Node) -> Node | None:
    match x:
        case Unary(op=UnaryOp.NOT, operand=inner):
            return inner
        case Binary(op=op, left=a, right=b) if op in _OPPOSITE:
            return Binary(_OPPOSITE[op], a, b)
        case Binary(op=BinaryOp.AND | BinaryOp.OR as op, left=a, right=b):
            left, right = _negate(a), _negate(b)
            if left is None or right is None:
                return None
            return Binary(BinaryOp.OR if op is BinaryOp.AND else BinaryOp.AND, left, right)
    return None
