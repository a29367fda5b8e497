"""The token deficit of a condition, which is 0 exactly where the condition holds.

The deficit of a comparison is the amount by which it fails. Deficits add for ``and``, and the
smaller one counts for ``or``.
"""

from dataclasses import replace

from spn.core.expr.evaluate import fold
from spn.core.expr.nodes import (
    COMPARISONS,
    Binary,
    BinaryOp,
    Call,
    Conditional,
    Function,
    Node,
    Number,
    Unary,
    UnaryOp,
    as_node,
    balanced_tree,
    call,
    children,
    conditional,
    constant,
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
        case Binary(op=BinaryOp.GT, left=value, right=Number(value=0)) if _has_product(value):
            return fold(_operand_deficit(nonzero_condition(value)))  # Each factor counts.
        case Binary(op=op) if op in COMPARISONS:
            return fold(_comparison_deficit(condition))
        case Binary(op=BinaryOp.AND | BinaryOp.OR as op, left=a, right=b):
            left, right = (_operand_deficit(x) for x in (a, b))
            return fold(left + right if op is BinaryOp.AND else call("min", left, right))
        case Unary(op=UnaryOp.NOT, operand=x):
            opposite = _negate(x)
            return None if opposite is None else deficit(opposite)
    return None


def nonzero_condition(value: Node) -> Node:
    """Return the condition that a non-negative expression is not 0, with a deficit that can guide.

    For ``max(0, #q - 12)`` this is ``#q - 12 > 0``, whose deficit falls with every token.
    """
    match value:
        case Binary(op=BinaryOp.MUL, left=a, right=b) if _is_non_negative(a) or _is_non_negative(b):
            return join_conditions(BinaryOp.AND, [nonzero_condition(a), nonzero_condition(b)])
        case Binary(op=BinaryOp.ADD, left=a, right=b) if _is_non_negative(value):
            return join_conditions(BinaryOp.OR, [nonzero_condition(a), nonzero_condition(b)])
        case Binary(op=BinaryOp.DIV | BinaryOp.POW as op, left=a, right=b) if _is_non_negative(
            a
        ) and (op is BinaryOp.DIV or (constant(b) or 0) > 0):
            return nonzero_condition(a)
        case Binary(op=BinaryOp.IDIV, left=a, right=b) if _is_non_negative(b):
            return a >= b
        case Call(function=Function.FLOOR, arguments=(x,)):
            return x >= 1
        case Call(function=Function.MAX | Function.MIN as function, arguments=arguments):
            junction = BinaryOp.OR if function is Function.MAX else BinaryOp.AND
            return join_conditions(junction, [nonzero_condition(x) for x in arguments])
        case Call(function=Function.SQRT | Function.CEIL, arguments=(x,)):
            return nonzero_condition(x)
        case Conditional(test=test, then=a, otherwise=b) if deficit(test) is not None:
            cases = (test, a), (Unary(UnaryOp.NOT, test), b)
            parts = [join_conditions(BinaryOp.AND, [c, nonzero_condition(x)]) for c, x in cases]
            return join_conditions(BinaryOp.OR, parts)
    return fold(value if deficit(value) is not None else value > 0)


def _has_product(x: Node) -> bool:
    """Return whether an expression is a non-negative sum with a product of variables."""
    match x:
        case Binary(op=BinaryOp.MUL, left=a, right=b):
            return _is_non_negative(x) and constant(a) is None and constant(b) is None
        case Binary(op=BinaryOp.ADD, left=a, right=b):
            return _is_non_negative(x) and (_has_product(a) or _has_product(b))
    return False


def _is_non_negative(x: Node) -> bool:
    """Return whether the form of an expression excludes negative values."""
    match x:
        case Binary(op=BinaryOp.SUB) | Unary(op=UnaryOp.NEGATE) | Call(function=Function.LN):
            return False
        case Call(function=Function.MAX, arguments=arguments):
            return any(map(_is_non_negative, arguments))
    return deficit(x) is not None or (
        (constant(x) or 0) >= 0 and all(map(_is_non_negative, children(x)))
    )


def join_conditions(op: BinaryOp, conditions: list[Node]) -> Node:
    """Join conditions with ``and`` or ``or``, leaving out constants."""
    decisive = op is BinaryOp.OR
    if any(bool(x.value) == decisive for x in conditions if isinstance(x, Number)):
        return as_node(int(decisive))
    variable: list[Node] = [x for x in conditions if not isinstance(x, Number)]
    return balanced_tree(op, variable) if variable else as_node(int(not decisive))


def _operand_deficit(x: Node) -> Node:
    """Return the deficit of an operand of ``and`` or ``or``, which may be a constant."""
    own = deficit(x)
    return conditional(x, 0, 1) if own is None else own


def _comparison_deficit(c: Binary) -> Node:
    a = c.left
    b = c.right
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
            left = _negate(a)
            right = _negate(b)
            if left is None or right is None:
                return None
            return Binary(BinaryOp.OR if op is BinaryOp.AND else BinaryOp.AND, left, right)
    return None
