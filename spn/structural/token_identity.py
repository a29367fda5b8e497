"""Where the clocks or the order of single tokens matter, so that a marking is not the whole state."""

from __future__ import annotations

from spn.core.expr.nodes import tokens
from spn.core.net.enabling import enabling_condition
from spn.core.net.interruptions import count_inputs
from spn.core.net.model import INPUT, Net, Timed, Transition, cached_by_net
from spn.core.net.queues import find_fifo_inputs, list_queue_rivals
from spn.core.net.token_clocks import ClockedPlace, find_identity_places
from spn.structural.bounds import bounds, refilled_once
from spn.structural.incidence import constant
from spn.structural.proof import prove

OWN_PLACES = (
    "let an immediate transition move the jobs in service to a place of their own, or for one "
    'timeout over queue and service, see "Deadline in a queue" in the cookbook'
)


def find_distinct_tokens(net: Net) -> ClockedPlace | None:
    """Return a place that may hold several tokens which must be told apart, or None.

    Methods whose states do not say which token has which clock must decline such a net.
    """
    return next((p for p in find_identity_places(net) if may_exceed(net, p.place.name, 1)), None)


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
