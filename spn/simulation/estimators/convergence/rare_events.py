"""Pilot runs that estimate the rate and the effect of events that a run has hardly seen.

Pilots have a fixed seed and take no part in the estimates.
"""

from __future__ import annotations

import math
from bisect import bisect_left
from collections.abc import Callable, Iterator, Mapping, Sequence
from dataclasses import dataclass, replace
from fractions import Fraction
from functools import cache
from itertools import chain

import numpy as np

from spn.core.compiled import compile_net
from spn.core.compiled.dependency import changed_places
from spn.core.distributions.base import Distribution
from spn.core.distributions.scaled import Scaled
from spn.core.expr.deficit import deficit
from spn.core.expr.evaluate import fold
from spn.core.expr.nodes import (
    COMPARISONS,
    Binary,
    BinaryOp,
    Call,
    Function,
    Node,
    Tokens,
    conditional,
    places_of,
    walk,
)
from spn.core.measure import TimeAverage
from spn.core.net.enabling import enabling_condition
from spn.core.net.model import (
    Arc,
    ArcKind,
    Marking,
    Net,
    Place,
    Timed,
    place_index,
    timed_transitions,
)
from spn.simulation.engines.compiled import CompiledTrajectory
from spn.simulation.engines.direct import clock_rates, obstacle
from spn.simulation.engines.protocol import Counter, StopReason

BLOCKS = 256  # parts of a plain pilot run
STEPS = 256  # shortened deadlines among which a bisection searches
TRIALS = 100  # per stage of splitting
MAX_TRIALS = 20 * TRIALS  # before a level counts as impassable
RECOVERIES = 8  # that are timed
NEGLIGIBLE = 1e-30  # probability at which splitting stops
RESTART_COST = 50  # firings that take as long as one call of the kernel
EXPONENTS = (1, 2, 3, 4, 6, 8, 10, 12, 16, 20)  # token counts at which a back-off is examined
MARKER = "<fired>"  # a place that no model can name
EVENT = 1  # the level of the event


def extrapolate_tail(typical: float, largest: float, limit: float) -> float:
    """Return the expected number of values beyond `limit` in a run of ``BLOCKS`` blocks.

    `typical` is the maximum of a block and `largest` that of the run. The exponential tail through these
    two points overestimates all lighter tails. For a power law, pass logarithms.
    """
    if largest <= typical:
        return 0.0
    if largest >= limit:
        return 1.0
    return float(BLOCKS ** ((largest - limit) / (largest - typical)))


def find_conditions(expression: Node, highest: Mapping[str, int]) -> Iterator[Node]:
    """Yield the conditions under which an expression may have an unusual value.

    These are its comparisons, and token counts beyond `highest` if they are in an exponent.
    """
    for node in walk(expression):
        match node:
            case Binary(op=op) if op in COMPARISONS:
                yield node
            case (
                Binary(op=BinaryOp.POW, right=power)
                | Call(function=Function.EXP, arguments=(power,))
            ):
                for place in sorted(places_of(power)):
                    # Fixed thresholds let a longer run reuse the pilots of a shorter one.
                    base = highest[place] if highest[place] > EXPONENTS[-1] // 2 else 0
                    counts = (base + k for k in EXPONENTS if base + k > highest[place])
                    yield from (Tokens(place) >= count for count in counts)


def has_heavy_tail(distribution: Distribution) -> bool:
    """Return whether the tail is clearly heavier than exponential, for which this ratio is 2."""
    return bool(distribution.quantile(1 - 1e-12) > 2.2 * distribution.quantile(1 - 1e-6))


def estimate_timeout_rate(
    net: Net, timeouts: Sequence[int], shortest: float, firings: int, check: Callable[[], None]
) -> float:
    """Estimate the firings per second of some timeouts, from shorter ones that do fire.

    `shortest` is the mean age at which they are preempted, as a fraction of their delay. Each
    pilot run has at most `firings` firings.
    """
    factors = np.geomspace(min(shortest, 0.9), 1.0, STEPS).tolist()

    @cache
    def time_without_expiry(step: int, length: int) -> float:
        transitions = list(net.transitions)
        for i in timeouts:
            t = transitions[i]
            assert isinstance(t, Timed)
            shortened = Scaled(distribution=t.distribution, by=Fraction(factors[step]))
            transitions[i] = replace(t, distribution=shortened)
        compiled = compile_net(replace(net, transitions=tuple(transitions)))
        engine = CompiledTrajectory(compiled, np.random.default_rng(0), check=check)
        while engine.firings < length:
            check()
            stop = engine.run(firings // BLOCKS, math.inf)
            if engine.counters()[Counter.FIRINGS, timeouts].any():
                return 0.0
            if stop is StopReason.STILL:
                break
        return engine.time

    def find_safe_step(length: int, low: int) -> int:
        steps = range(STEPS - 1)
        return bisect_left(steps, True, low, key=lambda k: time_without_expiry(k, length) > 0)

    typical = find_safe_step(firings // BLOCKS, 0)
    largest = find_safe_step(firings, typical)
    # If the slightest shortening makes it fire at once, the timeout always loses a tie.
    below = typical if typical == STEPS - 1 else max(0, typical - 1)
    expected = extrapolate_tail(*np.log([factors[below], factors[largest], 1.0]))
    seconds = time_without_expiry(largest, firings)
    return expected / seconds if seconds else math.inf


@dataclass(frozen=True, slots=True, kw_only=True)
class RareEvent:
    """What pilot runs found out about an event.

    Attributes
    ----------
    rate : float
        Events per firing of the net; an upper bound if no pilot reached the event.
    recovery : float
        Mean seconds from the event to the usual token counts; 0 if no pilot reached it.
    waiting : tuple of int or None
        The rare transitions that were enabled while a pilot failed to recover; None if all did.
    """

    rate: float
    recovery: float = 0.0
    waiting: tuple[int, ...] | None = None


class RareEventPilot:
    """Drives a net to a rare event by fixed-effort splitting, and times the recovery.

    The level of a marking is minus its token deficit, and ``EVENT`` once the event has occurred.

    Parameters
    ----------
    net : Net
        The net.
    event : int or Node
        The index of a transition that is to fire, or a condition that is to hold.
    firings : int
        Length of the plain pilot run. Splitting and the recoveries take a small multiple of it.
    check : callable
        May raise to stop.
    horizon : float, optional
        Seconds of a replication, for :meth:`reach`. By default the net runs into its steady state.
    """

    def __init__(
        self,
        net: Net,
        event: int | Node,
        firings: int,
        check: Callable[[], None],
        horizon: float | None = None,
    ) -> None:
        self._horizon = horizon
        self._net, self._firings, self._check = net, firings, check
        self._budget, self._memoryless = 16 * firings, not obstacle(net)
        self._watched = frozenset() if isinstance(event, int) else places_of(event)
        transitions, goal = list(net.transitions), event
        if isinstance(event, int):
            t = transitions[event]
            transitions[event] = replace(t, arcs=(*t.arcs, Arc(place=MARKER, kind=ArcKind.OUTPUT)))
            goal = fold(enabling_condition(t, net))
        assert not isinstance(goal, int)
        places = (*net.places, Place(name=MARKER))
        marked = replace(net, places=places, transitions=tuple(transitions))
        level = conditional(goal, 0, -1) if (distance := deficit(goal)) is None else -distance
        if not isinstance(event, int):
            self._warm_up(marked, conditional(event, EVENT, level))
        # Firings in the warm-up do not count, so it is repeated if there were any.
        elif fired := self._warm_up(marked, conditional(Tokens(MARKER) > 0, EVENT, level)):
            self._warm_up(marked, conditional(Tokens(MARKER) > fired, EVENT, level))

    def _warm_up(self, net: Net, level: Node) -> int:
        """Start the engine, and return how often the transition has fired."""
        compiled = compile_net(net, [TimeAverage(level)])
        rates = clock_rates(compiled) if self._memoryless else None
        self._engine = CompiledTrajectory(compiled, np.random.default_rng(0), rates, self._check)
        self._markings: list[Marking] = []
        if self._horizon is not None:
            return 0
        for length in self._block_lengths()[: BLOCKS // 4]:
            self._advance(-math.inf, math.inf, length)
            self._markings.append(self._engine.marking[:-1])
        del self._markings[: BLOCKS // 8]
        self._counters = self._engine.counters()
        return self._engine.marking[-1]

    def estimate(self, rare: Sequence[int], saturation: Mapping[str, float]) -> RareEvent | None:
        """Return the rate and the effect, or None if the usual behaviour excludes the event.

        `rare` lists the transitions that hardly fire, and `saturation` is that of
        :class:`spn.simulation.estimators.convergence.influence.InfluenceGraph`.
        """
        engine, start = self._engine, self._engine.firings
        ends, peaks = self._observe_blocks()
        firings = max(1, engine.firings - start)
        if self._level() == EVENT:
            return self._time_recovery(1 / firings, [engine.kernel.save()], rare, saturation)
        usual, typical, largest = float(np.median(ends)), float(np.median(peaks)), max(peaks)
        states, crossings = self._collect_entrances(usual, max(typical, math.nextafter(usual, 1)))
        if not states:
            return None
        probability, hits = self._split(states, usual)
        rate = crossings * probability
        if not self._memoryless:
            # Splitting keeps the delays that were already drawn, so it misses a very long one.
            heights = np.array([typical, largest, EVENT]) - usual + 1
            heavy = any(map(has_heavy_tail, {t.distribution for t in timed_transitions(self._net)}))
            rate = max(rate, extrapolate_tail(*np.log(heights) if heavy else heights) / firings)
        if hits:
            return self._time_recovery(rate, hits, rare, saturation)
        at_ceiling = largest == typical and probability * MAX_TRIALS > 1
        return None if at_ceiling else RareEvent(rate=rate)

    def reach(self) -> tuple[float, Marking] | None:
        """Return the probability of the event in a replication, and a marking in which it occurs."""
        engine, states = self._engine, []
        start = engine.snapshot()
        for _ in range(TRIALS):
            engine.restore(start, draws=False)
            engine.run(0, math.inf)
            states.append(engine.kernel.save())
        probability, hits = self._split(states, -math.inf)
        if not hits:
            return None
        engine.kernel.load(hits[0])
        return probability, engine.marking[:-1]

    def _block_lengths(self) -> list[int]:
        # Random lengths cannot match a cycle of the net.
        return list(map(int, np.random.default_rng(0).poisson(self._firings / BLOCKS, BLOCKS)))

    def _level(self) -> float:
        return float(self._engine.rates()[0])

    def _advance(self, low: float, high: float, firings: int) -> bool:
        """Run until the level is at most `low` or at least `high`, and return whether it is."""
        self._check()
        before = self._engine.firings
        self._engine.kernel.set_bounds(math.nextafter(low, math.inf), high)
        stop = self._engine.run(firings, self._horizon or math.inf)
        self._budget -= self._engine.firings - before + RESTART_COST
        return stop is StopReason.CROSSED

    def _observe_blocks(self) -> tuple[list[float], list[float]]:
        """Return the last and the highest level of each block, up to the event."""
        engine, ends, peaks = self._engine, list[float](), list[float]()
        for length in self._block_lengths():
            peak, end = self._level(), engine.firings + length
            while peak < EVENT and self._advance(
                -math.inf, math.nextafter(peak, math.inf), end - engine.firings
            ):
                peak = self._level()
            if peak == EVENT:
                break
            ends.append(self._level())
            peaks.append(peak)
            self._markings.append(engine.marking[:-1])
        return ends, peaks

    def _collect_entrances(self, usual: float, level: float) -> tuple[list[bytes], float]:
        """Return states in which the net has just risen to `level`, and how often per firing."""
        engine, states = self._engine, list[bytes]()
        start, end = engine.firings, engine.firings + self._firings
        while len(states) < TRIALS and self._level() < EVENT:
            if self._level() > usual and not self._advance(usual, EVENT, end - engine.firings):
                break
            if self._level() < level and not self._advance(-math.inf, level, end - engine.firings):
                break
            states.append(engine.kernel.save())
        return states, len(states) / max(1, engine.firings - start)

    def _split(self, states: list[bytes], usual: float) -> tuple[float, list[bytes]]:
        """Return the probability of the event before the level falls to `usual`, and states after
        it. Without such states, the probability is an upper bound.
        """
        kernel, probability, step = self._engine.kernel, 1.0, 0
        kernel.load(states[0])
        level = self._level()
        while probability > NEGLIGIBLE and self._budget > 0:
            goal = math.nextafter(min(0.0, level + step), math.inf)
            risen, levels, trials = list[bytes](), list[float](), 0
            while trials < (TRIALS if step or len(risen) > TRIALS // 4 else MAX_TRIALS):
                kernel.load(states[trials % len(states)])
                trials += 1
                if self._level() < goal:
                    self._advance(usual, goal, self._firings // 16)
                if self._level() >= goal:
                    risen.append(kernel.save())
                    levels.append(self._level())
                if self._budget <= 0:
                    break
            if step and len(risen) < TRIALS // 10:
                step //= 2
                continue
            if not risen:
                return probability * 3 / trials, []
            probability *= len(risen) / trials
            states, level = risen, min(levels)
            if level == EVENT:
                return probability, states
            if 2 * len(risen) > trials:
                step = 2 * step + 1
        return probability, []

    def _time_recovery(
        self,
        rate: float,
        states: Sequence[bytes],
        rare: Sequence[int],
        saturation: Mapping[str, float],
    ) -> RareEvent:
        """Time how long the places that the event has displaced take to return to their range."""
        engine, net, index, seconds = self._engine, self._net, place_index(self._net), []
        low, high = np.min(self._markings, axis=0), np.max(self._markings, axis=0).astype(float)
        high[low >= [saturation[p.name] for p in net.places]] = math.inf

        def has_recovered() -> bool:
            fired = (engine.counters() > self._counters)[Counter.FIRINGS, rare]
            changed = (changed_places(net.transitions[i]) for i in np.compress(fired, rare))
            marking = engine.marking
            return all(
                low[p] <= marking[p] <= high[p]
                for p in map(index.__getitem__, chain(self._watched, *changed))
            )

        for state in states[:RECOVERIES]:
            engine.kernel.load(state)
            start, first = engine.time, engine.firings
            while not has_recovered():
                done, before = engine.firings - first, engine.counters()
                self._advance(-math.inf, math.inf, 1 + done // 10)
                if done > 4 * self._firings or engine.firings == first + done:
                    waiting = (engine.counters() > before)[Counter.CLOCK_TIME, rare]
                    return RareEvent(
                        rate=rate,
                        recovery=engine.time - start,
                        waiting=tuple(np.compress(waiting, rare).tolist()),
                    )
            seconds.append(engine.time - start)
        return RareEvent(rate=rate, recovery=float(np.mean(seconds)))
