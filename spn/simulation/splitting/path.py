"""Trajectories that stop at importance thresholds and can restart from saved states."""

from __future__ import annotations

from typing import Protocol

import numpy as np
from numpy.typing import NDArray

from spn.simulation.engines import layout as z
from spn.simulation.engines.direct import layout as at
from spn.simulation.engines.direct.compiled import CompiledDirect
from spn.simulation.engines.direct.reference import DirectTrajectory
from spn.simulation.engines.protocol import Engine, StopReason
from spn.simulation.engines.snapshot import Snapshot
from spn.simulation.splitting.layout import CLOCKS, COUNT, SUM, TRACK

KINDS = {"track": TRACK, "clocks": CLOCKS, "count": COUNT}


class SavedState(Protocol):
    """An opaque saved state of a path."""


class Path(Protocol):
    """A trajectory whose last primitive is the time average of the importance."""

    @property
    def engine(self) -> Engine: ...

    @property
    def value(self) -> float:
        """The importance of the present marking."""
        ...

    def advance(self, low: float, high: float, firings: int, horizon: float) -> StopReason:
        """Run until the importance of a tangible marking leaves [low, high), or to a limit."""
        ...

    def keep(self) -> SavedState: ...

    def back(self, state: SavedState) -> None:
        """Return to a saved state, keeping its clocks but using new random numbers."""
        ...


class SteppedPath:
    """A path over any engine, which checks the importance after every firing."""

    def __init__(self, engine: Engine, seeds: np.random.SeedSequence) -> None:
        self.engine = engine
        self._seeds = seeds

    @property
    def value(self) -> float:
        return float(self.engine.rates()[-1])

    def advance(self, low: float, high: float, firings: int, horizon: float) -> StopReason:
        """See :meth:`Path.advance`."""
        until = self.engine.firings + firings
        while self.engine.firings < until:
            ending = self.engine.run(1, horizon)
            if ending is not StopReason.FIRINGS:
                return ending
            if not low <= self.value < high:
                return StopReason.CROSSED
        return StopReason.FIRINGS

    def keep(self) -> SavedState:
        return self.engine.snapshot()

    def back(self, state: SavedState) -> None:
        """See :meth:`Path.back`."""
        assert isinstance(state, Snapshot)
        engine = self.engine
        if isinstance(engine, DirectTrajectory):
            words = engine.random.words
            engine.restore(state)
            engine.random.words = words
        else:
            engine.restore(state)
            engine.reseed(np.random.default_rng(self._seeds.spawn(1)[0]))


class KernelPath:
    """A path over the compiled direct method, which checks the importance in the kernel."""

    def __init__(self, engine: CompiledDirect) -> None:
        self.engine: CompiledDirect = engine
        direct = int(engine.state[z.Z_DIRECT])
        self.generator = slice(direct, direct + 4)
        _, track = engine.place(-1)
        engine.state[direct + at.D_WATCH] = track
        self.bounds = slice(direct + at.D_LOW, direct + at.D_LOW + 2)
        self.at_value = track + z.X_VALUE

    @property
    def value(self) -> float:
        return float(self.engine.state[self.at_value : self.at_value + 1].view(np.float64)[0])

    def places(self, count: int) -> NDArray[np.int64]:
        """Return the kind and offset of the first ``count`` totals, shape (count, 2)."""
        locations = (self.engine.place(k) for k in range(count))
        return np.array(
            [(KINDS.get(kind, SUM), offset) for kind, offset in locations], dtype=np.int64
        ).reshape(count, 2)

    def advance(self, low: float, high: float, firings: int, horizon: float) -> StopReason:
        """See :meth:`Path.advance`."""
        self.engine.state[self.bounds].view(np.float64)[:] = (low, high)
        return self.engine.run(firings, horizon)

    def keep(self) -> SavedState:
        return self.engine.state.copy()

    def back(self, state: SavedState) -> None:
        """See :meth:`Path.back`."""
        assert isinstance(state, np.ndarray)
        words = self.engine.state[self.generator].copy()
        self.engine.state[:] = state
        self.engine.state[self.generator] = words


def make_path(engine: Engine, seeds: np.random.SeedSequence) -> Path:
    """Wrap an engine in the fastest path. ``seeds`` supplies the streams of retrials."""
    return KernelPath(engine) if isinstance(engine, CompiledDirect) else SteppedPath(engine, seeds)
