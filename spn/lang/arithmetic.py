"""Operations on the values of expressions.

A value is a number, a vector with one number per replica, or an expression over the marking.
Whole numbers are Python integers, which are much faster than fractions.
"""

import math
import operator
from collections.abc import Callable, Sequence
from fractions import Fraction
from functools import partial, reduce
from typing import Any

import numpy as np

from spn.core.expr.evaluate import MAX_BITS, UndefinedError, binary, function
from spn.core.expr.nodes import BinaryOp, Exact, Function
from spn.lang.replicas import collapse, map_members
from spn.lang.syntax.ast import LONG_CHAIN

Scalar = int | Fraction | float
LARGEST = 10**300
MAX_VECTOR_OPERAND = 2**31  # whose products fit into 64 bits

# These give the results of spn.core.expr.evaluate for integers and fractions.
_RATIONAL: dict[BinaryOp | Function, Callable[..., Any]] = {
    BinaryOp.ADD: operator.add,
    BinaryOp.SUB: operator.sub,
    BinaryOp.MUL: operator.mul,
    BinaryOp.DIV: Fraction,
    BinaryOp.IDIV: operator.floordiv,
    BinaryOp.MOD: operator.mod,
    BinaryOp.EQ: operator.eq,
    BinaryOp.NE: operator.ne,
    BinaryOp.LT: operator.lt,
    BinaryOp.LE: operator.le,
    BinaryOp.GT: operator.gt,
    BinaryOp.GE: operator.ge,
    Function.MIN: lambda *values: min(values),
    Function.MAX: lambda *values: max(values),
    Function.FLOOR: math.floor,
    Function.CEIL: math.ceil,
}
_RATIONAL_TYPES = frozenset({int, Fraction})


def to_scalar(value: Scalar) -> Scalar:
    """Convert a truth value or a whole fraction to an integer."""
    if isinstance(value, float) or value.denominator != 1:
        return value
    return value.numerator


def to_exact(value: Scalar) -> Exact:
    """Convert an integer to a fraction."""
    return Fraction(value) if isinstance(value, int) else value


def calculate(op: BinaryOp | Function, *operands: Any) -> Any:
    """Apply an operator to numbers or vectors; raise ArithmeticError if that is undefined."""
    types = set(map(type, operands))
    if op in _RATIONAL and types <= _RATIONAL_TYPES:
        return to_scalar(_RATIONAL[op](*operands))
    if np.ndarray in types:
        is_integral = isinstance(op, BinaryOp) and op in _RATIONAL and op is not BinaryOp.DIV
        if is_integral and all(map(_is_small_integer, operands)) and np.all(operands[1]):
            return collapse(_RATIONAL[op](*operands).astype(np.int64))
        return map_members(partial(calculate, op), *operands)
    values = list(map(to_exact, operands))
    result = binary(op, *values) if isinstance(op, BinaryOp) else function(op, values)
    if isinstance(result, float) and math.isnan(result):
        raise UndefinedError("a result that is not a number")
    return to_scalar(result)


def _is_small_integer(value: Any) -> bool:
    return np.asarray(value).dtype.kind == "i" and int(np.abs(value).max()) < MAX_VECTOR_OPERAND


def describe_range_problem(value: Scalar) -> str:
    """Say why a number cannot be part of a model, or return ""."""
    if isinstance(value, float):
        if math.isnan(value):
            return "is undefined: not a number"
        return "is out of range: infinite" if math.isinf(value) else ""
    if abs(value.numerator) < LARGEST > value.denominator:
        return ""
    if abs(value.numerator) > LARGEST * value.denominator:
        return "is out of range: above 1e300"
    return (
        "is out of range: below 1e-300"
        if abs(value.numerator) * LARGEST < value.denominator
        else ""
    )


def limit_precision(value: Scalar) -> Scalar:
    """Round a fraction to a float if its denominator exceeds ``MAX_BITS``."""
    if type(value) is Fraction and value.denominator.bit_length() > MAX_BITS:
        return float(value)
    return value


def chain[T](combine: Callable[[T, T], T], operands: Sequence[T], longest: int = LONG_CHAIN) -> T:
    """Combine operands as the parser does: from the left, or balanced if there are many."""
    if len(operands) <= longest:
        return reduce(combine, operands)
    half = len(operands) // 2
    return combine(chain(combine, operands[:half], 1), chain(combine, operands[half:], 1))
