"""The problems that convergence checks report, and the facts that they share."""

from __future__ import annotations

import collections
import math
import re
from collections.abc import Hashable, Iterable, Sequence
from dataclasses import dataclass
from enum import IntEnum
from functools import cache, cached_property
from typing import Literal

import numpy as np
from numpy.typing import NDArray

from spn.core import budget
from spn.core.compiled import CompiledNet
from spn.core.distributions.base import Distribution
from spn.core.distributions.joint import Column
from spn.core.errors import SpnError
from spn.core.expr.nodes import ONE, Node, places_of
from spn.core.measure import Measure, measure_rewards
from spn.core.net import semantics
from spn.core.net.model import ArcKind, Timed, initial_marking, transition_index
from spn.simulation.control import Control, SimulationStoppedError
from spn.simulation.engines.protocol import Counter, Floats
from spn.simulation.estimators.absorption import memoryless_rate
from spn.simulation.estimators.convergence.influence import (
    Element,
    InfluenceGraph,
    find_coefficients,
    measured_elements,
)
from spn.simulation.estimators.convergence.lattices import residual_variance
from spn.structural.bounds import bounds

MIN_FIRINGS = 200  # of a slow transition and its replicas together: its rate is then known to 7 %
MIN_RENEWALS = 4  # per run, of each replica and each running clock
MIN_RARE_EVENTS = 25  # Cochran's rule n > 25 skewness^2, applied to a rare event
RARE = 0.01  # more probable values of a distribution need no special attention
RULE_OF_THREE = 3.0  # 95 % upper bound on the expected number of events if none was observed
IMPOSSIBLE = 1e-12  # probability below which a timeout is taken never to expire
CHECK_FIRINGS = 4_000_000  # firings spent on an inconclusive check before it is reported
MAX_PILOTED = 16  # places, and periodic transitions, that pilot runs examine
FAR = 10_000  # tokens by which a pilot displaces a place, beyond twice any threshold
INDICES = re.compile(r"\[.*?\]")


class Severity(IntEnum):
    """The consequence of a :class:`Problem`."""

    BIAS = -1  # only widens the intervals
    NOTE = 0  # reported only
    HEAVY_TAIL = 1  # the mean may be infinite: reported, and only a narrow interval is accepted
    INCONCLUSIVE = 2  # prolongs the run to CHECK_FIRINGS firings, then reported
    UNCHECKED = 3  # time ran out during a check: the interval stands, but has not converged
    UNSAMPLED = 4  # the run must continue
    UNRESOLVABLE = 5  # no affordable run would resolve it


@dataclass(frozen=True, slots=True)
class Problem:
    """A reason to doubt the estimates of the named ``measures``.

    Their intervals grow by twice their relative ``bias``. With ``slow_start``, they
    also allow for a transient that decays as slowly as 1 / sqrt(t).
    """

    severity: Severity
    message: str
    measures: frozenset[str]
    bias: float = 0.0
    slow_start: bool = False


def family_labels(names: Iterable[str]) -> NDArray[np.intp]:
    """Return one integer per name, equal for names that differ only in their indices."""
    return np.unique([INDICES.sub("", name) for name in names], return_inverse=True)[1]


class NetFacts:
    """What all checks need to know about a net, its measures and the limits of the run.

    Parameters
    ----------
    compiled : CompiledNet
        The simulated net.
    measures : sequence of Measure
        Each problem names those that it can affect.
    precision : float
        Requested relative half-width, which decides what is negligible.
    control : Control
        Its time limit also applies to pilot runs.
    """

    def __init__(
        self, compiled: CompiledNet, measures: Sequence[Measure], precision: float, control: Control
    ) -> None:
        net = self.net = compiled.net
        self.precision = precision
        self.graph = InfluenceGraph(net)
        self.compiled, self.control = compiled, control
        self.terms = {m.name: measure_rewards(m.body, net) for m in measures}
        self._measured = {name: set(measured_elements(p, net)) for name, p in self.terms.items()}
        self.measures = measures
        cone = cache(self.graph.cone)  # several measures are often functions of the same rewards
        self.cones = {name: cone(frozenset(read)) for name, read in self._measured.items()}
        self.index = transition_index(net)
        self.typical_marking = tuple(max(1, tokens) for tokens in initial_marking(net))
        self.timed = {i: t for i, t in enumerate(net.transitions) if isinstance(t, Timed)}
        self.varying_speed = {i for group in compiled.groups for i in group.members}
        # Replicas have equal distributions, whose moments and tails are computed only once.
        by_id = {id(t.distribution): t.distribution for t in self.timed.values()}
        distinct: dict[Distribution, int] = {}
        marginals = {key: d.marginal if isinstance(d, Column) else d for key, d in by_id.items()}
        numbers = {
            key: distinct.setdefault(d, len(distinct))
            for key, d in {id(d): d for d in marginals.values()}.items()
        }
        self.distribution_index = {
            i: numbers[id(marginals[id(t.distribution)])] for i, t in self.timed.items()
        }
        self.distributions = list(distinct)
        self.moments = [(d.mean(), d.variance()) for d in distinct]
        self.memoryless = {i for i, t in self.timed.items() if memoryless_rate(t)}
        # Long random delays, such as lifetimes, that run beside the usual behaviour of long runs.
        # A pilot restarts their clocks, but in the steady state they have a random age.
        self.lifetimes: set[int] = set()
        self._residuals: dict[int, float | None] = {}
        self._time_scales: dict[int, float] = {}
        self.families = family_labels(t.name for t in net.transitions)
        self.replicas = np.bincount(self.families)[self.families]
        self.place_families = family_labels(p.name for p in net.places)

    @cached_property
    def classes(self) -> NDArray[np.intp]:
        """One integer per transition, equal for replicas that have the same role in the net."""
        return np.array([self._colours["transition", t.name] for t in self.net.transitions])

    @cached_property
    def place_classes(self) -> NDArray[np.intp]:
        """The same for places."""
        return np.array([self._colours["place", p.name] for p in self.net.places])

    def representatives(self, kind: Literal["place", "transition"]) -> list[int]:
        """Return the index of one place or transition of each class, one of each family first."""
        items, families = (
            (self.net.places, self.place_families)
            if kind == "place"
            else (self.net.transitions, self.families)
        )
        first = np.unique(families, return_index=True)[1].tolist()
        indices: dict[int, int] = {}
        for i in (*first, *range(len(items))):
            indices.setdefault(self._colours[kind, items[i].name], i)
        return list(indices.values())

    def count_equivalent(self, element: Element) -> int:
        """Return the size of the class of a place or transition."""
        return self._class_sizes[self._colours[element]]

    def describe_classes(self, places: Iterable[str]) -> tuple[int, ...]:
        """Return a key that is equal for sets of places that have the same roles."""
        return tuple(sorted(self._colours["place", name] for name in places))

    @cached_property
    def _class_sizes(self) -> collections.Counter[int]:
        return collections.Counter(self._colours.values())

    @cached_property
    def symmetric_classes(self) -> NDArray[np.intp] | None:
        """Like `classes`, but regardless of the measures and of the tokens that the net can move.

        None if the refinement is incomplete.
        """
        labels, limits = dict(self._labels), bounds(self.net)
        totals = collections.defaultdict(list)
        for flow in limits.flows:
            for name in flow.weights:
                totals[name].append(flow.total)
        is_live = len(self.graph.potentially_firable(initial_marking(self.net))) == len(self.index)
        for place, family in zip(self.net.places, self.place_families, strict=True):
            if limits.complete and is_live and place.name in self.graph.consumed:
                labels["place", place.name] = family, place.capacity, *sorted(totals[place.name])
        colours, is_complete = self.graph.classify({x: (x[0], y) for x, y in labels.items()})
        classes = [colours["transition", t.name] for t in self.net.transitions]
        return np.array(classes) if is_complete else None

    @cached_property
    def _labels(self) -> dict[Element, Hashable]:
        budget.check()
        net, labels = self.net, dict[Element, Hashable]()
        for i, t in enumerate(net.transitions):
            labels["transition", t.name] = self.families[i], self.distribution_index.get(i)
        for place, family in zip(net.places, self.place_families, strict=True):
            labels["place", place.name] = family, place.initial, place.capacity
        return labels | {("link", link.name): link.capacity for link in net.links}

    @cached_property
    def _colours(self) -> dict[Element, int]:
        net, labels = self.net, self._labels
        readers = collections.Counter(x for elements in self._measured.values() for x in elements)
        weights = collections.defaultdict(set)  # the constants that measures apply to each element
        for measure in self.measures:
            for element, number in find_coefficients(measure.body, net):
                weights[element].add(number)
        return self.graph.classify(
            {x: (x[0], readers[x], frozenset(weights[x]), y) for x, y in labels.items()}
        )[0]

    def remaining_seconds(self) -> float:
        """Return the seconds until the time limit."""
        return self.control.max_seconds - self.control.seconds()

    def check_time(self) -> None:
        """Raise SimulationStoppedError if the time limit has passed, which ends a pilot run."""
        if self.control.interrupted or self.remaining_seconds() < 0:
            raise SimulationStoppedError

    def pilot_length(self, counters: Floats) -> int:
        """Return the firings of a plain pilot run, given the counters of the runs so far."""
        return int(np.clip(counters[Counter.FIRINGS].sum() / 4, CHECK_FIRINGS // 16, CHECK_FIRINGS))

    def problem(self, i: int, severity: Severity, message: str) -> Problem:
        """Create a problem for the measures that transition `i` can affect."""
        return Problem(
            severity, message, self.affected(("transition", self.net.transitions[i].name))
        )

    def measuring(self, indices: Iterable[int], *others: Element) -> frozenset[str]:
        """Return the measures that directly read these transitions, their input places or the other
        elements.
        """
        elements = set(others)
        for transition in (self.net.transitions[i] for i in indices):
            elements.add(("transition", transition.name))
            elements.update(
                ("place", arc.place) for arc in transition.arcs if arc.kind is ArcKind.INPUT
            )
        return frozenset(name for name, read in self._measured.items() if read & elements)

    def affected(self, element: Element) -> frozenset[str]:
        """Return the measures in whose cone of influence an element lies."""
        return frozenset(name for name, cone in self.cones.items() if element in cone)

    def depends_on_draws(self, transition: str) -> bool:
        """Return whether a random delay or a conflict can affect when a transition fires."""
        cone = self.graph.cone([("transition", transition)])
        indices = [self.index[name] for kind, name in cone if kind == "transition"]
        arcs = (arc for i in indices for arc in self.net.transitions[i].arcs)
        inputs = [arc.place for arc in arcs if arc.kind is ArcKind.INPUT]
        return len(set(inputs)) < len(inputs) or any(
            self.moments[self.distribution_index[i]][1] for i in indices if i in self.timed
        )

    def active_time(self, counters: Floats) -> Floats:
        """Return the seconds for which each transition's clocks ran at a positive speed (an upper
        bound).
        """
        active: Floats = counters[Counter.CLOCK_TIME].copy()
        # A transfer makes no progress during its latency, yet it approaches its firing.
        varying = [
            i for i in self.varying_speed if not ((x := self.timed[i].transfer) and x.latency)
        ]
        active[varying] = np.minimum(active[varying], counters[Counter.PROGRESS_TIME, varying])
        return active

    def expected_firings(self, i: int, counters: Floats) -> float:
        """Estimate the expected number of firings, from the net if none was observed; 0 if
        unknown.
        """
        expected = max(counters[Counter.FIRINGS, i], counters[Counter.EXPECTED, i])
        if not expected and (i in self.memoryless or i in self.lifetimes):
            enabled = counters[
                Counter.PROGRESS_TIME if i in self.varying_speed else Counter.CLOCK_TIME, i
            ]
            return float(min(enabled, counters[Counter.CLOCK_TIME, i]) / self.mean_delay(i))
        return float(expected)

    @cached_property
    def random_groups(self) -> list[list[int]]:
        """The transitions with random delays, grouped by family and distribution."""
        groups = collections.defaultdict(list)
        for i, kind in self.distribution_index.items():
            if self.moments[kind][1]:
                groups[self.families[i], kind].append(i)
        return list(groups.values())

    @cached_property
    def rigid(self) -> list[int]:
        """The timed transitions whose distribution is constant, or almost so."""
        is_rigid = [math.sqrt(variance) < RARE * mean for mean, variance in self.moments]
        return [i for i in self.timed if is_rigid[self.distribution_index[i]]]

    def lattice_variance(self, i: int) -> float | None:
        """Return the variance of a random delay around the multiples of a step; None without one."""
        if (k := self.distribution_index[i]) not in self._residuals:
            is_random = self.moments[k][1] > 0
            self._residuals[k] = residual_variance(self.distributions[k]) if is_random else None
        return self._residuals[k]

    @cached_property
    def factors(self) -> list[tuple[int, Node]]:
        """One timed transition of each class, with the scale or outputs that other places set.

        Its own inputs are left out, since they differ between its firings and an arbitrary time.
        """
        factors, first = [], dict[int, int]()
        for i, t in self.timed.items():
            for factor in (t.scale, *(a.multiplicity for a in t.arcs if a.kind is ArcKind.OUTPUT)):
                if (read := places_of(factor)) and first.setdefault(self.classes[i], i) == i:
                    own = {arc.place for arc in t.arcs if arc.kind is not ArcKind.OUTPUT}
                    factors += [(i, factor)] * own.isdisjoint(read)
        return factors

    @cached_property
    def flushed_after(self) -> dict[int, set[str]]:
        """The places that one timed transition of each class empties, or an immediate one after it.

        An input arc whose multiplicity reads its own place counts as a flush.
        """
        own = [
            {
                arc.place
                for arc in t.arcs
                if arc.kind is ArcKind.FLUSH
                or (arc.kind is ArcKind.INPUT and arc.place in places_of(arc.multiplicity))
            }
            for t in self.net.transitions
        ]
        immediate = set(range(len(own))) - self.timed.keys()
        triggers = self.timed.keys() & self.representatives("transition") if any(own) else ()
        return {
            i: places
            for i in sorted(triggers)
            if (places := {p for j in self.graph.followers(i, immediate) for p in own[j]})
        }

    def mean_delay(self, i: int) -> float:
        """Return the typical seconds from the enabling to the firing of a timed transition."""
        transition = self.timed[i]
        latency = float(transition.transfer.latency) if transition.transfer else 0.0
        return self.moments[self.distribution_index[i]][0] * self.time_scale(i) + latency

    def time_scale(self, i: int) -> float:
        """Return the typical seconds per unit of work, on idle links."""
        if (t := self.timed[i]).speed is t.scale is ONE and not t.transfer:
            return 1.0
        if i not in self._time_scales:
            budget.check()
            rules, marking = semantics.rules(self.net), self.typical_marking
            try:
                speed = float(semantics.speed(rules, i, marking)) or 1.0
                scale = float(semantics.scale(rules, i, marking)) or 1.0
            except SpnError:  # the marking need not be reachable
                speed = scale = 1.0
            if transfer := self.timed[i].transfer:
                speed *= float(
                    min(transfer.cap or math.inf, *(rules.links[name] for name in transfer.links))
                )
            self._time_scales[i] = scale / speed
        return self._time_scales[i]
