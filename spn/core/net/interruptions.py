"""The clocks that can lose their tokens and get new ones within one instant.

A clock is interrupted as soon as a firing leaves too few tokens for its input arcs; see
docs/theory/semantics.md. Usually the tokens are still missing in the next tangible marking, where
every method adjusts the clocks anyway. Only if an immediate transition can refill the place must a
method look at vanishing markings too. This module finds these few places from the arcs alone.
"""

from collections.abc import Iterator

from spn.core.expr.nodes import Node, Tokens, call, constant
from spn.core.grouping import group_pairs, sum_pairs
from spn.core.immutable import immutable
from spn.core.net.model import (
    FLUSH,
    INPUT,
    OUTPUT,
    Memory,
    Net,
    Timed,
    Transition,
    cached_by_net,
    find_arc_places,
    immediate_transitions,
)
from spn.core.net.token_clocks import is_ageing


@immutable()
class Interruption:
    """A way in which the clocks of a transition may lose tokens that are replaced at once.

    Attributes
    ----------
    transition : Timed
        The transition whose clocks are interrupted.
    place : str
        One of its input places, which an immediate transition fills.
    multiplicity : int
        The tokens that each clock needs in that place.
    takers : tuple of Transition
        All transitions that can reduce the tokens in the place, usually including `transition`.
    """

    transition: Timed
    place: str
    multiplicity: int
    takers: tuple[Transition, ...]

    def list_rivals(self, net: Net) -> Iterator[Transition]:
        """Yield the takers that may interrupt a clock, and do not reset the transition anyway."""
        t = self.transition
        for taker in self.takers:
            is_rival = taker is not t or _is_own_rival(net, t, self.place)
            if is_rival and t.name not in _get_resets(net).get(taker.name, ()):
                yield taker


@cached_by_net
def list_interruptions(net: Net) -> list[Interruption]:
    """List the interruptions that may matter for some distribution of the delays.

    The net may be folded. The result can include interruptions that never happen.
    """
    refilled = {
        arc.place for t in immediate_transitions(net) for arc in t.arcs if arc.kind is OUTPUT
    }
    users = group_pairs(
        (arc.place, t)
        for t in net.transitions
        for arc in t.arcs
        if arc.place in refilled and (arc.kind is INPUT or arc.kind is FLUSH)
    )
    interruptions = []
    for place, transitions in users.items():
        if len(transitions) == 1 and net.folding is None:
            continue  # a shortcut for most places
        distinct = {t.name: t for t in transitions}.values()
        takers = tuple(t for t in distinct if not _puts_back(t, place))
        for t in distinct:
            # If the only clock of a transition is resumed at once, nothing has happened to it.
            if not isinstance(t, Timed) or (t.memory is Memory.RESUME and t.servers == 1):
                continue
            interruption = Interruption(t, place, count_inputs(t).get(place, 0), takers)
            if interruption.multiplicity and any(interruption.list_rivals(net)):
                interruptions.append(interruption)
    return interruptions


@cached_by_net
def find_interruptible(net: Net) -> dict[str, list[Interruption]]:
    """Return the interruptions of the clocks that are not memoryless, by transition."""
    ageing = (x for x in list_interruptions(net) if is_ageing(x.transition))
    return dict(group_pairs((x.transition.name, x) for x in ageing))


@cached_by_net
def _get_resets(net: Net) -> dict[str, set[str]]:
    """Return the resets as sets, since one transition can reset thousands of workers."""
    return {t.name: set(t.resets) for t in net.transitions if t.resets}


def _puts_back(t: Transition, place: str) -> bool:
    """Return whether a transition returns to a place exactly the tokens that it takes."""
    taken = [a.multiplicity for a in t.arcs if a.place == place and a.kind is INPUT]
    given = [a.multiplicity for a in t.arcs if a.place == place and a.kind is OUTPUT]
    return taken == given and place not in find_arc_places(t, FLUSH)


def _is_own_rival(net: Net, t: Timed, place: str) -> bool:
    """Return whether a firing can take the tokens of the transition's other clocks or replicas."""
    if t.servers != 1 and place in find_arc_places(t, FLUSH):
        return True
    owners = net.folding.owners if net.folding else {}
    return t.name in owners and owners.get(place) is not owners[t.name]


def count_inputs(t: Transition) -> dict[str, int]:
    """Return the tokens that a firing takes from each place, unless that depends on the marking."""
    inputs = [(a.place, constant(a.multiplicity)) for a in t.arcs if a.kind is INPUT]
    variable = {place for place, count in inputs if count is None}
    return sum_pairs(
        (place, int(count)) for place, count in inputs if count and place not in variable
    )


def express_supplied_clocks(t: Timed) -> Node:
    """Return the number of clocks that have their input tokens, as a marking expression.

    The transition must have an input arc with a constant multiplicity.
    """
    degrees = [Tokens(place) // n for place, n in count_inputs(t).items()]
    return call("min", *degrees) if len(degrees) > 1 else degrees[0]
