"""Table cells and sentences whose formulas LaTeX sets as mathematics."""

import re

from spn.core.expr.nodes import Atom, Binary, BinaryOp, Node, Tokens, rebuild_expression
from spn.core.expr.symbols import Symbol, format_formula
from spn.core.latex import format_text, pair_text

_OPERATORS = {
    " * ": r" \cdot ",
    " / ": r" /\allowbreak ",
    ", ": r",\allowbreak ",
    " <= ": r" \le ",
    " >= ": r" \ge ",
    " == ": " = ",
    " != ": r" \ne ",
    " and ": r" \land ",
    " or ": r" \lor ",
    " mod ": r" \bmod ",
    " div ": r" \mathbin{\mathrm{div}} ",
    "not ": r"\lnot ",
}


def typeset(*parts: str | Node) -> str:
    r"""Join text and formulas. Other string operations on the result keep only the plain text.

    For example, ``typeset("≤ ", 2 * Symbol("N"))`` is ``≤ 2 * N``, and ``$\le 2 \cdot N$`` in LaTeX.
    """
    text = "".join(x if isinstance(x, str) else format_formula(x) for x in parts)
    latex = "".join(format_text(x) if isinstance(x, str) else _format_math(x) for x in parts)
    return pair_text(text, re.sub(r"\$ ?\$", " ", latex))


def _format_math(node: Node) -> str:
    text = format_formula(_mark_up(node))
    text = re.sub(r"\b(\w+)\(", r"\\mathrm{\1}(", text)
    text = re.sub(r"\b(\d+)e(-?\d+)", r"\1\\mbox{e\2}", text)
    for operator, command in _OPERATORS.items():
        text = text.replace(operator, command)
    return f"${text}$"


def _mark_up(node: Node) -> Node:
    """Replace names and exponents by symbols whose names are LaTeX."""
    if isinstance(node, Atom | Tokens):
        name = format_formula(node)
        if re.fullmatch("[A-Za-z]", name):
            return node
        # No part of a name may look like an operator or a call.
        text = format_text(name).replace(" ", "~").replace("(", "{(}")
        is_plain = name.isascii() and "$" not in text
        return Symbol(rf"\mathit{{{text}}}" if is_plain else rf"\textit{{{text}}}")
    if isinstance(node, Binary) and node.op is BinaryOp.POW:
        return _mark_up(node.left) ** Symbol(f"{{{format_formula(_mark_up(node.right))}}}")
    return rebuild_expression(node, _mark_up)
