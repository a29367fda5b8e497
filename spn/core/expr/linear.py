"""Expressions that are linear in the marking, with exact coefficients."""

from fractions import Fraction

from spn.core.expr.nodes import Binary, BinaryOp, Node, Number, Tokens, Unary, UnaryOp

Linear = tuple[dict[str, Fraction], Fraction]  # coefficients of places, constant


def linear_form(node: Node) -> Linear | None:
    """Return the place coefficients and constant term, or None if not linear."""
    match node:
        case Number(value=v):
            return ({}, Fraction(v)) if v - v == 0 else None
        case Tokens(place=place):
            return {place: Fraction(1)}, Fraction(0)
        case Unary(op=UnaryOp.NEGATE, operand=x):
            return scale_form(linear_form(x), Fraction(-1))
        case Binary(op=BinaryOp.ADD | BinaryOp.SUB as op, left=x, right=y):
            return add_forms(
                linear_form(x),
                scale_form(linear_form(y), Fraction(1 if op is BinaryOp.ADD else -1)),
            )
        case (
            Binary(op=BinaryOp.MUL, left=Number(value=v), right=x)
            | Binary(op=BinaryOp.MUL, left=x, right=Number(value=v))
        ) if v - v == 0:
            return scale_form(linear_form(x), Fraction(v))
        case Binary(op=BinaryOp.DIV, left=x, right=Number(value=v)) if v and v - v == 0:
            return scale_form(linear_form(x), 1 / Fraction(v))
    return None


def scale_form(x: Linear | None, factor: Fraction) -> Linear | None:
    """Multiply a linear form by a constant. None (not linear) propagates."""
    return None if x is None else ({p: factor * c for p, c in x[0].items()}, factor * x[1])


def add_forms(x: Linear | None, y: Linear | None) -> Linear | None:
    """Add two linear forms. None (not linear) propagates."""
    if x is None or y is None:
        return None
    terms = {p: x[0].get(p, Fraction(0)) + y[0].get(p, Fraction(0)) for p in {**x[0], **y[0]}}
    return terms, x[1] + y[1]
