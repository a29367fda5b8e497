"""Independent runs of the recursion, in this process or on an executor."""

import math
import pickle
from collections.abc import Sequence
from functools import lru_cache

import numpy as np

from spn import kernels
from spn.core.arrays import Floats
from spn.core.net.model import Net
from spn.simulation.control import Control, SimulationStoppedError
from spn.simulation.executors import WorkUnit, run_units
from spn.simulation.max_plus.delays import DelaySampler, Streams
from spn.simulation.max_plus.graph import NoRecursionError, PrecedenceGraph
from spn.simulation.record import FinalState, Replication

BLOCK = 2**19  # firings that are computed at a time
OBSERVED_AT = (1, 2, 4)  # multiples of the warm-up
NO_MARKING = FinalState(key=None, marking=(), absorbed=False, size=0)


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


class Runner:
    """Computes the runs of one net.

    Attributes
    ----------
    rewards : ndarray, shape (rewards, 2 + edges)
        The reward per second, per cycle, and per second of waiting on each edge.
    """

    def __init__(self, net: Net, graph: PrecedenceGraph, rewards: Floats, seed: int) -> None:
        self.net = net
        self.graph = graph
        self.rewards = rewards
        self.seed = seed
        self.sampler = DelaySampler(graph)
        self.firings_per_cycle = int(graph.widths.sum())

    def run_all(self, count: int, warm_up: int, control: Control) -> Floats:
        """Return the observations of `count` runs, reusing those in the checkpoint.

        The shape is (count, 3, columns), for the three points in ``OBSERVED_AT``. The columns are
        the time, the total of each reward, and the latest and the mean end of each operation.
        """
        done = control.record.section() if control.record is not None else {}
        firings = OBSERVED_AT[-1] * warm_up * self.firings_per_cycle
        if any(run.firings != firings for run in done.values()):  # Another release planned them.
            done.clear()
        control.count(sum(run.firings for run in done.values()))
        missing = [number for number in range(count) if number not in done]
        if control.backend is None:
            for number in missing:
                done[number] = self.run(number, warm_up, control)
        else:
            self._run_remotely(missing, warm_up, control, done)
        return np.array([done[number].row for number in range(count)])

    def _run_remotely(
        self, numbers: Sequence[int], warm_up: int, control: Control, done: dict[int, Replication]
    ) -> None:
        def take(k: int, run: Replication | None) -> None:
            if run is None:
                raise SimulationStoppedError
            done[numbers[k]] = run
            control.count(run.firings)

        payload = pickle.dumps((self.net, self.rewards, self.seed))
        seconds = control.max_seconds - control.seconds()
        units = [WorkUnit(_run_unit, (payload, number, warm_up, seconds)) for number in numbers]
        assert control.backend is not None
        run_units(control.backend, units, control, take)

    def run(self, number: int, warm_up: int, control: Control) -> Replication:
        """Compute the run with the given number."""
        state = State(self.graph, self.rewards)
        recursion = kernels.Recursion(self.graph, self.sampler, state)
        streams = Streams((self.seed, number))
        block = math.ceil(BLOCK / self.firings_per_cycle)
        cycle = 0
        observations = []
        for multiple in OBSERVED_AT:
            while cycle < multiple * warm_up:
                control.check()
                draws = self.sampler.draw(streams, min(block, multiple * warm_up - cycle))
                if (overtaken := recursion.advance(draws, cycle)) >= 0:
                    name = self.graph.operations[overtaken].name
                    raise NoRecursionError(f"jobs of different cycles meet at {name}")
                control.count(len(draws) * self.firings_per_cycle)
                cycle += len(draws)
            observations.append(self._observe(state, cycle))
        firings = cycle * self.firings_per_cycle
        return Replication(row=np.array(observations), end=NO_MARKING, firings=firings, drew=True)

    def _observe(self, state: State, cycle: int) -> Floats:
        offsets = self.graph.offsets
        latest = np.maximum.reduceat(state.ends, offsets[:-1])
        time = latest.max()
        if not math.isfinite(time):
            raise NoRecursionError("a run took an infinite time")
        mean = np.add.reduceat(state.ends, offsets[:-1]) / np.diff(offsets)
        totals = self.rewards @ np.concatenate([[time, cycle], state.waits])
        return np.concatenate([[time], totals, latest, mean])


@lru_cache(maxsize=4)
def _load_runner(payload: bytes) -> Runner:
    net, rewards, seed = pickle.loads(payload)
    return Runner(net, PrecedenceGraph(net), rewards, seed)


def _run_unit(payload: bytes, number: int, warm_up: int, seconds: float) -> Replication | None:
    """Compute a run on a worker; return None at the time limit."""
    control = Control(n_jobs=1, max_seconds=seconds, max_firings=math.inf)
    try:
        return _load_runner(payload).run(number, warm_up, control)
    except SimulationStoppedError:
        return None
