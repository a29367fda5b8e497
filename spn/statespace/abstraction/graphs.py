"""Explore the abstractions of a net, from the coarsest to the finest."""

from __future__ import annotations

from collections.abc import Collection, Iterable, Iterator, Mapping, Set
from contextlib import suppress
from dataclasses import field, replace
from functools import cached_property

import numpy as np

from spn.core import budget
from spn.core.arrays import Flags, Ints
from spn.core.compiled import CompiledNet, compile_net
from spn.core.errors import LimitExceededError, SpnError
from spn.core.expr.nodes import constant
from spn.core.expr.symbols import ZERO, UnsupportedError
from spn.core.grouping import group_pairs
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
from spn.core.net.names import get_array, get_arrays, name_arrays
from spn.core.net.timers import group_declared_arms, job_input
from spn.routes.arcs import collect_arcs
from spn.routes.gradients.flow import trace_gradients
from spn.routes.gradients.roles import get_worker
from spn.routes.gradients.stamps import StampGraph
from spn.statespace.abstraction.caps import choose_caps, find_hidden_counts, simplify_transitions
from spn.statespace.abstraction.queue_order import (
    add_ranks,
    can_add_ranks,
    find_contested,
    list_queue_places,
)
from spn.statespace.abstraction.renaming import Renamings, Symmetry
from spn.statespace.abstraction.stages import Stretch, find_stretches, hasten
from spn.statespace.abstraction.walks import find_cycle_arcs, find_walk
from spn.statespace.components import reaching
from spn.statespace.graph import distribution_array, graph_of
from spn.statespace.progress import add_stops, select_arcs
from spn.statespace.properties import COMPILE_WORK, RULES_WORK, untimed_net
from spn.statespace.search import Search
from spn.statespace.space import Graph, Limits
from spn.structural.bounds import bounds
from spn.structural.replicas.symmetry import BlockClass, find_classes
from spn.structural.version_counters import count_ages

# These are judgements, which affect only how much is decided, and how soon.
CAP_GROWTH = 4  # the factor by which a cap that hides too much is raised
MAX_RAISES = 3
PREFIXES = (2_000, 30_000)  # markings after which the unfinished graph is examined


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
    def is_reached(self) -> Flags:
        """Marks the markings to which real arcs lead."""
        graph = self.graph
        budget.spend(50 + len(graph.source) // 30)
        is_first = np.arange(len(graph.vanishing)) == 0
        ends = graph.target[self.is_real], graph.source[self.is_real]
        return reaching(*ends, is_first, np.ones_like(is_first))

    @cached_property
    def is_instant(self) -> Flags:
        """Marks the markings that are vanishing even if no stage is hastened."""
        is_immediate = np.array([isinstance(t, Immediate) for t in self.original.transitions])
        flags = np.zeros(len(self.graph.vanishing), dtype=bool)
        flags[self.graph.source[is_immediate[self.graph.transition]]] = True
        return flags

    def find_run(self, goal: Flags) -> Ints | None:
        """Return the arcs of a shortest path of real arcs to some markings, or None."""
        return find_walk(self.graph, self.is_real, 0, goal)

    def find_growth(self, places: Collection[str]) -> tuple[Flags, Flags]:
        """Mark the arcs that can add to some full places again and again, and those of their cycles."""
        arcs = collect_arcs(self.net)
        budget.spend(len(places) * (len(arcs) + len(self.graph.source) // 100))
        takers = [t for t in arcs if not arcs[t].taken.keys().isdisjoint(places)]
        usable = self.is_real & ~select_arcs(self.net, self.graph, takers)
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


class Abstractions:
    """The graphs of a net in which up to `stops` workers can stop. Finished ones are remembered."""

    def __init__(self, net: Net, limits: Limits, stops: int = 0) -> None:
        self.net = net
        self.limits = replace(limits, bounded=True)
        self.stops = stops
        self._graphs: dict[Detail, list[AbstractGraph]] = {}  # of growing size
        self._tried: dict[Detail, float] = {}  # the work that was left for the last search

    def explore(self, detail: Detail) -> Iterator[AbstractGraph]:
        """Yield some unfinished graphs and then the complete one, with this detail or more.

        Raises UnsupportedError if there is no such graph within the limits.
        """
        known = self._graphs.setdefault(detail, [])
        if known and known[-1].is_complete:
            yield known[-1]
            return
        yield from known
        if budget.remaining_work() <= self._tried.get(detail, -1):
            raise budget.work_limit_error()
        finer: Detail | None = known[-1].detail if known else detail
        while finer:
            available = budget.remaining_work()
            graphs = self._search(finer)
            finer = None
            while not finer and not (known and known[-1].is_complete):
                self._tried[detail] = available  # It stays set if the work runs out.
                abstract = next(graphs)
                finer = self._check(abstract)
                del self._tried[detail]
                if not finer and not any(
                    x.detail == abstract.detail and x.n_expanded == abstract.n_expanded
                    for x in known
                ):
                    known.append(abstract)
                    yield abstract

    def refine(self, abstract: AbstractGraph, overflowing: Set[str] = frozenset()) -> Detail | None:
        """Return the next finer detail, or None. The caller needs higher caps for `overflowing`."""
        detail = abstract.detail
        hiding = {p: abstract.full[p] for p in (*abstract.drained, *sorted(overflowing))}
        may_order = bool(abstract.is_contested.any()) and self._can_order(abstract)
        if hiding and detail.n_raises < (2 if may_order else MAX_RAISES):
            return detail.raise_caps(hiding)
        return replace(detail, is_ordered=True) if may_order else None

    def _can_order(self, abstract: AbstractGraph) -> bool:
        """Return whether ranks describe the queue. A finer graph has no further markings in it."""
        most = abstract.graph.markings.most()
        index = place_index(abstract.net)
        is_safe = all(most[index[p]] <= 1 for p in list_queue_places(abstract.net))
        return is_safe and can_add_ranks(abstract.net)

    @cached_property
    def _simplified(self) -> Net:
        budget.spend(2 * RULES_WORK * len(self.net.transitions))
        return count_ages(simplify_transitions(self.net))

    @cached_property
    def _stamp_graph(self) -> StampGraph | None:
        with suppress(UnsupportedError):
            return trace_gradients(self.net).graph
        return None

    @cached_property
    def _stretches(self) -> list[Stretch]:
        watched = set(self.net.roles.gradient)
        if graph := self._stamp_graph:
            # What such a flush does with a gradient may depend on how far that has got.
            flushes = {(t, p) for t, arcs in graph.arcs.items() for p in arcs.flushed}
            watched.update(p for _, p in flushes - graph.cancelling)
        return find_stretches(self._simplified, watched)

    def _list_stretches(self, detail: Detail) -> list[Stretch]:
        return [x for x in self._stretches if x.places.isdisjoint(detail.slow_places)]

    def _search(self, detail: Detail) -> Iterator[AbstractGraph]:
        original = self.net
        net = hasten(self._simplified, self._list_stretches(detail))
        if self.stops:
            original = add_stops(original, self.stops)
            net = add_stops(net, self.stops)
        # Equal workers need equal caps, even if a bound was found for only some of them.
        arrays = get_arrays(p.name for p in net.places if p.name not in bounds(net).most)
        growing = [p.name for p in net.places if get_array(p.name) in arrays]
        caps = choose_caps(net, growing, dict(detail.least_caps))
        if detail.is_ordered:
            net = add_ranks(net)
        symmetry = Symmetry(net, self._find_classes(net) if detail.is_lumped else [])
        budget.spend((RULES_WORK + COMPILE_WORK) * len(net.transitions))
        untimed = untimed_net(net)
        index = place_index(net)
        compiled = compile_net(untimed)
        search = Search(
            untimed, compiled, distribution_array(untimed), self.limits, eliminate=False
        )
        search.merge_markings(
            {index[p]: cap for p, cap in caps.items()}, symmetry.places, symmetry.are_rings
        )
        orbits = symmetry.label_places()
        for n_states in (*PREFIXES, np.inf):
            is_complete = self._run(search, n_states)
            most = np.zeros(len(net.places), np.int64)
            np.maximum.at(most, orbits, search.most())
            yield AbstractGraph(
                original=original,
                net=net,
                compiled=compiled,
                graph=graph_of(search),
                caps=caps,
                full={p: cap for p, cap in caps.items() if most[orbits[index[p]]] == cap},
                detail=detail,
                symmetry=symmetry,
                orders=search.arrays["orders"][: search.arcs],
                stops=self.stops,
                n_expanded=search.kernel.progress()["expanded"],
            )
            if is_complete:
                return

    def _find_classes(self, net: Net) -> list[BlockClass]:
        # Only their indices say whose gradient a read begins, and whose a local update applies.
        roles = net.roles
        ties = {
            t: [p for p in roles.gradient if get_worker(p) == get_worker(t)]
            for t in (*roles.read, *roles.local_update)
            if roles.local_update
        }
        folded = self.net.compact
        shared = set[str]()
        if folded.folding:
            names = (x.name for x in (*folded.places, *folded.transitions))
            shared = get_arrays(x for x in names if x not in folded.folding.owners)
        carriers = self._stamp_graph.carriers if self._stamp_graph else set()
        return find_classes(net, ties, carriers, shared)

    def _run(self, search: Search, n_states: float) -> bool:
        try:
            return search.run(n_states)
        except budget.WorkLimitError:
            raise
        except LimitExceededError:
            raise UnsupportedError(
                f"it has more than {search.count - 1:,} markings", "try fewer workers"
            ) from None
        except SpnError as error:  # The net itself need not reach that marking.
            raise UnsupportedError(error.diagnostics[0].message) from None

    def _check(self, abstract: AbstractGraph) -> Detail | None:
        """Return a finer detail if the graph rests on an assumption that it has refuted."""
        detail = abstract.detail
        most = abstract.graph.markings.most()
        index = place_index(abstract.net)
        inside = {p for x in self._list_stretches(detail) for p in x.places}
        if crowded := get_arrays(p for p in inside if most[index[p]] > 1):
            slow = {p for p in inside if get_array(p) in crowded}
            return replace(detail, slow_places=detail.slow_places | slow)
        # A cap on a place that only lacks a structural bound would add many markings that cannot occur.
        arrays = group_pairs((get_array(p), p) for p in abstract.drained if not detail.n_raises)
        steady = [p for x in arrays.values() if not abstract.find_growth(x)[0].any() for p in x]
        if steady:
            return detail.raise_caps({p: abstract.full[p] for p in steady})
        hidden = find_hidden_counts(abstract.net, abstract.graph, abstract.caps, abstract.full)
        if hidden is None:
            return None
        t, places = hidden
        if detail.n_raises == MAX_RAISES:
            raise UnsupportedError(
                f"{get_array(t)} depends on the exact number of tokens in {name_arrays(places)}, "
                "for which no limit was found",
                "let that count stop at the largest value that matters",
            )
        return detail.raise_caps({p: abstract.full[p] for p in places})
