"""The order of arrival in a queue that several places with ``order fifo`` form."""

from dataclasses import replace

import numpy as np

from spn.core.arrays import Flags
from spn.core.expr.nodes import ONE, Node, Tokens, call, conditional, constant
from spn.core.expr.symbols import ZERO, add_all, conjoin
from spn.core.net.enabling import enabling_condition
from spn.core.net.model import FLUSH, OUTPUT, Arc, Net, Place, Transition, transition_index
from spn.core.net.queues import find_fifo_inputs, has_shared_queue
from spn.routes.arcs import collect_arcs
from spn.statespace.space import Graph


def find_contested(net: Net, graph: Graph) -> Flags:
    """Mark the arcs of an untimed graph that may let a token overtake another in a shared queue."""
    if not has_shared_queue(net):
        return np.zeros(len(graph.source), dtype=bool)
    queues = find_fifo_inputs(net)
    numbers = {places: k for k, places in enumerate(queues.values(), 1)}
    by_transition = np.zeros(len(net.transitions), np.int32)
    for t, places in queues.items():
        by_transition[transition_index(net)[t]] = numbers[places]
    queue = by_transition[graph.transition]
    (takes,) = np.nonzero(queue)
    sources = graph.source[takes]
    differs = (np.diff(sources) == 0) & (np.diff(queue[takes]) != 0)
    has_rivals = np.zeros(len(graph.vanishing), dtype=bool)
    has_rivals[sources[1:][differs]] = True
    return np.asarray((queue > 0) & has_rivals[graph.source])


def list_queue_places(net: Net) -> list[str]:
    """List the places of the queue."""
    return list(dict.fromkeys(p for places in find_fifo_inputs(net).values() for p in places))


def name_rank(place: str) -> str:
    """Return the name of the place that counts the tokens ahead of the one in a place."""
    return f"ahead of {place}"


def can_add_ranks(net: Net) -> bool:
    """Return whether the tokens of the queue are served one by one, and none is put back."""
    queue = set(list_queue_places(net))
    for t in net.transitions:
        arcs = collect_arcs(net)[t.name]
        counts = [n for p, n in arcs.inputs.items() if p in queue]
        if counts and not (constant(t.weight) and all(n == ONE for n in counts)):
            return False
        if not queue.isdisjoint(arcs.taken.keys() & arcs.outputs.keys()):
            return False
    return True


def add_ranks(net: Net) -> Net:
    """Return a net whose markings show the order in the queue, and whose guards respect it.

    It has the runs of the simulator for as long as no place of the queue holds two tokens.
    """
    queue = list_queue_places(net)
    ranks = {p: Tokens(name_rank(p)) for p in queue}
    queues = find_fifo_inputs(net)
    takers = [t for t in net.transitions if t.name in queues]

    def express_first(t: Transition) -> Node:
        own = [ranks[p] for p in queues[t.name]]
        return call("min", *own) if len(own) > 1 else own[0]

    def express_rank(t: Transition, p: str) -> Node | None:
        """Return the rank after a firing, unless that leaves it as it is."""
        arcs = collect_arcs(net)[t.name]
        if p in arcs.taken:
            return ZERO
        leaving = [(Tokens(q) > 0) & (ranks[q] < ranks[p]) for q in queue if q in arcs.taken]
        advanced = ranks[p] - add_all(leaving)
        if p in arcs.outputs:
            staying = add_all(Tokens(q) for q in queue if q not in arcs.taken)
            return conditional(arcs.outputs[p] > 0, staying, advanced)
        return advanced if leaving else None

    def change(t: Transition) -> Transition:
        arcs = list(t.arcs)
        for p in queue:
            if (rank := express_rank(t, p)) is not None:
                arcs.append(Arc(kind=FLUSH, place=name_rank(p)))
                arcs.append(Arc(kind=OUTPUT, place=name_rank(p), multiplicity=rank))
        if t.name not in queues:
            return replace(t, arcs=tuple(arcs))
        conditions = [] if t.guard is None else [t.guard]
        for u in takers:
            if u.priority == t.priority and queues[u.name] != queues[t.name]:
                is_earlier = express_first(u) < express_first(t)
                conditions.append(~(is_earlier & enabling_condition(u, net)))
        return replace(t, arcs=tuple(arcs), guard=conjoin(conditions))

    places = [replace(p, order=None) if p.name in ranks else p for p in net.places]
    places += (Place(name=name_rank(p)) for p in queue)
    return replace(net, places=tuple(places), transitions=tuple(map(change, net.transitions)))
