"""The probability that a clock expires although it has always been preempted."""

from __future__ import annotations

import math
from bisect import bisect_left
from collections.abc import Callable, Sequence
from dataclasses import replace
from fractions import Fraction
from functools import cache, lru_cache

import numpy as np

from spn.core.compiled import CompiledNet, compile_net
from spn.core.distributions.scaled import Scaled
from spn.core.expr.nodes import Number
from spn.core.net.model import ArcKind, Net, Timed
from spn.simulation.engines.compiled import CompiledTrajectory
from spn.simulation.engines.protocol import Counter, Floats, StopReason
from spn.simulation.estimators.convergence.facts import (
    IMPOSSIBLE,
    MIN_RARE_EVENTS,
    RARE,
    RULE_OF_THREE,
    NetFacts,
)
from spn.simulation.estimators.convergence.rare_events import BLOCKS, extrapolate_tail

STEPS = 256  # shortened deadlines among which a bisection searches
SHORT_RUNS = 4  # the one with the mildest extreme counts


def estimate_timeout_rate(
    net: Net, timeouts: Sequence[int], shortest: float, firings: int, check: Callable[[], None]
) -> float:
    """Estimate the firings per second of some timeouts, from shorter ones that do fire.

    `shortest` is the mean age at which they are preempted, as a fraction of their delay. Each
    pilot run has at most `firings` firings.
    """
    factors = np.geomspace(min(shortest, 0.9), 1.0, STEPS).tolist()

    @lru_cache(maxsize=1)
    def shorten(step: int) -> CompiledNet:
        transitions = list(net.transitions)
        for i in timeouts:
            t = transitions[i]
            assert isinstance(t, Timed)
            shortened = Scaled(distribution=t.distribution, by=Fraction(factors[step]))
            transitions[i] = replace(t, distribution=shortened)
        return compile_net(replace(net, transitions=tuple(transitions)))

    @cache
    def time_without_expiry(step: int, length: int, seed: int) -> float:
        engine = CompiledTrajectory(shorten(step), np.random.default_rng(seed), check=check)
        while engine.firings < length:
            check()
            stop = engine.run(firings // BLOCKS, math.inf)
            if engine.counters()[Counter.FIRINGS, timeouts].any():
                return 0.0
            if stop is StopReason.STILL:
                break
        return engine.time

    def find_safe_step(length: int, low: int, runs: int) -> int:
        def is_safe(step: int) -> bool:
            return any(time_without_expiry(step, length, seed) > 0 for seed in range(runs))

        return bisect_left(range(STEPS - 1), True, low, key=is_safe)

    # A single short run can contain the extreme of the long one, which would make the tail seem steep.
    typical = find_safe_step(firings // BLOCKS, 0, SHORT_RUNS)
    largest = find_safe_step(firings, typical, 1)
    # If the slightest shortening makes it fire at once, the timeout always loses a tie.
    below = typical if typical == STEPS - 1 else max(0, typical - 1)
    expected = extrapolate_tail(*np.log([factors[below], factors[largest], 1.0]))
    seconds = time_without_expiry(largest, firings, 0)
    return expected / seconds if seconds else math.inf


def typical_probability(facts: NetFacts, i: int, counters: Floats) -> float:
    """Return the probability that a clock expires before its mean age at preemption.

    That assumes the usual speed on idle links. If the run contradicts the result, it is 0.
    """
    starts = counters[Counter.STARTS, i]
    # The margin keeps a constant delay that loses every tie on the right side of its jump.
    work = 0.999 * counters[Counter.CLOCK_TIME, i] / starts / facts.time_scale(i)
    probability = float(facts.timed[i].distribution.cdf(work))
    is_contradicted = probability * starts > MIN_RARE_EVENTS * (1 + counters[Counter.FIRINGS, i])
    is_slowed = i in facts.varying_speed and counters[Counter.PROGRESS_TIME, i] > 0
    return 0.0 if is_contradicted and is_slowed else probability


def is_timeout(facts: NetFacts, i: int, counters: Floats) -> bool:
    """Return whether a transition is normally preempted before it can fire."""
    if counters[Counter.STARTS, i] * RARE < counters[Counter.FIRINGS, i] + 1:
        return False
    return typical_probability(facts, i, counters) < IMPOSSIBLE


def expiry_probability(
    facts: NetFacts, i: int, net: Net, counters: Floats, duration: float
) -> float:
    """Estimate the probability that a clock expires, if none has in a run of `net`.

    `counters` are the totals of that run, which took `duration` seconds. Raises
    SimulationStoppedError if the time limit ends a pilot.
    """
    starts = counters[Counter.STARTS]
    probability = _bound_expiry(facts, i, counters)
    # A bound that the run contradicts is useless, as for a tie that is always lost.
    if probability * starts[i] > MIN_RARE_EVENTS or probability > 1 - RARE:
        family = [j for j in facts.timed if facts.families[j] == facts.families[i] and starts[j]]
        family = [j for j in family if not counters[Counter.FIRINGS, j]]
        mean_age = counters[Counter.CLOCK_TIME, family].sum() / starts[family].sum()
        shortest = max(mean_age / facts.mean_delay(i), IMPOSSIBLE)
        length = facts.pilot_length(counters)
        rate = estimate_timeout_rate(net, family, shortest, length, facts.check_time)
        probability = min(rate * duration, RULE_OF_THREE) / starts[family].sum()
    probability = max(probability, typical_probability(facts, i, counters))
    return float(probability) if probability > IMPOSSIBLE else 0.0


def _bound_expiry(facts: NetFacts, i: int, counters: Floats) -> float:
    """Bound the probability that a timeout expires before the work that it guards; 1 unless a
    single draw of that work decides the race.
    """
    timeout = facts.timed[i]
    inputs = {arc.place for arc in timeout.arcs if arc.kind is ArcKind.INPUT}
    # Each cell of the timeout's distribution counts with its earliest value, and may win a tie.
    levels = np.geomspace(IMPOSSIBLE, 1, 50)
    deadlines = timeout.distribution.quantile(levels[:-1]) * facts.time_scale(i) * (1 - 1e-14)
    survivals = (
        float(t.distribution.survival(deadlines / facts.time_scale(j)) @ np.diff(levels))
        for j, t in facts.timed.items()
        if j != i
        and math.isclose(counters[Counter.CLOCK_TIME, j], counters[Counter.CLOCK_TIME, i])
        and counters[Counter.STARTS, j] <= counters[Counter.STARTS, i]  # no retries or resets
        and (
            timeout.name in t.resets
            or any(arc.kind is ArcKind.INPUT and arc.place in inputs for arc in t.arcs)
        )
        and not {i, j} & facts.varying_speed
        and isinstance(t.scale, Number)
        and isinstance(timeout.scale, Number)
    )
    return min(survivals, default=1.0)
