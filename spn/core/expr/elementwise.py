"""Evaluates an expression for many values at once, in floating point."""

from collections.abc import Callable, Mapping, Sequence
from functools import reduce
from typing import Any

import numpy as np

from spn.core.arrays import Floats
from spn.core.expr.nodes import (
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

_OPERATIONS: dict[object, Callable[..., Any]] = {
    BinaryOp.OR: np.logical_or,
    BinaryOp.AND: np.logical_and,
    BinaryOp.EQ: np.equal,
    BinaryOp.NE: np.not_equal,
    BinaryOp.LT: np.less,
    BinaryOp.LE: np.less_equal,
    BinaryOp.GT: np.greater,
    BinaryOp.GE: np.greater_equal,
    BinaryOp.ADD: np.add,
    BinaryOp.SUB: np.subtract,
    BinaryOp.MUL: np.multiply,
    BinaryOp.DIV: np.divide,
    BinaryOp.IDIV: np.floor_divide,
    BinaryOp.MOD: np.mod,
    BinaryOp.POW: np.power,
    Function.ABS: np.abs,
    Function.FLOOR: np.floor,
    Function.CEIL: np.ceil,
    Function.MIN: lambda *values: reduce(np.minimum, values),
    Function.MAX: lambda *values: reduce(np.maximum, values),
    Function.SQRT: np.sqrt,
    Function.LN: np.log,
    Function.EXP: np.exp,
}


def apply_operator(node: Node, operands: Sequence[Floats]) -> Floats:
    """Apply the operator of a node to the values of its children."""
    values: Any
    match node:
        case Unary(op=op):
            values = (np.negative if op is UnaryOp.NEGATE else np.logical_not)(*operands)
        case Binary(op=key) | Call(function=key):
            values = _OPERATIONS[key](*operands)
        case Conditional():
            values = np.where(*operands)
    return np.asarray(values, dtype=np.float64)


def evaluate_elementwise(node: Node, variables: Mapping[str, Floats]) -> Floats:
    """Return the values of an expression in which ``Tokens`` are variables; NaN where undefined."""

    def evaluate(part: Node) -> Floats:
        if isinstance(part, Number):
            return np.array(float(part.value))
        if isinstance(part, Tokens):
            return np.asarray(variables[part.place], dtype=np.float64)
        return apply_operator(part, [evaluate(x) for x in children(part)])

    with np.errstate(all="ignore"):
        values = evaluate(node)
    return np.where(np.isfinite(values), values, np.nan)
