"""The magnitude of the terms of a measure, for the stopping rule.

A difference may be so close to 0 that no simulation reaches a relative precision. Its half-width is
then compared with its largest term. Linear combinations of time averages are merged first:
``1 - P(up)`` is the average of ``1 - up``, so a rare event keeps its relative precision however it
is written.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator

import numpy as np

from spn.core.expr.evaluate import fold
from spn.core.expr.nodes import (
    COMPARISONS,
    LOGICAL,
    Atom,
    Binary,
    BinaryOp,
    Call,
    Conditional,
    Function,
    Node,
    Number,
    Unary,
    UnaryOp,
    call,
    walk,
)
from spn.core.measure import Average

SUMS = frozenset({BinaryOp.ADD, BinaryOp.SUB})


def magnitude(body: Node) -> Node | None:
    """Return a measure for the size of the terms of ``body``, or None if it has no sums."""
    summing = any(
        (isinstance(n, Binary) and n.op in SUMS)
        or (isinstance(n, Average) and n.given is None and _may_be_negative(n.value))
        for n in walk(body)
    )
    return fold(_magnitude(body)) if summing else None


def find_jumps(body: Node) -> Iterator[tuple[Node, Callable[[float], float]]]:
    """Yield the terms at whose values a measure can jump, each with a step function of the term."""
    for n in walk(body):
        match n:
            case Binary(op=op, left=a, right=b) if op in COMPARISONS:
                yield a - b, np.sign
            case Binary(op=BinaryOp.IDIV | BinaryOp.MOD, left=a, right=b):
                yield a / b, np.floor
            case Call(function=Function.FLOOR | Function.CEIL, arguments=(x,)):
                yield x, np.floor
            case Call(function=Function.MIN | Function.MAX, arguments=(a, b)) if Number in (
                type(a),
                type(b),
            ):
                yield a - b, np.sign  # on the constant side, the half-width would be 0


def count_candidates(body: Node) -> int:
    """Return the number of estimates among which a measure selects a minimum or maximum."""
    selections = (
        {x for x in walk(n) if isinstance(x, Atom)}
        for n in walk(body)
        if isinstance(n, Call)
        and n.function in (Function.MIN, Function.MAX)
        and sum(map(_has_atoms, n.arguments)) > 1
    )
    return len(set[Node]().union(*selections))


def _magnitude(n: Node) -> Node:
    match n:
        case Average(value=v, given=None) if _may_be_negative(v):
            return Average(call(Function.ABS, v))
        case Unary(op=UnaryOp.NEGATE, operand=x) | Call(function=Function.ABS, arguments=(x,)):
            return _magnitude(x)
        case Binary(op=op, left=a, right=b) if op in SUMS:
            joined = _time_average_of(n)
            return (
                call(Function.MAX, _magnitude(a), _magnitude(b))
                if joined is None
                else _magnitude(Average(fold(joined)))
            )
        case Binary(op=BinaryOp.MUL, left=a, right=b):
            return _magnitude(a) * _magnitude(b)
        case Binary(op=BinaryOp.DIV, left=a, right=b):
            return _magnitude(a) / call(Function.ABS, b)
        case _:
            return call(Function.ABS, n)


def _time_average_of(n: Node) -> Node | None:
    """Return the marking expression whose time average is ``n``, or None if there is none."""
    match n:
        case Number():
            return n
        case Average(value=v, given=None):
            return v
        case Unary(op=UnaryOp.NEGATE, operand=x):
            inner = _time_average_of(x)
            return None if inner is None else -inner
        case Binary(op=op, left=a, right=b) if (
            op in SUMS or (op is BinaryOp.MUL and _one_is_constant(a, b)) or _divides(op, b)
        ):
            left = _time_average_of(a)
            right = _time_average_of(b)
            return None if left is None or right is None else Binary(op, left, right)
    return None


def _one_is_constant(a: Node, b: Node) -> bool:
    return not (_has_atoms(a) and _has_atoms(b))


def _divides(op: BinaryOp, b: Node) -> bool:
    return op is BinaryOp.DIV and not _has_atoms(b)


def _has_atoms(n: Node) -> bool:
    return any(isinstance(x, Atom) for x in walk(n))


def _may_be_negative(n: Node) -> bool:
    """Return whether the syntax of a marking expression allows negative values."""
    match n:
        case Number(value=v):
            return v < 0
        case Unary(op=op):
            return op is UnaryOp.NEGATE
        case Binary(op=op, left=a, right=b):
            return op is BinaryOp.SUB or (
                op not in COMPARISONS | LOGICAL and (_may_be_negative(a) or _may_be_negative(b))
            )
        case Conditional(then=a, otherwise=b):
            return _may_be_negative(a) or _may_be_negative(b)
        case Call(function=f, arguments=args):
            return f is Function.LN or (
                f is not Function.ABS and any(_may_be_negative(a) for a in args)
            )
    return False
