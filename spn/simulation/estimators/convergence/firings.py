"""Checks of transitions and events that a long run has hardly seen."""

from __future__ import annotations

import math
from collections.abc import Iterable, Iterator, Sequence
from contextlib import suppress
from functools import cached_property

import numpy as np

from spn.core.compiled.dependency import changed_places
from spn.core.net.model import (
    ArcKind,
)
from spn.simulation.control import SimulationStoppedError
from spn.simulation.engines.protocol import Counter, Floats
from spn.simulation.estimators.activity import Activity
from spn.simulation.estimators.convergence.detours import DetourFinder
from spn.simulation.estimators.convergence.facts import (
    IMPOSSIBLE,
    MIN_FIRINGS,
    MIN_RENEWALS,
    RARE,
    RULE_OF_THREE,
    NetFacts,
    Problem,
    Severity,
)
from spn.simulation.estimators.convergence.scenarios import ScenarioSearch
from spn.simulation.estimators.convergence.timeouts import Timeouts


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

    def __init__(self, facts: NetFacts, timeouts: Timeouts, search: ScenarioSearch) -> None:
        self.facts, self._timeouts, self._search = facts, timeouts, search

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
        timeouts = {i for i in scarce if self._timeouts.is_timeout(i, counters)}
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
            j
            for i in self._search.judged_transitions()
            for j in self.facts.graph.followers(i, set(scarce))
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
                probability = None
                with suppress(SimulationStoppedError):
                    if not firings[i]:
                        probability = self._timeouts.probability(
                            i, self.facts.net, counters, duration
                        )
                if probability is not None and probability < IMPOSSIBLE:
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

    def check_scenarios(
        self, runs: Sequence[Activity], counters: Floats, duration: float, max_growth: float
    ) -> Iterator[Problem]:
        """Report events that the runs hardly ever reach, but from which they recover slowly."""
        facts = self.facts
        self._search.search_long_runs(tuple(map(int, runs[0].marking)), counters, duration)
        pooled = np.bincount(facts.families, counters[Counter.FIRINGS])[facts.families]
        for scenario in self._search.scenarios.values():
            observed = 0 if scenario.transition is None else pooled[scenario.transition]
            expected, seconds = max(observed, scenario.rate * duration), scenario.seconds
            error = min(expected, math.sqrt(expected) + RULE_OF_THREE)  # of the number of events
            if 0 < expected < MIN_FIRINGS and error * seconds > facts.precision / 10 * duration:
                effect = (
                    f"lasts about {seconds:.2g} s" if seconds < math.inf else "may be permanent"
                )
                hopeless = expected * max_growth < MIN_RENEWALS * len(runs)
                yield Problem(
                    Severity.HOPELESS if hopeless else Severity.UNSAMPLED,
                    f"{scenario.description} only about once in {duration / expected:.2g} s, but "
                    f"the effect {effect}; set a horizon, or use an exact method",
                    scenario.measures,
                )
