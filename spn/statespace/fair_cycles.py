"""The cycles of an untimed graph that some delays could repeat for ever, without a goal.

Delays cannot exclude a choice between immediate transitions, and cannot keep a clock running for
ever. A cycle that needs neither is *fair*. If there is none, training continues for any delays.
"""

from collections.abc import Collection, Iterator
from functools import cached_property

import numpy as np

from spn.core import budget
from spn.core.arrays import Flags, Ints, number_members
from spn.core.expr.nodes import constant, places_of
from spn.core.expr.symbols import ZERO
from spn.core.graphs import find_reachable
from spn.core.grouping import group_pairs
from spn.core.net.interruptions import list_interruptions
from spn.core.net.model import (
    FLUSH,
    INPUT,
    NEEDS,
    Net,
    Timed,
    Transition,
    find_arc_places,
    immediate_transitions,
    index_timed_transitions,
    place_index,
    timed_transitions,
)
from spn.core.net.names import get_array
from spn.core.net.token_clocks import find_side_conditions
from spn.routes.arcs import collect_arcs
from spn.statespace.abstraction.queue_order import find_contested
from spn.statespace.components import reaching
from spn.statespace.interruptions import find_shortages
from spn.statespace.progress import find_components, find_timeouts, list_goals, select_arcs
from spn.statespace.space import Graph
lazy from spn.statespace.abstraction.graph import AbstractGraph


class FairCycles:
    """Searches the untimed graph of a net, which may be that of an `abstract` graph."""

    def __init__(self, net: Net, graph: Graph, abstract: AbstractGraph | None = None) -> None:
        self.net = net
        self.graph = graph
        self.abstract = abstract
        self._allowed = ~select_arcs(net, graph, net.roles.fault)
        self._orbits = (
            abstract.symmetry.label_transitions() if abstract else np.arange(len(net.transitions))
        )
        self._found: dict[frozenset[str], list[Transition]] = {}

    def list_recurring(self, goal: frozenset[str]) -> list[Transition]:
        """Return transitions that some delays might repeat for ever without a goal or a fault."""
        if goal not in self._found:
            inside, count, label = self._find_candidates(goal, self.graph.vanishing)
            inside = self._remove_unfair(inside, count, label)
            # Each stands for the same transition of all equal workers.
            is_fired = np.isin(self._orbits, self._orbits[self.graph.transition[inside]])
            self._found[goal] = [self.net.transitions[i] for i in np.flatnonzero(is_fired)]
        return self._found[goal]

    def may_stall(self) -> bool:
        """Return False only if every goal recurs when all orders of the clocks are possible."""
        everywhere = np.ones_like(self.graph.vanishing)
        goals = list_goals(self.net.roles).values()
        return any(self._find_candidates(goal, everywhere)[0].any() for goal in goals)

    def find_decisive_timeouts(self) -> tuple[str, ...]:
        """Return the timeouts that can recur without a goal, if nothing else can keep one from firing."""
        goals = list_goals(self.net.roles).values()
        recurring = dict.fromkeys(t.name for goal in goals for t in self.list_recurring(goal))
        for candidates in self._list_timeouts(recurring):
            timeouts = tuple(t for t in recurring if t in candidates)
            if timeouts and not any(self.list_recurring(goal.union(timeouts)) for goal in goals):
                return timeouts
        return ()

    def _list_timeouts(self, recurring: Collection[str]) -> Iterator[Collection[str]]:
        """Yield sets of transitions that abort other work, the most evident ones first."""
        yield find_timeouts(self.net)
        timed = (t for t in timed_transitions(self.net) if t.name in recurring)
        ranks = {t.name: _rank_timeout(self.net, t) for t in timed}
        rivals = sorted(filter(ranks.get, ranks), key=ranks.__getitem__, reverse=True)
        yield from group_pairs((get_array(t), t) for t in rivals).values()
        yield rivals

    @cached_property
    def _firings(self) -> Ints:
        """The number of each arc's firing. One that takes from a full place has several arcs."""
        is_first = np.ones(len(self.graph.source), dtype=bool)
        is_first[1:] = (np.diff(self.graph.source) != 0) | (np.diff(self.graph.transition) != 0)
        return np.cumsum(is_first) - 1

    @cached_property
    def _is_chance(self) -> Flags:
        """Marks the arcs that are no faults, and that the order of a queue cannot exclude."""
        return self._allowed & ~find_contested(self.net, self.graph)

    def _find_candidates(self, goal: Collection[str], is_random: Flags) -> tuple[Flags, int, Ints]:
        """Return the arcs of the strong components that no random choice leaves, and their labels."""
        graph = self.graph
        inside = self._allowed & ~select_arcs(self.net, graph, goal)
        while True:
            count, label = find_components(graph, inside)
            component = label[graph.source]
            inside &= component == label[graph.target]
            if not inside.any():
                return inside, count, label
            may_stay = np.zeros(len(inside), dtype=bool)
            may_stay[self._firings[inside]] = True
            escapes = np.zeros(len(label), dtype=bool)
            leaves = self._is_chance & ~may_stay[self._firings]
            escapes[graph.source[leaves]] = True
            avoidable = inside & (escapes & is_random)[graph.source]
            for fills, drains in self._list_flows():  # A place runs dry unless it is refilled.
                is_filled = np.zeros(count, dtype=bool)
                is_filled[component[inside & fills[graph.transition]]] = True
                avoidable |= inside & drains[graph.transition] & ~is_filled[component]
            if not avoidable.any():
                return inside, count, label
            inside &= ~avoidable

    def _list_flows(self) -> Iterator[tuple[Flags, Flags]]:
        """Yield, for the full places of equal workers, which transitions may add and do remove tokens."""
        if self.abstract is None:
            return
        orbits = self.abstract.symmetry.label_places()
        index = place_index(self.net)
        for places in group_pairs((orbits[index[p]], p) for p in self.abstract.drained).values():
            budget.spend(
                3 * len(places) * len(self.net.transitions) + len(self.graph.source) // 100
            )
            gains = np.array(
                [[_limit_gain(self.net, t, p) for p in places] for t in self.net.transitions]
            )
            yield gains.max(axis=1) > 0, gains.min(axis=1) < 0

    def _remove_unfair(self, inside: Flags, count: int, label: Ints) -> Flags:
        """Leave out the components in which one clock would run for ever."""
        graph = self.graph
        timed = index_timed_transitions(self.net)
        reliable = (i for i, t in timed.items() if self._is_reliable(t))
        takes_time = np.bincount(label[~graph.vanishing], minlength=count) > 0
        component = label[graph.source]
        for orbit in group_pairs((self._orbits[i], i) for i in reliable).values():
            if not inside.any():
                break
            may_end = np.transpose([self._find_clock_ends(i, inside) for i in orbit])
            must_expire = takes_time.copy()
            must_expire[label[may_end.all(axis=1)]] = False
            if len(orbit) > 1:
                may_end = self._follow_workers(orbit, may_end, inside & must_expire[component])
                must_expire[label[may_end.all(axis=1)]] = False
            inside = inside & ~must_expire[component]
        return inside

    def _is_reliable(self, t: Timed) -> bool:
        """Return whether a clock that keeps running must expire."""
        return t.name not in self.net.roles.fault and not (t.transfer and self._may_crowd_links)

    @cached_property
    def _may_crowd_links(self) -> bool:
        """Whether ever more transfers may run at once, so that their rates tend to 0."""
        full = self.abstract.full if self.abstract else {}
        transfers = (t for t in timed_transitions(self.net) if t.transfer and t.servers != 1)
        return any(full and find_arc_places(t, INPUT) <= full.keys() for t in transfers)

    def _find_clock_ends(self, i: int, inside: Flags) -> Flags:
        """Mark the states in which a transition has no clock, or from which an arc may end it."""
        graph = self.graph
        t = index_timed_transitions(self.net)[i]
        budget.spend(3 * len(self.net.transitions) + len(inside) // 100)
        may_end = ~graph.vanishing
        may_end[graph.source[graph.transition == i]] = False
        ends_clock = np.array([_may_end_clock(u, t) for u in self.net.transitions])
        may_end[graph.source[inside & ends_clock[graph.transition]]] = True
        # The result holds for any delays, so it also counts the interruptions of exponential clocks.
        if any(x.transition is t for x in list_interruptions(self.net)):
            may_end |= find_shortages(self.net, graph, t)
        return may_end

    def _follow_workers(self, orbit: list[int], may_end: Flags, arcs: Flags) -> Flags:
        """Mark, by state and worker, the clocks that can get to an end while the workers are sorted.

        This is the threaded graph of E. A. Emerson and A. P. Sistla, ACM TOPLAS 19 (1997) 617.
        """
        assert self.abstract is not None
        renamings = self.abstract.renamings
        n = len(orbit)
        budget.spend(20 + n * (int(np.count_nonzero(arcs)) + len(may_end)) // 30)
        numbers, rows = np.unique(renamings.by_arc[arcs], return_inverse=True)
        positions = number_members(np.array(orbit), len(self.net.transitions))
        images = np.array([renamings.map_transitions(k)[orbit] for k in numbers], np.int64)
        moved = positions[images.reshape(-1, n)]
        sources = n * self.graph.source[arcs][:, None] + np.arange(n)
        targets = n * self.graph.target[arcs][:, None] + moved[rows]
        ends = may_end.ravel()
        return reaching(sources.ravel(), targets.ravel(), ends, np.ones_like(ends)).reshape(-1, n)


def _may_end_clock(fired: Transition, t: Timed) -> bool:
    """Return whether a firing can end a clock of a transition that stays enabled."""
    if fired is t or t.name in fired.resets:
        return True
    if t.servers == 1:
        return False
    taken = find_arc_places(fired, INPUT, FLUSH)
    return any(a.place in taken or places_of(a.multiplicity) for a in t.arcs if a.kind is INPUT)


def _limit_gain(net: Net, t: Transition, place: str) -> float:
    """Return an upper limit on what a firing adds to a place, or a positive number if none is known."""
    arcs = collect_arcs(net)[t.name]
    added = constant(arcs.outputs.get(place, ZERO))
    return 1 if added is None else float(added - (constant(arcs.inputs.get(place, ZERO)) or 0))


def _rank_timeout(net: Net, t: Timed) -> int:
    """Return how much a transition resembles a timeout, or 0 if it stops no other clock.

    It may do so through the immediate transitions that it enables. Taking a clock's tokens counts for
    more than changing its guard, and a transition without inputs comes first among equals.
    """
    budget.spend(10 * len(net.transitions))
    immediates = {u.name: u for u in immediate_transitions(net)}
    needing = group_pairs(
        (p, u) for u in immediates for p in find_arc_places(immediates[u], *NEEDS)
    )
    arcs = collect_arcs(net)
    cascade = find_reachable([t.name], lambda u: (v for p in arcs[u].outputs for v in needing[p]))
    taken = {p for u in cascade for p in arcs[u].taken}
    changed = taken.union(*(arcs[u].outputs for u in cascade))
    others = [u for u in timed_transitions(net) if u is not t]
    is_free = not find_arc_places(t, INPUT)
    resets = any(immediates[u].resets for u in cascade if u in immediates)
    if resets or any(taken & find_arc_places(u, INPUT) for u in others):
        return 3 + is_free
    return 1 + is_free if any(changed & find_side_conditions(net, u) for u in others) else 0
