"""Rebuilding expressions."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import replace

from spn.core.expr.nodes import Binary, Call, Conditional, Node, Tokens, Unary


def rebuild_expression(node: Node, change: Callable[[Node], Node]) -> Node:
    """Return a copy of a node with ``change`` applied to its children."""
    match node:
        case Unary(operand=x):
            return replace(node, operand=change(x))
        case Binary(left=a, right=b):
            return replace(node, left=change(a), right=change(b))
        case Conditional(test=c, then=a, otherwise=b):
            return replace(node, test=change(c), then=change(a), otherwise=change(b))
        case Call(arguments=arguments):
            return replace(node, arguments=tuple(change(a) for a in arguments))
    return node


def map_expression(node: Node, leaf: Callable[[Tokens], Node]) -> Node:
    """Return a copy of a tree with ``leaf`` applied to every token count."""
    return (
        leaf(node)
        if isinstance(node, Tokens)
        else rebuild_expression(node, lambda c: map_expression(c, leaf))
    )
