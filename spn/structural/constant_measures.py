"""Averages over firings whose value follows from the structure of the net.

Simulation cannot show that such a value never varies, and several exact methods do not support
averages over firings at all.
"""

from __future__ import annotations

from dataclasses import replace
from fractions import Fraction

from spn.core.expr.linear import linear_form
from spn.core.expr.nodes import Binary, BinaryOp, Node, Number, as_node
from spn.core.measure import Average, Throughput
from spn.core.model import Model
from spn.core.net.enabling import whenever_enabled
from spn.structural.exclusion import always
from spn.structural.incidence import incidence
from spn.structural.marked_graph import list_empty_places
from spn.structural.proof import is_conserved, prove


def substitute_constant_averages(model: Model) -> Model:
    """Replace ``E(x | t)`` if x is conserved, or known from circuits or from ``always x == 0 | t``."""

    def substitute(node: Node) -> Node:
        if isinstance(node, Binary):
            left = substitute(node.left)
            right = substitute(node.right)
            if left is not node.left or right is not node.right:
                return replace(node, left=left, right=right)
        elif isinstance(node, Average) and node.given:
            value = _constant_value(model, node.value, node.given)
            if value is not None:
                # The average remains undefined if the transition never fires.
                return Number(value) + as_node(0) / Throughput(node.given, span=node.span)
        return node

    measures = tuple(replace(m, body=substitute(m.body)) for m in model.measures)
    return model if measures == model.measures else replace(model, measures=measures)


def _constant_value(model: Model, expression: Node, transition: str) -> Fraction | None:
    net = model.net
    form = linear_form(expression)
    if form is None:
        return None
    if form[0].keys() <= list_empty_places(net, transition):
        return form[1]
    claim = whenever_enabled(Binary(BinaryOp.EQ, expression, as_node(0)), transition, net)
    declared = any(p.conditions == (claim,) for p in model.properties)
    if declared and (prove(net, claim) or always(net, claim)):
        return Fraction(0)
    if is_conserved(incidence(net), form[0]):
        return form[1] + sum(form[0].get(p.name, 0) * p.initial for p in net.places)
    return None
