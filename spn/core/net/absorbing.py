"""Absorbing nets for first-passage analysis."""

from __future__ import annotations

from dataclasses import replace

from spn.core.expr.nodes import Binary, BinaryOp, Node, Unary, UnaryOp
from spn.core.net.model import Net, Timed, Transition


def make_absorbing(net: Net, condition: Node) -> Net:
    """Make every tangible marking that satisfies ``condition`` absorbing.

    Only timed transitions are guarded, so vanishing markings are still left. Sample paths are
    unchanged until the condition first holds.
    """
    not_reached = Unary(UnaryOp.NOT, condition)

    def add_guard(t: Transition) -> Transition:
        if not isinstance(t, Timed):
            return t
        return replace(
            t, guard=not_reached if t.guard is None else Binary(BinaryOp.AND, not_reached, t.guard)
        )

    return replace(net, transitions=tuple(add_guard(t) for t in net.transitions))
