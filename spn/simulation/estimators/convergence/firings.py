"""Checks of transitions and events that a long run has hardly seen."""

from __future__ import annotations

import math
from collections.abc import Iterator, Mapping, Sequence, Set
from dataclasses import dataclass

import numpy as np

from spn.core.net.model import Memory
from spn.simulation.engines.protocol import Counter, Floats
from spn.simulation.estimators.activity import Activity
from spn.simulation.estimators.convergence.facts import (
    CHECK_FIRINGS,
    MIN_FIRINGS,
    MIN_RARE_EVENTS,
    MIN_RENEWALS,
    RARE,
    RULE_OF_THREE,
    NetFacts,
    Problem,
    Severity,
)
from spn.simulation.estimators.convergence.rare_events import NEGLIGIBLE
from spn.simulation.estimators.convergence.scenarios import ScenarioSearch
from spn.simulation.estimators.convergence.timeouts import is_timeout


def _describe_firings(count: float) -> str:
    return (
        f"fired only {count:.0f} times"
        if count > 1
        else "fired only once"
        if count
        else "never fired"
    )


def _affordable_growth(counters: Floats) -> float:
    """Return the factor by which runs can grow for the price of a few pilots."""
    return max(1.0, CHECK_FIRINGS / 4 / max(1.0, float(counters[Counter.FIRINGS].sum())))


@dataclass(frozen=True, slots=True)
class Undersampling:
    """Why a transition needs more firings than the ``expected`` ones, which are 0 if unknown.

    An interruption, such as a failure, is an event that the usual behaviour does not wait for.
    """

    message: str
    expected: float
    can_fire: bool  # False if that is not known
    is_interruption: bool


class FiringChecks:
    """Each check yields the problems that it finds."""

    def __init__(self, facts: NetFacts, search: ScenarioSearch) -> None:
        self.facts, self._search = facts, search

    def find_undersampled(
        self, runs: Sequence[Activity], counters: Floats, duration: float
    ) -> dict[int, Undersampling]:
        """Return the transitions that fired too rarely for their effect to be known."""
        facts, active = self.facts, self.facts.active_time(counters)
        firings, offers, starts = counters[[Counter.FIRINGS, Counter.OFFERS, Counter.STARTS]]
        required = np.maximum(MIN_FIRINGS / facts.replicas, MIN_RENEWALS * len(runs))
        if not (indices := np.flatnonzero(firings < required).tolist()):
            return {}
        firable = facts.graph.potentially_firable(np.max([run.marking for run in runs], axis=0))
        timeouts = {i for i in indices if is_timeout(facts, i, counters)}
        significant, busiest = facts.precision / 10, firings.max()
        long_delays = {
            i
            for i in firable.intersection(indices, facts.timed) - timeouts
            if (firings[i] + RULE_OF_THREE) * facts.mean_delay(i) > significant * duration
        }
        # A timer is beside the usual behaviour if all of that would not fit into its pauses.
        idle_limit = active[(firings >= required) & (active > 0)].min(initial=duration) / 10
        undersampled = {}
        # causes before their consequences
        for i in sorted(indices, key=lambda i: (-offers[i], -active[i])):
            name, fired = facts.net.transitions[i].name, _describe_firings(firings[i])
            expected = facts.expected_firings(i, counters)
            slow = active[i] and facts.mean_delay(i) * RARE > duration / max(1.0, busiest)
            if offers[i] > significant * busiest or (offers[i] and long_delays):
                message = f"the unlikely branch {name} {fired} in {offers[i]:,.0f} choices"
                undersampled[i] = Undersampling(
                    message, expected, can_fire=True, is_interruption=True
                )
            elif i in timeouts:
                message = f"the timeout {name} {fired}, so its effect is unknown"
                undersampled[i] = Undersampling(
                    message, expected, can_fire=expected > 0, is_interruption=True
                )
            elif slow or active[i] > significant * duration:
                message = (
                    f"the slow transition {name} {fired} although it was enabled for "
                    f"{active[i]:.3g} s"
                )
                is_interruption = bool(slow and not firings[i] and expected)
                if slow and duration - active[i] < idle_limit:
                    is_interruption, expected = True, max(expected, active[i] / facts.mean_delay(i))
                if transfer := facts.timed[i].transfer:  # It also occupies its links.
                    occupied = expected * (facts.mean_delay(i) - float(transfer.latency))
                    is_interruption &= bool(occupied < significant * duration / 10)
                undersampled[i] = Undersampling(
                    message, expected, can_fire=True, is_interruption=is_interruption
                )
            elif (active[i] or offers[i]) and RARE * (starts[i] + offers[i]) > firings[i] + 1:
                message = f"{name} {fired} in {starts[i] + offers[i]:,.0f} races or choices"
                undersampled[i] = Undersampling(
                    message, expected, can_fire=expected > 0, is_interruption=True
                )
            elif i in long_delays:
                message = (
                    f"{name} {fired}, and its delay of about {facts.mean_delay(i):.3g} s is "
                    "assumed not to matter"
                )
                undersampled[i] = Undersampling(
                    message, expected, can_fire=False, is_interruption=False
                )
        return undersampled

    def check_affordable(
        self, undersampled: Mapping[int, Undersampling], counters: Floats, max_growth: float
    ) -> Iterator[Problem]:
        """Report the transitions that a somewhat longer run samples more cheaply than pilots."""
        growth = min(max_growth, _affordable_growth(counters))
        for i, x in undersampled.items():
            if x.can_fire and x.expected < MIN_RARE_EVENTS <= x.expected * growth:
                yield self.facts.problem(i, Severity.UNSAMPLED, x.message)

    def search_scenarios(
        self,
        runs: Sequence[Activity],
        counters: Floats,
        duration: float,
        undersampled: Mapping[int, Undersampling],
        *,
        may_wait: bool,
    ) -> None:
        """Examine rare events, and the interruptions that a somewhat longer run would not sample.

        `may_wait` is False for the slow part of a net, whose `counters` understate that cost.
        """
        growth = _affordable_growth(counters) if may_wait else 1.0
        interruptions = {
            i
            for i, x in undersampled.items()
            if x.is_interruption and x.expected * self.facts.replicas[i] * growth < MIN_FIRINGS
        }
        marking = tuple(map(int, runs[0].marking))
        self._search.search_long_runs(marking, counters, duration, interruptions)
        self._search.search_seldom_modes(marking, counters, duration, interruptions)

    def check_firings(
        self,
        undersampled: Mapping[int, Undersampling],
        counters: Floats,
        duration: float,
        limit: float,
    ) -> Iterator[Problem]:
        """Report the undersampled transitions whose effect no scenario has measured, and large effects.

        `limit` is the number of expected firings below which no affordable run samples one.
        """
        facts, search, active = self.facts, self._search, self.facts.active_time(counters)
        outcomes = {
            facts.classes[s.transition]: s
            for s in search.scenarios.values()
            if s.is_firing and s.key in search.direct
        }
        followers = set[int]().union(
            *(facts.graph.followers(i, undersampled.keys()) for i in search.judged_transitions())
        )
        missed = [s.transition for s in search.scenarios.values() if not (s.reached or s.rate)]
        explained = {
            *(facts.classes[i] for i in followers.difference(missed)),
            *search.consequences,
        }
        yield from (problems := list(self._check_scenarios(duration, limit)))
        yield from self._note_outages(duration, {name for p in problems for name in p.measures})
        # Pilots restart all clocks, so they miss work that is preempted again and again.
        trusted = all(t.memory is not Memory.REPEAT for t in facts.timed.values())
        for i, x in undersampled.items():
            scenario, name = outcomes.get(facts.classes[i]), facts.net.transitions[i].name
            if (
                x.is_interruption
                and scenario
                and scenario.reached
                and (trusted or not scenario.rate)
            ):
                if scenario.rate:
                    later = facts.graph.followers(i, undersampled.keys()) - {i}
                    measures = facts.measuring(later, ("transition", name))
                    yield Problem(Severity.INCONCLUSIVE, x.message, measures)
            elif (
                x.is_interruption
                or facts.classes[i] not in explained
                or active[i] > facts.precision * duration
            ):
                expected = x.expected or (scenario.rate * duration if scenario else 0.0)
                severity = (
                    Severity.UNRESOLVABLE
                    if (expected or RULE_OF_THREE) < limit
                    else Severity.UNSAMPLED
                )
                can_fire = x.can_fire or (x.is_interruption and expected)
                yield facts.problem(i, severity if can_fire else Severity.INCONCLUSIVE, x.message)

    def _check_scenarios(self, duration: float, limit: float) -> Iterator[Problem]:
        """Report events that the runs hardly ever reach, but from which they recover slowly."""
        facts = self.facts
        # Few problems are shown, and a rare firing says more than the long delays that lead to it.
        for scenario in sorted(self._search.scenarios.values(), key=lambda s: s.key[0] == "draws"):
            observed = self._search.count_observed(scenario)
            expected, seconds = max(observed, scenario.rate * duration), scenario.seconds
            error = min(expected, math.sqrt(expected) + RULE_OF_THREE)  # of the number of events
            sampled = expected
            if scenario.is_firing and scenario.reached:
                # Long delays that start together fire much less often at first than in the long run.
                sampled, error = observed, max(error, expected - observed)
                # A pilot that restarts the clocks can reach a firing which the run then refutes.
                i = scenario.transition
                is_quick = i not in facts.timed or facts.mean_delay(i) < RARE**2 * duration
                if is_quick and not observed and RARE * expected > MIN_RARE_EVENTS:
                    continue
            if (
                expected
                # If only a few events are permanent, it takes many to show one.
                and sampled < max(MIN_FIRINGS, MIN_RARE_EVENTS * scenario.recoveries)
                and error * seconds > facts.precision / 10 * duration
            ):
                effect = (
                    f"lasts about {seconds:.2g} s" if seconds < math.inf else "may be permanent"
                )
                frequency = f"only about once in {duration / expected:.2g} s"
                frequency = "very rarely" if scenario.rate == NEGLIGIBLE else frequency
                yield Problem(
                    Severity.UNRESOLVABLE if expected < limit else Severity.UNSAMPLED,
                    f"{scenario.description} {frequency}, but the effect {effect}; "
                    "set a horizon, or use an exact method",
                    scenario.measures,
                )

    def _note_outages(self, duration: float, reported: Set[str]) -> Iterator[Problem]:
        """Note the outages that would outlast the runs, and whose rate only a pilot has estimated."""
        for s in self._search.list_outages(duration):
            if measures := s.measures - reported:
                rate = f"roughly once in {1 / s.rate:.0e} s" if s.rate > NEGLIGIBLE else "unknown"
                message = (
                    f"the values assume that {s.description} too rarely to matter, although the "
                    f"effect lasts about {s.seconds:.2g} s; its rate is {rate}, but pilot runs can "
                    "be far off, so check this with an exact method"
                )
                yield Problem(Severity.NOTE, message, measures)
                reported = reported | measures
