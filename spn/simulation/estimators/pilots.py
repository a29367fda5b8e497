"""Pilot runs that look for slow behaviour which leaves no trace in the counters of a run.

Pilots have a fixed seed and take no part in the estimates.
"""

from __future__ import annotations

import math
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, replace
from itertools import combinations, islice

import numpy as np

from spn.core.compiled import CompiledNet, compile_net
from spn.core.compiled.dependency import all_token_changes
from spn.core.distributions.base import Distribution
from spn.core.distributions.exponential import Exponential
from spn.core.distributions.mixture import Mixture
from spn.core.distributions.uniform import Uniform
from spn.core.errors import SpnError
from spn.core.expr.evaluate import fold
from spn.core.expr.nodes import Binary, BinaryOp, as_node
from spn.core.measure import FiringRate, Reward, TimeAverage
from spn.core.net.model import (
    ArcKind,
    Marking,
    Net,
    Timed,
    Transition,
    timed_transitions,
    with_marking,
)
from spn.simulation.engines.compiled import CompiledTrajectory
from spn.simulation.engines.direct import clock_rates, obstacle
from spn.simulation.engines.protocol import Counter, Floats
from spn.statespace.extremes import avoid_tiny_draws, favour_extremes
from spn.structural.bounds import bounds
from spn.structural.incidence import constant

WARM_UP = 2000  # firings
ATTEMPTS = 400  # to push a token count further; a quarter of them may fail in a row
MAX_SPACING = 1000  # firings between changes of a count, up to which a pilot tries longer steps
MIN_BARRIER = 8  # tokens; a smaller barrier has rounds that are short compared with a batch
REMOTE_RUN = 200_000  # firings from a very large token count
FOLLOWING_RUN = 1_000_000  # firings that follow if it has covered too little time
MIN_DRAINED = 25  # of these firings must take tokens away
# improbable runs, and their length
CORNERS = 12
CORNER_FIRINGS = 50_000
CORNER_SIZE = 400  # transitions of all these runs together, unless that leaves fewer than two
MAX_LOG = 500_000  # firings
NOISE = 0.02  # relative half-width of the delays of a net with jitter


def start_pilot(compiled: CompiledNet, warm_up: int, seed: int = 0) -> CompiledTrajectory:
    """Return a pilot run after `warm_up` firings."""
    engine = CompiledTrajectory(compiled, np.random.default_rng(seed), check=lambda: None)
    engine.run(warm_up, math.inf)
    return engine


@dataclass(frozen=True, kw_only=True)
class Excursion:
    """Tests whether a token count returns to ``usual`` after it was pushed towards ``target``.

    ``spacing`` is the mean number of firings between changes of the place, and ``max_firings`` the
    number of firings that each stage may take. ``free`` says that the count can
    go on even where the pilot fails to push it. ``remote`` is a much larger count at which only
    growth is looked for, or 0.
    """

    compiled: CompiledNet
    place: int
    usual: int
    target: int
    spacing: int
    max_firings: int
    free: bool
    remote: int
    check: Callable[[], None]  # may raise to stop

    def find_trap(self) -> int | None:
        """Return a token count from which a pilot did not return, or None."""
        engine = start_pilot(self.compiled, WARM_UP)
        markings = list(self._observe(engine, 64 * self.spacing + WARM_UP))
        is_constant = len({marking[self.place] for marking in markings}) == 1
        if is_constant and self.spacing < MAX_SPACING:  # Most firings move no tokens.
            return replace(self, spacing=16 * self.spacing).find_trap()
        # Batches may always end in the same phase of a cycle, so ``usual`` can be too narrow.
        extreme = max(markings, key=self._progress)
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
                engine = start_pilot(displaced, 0)
                # Only firings can show that the last tokens may leave.
                for seed in range(0 if self.target else ATTEMPTS // 4):
                    self.check()
                    trial = start_pilot(displaced, 4 * self.spacing, seed)
                    if not trial.marking[self.place]:
                        engine = trial
                        marking = trial.marking
                        break
                if not self._returns(engine):
                    return marking[self.place]
                return self._find_remote_growth(path)
        return None

    def _find_remote_growth(self, path: Sequence[Marking]) -> int | None:
        """Return a count up to ``remote`` from which the place keeps growing, or None.

        A small cost per token, such as a retry rate of 1e-5, overloads a queue only that far out.
        """
        net = self.compiled.net
        limit = self.remote
        is_direct = not obstacle(net)
        pools = [t for t in timed_transitions(net) if float(t.servers) > self.target]
        if not all(isinstance(t.distribution, Exponential) for t in pools):
            return None  # Their clocks would start as one cohort, and hardly any would end in time.
        if pools and not is_direct:
            limit = min(limit, REMOTE_RUN)  # The event queue keeps a clock for each token.
        name = net.places[self.place].name
        drains = [i for i, own in enumerate(all_token_changes(net)) if (own.get(name) or 0) < 0]
        usual = start_pilot(self.compiled, WARM_UP)
        target = self.target
        while 0 < 2 * target < limit:
            target = min(3 * target, limit)
            if not (marking := replace(self, target=target)._extrapolate(path)):
                break
            compiled = compile_net(with_marking(net, marking))
            rates = clock_rates(compiled) if is_direct else None
            engine = CompiledTrajectory(compiled, np.random.default_rng(0), rates, self.check)
            counts = [m[self.place] for m in self._observe(engine, min(REMOTE_RUN, target // 4))]
            if engine.time < usual.time < engine.time * FOLLOWING_RUN / max(1, engine.firings):
                # The count may act through another place, which takes many firings to follow it.
                counts = [m[self.place] for m in self._observe(engine, FOLLOWING_RUN)]
            # The run may be too short for a reset, or for the service of one huge batch.
            if (
                engine.time < usual.time
                or engine.counters()[Counter.FIRINGS, drains].sum() < MIN_DRAINED
            ):
                break
            parts = np.array_split(counts, 8)
            changes = np.subtract(engine.marking, marking)
            # Growth at the expense of another place ends when that is empty, or no longer fuller.
            is_net_growth = changes.min() > -changes[self.place] / 10
            if is_net_growth and all(parts[k].max() < parts[k + 2].min() for k in range(6)):
                return marking[self.place]
        return None

    def _progress(self, marking: Marking) -> float:
        return (marking[self.place] - self.usual) / (self.target - self.usual)

    def _climb(self, engine: CompiledTrajectory) -> tuple[list[Marking], bool]:
        """Leave the engine in an improbable but feasible state, by repeating the steps that fail.

        Returns the markings on the way, and whether progress ended early.
        """
        rng = np.random.default_rng(0)
        attempts = min(ATTEMPTS, self.max_firings // self.spacing)
        states = {self._progress(engine.marking): engine.marking}
        snapshots = dict.fromkeys(states, engine.snapshot())
        levels = list(states)
        last_record = 0
        fertile = set()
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
                states[level] = marking
                snapshots[level] = engine.snapshot()
                levels = sorted(states)
                # A snapshot can hold thousands of clocks, and deeper ones are never restored.
                snapshots = {x: snapshots[x] for x in levels[-depths.max() :]}
            if level >= 1 or attempt - last_record > ATTEMPTS / 4:
                break
        engine.restore(snapshots[levels[-1]], draws=False)
        return [states[level] for level in levels], 4 * last_record < attempts

    def _extrapolate(self, path: Sequence[Marking]) -> Marking | None:
        """Repeat a late part of a path up to the target, which preserves all place invariants."""
        net = self.compiled.net
        p = self.place
        limits = [bounds(net).most.get(place.name, math.inf) for place in net.places]
        # The last marking may be the only one in which a small place is occupied.
        for last, earlier in islice(combinations(reversed(path), 2), ATTEMPTS):
            repeats = (self.target - last[p]) // (last[p] - earlier[p]) - 1
            marking = tuple(b + repeats * (b - a) for a, b in zip(earlier, last, strict=True))
            if repeats > 0 and all(0 <= k <= n for k, n in zip(marking, limits, strict=True)):
                return marking
        return None

    def _returns(self, engine: CompiledTrajectory, is_repeat: bool = False) -> bool:
        """Return whether the count comes back, or is clearly still on its way."""
        levels = []
        for marking in self._observe(engine, self.max_firings):
            levels.append(self._progress(marking))
            if levels[-1] <= 0:
                return True
        parts = np.array_split(levels, 8)
        # If most firings leave the count unchanged, as failed retries do, the fall is short and noisy.
        steps = np.diff(levels[3 * len(levels) // 8 :])
        is_significant = -steps.sum() > 2.5 * np.linalg.norm(steps)
        if is_significant and (is_repeat or 2 * np.count_nonzero(steps) < len(steps)):
            return True
        # A random walk without drift can also fall steadily, but hardly twice in a row.
        is_steady = all(parts[k + 2].max() < parts[k].min() for k in (3, 4, 5))
        return is_steady and bool(is_significant or is_repeat or self._returns(engine, True))


def run_extreme_pilots(net: Net, check: Callable[[], None]) -> Iterator[Marking]:
    """Yield the last markings of some feasible runs with equal weights and extreme delays.

    Large nets get fewer runs, since each is compiled anew. ``check`` may raise to stop.
    """
    net = avoid_tiny_draws(net)
    for corner in range(np.clip(CORNER_SIZE // max(1, len(net.transitions)), 2, CORNERS)):
        check()
        with suppress(SpnError):  # Such a run can reach a marking that is not defined.
            variant = compile_net(favour_extremes(net, corner))
            yield start_pilot(variant, CORNER_FIRINGS, corner).marking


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
    return average_parts(start_pilot(compile_net(net, rewards), 0), firings, parts, check)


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


def temper_weights(net: Net, exponent: float) -> Net:
    """Return the net with the weights of its immediate transitions raised to a power below 1."""
    transitions = (
        t if isinstance(t, Timed) else replace(t, weight=fold(t.weight**exponent))
        for t in net.transitions
    )
    return replace(net, transitions=tuple(transitions))


def mix_in(net: Net, parts: Mapping[int, Distribution], share: float) -> Net:
    """Return the net in which some timed transitions draw a `share` of their delays from `parts`."""
    transitions = list(net.transitions)
    for i, part in parts.items():
        t = transitions[i]
        assert isinstance(t, Timed)
        mixture = Mixture(parts=((1 - share, t.distribution), (share, part)))
        transitions[i] = replace(t, distribution=mixture)
    return replace(net, transitions=tuple(transitions))


def find_spikes(
    net: Net, factors: Sequence[TimeAverage | FiringRate], firings: int
) -> list[tuple[float, float]]:
    """Return the probability and the share of the mean of each expression's unusually large values.

    They are those of the two-point distribution with the same central moments over time, or over
    the firings of a transition.
    """
    rewards = [
        replace(x, value=Binary(BinaryOp.POW, x.value, as_node(k)))
        for x in factors
        for k in range(4)
    ]
    try:
        moments = average_rewards(net, rewards, firings).reshape(-1, 4).T
    except SpnError:  # An expression need only be defined where its transition is enabled.
        return [(1.0, 0.0)] * len(factors)
    with np.errstate(all="ignore"):
        mean, square, cube = moments[1:] / moments[0]
        variance = square - mean**2
        height = (cube - 3 * mean * variance - mean**3) / variance
        spikes = zip(variance / height**2, variance / height / mean, height > mean, strict=True)
    return [(float(p), float(share)) if high else (1.0, 0.0) for p, share, high in spikes]


def count_inputs(t: Transition) -> int:
    """Return the tokens that a firing takes through arcs with constant multiplicities."""
    return sum(constant(a) or 0 for a in t.arcs if a.kind is ArcKind.INPUT)


def find_barrier(net: Net) -> int | None:
    """Return the transition that takes the most tokens, if they are many."""
    taken = [count_inputs(t) for t in net.transitions]
    return taken.index(max(taken)) if max(taken, default=0) >= MIN_BARRIER else None


def count_round_firings(compiled: CompiledNet, barrier: int, firings: int) -> int:
    """Return the firings in each round of a barrier, or 0 unless only its duration varies."""
    engine = start_pilot(compiled, 0)
    engine.take_log()
    engine.run(min(firings, 10 * MAX_LOG), math.inf)
    log = engine.take_log()
    ends = np.flatnonzero(log["transition"] == barrier)
    lengths = np.diff(ends)
    durations = np.diff(log["time"][ends])
    regular = len(lengths) > 1 and np.ptp(lengths) == 0
    return int(lengths[0]) if regular and np.ptp(durations) > 1000 * math.ulp(engine.time) else 0
