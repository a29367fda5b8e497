"""Throughputs and their intervals from independent runs of the recursion."""

from __future__ import annotations

import math
from collections.abc import Iterable, Iterator, Sequence
from functools import cached_property
from typing import Any

import numpy as np

from spn import kernels
from spn.core.expr.nodes import constant
from spn.core.measure import FiringRate
from spn.core.net.model import transition_index
from spn.simulation.common_random_numbers import describe_replications
from spn.simulation.control import Control, SimulationStoppedError
from spn.simulation.engines.protocol import Counter, Floats
from spn.simulation.estimators.base import Estimation
from spn.simulation.estimators.batch_means import Outcome, Sample
from spn.simulation.estimators.convergence.facts import MIN_FIRINGS, RUN_LONGER, Problem, Severity
from spn.simulation.estimators.convergence.tails import check_moments, check_tails
from spn.simulation.estimators.value_ranges import ValueRanges
from spn.simulation.max_plus.delays import DelaySampler, Streams
from spn.simulation.max_plus.graph import NoRecursionError, PrecedenceGraph
from spn.simulation.streams import EngineChoice

RUNS = 16
MIN_WARM_UP = 2  # cycles
FIRST_FIRINGS = 2**12  # of a warm-up; fewer would cost about as much time
BLOCK = 2**19  # delays that are drawn at a time


class Run:
    """One trajectory. ``history`` has the latest end of each operation after some cycles."""

    def __init__(self, graph: PrecedenceGraph, streams: Streams) -> None:
        self.graph = graph
        self.streams = streams
        self.cycles = 0
        self.history: dict[int, Floats] = {}
        depth = graph.lags.max() + 1
        self._ends = np.zeros((depth, graph.offsets[-1]))
        self._latest = np.zeros((depth, len(graph.operations)))
        self._row_starts = np.zeros((depth, graph.rows.max() + 2))

    def advance(self, cycles: int, sampler: DelaySampler, control: Control) -> None:
        """Continue until the run has this many cycles."""
        block = math.ceil(BLOCK / self.graph.offsets[-1])
        while self.cycles < cycles:
            # The collector plans for the limit on firings, which must not lose the first sample.
            if control.interrupted or control.seconds() > control.max_seconds:
                raise SimulationStoppedError
            control.tick()
            delays = sampler.draw(self.streams, min(block, cycles - self.cycles))
            overtaken = kernels.advance_cycles(
                self.graph, delays, self._ends, self._latest, self._row_starts, self.cycles
            )
            if overtaken >= 0:
                name = self.graph.operations[overtaken].name
                raise NoRecursionError(f"jobs of different cycles meet at {name}")
            control.count(delays.size)
            self.cycles += len(delays)
        self.history.setdefault(cycles, self._latest[(cycles - 1) % len(self._latest)].copy())


class Runs:
    """Collects independent runs, whose length doubles and whose first quarter is a warm-up.

    Attributes
    ----------
    cycles : int
        The measured cycles of all runs in the last sample.
    bias : float
        The relative error due to where these begin and end.
    """

    def __init__(
        self, graph: PrecedenceGraph, rewards: Floats, seed: int, control: Control
    ) -> None:
        """`rewards` are the totals per cycle."""
        self.rewards = rewards
        self.control = control
        self.sampler = DelaySampler(graph)
        self.runs = [Run(graph, Streams((seed, k))) for k in range(RUNS)]
        shortest = max(MIN_WARM_UP * graph.lags.max(), FIRST_FIRINGS / graph.offsets[-1])
        # With powers of two, similar nets measure the same cycles, which keeps them paired.
        self.warm_up = 2 ** math.ceil(math.log2(shortest))
        self.cycles = 0
        self.bias = 0.0

    def extend(self) -> None:
        """Simulate the planned cycles."""
        for run in self.runs:
            for multiple in (1, 2, 4):
                run.advance(multiple * self.warm_up, self.sampler, self.control)

    def grow(self, factors: Sequence[float]) -> bool:
        """Plan runs of twice the length; return False if the limit on firings does not allow it."""
        self.warm_up *= 2
        return 2 * self.control.firings < self.control.max_firings

    def sample(self) -> Sample | None:
        """Return one row per run, or None if the planned cycles are incomplete."""
        if self.runs[-1].cycles < 4 * self.warm_up:
            return None
        starts = np.array([run.history[self.warm_up] for run in self.runs])
        ends = np.array([run.history[4 * self.warm_up] for run in self.runs])
        durations = ends.max(axis=1) - starts.max(axis=1)
        if not (np.isfinite(durations).all() and durations.all()):
            raise NoRecursionError("a run took no time, or an infinite time")
        # In the steady state, all operations take equally long for the same number of cycles.
        mismatch = abs((ends - starts).mean(axis=0) / durations.mean() - 1).max()
        # A small mismatch is mostly noise, so it is added to the sampling error in quadrature.
        error = float(2 * durations.std(ddof=1) / durations.mean()) / math.sqrt(RUNS)
        self.bias = math.hypot(mismatch, error) - error
        measured = 3 * self.warm_up
        self.cycles = RUNS * measured
        rows = np.column_stack([durations, np.tile(measured * self.rewards, (RUNS, 1))])
        return Sample(
            rows=rows,
            each=rows,
            streams=RUNS,
            replications=RUNS,
            batches=1,
            warm_up=float(starts.max(axis=1).mean()),
            exposure=float(durations.sum()),
        )


class MaxPlusEstimation(Estimation):
    """Estimates functions of long-run throughputs. Any step may raise NoRecursionError."""

    @cached_property
    def _precedence(self) -> PrecedenceGraph:
        return PrecedenceGraph(self.model.net)

    @cached_property
    def _firings(self) -> Floats:
        """The mean firings of each transition in a cycle."""
        index = transition_index(self.model.net)
        firings = np.zeros(len(index))
        for operation in self._precedence.operations:
            for t, probability in zip(operation.branches, operation.probabilities(), strict=True):
                firings[index[t.name]] = operation.width * probability
        return firings

    def _set_up(self, engine: EngineChoice) -> None:
        self.graph = None
        self.proofs = ValueRanges(None, closed=True)
        index = transition_index(self.model.net)
        columns = []
        for reward in self.rewards:
            if not (isinstance(reward, FiringRate) and constant(reward.value) == 1):
                raise NoRecursionError("a measure needs more than long-run throughputs")
            columns.append(index[reward.transition])
        self.reason = "long-run averages, by independent runs of the max-plus recursion"
        self._runs = Runs(self._precedence, self._firings[columns], self.options.seed, self.control)

    def _sample(self) -> Outcome | None:
        return self._collect(self._runs)

    def _check_ergodicity(self, sample: Outcome) -> None:
        """Accept all runs: a strongly connected graph has a single cycle time."""

    def _may_vary(self, p: object, value: float) -> bool:
        return False  # Every operation runs in every cycle.

    def _apply_rules(self, sample: Outcome) -> Iterator[Problem]:
        facts = self.facts
        firings = self._runs.cycles * self._firings
        counters = np.zeros((len(Counter), len(firings)))
        counters[Counter.FIRINGS] = firings
        counters[Counter.STARTS] = np.where(facts.variances > 0, firings, 0.0)
        counters[Counter.CLOCK_TIME] = firings * facts.mean_delays
        yield from check_moments(facts, counters, running=np.ones(len(firings)))
        yield from check_tails(facts, counters, sample.exposure)
        measures = frozenset(self.functions)
        yield Problem(Severity.MINOR, "", measures, self._runs.bias)
        # Only the branches of choices can be rare events.
        index = transition_index(self.model.net)
        branches = [
            index[t.name] for v in self._precedence.operations if v.choice for t in v.branches
        ]
        pooled = facts.pool(firings)
        rare = [i for i in branches if pooled[i] < MIN_FIRINGS]
        share = min(1.0, counters[Counter.CLOCK_TIME, rare].sum() / sample.exposure)
        if share > facts.negligible:
            longest = max(rare, key=lambda i: counters[Counter.CLOCK_TIME, i])
            message = (
                f"{facts.family_name(longest)} fired too rarely to know its effect; {RUN_LONGER}"
            )
            yield Problem(
                Severity.UNSAMPLED, message, measures, share, MIN_FIRINGS / pooled[longest]
            )
        else:
            yield Problem(Severity.MINOR, "", measures, share)

    def _describe_method(self) -> str:
        return "max-plus recursion"

    def _details(self, sample: Outcome) -> dict[str, Any]:
        return {
            **super()._details(sample),
            **describe_replications(self, sample),
            "simulated_time": sample.exposure + RUNS * sample.warm_up,
        }

    def _note_ties(self) -> Iterable[str]:
        return ()  # Without races, ties decide nothing.
