"""Distribution of long runs and replications over local threads or an executor.

The limit on firings cuts the work at the same point however it is distributed. Long runs get equal
allowances. A replication gets what those with lower numbers leave.
"""

import math
from collections import deque
from collections.abc import Sequence
from threading import Lock

from spn.simulation.control import SimulationStoppedError
from spn.simulation.executors import ControlFlowError, WorkUnit, run_units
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
    """Extend each long run to ``count`` batches, or raise SimulationStoppedError at a limit."""
    while short := [s for s in streams if s.is_short_of(count)]:
        allowance = simulator.control.remaining_firings() / len(short)
        if not allowance:
            raise SimulationStoppedError
        for s in short:
            s.max_firings = s.firings + max(1, allowance)
        _extend_within_allowances(simulator, short, count)


def _extend_within_allowances(simulator: Simulator, streams: Sequence[Stream], count: int) -> None:
    for s in streams:
        s.extend(count, simulate=False)
    waiting = [s for s in streams if s.can_extend(count)]
    if any(s.track is not None and s.track.is_waiting_for_handover() for s in waiting):
        assert simulator.control.record is not None
        simulator.control.record.drop_later_work()
        simulator.each(lambda k: waiting[k].hand_over(), range(len(waiting)))
    if _is_remote(simulator) and all(s.track is not None for s in waiting):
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
            if s.can_extend(count):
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
        return unit(s) if s.can_extend(count) else None

    assert simulator.control.backend is not None
    run_units(simulator.control.backend, [unit(s) for s in streams], simulator.control, take)


def _next_segment(s: Stream, count: int) -> Segment:
    return Segment(
        maker=s.maker,
        number=s.number,
        batch=s.batch,
        missing=count - len(s.rows),
        firings=s.firings,
        max_firings=s.max_firings,
        last=s.last,
        snapshot=s.track.snapshot if s.track is not None else None,
        handover=s.track.handover if s.track is not None else None,
    )


class ReplicationRunner:
    """Runs the replications of one task and stores them by number in ``done``."""

    def __init__(self, simulator: Simulator, task: Task, repeats: int = 1) -> None:
        self.repeats = repeats
        self.simulator = simulator
        self.task = task
        self.done: dict[int, Replication] = {}
        record = simulator.control.record
        self._saved = record.section() if record is not None else {}
        self._pending: deque[int] = deque()  # in the order in which they enter `done`
        self._finished: dict[int, Replication | None] = {}  # those that wait for a lower number
        self._is_cut = False  # by the limit on firings
        self._lock = Lock()

    def require_length(self, firings: int) -> None:
        """Forget the stored replications if one of them ended too early without being absorbed."""
        if any(r.firings < firings and not r.end.absorbed for r in self._saved.values()):
            self._saved.clear()

    def run(self, numbers: Sequence[int]) -> None:
        """Run those of the replications that are neither done nor in the checkpoint.

        Raises SimulationStoppedError at a limit. ``done`` then has those before the first gap.
        """
        control = self.simulator.control
        firings_before = control.firings
        self._pending = deque(k for k in numbers if k not in self.done)
        control.replication_allowance = control.remaining_firings()
        try:
            self._run_pending()
        except ControlFlowError:
            control.firings = firings_before  # The other threads were stopped at arbitrary points.
            raise
        finally:
            control.replication_allowance = math.inf
        if self._is_cut:
            control.firings = max(firings_before, math.ceil(control.max_firings))
            raise SimulationStoppedError

    def _run_pending(self) -> None:
        control = self.simulator.control
        missing = deque(k for k in self._pending if k not in self._saved)
        for k in [k for k in self._pending if k in self._saved]:
            self._store(k, self._saved[k])
            control.count(self._saved[k].firings)
        if missing and control.record is not None:
            control.record.drop_later_work()
        if _is_remote(self.simulator) and len(missing) > 1:
            self._run_remotely(list(missing))
            return
        replicate = self.task(self.simulator)

        def run_one(k: int) -> None:
            if not self._is_cut:
                self._store(k, run_replication(self.simulator, replicate, k))

        # Threads would only compete for the GIL on short trajectories.
        while missing and control.firings < MIN_THREADED * len(self.done):
            run_one(missing.popleft())
        self.simulator.each(run_one, list(missing))

    def _store(self, number: int, finished: Replication | None) -> None:
        """Keep a replication, and charge those whose predecessors are done to the limit."""
        control = self.simulator.control
        with self._lock:
            self._finished[number] = finished
            if finished is not None:
                self._saved[number] = finished
            while self._pending and self._pending[0] in self._finished:
                first = self._finished.pop(self._pending[0])
                if first is None or first.firings > control.replication_allowance:
                    self._is_cut = True
                    control.replication_allowance = 0
                    return
                control.replication_allowance -= first.firings
                self.done[self._pending.popleft()] = first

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

        def take(k: int, completed: dict[int, Replication | None]) -> WorkUnit | None:
            for number, finished in completed.items():
                self._store(number, finished)
                if finished is not None:
                    control.count(finished.firings)
            groups[k] = [n for n in groups[k] if n not in completed]
            if not groups[k] or self._is_cut or None in completed.values():
                return None
            return unit(k)

        run_units(control.backend, [unit(k) for k in range(len(groups))], control, take)
