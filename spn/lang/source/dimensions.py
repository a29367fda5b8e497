"""Giving the constants of a compiled measure their units again.

Compilation turns ``100 MB * throughput(push)`` into ``1e8 * throughput(push)``, and keeps only the
dimension of the whole measure. Dimensional analysis recovers the rest: the measure is in bytes per
second and a throughput is per second, so the constant must be in bytes.
"""

from dataclasses import replace
from fractions import Fraction

from spn.core.expr.dimensions import NUMBER, RATE, TIME, Dimension
from spn.core.expr.nodes import (
    COMPARISONS,
    LOGICAL,
    ONE,
    Atom,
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
    UnaryOp,
    children,
    rebuild_expression,
)
from spn.core.immutable import immutable
from spn.core.measure import (
    GRADIENT_AGE,
    Delay,
    Horizon,
    Passage,
    Sojourn,
    Staleness,
    Throughput,
    reads_age,
)

# The operands of these have the dimension of the result.
_HOMOGENEOUS = (
    BinaryOp.ADD,
    BinaryOp.SUB,
    UnaryOp.NEGATE,
    Function.MIN,
    Function.MAX,
    Function.ABS,
)


@immutable()
class Quantity(Atom):
    """A constant in base units, with its dimension."""

    value: Exact
    dimension: Dimension


def infer_dimension(*nodes: Node) -> Dimension:
    """Return the first dimension that any expression has if all constants are plain numbers."""
    return next((d for d in map(_infer, nodes) if d != NUMBER), NUMBER)


def _infer(node: Node) -> Dimension:
    match node:
        case Throughput():
            return RATE
        case Horizon(total=True, measure=reward) | Passage(reward=Atom() as reward):
            return _infer(reward) * TIME
        case Horizon():
            return _infer(node.measure)
        case Sojourn() | Delay(within=None) | Passage(within=None, outcome=None):
            return TIME
        case Staleness():
            return _infer(node.value)
        case Tokens(place=place) if place == GRADIENT_AGE:  # A marking is never looked into.
            return TIME
        case Binary(op=BinaryOp.MUL):
            return _infer(node.left) * _infer(node.right)
        case Binary(op=BinaryOp.DIV):
            return _infer(node.left) / _infer(node.right)
        case Binary(op=op) | Unary(op=op) | Call(function=op) if op in _HOMOGENEOUS:
            return infer_dimension(*children(node))
    return NUMBER


def restore_units(node: Node, dimension: Dimension) -> Node:
    """Return an expression of equal value whose constants make it have a `dimension`."""
    match node:
        case Number():
            return Quantity(node.value, dimension)
        case Binary(op=op) | Unary(op=op) | Call(function=op) if op in _HOMOGENEOUS:
            return rebuild_expression(node, lambda child: restore_units(child, dimension))
        case Conditional():
            branches = (restore_units(x, dimension) for x in (node.then, node.otherwise))
            return Conditional(restore_units(node.test, NUMBER), *branches)
        case Binary(op=BinaryOp.MUL | BinaryOp.DIV):
            return _restore_factors(node, dimension)
        case Staleness() if reads_age(node.value) and node.quantile is None:
            is_condition = getattr(node.value, "op", None) in (*COMPARISONS, *LOGICAL)
            if dimension == NUMBER or not is_condition:
                return replace(node, value=restore_units(node.value, dimension))
            return _restore_factors(Binary(BinaryOp.MUL, node, ONE), dimension)
    missing = dimension / _infer(node)
    is_comparison = isinstance(node, Binary) and node.op in COMPARISONS
    of_operands = infer_dimension(*children(node)) if is_comparison else NUMBER
    node = rebuild_expression(node, lambda child: restore_units(child, of_operands))
    if missing == NUMBER:
        return node
    return Binary(BinaryOp.MUL, node, Quantity(Fraction(1), missing))


def _restore_factors(node: Binary, dimension: Dimension) -> Node:
    """Give the missing dimension to the right operand if it is a constant, and else to the left."""
    left = _infer(node.left)
    right = _infer(node.right)
    missing = dimension / _infer(node)
    if not isinstance(node.right, Number):
        left *= missing
    elif node.op is BinaryOp.MUL:
        right *= missing
    else:
        right /= missing
    return replace(
        node, left=restore_units(node.left, left), right=restore_units(node.right, right)
    )
