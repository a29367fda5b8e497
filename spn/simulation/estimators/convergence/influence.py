"""Structural facts used by the convergence checks: what can affect a measure, and what can still
fire.
"""

from __future__ import annotations

import math
from collections import defaultdict
from collections.abc import Hashable, Iterable, Iterator, Mapping, Set
from functools import cached_property
from typing import Literal

from spn.core import budget
from spn.core.compiled.dependency import all_token_changes, changed_places, enabling_reads, reads
from spn.core.distributions.exponential import Exponential
from spn.core.expr.nodes import (
    COMPARISONS,
    ONE,
    Binary,
    Node,
    Number,
    Tokens,
    children,
    constant,
    walk,
)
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
from spn.core.net.components import list_expressions
from spn.core.net.model import (
    INFINITE,
    INPUT,
    NEEDS,
    OUTPUT,
    ArcKind,
    Net,
    Timed,
    Transition,
    initial_marking,
    timed_transitions,
)
from spn.structural.marked_graph import precedence_graph
from spn.structural.token_path import find_token_path

Element = tuple[Literal["place", "transition", "link"], str]
REFINEMENTS = 8  # distance in the net up to which differences separate replicas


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


def find_coefficients(body: Node, net: Net) -> Iterator[tuple[Element, Hashable]]:
    """Yield the elements that a measure reads, with each constant that it combines them with."""
    values = [
        r.value for r in measure_rewards(body, net) if isinstance(r, TimeAverage | FiringRate)
    ]
    for node in (x for expression in (body, *values) for x in walk(expression)):
        if isinstance(node, Binary):
            for operand, other in ((node.left, node.right), (node.right, node.left)):
                if (number := constant(other)) is not None:
                    elements: set[Element] = {("place", name) for name in reads(operand)}
                    elements.update(measured_elements(measure_rewards(operand, net), net))
                    yield from ((element, number) for element in elements)


def _find_deadlines(net: Net) -> set[str]:
    """Return the places whose tokens wait longer the more they are, while a timer runs for each."""
    queues, timers = set[str](), set[str]()
    for t in timed_transitions(net):
        inputs = (arc.place for arc in t.arcs if arc.kind in NEEDS)
        if t.transfer or t.servers != INFINITE:
            queues.update(inputs)
        elif not isinstance(t.distribution, Exponential):
            timers.update(inputs)
    return queues & timers


def _is_only_compared(node: Node, place: str) -> bool:
    """Return whether an expression reads a place only to compare it with constants."""
    match node:
        case (
            Binary(op=op, left=Tokens(), right=Number())
            | Binary(op=op, left=Number(), right=Tokens())
        ) if op in COMPARISONS:
            return True
        case Tokens():
            return node.place != place
    return all(_is_only_compared(child, place) for child in children(node))


def _close(elements: Iterable[Element], edges: Mapping[Element, Iterable[Element]]) -> set[Element]:
    """Return the elements that can be reached from the given ones."""
    reached = set(elements)
    pending = list(reached)
    while pending:
        for other in edges[pending.pop()]:
            if other not in reached:
                reached.add(other)
                pending.append(other)
    return reached


class InfluenceGraph:
    """Dependencies between the elements of a net.

    Attributes
    ----------
    saturation : dict of str to float
        For each place, the token count above which further tokens change no transition's
        behaviour; infinite if there is no such count.
    consumed, filled : set of str
        The places that can lose a token, and those that can gain one.
    thresholds : dict of str to float
        For each place that an expression or a multiple test or inhibitor arc reads, the largest
        constant that appears there. It is 0 for a queue in which each token has a deadline.
    """

    def __init__(self, net: Net) -> None:
        self._net = net
        self._sources: dict[Element, list[Element]] = defaultdict(list)
        capped = frozenset(p.name for p in net.places if p.capacity is not None)
        self.saturation = {p.name: float("inf") if p.name in capped else 0.0 for p in net.places}
        self.thresholds: dict[str, float] = {}
        # For potentially_firable: who needs tokens in each place, and what each transition fills.
        self._needing: dict[str, list[int]] = defaultdict(list)
        self._needs: list[int] = []
        self._outputs: list[list[str]] = []
        changes = all_token_changes(net)
        self.consumed = {p for own in changes for p, k in own.items() if k is None or k < 0}
        self.filled = {
            arc.place
            for t, own in zip(net.transitions, changes, strict=True)
            for arc in t.arcs
            if arc.kind is OUTPUT and arc.place in own and (own[arc.place] or 1) > 0
        }
        for index, transition in enumerate(net.transitions):
            self._add_arcs(index, transition)
            self._add_sources(transition, changes[index], capped)
        for place in _find_deadlines(net):
            self.thresholds.setdefault(place, 0)

    def _add_arcs(self, index: int, transition: Transition) -> None:
        servers = 1.0
        if isinstance(transition, Timed):
            servers = math.inf if transition.servers == INFINITE else transition.servers
        needed, outputs = set(), []
        for arc in transition.arcs:
            if arc.kind is OUTPUT:
                outputs.append(arc.place)
                continue
            k = 1.0 if arc.multiplicity is ONE else float(constant(arc.multiplicity) or 0)
            self.saturation[arc.place] = max(self.saturation[arc.place], (k or math.inf) * servers)
            if k and arc.kind in NEEDS:
                needed.add(arc.place)
            if k > 1 and arc.kind in (ArcKind.TEST, ArcKind.INHIBITOR):
                self.thresholds[arc.place] = max(self.thresholds.get(arc.place, 0), k)
        self._outputs.append(outputs)
        self._needs.append(len(needed))
        for place in needed:
            self._needing[place].append(index)

    def _add_sources(
        self, transition: Transition, changes: Iterable[str], capped: frozenset[str]
    ) -> None:
        node: Element = ("transition", transition.name)
        sources = self._sources[node]
        sources += [("place", name) for name in enabling_reads(transition, capped)]
        for name in changes:
            self._sources["place", name].append(node)
        for name in transition.resets:
            self._sources["transition", name].append(node)
        if isinstance(transition, Timed) and transition.transfer:
            for name in transition.transfer.links:
                self._sources["link", name].append(node)
                sources.append(("link", name))
        for expression in list_expressions(transition):
            if expression is not ONE and (places := reads(expression)):
                largest = max(abs(float(constant(x) or 0)) for x in walk(expression))
                for name in places:
                    sources.append(("place", name))
                    is_counter = name not in self.consumed and _is_only_compared(expression, name)
                    self.saturation[name] = max(
                        self.saturation[name], largest + 1 if is_counter else math.inf
                    )
                    self.thresholds[name] = max(self.thresholds.get(name, 0), largest)

    @cached_property
    def queues(self) -> set[str]:
        """The places whose tokens can wait for a server, a link or another condition."""
        queues = set[str]()
        for t in self._net.transitions:
            has_servers = isinstance(t, Timed) and (t.transfer or t.servers != INFINITE)
            if has_servers or t.guard is not None or sum(a.kind is not OUTPUT for a in t.arcs) > 1:
                queues.update(arc.place for arc in t.arcs if arc.kind is INPUT)
        return queues & self.consumed

    @cached_property
    def can_interfere(self) -> bool:
        """Whether more tokens can mean less progress, as with collisions, priorities and aborts."""
        return bool(self.thresholds or self.conflicting()) or any(
            t.resets or any(arc.kind not in (INPUT, OUTPUT) for arc in t.arcs)
            for t in self._net.transitions
        )

    def writers(self, place: str) -> set[str]:
        """Return the names of the transitions that change the token count of a place."""
        return {name for _, name in self._sources["place", place]}

    def cone(self, elements: Iterable[Element]) -> set[Element]:
        """Return the cone of influence: the given elements and all that can affect them."""
        return _close(elements, self._sources)

    def downstream(self, elements: Iterable[Element]) -> set[Element]:
        """Return the given elements and all that they can affect."""
        return _close(elements, self._targets)

    def outlets(self, elements: Set[Element]) -> set[Element]:
        """Return those of some elements that directly affect others."""
        return {x for x in elements if not elements >= {*self._targets[x]}}

    def influenced(self, indices: Iterable[int]) -> set[int]:
        """Return the indices of these transitions and of all that they can affect."""
        transitions = self._net.transitions
        reached = self.downstream(("transition", transitions[i].name) for i in indices)
        return {i for i, t in enumerate(transitions) if ("transition", t.name) in reached}

    @cached_property
    def _targets(self) -> Mapping[Element, list[Element]]:
        targets = defaultdict(list)
        for target, sources in self._sources.items():
            for source in sources:
                targets[source].append(target)
        return targets

    def classify(self, labels: Mapping[Element, Hashable]) -> tuple[dict[Element, int], bool]:
        """Return a number per element that is equal if their labels and surroundings are.

        This is colour refinement, which separates a replica that differs from the others. The
        second result says whether it has finished, so that remote differences count too.
        """
        edges = [(source, x) for x, sources in self._sources.items() for source in sources]
        colours, count = dict(labels), 0
        for t in self._net.transitions:
            budget.check()
            colours["transition", t.name] = labels["transition", t.name], *_attributes(t)
        for _ in range(REFINEMENTS):
            budget.check()
            numbers = {colour: k for k, colour in enumerate(dict.fromkeys(colours.values()))}
            own = {x: numbers[colour] for x, colour in colours.items()}
            if count == len(numbers):
                return own, True
            count = len(numbers)
            around: dict[Element, list[int]] = {x: [] for x in own}
            for source, x in edges:
                around[x].append(own[source])
                around[source].append(~own[x])
            colours = {x: (own[x], *sorted(around[x])) for x in own}
        return own, False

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
                arc.place for arc in transition.arcs if arc.kind is INPUT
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


def _attributes(transition: Transition) -> Iterator[Hashable]:
    """Yield all that defines a transition, except its distribution and the names it refers to."""
    yield transition.priority, transition.guard is None, *(arc.kind for arc in transition.arcs)
    if isinstance(transition, Timed):
        yield transition.servers, transition.memory
        if transfer := transition.transfer:
            yield transfer.cap, transfer.latency
    for node in (x for expression in list_expressions(transition) for x in walk(expression)):
        yield constant(node), getattr(node, "op", None), getattr(node, "function", None)
