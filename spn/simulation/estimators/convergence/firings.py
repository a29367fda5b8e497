"""Checks of transitions, timeouts and conditions that a run has hardly seen."""

from __future__ import annotations

import math
from collections import defaultdict
from collections.abc import Iterable, Iterator, Sequence
from contextlib import suppress
from functools import cached_property
from itertools import chain

import numpy as np

from spn.core.compiled.dependency import changed_places
from spn.core.errors import SpnError
from spn.core.expr.evaluate import evaluate
from spn.core.expr.nodes import (
    Node,
    Number,
    Unary,
    UnaryOp,
)
from spn.core.expr.text import to_text
from spn.core.measure import FiringRate
from spn.core.net.model import (
    ArcKind,
)
from spn.simulation.control import SimulationStoppedError
from spn.simulation.engines.protocol import Counter, Floats
from spn.simulation.estimators.activity import Activity
from spn.simulation.estimators.convergence.detours import DetourFinder
from spn.simulation.estimators.convergence.facts import (
    IMPOSSIBLE,
    MAX_PILOTED,
    MIN_FIRINGS,
    MIN_RARE_EVENTS,
    MIN_RENEWALS,
    RARE,
    RULE_OF_THREE,
    NetFacts,
    Problem,
    Severity,
)
from spn.simulation.estimators.convergence.rare_events import (
    RareEvent,
    RareEventPilot,
    estimate_timeout_rate,
    find_conditions,
)
from spn.simulation.estimators.recurrent_classes import marking_graph
from spn.simulation.estimators.value_ranges import ValueRanges


def _describe_firings(count: float) -> str:
    return (
        f"fired only {count:.0f} times"
        if count > 1
        else "fired only once"
        if count
        else "never fired"
    )


class FiringChecks:
    """Each check yields the problems that it finds, and keeps what later checks can reuse."""

    def __init__(self, facts: NetFacts) -> None:
        self.facts = facts
        self._rare_events: dict[int | Node, RareEvent | None] = {}
        self._timeout_rates: dict[int, float] = {}
        self._conflicts = DetourFinder(facts.net, set())
        self._resetting: defaultdict[str, set[int]] = defaultdict(set)
        for j, transition in facts.timed.items():
            for name in transition.resets:
                self._resetting[name].add(j)

    def check_firings(
        self, runs: Sequence[Activity], counters: Floats, duration: float, max_growth: float
    ) -> Iterator[Problem]:
        """Report transitions that fired too rarely for their effect to be known."""
        firings, offers, active = (
            counters[Counter.FIRINGS],
            counters[Counter.OFFERS],
            self.facts.active_time(counters),
        )
        required = np.maximum(MIN_FIRINGS / self.facts.replicas, MIN_RENEWALS * len(runs))
        scarce = np.flatnonzero(firings < required).tolist()
        if not scarce:
            return
        firable = self.facts.graph.potentially_firable(
            np.max([run.marking for run in runs], axis=0)
        )
        timeouts = {i for i in scarce if self.is_timeout(i, counters)}
        significant, busiest = self.facts.precision / 10, firings.max()
        long_delays = {
            i
            for i in firable.intersection(scarce, self.facts.timed) - timeouts
            if (firings[i] + RULE_OF_THREE) * self.facts.mean_delay(i) > significant * duration
        }
        detours, cycle = DetourFinder(self.facts.net, set(scarce)), duration / max(1.0, busiest)
        # A timer is beside the usual behaviour if all of that would not fit into its pauses.
        usual = active[(firings >= required) & (active > 0)]
        idle_limit = usual.min(initial=duration) / 10
        on_harmless_detour: set[int] = set()
        judged = {
            j for i in self.judged_transitions() for j in self.facts.graph.followers(i, set(scarce))
        }
        # causes before their consequences
        for i in sorted(scarce, key=lambda i: (-offers[i], -active[i])):
            if i in on_harmless_detour:
                continue
            name = self.facts.net.transitions[i].name
            fired = _describe_firings(firings[i])
            expected, evident = self.facts.expected_firings(i, counters), True
            slow = active[i] and self.facts.mean_delay(i) * RARE > cycle
            if offers[i] > significant * busiest or (offers[i] and long_delays):
                message = f"the unlikely branch {name} {fired} in {offers[i]:,.0f} choices"
            elif i in timeouts:
                probability = self.timeout_probability(i, counters)
                # A bound that the run contradicts is useless, as for a tie that is always lost.
                if not firings[i] and (
                    probability is None
                    or probability * counters[Counter.STARTS, i] > MIN_RARE_EVENTS
                ):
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
            elif i in long_delays and i not in judged:
                message, evident = (
                    f"{name} {fired}, and its delay of about {self.facts.mean_delay(i):.3g} s is "
                    "assumed not to matter",
                    False,
                )
            else:
                continue
            # Only a transition that runs beside the usual behaviour can be ignored, not one that
            # holds it up.
            beside = offers[i] or i in timeouts or (slow and not firings[i] and expected)
            if slow and duration - active[i] < idle_limit:
                beside, expected = True, max(expected, active[i] / self.facts.mean_delay(i))
            rate = (expected or RULE_OF_THREE) / duration
            if (
                beside
                and (detour := detours.find(i)) is not None
                and rate * self._lost_time(i, detour, cycle) < self.facts.precision / 100
            ):
                on_harmless_detour.update(detour)
                yield Problem(
                    Severity.SUSPICION, message, self.facts.measuring(detour, ("transition", name))
                )
                continue
            hopeless = (expected or RULE_OF_THREE) * max_growth < MIN_RENEWALS * len(runs)
            yield self.facts.problem(
                i,
                Severity.SUSPICION
                if not evident
                else Severity.HOPELESS
                if hopeless
                else Severity.UNSAMPLED,
                message,
            )

    def is_timeout(self, i: int, counters: Floats) -> bool:
        """Return whether a transition is normally preempted before it can fire."""
        starts = counters[Counter.STARTS, i]
        if starts * RARE < counters[Counter.FIRINGS, i] + 1:
            return False
        mean_age = counters[Counter.CLOCK_TIME, i] / starts / self.facts.time_scale(i)
        # The margin keeps a constant delay that loses every tie on the right side of its jump.
        return bool(self.facts.timed[i].distribution.cdf(0.999 * mean_age) < IMPOSSIBLE)

    def judged_transitions(self) -> set[int]:
        """Return the rare transitions whose effect a pilot has judged."""
        return {i for i, outcome in self._rare_events.items() if outcome and isinstance(i, int)}

    def _lost_time(self, i: int, detour: Iterable[int], cycle: float) -> float:
        """Estimate the seconds that a firing and its detour cost, given the seconds between frequent
        firings.
        """
        seconds = cycle + sum(self.facts.mean_delay(j) for j in detour if j in self.facts.timed)
        if i in self.facts.timed and (transfer := self.facts.timed[i].transfer):
            seconds += self.facts.mean_delay(i) - float(transfer.latency)  # It occupies its links.
        # Queues can build up during an outage, which weights it by their length.
        return seconds * min(seconds / cycle, self._longest_queue)

    @cached_property
    def _longest_queue(self) -> float:
        has_source = any(
            all(arc.kind is not ArcKind.INPUT for arc in t.arcs) and changed_places(t)
            for t in self.facts.net.transitions
        )
        return math.inf if has_source else max(self.facts.typical_marking, default=1)

    def timeout_probability(self, i: int, counters: Floats) -> float | None:
        """Bound the probability that a timeout expires before the work that it guards; None unless
        a single draw of that work decides the race.
        """
        deadline = float(
            self.facts.timed[i].distribution.quantile(IMPOSSIBLE)
        ) * self.facts.time_scale(i)
        guarded = [
            j
            for j in self._conflicts.competitors(i) | self._resetting[self.facts.timed[i].name]
            if j in self.facts.timed
            and math.isclose(counters[Counter.CLOCK_TIME, j], counters[Counter.CLOCK_TIME, i])
            and counters[Counter.STARTS, j] <= counters[Counter.STARTS, i]  # no retries or resets
            and not {i, j} & self.facts.varying_speed
            and all(isinstance(self.facts.timed[k].scale, Number) for k in (i, j))
        ]
        deadline *= 1 - 1e-14  # The timeout may win a tie.
        return min(
            (
                float(
                    self.facts.timed[j].distribution.survival(deadline / self.facts.time_scale(j))
                )
                for j in guarded
            ),
            default=None,
        )

    def _extrapolate_timeout(
        self, i: int, timeouts: Iterable[int], counters: Floats, duration: float
    ) -> float | None:
        """Estimate the probability that a timeout expires by pilot runs; None if time is up."""
        family = [j for j in timeouts if self.facts.families[j] == self.facts.families[i]]
        starts = counters[Counter.STARTS, family].sum()
        if (label := int(self.facts.families[i])) not in self._timeout_rates:
            mean_age = counters[Counter.CLOCK_TIME, family].sum() / starts
            shortest = max(mean_age / self.facts.mean_delay(i), IMPOSSIBLE)
            try:
                self._timeout_rates[label] = estimate_timeout_rate(
                    self.facts.net,
                    family,
                    shortest,
                    self.facts.pilot_length(counters),
                    self.facts.check_time,
                )
            except SimulationStoppedError:
                return None
        return float(min(self._timeout_rates[label] * duration, RULE_OF_THREE) / starts)

    def check_rare_events(
        self, runs: Sequence[Activity], counters: Floats, duration: float, max_growth: float
    ) -> Iterator[Problem]:
        """Report firings and conditions that the net hardly ever reaches, but that last long."""
        firings = counters[Counter.FIRINGS]
        pooled = np.bincount(self.facts.families, firings)[self.facts.families]
        rare = np.flatnonzero(pooled < min(MIN_FIRINGS, RARE * firings.max())).tolist()
        events = chain(
            self._find_rarely_enabled(runs, rare, counters),
            self._find_rare_conditions(runs, counters),
        )
        for i, event in events:
            if event not in self._rare_events and len(self._rare_events) < MAX_PILOTED:
                pilot = RareEventPilot(
                    self.facts.net, event, self.facts.pilot_length(counters), self.facts.check_time
                )
                self._rare_events[event] = pilot.estimate(rare, self.facts.graph.saturation)
            if (outcome := self._rare_events.get(event)) is None:
                continue
            expected, seconds = (
                outcome.rate * firings.sum() * self.facts.replicas[i],
                outcome.recovery,
            )
            if outcome.waiting is not None and all(
                self.facts.mean_delay(j) < seconds for j in outcome.waiting
            ):
                seconds = math.inf
            name = self.facts.net.transitions[i].name
            if isinstance(event, int):
                subject, expected = f"{name} {_describe_firings(firings[i])}", pooled[i] or expected
                # A pilot may miss the branch that leads on to a long delay.
                followers = self.facts.graph.followers(i, set(rare)).intersection(self.facts.timed)
                seconds = max([seconds, *map(self.facts.mean_delay, followers)])
            else:
                subject = f"the condition {to_text(event)} in {name} is hardly ever met"
            error = min(expected, math.sqrt(expected) + RULE_OF_THREE)  # of the number of events
            if expected < MIN_FIRINGS and error * seconds > self.facts.precision / 10 * duration:
                effect = (
                    f"lasts about {seconds:.2g} s" if seconds < math.inf else "may be permanent"
                )
                hopeless = expected * max_growth < MIN_RENEWALS * len(runs)
                yield self.facts.problem(
                    i,
                    Severity.HOPELESS if hopeless else Severity.UNSAMPLED,
                    f"{subject}, but its effect {effect}; set a horizon, or use an exact method",
                )

    def _find_rare_conditions(
        self, runs: Sequence[Activity], counters: Floats
    ) -> Iterator[tuple[int, Node]]:
        """Yield transitions with the conditions in their delays that no recorded marking meets."""
        varying = {
            self.facts.families[i]: i
            for i, t in reversed(self.facts.timed.items())
            if not (isinstance(t.speed, Number) and isinstance(t.scale, Number))
        }
        if not varying:
            return
        low, high = np.max([run.extremes[1] for run in runs], axis=0) * [[-1], [1]]
        names = [place.name for place in self.facts.net.places]
        markings = [
            dict(zip(names, map(int, m), strict=True))
            for m in (high, low, *(run.marking for run in runs))
        ]
        for i in sorted(varying.values()):
            t = self.facts.timed[i]
            if counters[Counter.CLOCK_TIME, i] and self.facts.affected(("transition", t.name)):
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
        reachable = self.facts.graph.potentially_firable(
            np.max([run.marking for run in runs], axis=0), without=frozenset(rare)
        )
        proofs = ValueRanges(marking_graph(self.facts.net), closed=False)
        candidates = {
            self.facts.families[i]: i
            for i in sorted(reachable.intersection(rare), reverse=True)
            # The other checks judge a transition that has had many opportunities to fire.
            if counters[[Counter.STARTS, Counter.OFFERS], i].sum() < MIN_FIRINGS
            and counters[Counter.CLOCK_TIME, i] < RARE * runs[0].duration
        }
        return [
            (i, i)
            for i in sorted(candidates.values())
            if self.facts.affected(("transition", name := self.facts.net.transitions[i].name))
            and proofs.range(FiringRate(name)) != (0, 0)
        ]
