"""Marking expressions as postfix programs for the kernels' one virtual machine.

Programs run in double precision, the reference evaluator in rationals; so that a guard such as
``0.1 * #x == 0.3`` means the same in both, a program works on *scaled* numbers: every part with
rational constants is kept as (integer) / (constant denominator), and the denominator is divided out
once, at the end, or cancelled in a comparison. Integers below 2**53 are exact in a double, so the
one division gives the correctly rounded value of the exact result.
"""

from __future__ import annotations

import math
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from fractions import Fraction

from spn.core.compiled.layout import Op
from spn.core.expr.evaluate import fold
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
)

MAX_EXACT_INTEGER = 2**53  # integers up to here are exact in a double


Instruction = tuple[Op, float]
Code = tuple[Instruction, ...]

_BINARY = {
    BinaryOp.EQ: Op.EQ,
    BinaryOp.NE: Op.NE,
    BinaryOp.LT: Op.LT,
    BinaryOp.LE: Op.LE,
    BinaryOp.GT: Op.GT,
    BinaryOp.GE: Op.GE,
    BinaryOp.ADD: Op.ADD,
    BinaryOp.SUB: Op.SUB,
}
_UNARY = {
    Function.ABS: Op.ABS,
    Function.FLOOR: Op.FLOOR,
    Function.CEIL: Op.CEIL,
    Function.SQRT: Op.SQRT,
    Function.LN: Op.LN,
    Function.EXP: Op.EXP,
}
_PUSHES = frozenset({Op.CONSTANT, Op.PLACE})
_POPS = frozenset(range(Op.ADD, Op.MAX + 1)) | {Op.JUMP_IF_ZERO}


@dataclass(frozen=True, slots=True)
class Scaled:
    """Code that computes the numerator of a value with a constant denominator."""

    code: Code
    denominator: int = 1


def program(node: Node, places: Mapping[str, int]) -> Code:
    """Compile an expression to postfix code, given the index of each place.

    The code computes a double, which is NaN if the expression is undefined.
    """
    return _unscale(_compile_node(fold(node), places))


def depth(code: Code) -> int:
    """Return an upper bound on the stack words needed, counting both sides of a branch."""
    height = highest = 0
    for op, _ in code:
        height += 1 if op in _PUSHES else -1 if op in _POPS else 0
        highest = max(highest, height)
    return highest


def _push(value: float) -> Code:
    return ((Op.CONSTANT, float(value)),)


def _unscale(s: Scaled) -> Code:
    """Return code that divides out the denominator."""
    if s.denominator == 1:
        return s.code
    if len(s.code) == 1 and s.code[0][0] is Op.CONSTANT:
        return _push(s.code[0][1] / s.denominator)
    return (*s.code, (Op.CONSTANT, float(s.denominator)), (Op.DIV, 0.0))


def _rescale(s: Scaled, denominator: int) -> Code:
    """Return code for the numerator over a multiple of the current denominator."""
    factor = denominator // s.denominator
    if factor == 1:
        return s.code
    if len(s.code) == 1 and s.code[0][0] is Op.CONSTANT:
        return _push(s.code[0][1] * factor)
    return (*s.code, (Op.CONSTANT, float(factor)), (Op.MUL, 0.0))


def _align(parts: Sequence[Scaled]) -> tuple[list[Code], int]:
    """Bring several operands to a common denominator."""
    denominator = math.lcm(*(s.denominator for s in parts))
    if denominator > MAX_EXACT_INTEGER:
        return [_unscale(s) for s in parts], 1
    return [_rescale(s, denominator) for s in parts], denominator


def _compile_node(node: Node, places: Mapping[str, int]) -> Scaled:
    match node:
        case Number(value=v):
            return _number(v)
        case Tokens(place=p):
            return Scaled(((Op.PLACE, float(places[p])),))
        case Unary(op=UnaryOp.NEGATE, operand=x):
            s = _compile_node(x, places)
            return Scaled((*s.code, (Op.NEGATE, 0.0)), s.denominator)
        case Unary(operand=x):
            return Scaled((*_compile_node(x, places).code, (Op.NOT, 0.0)))
        case Binary(op=op, left=a, right=b):
            return _binary(op, _compile_node(a, places), _compile_node(b, places))
        case Conditional(test=c, then=a, otherwise=b):
            (then, otherwise), denominator = _align(
                [_compile_node(a, places), _compile_node(b, places)]
            )
            return Scaled(_branch(_compile_node(c, places).code, then, otherwise), denominator)
        case Call(function=f, arguments=args):
            return _call(f, [_compile_node(a, places) for a in args])
    raise TypeError(f"not a marking expression: {node!r}")


def _number(v: Fraction | float) -> Scaled:
    if (
        isinstance(v, Fraction)
        and abs(v.numerator) <= MAX_EXACT_INTEGER
        and v.denominator <= MAX_EXACT_INTEGER
    ):
        return Scaled(_push(v.numerator), v.denominator)
    return Scaled(_push(float(v)))


def _branch(test: Code, then: Code, otherwise: Code) -> Code:
    return (
        *test,
        (Op.JUMP_IF_ZERO, float(len(then) + 1)),
        *then,
        (Op.JUMP, float(len(otherwise))),
        *otherwise,
    )


def _binary(op: BinaryOp, a: Scaled, b: Scaled) -> Scaled:
    match op:
        case BinaryOp.AND:
            return Scaled(_branch(a.code, (*b.code, (Op.TRUTH, 0.0)), _push(0)))
        case BinaryOp.OR:
            return Scaled(_branch(a.code, _push(1), (*b.code, (Op.TRUTH, 0.0))))
        case BinaryOp.MUL:
            return _product(a, b)
        case BinaryOp.DIV:
            return _quotient(a, b)
        case BinaryOp.POW:
            return _power(a, b)
    (left, right), denominator = _align([a, b])
    match op:
        case BinaryOp.IDIV:
            return Scaled((*left, *right, (Op.IDIV, 0.0)))
        case BinaryOp.MOD:
            return Scaled((*left, *right, (Op.MOD, 0.0)), denominator)
        case BinaryOp.ADD | BinaryOp.SUB:
            return Scaled((*left, *right, (_BINARY[op], 0.0)), denominator)
    return Scaled((*left, *right, (_BINARY[op], 0.0)))


def _product(a: Scaled, b: Scaled) -> Scaled:
    if a.denominator * b.denominator > MAX_EXACT_INTEGER:
        return Scaled((*_unscale(a), *_unscale(b), (Op.MUL, 0.0)))
    return Scaled((*a.code, *b.code, (Op.MUL, 0.0)), a.denominator * b.denominator)


def _quotient(a: Scaled, b: Scaled) -> Scaled:
    divisor = b.code[0][1] if len(b.code) == 1 and b.code[0][0] is Op.CONSTANT else 0.0
    if (
        divisor
        and divisor == int(divisor)
        and a.denominator * abs(int(divisor)) <= MAX_EXACT_INTEGER
        and b.denominator <= MAX_EXACT_INTEGER
    ):
        code = (*a.code, *_push(math.copysign(b.denominator, divisor)), (Op.MUL, 0.0))
        return Scaled(code, a.denominator * abs(int(divisor)))
    (left, right), _ = _align([a, b])
    return Scaled((*left, *right, (Op.DIV, 0.0)))


def _power(a: Scaled, b: Scaled) -> Scaled:
    exponent = (
        b.code[0][1]
        if len(b.code) == 1 and b.denominator == 1 and b.code[0][0] is Op.CONSTANT
        else -1.0
    )
    if (
        0 <= exponent <= 64
        and exponent == int(exponent)
        and a.denominator ** int(exponent) <= MAX_EXACT_INTEGER
    ):
        return Scaled((*a.code, *b.code, (Op.POW, 0.0)), a.denominator ** int(exponent))
    return Scaled((*_unscale(a), *_unscale(b), (Op.POW, 0.0)))


def _call(f: Function, args: Sequence[Scaled]) -> Scaled:
    if f in (Function.MIN, Function.MAX):
        codes, denominator = _align(args)
        code = codes[0]
        for c in codes[1:]:
            code = (*code, *c, (Op.MIN if f is Function.MIN else Op.MAX, 0.0))
        return Scaled(code, denominator)
    if f is Function.ABS:
        return Scaled((*args[0].code, (Op.ABS, 0.0)), args[0].denominator)
    return Scaled((*_unscale(args[0]), (_UNARY[f], 0.0)))
