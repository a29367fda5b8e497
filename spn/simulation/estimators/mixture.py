"""Long-run averages of a net with several known recurrent classes.

The probability of each class is computed exactly if possible, and otherwise estimated from short
runs. An absorbing class has the values of its marking, and every other class is estimated by batch
means. These sources are independent, so their jackknife variances add up.

This is stratified sampling with the classes as strata. If a net deadlocks with the probability 0.75
and otherwise fires once in 3 s, its throughput is 0.75 * 0 + 0.25 / 3. The rewards are mixed first,
and a measure is a function of the mixture. A class is *live* if it is not absorbing.
"""

import math
from collections.abc import Mapping, Sequence
from functools import partial

import numpy as np

from spn.core.arrays import Floats
from spn.core.immutable import immutable
from spn.core.measure import Reward, RunningClocks, TimeAverage
from spn.core.net import semantics
from spn.core.net.model import Marking, Net, transition_index
from spn.simulation.engines.protocol import Engine, StopReason
from spn.simulation.engines.rewards import evaluate_reward
from spn.simulation.estimators.absorption import absorption_probabilities, entry_markings
from spn.simulation.estimators.activity import Activity
from spn.simulation.estimators.batch_means import (
    FIRST_BATCH,
    MIN_GROWTH,
    REPLICATIONS,
    STREAMS,
    Batches,
    NotErgodicError,
)
from spn.simulation.estimators.intervals import (
    Function,
    Interval,
    VarianceComponent,
    averages,
    combine_variances,
    jackknife,
)
from spn.simulation.estimators.recurrent_classes import MarkingGraph
from spn.simulation.estimators.samples import ClassEstimate, Sample
from spn.simulation.parallel import ReplicationRunner
from spn.simulation.record import FinalState
from spn.simulation.remote import Replicator
from spn.simulation.streams import FRESH, Simulator, Stream

# Each live class needs its own long runs, so a net with more of them uses replications instead.
# This limit and the next are judgements.
MAX_CLASSES = 16
# If timing may keep a run out of all closed classes, it is taken to do so after this many firings.
MAX_TRANSIENT_FIRINGS = 2**14


class NoClassReachedError(NotErgodicError):
    """Timing keeps a run out of all closed classes."""


@immutable(kw_only=True)
class ClassMixture:
    """A sample that weights the recurrent classes by their probabilities.

    ``ends`` counts the runs that reached each class, if the probabilities are estimated. ``live``
    holds the sample of each live class, and ``absorbing`` the values of each absorbing one.
    """

    probabilities: Floats
    ends: Floats | None
    live: dict[int, Sample]
    absorbing: dict[int, Floats]
    members: tuple[tuple[Marking, int], ...]  # of each class: a marking, and how many there are
    replications: int
    batches: int = 0
    warm_up: float = 0.0
    warmed: bool = True
    forgets_slowly: bool = False
    halves: float = 0.0
    exposure: float = 0.0  # unknown, because it differs between classes
    streams: int = 1
    random: bool = True
    activity: tuple[tuple[Activity, ...], ...] = ()
    disagree: bool = False

    def averages(self) -> Floats:
        return self._mix(self.probabilities, self._class_means())

    def _class_means(self) -> dict[int, Floats]:
        return {**self.absorbing, **{c: averages(s.rows) for c, s in self.live.items()}}

    def _mix(self, probabilities: Floats, class_means: dict[int, Floats]) -> Floats:
        return np.asarray(
            sum(probabilities[c] * x for c, x in class_means.items() if probabilities[c] > 0),
            dtype=np.float64,
        )

    def interval(
        self, function: Function, confidence: float, magnitude: Function | None = None
    ) -> Interval:
        class_means = self._class_means()
        mixed = self._mix(self.probabilities, class_means)
        centre = function(mixed)
        parts = []
        samples = sum(len(s.rows) for s in self.live.values())
        if self.ends is not None:
            parts.append(self._probability_variance(function, class_means))
            samples += self.replications
        parts += [self._class_variance(c, function, class_means, centre) for c in self.live]
        size = magnitude(mixed) if magnitude is not None else 0.0
        return combine_variances(centre, parts, confidence, samples=samples, magnitude=size)

    def _probability_variance(
        self, function: Function, class_means: dict[int, Floats]
    ) -> VarianceComponent:
        """Apply the jackknife to the class counts; runs in the same class share a pseudo-value."""
        assert self.ends is not None
        n = float(self.ends.sum())
        seen = np.flatnonzero(self.ends)
        leave_one_out = []
        for c in seen:
            left = self.ends.copy()
            left[c] -= 1
            leave_one_out.append(function(self._mix(left / (n - 1), class_means)))
        weights = self.ends[seen]
        if not np.isfinite(leave_one_out).all():
            return VarianceComponent(variance=math.nan, freedom=n - 1)
        mean = np.average(leave_one_out, weights=weights)
        variance = (n - 1) / n * float((weights * (np.array(leave_one_out) - mean) ** 2).sum())
        return VarianceComponent(variance=variance, freedom=n - 1)

    def _class_variance(
        self, c: int, function: Function, class_means: dict[int, Floats], centre: float
    ) -> VarianceComponent:
        """Apply the jackknife to the batches of class `c`, with all other sources held fixed."""
        sample = self.live[c]
        return jackknife(
            sample.rows,
            lambda x: function(self._mix(self.probabilities, {**class_means, c: x})),
            centre,
            streams=sample.streams,
            later=sample.later,
        )

    def constant(self, column: int) -> float | None:
        """Return the value of a reward if it is the same in all rows and classes, else None."""
        values = {s.constant(column) for s in self.live.values()} | {
            float(x[column]) for x in self.absorbing.values()
        }
        return values.pop() if len(values) == 1 else None

    def groups(self) -> list[ClassEstimate]:
        class_means = self._class_means()
        reached = [c for c in class_means if self.probabilities[c] > 0]
        return [
            ClassEstimate(
                probability=float(self.probabilities[c]),
                marking=self.members[c][0],
                absorbed=c in self.absorbing,
                size=self.members[c][1],
                averages=class_means[c],
            )
            for c in sorted(reached, key=lambda c: -self.probabilities[c])
        ]


class MixtureCollector:
    """Collects a :class:`ClassMixture`.

    The sources of variance are the class probabilities, if estimated, and then each live class.
    """

    def __init__(self, simulator: Simulator, graph: MarkingGraph, warmup: float | None) -> None:
        self.simulator = simulator
        self.graph = graph
        self.warmup = warmup
        self.class_of = graph.class_of()
        self.exact = absorption_probabilities(graph)
        self.ends: dict[int, int] = {}  # of each run, its class
        self.arrivals = ReplicationRunner(
            simulator,
            partial(
                run_to_class,
                class_of=self.class_of,
                max_firings=MAX_TRANSIENT_FIRINGS if graph.evadable else None,
            ),
        )
        self.count = REPLICATIONS
        self.live: dict[int, Batches] = {}
        self.absorbing = {
            c: absorbing_values(simulator.net, simulator.rewards, next(iter(k.markings)))
            for c, k in enumerate(graph.closed)
            if k.absorbing
        }

    def extend(self) -> None:
        """Simulate the planned work of every source."""
        if self.exact is None:
            self._sample_classes()
        else:
            self._start_in_classes(self.exact)
        for batches in self.live.values():
            batches.extend()

    def grow(self, factors: Sequence[float]) -> bool:
        """Plan more work for each source; return False if the limit on firings allows none."""
        sources = len(self.live)
        if self.exact is None:  # The absorption probabilities are estimated too.
            sources += 1
        class_factors = list(factors) if len(factors) == sources else [max(factors)] * sources
        grown = False
        if self.exact is None:
            factor = class_factors.pop(0)
            if factor > 1:
                self.count = math.ceil(self.count * max(factor, MIN_GROWTH))
                grown = True
        for batches, factor in zip(self.live.values(), class_factors, strict=True):
            grown |= factor > 1 and batches.grow([factor])
        return grown

    def sample(self) -> ClassMixture | None:
        samples = {c: b.sample() for c, b in self.live.items()}
        # Count runs only up to the first unfinished one, or classes that are reached fast would
        # gain.
        done = next((k for k in range(len(self.ends) + 1) if k not in self.ends), 0)
        counts = None
        probabilities = self.exact
        if probabilities is None:
            if done < 2:
                return None
            counts = np.bincount(
                [self.ends[k] for k in range(done)], minlength=len(self.graph.closed)
            )
            probabilities = counts / counts.sum()
        live = {c: s for c, s in samples.items() if s is not None}
        if any(
            p > 0 and c not in live and c not in self.absorbing for c, p in enumerate(probabilities)
        ):
            return None
        return ClassMixture(
            probabilities=probabilities,
            ends=None if counts is None else counts.astype(np.float64),
            live=live,
            absorbing=self.absorbing,
            members=tuple((min(k.markings), len(k.markings)) for k in self.graph.closed),
            replications=done if counts is not None else sum(s.replications for s in live.values()),
            batches=sum(s.batches for s in live.values()),
            warm_up=max((s.warm_up for s in live.values()), default=0.0),
            halves=max((s.halves for s in live.values()), default=0.0),
            warmed=all(s.warmed for s in live.values()),
            forgets_slowly=any(s.forgets_slowly for s in live.values()),
            activity=tuple(runs for s in live.values() for runs in s.activity),
            disagree=any(s.disagree for s in live.values()),
            random=counts is None
            or any(s.random for s in live.values())
            or any(f.drew for f in self.arrivals.done.values()),
        )

    def _start_in_classes(self, probabilities: Floats) -> None:
        """Start long runs in the entry markings of each class, where no clock has an age."""
        for c in np.flatnonzero(probabilities).tolist():
            if c in self.live or c in self.absorbing:
                continue
            starts = entry_markings(self.graph, c)
            simulators = [self.simulator.starting_in(m) for m in starts[:STREAMS]]
            streams = [
                Stream(simulators[k % len(simulators)], c * STREAMS + k, FIRST_BATCH)
                for k in range(STREAMS)
            ]
            self.live[c] = Batches(self.simulator, self.warmup, streams)

    def _sample_classes(self) -> None:
        """Run replications into their classes, and continue the first in each as its long runs."""
        self.arrivals.run([k for k in range(self.count) if k not in self.ends])
        self.ends.update((k, int(run.row[0])) for k, run in self.arrivals.done.items())
        for c in sorted(set(self.ends.values()) - set(self.live) - set(self.absorbing)):
            first = [k for k in sorted(self.ends) if self.ends[k] == c][:STREAMS]
            streams = [
                Stream(self.simulator, k, FIRST_BATCH, self._replay_arrival(k)) for k in first
            ]
            for stream in streams:
                stream.start = partial(self._enter_class, c)
            self.live[c] = Batches(self.simulator, self.warmup, streams)

    def _replay_arrival(self, k: int) -> Engine:
        """Replay run ``k`` up to its arrival in a class, or replace it if it is inherited."""
        engine = self.simulator.trajectory(k)
        engine.run(self.arrivals.done[k].firings, math.inf)
        if self.class_of.get(engine.marking) == self.ends[k]:
            return engine
        return self._enter_class(self.ends[k], k + FRESH)

    def _enter_class(self, c: int, number: int) -> Engine:
        """Return the first run that reaches a class, trying unused streams from `number` on."""
        replicate = self.arrivals.task(self.simulator)
        while True:
            engine = self.simulator.trajectory(number)
            if replicate(engine)[1].key == c:
                return engine
            number += FRESH**3  # Handovers use the multiples of FRESH below this.


def run_to_class(
    simulator: Simulator, class_of: Mapping[Marking, int], max_firings: int | None = None
) -> Replicator:
    """Return a task that runs until the marking is in ``class_of`` and reports its class.

    A class is never left, so it is enough to check at doubling intervals. After ``max_firings`` firings
    the task raises :class:`NoClassReachedError`.
    """

    def replicate(engine: Engine) -> tuple[Floats, FinalState]:
        firings = 1
        while True:
            absorbed = simulator.run(engine, firings, math.inf) is StopReason.STILL
            c = class_of.get(engine.marking)
            if c is not None:
                return np.array([float(c)]), FinalState(
                    key=c, marking=engine.marking, absorbed=absorbed, size=0
                )
            if absorbed:
                raise NotErgodicError("a run stopped in a marking that is not absorbing")
            if max_firings is not None and firings > max_firings:
                raise NoClassReachedError("a run did not reach a recurrent class")
            firings *= 2

    return replicate


def absorbing_values(net: Net, rewards: Sequence[Reward], marking: Marking) -> Floats:
    """Return the values of the rewards in an absorbing marking."""
    rules = semantics.rules(net)
    index = transition_index(net)

    def value(reward: Reward) -> float:
        match reward:
            case TimeAverage(value=v):
                return evaluate_reward(rules, v, marking)
            case RunningClocks(transition=t):
                return float(semantics.running_clocks(rules, index[t], marking))
        return 0.0  # no link is used, nothing fires

    return np.array([value(reward) for reward in rewards], dtype=np.float64)
