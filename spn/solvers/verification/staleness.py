"""A net that counts the staleness of its gradients, so that a limit is a condition on markings."""

from __future__ import annotations

from collections import defaultdict
from dataclasses import replace

from spn.core.expr.nodes import Node, Tokens, call, equal
from spn.core.net.model import FLUSH, OUTPUT, Arc, Net, Place
from spn.structural.gradients import Gradients, Route

# These names contain spaces, so they differ from the usual names in a model file.
AGE = "updates since the read"
EXCESS = "staleness of a gradient"
LEFT_WAITING = "left waiting"


def add_age_counter(gradients: Gradients, route: Route, limit: int) -> Net:
    """Return the net with three more places, which do not affect its behaviour.

    AGE counts the updates since a route was last empty, up to ``limit + 1``. That is the staleness
    of its gradient, or an upper bound if it holds several. EXCESS keeps the first staleness above
    the limit. LEFT_WAITING is marked once an update leaves a gradient waiting after the route.
    """
    net = gradients.net
    added = defaultdict[str, list[Arc]](list)

    def record_once(t: str, place: str, value: Node) -> None:
        added[t].append(Arc(kind=OUTPUT, place=place, multiplicity=equal(Tokens(place), 0) * value))

    updates = gradients.list_updates(route)
    for t in updates:
        record_once(t, LEFT_WAITING, gradients.count_left_waiting(t) > 0)
    if gradients.is_queue(route):
        for t in updates:
            behind = gradients.count_overtaken(route, t)
            record_once(t, EXCESS, (behind > limit) * behind)
    else:
        age = Tokens(AGE)
        for t in gradients.list_takers(route):
            record_once(t, EXCESS, ((Tokens(route.end) > 0) & (age > limit)) * age)
        for t in {*updates, *route.exits}:
            remains = gradients.count(route) > gradients.count_removed(route, t)
            new_age: Node = age
            if t in updates:
                remains = gradients.count_overtaken(route, t) > 0
                new_age = call("min", age + 1, limit + 1)
            added[t].append(Arc(kind=FLUSH, place=AGE))
            added[t].append(Arc(kind=OUTPUT, place=AGE, multiplicity=remains * new_age))
    return replace(
        net,
        places=(*net.places, *(Place(name=name) for name in (AGE, EXCESS, LEFT_WAITING))),
        transitions=tuple(replace(t, arcs=(*t.arcs, *added[t.name])) for t in net.transitions),
    )
