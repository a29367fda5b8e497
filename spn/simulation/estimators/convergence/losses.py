"""Common firings that change the tokens in a new way at a rare token count.

Examples are a flush that usually finds its place empty, and a batch that rarely exceeds its limit.
"""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import suppress
from dataclasses import replace
from functools import cache
from itertools import islice
from typing import NamedTuple

import numpy as np

from spn.core.distributions.exponential import Exponential
from spn.core.errors import SpnError
from spn.core.expr.evaluate import evaluate
from spn.core.expr.nodes import ONE, Node, Tokens, constant, places_of
from spn.core.measure import TimeAverage
from spn.core.net.enabling import enabling_condition
from spn.core.net.model import NEEDS, ArcKind, Net, Timed, Transition, place_index
from spn.simulation.estimators.convergence.facts import CHECK_FIRINGS, MAX_PILOTED, NetFacts
from spn.simulation.estimators.pilots import average_rewards
from spn.structural.bounds import bounds

MAX_TOKENS = 256  # at which the arcs of a transition are evaluated
MAX_DECIDING = 4  # places that are varied for one transition
TAKES = ArcKind.INPUT, ArcKind.FLUSH


class Loss(NamedTuple):
    """A timed transition whose firing has a new effect once a place holds `tokens` tokens.

    `probability` is the share of its enabled time in which a pilot saw that, possibly 0.
    """

    trigger: int
    place: str
    tokens: int
    probability: float = 0.0

    @property
    def condition(self) -> Node:
        """The condition under which the firing has that effect."""
        return Tokens(self.place) >= self.tokens


def find_deciding_places(transition: Transition) -> set[str]:
    """Return the places whose token counts decide how many tokens a firing moves.

    The result is empty if they are too many to be varied one by one.
    """
    flushed = {arc.place for arc in transition.arcs if arc.kind is ArcKind.FLUSH}
    places = flushed.union(*(places_of(arc.multiplicity) for arc in transition.arcs))
    return places if len(places) <= MAX_DECIDING else set()


def tabulate_changes(net: Net, index: int, place: str, limit: int) -> dict[int, dict[str, int]]:
    """Return the token changes of a transition at each count of a place below `limit`.

    Other places keep their initial counts, or the tokens that the transition needs. Counts at which
    it cannot fire are left out.
    """
    transition, positions = net.transitions[index], place_index(net)
    table, guard = {}, transition.guard
    marking = {p: net.places[positions[p]].initial for p in find_deciding_places(transition)}
    for arc in (a for a in transition.arcs if a.kind in NEEDS and a.place in marking):
        marking[arc.place] = max(marking[arc.place], int(constant(arc.multiplicity) or 0))
    for tokens in range(limit):
        with suppress(SpnError, ArithmeticError):  # This count need not be reachable.
            marking[place] = tokens
            if guard is not None and places_of(guard) == {place} and not evaluate(guard, marking):
                continue
            arcs = [(arc, int(evaluate(arc.multiplicity, marking))) for arc in transition.arcs]
            if any(a.place == place and a.kind in NEEDS and n > tokens for a, n in arcs):
                continue
            taken = {a.place: n for a, n in arcs if a.kind is ArcKind.INPUT}
            taken |= {a.place: marking[a.place] for a, _ in arcs if a.kind is ArcKind.FLUSH}
            added = {a.place: n for a, n in arcs if a.kind is ArcKind.OUTPUT}
            table[tokens] = {p: added.get(p, 0) - taken.get(p, 0) for p in taken | added}
    return table


def _find_thresholds(facts: NetFacts, net: Net, index: int) -> Iterator[tuple[str, int]]:
    """Yield the counts whose changes are linearly independent of those at lower counts."""
    arcs = net.transitions[index].arcs
    read = set[str]().union(*(places_of(arc.multiplicity) for arc in arcs))
    for place in sorted(find_deciding_places(net.transitions[index])):
        most = min(MAX_TOKENS, bounds(facts.net).most.get(place, MAX_TOKENS))
        table, basis = tabulate_changes(net, index, place, most + 1), list[list[float]]()
        # The first token in a place that is emptied is left to _list_flushes.
        is_emptied = place not in read or any(a.place == place and a.kind in TAKES for a in arcs)
        for tokens, change in table.items():
            row = [float(min(max(n, -(2**53)), 2**53)) for n in change.values()]
            if any(row) and np.linalg.matrix_rank(np.array([*basis, row])) > len(basis):
                basis.append(row)
                if tokens > max(is_emptied, min(table)):
                    yield place, tokens


def _list_thresholds(facts: NetFacts, net: Net) -> Iterator[Loss]:
    """Yield the thresholds of each timed transition and of the immediate ones that follow it."""
    thresholds = cache(lambda j: list(_find_thresholds(facts, net, j)))
    variable = {j for j, t in enumerate(facts.net.transitions) if find_deciding_places(t)}
    immediate = set(range(len(facts.net.transitions))) - facts.timed.keys()
    for i in facts.representatives("transition") if variable else ():
        if i in facts.timed:
            followers = sorted(facts.graph.followers(i, immediate) & variable, reverse=True)
            for j in {facts.classes[j]: j for j in followers}.values():
                facts.check_time()
                yield from (Loss(i, *threshold) for threshold in thresholds(j))


def _list_flushes(facts: NetFacts) -> Iterator[Loss]:
    """Yield the transitions that can empty a place at any moment."""
    everything = set(range(len(facts.net.transitions)))
    for i, places in facts.flushed_after.items():
        # A minimum delay can ensure that the tokens of its own cycle have left the place.
        t = facts.timed[i]
        has_minimum = t.distribution.quantile(0.0) > 0 or (t.transfer and t.transfer.latency)
        cycle = facts.graph.followers(i, everything) if has_minimum else ()
        arcs = (arc for j in cycle for arc in facts.net.transitions[j].arcs)
        filled = {arc.place for arc in arcs if arc.kind is ArcKind.OUTPUT}
        yield from (Loss(i, place, 1) for place in sorted(places - filled))


def find_losses(facts: NetFacts, net: Net) -> list[Loss]:
    """Return the losses whose condition holds for a minor part of a pilot run of `net`."""
    losses = [
        *islice(_list_flushes(facts), MAX_PILOTED),
        *islice(_list_thresholds(facts, net), MAX_PILOTED),
    ]
    if not losses:
        return []
    rewards = []
    for loss in losses:
        enabled = enabling_condition(facts.timed[loss.trigger], net)
        rewards += [TimeAverage(enabled), TimeAverage(enabled & loss.condition)]
    try:
        shares = average_rewards(net, rewards, CHECK_FIRINGS // 16).reshape(-1, 2)
    except SpnError:  # A guard need only be defined where the arcs enable its transition.
        return []
    return [
        loss._replace(probability=float(marked / enabled))
        for loss, (enabled, marked) in zip(losses, shares, strict=True)
        if marked < enabled / 2 and (marked or loss.tokens > 1)
    ]


def force_loss(net: Net, loss: Loss, delay: float) -> Net:
    """Return a net whose trigger fires only under its condition, after about `delay` seconds."""
    transitions = list(net.transitions)
    trigger, marked = transitions[loss.trigger], loss.condition
    assert isinstance(trigger, Timed)
    transitions[loss.trigger] = replace(
        trigger,
        guard=marked if trigger.guard is None else trigger.guard & marked,
        distribution=Exponential(rate=1 / delay),
        scale=ONE,
        speed=ONE,
        transfer=None,
    )
    return replace(net, transitions=tuple(transitions))
