"""The completed work of a simulation, for checkpoints and remote execution.

A work unit is a replication or a segment of a long run. It depends only on the net, the seed and
its number, and the stopping rule depends only on the results of units. A simulation that reads its
first units from a record therefore continues exactly like the one that wrote them.
"""

from __future__ import annotations

import time
from collections.abc import Callable
from dataclasses import dataclass, field

import numpy as np

from spn.core.arrays import Floats
from spn.core.immutable import immutable
from spn.core.net.model import Marking
from spn.simulation.engines.compiled import CompiledTrajectory
from spn.simulation.engines.protocol import Engine
from spn.simulation.engines.snapshot import Snapshot, kind

EVERY = 5.0  # seconds
MAX_SAVING_SHARE = 0.05  # of the run time


@immutable(kw_only=True)
class FinalState:
    """The final state of a replication. ``key`` identifies its recurrent class."""

    key: object
    marking: Marking
    absorbed: bool
    size: int
    earlier_firings: int = 0  # of other trajectories that the replication averages over
    # for a long-run average: how much the rewards' averages have changed after the warm-up
    change: Floats | None = field(default=None, compare=False)


@immutable(kw_only=True)
class Replication:
    """The result of one replication. ``drew`` records whether it used any random number."""

    row: Floats
    end: FinalState
    firings: int
    drew: bool
    # final time and flattened counters, for the first replications only
    activity: Floats | None = None


@immutable()
class BatchBoundary:
    """A batch boundary of a long run. ``now`` is the array returned by :func:`observe`."""

    firings: int
    now: Floats
    absorbed: bool = False


@dataclass(slots=True)
class RunLog:
    """The log of one long run.

    ``points`` maps a target number of firings to the boundary reached for it. ``drew`` is the
    number of firings at the first boundary after a random draw. ``snapshot`` is the latest saved
    state.
    """

    points: dict[int, BatchBoundary] = field(default_factory=dict)
    drew: int | None = None
    snapshot: Snapshot | None = None
    taken: float = field(default_factory=time.monotonic)  # time of the snapshot

    def add(self, target: int, point: BatchBoundary, *, drew: bool) -> None:
        """Store a batch boundary, and note when the run first used a random number."""
        self.points[target] = point
        if drew and self.drew is None:
            self.drew = point.firings

    def take(self, engine: Engine) -> None:
        """Save a snapshot of the engine."""
        self.snapshot = engine.snapshot()
        self.taken = time.monotonic()

    def old(self) -> bool:
        """Return whether a new snapshot is due."""
        return time.monotonic() - self.taken > EVERY / 2

    def usable(self, engine: Engine, max_firings: int) -> bool:
        """Return whether the snapshot fits the engine and advances it to at most
        ``max_firings``.
        """
        s = self.snapshot
        return (
            s is not None and engine.firings < s.firings <= max_firings and s.engine == kind(engine)
        )

    def join(self, other: RunLog) -> None:
        """Merge a later log of the same run into this one."""
        self.points.update(other.points)
        if self.drew is None:
            self.drew = other.drew
        if other.snapshot is not None:
            self.snapshot = other.snapshot


@dataclass(slots=True)
class Record:
    """The logs of long runs (``tracks``) and the sets of replications (``sections``).

    Both are numbered in the order in which the estimator of one kind of measure creates them.
    """

    tracks: dict[int, RunLog] = field(default_factory=dict)
    sections: dict[int, dict[int, Replication]] = field(default_factory=dict)
    save: Callable[[Record], None] | None = None
    saved: float = field(default_factory=time.monotonic)
    pause: float = EVERY
    _runs: int = 0
    _sections: int = 0

    def select_part(self, number: int) -> None:
        """Start the numbers of another estimator, since a limit may have cut the last one short."""
        self._runs = self._sections = number << 32

    def track(self) -> RunLog:
        """Return the log of the next long run."""
        self._runs += 1
        return self.tracks.setdefault(self._runs - 1, RunLog())

    def section(self) -> dict[int, Replication]:
        """Return the next set of replications, by number, for the caller to extend."""
        self._sections += 1
        return self.sections.setdefault(self._sections - 1, {})

    def due(self) -> bool:
        """Return whether the interval between checkpoints has elapsed."""
        return time.monotonic() - self.saved >= self.pause

    def write(self) -> None:
        """Save the record, and lengthen the interval between saves if that is slow."""
        if self.save is not None:
            began = time.monotonic()
            self.save(self)
            self.saved = time.monotonic()
            self.pause = max(EVERY, (self.saved - began) / MAX_SAVING_SHARE)


def observe(engine: Engine) -> Floats:
    """Return a trajectory's time, totals, flattened counters and marking as one array."""
    if isinstance(engine, CompiledTrajectory):
        return engine.observe()
    counters = engine.counters().ravel()
    return np.concatenate([[engine.time], engine.totals(), counters, engine.marking])
