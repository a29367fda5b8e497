"""The places whose tokens have clocks of their own, or keep their position in a shared queue.

A *per-token* transition has ``servers inf`` and one input arc, which takes one token. Each of its
clocks belongs to one token of that place; see docs/theory/semantics.md. :mod:`.timers` adds the
clocks that follow their tokens to other places, or wait for a server.
"""

from spn.core.expr.nodes import ONE, Tokens, constant, places_of
from spn.core.grouping import group_pairs
from spn.core.immutable import immutable
from spn.core.net.model import (
    FLUSH,
    INFINITE,
    INPUT,
    OUTPUT,
    Arc,
    ArcKind,
    Immediate,
    Memory,
    Net,
    Order,
    Place,
    Timed,
    Transition,
    cached_by_net,
    find_arc_places,
    immediate_transitions,
    place_index,
    timed_transitions,
    transition_index,
)
from spn.core.net.queues import find_fifo_inputs


@immutable()
class ClockedPlace:
    """A place from which a token can be removed while one of its clocks runs.

    Attributes
    ----------
    per_token : tuple of Timed
        Its per-token transitions, in the order of the net.
    ageing : tuple of Timed
        Those among them whose clocks are not memoryless. Only a queue may have none.
    choosers : tuple of Transition
        The other transitions that remove some of its tokens and may leave others.
    is_queue : bool
        Whether the age of its oldest token decides between immediate transitions.
    """

    place: Place
    per_token: tuple[Timed, ...]
    ageing: tuple[Timed, ...]
    choosers: tuple[Transition, ...]
    is_queue: bool = False

    def needs_identity(self, net: Net) -> bool:
        """Return whether it could be wrong to stop a random clock when a token leaves.

        It is right if each token has one ageing clock and random tokens leave, as when exponential
        replies race against a constant timeout.
        """
        if len(self.ageing) > 1 or any(list_renewals(net, t) for t in self.per_token):
            return True
        if self.choosers and self.place.order in (Order.FIFO, Order.LIFO):
            return True
        # An immediate transition can remove an old token just after a new one has arrived.
        if any(isinstance(t, Immediate) for t in self.choosers):
            return True
        # A clock that is suspended while its token stays must return to that token.
        (t,) = self.ageing
        return t.memory is not Memory.RESTART and bool(find_side_conditions(net, t))


@cached_by_net
def find_clocked_places(net: Net) -> tuple[ClockedPlace, ...]:
    """Return the places in which it can matter which token leaves.

    :mod:`spn.structural.token_identity` tries harder to prove that they never hold two tokens.
    """
    per_token = group_per_token(net)
    if not per_token:
        return ()
    found = []
    for name, own in per_token.items():
        consumers = group_by_arc(net)[INPUT, name]
        has_renewals = any(list_renewals(net, t) for t in own)
        if len(consumers) < 2 and not has_renewals:
            continue
        ageing = tuple(filter(is_ageing, own))
        if not ageing or has_single_token(net, name):
            continue
        choosers = [t for t in consumers if not clocked_input(t) and chooses_tokens(net, t, name)]
        if len(own) > 1 or choosers or has_renewals:
            place = net.places[place_index(net)[name]]
            found.append(ClockedPlace(place, tuple(own), ageing, tuple(choosers)))
    return tuple(found)


def find_identity_places(net: Net) -> list[ClockedPlace]:
    """Return the places whose tokens must be told apart."""
    return [p for p in find_clocked_places(net) if p.needs_identity(net)]


def find_queue_places(net: Net) -> list[ClockedPlace]:
    """Return the fifo places from which immediate transitions take; see :mod:`.queues`."""
    names = {place for places in find_fifo_inputs(net).values() for place in places}
    per_token = group_per_token(net)
    queues = []
    for place in (p for p in net.places if p.name in names):
        own = tuple(per_token.get(place.name, ()))
        queues.append(ClockedPlace(place, own, tuple(filter(is_ageing, own)), (), is_queue=True))
    return queues


def list_renewals(net: Net, t: Transition, place: str = "") -> list[str]:
    """Name the per-token transitions that `t` resets for its own token only.

    For example, ``retry : calling -> calling … servers inf resets reply`` draws a new reply time for
    one call. Memoryless clocks are left out, since it makes no difference which of them are reset.
    `place` is that of the token, if `t` is not per-token itself.
    """
    if not t.resets:
        return []
    place = place or clocked_input(t)
    if place not in find_arc_places(t, OUTPUT) - find_arc_places(t, FLUSH):
        return []
    reset = (net.transitions[transition_index(net)[name]] for name in t.resets)
    per_token = (u for u in reset if isinstance(u, Timed) and clocked_input(u) == place)
    return [u.name for u in per_token if is_ageing(u)]


@cached_by_net
def group_per_token(net: Net) -> dict[str, list[Timed]]:
    """Return the per-token transitions of each place that has some."""
    pairs = ((name, t) for t in timed_transitions(net) if (name := clocked_input(t)))
    return dict(group_pairs(pairs))


def clocked_input(t: Transition) -> str:
    """Return the input place of a per-token transition, or "" for any other transition."""
    if not isinstance(t, Timed) or t.servers != INFINITE:
        return ""
    inputs = [a for a in t.arcs if a.kind is INPUT]
    return inputs[0].place if len(inputs) == 1 and constant(inputs[0].multiplicity) == 1 else ""


@cached_by_net
def group_by_arc(net: Net) -> dict[tuple[ArcKind, str], list[Transition]]:
    """Return the transitions that have an arc of some kind at a place."""
    return group_pairs(
        (key, t) for t in net.transitions for key in {(a.kind, a.place) for a in t.arcs}
    )


def has_single_token(net: Net, place: str) -> bool:
    """Try to extend a place backwards to a set that has at most one token and never gains any.

    This finds the cycle of a single worker without the cost of computing invariants.
    """
    index = place_index(net)
    members = {place}
    pending = [place]
    while pending:
        for t in group_by_arc(net)[OUTPUT, pending.pop()]:
            given = [a.multiplicity for a in t.arcs if a.kind is OUTPUT and a.place in members]
            inputs = [a.place for a in t.arcs if a.kind is INPUT and constant(a.multiplicity)]
            if given != [ONE] or not inputs:
                return False
            if members.isdisjoint(inputs):
                members.add(inputs[0])
                pending.append(inputs[0])
    return sum(net.places[index[name]].initial for name in members) <= 1


def is_ageing(t: Timed) -> bool:
    """Return whether it matters for how long a clock of a transition has been running."""
    if t.memory is Memory.REPEAT or places_of(t.scale) or (t.transfer and t.transfer.latency):
        return True
    phases = t.distribution.phase_type()
    return phases is None or len(phases.alpha) > 1


def chooses_tokens(net: Net, t: Transition, place: str) -> bool:
    """Return False if ``t`` empties an input place, or puts back what it takes."""
    arcs = [a for a in t.arcs if a.place == place]
    taken = [a.multiplicity for a in arcs if a.kind is INPUT]
    given = [a.multiplicity for a in arcs if a.kind is OUTPUT]
    if taken == given or Tokens(place) in taken or any(a.kind is FLUSH for a in arcs):
        return False
    return not (isinstance(t, Immediate) and _drains(net, t, place))


def _drains(net: Net, t: Immediate, place: str) -> bool:
    """Return whether ``t`` fires until a place is empty, as ``drop : p, ?down ->`` does."""
    if [(a.place, a.multiplicity) for a in t.arcs if a.kind is INPUT] != [(place, ONE)]:
        return False
    conditions = find_side_conditions(net, t)
    # An immediate transition can end the condition early, unless it waits for the place to empty.
    return not any(
        a.place in conditions and a.kind in (INPUT, OUTPUT, FLUSH)
        for u in immediate_transitions(net)
        if u.priority >= t.priority and Arc(kind=ArcKind.INHIBITOR, place=place) not in u.arcs
        for a in u.arcs
    )


def find_side_conditions(net: Net, t: Transition) -> set[str]:
    """Return the places that can disable ``t`` by a guard, test, inhibitor or capacity."""
    places = {a.place for a in t.arcs if a.kind not in (INPUT, OUTPUT, FLUSH)}
    index = place_index(net)
    places |= {a.place for a in t.arcs if a.kind is OUTPUT and net.places[index[a.place]].capacity}
    return places if t.guard is None else places | places_of(t.guard)
