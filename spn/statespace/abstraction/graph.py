"""An abstract graph, and which of its paths are runs of the net."""

from collections.abc import Collection, Iterable, Mapping
from dataclasses import field, replace
from functools import cached_property

import numpy as np

from spn.core import budget
from spn.core.arrays import Flags, Ints
from spn.core.compiled import CompiledNet
from spn.core.expr.nodes import constant
from spn.core.expr.symbols import ZERO
from spn.core.immutable import immutable
from spn.core.net.model import (
    INFINITE,
    INPUT,
    Immediate,
    Net,
    find_arc_places,
    place_index,
    transition_index,
)
from spn.core.net.names import get_array, name_arrays
from spn.core.net.timers import group_declared_arms, job_input
from spn.routes.arcs import collect_arcs
from spn.statespace.abstraction.own_delays import find_timely_arcs
from spn.statespace.abstraction.queue_order import find_contested, list_queue_places
from spn.statespace.abstraction.renaming import Renamings, Symmetry
from spn.statespace.abstraction.stages import Stretch
from spn.statespace.components import reaching
from spn.statespace.progress import find_cycle_arcs, select_arcs
from spn.statespace.space import Graph

CAP_GROWTH = 4  # the factor by which a cap that hides too much is raised


@immutable(kw_only=True)
class Detail:
    """What an abstraction keeps. `least_caps` has the raised caps by array."""

    least_caps: tuple[tuple[str, int], ...] = ()
    n_raises: int = 0
    slow_places: frozenset[str] = frozenset()  # that several jobs pass, so that nothing is hastened
    is_ordered: bool = False
    is_lumped: bool = True

    def raise_caps(self, caps: Mapping[str, int]) -> Detail:
        """Return the detail with higher caps for some places."""
        least = dict(self.least_caps) | {get_array(p): CAP_GROWTH * n for p, n in caps.items()}
        return replace(self, least_caps=tuple(least.items()), n_raises=self.n_raises + 1)


@immutable(kw_only=True, slots=False, eq=False)
class AbstractGraph:
    """A graph that contains every run of a net, except for the order of private stages.

    Attributes
    ----------
    original, net : Net
        The net with any stops, and its abstraction. The nodes of the first have the same indices in
        the second.
    caps, full : dict of str to int
        The caps of all places that have one, and of those that are ever full.
    n_expanded : int
        The markings whose arcs are known. An unfinished graph shows only that some runs exist.
    """

    original: Net
    net: Net
    compiled: CompiledNet  # with exponential delays
    graph: Graph
    caps: dict[str, int]
    full: dict[str, int]
    detail: Detail
    stretches: list[Stretch]
    symmetry: Symmetry
    orders: Ints = field(repr=False)
    stops: int
    n_expanded: int

    @property
    def is_complete(self) -> bool:
        """Whether the graph has all runs."""
        return self.n_expanded == len(self.graph.vanishing)

    @cached_property
    def renamings(self) -> Renamings:
        """How each arc renames the workers."""
        return Renamings(self.symmetry, self.orders)

    @cached_property
    def is_uncertain(self) -> Flags:
        """Marks the arcs of the firings that have several outcomes."""
        repeats = (np.diff(self.graph.source) == 0) & (np.diff(self.graph.transition) == 0)
        flags = np.zeros(len(self.graph.source), dtype=bool)
        flags[1:] = repeats
        flags[:-1] |= repeats
        return flags

    @cached_property
    def is_contested(self) -> Flags:
        """Marks the arcs that may break the order of arrival in a shared queue."""
        return find_contested(self.net, self.graph)

    @cached_property
    def crowded_timers(self) -> dict[str, Flags]:
        """Marks, for each timer, the arcs of arms that may have to wait for a server."""
        crowded = {}
        for name, arms in group_declared_arms(self.net).items():
            if len(arms) > 1 and (servers := arms[0].servers) != INFINITE:
                places = [job_input(t) for t in arms]
                counts = self.graph.markings.columns([place_index(self.net)[p] for p in places])
                is_full = counts == [self.full.get(p, -1) for p in places]
                may_wait = (counts.sum(axis=1) > servers) | is_full.any(axis=1)
                may_wait &= np.count_nonzero(counts, axis=1) > 1
                is_arm = np.isin(
                    self.graph.transition, [transition_index(self.net)[t.name] for t in arms]
                )
                crowded[name] = is_arm & may_wait[self.graph.source]
        return {name: flags for name, flags in crowded.items() if flags.any()}

    @cached_property
    def is_in_order(self) -> Flags:
        """Marks the arcs that certainly let no token overtake another."""
        return np.asarray(~np.any([self.is_contested, *self.crowded_timers.values()], axis=0))

    @cached_property
    def is_real(self) -> Flags:
        """Marks arcs whose paths are runs of the net, with suitable delays."""
        return self.is_in_order & ~self.is_uncertain

    @cached_property
    def is_timely(self) -> Flags:
        """Marks the arcs that the net's own delays allow, if they are real."""
        orbits = self.symmetry.label_transitions()
        return find_timely_arcs(self.original, self.stretches, self.graph, orbits)

    def find_reached(self, usable: Flags) -> Flags:
        """Mark the markings to which some arcs lead from the initial one."""
        graph = self.graph
        budget.spend(50 + len(graph.source) // 30)
        is_first = np.arange(len(graph.vanishing)) == 0
        return reaching(
            graph.target[usable], graph.source[usable], is_first, np.ones_like(is_first)
        )

    @cached_property
    def is_instant(self) -> Flags:
        """Marks the markings that are vanishing even if no stage is hastened."""
        is_immediate = np.array([isinstance(t, Immediate) for t in self.original.transitions])
        flags = np.zeros(len(self.graph.vanishing), dtype=bool)
        flags[self.graph.source[is_immediate[self.graph.transition]]] = True
        return flags

    def find_growth(self, places: Collection[str], usable: Flags) -> tuple[Flags, Flags]:
        """Mark the arcs that can add to some full places again and again, and those of their cycles."""
        arcs = collect_arcs(self.net)
        budget.spend(len(places) * (len(arcs) + len(self.graph.source) // 100))
        takers = [t for t in arcs if not arcs[t].taken.keys().isdisjoint(places)]
        usable = usable & ~select_arcs(self.net, self.graph, takers)
        fills = np.zeros_like(usable)
        for p in places:
            is_full = self.graph.markings.column(place_index(self.net)[p]) == self.full[p]
            givers = [t for t in arcs if constant(arcs[t].outputs.get(p, ZERO))]
            fills |= select_arcs(self.net, self.graph, givers) & is_full[self.graph.source]
        cycles = find_cycle_arcs(self.graph, usable)
        return fills & cycles, cycles

    def describe_doubt(self) -> str:
        """Say what the graph does not know about the net, and what would help, or return ""."""
        if self.is_uncertain.any():
            return describe_growth(self.drained)
        if self.crowded_timers:
            return (
                f"it depends on the order in which the timer {name_arrays(self.crowded_timers)} "
                "serves its places; give it `servers inf`, or each place a transition of its own"
            )
        if self.is_contested.any():
            return (
                f"it depends on the order of arrival in {name_arrays(list_queue_places(self.net))}; "
                "that is followed only if each such place holds a single token, which is not put back"
            )
        return ""

    @cached_property
    def drained(self) -> list[str]:
        """The full places from which uncertain arcs take tokens."""
        orbits = self.symmetry.label_transitions()
        is_fired = np.isin(orbits, orbits[self.graph.transition[self.is_uncertain]])
        takers = np.flatnonzero(is_fired)
        inputs = set().union(*(find_arc_places(self.net.transitions[t], INPUT) for t in takers))
        return [p for p in self.full if p in inputs]


def describe_growth(places: Iterable[str]) -> str:
    """Say that the counts of some places are not known, and what would help."""
    return (
        f"it depends on the number of tokens in {name_arrays(places)}, for which no limit was "
        "found; add a `capacity`, or credits that limit it"
    )
