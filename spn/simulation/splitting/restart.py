"""RESTART: splitting of a trajectory as it approaches a rare event.

Importance thresholds t_1 < ... < t_m divide the markings into regions 0 to m. A path that crosses
t_k upwards is replaced by r_k paths, of which all but one end when they fall below t_k again.
Rewards in region k are weighted by 1 / (r_1 ... r_k), so every mean is unbiased for any thresholds
and factors. Retrials run depth first, which needs only one saved state per threshold.

References
----------
M. Villén-Altamirano and J. Villén-Altamirano, "RESTART: a straightforward method for fast
simulation of rare events", Winter Simulation Conference, 1994, doi:10.1109/WSC.1994.717150.
M. J. J. Garvels, The Splitting Method in Rare Event Simulation, thesis, Twente, 2000.
"""

from __future__ import annotations

import math
from abc import ABC, abstractmethod
from collections.abc import Callable
from dataclasses import dataclass

import numpy as np
from numpy.typing import NDArray

from spn.core.net.model import Marking
from spn.simulation.engines.protocol import Floats, StopReason
from spn.simulation.engines.snapshot import Snapshot
from spn.simulation.splitting import layout as at
from spn.simulation.splitting.path import KernelPath, Path, SavedState

CHECK_INTERVAL = 50_000  # firings between checks of the limits


@dataclass(frozen=True, slots=True, kw_only=True)
class Levels:
    """Increasing thresholds and the splitting factor at each."""

    thresholds: tuple[float, ...] = ()
    factors: tuple[int, ...] = ()

    def weights(self) -> Floats:
        """Return the weight of a path in each region, shape (thresholds + 1,)."""
        return np.concatenate([[1.0], 1.0 / np.cumprod(np.array(self.factors, dtype=np.float64))])


class Tally:
    """Statistics of the roots of a splitting run.

    A root is one excursion of the main path above the first threshold, with all its retrials. With
    a finite horizon, it is a whole replication.

    Attributes
    ----------
    hits, roots : ndarray, shape (thresholds,)
        Upward crossings of each threshold, and the number of roots that made any.
    sums : ndarray, shape (statistics, primitives)
        Totals of the roots' contributions; see :mod:`spn.simulation.splitting.layout`.
    carrying : ndarray, shape (primitives,)
        Number of roots with a positive contribution.
    original, made : int
        Firings of the main paths and of all paths.
    """

    def __init__(self, levels: Levels, width: int) -> None:
        m = len(levels.thresholds)
        self.hits, self.roots = np.zeros(m, dtype=np.int64), np.zeros(m, dtype=np.int64)
        self.sums = np.zeros((at.TALLY, width))
        self.carrying = np.zeros(width, dtype=np.int64)
        self.count = 0
        self.original = 0
        self.made = 0

    def root(self, contribution: Floats, reached: int) -> None:
        """Record a completed root."""
        self.count += 1
        self.sums[at.T_SUMS] += contribution
        self.sums[at.T_SQUARES] += contribution**2
        self.sums[at.T_LARGEST] = np.maximum(self.sums[at.T_LARGEST], contribution)
        self.carrying += contribution > 0
        self.roots[:reached] += 1


@dataclass(slots=True)
class _Frame:
    """A split: the saved state, its region, the parent's lowest region and the retrials left."""

    state: SavedState
    region: int
    floor: int
    left: int


class Restart(ABC):
    """An engine that applies RESTART to a path whose last primitive is the importance.

    ``time`` and ``firings`` refer to the main path, while ``totals`` and ``rates`` are weighted
    over all paths. ``made`` is called with the firings of any path and may raise to stop. If
    ``whole`` is set, the entire run is one root, which the caller records.
    """

    def __init__(
        self,
        path: Path,
        levels: Levels,
        tally: Tally,
        made: Callable[[int], None],
        *,
        whole: bool = False,
    ) -> None:
        self.path, self.levels, self.tally, self.made = path, levels, tally, made
        self.width = tally.sums.shape[1]
        self.weights = levels.weights()
        self.top = len(levels.thresholds)
        self.book = np.zeros(at.BOOK, dtype=np.int64)
        self.book[at.WHOLE] = whole
        self.sums = np.zeros((at.RUN, self.width))
        self.thresholds = np.array(levels.thresholds, dtype=np.float64)
        self._begun = False

    @property
    def time(self) -> float:
        return self.path.engine.time

    @property
    def marking(self) -> Marking:
        return self.path.engine.marking

    @property
    def firings(self) -> int:
        return int(self.book[at.FIRINGS])

    @property
    def reached(self) -> int:
        """The number of thresholds that the current root has crossed."""
        return int(self.book[at.REACHED])

    @property
    def drew(self) -> bool:
        return True

    def totals(self) -> Floats:
        """See :meth:`spn.simulation.engines.protocol.Engine.totals`."""
        return np.array(self.sums[at.SUMS])

    def counters(self) -> Floats:
        """See :meth:`spn.simulation.engines.protocol.Engine.counters`."""
        return self.path.engine.counters()

    def rates(self) -> Floats:
        """Return the weighted reward rates of all paths at the horizon."""
        return np.array(self.sums[at.ENDS])

    def snapshot(self) -> Snapshot:
        raise NotImplementedError("splitting does not support checkpoints")

    def restore(self, snapshot: Snapshot, *, draws: bool = True) -> None:
        raise NotImplementedError("splitting does not support checkpoints")

    def reseed(self, rng: np.random.Generator) -> None:
        """See :meth:`spn.simulation.engines.protocol.Engine.reseed`."""
        self.path.engine.reseed(rng)

    def run(self, firings: int, horizon: float) -> StopReason:
        """Advance the main path by ``firings`` firings, including all retrials on the way."""
        self.sums[at.ENDS] = 0.0
        until = min(self.firings + firings, 2**62)
        if not self._begun:
            self.path.advance(-math.inf, math.inf, 0, horizon)
            self.sums[at.BEFORE], self._begun = self.path.engine.totals()[: self.width], True
            self._climb()
        return self._run(until, horizon)

    @abstractmethod
    def _run(self, until: int, horizon: float) -> StopReason:
        """Continue a started run."""

    @abstractmethod
    def _climb(self) -> None:
        """Split the path at every threshold below its initial importance."""


class PlainRestart(Restart):
    """The reference implementation of RESTART, for any path."""

    def __init__(
        self,
        path: Path,
        levels: Levels,
        tally: Tally,
        made: Callable[[int], None],
        *,
        whole: bool = False,
    ) -> None:
        super().__init__(path, levels, tally, made, whole=whole)
        self.frames: list[_Frame] = []
        self.region = 0
        self.floor = 0
        self.whole = whole

    def _run(self, until: int, horizon: float) -> StopReason:
        while self.frames or self.firings < until:
            stop = self._follow(
                CHECK_INTERVAL if self.frames else min(CHECK_INTERVAL, until - self.firings),
                horizon,
            )
            if stop is StopReason.CROSSED:
                self._handle_crossing()
            elif stop is not StopReason.FIRINGS:
                if stop is StopReason.STILL and math.isinf(horizon):
                    return StopReason.STILL
                if self._finish_path():
                    return stop
        return StopReason.FIRINGS

    def _follow(self, firings: int, horizon: float) -> StopReason:
        """Advance the current path within its region."""
        k, thresholds = self.region, self.levels.thresholds
        low = thresholds[k - 1] if k else -math.inf
        high = thresholds[k] if k < self.top else math.inf
        engine, original = self.path.engine, not self.frames
        before = engine.firings
        stop = self.path.advance(low, high, firings, horizon)
        self._count(engine.firings - before, original)
        self._measure()
        return stop

    def _count(self, firings: int, original: bool) -> None:
        self.tally.made += firings
        if original:
            self.book[at.FIRINGS] += firings
            self.tally.original += firings
        self.made(firings)

    def _measure(self) -> None:
        """Add the rewards since the last call, with the weight of the region."""
        now = self.path.engine.totals()[: self.width]
        increments = now - self.sums[at.BEFORE]
        self.sums[at.BEFORE] = now
        if increments.any():
            weighted = self.weights[self.region] * increments
            self.sums[at.SUMS] += weighted
            self.tally.sums[at.T_TOTAL] += weighted
            if self.region or self.whole:
                self.sums[at.ROOT] += weighted
            if self.region == self.top:
                self.sums[at.STAY] += increments

    def _handle_crossing(self) -> None:
        v = self.path.value
        if self.region < self.top and v >= self.thresholds[self.region]:
            self._climb()
            return
        below = int(np.searchsorted(self.thresholds, v, side="right"))
        self._leave()
        if below < self.floor:
            self._next_retrial()
            return
        self.region = below
        if below == 0 and not self.frames and not self.whole:
            self.tally.root(self.sums[at.ROOT].copy(), self.reached)
            self.sums[at.ROOT] = 0.0
            self.book[at.REACHED] = 0

    def _climb(self) -> None:
        """Split at every threshold that the current path has crossed upwards."""
        while self.region < self.top and self.path.value >= self.thresholds[self.region]:
            self.tally.hits[self.region] += 1
            self.region += 1
            self.book[at.REACHED] = max(self.reached, self.region)
            copies = self.levels.factors[self.region - 1] - 1
            if copies:
                self.frames.append(_Frame(self.path.keep(), self.region, self.floor, copies - 1))
                self.floor = self.region

    def _leave(self) -> None:
        """Record the end of a visit to the top region."""
        if self.region == self.top and not self.whole:
            self.tally.sums[at.T_PLAIN] += self.weights[self.top] * self.sums[at.STAY] ** 2
            self.sums[at.STAY] = 0.0

    def _finish_path(self) -> bool:
        """Finish a path at the horizon or on absorption; return whether it was the main path."""
        self._leave()
        rates = self.path.engine.rates()[: self.width]
        self.sums[at.ENDS] += self.weights[self.region] * rates
        if self.whole:
            self.tally.sums[at.T_PLAIN] += self.weights[self.region] * rates**2
        if not self.frames:
            return True
        self._next_retrial()
        return False

    def _next_retrial(self) -> None:
        """Start the next retrial of the last split, or resume the path that was split."""
        frame = self.frames[-1]
        self.path.back(frame.state)
        self.sums[at.BEFORE] = self.path.engine.totals()[: self.width]
        self.region = frame.region
        if frame.left > 0:
            frame.left -= 1
            self.floor = frame.region
        else:
            self.frames.pop()
            self.floor = frame.floor
        self._climb()


class KernelRestart(Restart):
    """Compiled RESTART for the direct method."""

    path: KernelPath

    def __init__(
        self,
        path: KernelPath,
        levels: Levels,
        tally: Tally,
        made: Callable[[int], None],
        *,
        whole: bool = False,
    ) -> None:
        super().__init__(path, levels, tally, made, whole=whole)
        self.factors = np.array(levels.factors, dtype=np.int64)
        self.places: NDArray[np.int64] = path.places(self.width)
        self.frames = np.zeros((max(1, self.top), len(path.engine.state)), dtype=np.int64)
        self.stack = np.zeros((max(1, self.top), 3), dtype=np.int64)

    def _climb(self) -> None:
        """Do nothing: the kernel splits at the start by itself."""

    def _run(self, until: int, horizon: float) -> StopReason:
        from spn.simulation.splitting.kernels import restart

        engine, tally, book = self.path.engine, self.tally, self.book
        while True:
            made = int(book[at.MADE])
            status = restart(
                engine.compiled.image,
                engine.plan.words,
                engine.state,
                self.thresholds,
                self.factors,
                self.weights,
                self.places,
                book,
                self.sums,
                self.frames,
                self.stack,
                tally.sums,
                tally.hits,
                tally.roots,
                tally.carrying,
                until,
                made + CHECK_INTERVAL,
                horizon,
            )
            made = int(book[at.MADE]) - made
            tally.made += made
            tally.original += int(book[at.ORIGINAL])
            tally.count += int(book[at.ROOTS])
            book[at.ORIGINAL] = book[at.ROOTS] = 0
            self.made(made)
            if status != at.LOOK:
                return engine.ending(status, engine.firings, horizon)


def make_restart(
    path: Path, levels: Levels, tally: Tally, made: Callable[[int], None], *, whole: bool
) -> Restart:
    """Create the fastest implementation of RESTART for a path."""
    if isinstance(path, KernelPath):
        return KernelRestart(path, levels, tally, made, whole=whole)
    return PlainRestart(path, levels, tally, made, whole=whole)
