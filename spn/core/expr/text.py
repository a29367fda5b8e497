"""Formatting of marking expressions as model source, with minimal parentheses.

Constants are in base units. Negative constants and fractions such as 1/3 parse back as operations,
which preserves the value but not the tree.
"""

import re
from collections.abc import Callable
from fractions import Fraction
from typing import Final

from spn.core.expr.nodes import (
    Atom,
    Binary,
    BinaryOp,
    Call,
    Conditional,
    Exact,
    Node,
    Number,
    Tokens,
    Unary,
    UnaryOp,
)

_IDENTIFIER: Final = re.compile(
    r"[^\W\d]\w*(?:\[-?\d+(?:,\d+)*\])?(?:\.[^\W\d]\w*(?:\[-?\d+(?:,\d+)*\])?)*\Z"
)
_RESERVED: Final = frozenset(
    {
        "param",
        "let",
        "dist",
        "link",
        "place",
        "timed",
        "immediate",
        "component",
        "use",
        "import",
        "for",
        "if",
        "else",
        "measure",
        "expect",
    }
    | {
        "property",
        "sweep",
        "require",
        "traits",
        "role",
        "units",
        "flush",
        "join",
        "when",
        "weight",
        "priority",
        "resets",
        "in",
        "and",
        "or",
        "not",
        "mod",
        "div",
    }
    | {"true", "false"}
)

# Precedence levels. An operand of lower precedence than required is parenthesised.
_OR, _AND, _NOT, _COMPARE, _SUM, _PRODUCT, _NEGATE, _POWER, _ATOM = range(9)

_PRECEDENCE: Final = {
    BinaryOp.OR: _OR,
    BinaryOp.AND: _AND,
    BinaryOp.EQ: _COMPARE,
    BinaryOp.NE: _COMPARE,
    BinaryOp.LT: _COMPARE,
    BinaryOp.LE: _COMPARE,
    BinaryOp.GT: _COMPARE,
    BinaryOp.GE: _COMPARE,
    BinaryOp.ADD: _SUM,
    BinaryOp.SUB: _SUM,
    BinaryOp.MUL: _PRODUCT,
    BinaryOp.DIV: _PRODUCT,
    BinaryOp.IDIV: _PRODUCT,
    BinaryOp.MOD: _PRODUCT,
    BinaryOp.POW: _POWER,
}

Leaf = Callable[[Atom], str]


def to_text(node: Node, leaf: Leaf | None = None) -> str:
    """Format an expression as model source, such as ``2 * #queue + 1``.

    ``leaf`` formats measure atoms. Without it, an atom raises TypeError.
    """
    return _format_node(node, leaf)[0]


def name(text: str) -> str:
    """Put a name in backquotes unless it is a plain, indexed or dotted identifier."""
    return text if _IDENTIFIER.match(text) and text not in _RESERVED else f"`{text}`"


def decimal(value: Exact) -> str:
    """Format a constant as its shortest exact decimal, or else as a quotient."""
    if isinstance(value, float):
        return repr(value).replace("e+", "e")
    if value.denominator == 1:
        return str(value.numerator)
    places = count_decimal_places(value.denominator)
    if places is None or places > 30:
        return f"{value.numerator} / {value.denominator}"
    return _format_digits(value, places)


def _format_digits(value: Fraction, places: int) -> str:
    digits = str(abs(value.numerator) * 10**places // value.denominator).rjust(places + 1, "0")
    sign = "-" if value < 0 else ""
    leading = len(digits) - places
    if places > 6 and digits[:leading] == "0":  # avoid long runs of leading zeros
        significant = digits.lstrip("0")
        mantissa = significant[0] + ("." + significant[1:] if len(significant) > 1 else "")
        return f"{sign}{mantissa}e-{places - len(significant) + 1}"
    return f"{sign}{digits[:leading]}.{digits[leading:]}"


def count_decimal_places(denominator: int) -> int | None:
    """Return the decimal places a reduced fraction needs, or None if it is recurring."""
    twos = fives = 0
    while denominator % 2 == 0:
        denominator //= 2
        twos += 1
    while denominator % 5 == 0:
        denominator //= 5
        fives += 1
    return max(twos, fives) if denominator == 1 else None


def _format_node(node: Node, leaf: Leaf | None) -> tuple[str, int]:
    """Return the text of a node and the precedence of its outermost operator."""
    match node:
        case Number(value=value):
            return _format_constant(value)
        case Tokens(place=place):
            return f"#{name(place)}", _ATOM
        case Unary(op=UnaryOp.NEGATE, operand=x):
            return f"-{_format_operand(x, _NEGATE, leaf)}", _NEGATE
        case Unary(operand=x):
            return f"not {_format_operand(x, _NOT, leaf)}", _NOT
        case Binary(op=op, left=a, right=b):
            return _format_binary(op, a, b, leaf), _PRECEDENCE[op]
        case Conditional(test=c, then=a, otherwise=b):
            return f"if({', '.join(_format_node(x, leaf)[0] for x in (c, a, b))})", _ATOM
        case Call(function=f, arguments=arguments):
            return f"{f.value}({', '.join(_format_node(x, leaf)[0] for x in arguments)})", _ATOM
    if leaf is None:
        raise TypeError(f"not a marking expression: {node!r}")
    return leaf(node), _ATOM


def _format_constant(value: Exact) -> tuple[str, int]:
    text = decimal(value)
    if "/" in text:
        return text, _PRODUCT
    return text, _NEGATE if text.startswith("-") else _ATOM


def _format_binary(op: BinaryOp, a: Node, b: Node, leaf: Leaf | None) -> str:
    """Format a binary operation; powers associate to the right, comparisons not at all."""
    level = _PRECEDENCE[op]
    left = level + 1 if op is BinaryOp.POW or level == _COMPARE else level
    right = _NEGATE if op is BinaryOp.POW else level + 1
    return f"{_format_operand(a, left, leaf)} {op.value} {_format_operand(b, right, leaf)}"


def _format_operand(node: Node, binding: int, leaf: Leaf | None) -> str:
    text, own = _format_node(node, leaf)
    return text if own >= binding else f"({text})"
