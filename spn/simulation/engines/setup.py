"""Compilation of a net together with the expressions of its measures."""

from __future__ import annotations

from collections.abc import Sequence

from spn.core.compiled import CompiledNet, compile_net
from spn.core.expr.nodes import Node, constant
from spn.core.measure import FiringRate, Primitive, TimeAverage
from spn.core.net.model import Net


def expressions_of(primitives: Sequence[Primitive]) -> tuple[Node, ...]:
    """Return the expressions that the kernel evaluates, in the order of the primitives."""
    return tuple(
        p.value
        for p in primitives
        if isinstance(p, TimeAverage) or (isinstance(p, FiringRate) and constant(p.value) != 1)
    )


def prepare(net: Net, primitives: Sequence[Primitive]) -> CompiledNet:
    """Compile a net together with the expressions of its measures."""
    return compile_net(net, expressions_of(primitives))
