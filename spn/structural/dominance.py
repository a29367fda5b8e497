"""A sufficient condition for one net to be at least as fast as another.

In a marked graph, even with arc weights, the n-th firing of a transition is an increasing function
of the delays and of the firings that it waits for. Fewer precedence constraints, more initial tokens
and stochastically shorter delays therefore cannot reduce any throughput (Baccelli, Cohen, Olsder and
Quadrat 1992, Synchronization and Linearity, chapters 2 and 8).
"""

import math
from dataclasses import replace
from typing import NamedTuple

from spn.core.distributions.base import Distribution
from spn.core.distributions.families import Deterministic
from spn.core.distributions.joint import SharedDraw
from spn.core.distributions.leaves import leaves
from spn.core.expr.nodes import ONE, Node, constant
from spn.core.net.components import list_expressions
from spn.core.net.model import INPUT, OUTPUT, Net, Timed, Transition
from spn.structural.marked_graph import has_path

# Two members with the same coefficient of variation differ only by a factor.
SCALE_FAMILIES = ("exp", "erlang", "gamma", "lognormal", "weibull")


class _Edge(NamedTuple):
    """A place, as seen from its producer."""

    consumer: str
    weights: tuple[Node, Node]
    tokens: int


def dominates(first: Net, second: Net) -> bool:
    """Return whether no throughput can be lower in `first` than in `second`. False is inconclusive.

    Both nets must have the same transitions, and may be folded in the same way. Shared links void
    the argument, because a transfer that starts earlier can delay another.
    """
    counterparts = {t.name: t for t in second.transitions}
    if first.folding != second.folding or counterparts.keys() != {
        t.name for t in first.transitions
    }:
        return False
    first_edges = _list_edges(first)
    second_edges = _list_edges(second)
    if first_edges is None or second_edges is None:
        return False
    paths = {
        t: [(x.consumer, x.tokens) for x in edges if x.weights == (ONE, ONE)]
        for t, edges in second_edges.items()
    }

    def is_implied(producer: str, edge: _Edge) -> bool:
        parallel = (
            x
            for x in second_edges[producer]
            if (x.consumer, x.weights) == (edge.consumer, edge.weights)
        )
        if any(x.tokens <= edge.tokens for x in parallel):
            return True
        return edge.weights == (ONE, ONE) and has_path(paths, producer, edge.consumer, edge.tokens)

    return all(_is_no_slower(t, counterparts[t.name]) for t in first.transitions) and all(
        is_implied(producer, edge) for producer, edges in first_edges.items() for edge in edges
    )


def _list_edges(net: Net) -> dict[str, list[_Edge]] | None:
    """Return the places after each transition, or None unless the net is a marked graph."""
    owners = net.folding.owners if net.folding else {}
    ends = {}
    for t in net.transitions:
        if (
            t.resets
            or (isinstance(t, Timed) and (t.transfer or t.timer or t.kept_in))
            or not all(map(constant, list_expressions(t)))
        ):
            return None
        for a in t.arcs:
            is_shared = (a.place, a.kind) in ends or (t.name in owners and a.place not in owners)
            if is_shared or a.kind not in (INPUT, OUTPUT):
                return None
            ends[a.place, a.kind] = t.name, a.multiplicity
    if len(ends) < 2 * len(net.places) or any(p.capacity for p in net.places):
        return None
    edges: dict[str, list[_Edge]] = {t.name: [] for t in net.transitions}
    for p in net.places:
        producer, produced = ends[p.name, OUTPUT]
        consumer, consumed = ends[p.name, INPUT]
        edges[producer].append(_Edge(consumer, (produced, consumed), p.initial))
    return edges


def _is_no_slower(first: Transition, second: Transition) -> bool:
    if not (isinstance(first, Timed) and isinstance(second, Timed)):
        return type(first) is type(second)
    if (first.servers, first.speed, first.scale) != (second.servers, second.speed, second.scale):
        return False
    short = leaves(first.distribution)
    long = leaves(second.distribution)
    return len(short) == len(long) and all(
        a.prob == b.prob
        and a.shift <= b.shift
        and a.scale <= b.scale
        and _is_no_longer(a.distribution, b.distribution)
        for a, b in zip(short, long, strict=True)
    )


def _is_no_longer(first: Distribution, second: Distribution) -> bool:
    """Compare two distributions that are not composite in the usual stochastic order."""
    if isinstance(first, SharedDraw) and isinstance(second, SharedDraw):
        is_same_draw = replace(first, marginal=second.marginal) == second
        return is_same_draw and _is_no_longer(first.marginal, second.marginal)
    if isinstance(first, Deterministic) and isinstance(second, Deterministic):
        return first.value <= second.value
    if first.family == second.family and first.family in SCALE_FAMILIES:
        ratio = first.mean() / second.mean()
        return ratio <= 1 and math.isclose(
            first.variance(), ratio**2 * second.variance(), rel_tol=1e-12
        )
    return first == second
