"""Clocks that other tools restart, because they test more conditions within an instant.

In a vanishing marking, only the input arcs of a net here can interrupt a clock. GreatSPN also tests
inhibitor arcs and guards there. ORIS tests all conditions even between the removal and the addition
of tokens, so that a self-loop interrupts a clock too.
"""

from collections.abc import Sequence
from dataclasses import replace

from spn.core.distributions.exponential import Exponential
from spn.core.expr.nodes import ONE, Conditional, places_of
from spn.core.net.enabling import express_after
from spn.core.net.model import (
    FLUSH,
    INPUT,
    OUTPUT,
    Arc,
    ArcKind,
    Immediate,
    Net,
    Place,
    Timed,
    Transition,
    find_arc_places,
    find_capacities,
)
from spn.io.formats.arithmetic import ZERO
from spn.io.formats.importer import Importer, enabling_condition

Move = tuple[ArcKind, str]  # the kind and the place of an arc that moves tokens


def add_restarts(reader: Importer, *, after_removal: bool) -> None:
    """Restart the clocks that a firing disables only for an instant.

    Such a firing marks an auxiliary place, and an immediate transition of the highest priority then
    resets the clock. `after_removal` selects the rule of ORIS instead of that of GreatSPN.
    """
    original = tuple(reader.transitions)
    instant = _list_instant_moves(original)
    priority = 1 + max((t.priority for t in original), default=0)
    for clock in _list_ageing(original):
        flag = f"{clock.name}.interrupted"
        causes = [
            i
            for i, t in enumerate(original)
            if _may_interrupt(t, clock, instant, after_removal=after_removal)
        ]
        enabled = enabling_condition(clock)
        for i in causes:
            t = reader.transitions[i]
            stays_enabled = express_after(enabled, t.arcs)
            if after_removal:
                removals = [a for a in t.arcs if a.kind is INPUT]
                stays_enabled = express_after(enabled, removals) & stays_enabled
            count = Conditional(enabled & ~stays_enabled, ONE, ZERO)
            arc = Arc(kind=OUTPUT, place=flag, multiplicity=count)
            reader.transitions[i] = replace(t, arcs=(*t.arcs, arc))
        if causes:
            reader.places.append(Place(name=flag))
            reader.transitions.append(
                Immediate(
                    name=f"{clock.name}.restart",
                    arcs=(Arc(kind=INPUT, place=flag),),
                    priority=priority,
                    resets=(clock.name,),
                )
            )


def find_greatspn_restarts(net: Net) -> list[Timed]:
    """List the transitions whose clocks run on through an instant in which GreatSPN may stop them."""
    instant = _list_instant_moves(net.transitions)
    capped = find_capacities(net).keys()
    found = []
    for clock in _list_ageing(net.transitions):
        limited = find_arc_places(clock, OUTPUT) & capped  # An export inhibits them.
        inhibitors = (Arc(kind=ArcKind.INHIBITOR, place=place) for place in limited)
        exported = replace(clock, arcs=(*clock.arcs, *inhibitors))
        if any(_may_interrupt(t, exported, instant, after_removal=False) for t in net.transitions):
            found.append(clock)
    return found


def _list_ageing(transitions: Sequence[Transition]) -> list[Timed]:
    timed = (t for t in transitions if isinstance(t, Timed))
    return [
        t for t in timed if not isinstance(t.distribution, Exponential) and t.distribution.mean()
    ]


def _list_moves(t: Transition) -> set[Move]:
    return {(a.kind, a.place) for a in t.arcs if a.kind in (INPUT, OUTPUT, FLUSH)}


def _list_instant_moves(transitions: Sequence[Transition]) -> set[Move]:
    return {move for t in transitions if isinstance(t, Immediate) for move in _list_moves(t)}


def _may_interrupt(t: Transition, clock: Timed, instant: set[Move], *, after_removal: bool) -> bool:
    """Return whether `t` may disable a clock for no time, in a way that a net here would ignore."""
    if t.name == clock.name or clock.name in t.resets:
        return False
    own = _list_moves(t)
    read = set() if clock.guard is None else set(places_of(clock.guard))
    for arc in clock.arcs:
        removals = {(INPUT, arc.place), (FLUSH, arc.place)}
        addition = (OUTPUT, arc.place)
        if arc.kind is INPUT and after_removal and removals & own and addition in own:
            return True
        if arc.kind is ArcKind.TEST and removals & own and addition in instant:
            return True
        if arc.kind is ArcKind.INHIBITOR and addition in own and removals & instant:
            return True
        if arc.kind is not OUTPUT and places_of(arc.multiplicity):
            read |= {arc.place, *places_of(arc.multiplicity)}
    may_be_restored = after_removal or any(place in read for _, place in instant)
    return may_be_restored and any(place in read for _, place in own)
