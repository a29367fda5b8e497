"""Detection of long-run averages that depend on where a run happens to start.

Common transitions can keep a net in one regime until they fire in an unusual order, as when the
clients of a batching server form cohorts. No counter of the run shows that. Pilots therefore draw
improbable delays for a short time, and test whether the net then forgets them. These are the
overdispersed starting points of Gelman and Rubin (Statistical Science 7, 1992).
"""

from __future__ import annotations

import math
from collections.abc import Iterator, Sequence
from dataclasses import replace
from functools import cached_property
from itertools import islice
from operator import is_

import numpy as np

from spn.core.compiled import CompiledNet, compile_net
from spn.core.distributions.base import Distribution
from spn.core.distributions.histogram import Histogram
from spn.core.distributions.joint import columns_of
from spn.core.distributions.leaves import leaves
from spn.core.errors import SpnError
from spn.core.expr.nodes import places_of
from spn.core.net.model import disable_transitions, with_marking
from spn.simulation.engines.compiled import CompiledTrajectory
from spn.simulation.engines.protocol import Counter, Floats
from spn.simulation.estimators.activity import Activity
from spn.simulation.estimators.convergence.facts import (
    CHECK_FIRINGS,
    IMPOSSIBLE,
    MIN_RARE_EVENTS,
    NetFacts,
    Problem,
    Severity,
)
from spn.simulation.estimators.convergence.probes import Probe
from spn.simulation.estimators.pilots import average_parts

TAILS = np.array([IMPOSSIBLE, 1e-9, 1e-6, 1e-4, 1e-2])  # probabilities at the edges of the bins
MAX_STRETCH = 100  # means; a longer delay could outlast a pilot
DISTURBANCES = 3
SCRAMBLES = 8  # A regime that attracts half of all markings is missed once in 256 times.
TEMPERING = 0.1  # exponent that makes the speeds in different markings almost equal
PARTS = 8  # of a pilot, after as many firings again to recover
DEVIATIONS = 3  # With independent parts, a false alarm has a probability of about 1e-6.
FADING = 0.9  # share of an effect that may remain after a pilot, if a longer one is to be tried
MIN_LENGTH, MAX_LENGTH = 2000, CHECK_FIRINGS // 64  # firings of a pilot, unless the last one failed


def widen(distribution: Distribution) -> Distribution | None:
    """Return a distribution with the same range that often takes improbable values.

    Returns None for a distribution with atoms, since these define the tick of a net.
    """
    if any(leaf.distribution.atoms() for leaf in leaves(distribution)):
        return None
    edges = distribution.quantile(np.concatenate([TAILS, [0.1, 0.5, 0.9], 1 - TAILS[::-1]]))
    edges = np.unique(np.minimum(edges, MAX_STRETCH * distribution.mean()))
    if (bins := len(edges) - 1) < 1 or not np.isfinite(edges).all():
        return None
    return Histogram(edges=edges, masses=np.full(bins, 1 / bins))


class DisturbanceCheck:
    """Compares disturbed pilots with a plain one, again whenever the runs have grown enough."""

    def __init__(self, facts: NetFacts) -> None:
        self.facts, self._probe = facts, Probe(facts)
        self._length, self._lasting = 0, frozenset[str]()
        self._is_fading = False  # whether all lasting effects shrank during the last pilots

    def check(
        self, runs: Sequence[Activity], counters: Floats, *, scramble: bool
    ) -> Iterator[Problem]:
        """Report the measures that do not recover from a disturbance in a fraction of a run.

        With `scramble`, further pilots start from markings in which many places are displaced.
        """
        firings = sum(run.total_firings for run in runs)
        longest = max(MIN_LENGTH, int(firings / 16))
        rare = np.flatnonzero(counters[Counter.FIRINGS] * self.facts.replicas < MIN_RARE_EVENTS)
        while self._nets:  # An effect that outlasts a short pilot is confirmed by a long one.
            length = longest if self._lasting else min(longest, MAX_LENGTH)
            if length < (1.5 if self._lasting else 4) * self._length:
                break
            lasting = self._find_lasting(length, rare.tolist(), SCRAMBLES * scramble)
            self._length, self._lasting = length, lasting
        yield Problem(
            Severity.UNSAMPLED
            if firings < 2 * CHECK_FIRINGS or self._is_fading
            else Severity.UNRESOLVABLE,
            "the runs stay in the regime in which they start: a few improbable delays lead to "
            "another that lasts; set a horizon, and compare different initial markings",
            self._lasting,
        )

    @cached_property
    def _nets(self) -> list[CompiledNet]:
        """The net and its variant with widened delays, or nothing if no delay can be widened.

        The variant has the same tick and the same joint draws, and so the same layout of its state.
        """
        facts, transitions = self.facts, list(self.facts.net.transitions)
        widened = [widen(distribution) for distribution in facts.distributions]
        for i, t in facts.timed.items():
            if (wide := widened[facts.distribution_index[i]]) and not columns_of(t.distribution):
                transitions[i] = replace(t, distribution=wide)
        if all(map(is_, transitions, facts.net.transitions)):
            return []
        nets = facts.net, replace(facts.net, transitions=tuple(transitions))
        plain, wild = (compile_net(net, self._probe.rewards) for net in nets)
        assert (plain.ticks, plain.clockwork.joint) == (wild.ticks, wild.clockwork.joint)
        return [plain, wild]

    def _find_lasting(self, length: int, rare: list[int], scrambles: int) -> frozenset[str]:
        rng, lasting = np.random.default_rng(0), frozenset[str]()
        plain, wild = (CompiledTrajectory(x, rng, check=self.facts.check_time) for x in self._nets)
        self._is_fading = not scrambles
        try:
            usual, start = self._measure(plain, length), plain.snapshot()
            before = plain.counters()[Counter.FIRINGS, rare]
            for _ in range(DISTURBANCES):
                # The nets differ only in continuous delays, so they can exchange running clocks.
                wild.restore(start, draws=False)
                wild.run(int(rng.poisson(min(length, MAX_LENGTH) / 8)), math.inf)
                plain.restore(wild.snapshot(), draws=False)
                other = self._measure(plain, length)
                changed = self._probe.has_changed(usual, other, DEVIATIONS)
                # What follows from a rare firing is weighed by the search for scenarios.
                if (plain.counters()[Counter.FIRINGS, rare] == before).all():
                    lasting |= self._probe.select(changed)
                    gaps = abs(other[:, changed] - usual[:, changed].mean(axis=0))
                    self._is_fading &= bool((gaps[-1] < FADING * gaps[0]).all())
            for engine in islice(self._scramble(rare, rng), scrambles):
                other = self._measure(engine, length)
                if not engine.counters()[Counter.FIRINGS, rare].any():
                    lasting |= self._probe.select(self._probe.has_changed(usual, other, DEVIATIONS))
        except SpnError:  # An improbable marking need not be defined.
            pass
        return lasting

    def _scramble(self, rare: list[int], rng: np.random.Generator) -> Iterator[CompiledTrajectory]:
        """Yield runs that start from the markings of a net whose speeds hardly depend on them."""
        net, check = self.facts.net, self.facts.check_time
        transitions = list(net.transitions)
        for i, t in self.facts.timed.items():
            if places_of(t.speed):
                transitions[i] = replace(t, speed=t.speed**TEMPERING)
        tempered = compile_net(
            disable_transitions(replace(net, transitions=tuple(transitions)), rare)
        )
        engine = CompiledTrajectory(tempered, rng, check=check)
        while True:
            engine.run(int(rng.poisson(MIN_LENGTH)), math.inf)
            scrambled = compile_net(with_marking(net, engine.marking), self._probe.rewards)
            yield CompiledTrajectory(scrambled, rng, check=check)

    def _measure(self, engine: CompiledTrajectory, length: int) -> Floats:
        engine.run(length, math.inf)
        return self._probe.evaluate(average_parts(engine, length, PARTS, self.facts.check_time))
