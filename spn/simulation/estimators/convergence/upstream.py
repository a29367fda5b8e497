"""The slow part of a net that its frequent transitions cannot influence.

Pilots are limited in firings, so beside a fast transition they hardly see a slow one. But each run
of the net contains a run of that part alone, which can be checked like a net of its own.
"""

from __future__ import annotations

from collections.abc import Set
from dataclasses import dataclass, replace

import numpy as np

from spn.core.compiled import compile_net
from spn.core.expr.nodes import BinaryOp, Node, Tokens, balanced_tree
from spn.core.measure import Average, Throughput
from spn.core.net.components import subnet
from spn.core.net.model import Net, place_index
from spn.simulation.engines.protocol import Counter, Floats
from spn.simulation.estimators.activity import Activity
from spn.simulation.estimators.convergence.facts import MIN_FIRINGS, NetFacts
from spn.simulation.estimators.convergence.influence import Element, measured_elements

MAX_SHARE = 0.1  # of all firings; the pilots of the whole net see enough of a busier part


@dataclass(frozen=True, slots=True)
class Upstream:
    """A part of a net, with the indices of its transitions and places in the whole.

    The measures in ``contained`` depend only on this part. Each of the others is replaced by the
    signals that the part sends to it.
    """

    facts: NetFacts
    transitions: list[int]
    places: list[int]
    contained: set[str]

    def restrict(self, run: Activity) -> Activity:
        """Return the activity of this part in a run of the whole net."""
        counters = run.counters[:, self.transitions]
        share = counters[Counter.FIRINGS].sum() / max(1.0, run.counters[Counter.FIRINGS].sum())
        return replace(
            run,
            counters=counters,
            total_firings=run.total_firings * share,
            tokens=run.tokens[:, self.places],
            extremes=run.extremes[..., self.places],
            marking=run.marking[self.places],
        )


def find_upstream(facts: NetFacts, firings: Floats) -> Upstream | None:
    """Return the relevant part that is upstream of most `firings`, if it is active itself."""
    net, order = facts.net, np.argsort(firings)
    fast = order[np.cumsum(firings[order]) > MAX_SHARE * firings.sum()]
    downstream = facts.graph.downstream(("transition", net.transitions[i].name) for i in fast)
    inside = set[Element]().union(*{id(x): x for x in facts.cones.values()}.values()) - downstream
    transitions = [i for i, t in enumerate(net.transitions) if ("transition", t.name) in inside]
    if firings[transitions].sum() < MIN_FIRINGS:
        return None
    contained = {name for name, cone in facts.cones.items() if cone <= inside}
    outlets = facts.graph.outlets(inside)
    measures = [m for m in facts.measures if m.name in contained]
    for m in (m for m in facts.measures if m.name not in contained):
        read = inside.intersection(measured_elements(facts.terms[m.name], net))
        if terms := _list_signals(facts, read | (outlets & facts.cones[m.name])):
            measures.append(replace(m, body=balanced_tree(BinaryOp.ADD, terms)))
    part = NetFacts(compile_net(_cut(net, inside)), measures, facts.precision, facts.control)
    # The counts at which the rest of the net changes its behaviour matter as well.
    part.graph.saturation, part.graph.thresholds = facts.graph.saturation, facts.graph.thresholds
    places = [place_index(net)[place.name] for place in part.net.places]
    return Upstream(part, transitions, places, contained)


def _list_signals(facts: NetFacts, elements: Set[Element]) -> list[Node]:
    """Return averages whose sum responds to these places and transitions."""
    index = place_index(facts.net)
    # Unequal weights keep complementary places from cancelling, and a counter has no average.
    counts: list[Node] = [
        (1 + int(facts.place_families[index[name]])) * (name in facts.graph.consumed) * Tokens(name)
        for kind, name in sorted(elements)
        if kind == "place"
    ]
    terms: list[Node] = [
        Throughput(name) for kind, name in sorted(elements) if kind == "transition"
    ]
    return [*terms, Average(balanced_tree(BinaryOp.ADD, counts))] if counts else terms


def _cut(net: Net, inside: Set[Element]) -> Net:
    """Return the net of these elements, without their effects on the others."""
    part = subnet(net, {*inside})
    transitions = (
        replace(
            t,
            arcs=tuple(arc for arc in t.arcs if ("place", arc.place) in inside),
            resets=tuple(name for name in t.resets if ("transition", name) in inside),
        )
        for t in part.transitions
    )
    return replace(part, transitions=tuple(transitions))
