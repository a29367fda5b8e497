"""The structure of a net: what can affect a measure, and what can still fire.

The convergence rules must not wait for a slow transition that is irrelevant or dead. Two searches
of the net's graph exclude such transitions, without exploring any markings:

- The *cone of influence* of a measure is all that can affect what it reads. A transition affects
  the places that it changes, and a place the transitions that read it. A slow consumer of finished
  parts is thus outside the cone of the throughput of their producer.
- A *siphon* is a set of places that stays empty once it is empty. A transition that needs a token
  from an empty siphon can never fire again.

Both searches err on the safe side: they may keep a transition that is in fact harmless.
"""

import math
from collections import defaultdict
from collections.abc import Container, Iterable, Iterator, Mapping, Set
from functools import cached_property
from typing import Literal

from spn.core.compiled.dependency import all_token_changes, enabling_reads, reads
from spn.core.expr.linear import linear_form
from spn.core.expr.nodes import (
    COMPARISONS,
    ONE,
    Binary,
    BinaryOp,
    Call,
    Function,
    Node,
    Number,
    Tokens,
    children,
    constant,
    walk,
)
from spn.core.graphs import find_reachable
from spn.core.measure import (
    Delay,
    FiringRate,
    GradientRate,
    Horizon,
    LinkRate,
    Passage,
    Quantile,
    ReadRate,
    Reward,
    RunningClocks,
    Staleness,
    TimeAverage,
    measure_rewards,
)
from spn.core.net.components import list_expressions
from spn.core.net.model import (
    INFINITE,
    NEEDS,
    OUTPUT,
    Net,
    Timed,
    Transition,
    find_capacities,
    initial_marking,
    timed_transitions,
)
from spn.core.net.timers import index_arms
lazy from spn.routes.jobs.route import find_job_route

Element = tuple[Literal["place", "transition", "link"], str]


def measured_elements(terms: Iterable[Reward], net: Net) -> Iterator[Element]:
    """Yield the places, transitions and links that some rewards read directly."""
    for reward in terms:
        match reward:
            case TimeAverage(value=value) | Quantile(value=value, given=None):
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
            case Passage(condition=condition, reward=accumulated):
                yield from (("place", name) for name in reads(condition))
                if accumulated is not None:
                    yield from measured_elements(measure_rewards(accumulated, net), net)
            case Horizon(measure=measure):
                yield from measured_elements(measure_rewards(measure, net), net)
            case GradientRate() | ReadRate() | Staleness():
                roles = net.roles
                yield from (("transition", t) for t in (*roles.update, *roles.local_update))
                yield from (("transition", t) for t in roles.read)
            case Delay():
                route = find_job_route(net, reward)
                yield from (("transition", t) for t in (*route.starts, *route.ends))
                yield from (("place", name) for name in route.places)


def _is_only_compared(node: Node, place: str) -> bool:
    """Return whether an expression reads a place only to compare it with constants."""
    match node:
        case Call(function=Function.MIN, arguments=(Tokens(), Number()) | (Number(), Tokens())):
            return True
        case (
            Binary(op=op, left=Tokens(), right=Number())
            | Binary(op=op, left=Number(), right=Tokens())
        ) if op in COMPARISONS:
            return True
        case Tokens():
            return node.place != place
    return all(_is_only_compared(child, place) for child in children(node))


def _rises_linearly(node: Node) -> bool:
    form = linear_form(node)
    return form is not None and all(weight >= 0 for weight in form[0].values())


def _rises(node: Node) -> bool:
    """Return whether an expression is evidently non-negative, and never falls with more tokens."""
    match node:
        case Binary(op=BinaryOp.ADD | BinaryOp.MUL) | Call(function=Function.MAX | Function.SQRT):
            return all(map(_rises, children(node)))
        case Binary(op=BinaryOp.DIV | BinaryOp.POW, left=left, right=Number(value=value)):
            return value > 0 and _rises(left)
        case Number(value=value):
            return value >= 0
    return isinstance(node, Tokens)


def _falls(node: Node) -> bool:
    """Return the same for an expression that never rises, such as ``1 / (1 + #queue / 100)``."""
    match node:
        case Binary(op=BinaryOp.DIV, left=left, right=right):
            return _falls(left) and _rises(right)
        case Binary(op=BinaryOp.ADD | BinaryOp.MUL):
            return all(map(_falls, children(node)))
    return isinstance(node, Number) and node.value >= 0


def find_thresholds(net: Net) -> Iterator[Node]:
    """Yield the conditions, such as ``#queue < 40``, at which timed transitions change behaviour."""
    for transition in timed_transitions(net):
        for expression in (transition.speed, transition.scale, transition.guard):
            if expression is None:
                continue
            for node in walk(expression):
                match node:
                    case Binary(left=Tokens(), right=Number(value=tokens)):
                        # A comparison with 0 or 1 usually tests a flag, not the length of a queue.
                        if node.op in COMPARISONS and tokens > 1:
                            yield node


class InfluenceGraph:
    """Dependencies between the elements of a net.

    Attributes
    ----------
    saturation : dict of str to float
        For each place, the token count above which further tokens change no transition's
        behaviour; infinite if there is no such count.
    linear_above : dict of str to float
        The same count, except that further tokens may raise rates in proportion.
    slowing_above : dict of str to float
        The same count, except that further tokens may slow down the transitions that take them.
    consumers : dict of str to list of int
        For each place, the transitions that can lower its token count.
    sources : list of int
        The transitions that take no tokens, such as the arrivals of an open queue.
    """

    def __init__(self, net: Net) -> None:
        self._net = net
        self._influences: dict[Element, list[Element]] = defaultdict(list)
        capped = frozenset(find_capacities(net))
        self.saturation = {p.name: math.inf if p.name in capped else 0.0 for p in net.places}
        self.linear_above = dict(self.saturation)
        self.slowing_above = dict(self.saturation)
        # Who needs tokens in each place, how many places each transition needs, and what it fills.
        self._needing: dict[str, list[int]] = defaultdict(list)
        self._needs: list[int] = []
        self._outputs: list[list[str]] = []
        self._changes = all_token_changes(net)
        # A change of None depends on the marking, and may be negative.
        self._drained = [
            {p for p, k in changes.items() if k is None or k < 0} for changes in self._changes
        ]
        self.sources = [index for index, places in enumerate(self._drained) if not places]
        self.consumers: dict[str, list[int]] = {p.name: [] for p in net.places}
        for index, places in enumerate(self._drained):
            for place in places:
                self.consumers[place].append(index)
        for index, transition in enumerate(net.transitions):
            self._add_arcs(index, transition)
            self._add_influences(transition, self._changes[index], capped)

    def _add_arcs(self, index: int, transition: Transition) -> None:
        servers = 1.0
        if isinstance(transition, Timed):
            servers = math.inf if transition.servers == INFINITE else transition.servers
        needed = set()
        outputs = []
        for arc in transition.arcs:
            if arc.kind is OUTPUT:
                outputs.append(arc.place)
                continue
            multiplicity = (
                1.0 if arc.multiplicity is ONE else float(constant(arc.multiplicity) or 0)
            )
            # Three servers that take 2 tokens each are saturated at 6. A multiplicity that depends
            # on the marking is 0 here, and may use any number of tokens.
            for limits in (self.saturation, self.slowing_above):
                limits[arc.place] = max(limits[arc.place], (multiplicity or math.inf) * servers)
            limit = (multiplicity or math.inf) * (servers if servers < math.inf else 1)
            self.linear_above[arc.place] = max(self.linear_above[arc.place], limit)
            if multiplicity and arc.kind in NEEDS:
                needed.add(arc.place)
        self._outputs.append(outputs)
        self._needs.append(len(needed))
        for place in needed:
            self._needing[place].append(index)

    def _add_influences(
        self, transition: Transition, changes: Mapping[str, int | None], capped: frozenset[str]
    ) -> None:
        node: Element = ("transition", transition.name)
        influences = self._influences[node]
        influences += [("place", name) for name in enabling_reads(transition, capped)]
        for name in changes:
            self._influences["place", name].append(node)
        for name in transition.resets:
            self._influences["transition", name].append(node)
        if timer := index_arms(self._net).get(transition.name):
            influences += [("place", name) for name in timer.places]
        if isinstance(transition, Timed) and transition.transfer:
            for name in transition.transfer.links:
                self._influences["link", name].append(node)
                influences.append(("link", name))
        for expression in list_expressions(transition):
            if expression is not ONE and (places := reads(expression)):
                largest = max(abs(float(constant(x) or 0)) for x in walk(expression))
                is_speed = isinstance(transition, Timed) and expression is transition.speed
                for name in places:
                    influences.append(("place", name))
                    # A count is irrelevant beyond its last threshold, as in a step that is slower
                    # while #steps < 100, or a service at the rate min(#queue, 3) * mu.
                    has_threshold = _is_only_compared(expression, name)
                    limit = largest + 1 if has_threshold else math.inf
                    self.saturation[name] = max(self.saturation[name], limit)
                    if not (is_speed and _rises_linearly(expression)):
                        self.linear_above[name] = max(self.linear_above[name], limit)
                    is_taken = (changes.get(name) or 0) < 0
                    if not (is_speed and is_taken and _falls(expression)):
                        self.slowing_above[name] = max(self.slowing_above[name], limit)

    def cone(self, elements: Iterable[Element]) -> set[Element]:
        """Return the cone of influence: the given elements and all that can affect them."""
        return set(find_reachable(list(elements), self._influences.__getitem__))

    def elements(self, transitions: Iterable[int]) -> list[Element]:
        """Return the transitions with the given indices."""
        return [("transition", self._net.transitions[i].name) for i in transitions]

    def list_exclusive_elements(self, transitions: Set[int]) -> list[Element]:
        """Return some transitions, and the places from which only they take tokens."""
        places = {place for i in transitions for place in self._drained[i]}
        exclusive: list[Element] = [
            ("place", p) for p in places if set(self.consumers[p]) <= transitions
        ]
        return self.elements(transitions) + exclusive

    def followers(self, first: Iterable[int], among: Container[int]) -> set[int]:
        """Return `first` and the transitions that their tokens reach through those in `among`."""
        reached = set(first)
        pending = list(reached)
        unvisited = dict(self._needing)
        while pending:
            for place in self._outputs[pending.pop()]:
                new = {j for j in unvisited.pop(place, ()) if j in among} - reached
                reached |= new
                pending += new
        return reached

    def find_firable_after_start(self) -> set[int]:
        """Return the transitions that may fire after the initial marking has become tangible.

        The others are immediate, and only the initial tokens can enable them. An example is the
        fork that starts a graph of tasks.
        """
        # A guard or an inhibitor arc can enable a transition that receives no token.
        first = [
            i
            for i, t in enumerate(self._net.transitions)
            if isinstance(t, Timed) or len(enabling_reads(t, ())) > self._needs[i]
        ]
        return self.followers(first, range(len(self._needs)))

    def reach(self, first: Iterable[int]) -> set[str]:
        """Return the places that the tokens of some transitions can reach."""
        followers = self.followers(first, range(len(self._outputs)))
        return {place for i in followers for place in self._outputs[i]}

    def rivals(self, transitions: Iterable[int]) -> set[int]:
        """Return the transitions that need the tokens which the given ones take."""
        places = {place for i in transitions for place in self._drained[i]}
        return {j for place in places for j in self._needing[place]}

    def can_be_undone(self, transitions: Set[int]) -> bool:
        """Return whether the tokens that some transitions take can return, and theirs can leave."""
        changed = (p for i in transitions for p in self._changes[i])
        if any(self.saturation[p] and not self.consumers[p] for p in changed):
            return False
        missing = {p for i in transitions for p in self._drained[i]} - self._fed_by_sources
        # The way back is usually short, so a breadth-first search ends early even in a large net.
        pending = list(transitions)
        visited: set[str] = set()
        for i in pending:  # grows during the loop
            missing.difference_update(self._outputs[i])
            if not missing:
                break
            for place in self._outputs[i]:
                if place not in visited:
                    visited.add(place)
                    pending += self._needing.get(place, ())
        return not missing

    @cached_property
    def _fed_by_sources(self) -> set[str]:
        return self.reach(self.sources)

    @cached_property
    def conflicting(self) -> set[int]:
        """The potentially firable transitions that compete with another for tokens."""
        firable = self.potentially_firable(initial_marking(self._net))
        conflicting = set()
        for place, consumers in self.consumers.items():
            rivals = firable.intersection(consumers, self._needing[place])
            if len(rivals) > 1:
                conflicting |= rivals
        return conflicting

    def potentially_firable(self, marking: Iterable[float]) -> set[int]:
        """Return the indices of the transitions that no empty siphon disables in ``marking``."""
        missing = self._needs.copy()
        waiting = dict(self._needing)
        marked = [p.name for p, tokens in zip(self._net.places, marking, strict=True) if tokens > 0]
        marked += [p for i, count in enumerate(missing) if not count for p in self._outputs[i]]
        for place in marked:  # grows during the loop
            for index in waiting.pop(place, ()):
                missing[index] -= 1
                if not missing[index]:
                    marked += self._outputs[index]
        return {index for index, count in enumerate(missing) if not count}
