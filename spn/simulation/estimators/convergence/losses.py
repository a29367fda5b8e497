"""Flushes that usually find their place empty, so that a common firing rarely removes a token."""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import replace
from itertools import islice
from typing import NamedTuple

from spn.core.distributions.exponential import Exponential
from spn.core.errors import SpnError
from spn.core.expr.nodes import ONE, Tokens
from spn.core.measure import TimeAverage
from spn.core.net.enabling import enabling_condition
from spn.core.net.model import ArcKind, Net, Timed
from spn.simulation.estimators.convergence.facts import MAX_PILOTED, PATIENCE, NetFacts
from spn.simulation.estimators.pilots import average_rewards


class Loss(NamedTuple):
    """A timed transition whose firing empties a place, which then holds tokens with `probability`."""

    trigger: int
    place: str
    probability: float


def _list_flushes(facts: NetFacts) -> Iterator[tuple[int, str]]:
    """Yield the transitions that can empty a place at any moment, each with that place."""
    everything = set(range(len(facts.net.transitions)))
    for i, places in facts.flushed_after.items():
        if facts.timed[i].transfer:
            continue
        # A minimum delay can ensure that the tokens of its own cycle have left the place.
        has_minimum = facts.timed[i].distribution.quantile(0.0) > 0
        cycle = facts.graph.followers(i, everything) if has_minimum else ()
        arcs = (arc for j in cycle for arc in facts.net.transitions[j].arcs)
        filled = {arc.place for arc in arcs if arc.kind is ArcKind.OUTPUT}
        yield from ((i, place) for place in sorted(places - filled))


def find_losses(facts: NetFacts, net: Net) -> list[Loss]:
    """Return the flushes whose place holds tokens for a minor part of a pilot run of `net`."""
    flushes, rewards = list(islice(_list_flushes(facts), MAX_PILOTED)), []
    if not flushes:
        return []
    for i, place in flushes:
        enabled = enabling_condition(facts.timed[i], net)
        rewards += [TimeAverage(enabled), TimeAverage(enabled & (Tokens(place) > 0))]
    try:
        shares = average_rewards(net, rewards, PATIENCE // 16).reshape(-1, 2)
    except SpnError:  # A guard need only be defined where the arcs enable its transition.
        return []
    return [
        Loss(i, place, float(marked / enabled))
        for (i, place), (enabled, marked) in zip(flushes, shares, strict=True)
        if 0 < marked < enabled / 2
    ]


def force_loss(net: Net, loss: Loss, delay: float) -> Net:
    """Return a net whose trigger fires only while the place is marked, after about `delay` seconds."""
    transitions = list(net.transitions)
    trigger, marked = transitions[loss.trigger], Tokens(loss.place) > 0
    assert isinstance(trigger, Timed)
    transitions[loss.trigger] = replace(
        trigger,
        guard=marked if trigger.guard is None else trigger.guard & marked,
        distribution=Exponential(rate=1 / delay),
        scale=ONE,
        speed=ONE,
    )
    return replace(net, transitions=tuple(transitions))
