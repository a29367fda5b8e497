"""Counters that are read only modulo a constant, as in ``if(#steps mod 100 == 0, …)``."""

import math
from dataclasses import replace

from spn.core.expr.linear import linear_form
from spn.core.expr.nodes import Binary, BinaryOp, Node, Number, Tokens, as_node, children, places_of
from spn.core.measure import Sojourn, expressions_in, list_atoms
from spn.core.model import Model
from spn.core.net.components import list_expressions
from spn.core.net.model import INPUT, OUTPUT, Arc, Immediate
from spn.structural.incidence import constant

MAX_PERIOD = 2**53


def wrap_cyclic_counters(model: Model) -> Model:
    """Return an equivalent model in which such counters start again after each period.

    They would otherwise grow for ever, which hides that the measures have a steady state.
    """
    net = model.net
    measured = list_atoms(model.measures)
    arcs = [arc for t in net.transitions for arc in t.arcs]
    counters = {p.name for p in net.places if p.capacity is None}
    counters -= {arc.place for arc in arcs if arc.kind is not OUTPUT}
    counters -= {atom.place for atom in measured if isinstance(atom, Sojourn)}
    if not counters:
        return model
    periods = dict[str, int]()
    expressions = [x for t in net.transitions for x in list_expressions(t)]
    for expression in (*expressions, *(x for atom in measured for x in expressions_in(atom))):
        for place in sorted(places_of(expression) & counters):
            periods[place] = math.lcm(periods.get(place, 1), _find_period(expression, place))
    # A larger step would need many firings to wrap.
    steps = [(a.place, constant(a)) for a in arcs] + [(p.name, p.initial) for p in net.places]
    leaping = {place for place, k in steps if k is None or k > periods.get(place, 0)}
    priority = 1 + max((t.priority for t in net.transitions), default=0)
    wraps = [
        Immediate(
            name=f"the wrap-around of {place}",
            arcs=(Arc(place=place, kind=INPUT, multiplicity=as_node(period)),),
            priority=priority,
        )
        for place, period in periods.items()
        if 0 < period < MAX_PERIOD and place not in leaping
    ]
    if not wraps:
        return model
    return replace(model, net=replace(net, transitions=(*net.transitions, *wraps)))


def _find_period(node: Node, place: str) -> int:
    """Return a number of tokens in a place that leaves an expression unchanged, or 0."""
    match node:
        case Tokens():
            return int(node.place != place)
        case Binary(op=BinaryOp.MOD, left=count, right=Number(value=period)) if period % 1 == 0:
            match count:
                case Binary(op=BinaryOp.IDIV, right=Number(value=divisor)):
                    count = count.left
                    period = period * divisor
            form = linear_form(count)
            if form and place in form[0] and form[0][place] % 1 == 0 == period % 1:
                return abs(int(period))
    return math.lcm(*(_find_period(child, place) for child in children(node)))
