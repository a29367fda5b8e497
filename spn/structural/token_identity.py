"""Where the clocks or the order of single tokens matter, so that a marking is not the whole state."""

from spn.core.expr.nodes import tokens
from spn.core.expr.symbols import add_all, disjoin
from spn.core.net.enabling import enabling_condition
from spn.core.net.interruptions import count_inputs
from spn.core.net.model import INFINITE, INPUT, Immediate, Net, Timed, Transition, cached_by_net
from spn.core.net.queues import find_fifo_inputs, list_queue_rivals
from spn.core.net.timers import Timer, find_timer_places, find_timers
from spn.core.net.token_clocks import ClockedPlace, find_identity_places, group_by_arc, is_ageing
from spn.structural.bounds import bounds, refilled_once
from spn.structural.incidence import constant
lazy from spn.structural.proof import prove


@cached_by_net
def find_distinct_tokens(net: Net) -> ClockedPlace | None:
    """Return a place whose tokens must be told apart, or take their clocks along, or else None.

    Methods whose states do not say which token has which clock must decline such a net.
    """
    if timers := list_essential_timers(net):
        return next(p for p in find_timer_places(net) if p.place.name == timers[0].places[0])
    return next((p for p in find_identity_places(net) if may_exceed(net, p.place.name, 1)), None)


@cached_by_net
def list_essential_timers(net: Net) -> list[Timer]:
    """Return the timers whose arms may behave differently from ordinary transitions."""
    return [
        timer
        for timer in find_timers(net)
        if (may_exceed(net, timer.places[0], 1) if timer.is_implicit else is_ageing(timer.first))
        or timer.name in find_shared_servers(net)
    ]


@cached_by_net
def find_shared_servers(net: Net) -> list[str]:
    """Name the timers in which the tokens of several places may wait for the same servers.

    A marking does not say which arms have the servers, so a graph of markings allows too many firings.
    """
    return [
        timer.name
        for timer in find_timers(net)
        if len(timer.arms) > 1
        and (servers := timer.first.servers) != INFINITE
        and prove(net, add_all(map(tokens, timer.arms)) <= servers) is None
    ]


def is_drained(net: Net, place: str) -> bool:
    """Return whether immediate transitions are proved to empty a place before time passes."""
    takers = [t for t in group_by_arc(net)[INPUT, place] if isinstance(t, Immediate)]
    is_vanishing = disjoin(enabling_condition(t, net) for t in takers)
    return bool(takers) and prove(net, (tokens(place) <= 0) | is_vanishing) is not None


@cached_by_net
def find_shared_queue(net: Net) -> tuple[str, ...]:
    """Return some places whose order of arrival may decide which transition fires, or ().

    Methods whose states are markings must decline such a net. Transitions that are never enabled
    together, as with a priority that is written as an inhibitor arc, do not count.
    """
    for t, u in list_queue_rivals(net):
        if may_meet(net, t, u):
            return tuple(
                dict.fromkeys(find_fifo_inputs(net)[t.name] + find_fifo_inputs(net)[u.name])
            )
    return ()


def may_meet(net: Net, t: Transition, u: Transition) -> bool:
    """Return whether two transitions may be enabled in the same marking."""
    return prove(net, ~(enabling_condition(t, net) & enabling_condition(u, net))) is None


def serves_several(net: Net, t: Timed) -> bool:
    """Return whether a transition may run several clocks at once."""
    inputs = count_inputs(t)
    if t.servers == 1 or not inputs:
        return False
    return all(may_exceed(net, place, 2 * count - 1) for place, count in inputs.items())


def may_leave_tokens(net: Net, t: Transition, place: str) -> bool:
    """Return whether a place may hold more tokens than a transition takes from it."""
    taken = sum(constant(a) or 1 for a in t.arcs if a.kind is INPUT and a.place == place)
    return may_exceed(net, place, taken)


def may_exceed(net: Net, place: str, count: int) -> bool:
    """Return whether a place may hold more than `count` tokens."""
    most = bounds(net).most.get(place)
    if (most is not None and most <= count) or refilled_once(net, {place}):
        return False
    return prove(net, tokens(place) <= count) is None
