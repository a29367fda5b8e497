"""Enabling of a transition, and how many of its clocks run, as expressions over markings.

For methods that work on expressions: distances to a condition, rewards. What decides whether a
transition fires is :mod:`spn.core.net.semantics`, which the tests hold these against.
"""

from __future__ import annotations

from functools import reduce

from spn.core.expr.nodes import (
    ONE,
    Binary,
    BinaryOp,
    Node,
    Number,
    Tokens,
    as_node,
    call,
    conditional,
)
from spn.core.net.model import INFINITE, Arc, ArcKind, Net, Timed, Transition

MANY = 2**31  # more clocks than any marking has: what stands for infinitely many servers


def enabling_condition(t: Transition, net: Net) -> Node:
    """The condition that a transition is enabled, as an expression over markings."""
    takes = _inputs(t)
    parts: list[Node] = [] if t.guard is None else [t.guard]
    parts += [Tokens(p) >= a for p, a in takes.items()]
    for arc in t.arcs:
        if arc.kind is ArcKind.TEST:
            parts.append(Tokens(arc.place) >= arc.multiplicity)
        elif arc.kind is ArcKind.INHIBITOR:
            parts.append(_below(arc))
    capacities = {p.name: p.capacity for p in net.places if p.capacity is not None}
    flushed = {arc.place for arc in t.arcs if arc.kind is ArcKind.FLUSH}
    for p, b in _summed(t, ArcKind.OUTPUT).items():
        if p in capacities:
            left: Node = as_node(0) if p in flushed else Tokens(p) - takes.get(p, as_node(0))
            parts.append(left + b <= capacities[p])
    return reduce(lambda a, b: Binary(BinaryOp.AND, a, b), parts) if parts else ONE


def clock_count_expression(t: Timed, net: Net) -> Node:
    """The number of running clocks of a transition, as an expression over markings."""
    most = MANY if t.servers == INFINITE else t.servers
    limits = [
        conditional(a > 0, Tokens(p) // call("max", a, 1), most) for p, a in _inputs(t).items()
    ]
    degree = call("min", most, *limits) if limits else ONE
    return conditional(enabling_condition(t, net), degree, 0)


def _below(arc: Arc) -> Node:
    """Fewer tokens than an inhibitor arc's multiplicity, which below 1 inhibits nothing."""
    below = Tokens(arc.place) < arc.multiplicity
    if isinstance(arc.multiplicity, Number) and arc.multiplicity.value > 0:
        return below
    return below | (arc.multiplicity <= 0)


def _inputs(t: Transition) -> dict[str, Node]:
    return _summed(t, ArcKind.INPUT)


def _summed(t: Transition, kind: ArcKind) -> dict[str, Node]:
    """The multiplicities of a transition's arcs of one kind by place; several add."""
    found: dict[str, Node] = {}
    for arc in t.arcs:
        if arc.kind is kind:
            found[arc.place] = (
                found[arc.place] + arc.multiplicity if arc.place in found else arc.multiplicity
            )
    return found
