"""Checks of firings that few replications contain, but that may change a measure by very much."""

from __future__ import annotations

from collections.abc import Callable, Iterator, Mapping
from dataclasses import replace
from itertools import islice

import numpy as np

from spn.core.distributions.exponential import Exponential
from spn.core.expr.evaluate import fold
from spn.core.net.model import Net, Timed
from spn.simulation.control import Control
from spn.simulation.engines.protocol import Counter, Floats
from spn.simulation.estimators.convergence.facts import (
    MAX_PILOTED,
    MIN_RARE_EVENTS,
    PATIENCE,
    RARE,
    NetFacts,
    Problem,
    Severity,
)
from spn.simulation.estimators.intervals import Interval

PILOT_REPLICATIONS = 32
UNFINISHED = 1e6  # relative effect assumed for a firing that keeps a pilot from finishing

# The estimates of a pilot, and its mean firings per replication by transition.
Pilot = tuple[Mapping[str, Interval], Floats]
PilotRunner = Callable[[Net, int, Control], Pilot | None]


class ImprobableChecks:
    """In all methods, ``counters`` are the means per replication."""

    def __init__(self, facts: NetFacts) -> None:
        self.facts = facts
        self._effects: dict[int, dict[str, float]] = {}  # by transition and measure
        self._rates: dict[int, float] = {}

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
            rate = expected * facts.replicas[i]
            if 0 < rate < min(RARE, MIN_RARE_EVENTS / count) and facts.affected(
                ("transition", facts.net.transitions[i].name)
            ):
                improbable.setdefault(facts.families[i], (i, float(rate)))
        self._rates = dict(islice(improbable.values(), MAX_PILOTED))
        return self._rates

    def moments(self, name: str, value: float) -> tuple[float, float]:
        """Bound the mean and the variance that the improbable firings add to one replication.

        Without a pilot, a firing is assumed to change a measure by its whole `value`.
        """
        # Frequent firings overlap in a pilot, which hides part of their effect.
        effects = [
            (rate, 2 * self._effects[i][name] if i in self._effects else abs(value))
            for i, rate in self._rates.items()
        ]
        return sum(rate * x for rate, x in effects), sum(rate * x * x for rate, x in effects)

    def check(
        self,
        counters: Floats,
        intervals: Mapping[str, Interval],
        run_pilot: PilotRunner,
    ) -> Iterator[Problem]:
        """Report the transitions of :meth:`find` whose rate times their effect is significant."""
        for i, rate in self._rates.items():
            if i not in self._effects:
                self._effects[i] = self._measure_effects(i, counters, intervals, run_pilot)
            names = [
                name
                for name, interval in intervals.items()
                if rate * self._effects[i][name]
                > max(self.facts.precision / 10 * abs(interval.value), interval.half_width / 4)
            ]
            if names:
                yield Problem(
                    Severity.UNSAMPLED,
                    f"{self.facts.net.transitions[i].name} fires only about once in {1 / rate:.3g} "
                    f"replications, but then has a large effect on {', '.join(names)}; "
                    f"run more than {MIN_RARE_EVENTS / rate:,.0f}",
                    frozenset(names),
                )

    def _measure_effects(
        self, i: int, counters: Floats, intervals: Mapping[str, Interval], run_pilot: PilotRunner
    ) -> dict[str, float]:
        """Estimate by how much one firing changes each measure, from a pilot in which it is common."""
        limit = PATIENCE + 4 * PILOT_REPLICATIONS * counters[Counter.FIRINGS].sum()
        control = Control(1, self.facts.remaining_seconds(), limit)
        if (pilot := run_pilot(self._boost(i, counters), PILOT_REPLICATIONS, control)) is None:
            return {name: UNFINISHED * abs(x.value) for name, x in intervals.items()}
        boosted, firings = pilot
        return {
            name: abs(x.value - intervals[name].value) / max(firings[i], 1 / PILOT_REPLICATIONS)
            for name, x in boosted.items()
        }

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
