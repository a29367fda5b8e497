"""Pilot runs that look for slow behaviour which leaves no trace in the counters of a run.

Pilots have a fixed seed and take no part in the estimates.
"""

from __future__ import annotations

import math
from collections.abc import Callable, Iterable, Iterator, Sequence
from contextlib import suppress
from dataclasses import dataclass, replace
from fractions import Fraction
from itertools import combinations

import numpy as np

from spn.core.compiled import CompiledNet, compile_net
from spn.core.distributions.uniform import Uniform
from spn.core.errors import SpnError
from spn.core.expr.nodes import Binary, BinaryOp, Node, as_node
from spn.core.measure import Reward, TimeAverage
from spn.core.net.model import ArcKind, Marking, Net, Timed, with_marking
from spn.simulation.engines.compiled import CompiledTrajectory
from spn.simulation.engines.protocol import Counter, Floats
from spn.structural.bounds import bounds
from spn.structural.incidence import constant

WARM_UP = 2000  # firings
ATTEMPTS = 400  # to push a token count further; a quarter of them may fail in a row
MAX_PERIOD = 1000  # firings of the net per firing of a transition whose phase is examined
MIN_BARRIER = 8  # tokens; a smaller barrier has rounds that are short compared with a batch
CYCLES = 4000  # over which a phase is observed
MAX_LOG = 500_000  # firings
JITTER = 0.003  # relative, over STRIDE cycles; a larger one mixes phases within 10,000 cycles
MAX_HARMONIC = 32  # largest denominator of a ratio of periods
NOISE = 0.02  # relative half-width of the delays of a net with jitter
STRIDE = 12  # cycles between observations of a phase, which hides patterns of 2, 3, 4 or 6 firings


def _start(compiled: CompiledNet, warm_up: int, seed: int = 0) -> CompiledTrajectory:
    engine = CompiledTrajectory(compiled, np.random.default_rng(seed), check=lambda: None)
    engine.run(warm_up, math.inf)
    return engine


@dataclass(frozen=True, kw_only=True)
class Excursion:
    """Tests whether a token count returns to ``usual`` after it was pushed towards ``target``.

    ``spacing`` is the mean number of firings between changes of the place, and ``patience`` the
    number of firings that each stage may take. ``free`` says that an unbounded delay lets the count
    go on even where the pilot fails to push it.
    """

    compiled: CompiledNet
    place: int
    usual: int
    target: int
    spacing: int
    patience: int
    free: bool
    check: Callable[[], None]  # may raise to stop

    def find_trap(self) -> int | None:
        """Return a token count from which a pilot did not return, or None."""
        engine = _start(self.compiled, WARM_UP)
        # Batches may always end in the same phase of a cycle, so ``usual`` can be too narrow.
        extreme = max(self._observe(engine, 64 * self.spacing + WARM_UP), key=self._progress)
        if self._progress(extreme) >= 1:
            return None
        widened = replace(self, usual=extreme[self.place]) if self._progress(extreme) > 0 else self
        return widened._push(engine)

    def _observe(self, engine: CompiledTrajectory, firings: int) -> Iterator[Marking]:
        """Yield markings at growing random distances, which no cycle of the net can match."""
        for k in np.random.default_rng(0).poisson(range(math.isqrt(2 * firings))).tolist():
            self.check()
            engine.run(k, math.inf)
            yield engine.marking

    def _push(self, engine: CompiledTrajectory) -> int | None:
        path, stalled = self._climb(engine)
        if not self._returns(engine):
            return path[-1][self.place]
        if (self.free or not stalled) and (marking := self._extrapolate(path)):
            with suppress(SpnError):  # This marking need not be reachable.
                displaced = compile_net(with_marking(self.compiled.net, marking))
                engine = _start(displaced, 0)
                # Only firings can show that the last tokens may leave.
                for seed in range(0 if self.target else ATTEMPTS // 4):
                    self.check()
                    if not (trial := _start(displaced, 4 * self.spacing, seed)).marking[self.place]:
                        engine, marking = trial, trial.marking
                        break
                if not self._returns(engine):
                    return marking[self.place]
        return None

    def _progress(self, marking: Marking) -> float:
        return (marking[self.place] - self.usual) / (self.target - self.usual)

    def _climb(self, engine: CompiledTrajectory) -> tuple[list[Marking], bool]:
        """Leave the engine in an improbable but feasible state, by repeating the steps that fail.

        Returns the markings on the way, and whether progress ended early.
        """
        rng, attempts = np.random.default_rng(0), min(ATTEMPTS, self.patience // self.spacing)
        states = {self._progress(engine.marking): engine.marking}
        snapshots = dict.fromkeys(states, engine.snapshot())
        levels, last_record, fertile = list(states), 0, set()
        # A state keeps its clocks, which may prevent any progress, so lower ones are retried too.
        depths, lengths = rng.geometric([[0.3], [0.3 / self.spacing]], (2, attempts))
        for attempt in range(attempts):
            self.check()
            start = levels[-min(depths[attempt], len(levels))]
            engine.restore(snapshots[start], draws=False)
            engine.run(int(lengths[attempt]), math.inf)
            if (level := self._progress(marking := engine.marking)) > start:
                fertile.add(start)
            if level > levels[-1]:
                last_record = attempt
            if level not in states or level == start or (level > start and level not in fertile):
                states[level], snapshots[level] = marking, engine.snapshot()
                levels = sorted(states)
                # A snapshot can hold thousands of clocks, and deeper ones are never restored.
                snapshots = {x: snapshots[x] for x in levels[-depths.max() :]}
            if level >= 1 or attempt - last_record > ATTEMPTS / 4:
                break
        engine.restore(snapshots[levels[-1]], draws=False)
        return [states[level] for level in levels], 4 * last_record < attempts

    def _extrapolate(self, path: Sequence[Marking]) -> Marking | None:
        """Repeat the end of a path up to the target, which preserves all place invariants."""
        net, last, p = self.compiled.net, path[-1], self.place
        limits = [bounds(net).most.get(place.name, math.inf) for place in net.places]
        for earlier in reversed(path[:-1]):
            repeats = (self.target - last[p]) // (last[p] - earlier[p]) - 1
            marking = tuple(b + repeats * (b - a) for a, b in zip(earlier, last, strict=True))
            if repeats > 0 and all(0 <= k <= n for k, n in zip(marking, limits, strict=True)):
                return marking
        return None

    def _returns(self, engine: CompiledTrajectory) -> bool:
        """Return whether the count comes back, or is clearly still on its way."""
        levels = []
        for marking in self._observe(engine, self.patience):
            levels.append(self._progress(marking))
            if levels[-1] <= 0:
                return True
        parts = np.array_split(levels, 8)
        return all(parts[k + 2].max() < parts[k].min() for k in (3, 4, 5))


def average_rewards(
    net: Net,
    rewards: Sequence[Reward],
    firings: int,
    parts: int = 1,
    check: Callable[[], None] = lambda: None,
) -> Floats:
    """Return the averages of rewards in consecutive parts of a run, shape (parts, rewards).

    ``check`` is called before each part, and may raise to stop.
    """
    return average_parts(_start(compile_net(net, rewards), 0), firings, parts, check)


def average_parts(
    engine: CompiledTrajectory, firings: int, parts: int, check: Callable[[], None]
) -> Floats:
    """Continue a run, and return its averages as :func:`average_rewards` does."""
    observations = [[engine.time, *engine.totals()]]
    for _ in range(parts):
        check()
        engine.run(firings // parts, math.inf)
        observations.append([engine.time, *engine.totals()])
    steps = np.diff(observations, axis=0)
    with np.errstate(all="ignore"):  # The net may have stopped.
        return np.asarray(steps[:, 1:] / steps[:, :1])


def add_jitter(net: Net, indices: Iterable[int]) -> Net:
    """Give some timed transitions uniform delays that vary slightly around their means."""
    transitions = list(net.transitions)
    for i in indices:
        t = transitions[i]
        assert isinstance(t, Timed)
        if mean := t.distribution.mean():
            jittered = Uniform(low=mean * (1 - NOISE), high=mean * (1 + NOISE))
            transitions[i] = replace(t, distribution=jittered)
    return replace(net, transitions=tuple(transitions))


def find_spikes(net: Net, factors: Sequence[Node], firings: int) -> list[tuple[float, float]]:
    """Return the probability and the share of the mean of each expression's unusually large values.

    They are those of the two-point distribution with the same central moments over time.
    """
    rewards = [TimeAverage(Binary(BinaryOp.POW, x, as_node(k))) for x in factors for k in (1, 2, 3)]
    try:
        mean, square, cube = average_rewards(net, rewards, firings).reshape(-1, 3).T
    except SpnError:  # An expression need only be defined where its transition is enabled.
        return [(1.0, 0.0)] * len(factors)
    with np.errstate(all="ignore"):
        variance = square - mean**2
        height = (cube - 3 * mean * variance - mean**3) / variance
        spikes = zip(variance / height**2, variance / height / mean, height > mean, strict=True)
    return [(float(p), float(share)) if high else (1.0, 0.0) for p, share, high in spikes]


def find_barrier(net: Net) -> int | None:
    """Return the transition that takes the most tokens, if they are many."""
    taken = [
        sum(constant(a) or 0 for a in t.arcs if a.kind is ArcKind.INPUT) for t in net.transitions
    ]
    return taken.index(max(taken)) if max(taken, default=0) >= MIN_BARRIER else None


def count_round_firings(compiled: CompiledNet, barrier: int, firings: int) -> int:
    """Return the firings in each round of a barrier, or 0 unless only its duration varies."""
    engine = _start(compiled, 0)
    engine.take_log()
    engine.run(min(firings, 10 * MAX_LOG), math.inf)
    log = engine.take_log()
    ends = np.flatnonzero(log["transition"] == barrier)
    lengths, durations = np.diff(ends), np.diff(log["time"][ends])
    regular = len(lengths) > 1 and np.ptp(lengths) == 0
    return int(lengths[0]) if regular and np.ptp(durations) > 1000 * math.ulp(engine.time) else 0


def find_beats(
    compiled: CompiledNet, transitions: Sequence[int]
) -> Iterator[tuple[int, int, float]]:
    """Yield the pairs of periodic transitions whose relative phase moves, each with the seconds
    that it takes to pass through all values.
    """
    engine = _start(compiled, WARM_UP)
    engine.take_log()
    period = WARM_UP / max(1, engine.counters()[Counter.FIRINGS, transitions].min())
    pairs = list(combinations(transitions, 2))
    # A short first look suffices for most nets, whose phases are either locked or random.
    for cycles in (5 * STRIDE, CYCLES):
        engine.run(int(min(period * cycles, MAX_LOG)), math.inf)
        log = engine.take_log()
        times = {i: log["time"][log["transition"] == i][::STRIDE] for i in transitions}
        regular = {
            i
            for i, t in times.items()
            if len(t) > 2 and np.diff(t).std() < JITTER * np.diff(t).mean()
        }
        phases = {
            (i, j): _relative_phase(times[i], times[j]) for i, j in pairs if {i, j} <= regular
        }
        rounding = 1000 * math.ulp(engine.time)
        pairs = [pair for pair, (x, _, _) in phases.items() if len(x) < 2 or np.ptp(x) > rounding]
        if not pairs:
            break
    for pair in pairs:
        yield *pair, _beat_period(*phases[pair])


def _relative_phase(first: Floats, second: Floats) -> tuple[Floats, float, float]:
    """Return the lags between two series of times, the lag of a full cycle, and their spacing."""
    fast, slow = sorted((first, second), key=lambda times: np.diff(times).mean())
    short, long = float(np.diff(fast).mean()), float(np.diff(slow).mean())
    p, q = Fraction(long / short).limit_denominator(MAX_HARMONIC).as_integer_ratio()
    slow, fast = slow[::q], fast[::p]
    return slow[: len(fast)] - fast[: len(slow)], short / STRIDE / q, long * q


def _beat_period(phase: Floats, cycle: float, spacing: float) -> float:
    """Return the seconds in which a phase drifts or diffuses by a cycle, or 0 if it does not."""
    steps = np.diff(phase)
    if len(steps) < 8:
        return 0.0
    early, late = (np.mean(half**2) for half in np.array_split(steps, 2))
    # The phase settles, or only jitters: von Neumann's ratio is 2 for independent values.
    if late < early / 4 or late > phase.var() / 4:
        return 0.0
    trend, noise = abs(steps.mean()), steps.std()
    count = cycle / trend if trend * math.sqrt(len(steps)) > 4 * noise else (cycle / noise) ** 2
    return float(count * spacing)
