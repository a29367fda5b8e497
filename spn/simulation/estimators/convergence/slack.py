"""Random delays that are hardly ever on the critical path, such as that of a prefetching loader.

However large their variance, they do not shift the phases of the constant delays that hide them.
"""

from __future__ import annotations

import math
from collections.abc import Sequence
from dataclasses import dataclass, replace
from fractions import Fraction
from functools import cache, lru_cache

import numpy as np
from numpy.typing import NDArray

from spn.core.compiled import compile_net
from spn.core.distributions.deterministic import Deterministic
from spn.core.errors import SpnError
from spn.simulation.engines.protocol import Floats
from spn.simulation.estimators.convergence.facts import IMPOSSIBLE, MIN_RENEWALS, RARE, NetFacts
from spn.simulation.estimators.pilots import start_pilot

# Longer draws would fill a buffer if all were that long, although it absorbs single ones.
USUAL_TAIL = 0.25
LENGTH = 20_000  # firings of a pilot


@dataclass(frozen=True, slots=True)
class Slack:
    """Usual draws of `delays` do not shift the `unaffected` transitions; extreme ones may."""

    delays: frozenset[int]
    unaffected: list[int]
    can_overrun: bool


class SlackSearch:
    """Compares pilots with constant delays, in which some are set to their extreme quantiles."""

    def __init__(self, facts: NetFacts) -> None:
        self.facts, self._run = facts, lru_cache(maxsize=32)(self._run_pilot)

    def find(self, firings: Floats, random: Sequence[int], rigid: Sequence[int]) -> Slack | None:
        """Return the `rigid` transitions that the usual draws of the `random` ones do not shift."""
        families = self.facts.families
        is_observable = np.bincount(families, firings) * LENGTH > MIN_RENEWALS * firings.sum()
        chosen = {families[i] for i in random if is_observable[families[i]]}
        delays = frozenset(i for i in self.facts.timed if families[i] in chosen)
        if not (delays and (unaffected := self._select_unaffected(delays, rigid, USUAL_TAIL))):
            return None
        can_overrun = self._select_unaffected(delays, unaffected, IMPOSSIBLE) != unaffected
        return Slack(delays, unaffected, can_overrun)

    def _select_unaffected(
        self, delays: frozenset[int], rigid: Sequence[int], tail: float
    ) -> list[int]:
        families, unaffected = self.facts.families, []
        logs = [self._run(delays, level) for level in (tail, 1 - tail) if rigid]
        # A constant can always lose a race that the random delay sometimes wins.
        if not all(np.isin(families[[*delays]], families[fired]).all() for fired, _ in logs):
            return []
        for i in rigid:
            early, late = (times[fired == i] for fired, times in logs)
            lags = early[: len(late)] - late[: len(early)]
            # The first cycles may wait for a buffer to fill.
            lags = lags[len(lags) // 2 :]
            if len(lags) > 1 and np.ptp(lags) < RARE * self.facts.mean_delay(i):
                unaffected.append(i)
        return unaffected

    def _run_pilot(self, delays: frozenset[int], level: float) -> tuple[NDArray[np.int64], Floats]:
        """Return the firings and their times, with `delays` at a quantile and others at the median."""
        facts, transitions = self.facts, list(self.facts.net.transitions)
        facts.check_time()

        @cache
        def fix(index: int, level: float) -> Deterministic:
            value = min(float(facts.distributions[index].quantile(level)), 1e300)
            return Deterministic(value=Fraction(f"{value:.3g}"))  # keeps a common tick

        try:
            for i, k in facts.distribution_index.items():
                if facts.moments[k][1]:
                    constant = fix(k, level if i in delays else 0.5)
                    transitions[i] = replace(facts.timed[i], distribution=constant)
            engine = start_pilot(compile_net(replace(facts.net, transitions=tuple(transitions))), 0)
            engine.take_log()
            engine.run(LENGTH, math.inf)
        except SpnError:  # The changed net may reach markings that are not defined.
            return np.zeros(0, dtype=np.int64), np.zeros(0)
        log = engine.take_log()
        return log["transition"], log["time"]
