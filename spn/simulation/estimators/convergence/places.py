"""Checks of token counts that drift, or switch the behaviour for good."""

from __future__ import annotations

import math
from collections.abc import Iterator, Sequence
from dataclasses import replace
from functools import cached_property
from itertools import islice

import numpy as np
from numpy.typing import NDArray
from scipy.sparse import coo_array
from scipy.sparse.csgraph import connected_components

from spn.core import budget
from spn.core.compiled.dependency import all_token_changes
from spn.core.expr.nodes import places_of
from spn.core.formatting import join_names
from spn.core.net.model import ArcKind, Transition, place_index
from spn.simulation.engines.protocol import Counter, Floats
from spn.simulation.estimators.activity import Activity
from spn.simulation.estimators.convergence.facts import (
    CHECK_FIRINGS,
    MAX_PILOTED,
    MIN_FIRINGS,
    RARE,
    NetFacts,
    Problem,
    Severity,
)
from spn.simulation.estimators.convergence.influence import InfluenceGraph
from spn.statespace.components import members
from spn.structural.bounds import bounds
from spn.structural.incidence import constant

# about 0 for a stationary series, 0.87 for a random walk, 0.98 for a trend
MAX_TOKEN_CORRELATION = 0.65
LATE_RANGE = 4  # growth of a range after the first quarter of a run; 2 for a random walk
MIN_VARIANCE = 1.0  # of a total of tokens; single ones that come and go are judged as firings


def _drift(tokens: Floats) -> list[Floats]:
    """Return each column's variance, mean squared, least and largest step, and later minimum."""
    steps = np.diff(tokens, axis=0)
    variance = (tokens - tokens[0]).var(axis=0, ddof=1)
    return [
        variance,
        (steps**2).mean(axis=0),
        steps.min(axis=0),
        steps.max(axis=0),
        tokens[1:].min(axis=0),
    ]


def _flushes(transition: Transition, place: str) -> bool:
    return any(arc.kind is ArcKind.FLUSH and arc.place == place for arc in transition.arcs)


class PlaceChecks:
    """Each check yields the problems that it finds, and keeps what later checks can reuse."""

    def __init__(self, facts: NetFacts) -> None:
        self.facts = facts

    @cached_property
    def _switches(self) -> list[int]:
        """The places that change the behaviour of a transition and never lose a token."""
        return [
            p
            for p, place in enumerate(self.facts.net.places)
            if place.name not in self.facts.graph.consumed
            and self.facts.graph.saturation[place.name] > 0
            and not place.initial
            and self.facts.affected(("place", place.name))
            and bounds(self.facts.net).most.get(place.name) != 0
        ]

    def check_switches(self, runs: Sequence[Activity], counters: Floats) -> Iterator[Problem]:
        """Report permanent changes that no run has made; however rare, they decide the long run."""
        marking = np.max([run.marking for run in runs], axis=0)
        may_continue = sum(run.total_firings for run in runs) < CHECK_FIRINGS
        for name in (self.facts.net.places[p].name for p in self._switches if not marking[p]):
            writers = {self.facts.index[t] for t in self.facts.graph.writers(name)}
            for i in sorted(writers & self.facts.graph.potentially_firable(marking)):
                # The other checks judge a transition that has been enabled.
                if not counters[[Counter.CLOCK_TIME, Counter.OFFERS], i].any():
                    yield Problem(
                        Severity.UNSAMPLED if may_continue else Severity.UNRESOLVABLE,
                        f"{self.facts.net.transitions[i].name} never fired, but would mark {name} "
                        "permanently; set a horizon, or use an exact method",
                        self.facts.affected(("place", name)),
                    )

    def check_places(self, runs: Sequence[Activity], max_growth: float) -> Iterator[Problem]:
        """Report token counts that move like a trend or a random walk (von Neumann's ratio)."""
        # One run at a time, since these arrays are the peak of the memory for a large net.
        variance, squares, low, high, fewest = np.stack(
            [_drift(run.tokens) for run in runs], axis=1
        )
        variance = variance.mean(axis=0)
        drifting = squares.mean(axis=0) < 2 * (1 - MAX_TOKEN_CORRELATION) * variance
        growing, shrinking = low.max(axis=0) > 0, high.min(axis=0) < 0
        saturated = fewest.min(axis=0) > [
            self.facts.graph.saturation[place.name] for place in self.facts.net.places
        ]
        # Growth may end when another place runs empty or reaches a threshold.
        may_end = (shrinking | (growing & ~saturated)).any()
        long_enough = sum(run.total_firings for run in runs) >= CHECK_FIRINGS
        suspects = np.flatnonzero(
            drifting & (growing | shrinking | self._exploring(runs, drifting))
        )
        regenerating = self._regenerating_places(runs) if suspects.size else set()
        yield from self._check_populations(runs, drifting)
        yield from self._check_spare_capacity(
            runs, growing | shrinking, max_growth if long_enough else math.inf
        )
        for p in suspects:
            name = self.facts.net.places[p].name
            if name in regenerating:
                continue
            affected = self.facts.affected(("place", name))
            direct = self.facts.measuring((), ("place", name))
            if not growing[p]:
                message = (
                    f"the mean token count of {name} still drifts: there is no steady state, or "
                    "reaching it takes a longer run"
                )
                if shrinking[p] or not self._is_balanced(int(p), runs):
                    yield Problem(Severity.UNSAMPLED, message, affected)
                else:
                    yield Problem(Severity.UNSAMPLED, message, direct)
                    yield Problem(Severity.BIAS, message, affected, self._imbalance(int(p), runs))
                # Each run is so far about one observation of a count that wanders.
                tolerance = self.facts.precision * np.mean([run.tokens[:, p] for run in runs])
                if (
                    long_enough
                    and not may_end
                    and variance[p] > max_growth * tolerance**2
                    and name not in bounds(self.facts.net).most
                ):
                    yield Problem(Severity.UNRESOLVABLE, message, direct)
                continue
            message = (
                f"the token count of {name} keeps growing (now "
                f"{max(run.marking[p] for run in runs):,.0f}): no steady state was reached"
            )
            if saturated[p]:
                # Further tokens change nothing, so only measures of this place are undefined.
                yield Problem(Severity.NOTE, message, affected)
                affected = direct
            yield Problem(
                Severity.UNRESOLVABLE if long_enough and not may_end else Severity.UNSAMPLED,
                message,
                affected,
            )

    @cached_property
    def _open_queues(self) -> list[tuple[int, int]]:
        """The measured places whose length regulates nothing, each with its only server."""
        facts, net = self.facts, self.facts.net
        changes, queues = all_token_changes(net), list[tuple[int, int]]()
        graph = facts.graph
        if any(place.capacity for place in net.places):  # It regulates only once it is reached.
            graph = InfluenceGraph(
                replace(net, places=tuple(replace(p, capacity=None) for p in net.places))
            )
        measured = (
            p for p, place in enumerate(net.places) if facts.measuring((), ("place", place.name))
        )
        for p in islice(measured, MAX_PILOTED):
            budget.check()
            name = net.places[p].name
            sources = {t for t in graph.writers(name) if (changes[facts.index[t]][name] or 1) > 0}
            servers = [facts.index[t] for t in graph.writers(name) - sources]
            if (
                sources
                and len(servers) == 1
                and (server := facts.timed.get(servers[0]))
                and name not in graph.thresholds
                and not any(_flushes(net.transitions[facts.index[t]], name) for t in sources)
                and ("place", name) not in graph.cone(("transition", t) for t in sources)
                and facts.depends_on_draws(server.name)
            ):
                queues.append((p, servers[0]))
        return queues

    def _check_spare_capacity(
        self, runs: Sequence[Activity], has_trend: NDArray[np.bool_], max_growth: float
    ) -> Iterator[Problem]:
        """Report an open queue whose server has hardly been idle.

        With almost constant delays, such a queue stays short for a long time even if it is unstable.
        """
        facts, duration = self.facts, sum(run.duration for run in runs)
        for p, i in self._open_queues:
            place, t = facts.net.places[p], facts.timed[i]
            firings, busy = np.sum(
                [run.counters[[Counter.FIRINGS, Counter.CLOCK_TIME], i] for run in runs], axis=0
            )
            load = busy / float(t.servers) / duration
            if t.transfer and not (t.transfer.cap or places_of(t.speed * t.scale)):
                load = max(
                    load, firings * (facts.mean_delay(i) - float(t.transfer.latency)) / duration
                )
            spare = max(0.0, 1 - load) * firings  # further jobs that the run could have served
            longest = max(run.extremes[1, 1, p] for run in runs)
            has_room = place.capacity is None or 2 * longest < place.capacity
            if load > 1 - RARE and spare < MIN_FIRINGS and has_room and not has_trend[p]:
                yield Problem(
                    Severity.UNRESOLVABLE
                    if spare < MIN_FIRINGS / max_growth
                    else Severity.UNSAMPLED,
                    f"{t.name} is hardly ever idle, so {place.name} may keep growing too slowly for "
                    "the run to show it; lower the load, or set a horizon",
                    facts.measuring((), ("place", place.name)),
                )

    @cached_property
    def _populations(self) -> list[NDArray[np.intp]]:
        """The groups of places between which the same tokens move, one by one or all at once."""
        net, index = self.facts.net, place_index(self.facts.net)
        moves = []
        for t, changes in zip(net.transitions, all_token_changes(net), strict=True):
            if (
                len(changes) == 2
                and all(changes.values())
                and not sum(filter(None, changes.values()))
            ):
                moves.append(tuple(changes))
            outputs = (arc for arc in t.arcs if arc.kind is ArcKind.OUTPUT)
            moves += [
                (a.place, p) for a in outputs for p in places_of(a.multiplicity) if p in changes
            ]
        ends = np.array([(index[a], index[b]) for a, b in moves], dtype=np.intp).reshape(-1, 2).T
        graph = coo_array((np.ones(len(moves)), tuple(ends)), shape=(len(index),) * 2)
        size, labels = connected_components(graph, directed=False)
        return [group for group in members(size, labels.astype(np.int64)) if len(group) > 1]

    def _check_populations(
        self, runs: Sequence[Activity], drifting: NDArray[np.bool_]
    ) -> Iterator[Problem]:
        """Report a total of tokens that drifts, although fast moves between its places hide that."""
        for group in (g for g in self._populations if not drifting[g].any()):
            totals = (run.tokens[:, group].sum(axis=1, keepdims=True) for run in runs)
            variance, squares, *_ = np.mean([_drift(total) for total in totals], axis=0)[:, 0]
            if squares < 2 * (1 - MAX_TOKEN_CORRELATION) * variance and variance > MIN_VARIANCE:
                names = [self.facts.net.places[p].name for p in group]
                if self._regenerating_places(runs).issuperset(names):
                    continue
                yield Problem(
                    Severity.UNSAMPLED,
                    f"the total of the tokens in {join_names(names[:3])} still drifts: there is no "
                    "steady state, or reaching it takes a longer run",
                    self.facts.affected(("place", names[0])),
                )

    def _regenerating_places(self, runs: Sequence[Activity]) -> set[str]:
        """Return the places to which a frequent barrier or flush restores a fixed token count.

        A transition that needs all tokens of an invariant fixes the count of each of its places.
        They cannot drift, but seem to if the batch length is close to a multiple of the cycle.
        """
        firings = np.min([run.counters[Counter.FIRINGS] for run in runs], axis=0)
        places: set[str] = set()
        takers: dict[str, list[int]] = {}
        for i in np.flatnonzero(firings >= MIN_FIRINGS / len(runs)).tolist():
            arcs = self.facts.net.transitions[i].arcs
            if all(map(constant, arcs)):
                places.update(arc.place for arc in arcs if arc.kind is ArcKind.FLUSH)
            for arc in arcs:
                if arc.kind is ArcKind.INPUT:
                    takers.setdefault(arc.place, []).append(constant(arc) or 0)
        flows = bounds(self.facts.net).flows
        for flow in flows:
            if any(
                w * k == flow.total > w for p, w in flow.weights.items() for k in takers.get(p, ())
            ):
                places |= flow.weights.keys()
        # The last place of an invariant is determined by the others.
        return places.union(
            *(rest for f in flows if len(rest := f.weights.keys() - places) == 1 < len(f.weights))
        )

    def _count_changes(self, p: int, runs: Sequence[Activity]) -> float:
        """Return the firings that change the token count of a place."""
        names = self.facts.graph.writers(self.facts.net.places[p].name)
        writers = [self.facts.index[name] for name in names]
        return float(sum(run.counters[Counter.FIRINGS, writers].sum() for run in runs))

    def _is_balanced(self, p: int, runs: Sequence[Activity]) -> bool:
        """Return whether a place is a plain buffer whose inflow and outflow agree within the
        precision.

        If such a buffer runs empty, it slows its consumers by no more than that difference.
        """
        name = self.facts.net.places[p].name
        flow = self._count_changes(p, runs) / 2
        return self.facts.graph.saturation[name] <= 1 and bool(
            sum(np.ptp(run.tokens[:, p]) for run in runs) < self.facts.precision * flow / 2
        )

    def _imbalance(self, p: int, runs: Sequence[Activity]) -> float:
        """Return the relative difference between the inflow and outflow of a place and its replicas."""
        replicas = self.facts.place_classes == self.facts.place_classes[p]
        change = sum((run.tokens[-1] - run.tokens[0])[replicas].mean() for run in runs)
        return float(abs(change) / (self._count_changes(p, runs) / 2))

    def _exploring(
        self, runs: Sequence[Activity], drifting: NDArray[np.bool_]
    ) -> NDArray[np.bool_]:
        """Return which places, together with their replicas, still reach new token counts.

        A count that wanders within a range that it has covered reveals no new behaviour, so the
        autocorrelation of the measures shows whether it matters.
        """
        families = self.facts.place_families
        own = np.max([run.extremes for run in runs], axis=0).transpose(2, 0, 1)
        shared = np.full_like(own, -np.inf)
        np.maximum.at(shared, families, own)
        alone, exploring = ((x[:, 1] > x[:, 0]).any(axis=1) for x in (own, shared[families]))
        # A place is no replica of much busier ones, such as the lower digits of a counter.
        for family in np.unique(families[drifting & alone & ~exploring]):
            places = np.flatnonzero(families == family)
            changes = np.array([self._count_changes(p, runs) for p in places.tolist()])
            exploring[places] = alone[places] & (changes < RARE * changes.max())
        # Nor is it a replica if all runs see it fill or drain late, as the buffers of a chain do.
        early, whole = np.sum([run.extremes for run in runs], axis=2).transpose(1, 0, 2)
        return np.asarray(exploring | (whole > LATE_RANGE * (early + 1)).all(axis=0))
