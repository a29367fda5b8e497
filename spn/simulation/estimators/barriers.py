"""Batch boundaries for nets that work in rounds.

In synchronous training, all workers compute and then all communicate. A batch with a fixed number
of firings ends anywhere in such a round, so batches vary far more than rounds do, and the interval
is needlessly wide. Batches should instead consist of whole rounds, as in the regenerative method.

Rounds arise in two ways. A *barrier* is a transition that waits for many tokens. A *population* is
many jobs that start in one place: 500 jobs whose delays vary by 0.1 % move as a wave for a long
time, although nothing synchronises them.
"""

import math
from collections.abc import Callable

import numpy as np

from spn.core.compiled import CompiledNet
from spn.core.net.model import ArcKind, Net, Transition
from spn.simulation.engines.compiled import CompiledTrajectory
from spn.simulation.engines.protocol import Counter, Engine, StopReason
from spn.simulation.record import RunLog
from spn.simulation.streams import Simulator, Stream
from spn.structural.incidence import constant

# These limits are judgements. A net beyond them gets ordinary batches, and may need a longer run.
MIN_BARRIER = 8  # tokens; a smaller barrier has rounds that are short compared with a batch
MIN_POPULATION = 64  # tokens, for the same reason
MAX_APPROACHES = 100  # steps towards the end of a batch, which never comes if the rounds cease
MAX_LOGGED_FIRINGS = 5_000_000  # bounds the memory of the pilot run
ROUNDING_ULPS = 1000  # Durations that differ by fewer units in the last place count as equal.


def count_inputs(t: Transition) -> int:
    """Return the tokens that a firing takes through arcs with constant multiplicities."""
    return sum(constant(a) or 0 for a in t.arcs if a.kind is ArcKind.INPUT)


def find_barrier(net: Net) -> int | None:
    """Return the transition that takes the most tokens, if they are many."""
    taken = [count_inputs(t) for t in net.transitions]
    return taken.index(max(taken)) if max(taken, default=0) >= MIN_BARRIER else None


def count_round_firings(
    compiled: CompiledNet, barrier: int, firings: int, *, must_vary: bool
) -> int:
    """Return the firings in each round of a barrier, or 0 if the rounds differ in that.

    With `must_vary`, the result is also 0 if all rounds take equally long.
    """
    engine = CompiledTrajectory(compiled, np.random.default_rng(0))
    # Resolve a vanishing initial marking before the log begins.
    engine.run(0, math.inf)
    engine.take_log()
    engine.run(min(firings, MAX_LOGGED_FIRINGS), math.inf)
    log = engine.take_log()
    ends = np.flatnonzero(log["transition"] == barrier)
    lengths = np.diff(ends)
    durations = np.diff(log["time"][ends])
    if len(lengths) < 2 or np.ptp(lengths):
        return 0
    if must_vary and np.ptp(durations) <= ROUNDING_ULPS * math.ulp(engine.time):
        return 0
    return int(lengths[0])


def find_population(net: Net) -> tuple[int, int] | None:
    """Return the only transition that starts the many jobs of a place, and their number."""
    place = max(net.places, key=lambda p: p.initial, default=None)
    if place is None or place.initial < MIN_POPULATION:
        return None
    arcs = ((i, a) for i, t in enumerate(net.transitions) for a in t.arcs if a.place == place.name)
    consumers = [i for i, a in arcs if a.kind is ArcKind.INPUT]
    return (consumers[0], place.initial) if len(consumers) == 1 else None


class WaveStream(Stream):
    """A run whose batches end when half of a population has started another round.

    Jobs with nearly equal delays stay together for a long time. Batches that cut this wave at
    varying points would look noisy, or as if they drifted.
    """

    def __init__(
        self,
        simulator: Simulator,
        number: int,
        engine: Engine | None = None,
        track: RunLog | None = None,
        batch: int = 1,
    ) -> None:
        super().__init__(simulator, number, batch, engine, track)
        population = find_population(simulator.net)
        assert population is not None
        self._start, self._jobs = population

    @property
    def maker(self) -> Callable[[Simulator, int, Engine, RunLog], Stream]:
        """A factory for streams with the same boundaries."""
        return WaveStream

    def complete(self, engine: Engine) -> bool:
        """Advance to the middle of a round, unless the rounds have ceased."""
        for _ in range(MAX_APPROACHES):
            started = int(engine.counters()[Counter.FIRINGS, self._start])
            missing = (self._jobs // 2 - started) % self._jobs
            if not missing:
                break
            # A firing starts at most one job, so this many firings do not pass the boundary.
            if self.simulator.run(engine, missing, math.inf) is StopReason.STILL:
                return False
        return True
