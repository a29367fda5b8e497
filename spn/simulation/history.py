"""Recording of every firing of one trajectory, in memory or in a file.

The trajectory is the first replication of a simulation with the same seed.
"""

import csv
import math
from collections.abc import Iterator
from contextlib import suppress
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

import numpy as np

from spn.core.arrays import Floats, Ints
from spn.core.errors import AnalysisError, DataError, SpnError, make_error
from spn.core.escapes import escape_cell
from spn.core.files import StrPath, import_pyarrow
from spn.core.immutable import immutable
from spn.core.keywords import strict_keywords
from spn.core.model import Model, validate_model
from spn.core.net.model import Marking, Net
from spn.core.output_kinds import OutputKind
from spn.core.outputs import create_output, forcing, mention_partial, protect_from_partial
from spn.io.loading import ModelSource, load_if_path
from spn.routes.open_questions import require_answers
from spn.simulation.control import Control, SimulationStoppedError
from spn.simulation.engines.compiled import CompiledTrajectory
from spn.simulation.engines.protocol import StopReason
from spn.simulation.engines.reference import Trajectory
from spn.simulation.options import check_engine
from spn.simulation.streams import EngineChoice, Simulator, fresh_seed

LOT = 4096  # firings
ROWS = 65_536  # of a row group of a Parquet file
MAX_CACHED_MARKINGS = 100_000  # markings cached by the Python engine


@immutable(kw_only=True, eq=False, repr=False, enforced=True)
class History:
    """One recorded trajectory from time 0 to ``time``.

    Attributes
    ----------
    model : str
        Name of the model.
    places, transitions : tuple of str
        Their names.
    time : float
        End of the trajectory in seconds.
    times : ndarray, shape (n,)
        Firing times in seconds.
    fired : ndarray, shape (n,)
        Indices into ``transitions``.
    markings : ndarray, shape (n, places)
        The marking after each firing.
    initial : tuple of int
        The first tangible marking.
    ending : StopReason
        Why the trajectory ends.
    seed : int or None
        None if the trajectory was read from a file.
    unitless : bool
        Whether the model has no units.
    interrupted : bool
        Whether Ctrl-C ended the run.
    """

    model: str
    places: tuple[str, ...]
    transitions: tuple[str, ...]
    initial: Marking
    times: Floats
    fired: Ints
    markings: Ints
    time: float
    ending: StopReason
    seed: int | None
    unitless: bool = False
    interrupted: bool = False

    def __repr__(self) -> str:
        return f"history of {self.model}: {len(self.times):,} firings up to {self.time:g} s" + (
            "" if self.seed is None else f", seed {self.seed}"
        )

    def tokens(self, place: str) -> tuple[Floats, Ints]:
        """Return the times and token counts of a place, for ``plt.step(..., where="post")``.

        Raises KeyError for an unknown place.
        """
        if place not in self.places:
            raise KeyError(f"there is no place {place!r}; there are {', '.join(self.places)}")
        column = np.concatenate(
            [[self.initial[self.places.index(place)]], self.markings[:, self.places.index(place)]]
        )
        return np.concatenate([[0.0], self.times, [self.time]]), np.append(column, column[-1])


@immutable(kw_only=True)
class Written:
    """Summary of a written trajectory. ``complete`` is False if a limit ended it early."""

    path: str
    firings: int
    time: float
    ending: str
    seed: int | None
    interrupted: bool = False
    complete: bool = True
    notes: tuple[str, ...] = ()


@dataclass(slots=True)
class _Chunk:
    """Consecutive firings with their times and resulting markings."""

    times: list[float] = field(default_factory=list)
    fired: list[int] = field(default_factory=list)
    markings: list[Marking] = field(default_factory=list)


class _Recorder:
    """Records one trajectory in chunks."""

    def __init__(
        self, model: Model, horizon: float, seed: int, control: Control, engine: EngineChoice
    ) -> None:
        self.horizon = horizon
        self.simulator = Simulator(model.net.unfold(), (), seed, control, engine)
        self.engine = self.simulator.trajectory(0)
        self.engine.run(0, horizon)
        self.initial = self.engine.marking
        self.ending = StopReason.FIRINGS

    def chunks(self, max_firings: float) -> Iterator[_Chunk]:
        """Yield the firings up to the horizon, raising SimulationStoppedError at a limit."""
        left = max_firings
        while left > 0 and self.ending is StopReason.FIRINGS:
            chunk = _Chunk()
            try:
                self._follow(chunk, int(min(LOT, left)))
            finally:
                if chunk.times:
                    yield chunk
            left -= len(chunk.times)

    def _follow(self, chunk: _Chunk, count: int) -> None:
        engine = self.engine
        if isinstance(engine, Trajectory):
            self._listen(engine, chunk, count)
            return
        assert isinstance(engine, CompiledTrajectory)
        start = engine.marking
        engine.take_log()
        try:
            self.ending = self.simulator.run(engine, count, self.horizon)
        finally:
            log = engine.take_log()
            markings = engine.replay(start, log["transition"].copy())
            chunk.markings = list(map(tuple, markings[1:].tolist()))
            chunk.fired = log["transition"].tolist()
            chunk.times = log["time"].tolist()

    def _listen(self, engine: Trajectory, chunk: _Chunk, count: int) -> None:
        def on_firing(t: int, marking: Marking, time: float) -> None:
            chunk.times.append(time)
            chunk.fired.append(t)
            chunk.markings.append(marking)

        engine.on_firing = on_firing
        self.ending = self.simulator.run(engine, count, self.horizon)
        engine.forget(MAX_CACHED_MARKINGS)


@strict_keywords
def path(
    model: ModelSource,
    horizon: float,
    *,
    seed: int | None = None,
    max_firings: float = 1e6,
    max_seconds: float = 60.0,
    engine: EngineChoice = "auto",
) -> History:
    """Simulate one trajectory and record every firing.

    Parameters
    ----------
    model : Model or path
        The model.
    horizon : float
        End time in seconds. Firings at exactly that time are included.
    seed : int, optional
        The default is a new seed.
    max_firings, max_seconds : float
        Limits that end the trajectory early; see ``History.time`` and ``History.ending``.
    engine : {"auto", "python", "compiled"}
        See :func:`spn.simulate`.

    Returns
    -------
    History
        The trajectory. Use :func:`write_path` if it does not fit into memory.

    Raises
    ------
    AnalysisError
        If the horizon or the seed is invalid.

    Examples
    --------
    >>> import spn
    >>> spn.path(spn.parse("place p  timed t : -> p ~ det(1 s)"), 3.0).times.tolist()
    [1.0, 2.0, 3.0]
    """
    model = load_if_path(model)
    require_answers(validate_model(model))
    seed = validate_run(horizon, seed, engine)
    control = Control(n_jobs=1, max_seconds=max_seconds, max_firings=max_firings)
    follower = _Recorder(model, float(horizon), seed, control, engine)
    chunks: list[_Chunk] = []
    try:
        with suppress(SimulationStoppedError):
            for chunk in follower.chunks(max_firings):
                chunks.append(chunk)
    except KeyboardInterrupt:
        control.interrupt()
    count = len(model.net.places)
    return History(
        model=model.name,
        unitless=model.unitless,
        places=tuple(p.name for p in model.net.places),
        transitions=tuple(t.name for t in model.net.transitions),
        initial=follower.initial,
        times=np.array([x for chunk in chunks for x in chunk.times], dtype=np.float64),
        fired=np.array([t for chunk in chunks for t in chunk.fired], dtype=np.int64),
        markings=np.array([m for chunk in chunks for m in chunk.markings], dtype=np.int64).reshape(
            -1, count
        ),
        time=follower.engine.time,
        ending=follower.ending,
        seed=seed,
        interrupted=control.interrupted,
    )


def validate_run(horizon: object, seed: object, engine: object) -> int:
    """Validate the options of a single trajectory and return its seed."""
    if (
        isinstance(horizon, bool)
        or not isinstance(horizon, int | float)
        or not 0 < horizon < math.inf
    ):
        raise make_error(
            AnalysisError,
            "E0705",
            f"horizon must be a positive time in seconds, got {horizon!r}",
            help="set the simulated time (--horizon)",
        )
    if seed is not None and (isinstance(seed, bool) or not isinstance(seed, int) or seed < 0):
        raise make_error(
            AnalysisError, "E0705", f"seed must be a non-negative integer, got {seed!r}"
        )
    check_engine(engine)
    return fresh_seed() if seed is None else seed


# --- files ----------------------------------------------------------------------------------------


class _Csv:
    """Writes time, transition and token counts. The first row is the initial marking."""

    def __init__(self, file: Path, net: Net, initial: Marking) -> None:
        self.names = [escape_cell(t.name) for t in net.transitions]
        self.stream = file.open("w", newline="", encoding="utf-8")
        self.rows = csv.writer(self.stream, lineterminator="\n")
        self.rows.writerow(["time", "transition", *(escape_cell(p.name) for p in net.places)])
        self.rows.writerow([0.0, "", *initial])

    def put(self, chunk: _Chunk) -> None:
        self.rows.writerows(
            [time, self.names[t], *m]
            for time, t, m in zip(chunk.times, chunk.fired, chunk.markings, strict=True)
        )

    def close(self) -> None:
        self.stream.close()


class _Parquet:
    """Writes the columns of :class:`_Csv` in row groups. The first transition is null."""

    def __init__(self, file: Path, net: Net, initial: Marking) -> None:
        self.arrow, parquet = import_pyarrow()
        self.names = [t.name for t in net.transitions]
        fields = [("time", self.arrow.float64()), ("transition", self.arrow.string())]
        self.schema = self.arrow.schema(
            [*fields, *((p.name, self.arrow.int64()) for p in net.places)]
        )
        self.writer = parquet.ParquetWriter(str(file), self.schema)
        self.times: list[float] = [0.0]
        self.transitions: list[str | None] = [None]
        self.markings: list[Marking] = [initial]

    def put(self, chunk: _Chunk) -> None:
        self.times += chunk.times
        self.transitions += [self.names[t] for t in chunk.fired]
        self.markings += chunk.markings
        if len(self.times) >= ROWS:
            self._flush()

    def _flush(self) -> None:
        places = np.array(self.markings, dtype=np.int64).reshape(len(self.times), -1)
        columns: list[Any] = [np.array(self.times), self.transitions, *places.T]
        arrays = [
            self.arrow.array(c, type=f.type) for c, f in zip(columns, self.schema, strict=True)
        ]
        self.writer.write_table(self.arrow.Table.from_arrays(arrays, schema=self.schema))
        self.times = []
        self.transitions = []
        self.markings = []

    def close(self) -> None:
        if self.times:
            self._flush()
        self.writer.close()


SINKS: dict[str, type[_Csv | _Parquet]] = {".csv": _Csv, ".parquet": _Parquet}


@strict_keywords
def write_path(  # noqa: PLR0913 (one keyword for each option)
    model: Model,
    file: StrPath,
    horizon: float,
    *,
    seed: int | None = None,
    max_firings: float = math.inf,
    max_seconds: float = 60.0,
    engine: EngineChoice = "auto",
    force: bool = False,
) -> Written:
    """Simulate one trajectory and stream its firings to a file.

    Parameters
    ----------
    model : Model
        The model.
    file : path
        A ``.csv`` or ``.parquet`` file. Its columns are ``time`` in seconds, ``transition`` and the
        tokens of each place after the firing. The first row is the initial marking.
    horizon, seed, max_firings, max_seconds, engine
        See :func:`spn.path`. After a limit, an error or Ctrl-C, the file holds the firings so far.
        An earlier file survives an error, and also Ctrl-C, which then raises KeyboardInterrupt.
    force : bool, default False
        Replace the file even if it is not an earlier output of this kind. An input is never replaced.

    Returns
    -------
    Written
        The number of firings, the final time and the seed.

    Raises
    ------
    DataError
        If the suffix is unknown or the file cannot be written.
    """
    target = Path(file)
    kind = SINKS.get(target.suffix.lower())
    if kind is None:
        raise make_error(
            DataError,
            "E0916",
            f"cannot write a trajectory to {target.name}",
            help="give it the suffix .csv or .parquet",
        )
    require_answers(validate_model(model))
    seed = validate_run(horizon, seed, engine)
    control = Control(n_jobs=1, max_seconds=max_seconds, max_firings=max_firings)
    follower = _Recorder(model, float(horizon), seed, control, engine)
    firings = 0
    stopped = ""
    failure = None
    with forcing(force), create_output(target, OutputKind.TRAJECTORY) as draft:
        sink = kind(draft, model.net, follower.initial)
        try:
            for chunk in follower.chunks(max_firings):
                sink.put(chunk)
                firings += len(chunk.times)
            stopped = control.exhausted() if follower.ending is StopReason.FIRINGS else ""
        except SimulationStoppedError:
            stopped = control.exhausted()
        except KeyboardInterrupt:
            control.interrupt()
        except SpnError as error:  # The firings so far show how the model came to fail.
            failure = error
        finally:
            sink.close()
        if failure or control.interrupted:
            protect_from_partial(target, failure)
    if failure:
        raise mention_partial(target, failure)
    return Written(
        path=str(target),
        firings=firings,
        time=follower.engine.time,
        ending=follower.ending.value,
        seed=seed,
        interrupted=control.interrupted,
        complete=not stopped,
        notes=(stopped,) if stopped else (),
    )
