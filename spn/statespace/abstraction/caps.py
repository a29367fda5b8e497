"""Caps on the places that may grow without limit.

A count that equals its cap means "this many or more", and the place is then *full*. A firing that
takes from a full place may or may not leave it full, so it has one *uncertain* arc for each outcome.
Every run of the net is a path of the graph, and every path of certain arcs is a run. That needs
transitions that cannot tell the merged counts apart, which :func:`find_hidden_counts` checks. So the
choice of the caps affects only how much can be decided.
"""

import math
from collections.abc import Collection, Iterator, Mapping
from dataclasses import replace

import numpy as np

from spn.core import budget
from spn.core.arrays import Ints
from spn.core.expr.intervals import Interval, enclose
from spn.core.expr.linear import linear_form
from spn.core.expr.nodes import (
    COMPARISONS,
    ONE,
    Binary,
    Node,
    Number,
    Tokens,
    constant,
    places_of,
    walk,
)
from spn.core.net.components import list_expressions
from spn.core.net.enabling import enabling_condition
from spn.core.net.model import FLUSH, INPUT, OUTPUT, Arc, Net, Timed, Transition, place_index
from spn.core.net.names import get_array
from spn.routes.arcs import collect_arcs
from spn.statespace.abstraction.queue_order import list_queue_places
from spn.statespace.space import Graph

ROWS_PER_WORK = 30  # of an expression's node, in interval arithmetic


def simplify_transitions(net: Net) -> Net:
    """Write the input ``#p*p`` as a flush, and leave out the factors that only change delays."""
    queues = list_queue_places(net)

    def simplify(t: Transition) -> Transition:
        if isinstance(t, Timed):
            t = replace(t, speed=_drop_positive(t.speed), scale=ONE, weight=ONE)
            if t.transfer:
                t = replace(t, transfer=replace(t.transfer, share=_drop_positive(t.transfer.share)))
        arcs = (
            Arc(kind=FLUSH, place=a.place, fate=a.fate)
            if _acts_as_flush(t, a) and a.place not in queues
            else a
            for a in t.arcs
        )
        return replace(t, arcs=tuple(arcs))

    return replace(net, transitions=tuple(map(simplify, net.transitions)))


def _acts_as_flush(t: Transition, arc: Arc) -> bool:
    """Return whether an arc is ``#p*p``, and affects neither the enabling nor the number of clocks."""
    if arc.kind is not INPUT or arc.multiplicity != Tokens(arc.place):
        return False
    inputs = [a.place for a in t.arcs if a.kind is INPUT]
    has_one_clock = len(inputs) == 1 or not isinstance(t, Timed) or t.servers == 1
    return has_one_clock and inputs.count(arc.place) == 1


def _drop_positive(factor: Node) -> Node:
    """Return 1 for a factor that has a positive lower limit."""
    any_count = (np.array(0.0), np.array(np.inf))
    low, _ = enclose(factor, dict.fromkeys(places_of(factor), any_count))
    return ONE if low > 0 else factor


def choose_caps(net: Net, places: Collection[str], least: Mapping[str, int]) -> dict[str, int]:
    """Return caps just above the numbers with which some places are compared.

    All places of an array get the same cap, which is no lower than its entry in `least`.
    """
    budget.spend(10 * len(net.transitions))
    caps = dict(least)

    def raise_caps(names: Collection[str], cap: float) -> None:
        for array in map(get_array, names):
            caps[array] = max(caps.get(array, 0), math.floor(cap))

    for p in net.places:
        raise_caps([p.name], max(p.initial, 1) + 1)
    for t in net.transitions:
        for expression in list_expressions(t):
            for names, threshold in _list_thresholds(expression):
                raise_caps(names, threshold + 1)
        counts = [(a.place, a.multiplicity) for a in t.arcs if a.kind not in (OUTPUT, FLUSH)]
        for place, count in (*counts, *collect_arcs(net)[t.name].inputs.items()):
            raise_caps([place], float(constant(count) or 0) + 1)
    outputs = [a for t in net.transitions for a in t.arcs if a.kind is OUTPUT and a.place in places]
    handovers = [
        (a.multiplicity, get_array(a.place)) for a in outputs if linear_form(a.multiplicity)
    ]
    earlier = None
    while caps != earlier:  # In `flush p -> #p*q`, a full p must fill q.
        earlier = dict(caps)
        for count, array in handovers:
            raise_caps(places_of(count), caps[array])
    return {p: caps[get_array(p)] for p in places}


def _list_thresholds(expression: Node) -> Iterator[tuple[Collection[str], float]]:
    """Yield the places in each comparison, and the count above which they probably do not matter."""
    for test in walk(expression):
        if not (isinstance(test, Binary) and test.op in COMPARISONS):
            continue
        if form := linear_form(test.left - test.right):
            weights, offset = form
            yield from (([p], float(abs(offset / w))) for p, w in weights.items() if w)
        else:
            numbers = [
                abs(float(x.value)) for x in (test.left, test.right) if isinstance(x, Number)
            ]
            yield places_of(test), max((x for x in numbers if x < math.inf), default=0)


def find_hidden_counts(
    net: Net, graph: Graph, caps: Mapping[str, int], full: Collection[str]
) -> tuple[str, list[str]] | None:
    """Return a transition that can tell the counts of some `full` places apart, and these places."""

    def compute_range(node: Node, states: Ints | slice) -> Interval:
        markings = graph.markings.rows(states)
        budget.spend(sum(15 + len(markings) / ROWS_PER_WORK for _ in walk(node)))
        counts = {}
        for p in places_of(node):
            low = markings.column(place_index(net)[p]).astype(np.float64)
            counts[p] = low, np.where(low == caps.get(p), np.inf, low)
        return enclose(node, counts)

    for i, t in enumerate(net.transitions):
        read = [p for x in list_expressions(t) for p in sorted(places_of(x)) if p in full]
        read += (
            a.place
            for a in t.arcs
            if a.kind is not OUTPUT and a.place in full and constant(a.multiplicity) is None
        )
        if not read:  # The caps exceed all constant multiplicities.
            continue
        must_fire, may_fire = compute_range(enabling_condition(t, net), slice(None))
        is_exact = bool((must_fire == may_fire).all())
        (enabled,) = np.nonzero(np.broadcast_to(may_fire, len(graph.vanishing)))
        factors = (
            [t.speed, t.transfer.share if t.transfer else ONE]
            if isinstance(t, Timed)
            else [t.weight]
        )
        for factor in factors:
            # A clock whose speed tends to 0 need not expire, nor is such a choice ever bound to occur.
            low, high = compute_range(factor, enabled)
            is_exact &= bool(((low == high) | ((low > 0) & isinstance(t, Timed))).all())
        sources = graph.source[graph.transition == i]
        for arc in t.arcs:
            if arc.kind in (INPUT, OUTPUT) and not places_of(arc.multiplicity).isdisjoint(full):
                low, high = compute_range(arc.multiplicity, sources)
                enough = caps.get(arc.place, math.inf) if arc.kind is OUTPUT else math.inf
                is_exact &= bool(((low == high) | (low >= enough)).all())
        if not is_exact:
            return t.name, read
    return None
