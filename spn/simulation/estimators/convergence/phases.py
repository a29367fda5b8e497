"""Detection of periodic activities that stay in the phases in which they happened to start.

A rare failure or a tiny random delay shifts such phases for good, so the long run averages over all
of them. A pilot in which a few constant delays are made random shows whether that matters.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from dataclasses import dataclass, replace
from functools import partial

import numpy as np

from spn.core.distributions.mixture import Mixture
from spn.core.distributions.uniform import Uniform
from spn.core.errors import SpnError
from spn.core.formatting import join_names
from spn.core.net.model import Net, initial_marking
from spn.simulation.engines.protocol import Counter, Floats
from spn.simulation.estimators.activity import Activity
from spn.simulation.estimators.convergence.facts import (
    INDICES,
    MIN_RARE_EVENTS,
    PATIENCE,
    RARE,
    NetFacts,
    Problem,
    Severity,
)
from spn.simulation.estimators.convergence.probes import Probe
from spn.simulation.estimators.pilots import average_rewards

SHIFTS = (1e-3, 1e-2)  # probabilities with which the two pilots shift a delay


@dataclass(frozen=True, slots=True)
class Phases:
    """Periodic transitions, and the random ones that can influence them."""

    rigid: list[int]
    shifting: set[int]  # can still fire
    initial: set[int]  # cannot fire again
    growth: float  # of the runs, after which the phases would have mixed


class PhaseCheck:
    """Compares a net with variants whose phases mix, and keeps the result for later samples."""

    def __init__(self, facts: NetFacts) -> None:
        self.facts, self._probe = facts, Probe(facts)
        self._sensitive: frozenset[str] | None = None

    def check(
        self, runs: Sequence[Activity], counters: Floats, max_growth: float
    ) -> Iterator[Problem]:
        """Report the measures that depend on phases which have not yet mixed."""
        phases = self._find_persistent(runs, counters)
        if phases is None or not phases.shifting:
            return
        if self._sensitive is None:
            self._sensitive = self._find_sensitive(phases.rigid, int(runs[0].total_firings))
        names = dict.fromkeys(INDICES.sub("", self.facts.timed[i].name) for i in phases.rigid)
        yield Problem(
            Severity.UNSAMPLED if phases.growth < max_growth else Severity.HOPELESS,
            f"the clocks of {join_names(list(names)[:3])} keep their initial phases, which rare or "
            "small random delays change very slowly; set a horizon, or give the delays more variance",
            self._sensitive,
        )

    def are_drawn_once(self, runs: Sequence[Activity]) -> bool:
        """Return whether a random delay that cannot occur again has set phases that persist."""
        phases = self._find_persistent(runs, np.sum([run.counters for run in runs], axis=0))
        return phases is not None and bool(phases.initial)

    def _find_persistent(self, runs: Sequence[Activity], counters: Floats) -> Phases | None:
        """Return the periodic transitions, unless there is only one clock or they have mixed."""
        facts, firings = self.facts, counters[Counter.FIRINGS]
        moments = {i: facts.moments[facts.distribution_index[i]] for i in facts.timed}
        rigid = [i for i in facts.rigid if firings[i] >= MIN_RARE_EVENTS]
        clocks = counters[Counter.CLOCK_TIME, rigid].sum() / sum(run.duration for run in runs)
        if clocks <= 1 + RARE:
            return None
        cone = facts.graph.cone(("transition", facts.timed[i].name) for i in rigid)
        firable = facts.graph.potentially_firable(runs[0].marking).intersection(facts.timed)
        random = {
            i for i, t in facts.timed.items() if moments[i][1] and ("transition", t.name) in cone
        }
        period = max(map(facts.mean_delay, rigid))
        # The variance of a phase grows by that of each delay, in units of the period.
        mixing = sum(
            firings[i] * min(1.0, moments[i][1] * (facts.time_scale(i) / period) ** 2)
            for i in random & firable
        )
        if mixing > (required := MIN_RARE_EVENTS * clocks):
            return None
        initial = (random - firable) & facts.graph.potentially_firable(initial_marking(facts.net))
        return Phases(rigid, random & firable, initial, required / max(mixing, RARE))

    def _find_sensitive(self, rigid: Sequence[int], firings: int) -> frozenset[str]:
        """Return the measures that shifts change by as much whether they are rare or frequent."""
        try:
            usual = self._measure(self.facts.net, min(firings, PATIENCE // 16))
            rare, frequent = (self._measure(self._shift(rigid, p), PATIENCE // 16) for p in SHIFTS)
        except SpnError:  # With other phases, the net may reach markings that are not defined.
            return frozenset()
        is_lasting = 3 * abs((rare - usual).mean(axis=0)) > abs((frequent - usual).mean(axis=0))
        # Few shifts give a noisy average, so the significance comes from the frequent ones.
        differs = partial(self._probe.has_changed, usual)
        changed = differs(rare, 5) | (differs(frequent, 5) & differs(rare, 1))
        return self._probe.select(is_lasting & changed)

    def _shift(self, rigid: Sequence[int], probability: float) -> Net:
        """Return the net in which each of these delays is sometimes random, with the same mean."""
        transitions = list(self.facts.net.transitions)
        for i in rigid:
            t = self.facts.timed[i]
            random = Uniform(low=0.0, high=2 * t.distribution.mean())
            parts = (1 - probability, t.distribution), (probability, random)
            transitions[i] = replace(t, distribution=Mixture(parts=parts))
        return replace(self.facts.net, transitions=tuple(transitions))

    def _measure(self, net: Net, firings: int) -> Floats:
        """Return the measures in the last four of five parts of a run, shape (4, measures)."""
        averages = average_rewards(net, self._probe.rewards, firings, 5, self.facts.check_time)
        return self._probe.evaluate(averages[1:])
