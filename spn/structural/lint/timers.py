"""Errors about timers and ``order lifo`` that only invariants can show or rule out."""

from collections.abc import Iterator, Sequence
from dataclasses import replace
from itertools import combinations

from spn.core.errors import Diagnostic
from spn.core.net.arms import group_alternatives
from spn.core.net.model import (
    INPUT,
    OUTPUT,
    Immediate,
    Net,
    Order,
    Timed,
    find_arc_places,
    immediate_transitions,
    timed_transitions,
)
from spn.core.net.names import get_statement
from spn.core.net.timers import index_arms, job_input
from spn.core.net.token_clocks import chooses_tokens, clocked_input, group_by_arc
from spn.structural.bounds import flows
from spn.structural.token_identity import may_leave_tokens, may_meet


def check_timers(net: Net) -> Iterator[Diagnostic]:
    """Yield the errors of a net that has passed :func:`spn.core.net.check.check`."""
    examined = set()
    for name, arms in group_alternatives(net).items():
        own = [t for t in timed_transitions(net) if t.name in arms]
        if (key := own[0].span or name) not in examined:  # One copy of an array stands for all.
            examined.add(key)
            yield from _check_held_tokens(net, own)
    for place in (p for p in net.places if p.order is Order.LIFO):
        yield from _check_timed_takers(net, place.name)
        yield from _check_rival_queues(net, place.name)


def _check_held_tokens(net: Net, arms: Sequence[Timed]) -> Iterator[Diagnostic]:
    """Report ``queued or serving -> failed`` if only the jobs in `serving` hold a server."""
    names = {t.name for t in arms}
    places = [job_input(t) for t in arms]
    rest = replace(net, transitions=tuple(t for t in net.transitions if t.name not in names))
    returned = {p.name for p in net.places if p.initial and group_by_arc(rest)[OUTPUT, p.name]}
    for flow in flows(rest) or ():
        weights = [flow.weights.get(place, 0) for place in places]
        pools = sorted(returned.intersection(flow.weights).difference(places))
        if len(set(weights)) == 1 or not pools:
            continue
        holder = places[weights.index(max(weights))]
        other = places[weights.index(min(weights))]
        name = get_statement(arms[0].name)
        given = [a.place for a in arms[0].arcs if a.kind is OUTPUT]
        outputs = ", ".join(dict.fromkeys([*given, pools[0]]))
        yield Diagnostic(
            code="E0442",
            message=f"a token in {holder} holds one of {pools[0]} and a token in {other} does not, "
            f"but {name} has the same outputs for both",
            span=arms[0].span,
            help=f"give {holder} a transition of its own, as in `timed abort : {holder} -> {outputs} "
            f"~ clock of {get_statement(arms[0].timer)}`; if the work goes on, send it to a place "
            "of its own instead",
        )
        return


def _check_timed_takers(net: Net, place: str) -> Iterator[Diagnostic]:
    """Report a delay before the newest token leaves, during which a newer one may arrive."""
    for t in group_by_arc(net)[INPUT, place]:
        if not isinstance(t, Timed) or clocked_input(t) or not chooses_tokens(net, t, place):
            continue
        has_line = t.name in index_arms(net) and len(index_arms(net)[t.name].arms) > 1
        if has_line or may_leave_tokens(net, t, place):
            yield Diagnostic(
                code="E0443",
                message=f"{place} has `order lifo`, but {get_statement(t.name)} is timed, so it is "
                "unclear whether it takes the newest token when its delay starts or when it ends",
                span=t.span,
                help=f"let an immediate transition take the token, as in `start : {place}, idle -> "
                'busy`; the cookbook\'s recipe "FIFO or LIFO" has a service and a pool',
            )


def _check_rival_queues(net: Net, place: str) -> Iterator[Diagnostic]:
    """Report transitions that would form one queue if both their places had ``order fifo``."""
    ordered = {p.name for p in net.places if p.order in (Order.FIFO, Order.LIFO)}
    resources = {p for t in group_by_arc(net)[INPUT, place] for p in find_arc_places(t, INPUT)}
    rivals = [t for t in immediate_transitions(net) if resources & find_arc_places(t, INPUT)]
    for pair in combinations(rivals, 2):
        t, u = pair if place in find_arc_places(pair[0], INPUT) else pair[::-1]
        own = find_arc_places(t, INPUT)
        theirs = find_arc_places(u, INPUT)
        others = sorted((theirs - own) & ordered)
        if place in own - theirs and own & theirs and others and _are_peers(net, t, u):
            yield Diagnostic(
                code="E0443",
                message=f"{t.name} takes from {place}, which has `order lifo`, and {u.name} from "
                f"{others[0]}, but only places with `order fifo` form one queue",
                span=u.span,
                help="put the tokens into one place, or give the transitions different priorities "
                "or weights",
            )
            return


def _are_peers(net: Net, t: Immediate, u: Immediate) -> bool:
    return (t.priority, t.weight) == (u.priority, u.weight) and may_meet(net, t, u)
