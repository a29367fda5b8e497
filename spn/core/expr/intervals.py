"""Interval arithmetic: limits on an expression, given limits on the token counts."""

from collections.abc import Mapping, Sequence
from functools import reduce

import numpy as np

from spn.core.arrays import Floats
from spn.core.expr.elementwise import apply_operator
from spn.core.expr.nodes import (
    COMPARISONS,
    Binary,
    BinaryOp,
    Call,
    Conditional,
    Function,
    Node,
    Number,
    Tokens,
    Unary,
    UnaryOp,
    children,
)

Interval = tuple[Floats, Floats]  # the lower and the upper limits of many cases
_ANY = (np.array(-np.inf), np.array(np.inf))
_RISING = (
    *(BinaryOp.ADD, Function.MIN, Function.MAX),
    *(Function.FLOOR, Function.CEIL, Function.SQRT, Function.LN, Function.EXP),
)


def enclose(node: Node, counts: Mapping[str, Interval]) -> Interval:
    """Return limits on the values of an expression. They are infinite where it may be undefined."""
    if isinstance(node, Tokens):
        return counts[node.place]
    if isinstance(node, Number):
        return np.array(float(node.value)), np.array(float(node.value))
    operands = [enclose(x, counts) for x in children(node)]
    with np.errstate(all="ignore"):
        low, high = _combine(node, operands)
        value = apply_operator(node, [x for x, _ in operands])
    is_exact = reduce(np.logical_and, (a == b for a, b in operands))
    low = np.where(is_exact, value, low)
    high = np.where(is_exact, value, high)
    is_undefined = np.isnan(low) | np.isnan(high)
    return np.where(is_undefined, -np.inf, low), np.where(is_undefined, np.inf, high)


def _combine(node: Node, operands: Sequence[Interval]) -> Interval:
    """Return limits on the result of one operator."""
    first = operands[0]
    last = operands[-1]
    match node:
        case Binary(op=key) | Call(function=key) if key in _RISING:
            return _apply_to_ends(node, operands)
        case Binary(op=BinaryOp.AND | BinaryOp.OR):
            return _apply_to_ends(node, [_enclose_truth(x) for x in operands])
        case Unary(op=UnaryOp.NOT):
            return _apply_to_ends(node, [_enclose_truth(first)[::-1]])
        case Unary():
            return _apply_to_ends(node, [first[::-1]])
        case Binary(op=BinaryOp.SUB):
            return _apply_to_ends(node, [first, last[::-1]])
        case Binary(op=BinaryOp.MUL):
            return _multiply(first, last)
        case Binary(op=BinaryOp.DIV | BinaryOp.IDIV as op):
            corners = [a / b for a in first for b in last]
            low = reduce(np.minimum, corners)
            high = reduce(np.maximum, corners)
            if op is BinaryOp.IDIV:
                low = np.floor(low)
            return np.where(last[0] > 0, low, -np.inf), np.where(last[0] > 0, high, np.inf)
        case Binary(op=op) if op in COMPARISONS:
            return _compare(node, first[0] - last[1], first[1] - last[0])
        case Conditional():
            must_hold, may_hold = _enclose_truth(first)
            branches = [_select(x, operands[1], last) for x in (must_hold, may_hold)]
            return np.minimum(*(x[0] for x in branches)), np.maximum(*(x[1] for x in branches))
    return _ANY


def _apply_to_ends(node: Node, operands: Sequence[Interval]) -> Interval:
    lows, highs = zip(*operands, strict=True)
    return apply_operator(node, lows), apply_operator(node, highs)


def _enclose_truth(x: Interval) -> Interval:
    low, high = x
    return 1.0 * ((low > 0) | (high < 0)), 1.0 * ((low != 0) | (high != 0))


def _select(test: Floats, then: Interval, otherwise: Interval) -> Interval:
    return np.where(test, then[0], otherwise[0]), np.where(test, then[1], otherwise[1])


def _multiply(x: Interval, y: Interval) -> Interval:
    # An infinite limit stands for large numbers, whose product with 0 is 0.
    corners = [np.where((a == 0) | (b == 0), 0.0, a * b) for a in x for b in y]
    return reduce(np.minimum, corners), reduce(np.maximum, corners)


def _compare(node: Node, low: Floats, high: Floats) -> Interval:
    """Return limits on a comparison, given those on the difference of its sides."""
    differences = (low, high, np.clip(0.0, low, high))
    outcomes = [apply_operator(node, [x, np.array(0.0)]) for x in differences]
    return reduce(np.minimum, outcomes), reduce(np.maximum, outcomes)
