"""Distribution of long runs and replications over local threads or an executor."""

from __future__ import annotations

from collections import deque
from collections.abc import Sequence
from threading import Lock

from spn.simulation.executors import WorkUnit, run_units
from spn.simulation.record import Replication, RunLog
from spn.simulation.remote import (
    Segment,
    Task,
    remaining_budget,
    run_replication,
    run_replication_group,
    run_segment,
    serialize_simulator,
)
from spn.simulation.streams import CHUNK, Simulator, Stream

GROUPS_PER_WORKER = 4  # small groups keep workers from idling at the end
MIN_THREADED = 5_000  # firings per replication


def _is_remote(simulator: Simulator) -> bool:
    return simulator.control.backend is not None and simulator.engine != "python"


def extend(simulator: Simulator, streams: Sequence[Stream], count: int) -> None:
    """Extend each long run to ``count`` batches."""
    for s in streams:
        s.extend(count, simulate=False)
    waiting = [s for s in streams if not s.absorbed and len(s.rows) < count]
    if _is_remote(simulator) and all(s.TRACED for s in waiting):
        _extend_remotely(simulator, waiting, count)
    elif simulator.control.n_jobs < len(waiting):
        _take_turns(simulator, waiting, count)
    else:
        simulator.each(lambda k: waiting[k].extend(count), range(len(waiting)))


def _take_turns(simulator: Simulator, streams: Sequence[Stream], count: int) -> None:
    """Share few threads among the runs, always advancing the shortest, so that all end together."""
    free = list(streams)
    lock = Lock()

    def work(_: int) -> None:
        while True:
            with lock:
                if not free:
                    return  # the others are being run
                s = min(free, key=lambda s: len(s.rows))
                free.remove(s)
            s.extend(min(count, len(s.rows) + max(1, CHUNK // s.batch)))
            if len(s.rows) < count and not s.absorbed:
                with lock:
                    free.append(s)

    simulator.each(work, range(simulator.control.n_jobs))


def _extend_remotely(simulator: Simulator, streams: Sequence[Stream], count: int) -> None:
    def unit(s: Stream) -> WorkUnit:
        return WorkUnit(
            run_segment,
            (
                serialize_simulator(s.simulator),
                _next_segment(s, count),
                remaining_budget(simulator.control),
            ),
        )

    def take(k: int, log: RunLog) -> WorkUnit | None:
        s = streams[k]
        assert s.track is not None
        s.track.join(log)
        s.extend(count, simulate=False)
        return None if s.absorbed or len(s.rows) >= count else unit(s)

    assert simulator.control.backend is not None
    run_units(simulator.control.backend, [unit(s) for s in streams], simulator.control, take)


def _next_segment(s: Stream, count: int) -> Segment:
    return Segment(
        maker=s.maker,
        number=s.number,
        batch=s.batch,
        missing=count - len(s.rows),
        firings=s.firings,
        last=s.last,
        snapshot=s.track.snapshot if s.track is not None else None,
    )


class ReplicationRunner:
    """Runs the replications of one task and stores them by number in ``done``."""

    def __init__(self, simulator: Simulator, task: Task, repeats: int = 1) -> None:
        self.repeats = repeats
        self.simulator = simulator
        self.task = task
        self.done: dict[int, Replication] = {}
        record = simulator.control.record
        self._saved: dict[int, Replication] | None = (
            record.section() if record is not None else None
        )

    def run(self, numbers: Sequence[int]) -> None:
        """Run those of the replications that are neither done nor in the checkpoint.

        Completed replications are retained if the simulation is stopped.
        """
        saved = self._saved or {}
        for k in [k for k in numbers if k in saved and k not in self.done]:
            self._store(k, saved[k])
            self.simulator.control.count(saved[k].firings)
        missing = deque(k for k in numbers if k not in self.done)
        if _is_remote(self.simulator) and len(missing) > 1:
            self._run_remotely(list(missing))
            return
        replicate = self.task(self.simulator)

        def run_one(k: int) -> None:
            self._store(k, run_replication(self.simulator, replicate, k))

        # Threads would only compete for the GIL on short trajectories.
        while missing and self.simulator.control.firings < MIN_THREADED * len(self.done):
            run_one(missing.popleft())
        self.simulator.each(run_one, list(missing))

    def _store(self, k: int, finished: Replication) -> None:
        self.done[k] = finished
        if self._saved is not None:
            self._saved[k] = finished

    def _run_remotely(self, numbers: Sequence[int]) -> None:
        control = self.simulator.control
        assert control.backend is not None
        size = -(-len(numbers) // (GROUPS_PER_WORKER * control.backend.size))
        groups = [list(numbers[k : k + size]) for k in range(0, len(numbers), size)]

        def unit(k: int) -> WorkUnit:
            return WorkUnit(
                run_replication_group,
                (
                    serialize_simulator(self.simulator),
                    self.task,
                    tuple(groups[k]),
                    remaining_budget(control),
                ),
            )

        def take(k: int, completed: dict[int, Replication]) -> WorkUnit | None:
            for number, finished in completed.items():
                if number not in self.done:
                    self._store(number, finished)
                    control.count(finished.firings)
            groups[k] = [n for n in groups[k] if n not in self.done]
            return unit(k) if groups[k] else None

        run_units(control.backend, [unit(k) for k in range(len(groups))], control, take)
