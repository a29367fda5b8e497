"""Units of work that other processes do: stretches of long runs, and lots of replications.

A unit is told all that it needs, and ends after a few seconds of computing, however much is left to
do: so a lost worker costs little, and an interruption is noticed.
"""

from __future__ import annotations

import pickle
import time
from collections.abc import Callable, Sequence
from contextlib import suppress
from copy import copy
from dataclasses import dataclass
from functools import lru_cache
from typing import TYPE_CHECKING

import numpy as np

from spn.simulation.control import Control, SimulationStoppedError
from spn.simulation.engines.protocol import Engine, Floats
from spn.simulation.engines.snapshot import Snapshot
from spn.simulation.record import Finished, Track
from spn.simulation.streams import Simulator, Stream

if TYPE_CHECKING:
    from spn.simulation.estimators.batch_means import Ended

OBSERVED = 64  # replications whose activity is kept for the convergence checks
LONGEST = 2.0  # seconds of a unit, as far as its parts allow
One = Callable[[Engine], "tuple[Floats, Ended]"]
# how replications are run: of a simulator, what makes one of a trajectory. Can be pickled.
Task = Callable[[Simulator], One]


@dataclass(frozen=True, slots=True)
class Limits:
    """Seconds and firings left."""

    seconds: float
    firings: float


@dataclass(frozen=True, slots=True, kw_only=True)
class Stretch:
    """A part of a long run that ``maker`` makes: ``missing`` batches after ``firings``, where time
    and totals were ``last``. ``snapshot`` is of it at or after that point, if anything is known.
    """

    maker: Callable[[Simulator, int, Engine, Track], Stream]
    number: int
    batch: int
    missing: int
    firings: int
    last: Floats
    snapshot: Snapshot | None


def limits(control: Control) -> Limits:
    """What is left of a run's limits."""
    return Limits(control.max_seconds - control.seconds(), control.max_firings - control.firings)


def recipe(simulator: Simulator) -> bytes:
    """All that makes a simulator, for :func:`simulator_of`."""
    if simulator.pickled is None:
        simulator.pickled = pickle.dumps((simulator.net, simulator.primitives, simulator.seed))
    return simulator.pickled


@lru_cache(maxsize=4)
def _made(made_of: bytes) -> Simulator:
    net, primitives, seed = pickle.loads(made_of)
    return Simulator(
        net, primitives, seed, Control(n_jobs=1, max_seconds=0.0, max_firings=0.0), "compiled"
    )


def simulator_of(made_of: bytes, left: Limits) -> Simulator:
    """The simulator of a recipe, with its kernel loaded and the limits of a unit."""
    made = _made(made_of)
    made.load()
    if not made.begun:
        made.trajectory(0, kernel=True)  # what all trajectories share is made once
    simulator = copy(made)
    simulator.control = Control(n_jobs=1, max_seconds=left.seconds, max_firings=left.firings)
    return simulator


def stretch(made_of: bytes, asked: Stretch, left: Limits) -> Track:
    """Go on with a long run, as far as a unit may: the points reached, and where it is at the
    end.
    """
    simulator = simulator_of(made_of, Limits(min(LONGEST, left.seconds), left.firings))
    track = Track(snapshot=asked.snapshot)
    stream = asked.maker(
        simulator, asked.number, simulator.trajectory(asked.number, kernel=True), track
    )
    stream.batch, stream.firings, stream.last = asked.batch, asked.firings, asked.last
    stream.catch_up()
    simulator.control.started = time.monotonic()  # catching up is not the run's time
    with suppress(SimulationStoppedError):
        stream.extend(asked.missing)
        track.take(stream.engine)
    return track


def replications(
    made_of: bytes, task: Task, numbers: Sequence[int], left: Limits, repeats: int = 1
) -> dict[int, Finished]:
    """The first of some replications, as many as a unit may do."""
    simulator = simulator_of(made_of, left)
    one = task(simulator)
    done: dict[int, Finished] = {}
    with suppress(SimulationStoppedError):
        for k in numbers:
            done[k] = replication(simulator, one, k, kernel=True, repeats=repeats)
            if simulator.control.seconds() > LONGEST:
                break
    return done


def replication(
    simulator: Simulator, one: One, number: int, *, kernel: bool, repeats: int = 1
) -> Finished:
    """Run ``repeats`` consecutive trajectories from one random stream and average their rows."""
    engine = simulator.trajectory(number, kernel=kernel)
    restarts = [engine.snapshot()] * (repeats - 1) if repeats > 1 else []
    row, end = one(engine)
    firings = engine.firings
    activity = np.append(engine.time, engine.counters()) if number < OBSERVED else None
    for start in restarts:
        engine.restore(start, draws=False)
        row = row + one(engine)[0]
        firings += engine.firings
    return Finished(
        row=row / repeats,
        end=end,
        firings=firings,
        drew=simulator.drew(engine, number),
        activity=activity,
    )
