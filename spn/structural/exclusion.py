"""Markings that sums of tokens exclude: freedom from deadlock and other claims, proved without
visiting a marking.

A dead marking disables every transition: one of its inputs lacks tokens, an inhibitor has enough,
or the guard is false. Together with the sums of tokens that are known
(:mod:`spn.structural.invariants`) these are linear inequalities, some of them alternatives. Where
they leave no marking none is dead. They are solved by propagation of bounds, in integers, and by
cases where several alternatives stay open (the search of Davis, Logemann and Loveland 1962, CACM 5,
394, with linear inequalities in place of clauses). In most nets of machines, workers and barriers
one alternative after the other falls by itself, so that the proof takes a time in proportion to the
net, where markings are exponentially many. What is not proved may hold all the same.
"""

from __future__ import annotations

from collections.abc import Sequence

from spn.core.expr.evaluate import fold
from spn.core.expr.nodes import Node, Tokens
from spn.core.net.model import Net, place_index
from spn.core.net.semantics import PlaceArcs, TransitionRules, rules
from spn.structural.algebra import Clock, TooLong
from spn.structural.inequalities import AtLeast, System, Ways, impossible
from spn.structural.invariants import Known, known, more_known
from spn.structural.proof import negated

SECONDS = 1.0


def no_dead_marking(net: Net) -> bool:
    """Whether it is proved that every reachable marking enables a transition."""
    found = [_disabled(net, t) for t in rules(net).transitions]
    return _excluded(net, [ways for ways in found if ways is not None])


def always(net: Net, condition: Node) -> bool:
    """Whether it is proved that a condition holds in every reachable marking."""
    systems = negated(fold(condition), place_index(net))
    return systems is not None and _excluded(net, [tuple(systems)])


def _excluded(net: Net, choices: Sequence[Ways]) -> bool:
    """Whether no marking that may be reached has a way of every choice; first by what is known at
    once.
    """

    def tried(told: Known) -> bool:
        try:
            return impossible(told.sums, choices, told.most, Clock(SECONDS))
        except TooLong:
            return False

    first = known(net)
    return tried(first) or ((more := more_known(net, first)) is not None and tried(more))


def _disabled(net: Net, t: TransitionRules) -> Ways | None:
    """The ways in which a marking disables a transition, of which one must hold; None where they
    are not all linear, or a full place may disable it too.
    """
    if t.bounded or any(
        g.constant is None and not _takes_all(net, g) for g in (*t.inputs, *t.tests, *t.inhibitors)
    ):
        return None
    needs = [(g.place, g.constant) for g in (*t.inputs, *t.tests) if g.constant]
    stops = [(g.place, g.constant) for g in t.inhibitors if g.constant]
    false: Sequence[System] | None = (
        () if t.transition.guard is None else negated(fold(t.transition.guard), place_index(net))
    )
    if false is None:
        return None
    return (
        *((AtLeast({p: -1}, 1 - k),) for p, k in needs),
        *((AtLeast({p: 1}, k),) for p, k in stops),
        *false,
    )


def _takes_all(net: Net, g: PlaceArcs) -> bool:
    """An arc that asks for the tokens that are there."""
    return len(g.arcs) == 1 and g.arcs[0].multiplicity == Tokens(net.places[g.place].name)
