"""Shared queues whose order of arrival changes no long-run average.

Suppose that all kinds of job at a station have the same exponential service time, and that jobs are
routed independently. All orders of the jobs that are present are then equally likely (Baskett,
Chandy, Muntz and Palacios 1975, doi:10.1145/321879.321887). Serving a random waiting job gives the
same distribution of markings, and needs no order: each place gets the weight of its tokens.
"""

from collections import defaultdict
from dataclasses import replace

from spn.core.distributions.exponential import Exponential
from spn.core.expr.nodes import ONE, Tokens, places_of
from spn.core.graphs import find_reachable
from spn.core.grouping import group_pairs
from spn.core.measure import Average, Sojourn, Throughput, Utilisation, list_atoms
from spn.core.model import Model
from spn.core.net.model import (
    INPUT,
    OUTPUT,
    Memory,
    Net,
    Timed,
    Transition,
    find_arc_places,
    name_initial_tokens,
)
from spn.core.net.queues import find_fifo_inputs, has_shared_queue


def serve_at_random(model: Model) -> Model:
    """Return a model without a shared queue that has the same measures, or else the model itself."""
    net = model.net
    if not has_shared_queue(net):
        return model
    for atom in list_atoms(model.measures):
        is_time_average = isinstance(atom, Average) and atom.given is None
        if not (is_time_average or isinstance(atom, Sojourn | Throughput | Utilisation)):
            return model
    if not (all(map(_is_plain, net.transitions)) and _has_product_form(net)):
        return model
    queues = find_fifo_inputs(net)
    transitions = tuple(
        replace(t, weight=Tokens(queues[t.name][0])) if _is_start(t) else t for t in net.transitions
    )
    places = tuple(replace(place, order=None) for place in net.places)
    return replace(model, net=replace(net, places=places, transitions=transitions))


def _is_start(t: Transition) -> bool:
    return len(find_arc_places(t, INPUT)) > 1


def _is_plain(t: Transition) -> bool:
    """Return whether a transition moves single tokens, at a constant rate or with a constant weight."""
    moves = {
        (a.kind, a.place) for a in t.arcs if a.kind in (INPUT, OUTPUT) and a.multiplicity == ONE
    }
    if len(moves) < len(t.arcs) or t.guard is not None or t.resets or places_of(t.weight):
        return False
    if not isinstance(t, Timed):
        return True
    is_exponential = isinstance(t.distribution, Exponential) and t.memory is not Memory.REPEAT
    return is_exponential and t.speed == t.scale == ONE and t.transfer is None


def _has_product_form(net: Net) -> bool:
    """Return whether the net consists of routing, separate stations and equal shared ones.

    A shared station has the transitions ``queue, server -> busy`` and ``busy -> server, onward``
    for each kind of job.
    """
    takers = group_pairs((place, t) for t in net.transitions for place in find_arc_places(t, INPUT))

    def route(place: str) -> set[str]:
        routing = (t for t in takers[place] if not (isinstance(t, Timed) or _is_start(t)))
        return {output for t in routing for output in find_arc_places(t, OUTPUT)}

    initial = name_initial_tokens(net)
    kinds = defaultdict(set)  # the priorities and service times at each server
    held = {}  # the server of each busy place
    owned: dict[
        str, str
    ] = {}  # the place that each start or end fills, and no other transition may
    for start in filter(_is_start, net.transitions):
        match find_fifo_inputs(net).get(start.name), [*find_arc_places(start, OUTPUT)]:
            case (queue,), (busy,) if len(takers[queue]) == len(takers[busy]) == 1:
                server, *others = find_arc_places(start, INPUT) - {queue}
                (end,) = takers[busy]
            case _:
                return False
        if others or initial[busy] or not isinstance(end, Timed) or busy in held:
            return False
        if float(end.servers) < initial[server] or server not in find_arc_places(end, OUTPUT):
            return False
        # A job that returns to its station at once would take part in the choice of the next.
        onward = find_reachable(find_arc_places(end, OUTPUT) - {server}, route)
        if any(server in find_arc_places(t, INPUT) for place in onward for t in takers[place]):
            return False
        kinds[server].add((start.priority, end.distribution))
        held[busy] = server
        owned |= {start.name: busy, end.name: server}
    for t in net.transitions:
        outputs = find_arc_places(t, OUTPUT) - {owned.get(t.name)}
        if len(outputs) > 1 or not outputs.isdisjoint({*held, *kinds}):
            return False
    are_stations_separate = all(
        len({t.servers for t in group if isinstance(t, Timed)}) < 2 for group in takers.values()
    )
    are_kinds_equal = all(len(kinds[s]) == 1 and all(map(_is_start, takers[s])) for s in kinds)
    # Jobs that only circle through shared stations may keep their initial order for ever.
    can_overtake = any(isinstance(t, Timed) and t.name not in owned for t in net.transitions)
    has_capacities = any(place.capacity for place in net.places)
    return are_stations_separate and are_kinds_equal and can_overtake and not has_capacities
