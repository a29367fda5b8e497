"""Checks of firings that few replications contain, but that may change a measure by very much."""

from __future__ import annotations

import math
from collections.abc import Callable, Iterator, Mapping
from contextlib import suppress
from dataclasses import replace
from itertools import islice

import numpy as np

from spn.core.distributions.exponential import Exponential
from spn.core.errors import SpnError
from spn.core.expr.evaluate import evaluate, fold
from spn.core.expr.nodes import Node, Unary, UnaryOp
from spn.core.expr.text import to_text
from spn.core.net.enabling import enabling_condition
from spn.core.net.model import Net, Timed, initial_marking, with_marking
from spn.simulation.control import Control, SimulationStoppedError
from spn.simulation.engines.protocol import Counter, Floats
from spn.simulation.estimators.convergence.facts import (
    IMPOSSIBLE,
    MAX_PILOTED,
    MIN_RARE_EVENTS,
    PATIENCE,
    RARE,
    NetFacts,
    Problem,
    Severity,
)
from spn.simulation.estimators.convergence.firings import FiringChecks
from spn.simulation.estimators.convergence.rare_events import RareEventPilot, find_conditions
from spn.simulation.estimators.intervals import Interval

PILOT_REPLICATIONS = 32
PILOT_FIRINGS = PATIENCE // 64  # splitting takes a small multiple of them for each condition
LONG = 30  # multiple of the usual delay from which an unseen one is examined
UNFINISHED = 1e6  # relative effect assumed for a firing that keeps a pilot from finishing

# The estimates of a pilot, and its mean firings per replication by transition.
Pilot = tuple[Mapping[str, Interval], Floats]
PilotRunner = Callable[[Net, int, Control], Pilot | None]


class ImprobableChecks:
    """Estimates the effect of events that the replications contain too seldom.

    In all methods, ``counters`` are the means per replication.
    """

    def __init__(self, facts: NetFacts, firings: FiringChecks) -> None:
        self.facts, self._firings = facts, firings
        self._effects: dict[int, dict[str, float]] = {}  # by transition and measure
        self._rates: dict[int, float] = {}
        self._guessed: set[int] = set()  # timeouts whose rate rests on an assumed tail
        # The description, probability and effects of each condition that leads to a long delay.
        self._conditions: list[tuple[str, float, dict[str, float]]] | None = None
        self._unsampled_conditions: list[tuple[str, float, dict[str, float]]] = []

    def find(self, counters: Floats, count: int) -> dict[int, float]:
        """Return one of each family of transitions that `count` replications hardly fire, with the
        expected firings of the family per replication.
        """
        facts, improbable = self.facts, dict[int, tuple[int, float]]()
        active = facts.active_time(counters)
        for i in np.flatnonzero(active + counters[Counter.EXPECTED]).tolist():
            expected = facts.expected_firings(i, counters)
            if not expected and (starts := counters[Counter.STARTS, i]):
                age = 0.999 * active[i] / starts / facts.time_scale(i)  # just below a lost tie
                expected = float(starts * facts.timed[i].distribution.cdf(age))
            if expected * count < 1 and self._firings.is_timeout(i, count * counters):
                expected = max(expected, self._bound_expiries(i, counters, count))
            rate = expected * facts.replicas[i]
            if 0 < rate < min(RARE, MIN_RARE_EVENTS / count) and facts.affected(
                ("transition", facts.net.transitions[i].name)
            ):
                improbable.setdefault(facts.families[i], (i, float(rate)))
        self._rates = dict(islice(improbable.values(), MAX_PILOTED))
        return self._rates

    def _bound_expiries(self, i: int, counters: Floats, count: int) -> float:
        """Return the expected firings per replication of a timeout that has not fired."""
        starts = float(counters[Counter.STARTS, i])
        if (probability := self._firings.timeout_probability(i, counters)) is not None:
            # A bound that the replications contradict is that of a tie which is always lost.
            return probability * starts if probability * starts * count < MIN_RARE_EVENTS else 0.0
        # Assume an exponential tail for the age of the clock, as far as the sample allows.
        self._guessed.add(i)
        mean_age = counters[Counter.CLOCK_TIME, i] / starts
        probability = math.exp(-self.facts.mean_delay(i) / mean_age) if mean_age else 0.0
        limit = 1 / (count * self.facts.replicas[i])
        return float(min(probability * starts, limit)) if probability > IMPOSSIBLE else 0.0

    def moments(self, name: str, value: float) -> tuple[float, float]:
        """Bound the mean and the variance that improbable events add to one replication.

        Without a pilot, a firing is assumed to change a measure by its whole `value`.
        """
        # Frequent firings overlap in a pilot, which hides part of their effect.
        effects = [
            (rate, 2 * self._effects[i][name] if i in self._effects else abs(value))
            for i, rate in self._rates.items()
        ]
        effects += [(probability, x[name]) for _, probability, x in self._unsampled_conditions]
        return sum(rate * x for rate, x in effects), sum(rate * x * x for rate, x in effects)

    def check(
        self,
        counters: Floats,
        count: int,
        horizon: float,
        intervals: Mapping[str, Interval],
        run_pilot: PilotRunner,
    ) -> Iterator[Problem]:
        """Report the transitions of :meth:`find`, and the conditions that `count` replications of
        `horizon` seconds hardly meet, whose rate times their effect is significant.
        """
        if self._conditions is None:
            try:
                self._conditions = list(
                    self._reach_conditions(counters, horizon, intervals, run_pilot)
                )
            except SimulationStoppedError:
                message = "the check for rare long delays did not finish; allow more seconds"
                yield Problem(Severity.UNCHECKED, message, frozenset(intervals))
        events = [event for event in self._conditions or () if event[1] * count < MIN_RARE_EVENTS]
        self._unsampled_conditions = events.copy()
        for i, rate in self._rates.items():
            if i not in self._effects:
                self._effects[i] = self._measure_effects(
                    self._boost(i, counters), i, counters, intervals, run_pilot
                )
            verb = "may fire" if i in self._guessed else "fires"
            events.append((f"{self.facts.net.transitions[i].name} {verb}", rate, self._effects[i]))
        for event, rate, effects in events:
            names = [
                name
                for name, interval in intervals.items()
                if rate * effects[name]
                > max(self.facts.precision / 10 * abs(interval.value), interval.half_width / 4)
            ]
            if names:
                yield Problem(
                    Severity.UNSAMPLED,
                    f"{event} only about once in {1 / rate:.3g} replications, but then has a large "
                    f"effect on {', '.join(names)}; run more than {MIN_RARE_EVENTS / rate:,.0f}",
                    frozenset(names),
                )

    def _reach_conditions(
        self,
        counters: Floats,
        horizon: float,
        intervals: Mapping[str, Interval],
        run_pilot: PilotRunner,
    ) -> Iterator[tuple[str, float, dict[str, float]]]:
        """Yield rare conditions, such as several failures in a row, with probability and effects."""
        net = self.facts.net
        conditions = dict(self._find_conditions(counters))
        for condition, event in islice(conditions.items(), MAX_PILOTED):
            pilot = RareEventPilot(net, condition, PILOT_FIRINGS, self.facts.check_time, horizon)
            if (reached := pilot.reach()) is not None and reached[0] < RARE:
                displaced = with_marking(net, reached[1])
                effects = self._measure_effects(displaced, None, counters, intervals, run_pilot)
                yield event, reached[0], effects

    def _find_conditions(self, counters: Floats) -> Iterator[tuple[Node | int, str]]:
        """Yield the firings after which, and the conditions under which, a delay may be far
        longer than those of the runs.
        """
        facts = self.facts
        active, firings = facts.active_time(counters), counters[Counter.FIRINGS]
        usual = active[firings > 0].sum() / max(1.0, firings.sum())
        marking = initial_marking(facts.net)
        tokens = {place.name: k for place, k in zip(facts.net.places, marking, strict=True)}
        firable = facts.graph.potentially_firable(marking)
        # The tokens that enable a long delay may appear at once, after others have accumulated.
        unused = set(np.flatnonzero(firings + active + counters[Counter.OFFERS] == 0).tolist())
        first = unused & facts.graph.potentially_firable(marking, without=frozenset(unused))
        for i in {facts.families[i]: i for i in sorted(first - facts.timed.keys())}.values():
            name, later = facts.net.transitions[i].name, facts.graph.followers(i, unused)
            if facts.affected(("transition", name)) and any(
                facts.mean_delay(j) > LONG * usual for j in later if j in facts.timed
            ):
                yield i, f"{name} fires"
        for i in {facts.families[i]: i for i in facts.timed if i in firable}.values():
            t = facts.timed[i]
            if not facts.affected(("transition", t.name)):
                continue
            if not counters[Counter.CLOCK_TIME, i] and facts.mean_delay(i) > LONG * usual:
                yield fold(enabling_condition(t, facts.net)), f"{t.name} is enabled"
            for condition in find_conditions(t.speed * t.scale, tokens):
                with suppress(SpnError, ArithmeticError):
                    holds = evaluate(condition, tokens)
                    rare = Unary(UnaryOp.NOT, condition) if holds else condition
                    yield rare, f"the condition {to_text(rare)} in {t.name} holds"

    def _measure_effects(
        self,
        net: Net,
        i: int | None,
        counters: Floats,
        intervals: Mapping[str, Interval],
        run_pilot: PilotRunner,
    ) -> dict[str, float]:
        """Estimate by how much each measure differs in another net, per firing of `i` if given."""
        limit = PATIENCE + 4 * PILOT_REPLICATIONS * counters[Counter.FIRINGS].sum()
        control = Control(1, self.facts.remaining_seconds(), limit)
        if (pilot := run_pilot(net, PILOT_REPLICATIONS, control)) is None:
            return {name: UNFINISHED * abs(x.value) for name, x in intervals.items()}
        changed, firings = pilot
        events = 1.0 if i is None else max(firings[i], 1 / PILOT_REPLICATIONS)
        return {name: abs(x.value - intervals[name].value) / events for name, x in changed.items()}

    def _boost(self, i: int, counters: Floats) -> Net:
        """Return a copy of the net in which a transition fires in about every other replication."""
        transitions = list(self.facts.net.transitions)
        if isinstance(t := transitions[i], Timed):
            rate = self.facts.time_scale(i) / (2 * self.facts.active_time(counters)[i])
            transitions[i] = replace(t, distribution=Exponential(rate=float(rate)))
        else:
            weight = fold(t.weight / float(2 * counters[Counter.EXPECTED, i]))
            transitions[i] = replace(t, weight=weight)
        return replace(self.facts.net, transitions=tuple(transitions))
