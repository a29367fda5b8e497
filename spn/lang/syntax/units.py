"""Unit expressions of the language, such as ``Gbit/s`` or ``1/s``."""

from fractions import Fraction

from spn.core.expr.dimensions import BANDWIDTH, DATA, NUMBER, RATE, TIME, Dimension
from spn.core.expr.nodes import BinaryOp
from spn.core.expr.units import TIME_WORDS, UNITS, Unit
from spn.lang.syntax import ast

_BASE_UNITS = {TIME: "s", DATA: "bytes", RATE: "/s", BANDWIDTH: "bytes/s", NUMBER / DATA: "/bytes"}
MAX_POWER = 8  # of a unit, in a unit expression


def is_unit(word: str) -> bool:
    """Return whether a word names a unit, such as ``ms`` or ``Gbit``."""
    return word in UNITS


def is_reserved_unit(word: str) -> bool:
    """Return whether a word always means a unit, as ``h`` does. A model may declare ``hours``."""
    return word in UNITS and word not in TIME_WORDS


def suggest_unit(dimension: Dimension, number: str) -> str:
    """Attach a base unit to source text, giving ``3 s``, ``3/s`` or ``n * s``."""
    unit = _BASE_UNITS.get(dimension, str(dimension))
    if unit.startswith("/"):
        return f"{number}{unit}"
    return f"{number} {unit}" if number[:1].isdigit() else f"{number} * {unit}"


def unit_of(node: ast.Expr) -> Unit | None:
    """Return the dimension and base-unit factor of a unit expression, or None if invalid."""
    match node:
        case ast.Number(value=value):
            return (NUMBER, Fraction(1)) if value == 1 else None
        case ast.Name(text=word, in_quotes=False):
            return UNITS.get(word)
        case ast.Quantity(value=value, unit=ast.Name(text=word)):
            return UNITS.get(word) if value == 1 else None
        case ast.Binary(op=BinaryOp.MUL | BinaryOp.DIV as op, left=left, right=right):
            return _combine(op, unit_of(left), unit_of(right))
        case ast.Binary(op=BinaryOp.POW, left=left, right=ast.Number(value=power)):
            base = unit_of(left)
            small = power.denominator == 1 and abs(power) <= MAX_POWER
            return (
                (base[0] ** power, Fraction(base[1] ** power.numerator)) if base and small else None
            )
    return None


def _combine(op: BinaryOp, left: Unit | None, right: Unit | None) -> Unit | None:
    if left is None or right is None:
        return None
    if op is BinaryOp.MUL:
        return left[0] * right[0], left[1] * right[1]
    return left[0] / right[0], left[1] / right[1]
