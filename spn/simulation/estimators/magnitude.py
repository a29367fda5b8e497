"""Features of a measure's formula that a plain relative interval would handle badly.

**Cancellation.** A difference such as ``throughput(a) - throughput(b)`` may be so close to 0 that
no simulation reaches a relative precision. Its half-width is then compared with its *magnitude*,
the size of its largest term. Linear combinations of time averages are merged first: ``1 - P(up)``
is the average of ``1 - up``, so a rare event keeps its relative precision however it is written.

**Jumps.** ``ceil(x)`` and ``x > 0.5`` look exact unless the interval of x itself is examined.

**Extremes.** The least of many estimates is biased, the more so the more *candidates* there are.
"""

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
    may_cancel = any(
        (isinstance(node, Binary) and node.op in SUMS)
        or (isinstance(node, Average) and node.given is None and _may_be_negative(node.value))
        for node in walk(body)
    )
    return fold(_magnitude(body)) if may_cancel else None


def find_jumps(body: Node) -> Iterator[tuple[Node, Callable[[float], float]]]:
    """Yield the terms at whose values a measure can jump, each with a step function of the term."""
    for node in walk(body):
        match node:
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
    candidates: set[Node] = set()
    for node in walk(body):
        if isinstance(node, Call) and node.function in (Function.MIN, Function.MAX):
            estimated = [argument for argument in node.arguments if _has_atoms(argument)]
            if len(estimated) > 1:  # max(0, x) only clips one estimate.
                candidates.update(x for x in walk(node) if isinstance(x, Atom))
    return len(candidates)


def _magnitude(node: Node) -> Node:
    match node:
        case Average(value=v, given=None) if _may_be_negative(v):
            return Average(call(Function.ABS, v))
        case Unary(op=UnaryOp.NEGATE, operand=x) | Call(function=Function.ABS, arguments=(x,)):
            return _magnitude(x)
        case Binary(op=op, left=a, right=b) if op in SUMS:
            joined = _time_average_of(node)
            if joined is not None:
                return _magnitude(Average(fold(joined)))
            return call(Function.MAX, _magnitude(a), _magnitude(b))
        case Binary(op=BinaryOp.MUL, left=a, right=b):
            return _magnitude(a) * _magnitude(b)
        case Binary(op=BinaryOp.DIV, left=a, right=b):
            return _magnitude(a) / call(Function.ABS, b)
        case _:
            return call(Function.ABS, node)


def _time_average_of(node: Node) -> Node | None:
    """Return the marking expression whose time average is ``node``, or None if there is none."""
    match node:
        case Number():
            return node
        case Average(value=v, given=None):
            return v
        case Unary(op=UnaryOp.NEGATE, operand=x):
            inner = _time_average_of(x)
            return None if inner is None else -inner
        case Binary(op=op, left=a, right=b) if _is_linear(op, a, b):
            left = _time_average_of(a)
            right = _time_average_of(b)
            return None if left is None or right is None else Binary(op, left, right)
    return None


def _is_linear(op: BinaryOp, left: Node, right: Node) -> bool:
    """Return whether an operation commutes with averaging over time."""
    if op is BinaryOp.MUL:
        return not (_has_atoms(left) and _has_atoms(right))
    if op is BinaryOp.DIV:
        return not _has_atoms(right)
    return op in SUMS


def _has_atoms(node: Node) -> bool:
    return any(isinstance(x, Atom) for x in walk(node))


def _may_be_negative(node: Node) -> bool:
    """Return whether the syntax of a marking expression allows negative values."""
    match node:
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
