"""Throughputs and their intervals from independent runs of the recursion."""

from __future__ import annotations

import math
from collections.abc import Iterable, Iterator, Sequence
from functools import cached_property
from typing import Any

import numpy as np

from spn import kernels
from spn.core.expr.linear import linear_form
from spn.core.expr.nodes import Node
from spn.core.measure import FiringRate, Reward, RunningClocks, TimeAverage
from spn.core.net.model import transition_index
from spn.simulation.common_random_numbers import describe_replications
from spn.simulation.control import Control, SimulationStoppedError
from spn.simulation.engines.protocol import Counter, Floats
from spn.simulation.estimators.base import Estimation
from spn.simulation.estimators.batch_means import Outcome, Sample
from spn.simulation.estimators.convergence.facts import Problem, Severity
from spn.simulation.estimators.convergence.tails import check_moments, check_tails
from spn.simulation.estimators.value_ranges import ValueRanges
from spn.simulation.max_plus.delays import DelaySampler, Streams
from spn.simulation.max_plus.graph import NoRecursionError, PrecedenceGraph
from spn.simulation.streams import EngineChoice

RUNS = 16
FIRST_FIRINGS = 2**12  # of a warm-up; fewer would cost about as much time
BLOCK = 2**19  # firings that are computed at a time


class State:
    """What the kernel keeps of a run.

    Attributes
    ----------
    ends : ndarray
        The ends of recent cycles, laid out as the graph describes.
    row_starts : ndarray, shape (2, shared draws)
        The latest start that used each draw, in even and in odd cycles.
    waits : ndarray, shape (edges,)
        The mean seconds that the tokens of a cycle spent on each edge that ``is_measured``, summed
        over the cycles.
    """

    def __init__(self, graph: PrecedenceGraph, rewards: Floats) -> None:
        self.ends = np.zeros(graph.offsets[-1])
        self.row_starts = np.zeros((2, (graph.rows + graph.widths).max()))
        self.waits = np.zeros(len(graph.sources))
        self.is_measured = rewards[:, 2:].any(axis=0).astype(np.int64)


class Runs:
    """Collects independent runs, whose first quarter is a warm-up.

    Longer runs start anew, so that only one run at a time needs memory.

    Attributes
    ----------
    rewards : ndarray, shape (rewards, 2 + edges)
        The reward per second, per cycle, and per second of waiting on each edge.
    cycles : int
        The measured cycles of all runs in the last sample.
    bias : float
        The relative error due to where these begin and end.
    """

    def __init__(
        self, graph: PrecedenceGraph, rewards: Floats, seed: int, control: Control
    ) -> None:
        self.graph = graph
        self.rewards = rewards
        self.seed = seed
        self.control = control
        self.sampler = DelaySampler(graph)
        self.firings_per_cycle = int(graph.widths.sum())
        # With powers of two, similar nets measure the same cycles, which keeps them paired.
        self.warm_up = _round_up(
            max(2 * graph.lags.max() - 1, FIRST_FIRINGS / self.firings_per_cycle)
        )
        self.cycles = 0
        self.bias = 0.0
        self._sample: Sample | None = None

    def extend(self) -> None:
        """Simulate runs of the planned length."""
        starts, ends, waits = map(np.array, zip(*map(self._run, range(RUNS)), strict=True))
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
        totals = np.column_stack([durations, np.full(RUNS, measured), waits])
        rows = np.column_stack([durations, totals @ self.rewards.T])
        self._sample = Sample(
            rows=rows,
            each=rows,
            streams=RUNS,
            replications=RUNS,
            batches=1,
            warm_up=float(starts.max(axis=1).mean()),
            exposure=float(durations.sum()),
        )

    def _run(self, number: int) -> tuple[Floats, Floats, Floats]:
        """Return each operation's latest end before and after the measured cycles, and the waits."""
        state = State(self.graph, self.rewards)
        recursion = kernels.Recursion(self.graph, self.sampler, state)
        streams = Streams((self.seed, number))
        self._advance(recursion, streams, 0, self.warm_up)
        starts = np.maximum.reduceat(state.ends, self.graph.offsets[:-1])
        state.waits[:] = 0.0
        self._advance(recursion, streams, self.warm_up, 4 * self.warm_up)
        return starts, np.maximum.reduceat(state.ends, self.graph.offsets[:-1]), state.waits

    def _advance(
        self, recursion: kernels.Recursion, streams: Streams, start: int, stop: int
    ) -> None:
        control = self.control
        block = math.ceil(BLOCK / self.firings_per_cycle)
        for cycle in range(start, stop, block):
            # The collector plans for the limit on firings, which must not lose the first sample.
            if control.interrupted or control.seconds() > control.max_seconds:
                raise SimulationStoppedError
            control.tick()
            draws = self.sampler.draw(streams, min(block, stop - cycle))
            if (overtaken := recursion.advance(draws, cycle)) >= 0:
                name = self.graph.operations[overtaken].name
                raise NoRecursionError(f"jobs of different cycles meet at {name}")
            control.count(len(draws) * self.firings_per_cycle)

    def grow(self, factors: Sequence[float]) -> bool:
        """Plan longer runs; return False if the limit on firings does not allow them."""
        self.warm_up *= _round_up(max(factors))
        planned = RUNS * 4 * self.warm_up * self.firings_per_cycle
        return self.control.firings + planned <= self.control.max_firings

    def sample(self) -> Sample | None:
        """Return one row for each of the last complete runs."""
        return self._sample


def _round_up(value: float) -> int:
    """Return the next power of two."""
    return 1 << math.ceil(math.log2(value))


class MaxPlusEstimation(Estimation):
    """Estimates throughputs, utilisations and mean token counts. The net may be folded.

    Any step may raise NoRecursionError.
    """

    @cached_property
    def _precedence(self) -> PrecedenceGraph:
        return PrecedenceGraph(self.model.net)

    @cached_property
    def _firings(self) -> Floats:
        """The firings of each transition in a cycle, for all its replicas together."""
        widths = {v.name: v.width for v in self._precedence.operations}
        return np.array([widths[t.name] for t in self.model.net.transitions], dtype=np.float64)

    def _set_up(self, engine: EngineChoice) -> None:
        self.graph = None
        self.proofs = ValueRanges(None, closed=True)
        rewards = np.zeros((len(self.rewards), 2 + len(self._precedence.sources)))
        for reward, row in zip(self.rewards, rewards, strict=True):
            self._express(reward, row)
        self.reason = "long-run averages, by independent runs of the max-plus recursion"
        self._runs = Runs(self._precedence, rewards, self.options.seed, self.control)
        # Without randomness, the recursion pays only if it avoids writing out the replicas.
        if not (self._runs.sampler.size or self.model.net.folding):
            raise NoRecursionError("no delay is random")

    def _express(self, reward: Reward, row: Floats) -> None:
        """Fill a row of ``Runs.rewards``. Averages follow from Little's law."""
        places = self._precedence.places
        form = linear_form(reward.value) if isinstance(reward, TimeAverage | FiringRate) else None
        match reward:
            case FiringRate(transition=name) if form and not form[0]:
                row[1] = self._count_own_firings(name) * form[1]
            case RunningClocks(transition=name):
                delay = self.facts.mean_delays[transition_index(self.model.net)[name]]
                row[1] = self._count_own_firings(name) * delay
            case TimeAverage() if form and form[0].keys() <= places.keys():
                row[0] = form[1]
                for place, coefficient in form[0].items():
                    edge, tokens = places[place]
                    row[2 + edge] = coefficient * tokens
            case _:
                raise NoRecursionError(
                    "a measure needs more than throughputs and mean token counts"
                )

    def _count_own_firings(self, transition: str) -> float:
        """Return the firings in a cycle; in a folded net, those of one replica."""
        net = self.model.net
        return 1.0 if net.folding else float(self._firings[transition_index(net)[transition]])

    def _sample(self) -> Outcome | None:
        return self._collect(self._runs)

    def _check_ergodicity(self, sample: Outcome) -> None:
        """Accept all runs: a strongly connected graph has a single cycle time."""

    def _may_vary(self, p: object, value: float) -> bool:
        return False  # Every operation runs in every cycle.

    def _may_pause(self, p: object) -> bool:
        return False  # The rule on tails covers the long delays that were not drawn.

    def _list_magnitudes(self) -> dict[str, Node]:
        return {}  # They may need the mean of an absolute value.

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
