"""Convergence checks that look at the net instead of the measures.

A confidence interval only reflects the behaviour that a run has sampled. These checks find
behaviour that the net allows but the run has hardly seen: slow transitions, unlikely branches,
rare long delays and drifting token counts. The rules are described in docs/theory/simulation.md.
"""

from __future__ import annotations

import math
import re
from collections import defaultdict
from collections.abc import Iterable, Iterator, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, replace
from enum import IntEnum
from functools import cache, cached_property
from itertools import chain, islice

import numpy as np
from numpy.typing import NDArray

from spn.core.compiled import CompiledNet
from spn.core.compiled.dependency import changed_places, token_changes
from spn.core.distributions.base import Distribution
from spn.core.distributions.joint import Column
from spn.core.distributions.leaves import leaves
from spn.core.distributions.scaled import Scaled
from spn.core.errors import SpnError
from spn.core.expr.evaluate import evaluate
from spn.core.expr.linear import linear_form
from spn.core.expr.nodes import (
    COMPARISONS,
    ONE,
    Binary,
    Node,
    Number,
    Unary,
    UnaryOp,
    places_of,
    walk,
)
from spn.core.expr.text import to_text
from spn.core.measure import FiringRate, Measure, Special, TimeAverage, measure_rewards, value
from spn.core.net import semantics
from spn.core.net.model import (
    INFINITE,
    ArcKind,
    Memory,
    Timed,
    initial_marking,
    place_index,
    transition_index,
)
from spn.simulation.control import Control, SimulationStoppedError
from spn.simulation.engines.protocol import Counter, Floats
from spn.simulation.estimators.absorption import memoryless_rate
from spn.simulation.estimators.activity import Activity
from spn.simulation.estimators.detours import DetourFinder
from spn.simulation.estimators.influence import Element, InfluenceGraph, measured_elements
from spn.simulation.estimators.pilots import (
    MAX_PERIOD,
    NOISE,
    Excursion,
    add_jitter,
    average_rewards,
    find_beats,
    find_spikes,
)
from spn.simulation.estimators.rare_events import (
    RareEvent,
    RareEventPilot,
    estimate_timeout_rate,
    find_conditions,
)
from spn.simulation.estimators.recurrent_classes import marking_graph
from spn.simulation.estimators.tails import Tail
from spn.simulation.estimators.value_ranges import ValueRanges
from spn.structural.bounds import bounds
from spn.structural.incidence import constant

MIN_FIRINGS = 200  # of a slow transition and its replicas together: its rate is then known to 7 %
MIN_RENEWALS = 4  # per run, of each replica and each running clock
MIN_RARE_EVENTS = 25  # Cochran's rule n > 25 skewness^2, applied to a rare event
RARE = 0.01  # more probable values of a distribution need no special attention
# about 0 for a stationary series, 0.87 for a random walk, 0.98 for a trend
MAX_TOKEN_CORRELATION = 0.65
RULE_OF_THREE = 3.0  # 95 % upper bound on the expected number of events if none was observed
IMPOSSIBLE = 1e-12  # probability below which a timeout is taken never to expire
PATIENCE = 4_000_000  # firings spent on a suspicion before it is reported
MAX_PILOTED = 16  # places, and periodic transitions, that pilot runs examine
SENSITIVE = 0.05  # relative change of a measure that jitter alone does not explain
FAR = 10_000  # tokens by which a pilot displaces a place, beyond twice any threshold


class Severity(IntEnum):
    """The consequence of a :class:`Problem`."""

    NOTE = 0  # reported only
    SUSPICION = 1  # prolongs the run to PATIENCE firings, then reported
    UNSAMPLED = 2  # the run must continue
    HOPELESS = 3  # no affordable run would resolve it


@dataclass(frozen=True, slots=True)
class Problem:
    """A reason to doubt the estimates of the named ``measures``."""

    severity: Severity
    message: str
    measures: frozenset[str]


def family_labels(names: Iterable[str]) -> NDArray[np.intp]:
    """Return one integer per name, equal for names that differ only in their indices."""
    return np.unique([re.sub(r"\[.*?\]", "", name) for name in names], return_inverse=True)[1]


def _noise(distribution: Distribution) -> float:
    """Return 1 unless a distribution is almost constant, and then its squared coefficient of
    variation.
    """
    if not (variance := distribution.variance()):
        return 0.0
    squared_cv = variance / distribution.mean() ** 2
    constant_share = max(
        (x.prob * p for x in leaves(distribution) for _, p in x.distribution.atoms() or ()),
        default=0.0,
    )
    if squared_cv < RARE**2 or constant_share > 1 - RARE:
        return min(squared_cv, 1 - constant_share)
    return 1.0


def _describe_firings(count: float) -> str:
    return (
        f"fired only {count:.0f} times"
        if count > 1
        else "fired only once"
        if count
        else "never fired"
    )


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


class ConvergenceChecker:
    """Finds the problems of a simulation from the activity of its runs.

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
        net = self._net = compiled.net
        self._precision = precision
        self._graph = InfluenceGraph(net)
        self._compiled, self._control = compiled, control
        self._terms = {m.name: measure_rewards(m.body, net) for m in measures}
        self._measured = {name: set(measured_elements(p, net)) for name, p in self._terms.items()}
        self._measures = measures
        self._jittered: dict[str, list[float]] | None = None
        self._traps: dict[int, int] | None = None
        self._beats: list[tuple[float, Problem]] | None = None
        cone = cache(self._graph.cone)  # several measures are often functions of the same rewards
        self._cones = {name: cone(frozenset(read)) for name, read in self._measured.items()}
        self._index = transition_index(net)
        self._typical_marking = tuple(max(1, tokens) for tokens in initial_marking(net))
        self._timed = {i: t for i, t in enumerate(net.transitions) if isinstance(t, Timed)}
        self._varying_speed = {i for group in compiled.groups for i in group.members}
        # Replicas have equal distributions, whose moments and tails are computed only once.
        by_id = {id(t.distribution): t.distribution for t in self._timed.values()}
        distinct: dict[Distribution, int] = {}
        marginals = {key: d.marginal if isinstance(d, Column) else d for key, d in by_id.items()}
        numbers = {
            key: distinct.setdefault(d, len(distinct))
            for key, d in {id(d): d for d in marginals.values()}.items()
        }
        self._kinds = {
            i: numbers[id(marginals[id(t.distribution)])] for i, t in self._timed.items()
        }
        self._distributions = list(distinct)
        self._moments = [(d.mean(), d.variance()) for d in distinct]
        self._memoryless = {i for i, t in self._timed.items() if memoryless_rate(t)}
        self._tails: dict[tuple[int, float], Tail] = {}
        self._build_tail = cache(Tail)
        self._time_scales: dict[int, float] = {}
        self._families = family_labels(t.name for t in net.transitions)
        self._replicas = np.bincount(self._families)[self._families]
        self._rare_events: dict[int | Node, RareEvent | None] = {}
        self._timeout_rates: dict[int, float] = {}
        self._place_families = family_labels(p.name for p in net.places)

    def check_long_runs(
        self, runs: Sequence[Activity], max_growth: float, estimates: Mapping[str, float]
    ) -> list[Problem]:
        """Return the problems of independent long runs that can grow by at most the factor
        ``max_growth``, given the current ``estimates`` by measure.
        """
        counters = np.sum([run.counters for run in runs], axis=0)
        duration = sum(run.duration for run in runs)
        problems = [
            *self._check_moments(
                counters, MIN_RENEWALS * len(runs) * (1 + counters[Counter.CLOCK_TIME] / duration)
            ),
            *self._check_places(runs, max_growth),
            *self._check_weights(runs, max_growth),
            *self._check_resolution(counters, duration),
            *self._check_firings(runs, counters, duration, max_growth),
            *self._check_draws(counters, duration, len(runs), max_growth),
            *self._check_switches(runs, counters),
        ]
        # Pilots need to know the usual behaviour, so they wait until some measure has passed.
        blocked = (p.measures for p in problems if p.severity >= Severity.UNSAMPLED)
        if set(self._cones).difference(*blocked):
            try:
                problems += self._check_rare_events(runs, counters, duration, max_growth)
                problems += self._check_traps(runs, counters[Counter.FIRINGS])
            except SimulationStoppedError:
                message = "the check for rare and metastable states did not finish"
                problems.append(Problem(Severity.SUSPICION, message, frozenset(self._cones)))
            problems += self._check_beats(runs, max_growth)
            problems += self._check_lockstep(runs, counters, max_growth, estimates)
        return [problem for problem in problems if problem.measures]

    @cached_property
    def _switches(self) -> list[int]:
        """The places that change the behaviour of a transition and never lose a token."""
        consumed = {
            place
            for t in self._net.transitions
            for place, change in token_changes(t).items()
            if change is None or change < 0
        }
        return [
            p
            for p, place in enumerate(self._net.places)
            if place.name not in consumed
            and self._graph.saturation[place.name] > 0
            and not place.initial
            and self._affected(("place", place.name))
            and bounds(self._net).most.get(place.name) != 0
        ]

    def _check_switches(self, runs: Sequence[Activity], counters: Floats) -> Iterator[Problem]:
        """Report permanent changes that no run has made; however rare, they decide the long run."""
        marking = np.max([run.marking for run in runs], axis=0)
        patient = sum(run.total_firings for run in runs) < PATIENCE
        for name in (self._net.places[p].name for p in self._switches if not marking[p]):
            writers = {self._index[t] for t in self._graph.writers(name)}
            for i in sorted(writers & self._graph.potentially_firable(marking)):
                # The other checks judge a transition that has been enabled.
                if not counters[[Counter.CLOCK_TIME, Counter.OFFERS], i].any():
                    yield Problem(
                        Severity.UNSAMPLED if patient else Severity.HOPELESS,
                        f"{self._net.transitions[i].name} never fired, but would mark {name} "
                        "permanently; set a horizon, or use an exact method",
                        self._affected(("place", name)),
                    )

    def _check_weights(self, runs: Sequence[Activity], max_growth: float) -> Iterator[Problem]:
        """Report rewards that are so large on unseen token counts that one visit would matter."""
        index, firings = place_index(self._net), sum(run.total_firings for run in runs)
        highest = np.max([run.extremes[1][1] for run in runs], axis=0)
        for name, rewards in self._terms.items():
            for weight in (r.value for r in rewards if isinstance(r, TimeAverage | FiringRate)):
                seen = {p: max(1, int(highest[index[p]])) for p in sorted(places_of(weight))}
                if len(seen) > MAX_PILOTED or linear_form(weight):
                    continue
                tests = (x for x in walk(weight) if isinstance(x, Binary) and x.op in COMPARISONS)
                limits = (y for x in tests for y in (x.left, x.right) if isinstance(y, Number))
                threshold = max((int(min(math.fabs(y.value), FAR)) for y in limits), default=0)
                with suppress(SpnError, ArithmeticError):  # These markings need not be reachable.
                    tolerance = (
                        self._precision
                        * math.fabs(evaluate(weight, seen))
                        * firings
                        / RULE_OF_THREE
                    )
                    for p, k in seen.items() if tolerance else ():
                        tokens = min(
                            4 * (max(k, threshold) + 1), bounds(self._net).most.get(p, 2**53)
                        )
                        if (
                            growth := math.fabs(evaluate(weight, seen | {p: tokens})) / tolerance
                        ) > 1:
                            yield Problem(
                                Severity.UNSAMPLED if growth < max_growth else Severity.HOPELESS,
                                f"{name} gives a large weight to high token counts of {p}, which "
                                "are rarely sampled; use an exact method, or measure their probability",
                                frozenset([name]),
                            )

    def _check_time(self) -> None:
        if self._control.interrupted or self._control.seconds() > self._control.max_seconds:
            raise SimulationStoppedError

    def _check_rare_events(
        self, runs: Sequence[Activity], counters: Floats, duration: float, max_growth: float
    ) -> Iterator[Problem]:
        """Report firings and conditions that the net hardly ever reaches, but that last long."""
        firings = counters[Counter.FIRINGS]
        pooled = np.bincount(self._families, firings)[self._families]
        rare = np.flatnonzero(pooled < min(MIN_FIRINGS, RARE * firings.max())).tolist()
        events = chain(
            self._find_rarely_enabled(runs, rare, counters),
            self._find_rare_conditions(runs, counters),
        )
        for i, event in events:
            if event not in self._rare_events and len(self._rare_events) < MAX_PILOTED:
                pilot = RareEventPilot(
                    self._net, event, self._pilot_length(counters), self._check_time
                )
                self._rare_events[event] = pilot.estimate(rare, self._graph.saturation)
            if (outcome := self._rare_events.get(event)) is None:
                continue
            expected, seconds = outcome.rate * firings.sum() * self._replicas[i], outcome.recovery
            if outcome.waiting is not None and all(
                self._mean_delay(j) < seconds for j in outcome.waiting
            ):
                seconds = math.inf
            name = self._net.transitions[i].name
            if isinstance(event, int):
                subject, expected = f"{name} {_describe_firings(firings[i])}", pooled[i] or expected
                # A pilot may miss the branch that leads on to a long delay.
                followers = self._graph.followers(i, set(rare)).intersection(self._timed)
                seconds = max([seconds, *map(self._mean_delay, followers)])
            else:
                subject = f"the condition {to_text(event)} in {name} is hardly ever met"
            error = min(expected, math.sqrt(expected) + RULE_OF_THREE)  # of the number of events
            if expected < MIN_FIRINGS and error * seconds > self._precision / 10 * duration:
                effect = (
                    f"lasts about {seconds:.2g} s" if seconds < math.inf else "may be permanent"
                )
                hopeless = expected * max_growth < MIN_RENEWALS * len(runs)
                yield self._problem(
                    i,
                    Severity.HOPELESS if hopeless else Severity.UNSAMPLED,
                    f"{subject}, but its effect {effect}; set a horizon, or use an exact method",
                )

    def _find_rare_conditions(
        self, runs: Sequence[Activity], counters: Floats
    ) -> Iterator[tuple[int, Node]]:
        """Yield transitions with the conditions in their delays that no recorded marking meets."""
        varying = {
            self._families[i]: i
            for i, t in reversed(self._timed.items())
            if not (isinstance(t.speed, Number) and isinstance(t.scale, Number))
        }
        if not varying:
            return
        low, high = np.max([run.extremes[1] for run in runs], axis=0) * [[-1], [1]]
        names = [place.name for place in self._net.places]
        markings = [
            dict(zip(names, map(int, m), strict=True))
            for m in (high, low, *(run.marking for run in runs))
        ]
        for i in sorted(varying.values()):
            t = self._timed[i]
            if counters[Counter.CLOCK_TIME, i] and self._affected(("transition", t.name)):
                for condition in find_conditions(t.speed * t.scale, markings[0]):
                    with suppress(SpnError, ArithmeticError):  # The extremes need not be reachable.
                        if len(values := {evaluate(condition, m) for m in markings}) == 1:
                            yield i, Unary(UnaryOp.NOT, condition) if any(values) else condition

    def _find_rarely_enabled(
        self, runs: Sequence[Activity], rare: Sequence[int], counters: Floats
    ) -> list[tuple[int, int | Node]]:
        """Return one of each family of rare transitions that need no other rare one, as events."""
        if not rare:
            return []
        reachable = self._graph.potentially_firable(
            np.max([run.marking for run in runs], axis=0), without=frozenset(rare)
        )
        proofs = ValueRanges(marking_graph(self._net), closed=False)
        candidates = {
            self._families[i]: i
            for i in sorted(reachable.intersection(rare), reverse=True)
            # The other checks judge a transition that has had many opportunities to fire.
            if counters[[Counter.STARTS, Counter.OFFERS], i].sum() < MIN_FIRINGS
            and counters[Counter.CLOCK_TIME, i] < RARE * runs[0].duration
        }
        return [
            (i, i)
            for i in sorted(candidates.values())
            if self._affected(("transition", name := self._net.transitions[i].name))
            and proofs.range(FiringRate(name)) != (0, 0)
        ]

    def _pilot_length(self, counters: Floats) -> int:
        return int(np.clip(counters[Counter.FIRINGS].sum() / 4, PATIENCE // 16, PATIENCE))

    def _check_traps(self, runs: Sequence[Activity], firings: Floats) -> Iterator[Problem]:
        """Report metastability: token counts that no run has reached and that do not return."""
        low, high = np.max([run.extremes[1] for run in runs], axis=0) * [[-1], [1]]
        if self._traps is None:
            excursions = islice(self._plan_excursions(runs, firings, low, high), MAX_PILOTED)
            self._traps = {x.place: k for x in excursions if (k := x.find_trap()) is not None}
        for p, tokens in self._traps.items():
            if not low[p] <= tokens <= high[p]:
                name = self._net.places[p].name
                yield Problem(
                    Severity.HOPELESS
                    if sum(run.total_firings for run in runs) >= PATIENCE
                    else Severity.UNSAMPLED,
                    f"the runs are in a metastable state: once {name} holds {tokens:,} tokens, it "
                    "does not return to its usual range; set a horizon, or use an exact method",
                    self._affected(("place", name)),
                )

    def _plan_excursions(
        self, runs: Sequence[Activity], firings: Floats, low: Floats, high: Floats
    ) -> Iterator[Excursion]:
        """Yield excursions to the token counts outside `low` to `high` that may change behaviour."""
        for p in np.unique(self._place_families, return_index=True)[1].tolist():
            name = self._net.places[p].name
            threshold, saturation = self._graph.thresholds.get(name), self._graph.saturation[name]
            writers = [self._index[t] for t in self._graph.writers(name)]
            changes = firings[writers].sum()
            emptied = np.where(np.arange(len(low)) == p, 0, runs[0].marking)
            dies_out = low[p] > 1 and self._graph.potentially_firable(emptied).isdisjoint(writers)
            if (
                (saturation <= 1 and not dies_out)
                or changes < MIN_FIRINGS
                or not self._affected(("place", name))
            ):
                continue
            bound = bounds(self._net).most.get(name)
            if threshold is None and not dies_out and any(map(self._rare_events.get, writers)):
                continue  # The pilot for a rare firing has already passed the only threshold.
            sensitive = dies_out or threshold is not None
            if not sensitive and (bound is not None or not bounds(self._net).complete):
                continue
            largest = max(k for k in (high[p], threshold or 0, saturation) if k < math.inf)
            far = int(min(2 * largest + FAR, bound or 2**53))
            cone = self._graph.cone([("place", name)])
            usual = np.array([run.tokens[:, p] for run in runs])
            for start, target, unseen in (
                (math.ceil(usual.max()), far, high[p] < min(far, saturation)),
                (math.floor(usual.min()), 0, low[p] > 0 and sensitive),
            ):
                if unseen and abs(target - start) > 1:
                    yield Excursion(
                        compiled=self._compiled,
                        place=p,
                        check=self._check_time,
                        usual=start,
                        target=target,
                        spacing=int(firings.sum() / changes),
                        patience=max(PATIENCE // 4, int(firings.sum())),
                        free=any(
                            math.isinf(self._timed[i].distribution.quantile(1.0))
                            for i in self._timed
                            if ("transition", self._timed[i].name) in cone
                        ),
                    )

    def _check_lockstep(
        self,
        runs: Sequence[Activity],
        counters: Floats,
        max_growth: float,
        estimates: Mapping[str, float],
    ) -> Iterator[Problem]:
        """Report estimates of an almost deterministic net that a little more noise would change.

        Tiny or rare random delays move the phases of concurrent activities very slowly. On a shared
        link they may not move them at all, because small offsets shrink until rounding removes them.
        """
        firings = counters[Counter.FIRINGS]
        noise = np.array([_noise(d) for d in self._distributions] + [0.0])
        noise = noise[[self._kinds.get(i, -1) for i in range(len(firings))]]
        if (firings @ (noise == 1)) > RARE * firings.sum() or not noise.any():
            return
        transfers = [i for i, t in self._timed.items() if t.transfer]
        quiet = np.flatnonzero((noise > 0) & (noise < 1) & (firings > 0)).tolist()
        # The phases have mixed once the variance of each clock's delays adds up to a period.
        clocks = np.maximum(1, counters[Counter.CLOCK_TIME] / runs[0].duration)
        if not transfers and all((firings * noise)[quiet] > MIN_RENEWALS * clocks[quiet]):
            return
        if self._jittered is None:
            self._jittered = self._measure_with_jitter(
                {*quiet, *transfers}, self._pilot_length(counters)
            )
        for name, values in self._jittered.items():
            mean = float(np.mean(values))
            if mean and abs(estimates.get(name, mean) - mean) > max(
                SENSITIVE * abs(mean), 5 * float(np.std(values))
            ):
                yield Problem(
                    Severity.UNSAMPLED
                    if firings.sum() < 2 * PATIENCE and max_growth > 1
                    else Severity.HOPELESS,
                    "the runs stay in lockstep, which small or rare random delays break very slowly: "
                    f"with {100 * NOISE:g} % jitter, {name} is {mean:.3g} instead of {estimates[name]:.3g}; "
                    "give the delays more variance, or set a horizon",
                    frozenset([name]),
                )

    def _measure_with_jitter(self, indices: Iterable[int], firings: int) -> dict[str, list[float]]:
        """Return the long-run averages in four parts of a pilot run with some delays jittered."""
        plain = [
            m
            for m in self._measures
            if not any(isinstance(p, Special) for p in self._terms[m.name])
        ]
        rewards = list(dict.fromkeys(p for m in plain for p in self._terms[m.name]))
        try:
            parts = average_rewards(add_jitter(self._net, indices), rewards, firings, 5)[
                1:
            ].tolist()
        except SpnError:  # With jitter, the net may reach markings that are not defined.
            return {}
        averages = [dict(zip(rewards, part, strict=True)) for part in parts]
        return {m.name: [value(m.body, self._net, x) for x in averages] for m in plain}

    def _check_beats(self, runs: Sequence[Activity], max_growth: float) -> Iterator[Problem]:
        """Report periodic transitions whose relative phase changes slowly compared with the run."""
        if self._beats is None:
            self._beats = list(self._find_beats(runs))
        for seconds, problem in self._beats:
            if (growth := MIN_RENEWALS * seconds / runs[0].duration) > 1:
                yield (
                    problem if growth < max_growth else replace(problem, severity=Severity.HOPELESS)
                )

    def _find_beats(self, runs: Sequence[Activity]) -> Iterator[tuple[float, Problem]]:
        firings = np.array([run.counters[Counter.FIRINGS] for run in runs])
        durations = np.array([[run.duration] for run in runs])
        # A periodic transition has the same rate in all runs, up to a firing at either end.
        deviation = np.abs(firings - durations * firings.sum(axis=0) / durations.sum()).max(axis=0)
        rigid = [math.sqrt(variance) < RARE * mean for mean, variance in self._moments]
        periodic = [
            i
            for i, t in self._timed.items()
            if rigid[self._kinds[i]]
            and deviation[i] <= 2
            and firings[0, i] * MAX_PERIOD > runs[0].total_firings
            and self._affected(("transition", t.name))
        ][:MAX_PILOTED]
        cone = cache(lambda term: self._graph.cone(measured_elements([term], self._net)))
        for i, j, seconds in find_beats(self._compiled, periodic) if periodic[1:] else ():
            a, b = self._timed[i].name, self._timed[j].name
            measures = frozenset(
                name
                for name, terms in self._terms.items()
                if any({("transition", a), ("transition", b)} <= cone(term) for term in terms)
            )
            message = (
                f"{a} and {b} fire periodically and take about {seconds:.2g} s to drift through "
                "one cycle; make their periods equal, or set a horizon"
            )
            yield seconds, Problem(Severity.UNSAMPLED, message, measures)

    def made_irreversible_choice(self, runs: Sequence[Activity]) -> bool:
        """Return whether a run has permanently disabled a relevant transition that was in a
        conflict.
        """
        if not self._conflicting:
            return False
        return any(self._conflicting - self._graph.potentially_firable(run.marking) for run in runs)

    @cached_property
    def _conflicting(self) -> set[int]:
        return {
            i
            for i in self._graph.conflicting()
            if self._affected(("transition", self._net.transitions[i].name))
        }

    def check_replications(
        self, counters: Floats, duration: float, count: int, *, open_ended: bool
    ) -> list[Problem]:
        """Return the problems of ``count`` independent replications.

        ``counters`` and ``duration`` (seconds) are the means per replication. An event can change
        a result by about its probability, unless the result is the duration itself
        (``open_ended``), which a rare event can prolong without limit.
        """
        active = self._active_time(counters)
        leverage = 1.0
        if open_ended and duration > 0:
            firable = self._graph.potentially_firable(initial_marking(self._net))
            leverage = max(
                [
                    1.0,
                    *(
                        self._mean_delay(i) / duration
                        for i in self._timed
                        if i in firable and not active[i]
                    ),
                ]
            )
        problems = list(self._check_moments(counters, np.zeros_like(active))) if open_ended else []
        for i, transition in enumerate(self._net.transitions):
            batch = max(
                [1, *(constant(a) or 1 for a in transition.arcs if a.kind is ArcKind.OUTPUT)]
            )
            events = [(self._expected_firings(i, counters), leverage * batch, "fires")]
            if i in self._spikes:
                events.append(
                    (
                        counters[Counter.FIRINGS, i] * self._spikes[i],
                        math.inf if open_ended else 1.0,
                        "has a very long delay or large batch",
                    )
                )
            if (
                counters[Counter.STARTS, i]
                and (probability := self._tail_probability(i, 1.0)) < RARE
            ):
                events.append(
                    (
                        counters[Counter.STARTS, i] * probability,
                        math.inf if open_ended else 1.0,
                        "draws a very long delay",
                    )
                )
            for expected, weight, verb in events:
                rate = float(expected * self._replicas[i])
                if (
                    (rate < 0.1 or (not counters[Counter.FIRINGS, i] and verb == "fires"))
                    and rate * weight > self._precision / 100
                    and count * rate < MIN_RARE_EVENTS
                ):
                    message = (
                        f"{transition.name} {verb} only about once in {1 / expected:.3g} "
                        "replications; run more of them"
                    )
                    severity = (
                        Severity.UNSAMPLED
                        if rate * weight > self._precision / 10
                        else Severity.SUSPICION
                    )
                    problems.append(self._problem(i, severity, message))
            if (
                active[i]
                and not counters[Counter.FIRINGS, i]
                and count * self._precision < RULE_OF_THREE * leverage
            ):
                message = (
                    f"{transition.name} is enabled but rarely or never fires; {count:,} "
                    "replications may miss its effect"
                )
                problems.append(self._problem(i, Severity.SUSPICION, message))
        return [problem for problem in problems if problem.measures]

    def _check_moments(self, counters: Floats, pending: Floats) -> Iterator[Problem]:
        """Report distributions for which the central limit theorem does not hold.

        ``pending`` bounds the clocks of each transition that were still running at the end.
        """
        for i, transition in self._timed.items():
            mean, variance = self._moments[self._kinds[i]]
            if not counters[Counter.CLOCK_TIME, i]:
                continue
            if transition.memory is Memory.REPEAT and np.isinf(
                transition.distribution.quantile(1.0)
            ):
                message = (
                    f"{transition.name} repeats unbounded work, so work too long to be sampled can "
                    "make its mean time infinite; bound the work, or use memory restart"
                )
                yield self._problem(i, Severity.NOTE, message)
            if math.isfinite(variance):
                continue
            message = (
                f"the distribution of {transition.name} has an infinite "
                f"{'variance' if math.isfinite(mean) else 'mean'}"
            )
            if counters[Counter.STARTS, i] > counters[Counter.FIRINGS, i] + pending[i]:
                yield self._problem(
                    i,
                    Severity.NOTE,
                    f"{message}; the intervals assume that its long delays are always preempted",
                )
            else:
                yield self._problem(
                    i,
                    Severity.HOPELESS,
                    f"{message}, so no confidence interval is valid; bound the delay or set a "
                    "horizon",
                )

    def _check_resolution(self, counters: Floats, duration: float) -> Iterator[Problem]:
        """Report delays that vanish in the time averages, which are accumulated in double
        precision.
        """
        for i, transition in self._timed.items():
            if counters[Counter.FIRINGS, i] and 0 < self._mean_delay(i) < math.ulp(duration):
                message = (
                    f"the delay of {transition.name} is below the time resolution of the run; "
                    "make it an immediate transition"
                )
                yield Problem(Severity.HOPELESS, message, self._measuring([i]))

    def _check_places(self, runs: Sequence[Activity], max_growth: float) -> Iterator[Problem]:
        """Report token counts that move like a trend or a random walk (von Neumann's ratio)."""
        # One run at a time, since these arrays are the peak of the memory for a large net.
        variance, squares, low, high, fewest = np.stack(
            [_drift(run.tokens) for run in runs], axis=1
        )
        variance = variance.mean(axis=0)
        drifting = squares.mean(axis=0) < 2 * (1 - MAX_TOKEN_CORRELATION) * variance
        growing, shrinking = low.max(axis=0) > 0, high.min(axis=0) < 0
        saturated = fewest.min(axis=0) > [
            self._graph.saturation[place.name] for place in self._net.places
        ]
        # Growth may end when another place runs empty or reaches a threshold.
        may_end = (shrinking | (growing & ~saturated)).any()
        long_enough = sum(run.total_firings for run in runs) >= PATIENCE
        suspects = np.flatnonzero(drifting & (growing | shrinking | self._exploring(runs)))
        regenerating = self._regenerating_places(runs) if suspects.size else set()
        for p in suspects:
            name = self._net.places[p].name
            if name in regenerating:
                continue
            affected = self._affected(("place", name))
            direct = self._measuring((), ("place", name))
            if not growing[p]:
                message = (
                    f"the token count of {name} still drifts: there is no steady state, or "
                    "reaching it takes a longer run"
                )
                yield Problem(
                    Severity.UNSAMPLED,
                    message,
                    affected if shrinking[p] or not self._is_balanced(int(p), runs) else direct,
                )
                # Each run is so far about one observation of a count that wanders.
                tolerance = self._precision * np.mean([run.tokens[:, p] for run in runs])
                if (
                    long_enough
                    and not may_end
                    and variance[p] > max_growth * tolerance**2
                    and name not in bounds(self._net).most
                ):
                    yield Problem(Severity.HOPELESS, message, direct)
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
                Severity.HOPELESS if long_enough and not may_end else Severity.UNSAMPLED,
                message,
                affected,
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
            arcs = self._net.transitions[i].arcs
            if all(map(constant, arcs)):
                places.update(arc.place for arc in arcs if arc.kind is ArcKind.FLUSH)
            for arc in arcs:
                if arc.kind is ArcKind.INPUT:
                    takers.setdefault(arc.place, []).append(constant(arc) or 0)
        flows = bounds(self._net).flows
        for flow in flows:
            if any(
                w * k == flow.total > w for p, w in flow.weights.items() for k in takers.get(p, ())
            ):
                places |= flow.weights.keys()
        # The last place of an invariant is determined by the others.
        return places.union(
            *(rest for f in flows if len(rest := f.weights.keys() - places) == 1 < len(f.weights))
        )

    def _is_balanced(self, p: int, runs: Sequence[Activity]) -> bool:
        """Return whether a place is a plain buffer whose inflow and outflow agree within the
        precision.

        If such a buffer runs empty, it slows its consumers by no more than that difference.
        """
        name = self._net.places[p].name
        writers = [self._index[writer] for writer in self._graph.writers(name)]
        flow = sum(run.counters[Counter.FIRINGS, writers].sum() for run in runs) / 2
        return self._graph.saturation[name] <= 1 and bool(
            sum(np.ptp(run.tokens[:, p]) for run in runs) < self._precision * flow / 2
        )

    def _exploring(self, runs: Sequence[Activity]) -> NDArray[np.bool_]:
        """Return which places, together with their replicas, still reach new token counts.

        A count that wanders within a range that it has covered reveals no new behaviour, so the
        autocorrelation of the measures shows whether it matters.
        """
        extremes = np.full((len(self._net.places), 2, 2), -np.inf)
        np.maximum.at(
            extremes,
            self._place_families,
            np.max([run.extremes for run in runs], axis=0).transpose(2, 0, 1),
        )
        return np.asarray((extremes[:, 1] > extremes[:, 0]).any(axis=1))[self._place_families]

    def _check_firings(
        self, runs: Sequence[Activity], counters: Floats, duration: float, max_growth: float
    ) -> Iterator[Problem]:
        """Report transitions that fired too rarely for their effect to be known."""
        firings, offers, active = (
            counters[Counter.FIRINGS],
            counters[Counter.OFFERS],
            self._active_time(counters),
        )
        required = np.maximum(MIN_FIRINGS / self._replicas, MIN_RENEWALS * len(runs))
        scarce = np.flatnonzero(firings < required).tolist()
        if not scarce:
            return
        firable = self._graph.potentially_firable(np.max([run.marking for run in runs], axis=0))
        timeouts = {i for i in scarce if self._is_timeout(i, counters)}
        significant, busiest = self._precision / 10, firings.max()
        long_delays = {
            i
            for i in firable.intersection(scarce, self._timed) - timeouts
            if (firings[i] + RULE_OF_THREE) * self._mean_delay(i) > significant * duration
        }
        detours, cycle = DetourFinder(self._net, set(scarce)), duration / max(1.0, busiest)
        # A timer is beside the usual behaviour if all of that would not fit into its pauses.
        usual = active[(firings >= required) & (active > 0)]
        idle_limit = usual.min(initial=duration) / 10
        on_harmless_detour: set[int] = set()
        # causes before their consequences
        for i in sorted(scarce, key=lambda i: not (active[i] or offers[i])):
            name = self._net.transitions[i].name
            fired = _describe_firings(firings[i])
            expected, evident = self._expected_firings(i, counters), True
            slow = active[i] and self._mean_delay(i) * RARE > cycle
            if offers[i] > significant * busiest or (offers[i] and long_delays):
                message = f"the unlikely branch {name} {fired} in {offers[i]:,.0f} choices"
            elif i in timeouts:
                probability = self._timeout_probability(i, detours.competitors(i), counters)
                if probability is None and not firings[i]:
                    probability = self._extrapolate_timeout(i, timeouts, counters, duration)
                if probability is not None and probability < IMPOSSIBLE and not firings[i]:
                    on_harmless_detour.update(detours.find(i) or ())
                    continue
                expected = expected or (probability or 0.0) * counters[Counter.STARTS, i]
                message, evident = (
                    f"the timeout {name} {fired}, so its effect is unknown",
                    expected > 0,
                )
            elif slow or active[i] > significant * duration:
                message = (
                    f"the slow transition {name} {fired} although it was enabled for "
                    f"{active[i]:.3g} s"
                )
            elif (
                i in long_delays and i not in on_harmless_detour and not self._is_piloted(i, scarce)
            ):
                message, evident = (
                    f"{name} {fired}, and its delay of about {self._mean_delay(i):.3g} s is "
                    "assumed not to matter",
                    False,
                )
            else:
                continue
            # Only a transition that runs beside the usual behaviour can be ignored, not one that
            # holds it up.
            beside = offers[i] or i in timeouts or (slow and not firings[i] and expected)
            if slow and duration - active[i] < idle_limit:
                beside, expected = True, max(expected, active[i] / self._mean_delay(i))
            rate = (expected or RULE_OF_THREE) / duration
            if (
                beside
                and (detour := detours.find(i)) is not None
                and rate * self._lost_time(detour, cycle) < self._precision / 100
            ):
                on_harmless_detour.update(detour)
                yield Problem(
                    Severity.SUSPICION, message, self._measuring(detour, ("transition", name))
                )
                continue
            hopeless = (expected or RULE_OF_THREE) * max_growth < MIN_RENEWALS * len(runs)
            yield self._problem(
                i,
                Severity.SUSPICION
                if not evident
                else Severity.HOPELESS
                if hopeless
                else Severity.UNSAMPLED,
                message,
            )

    def _is_piloted(self, i: int, rare: Iterable[int]) -> bool:
        """Return whether pilots have judged a rare firing that leads to this transition."""
        return any(
            outcome is not None and isinstance(j, int) and i in self._graph.followers(j, set(rare))
            for j, outcome in self._rare_events.items()
        )

    def _lost_time(self, detour: Iterable[int], cycle: float) -> float:
        """Estimate the seconds that a detour costs, given the seconds between frequent firings."""
        seconds = cycle + sum(self._mean_delay(j) for j in detour if j in self._timed)
        # Queues can build up during an outage, which weights it by their length.
        return seconds * min(seconds / cycle, self._longest_queue)

    @cached_property
    def _longest_queue(self) -> float:
        has_source = any(
            all(arc.kind is not ArcKind.INPUT for arc in t.arcs) and changed_places(t)
            for t in self._net.transitions
        )
        return math.inf if has_source else max(self._typical_marking, default=1)

    def _timeout_probability(
        self, i: int, competitors: Iterable[int], counters: Floats
    ) -> float | None:
        """Bound the probability that a timeout expires before the work that it guards; None if that
        work is unknown.
        """
        deadline = float(self._timed[i].distribution.quantile(IMPOSSIBLE)) * self._time_scale(i)
        guarded = [
            j
            for j in competitors
            if math.isclose(counters[Counter.CLOCK_TIME, j], counters[Counter.CLOCK_TIME, i])
            and not {i, j} & self._varying_speed
        ]
        return min(
            (
                float(self._timed[j].distribution.survival(deadline / self._time_scale(j)))
                for j in guarded
            ),
            default=None,
        )

    def _extrapolate_timeout(
        self, i: int, timeouts: Iterable[int], counters: Floats, duration: float
    ) -> float | None:
        """Estimate the probability that a timeout expires by pilot runs; None if time is up."""
        family = [j for j in timeouts if self._families[j] == self._families[i]]
        starts = counters[Counter.STARTS, family].sum()
        if (label := int(self._families[i])) not in self._timeout_rates:
            mean_age = counters[Counter.CLOCK_TIME, family].sum() / starts
            shortest = max(mean_age / self._mean_delay(i), IMPOSSIBLE)
            try:
                self._timeout_rates[label] = estimate_timeout_rate(
                    self._net, family, shortest, self._pilot_length(counters), self._check_time
                )
            except SimulationStoppedError:
                return None
        return float(min(self._timeout_rates[label] * duration, RULE_OF_THREE) / starts)

    def _check_draws(
        self, counters: Floats, duration: float, runs: int, max_growth: float
    ) -> Iterator[Problem]:
        """Report distributions whose tails were not sampled, and clocks that were hardly
        renewed.
        """
        active = self._active_time(counters)
        for i, transition in self._timed.items():
            draws, clocks = counters[Counter.STARTS, i], counters[Counter.CLOCK_TIME, i] / duration
            if (
                not draws
                or not active[i]
                or i in self._memoryless
                or math.isinf(self._moments[self._kinds[i]][1])
            ):
                continue
            if clocks > 1 and draws < MIN_RENEWALS * runs * clocks:
                yield self._problem(
                    i,
                    Severity.UNSAMPLED,
                    f"the delays of {transition.name} are long compared with the run",
                )
            share = min(1.0, clocks * self._replicas[i])
            cause = f"{transition.name} has rare long delays"
            probability = self._tail_probability(i, share)
            yield from self._check_sample(i, cause, probability, draws, max_growth)
            for place, measures in self._queues(transition):
                tokens = bounds(self._net).most.get(place, math.inf)
                probability = self._tail_probability(
                    i, share, 2 ** np.ceil(np.log2(max(1, tokens) / share))
                )
                for problem in self._check_sample(
                    i, f"{cause} that fill {place}", probability, draws, max_growth
                ):
                    yield replace(problem, measures=measures)
        for i, probability in self._spikes.items():
            cause = f"the marking gives {self._timed[i].name} rare long delays or large batches"
            if draws := counters[Counter.FIRINGS, i]:
                yield from self._check_sample(i, cause, probability, draws, max_growth)

    def _check_sample(
        self, i: int, cause: str, probability: float, draws: float, max_growth: float
    ) -> Iterator[Problem]:
        """Report a rare outcome of a transition of which too few are expected among its draws."""
        expected = draws * self._replicas[i] * probability
        if probability < RARE and expected < MIN_RARE_EVENTS:
            yield self._problem(
                i,
                Severity.HOPELESS
                if expected * max_growth < MIN_RARE_EVENTS
                else Severity.UNSAMPLED,
                f"{cause} (probability {probability:.2g}), which {draws:,.0f} draws do not sample",
            )

    def _queues(self, transition: Timed) -> Iterator[tuple[str, frozenset[str]]]:
        """Yield the places in which tokens wait for a transition, with the measures of their mean."""
        for arc in transition.arcs if transition.servers != INFINITE else ():
            if (
                arc.kind is ArcKind.INPUT
                and arc.place in self._averaged
                and bounds(self._net).most.get(arc.place, math.inf) > float(transition.servers)
            ):
                yield arc.place, frozenset(self._averaged[arc.place])

    @cached_property
    def _averaged(self) -> dict[str, set[str]]:
        """The measures that contain the mean token count of each place."""
        measures = defaultdict(set)
        for name, terms in self._terms.items():
            for term in (p for p in terms if isinstance(p, TimeAverage | FiringRate)):
                for place in (linear_form(term.value) or ({}, 0))[0]:
                    measures[place].add(name)
        return dict(measures)

    @cached_property
    def _spikes(self) -> dict[int, float]:
        """The probability of rare large values in the scale or the outputs of transitions."""
        factors: dict[int, tuple[int, Node]] = {}
        for i, t in self._timed.items():
            for factor in (t.scale, *(a.multiplicity for a in t.arcs if a.kind is ArcKind.OUTPUT)):
                if not isinstance(factor, Number) and self._families[i] not in factors:
                    # Its own inputs have other values when it fires than at an arbitrary time.
                    own = {arc.place for arc in t.arcs if arc.kind is not ArcKind.OUTPUT}
                    if own.isdisjoint(places_of(factor)):
                        factors[self._families[i]] = i, factor
        if not factors:
            return {}
        indices, nodes = zip(*factors.values(), strict=True)
        spikes = zip(indices, find_spikes(self._net, nodes, PATIENCE // 16), strict=True)
        return {i: p for i, (p, share) in spikes if p < RARE and share > self._precision / 10}

    def _problem(self, i: int, severity: Severity, message: str) -> Problem:
        return Problem(
            severity, message, self._affected(("transition", self._net.transitions[i].name))
        )

    def _measuring(self, indices: Iterable[int], *others: Element) -> frozenset[str]:
        """Return the measures that directly read these transitions, their input places or the other
        elements.
        """
        elements = set(others)
        for transition in (self._net.transitions[i] for i in indices):
            elements.add(("transition", transition.name))
            elements.update(
                ("place", arc.place) for arc in transition.arcs if arc.kind is ArcKind.INPUT
            )
        return frozenset(name for name, read in self._measured.items() if read & elements)

    def _affected(self, element: Element) -> frozenset[str]:
        return frozenset(name for name, cone in self._cones.items() if element in cone)

    def _active_time(self, counters: Floats) -> Floats:
        """Return the seconds for which each transition's clocks ran at a positive speed (an upper
        bound).
        """
        active: Floats = counters[Counter.CLOCK_TIME].copy()
        varying = list(self._varying_speed)
        active[varying] = np.minimum(active[varying], counters[Counter.PROGRESS_TIME, varying])
        return active

    def _expected_firings(self, i: int, counters: Floats) -> float:
        """Estimate the expected number of firings, from the net if none was observed; 0 if
        unknown.
        """
        expected = max(counters[Counter.FIRINGS, i], counters[Counter.EXPECTED, i])
        if not expected and i in self._memoryless:
            enabled = counters[
                Counter.PROGRESS_TIME if i in self._varying_speed else Counter.CLOCK_TIME, i
            ]
            return float(min(enabled, counters[Counter.CLOCK_TIME, i]) / self._mean_delay(i))
        return float(expected)

    def _is_timeout(self, i: int, counters: Floats) -> bool:
        """Return whether a transition is normally preempted before it can fire."""
        starts = counters[Counter.STARTS, i]
        if starts * RARE < counters[Counter.FIRINGS, i] + 1:
            return False
        mean_age = counters[Counter.CLOCK_TIME, i] / starts / self._time_scale(i)
        # The margin keeps a constant delay that loses every tie on the right side of its jump.
        return bool(self._timed[i].distribution.cdf(0.999 * mean_age) < IMPOSSIBLE)

    def _tail_probability(self, i: int, time_share: float, backlog: float = 0.0) -> float:
        distribution = self._timed[i].distribution
        if not self._moments[self._kinds[i]][1]:
            return 1.0
        if (key := (self._kinds[i], backlog)) not in self._tails:
            # The probability is independent of scale, so all uses of a shared draw have one tail.
            while isinstance(distribution, Scaled):
                distribution = distribution.distribution
            if isinstance(distribution, Column):
                distribution = distribution.marginal
            self._tails[key] = self._build_tail(distribution, backlog)
        return self._tails[key].critical_probability(self._precision / 100 / time_share)

    def _mean_delay(self, i: int) -> float:
        transition = self._timed[i]
        latency = float(transition.transfer.latency) if transition.transfer else 0.0
        return self._moments[self._kinds[i]][0] * self._time_scale(i) + latency

    def _time_scale(self, i: int) -> float:
        """Return the typical seconds per unit of work, on idle links."""
        if (t := self._timed[i]).speed is t.scale is ONE and not t.transfer:
            return 1.0
        if i not in self._time_scales:
            rules, marking = semantics.rules(self._net), self._typical_marking
            try:
                speed = float(semantics.speed(rules, i, marking)) or 1.0
                scale = float(semantics.scale(rules, i, marking)) or 1.0
            except SpnError:  # the marking need not be reachable
                speed = scale = 1.0
            if transfer := self._timed[i].transfer:
                speed *= float(
                    min(transfer.cap or math.inf, *(rules.links[name] for name in transfer.links))
                )
            self._time_scales[i] = scale / speed
        return self._time_scales[i]
