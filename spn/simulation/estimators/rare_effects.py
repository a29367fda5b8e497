"""Allowance in the intervals for rare events that a sample has hardly seen."""

from __future__ import annotations

import math
from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from typing import NamedTuple

from spn.core.formatting import join_names
from spn.core.measure import Quantile
from spn.simulation.estimators.assessment import NEAR_ZERO, Assessment
from spn.simulation.estimators.convergence.facts import (
    MIN_RARE_EVENTS,
    RULE_OF_THREE,
    NetFacts,
    Problem,
    Severity,
)
from spn.simulation.estimators.convergence.observations import count_observations
from spn.simulation.estimators.convergence.scenarios import Scenario, find_divergent_places
from spn.simulation.estimators.intervals import ROUNDING
from spn.structural.bounds import bounds

SCENARIOS_PER_EVENT = 3  # A firing, its enabling and a condition can all describe one event.


class Effects(NamedTuple):
    """A scenario, its expected events in the sample, and the changes of the measures.

    These are due to all its events or, if it should be frequent, due to one. The intervals must
    reflect that, in case a pilot has overestimated the rate.
    """

    scenario: Scenario
    expected: float
    changes: dict[str, float]


class MinorEffect(NamedTuple):
    """The effect of a rare event that is below the precision, and the part that a sample may lack."""

    unseen: float
    total: float
    description: str


@dataclass(frozen=True, slots=True)
class RareEffectCheck:
    """Widens the intervals of an assessment. Rates of scenarios are per ``unit``."""

    assessment: Assessment
    facts: NetFacts
    unit: str

    def check(self, scenarios: Sequence[Effects]) -> list[Problem]:
        """Allow for the effects of the scenarios, and report those that matter."""
        return [*self._diagnose_divergence(scenarios), *self._diagnose_scenarios(scenarios)]

    def _moves_quantile(self, scenario: Scenario, name: str) -> bool:
        """Return whether a scenario holds a noticeable part of the tail of a long-run quantile."""
        facts = self.facts
        for term in facts.terms[name]:
            level = term.level if isinstance(term, Quantile) else getattr(term, "quantile", None)
            share = scenario.rate * scenario.extent.get(count_observations(term), 0.0)
            if level is not None and share > facts.precision * min(level, 1 - level):
                return True
        return False

    def _is_significant(self, name: str, bias: float) -> bool:
        """Return whether a bias matters beside the precision and the interval of a measure."""
        interval = self.assessment.intervals[name]
        # The width of a measure that never varied need not meet the precision.
        width = 0.0 if name in self.assessment.unseen and interval.value else interval.half_width
        return bias > max(self.facts.precision / 10 * abs(interval.value), width / 4)

    def _is_tolerated(self, name: str, bias: float) -> bool:
        """Return whether a bias is far below the absolute tolerance, so it only widens the interval."""
        return self.assessment.has_absolute_tolerance(name) and bias <= NEAR_ZERO / 10

    def _diagnose_scenarios(self, scenarios: Sequence[Effects]) -> Iterator[Problem]:
        """Report rare events whose rate times their effect is not small beside the precision, and
        widen the intervals by it.
        """
        minor: dict[str, list[MinorEffect]] = {name: [] for name in self.facts.terms}
        for scenario, expected, on_means in scenarios:
            frequent = expected >= MIN_RARE_EVENTS
            moved = [x for x in on_means if not frequent and self._moves_quantile(scenario, x)]
            effects = on_means | dict.fromkeys(moved, math.inf)
            names = [name for name, effect in effects.items() if self._is_significant(name, effect)]
            for name in () if frequent else effects.keys() - names:
                # The sample's own variance covers the events that it is likely to contain.
                unseen = effects[name] * math.exp(-expected / RULE_OF_THREE)
                minor[name].append(MinorEffect(unseen, effects[name], scenario.description))
            for name in names:
                self.assessment.allow_for_bias(name, effects[name])
            if names := [name for name in names if not self._is_tolerated(name, effects[name])]:
                spacing = f"only about once in {1 / scenario.rate:.2g} {self.unit}"
                yield Problem(
                    Severity.UNSAMPLED,
                    f"{scenario.description} {'rarely' if frequent else spacing}, but "
                    f"then has a large effect on {join_names(names)}; simulate longer, or use an "
                    "exact method",
                    frozenset(names),
                )
        for name in filter(minor.get, minor):
            yield from self._diagnose_minor_effects(name, minor[name])

    def _diagnose_minor_effects(
        self, name: str, effects: Sequence[MinorEffect]
    ) -> Iterator[Problem]:
        """Allow for rare events that are each below the precision.

        An interval can be much narrower than the precision requires, as for an availability near 1.
        """
        unseen = sum(x.unseen for x in effects)
        total = sum(x.total for x in effects)
        share = total / SCENARIOS_PER_EVENT
        interval = self.assessment.intervals[name]
        is_significant = self._is_significant(name, share)
        if is_significant or unseen > max(interval.half_width / 4, ROUNDING * abs(interval.value)):
            self.assessment.allow_for_bias(name, total if is_significant else unseen)
        if is_significant and not self._is_tolerated(name, share):
            message = (
                f"many rare events together have a large effect on {name}; simulate longer, "
                "or use an exact method"
            )
            yield Problem(Severity.UNSAMPLED, message, frozenset([name]))
        elif unseen > interval.half_width > 0:
            message = (
                f"{max(effects).description} too rarely to be sampled, which widens the intervals; "
                "set a smaller precision, or use an exact method"
            )
            yield Problem(Severity.NOTE, message, frozenset([name]))

    def _diagnose_divergence(self, scenarios: Sequence[Effects]) -> Iterator[Problem]:
        """Report means to which ever rarer token counts contribute no less than common ones."""
        rare = [(s, x) for s, expected, x in scenarios if expected < MIN_RARE_EVENTS]
        for name in self.facts.terms:
            for place in find_divergent_places([(s, x[name]) for s, x in rare if name in x]):
                if place not in bounds(self.facts.net).most:
                    message = (
                        f"{name} may have no finite mean: the effect of the tokens in {place} grows "
                        "about as fast as their probability falls; bound the place or its effect"
                    )
                    yield Problem(Severity.UNRESOLVABLE, message, frozenset([name]))
