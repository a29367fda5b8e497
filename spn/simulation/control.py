"""Limits, interruption and periodic tasks of a running simulation."""

import math
import os
import threading
import time
from collections.abc import Callable
from dataclasses import dataclass, field

from spn.simulation.executors import ExecutionBackend
from spn.simulation.progress import Progress, Reporter
from spn.simulation.record import Record

__all__ = ["Control", "FiringLimitError", "Progress", "SimulationStoppedError", "available_cores"]


class SimulationStoppedError(Exception):
    """A limit was reached or the user interrupted. Public functions never raise this."""


class FiringLimitError(SimulationStoppedError):
    """A replication has exceeded its allowance of firings."""


@dataclass(slots=True)
class Control:
    """State shared by all threads of one simulation.

    ``backend`` runs the work units, or is None for local threads. ``record`` stores completed work
    for a checkpoint, or is None.

    While threads run, ``firings`` depends on their speed, so it must not stop any of them.
    :mod:`spn.simulation.parallel` gives each run its own allowance instead.
    """

    n_jobs: int
    max_seconds: float
    max_firings: float
    progress: Callable[[Progress], None] | None = None
    record: Record | None = None
    backend: ExecutionBackend | None = None
    firings: int = 0
    replication_allowance: float = math.inf
    interrupted: bool = False
    abandoned: bool = False  # a work unit failed, so the others should stop
    started: float = field(default_factory=time.monotonic)
    reporter: Reporter = field(init=False)
    _owner: int = field(default_factory=threading.get_ident)
    _lock: threading.Lock = field(default_factory=threading.Lock)

    def __post_init__(self) -> None:
        self.reporter = Reporter(self.progress, self.max_seconds)

    def count(self, firings: int) -> None:
        """Add to the total number of firings. Thread-safe."""
        with self._lock:
            self.firings += firings

    def interrupt(self) -> None:
        """Request that all runs stop at their next check."""
        self.interrupted = True

    def seconds(self) -> float:
        """Return the elapsed seconds."""
        return time.monotonic() - self.started

    def is_out_of_time(self) -> bool:
        """Return whether the time limit has passed."""
        return self.seconds() > self.max_seconds

    def remaining_firings(self) -> float:
        """Return the unused part of the limit on firings."""
        return max(0, self.max_firings - self.firings)

    def max_growth(self, firings: float) -> float:
        """Return the factor by which the limit on firings lets a sample of `firings` grow."""
        return 1 + self.remaining_firings() / max(1, firings)

    def exhausted(self) -> str:
        """Describe the limit that was reached, or return "" if none was."""
        if self.interrupted:
            return "interrupted"
        if self.is_out_of_time():
            return "stopped at the time limit"
        if self.firings >= self.max_firings:
            return f"stopped after {self.firings} firings"
        return ""

    def check(self) -> None:
        """Raise SimulationStoppedError at the time limit or on request, and run periodic tasks."""
        if self.abandoned or self.interrupted or self.is_out_of_time():
            raise SimulationStoppedError
        if threading.get_ident() == self._owner:
            self.tick()

    def tick(self) -> None:
        """Write the checkpoint and report progress if either is due."""
        if self.record is not None and self.record.due():
            self.record.write()
        self.reporter.tick(self.firings, self.seconds())


def available_cores() -> int:
    """Return the number of cores that this process may use."""
    count = getattr(os, "sched_getaffinity", None)
    return len(count(0)) if count else os.cpu_count() or 1
