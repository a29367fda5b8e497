"""A bound on the lead over the slowest replica, in a form that can be counted.

With ``advance : ahead[*] -> credit[*]`` and k credits each, a replica may be k rounds ahead. That
transition changes replicas while their clocks run. An equivalent net lets each replica remember its
round modulo k + 1, and keeps the credits and completions of each such round in shared places.
"""

from dataclasses import replace

from spn.core.expr.nodes import Tokens, as_node, equal, places_of
from spn.core.grouping import group_pairs
from spn.core.measure import Average, Throughput, list_atoms
from spn.core.model import Model
from spn.core.net.components import list_expressions
from spn.core.net.folding import assume_equal_markings
from spn.core.net.model import (
    FLUSH,
    INPUT,
    OUTPUT,
    Arc,
    Immediate,
    Net,
    Place,
    immediate_transitions,
)
from spn.structural.marked_graph import has_path, list_edges

MAX_CREDITS = 16


def number_rounds(folded: Model) -> Model:
    """Rewrite the first such bound that nothing else observes, or return the model unchanged."""
    net = folded.net
    used = list_atoms(folded.measures)
    averages = [a for a in used if isinstance(a, Average)]
    expressions = [a.value for a in averages]
    expressions += [node for t in net.transitions for node in list_expressions(t)]
    expressions += [node for p in folded.properties for node in p.conditions]
    read = {place for node in expressions for place in places_of(assume_equal_markings(node))}
    for t in immediate_transitions(net):
        is_measured = Throughput(t.name) in used or any(a.given == t.name for a in averages)
        is_observed = is_measured or any(a.place in read for a in t.arcs)
        if not is_observed and (window := _count_credits(t, net)):
            return replace(folded, net=_share_credits(t, window, net))
    return folded


def _count_credits(advance: Immediate, net: Net) -> int:
    """Return k if every replica takes a credit and completes a round in turn, and otherwise 0."""
    assert net.folding is not None
    owners = net.folding.owners
    sides = {(owners.get(a.place), a.kind): a.place for a in advance.arcs}
    expected = {(c, kind) for c in net.folding.classes for kind in (INPUT, OUTPUT)}
    is_plain = advance.guard is None and not advance.resets and len(advance.arcs) == len(sides)
    if advance.name in owners or sides.keys() != expected or not is_plain:
        return 0
    edges = {place: edge for place, edge in list_edges(net).items() if place in owners}
    graph = group_pairs(
        (producer, (consumer, tokens))
        for producer, consumer, tokens in edges.values()
        if producer in owners and consumer in owners
    )
    if not edges.keys() >= set(sides.values()):
        return 0
    counts = set()
    for c in net.folding.classes:
        finish, _, completed = edges[sides[c, INPUT]]
        _, start, window = edges[sides[c, OUTPUT]]
        alternates = has_path(graph, start, finish, 0) and has_path(graph, finish, start, 1)
        counts.add(window if alternates and not completed and window <= MAX_CREDITS else 0)
    return counts.pop() if len(counts) == 1 else 0


def _share_credits(advance: Immediate, window: int, net: Net) -> Net:
    """Build the equivalent net. The place that held a replica's lead now holds its round."""
    assert net.folding is not None
    owners = net.folding.owners
    total = sum(c.count for c in net.folding.classes)
    rounds = range(window + 1)
    shared = {
        INPUT: [f"{advance.name}.credit[{r}]" for r in rounds],
        OUTPUT: [f"{advance.name}.done[{r}]" for r in rounds],
    }
    counters = {owners[a.place]: a.place for a in advance.arcs if a.kind is INPUT}
    replaced = {a.place for a in advance.arcs}

    def redirect(arc: Arc) -> list[Arc]:
        if arc.place not in replaced:
            return [arc]
        own = Tokens(counters[owners[arc.place]])
        arcs = [replace(arc, place=shared[arc.kind][r], multiplicity=equal(own, r)) for r in rounds]
        if arc.kind is OUTPUT:
            arcs += [replace(arc, kind=FLUSH), replace(arc, multiplicity=(own + 1) % len(rounds))]
        return arcs

    transitions = [
        replace(t, arcs=tuple(new for arc in t.arcs for new in redirect(arc)))
        for t in net.transitions
        if t is not advance
    ]
    places = [p for p in net.places if p.name not in replaced or p.name in counters.values()]
    for r in rounds:
        places.append(Place(name=shared[INPUT][r], initial=total if r < window else 0))
        places.append(Place(name=shared[OUTPUT][r]))
        take = Arc(kind=INPUT, place=shared[OUTPUT][r], multiplicity=as_node(total))
        give = replace(take, kind=OUTPUT, place=shared[INPUT][r - 1])
        transitions.append(replace(advance, name=f"{advance.name}[{r}]", arcs=(take, give)))
    return replace(net, places=tuple(places), transitions=tuple(transitions))
