"""Structural facts used by the convergence checks: what can affect a measure, and what can still
fire.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterable, Iterator, Set
from typing import Literal

from spn.core.compiled.dependency import changed_places, enabling_reads, reads
from spn.core.expr.nodes import Node, constant, walk
from spn.core.measure import (
    Delay,
    FiringRate,
    Horizon,
    LinkRate,
    Passage,
    Quantile,
    Reward,
    RunningClocks,
    TimeAverage,
    measure_rewards,
)
from spn.core.net.model import INFINITE, ArcKind, Net, Timed, Transition, initial_marking
from spn.structural.marked_graph import precedence_graph
from spn.structural.token_path import find_token_path

Element = tuple[Literal["place", "transition", "link"], str]


def measured_elements(terms: Iterable[Reward], net: Net) -> Iterator[Element]:
    """Yield the places, transitions and links that some rewards read directly."""
    for reward in terms:
        match reward:
            case (
                TimeAverage(value=value)
                | Passage(condition=value)
                | Quantile(value=value, given=None)
            ):
                yield from (("place", name) for name in reads(value))
            case (
                FiringRate(transition=transition, value=value)
                | Quantile(given=str(transition), value=value)
            ):
                yield "transition", transition
                yield from (("place", name) for name in reads(value))
            case RunningClocks(transition=transition):
                yield "transition", transition
            case LinkRate(link=link):
                yield "link", link
            case Horizon(measure=measure):
                yield from measured_elements(measure_rewards(measure, net), net)
            case Delay(first=first, second=second):
                yield "transition", first
                yield "transition", second
                yield from (("place", name) for name in find_token_path(net, first, second).places)


class InfluenceGraph:
    """Dependencies between the elements of a net.

    Attributes
    ----------
    saturation : dict of str to float
        For each place, the token count above which further tokens change no transition's
        behaviour; infinite if there is no such count.
    thresholds : dict of str to float
        For each place that an expression or a multiple test or inhibitor arc reads, the largest
        constant that appears there.
    """

    def __init__(self, net: Net) -> None:
        self._net = net
        self._sources: dict[Element, set[Element]] = defaultdict(set)
        capped = frozenset(p.name for p in net.places if p.capacity is not None)
        self.saturation = {p.name: float("inf") if p.name in capped else 0.0 for p in net.places}
        self.thresholds: dict[str, float] = {}
        # For potentially_firable: who needs tokens in each place, and what each transition fills.
        self._needing: dict[str, list[int]] = defaultdict(list)
        self._needs: list[int] = []
        self._outputs = [
            [arc.place for arc in t.arcs if arc.kind is ArcKind.OUTPUT] for t in net.transitions
        ]
        for index, transition in enumerate(net.transitions):
            self._add(transition, capped)
            needed = {
                arc.place
                for arc in transition.arcs
                if arc.kind in (ArcKind.INPUT, ArcKind.TEST) and constant(arc.multiplicity)
            }
            self._needs.append(len(needed))
            for place in needed:
                self._needing[place].append(index)

    def _add(self, transition: Transition, capped: frozenset[str]) -> None:
        node: Element = ("transition", transition.name)
        in_expressions = reads(*_expressions(transition))
        self._sources[node].update(
            ("place", name) for name in enabling_reads(transition, capped) | in_expressions
        )
        for name in changed_places(transition):
            self._sources["place", name].add(node)
        for name in transition.resets:
            self._sources["transition", name].add(node)
        servers = 1.0
        if isinstance(transition, Timed):
            servers = float("inf") if transition.servers == INFINITE else transition.servers
            for name in transition.transfer.links if transition.transfer else ():
                self._sources["link", name].add(node)
                self._sources[node].add(("link", name))
        self.saturation.update(dict.fromkeys(in_expressions, float("inf")))
        for expression in _expressions(transition) if in_expressions else ():
            largest = max(abs(float(constant(x) or 0)) for x in walk(expression))
            for name in reads(expression):
                self.thresholds[name] = max(self.thresholds.get(name, 0), largest)
        for arc in transition.arcs:
            if (
                arc.kind in (ArcKind.TEST, ArcKind.INHIBITOR)
                and (k := constant(arc.multiplicity) or 0) > 1
            ):
                self.thresholds[arc.place] = max(self.thresholds.get(arc.place, 0), float(k))
            if arc.kind is not ArcKind.OUTPUT:
                tokens = float(constant(arc.multiplicity) or "inf") * servers
                self.saturation[arc.place] = max(self.saturation[arc.place], tokens)

    def writers(self, place: str) -> set[str]:
        """Return the names of the transitions that change the token count of a place."""
        return {name for _, name in self._sources["place", place]}

    def cone(self, elements: Iterable[Element]) -> set[Element]:
        """Return the cone of influence: the given elements and all that can affect them."""
        cone = set(elements)
        pending = list(cone)
        while pending:
            for source in self._sources[pending.pop()]:
                if source not in cone:
                    cone.add(source)
                    pending.append(source)
        return cone

    def followers(self, first: int, among: Set[int]) -> set[int]:
        """Return `first` and the transitions that its tokens reach through those in `among`."""
        reached = [first]
        for index in reached:  # grows during the loop
            takers = {j for place in self._outputs[index] for j in self._needing.get(place, ())}
            reached += (takers & among).difference(reached)
        return set(reached)

    def conflicting(self) -> set[int]:
        """Return the indices of the potentially firable transitions that compete with another for
        tokens.
        """
        if precedence_graph(self._net):
            return set()
        consumers = defaultdict(set)
        for index in self.potentially_firable(initial_marking(self._net)):
            transition = self._net.transitions[index]
            for place in changed_places(transition) & {
                arc.place for arc in transition.arcs if arc.kind is ArcKind.INPUT
            }:
                consumers[place].add(index)
        return {index for group in consumers.values() if len(group) > 1 for index in group}

    def potentially_firable(
        self, marking: Iterable[float], without: Set[int] = frozenset()
    ) -> set[int]:
        """Return the indices of the transitions that no empty siphon disables in ``marking``.

        The transitions in `without` are taken to produce no tokens.
        """
        missing, waiting = self._needs.copy(), dict(self._needing)
        marked = [p.name for p, tokens in zip(self._net.places, marking, strict=True) if tokens > 0]
        marked += [
            p
            for i, count in enumerate(missing)
            if not count and i not in without
            for p in self._outputs[i]
        ]
        for place in marked:  # grows during the loop
            for index in waiting.pop(place, ()):
                missing[index] -= 1
                if not missing[index] and index not in without:
                    marked += self._outputs[index]
        return {index for index, count in enumerate(missing) if not count}


def _expressions(transition: Transition) -> Iterator[Node]:
    yield transition.weight
    yield from (arc.multiplicity for arc in transition.arcs)
    if transition.guard is not None:
        yield transition.guard
    if isinstance(transition, Timed):
        yield from (transition.speed, transition.scale)
        if transition.transfer is not None:
            yield transition.transfer.share
