"""Tagged-token construction for the delay between two transitions."""

from dataclasses import replace

from spn.core.expr.nodes import ONE, Binary, BinaryOp, Node, call, equal, places_of, tokens
from spn.core.immutable import immutable
from spn.core.net.components import list_expressions
from spn.core.net.model import (
    Arc,
    ArcKind,
    Immediate,
    Net,
    Place,
    Timed,
    Transition,
    collect_names,
    find_capacities,
    immediate_transitions,
    reserve_name,
)


@immutable(kw_only=True)
class TaggedNet:
    """A net that can track one token.

    The place ``free`` is marked until a token is tagged. ``ahead`` then counts the tagged token and
    those in front of it. ``over`` is the condition that it has left.
    """

    net: Net
    free: str
    ahead: str
    over: Node


def tag_token(net: Net, first: str, second: str, held: Node) -> TaggedNet:
    """Extend a net to tag at most one token produced by ``first``.

    After each firing of ``first``, a top-priority immediate tags the token with probability 1/2.
    ``held`` counts the tokens in transit, which ``second`` removes in FIFO order. The behaviour
    of that token is preserved: the added immediates move no token of the model, and the new arc of
    ``second`` has multiplicity 0 unless a token is tagged.
    """
    taken = collect_names(net)
    brought, free, ahead, follow, skip = (
        reserve_name(name, taken, "_") for name in ("brought", "free", "ahead", "follow", "skip")
    )
    priority = 1 + max((t.priority for t in immediate_transitions(net)), default=0)

    def add_tag_arcs(t: Transition) -> Transition:
        if t.name == first:
            arcs = [*t.arcs, Arc(kind=ArcKind.OUTPUT, place=brought)]
            # Leaving out later arrivals saves most of the states.
            if ignores_later_arrivals(net, first, second):
                arcs.append(Arc(kind=ArcKind.TEST, place=free))
            return replace(t, arcs=tuple(arcs))
        if t.name == second:
            return replace(
                t,
                arcs=(
                    *t.arcs,
                    Arc(
                        kind=ArcKind.INPUT, place=ahead, multiplicity=call("min", 1, tokens(ahead))
                    ),
                ),
            )
        return t

    taking = Arc(kind=ArcKind.INPUT, place=brought)
    begins = (
        taking,
        Arc(kind=ArcKind.INPUT, place=free),
        Arc(kind=ArcKind.OUTPUT, place=ahead, multiplicity=held),
    )
    return TaggedNet(
        net=replace(
            net,
            places=(
                *net.places,
                Place(name=brought),
                Place(name=free, initial=1),
                Place(name=ahead),
            ),
            transitions=(
                *map(add_tag_arcs, net.transitions),
                Immediate(name=follow, arcs=begins, priority=priority),
                Immediate(name=skip, arcs=(taking,), priority=priority),
            ),
        ),
        free=free,
        ahead=ahead,
        over=Binary(BinaryOp.AND, equal(tokens(free), 0), equal(tokens(ahead), 0)),
    )


def ignores_later_arrivals(net: Net, first: str, second: str) -> bool:
    """Return whether the tokens that ``first`` brings cannot delay earlier ones up to ``second``."""
    return _is_series(net, first) or _is_waiting_line(net, first, second)


def _is_waiting_line(net: Net, first: str, second: str) -> bool:
    """Return whether ``first`` affects only ``second``, through a place that it empties one by one.

    While the tagged token is in that place, it makes no difference how many wait behind it. An example
    is the wait for one of several servers.
    """
    source = next(t for t in net.transitions if t.name == first)
    others = [t for t in net.transitions if t is not source]
    if net.links or source.resets or (isinstance(source, Timed) and source.timer):
        return False
    touched = {arc.place for arc in source.arcs}
    if any(places_of(e) & touched for t in others for e in list_expressions(t)):
        return False
    shared = [(t, arc) for t in others for arc in t.arcs if arc.place in touched]
    match [(t, arc) for t, arc in shared if arc.kind is not ArcKind.OUTPUT]:
        case [(taker, Arc(kind=ArcKind.INPUT) as line)] if taker.name == second:
            refilled = {arc.place for _, arc in shared if arc.kind is ArcKind.OUTPUT}
            is_separate = refilled.isdisjoint([line.place, *find_capacities(net)])
            return is_separate and line.multiplicity == ONE and getattr(taker, "servers", 1) == 1
    return False


def _is_series(net: Net, first: str) -> bool:
    """Return whether each transition but ``first`` looks only at its one input, as in a tandem.

    A transition that takes several tokens at once waits for later ones.
    """
    if net.links or find_capacities(net):
        return False
    for t in net.transitions:
        conditions = [(a.kind, a.multiplicity) for a in t.arcs if a.kind is not ArcKind.OUTPUT]
        takes_one = conditions == [(ArcKind.INPUT, ONE)]
        is_plain = takes_one and not any(map(places_of, list_expressions(t)))
        if t.resets or not (is_plain or t.name == first):
            return False
    return True
