"""Export of a simulated run in Google's Trace Event Format, for Perfetto and the trace readers.

Each timed firing is a slice from the start of its clock to its expiry, and a firing without
duration is an instant event. There is one process per component instance, one per link, and one
for the rest of the model. Concurrent clocks get separate tracks. A flow arrow connects a firing to
each clock that it starts in another process. Steps are marked like PyTorch's ``ProfilerStep#7``.
Times are rounded to nanoseconds and written in microseconds.

The run is the first replication of an event-queue simulation with the same seed.
"""

import gzip
import json
import math
from bisect import bisect_right, insort
from collections.abc import Iterable
from pathlib import Path
from typing import IO, Any, NamedTuple

import numpy as np
from numpy.typing import NDArray

from spn.core.compiled import CompiledNet
from spn.core.errors import AnalysisError, SpnError, make_error, suggest_closest
from spn.core.expr.nodes import constant
from spn.core.files import StrPath
from spn.core.keywords import strict_keywords
from spn.core.measure import FiringRate, Measure, measure_rewards
from spn.core.model import Model, validate_model
from spn.core.net.arms import group_alternatives
from spn.core.net.model import Net, Timed, transition_index
from spn.core.net.names import list_statements
from spn.core.output_kinds import OutputKind
from spn.core.outputs import create_output, forcing, mention_partial, protect_from_partial
from spn.routes.open_questions import require_answers
from spn.simulation.control import Control, SimulationStoppedError
from spn.simulation.engines.compiled import CompiledTrajectory
from spn.simulation.engines.protocol import StopReason
from spn.simulation.history import Written, validate_run
from spn.simulation.streams import Simulator, generator
from spn.traces.classify import SENT, SIMULATED, TIMELINE

CHECK_INTERVAL = 4096  # firings between checks of the limits
FURTHEST = 4e6  # seconds up to which microseconds in a double resolve nanoseconds

Event = dict[str, Any]


class Slice(NamedTuple):
    """An interval on a track, in nanoseconds."""

    process: int
    thread: int
    start: int
    end: int


class Tracks:
    """Assigns slices to processes and threads, and collects the metadata events that name them."""

    def __init__(self, net: Net, model: str) -> None:
        # transition -> process, track, name of the slice
        self.of: dict[str, tuple[str, str, str]] = {}
        self._processes: dict[str, int] = {}
        self._threads = 0
        # Parallel tracks with one name, as sorted pairs (end of the last slice, -thread).
        self._lanes: dict[tuple[str, str], list[tuple[int, int]]] = {}
        self._first_threads: dict[tuple[str, str], int] = {}
        self.new: list[Event] = []
        owner = {t: i.name for i in net.instances for t in i.transitions}
        self.statements = {arm: x for x, arms in group_alternatives(net).items() for arm in arms}
        for t in net.transitions:
            full = self.statements.get(t.name, t.name)
            name = full.removeprefix(f"{owner[t.name]}.") if t.name in owner else full
            if isinstance(t, Timed) and t.transfer is not None:
                self.of[t.name] = f"link {t.transfer.links[0]}", "transfers", name
            elif t.name in owner:
                self.of[t.name] = owner[t.name], "operations", name
            else:
                self.of[t.name] = model, name, name
        for process in dict.fromkeys(
            [*owner.values(), *(process for process, _, _ in self.of.values())]
        ):
            self.process(process)  # in the order of the model

    def process(self, name: str) -> int:
        """Return the trace id of a process, emitting its metadata on first use."""
        if name not in self._processes:
            pid = self._processes[name] = len(self._processes) + 1
            self.new.append({"ph": "M", "name": "process_name", "pid": pid, "args": {"name": name}})
            self.new.append(
                {"ph": "M", "name": "process_sort_index", "pid": pid, "args": {"sort_index": pid}}
            )
        return self._processes[name]

    def place(self, process: str, track: str, start: int, end: int) -> Slice:
        """Put a slice on a track where it overlaps no other. Slices must arrive by end time."""
        pid = self.process(process)
        lanes = self._lanes.setdefault((process, track), [])
        if start == end and lanes:
            return Slice(pid, self._first_threads[process, track], start, end)
        if idle := bisect_right(lanes, (start, 0)):  # take the lane that became idle last
            thread = -lanes.pop(idle - 1)[1]
        else:
            thread = self._threads = self._threads + 1
            self._first_threads.setdefault((process, track), thread)
            name = f"{track} {len(lanes) + 1}" if lanes else track
            self.new.append(
                {
                    "ph": "M",
                    "name": "thread_name",
                    "pid": pid,
                    "tid": self._threads,
                    "args": {"name": name},
                }
            )
        insort(lanes, (end, -thread))
        return Slice(pid, thread, start, end)


class Recording(CompiledTrajectory):
    """A trajectory that converts its log of firings to trace events.

    ``steps`` are the indices of the transitions whose firings complete a step.
    """

    def __init__(
        self, compiled: CompiledNet, rng: np.random.Generator, tracks: Tracks, steps: Iterable[int]
    ) -> None:
        super().__init__(compiled, rng)
        self.events: list[Event] = []
        self.tracks = tracks
        self.steps = frozenset(steps)
        # steps that are complete, and those that took no time
        self.step = 0
        self.timeless = 0
        self._step_began = 0
        self._flows = 0
        # By firing number: the start time and the cause of the clocks that it started.
        self._origins: dict[int, tuple[int, Slice | None]] = {0: (0, None)}
        self._cause: Slice | None = None
        self.take_log()

    def _add_firing(self, t: int, now: int, origin: int, work: float) -> None:
        transition = self.compiled.net.transitions[t]
        start, cause = self._origins[origin] if isinstance(transition, Timed) else (now, None)
        process, track, name = self.tracks.of[transition.name]
        statement = self.tracks.statements.get(transition.name, transition.name)
        arguments: Event = {"transition": statement, "step": self.step}
        category = SIMULATED
        if isinstance(transition, Timed) and transition.transfer is not None:
            arguments |= {
                "bytes": round(work / self.compiled.ticks),
                "links": list(transition.transfer.links),
            }
            category = SENT
        placed = self.tracks.place(process, track, start, now)
        place: Event = {
            "name": name,
            "cat": category,
            "pid": placed.process,
            "tid": placed.thread,
            "ts": micros(start),
            "args": arguments,
        }
        if now > start:
            self._cause = placed  # instant firings pass on their own cause instead
            self._put({"ph": "X", **place, "dur": micros(now - start)})
            if cause is not None and cause.process != placed.process:
                self._flow(cause, placed)
        else:
            self._put({"ph": "i", "s": "t", **place})
        if t in self.steps:
            self._mark_step(now)

    def _put(self, event: Event) -> None:
        if self.tracks.new:
            self.events += self.tracks.new
            self.tracks.new.clear()
        self.events.append(event)

    def _flow(self, sender: Slice, receiver: Slice) -> None:
        """Add an arrow from the last nanosecond of one slice to the start of another."""
        self._flows += 1
        common: Event = {"name": "starts", "cat": "flow", "id": self._flows}
        self._put(
            {
                "ph": "s",
                **common,
                "pid": sender.process,
                "tid": sender.thread,
                "ts": micros(sender.end - 1),
            }
        )
        self._put(
            {
                "ph": "f",
                "bp": "e",
                **common,
                "pid": receiver.process,
                "tid": receiver.thread,
                "ts": micros(receiver.start),
            }
        )

    def _mark_step(self, now: int) -> None:
        if now == self._step_began:
            self.timeless += 1
            return
        placed = self.tracks.place("steps", "steps", self._step_began, now)
        span: Event = {"ts": micros(self._step_began), "dur": micros(now - self._step_began)}
        self._put(
            {
                "ph": "X",
                "name": f"ProfilerStep#{self.step}",
                "cat": "user_annotation",
                "pid": placed.process,
                "tid": placed.thread,
                **span,
            }
        )
        self.step = self.step + 1
        self._step_began = now

    def pop_events(self) -> list[Event]:
        """Convert the firings logged since the last call to trace events."""
        log = self.take_log()[["time", "transition", "origin", "work"]].tolist()
        for number, (time, t, origin, work) in enumerate(log, self.firings - len(log) + 1):
            now = nanoseconds(time)
            self._add_firing(t, now, origin, work)
            self._origins[number] = now, self._cause
        needed = self.kernel.clock_origins(range(len(self.compiled.net.transitions)))
        self._origins = {k: origin for k, origin in self._origins.items() if k in needed}
        events = self.events
        self.events = []
        return events


def nanoseconds(seconds: float) -> int:
    """Round seconds to integer nanoseconds."""
    return round(seconds * 1e9)


def micros(nanos: int) -> float | int:
    """Convert nanoseconds to microseconds that round back to the same value."""
    return nanos // 1000 if nanos % 1000 == 0 else nanos / 1000


# --- steps ----------------------------------------------------------------------------------------


def record_activities(
    model: Model, horizon: float, seed: int, max_firings: int
) -> tuple[NDArray[np.int64], NDArray[np.float64], NDArray[np.float64]]:
    """Simulate one run and return each firing's transition index, start and end in seconds."""
    require_answers(model)
    engine = CompiledTrajectory(
        Simulator(
            model.net, (), seed, Control(n_jobs=1, max_seconds=math.inf, max_firings=max_firings)
        ).compiled,
        generator(seed, 0),
    )
    engine.take_log()
    engine.run(max_firings, horizon)
    log = engine.take_log()
    timed = np.array([isinstance(t, Timed) for t in model.net.transitions])[log["transition"]]
    starts = np.where(timed, np.append(0.0, log["time"])[log["origin"] * timed], log["time"])
    return log["transition"], starts, log["time"]


def step_transitions(model: Model, name: str | None) -> tuple[str, ...]:
    """Return the transitions whose firings complete a step.

    ``name`` is a transition or a measure of throughputs, by default the first such measure, or
    else the role ``step``. Any other name raises AnalysisError E0705.
    """
    model.net.unfold()
    throughputs = {
        m.name: counted for m in model.measures if (counted := _counted_transitions(m, model.net))
    }
    if name is None:
        return next(iter(throughputs.values()), model.net.roles.step)
    arms = group_alternatives(model.net)
    transitions = [t.name for t in model.net.transitions]
    if name in throughputs:
        return throughputs[name]
    if name in transitions:
        return (name,)
    if name in arms:
        return tuple(arms[name])
    help = (
        suggest_closest(name, [*throughputs, *list_statements(transitions)])
        or f"name a transition, or a measure of throughputs{_format_names(throughputs)}"
    )
    raise make_error(
        AnalysisError, "E0705", f"there is no transition or throughput measure {name}", help=help
    )


def _format_names(names: Iterable[str]) -> str:
    text = ", ".join(names)
    return f": {text}" if text else ""


def _counted_transitions(m: Measure, net: Net) -> tuple[str, ...]:
    rewards = measure_rewards(m.body, net)
    rates = [p.transition for p in rewards if isinstance(p, FiringRate) and constant(p.value) == 1]
    return tuple(dict.fromkeys(rates)) if len(rates) == len(rewards) else ()


# --- files ----------------------------------------------------------------------------------------


class _File:
    """A trace file to which events are streamed."""

    def __init__(self, path: Path, about: Event) -> None:
        open_ = gzip.open if path.suffix == ".gz" else open
        self.stream: IO[str] = open_(path, "wt", encoding="utf-8")
        self.stream.write(
            f'{{"otherData": {json.dumps(about)},\n"displayTimeUnit": "ms",\n"traceEvents": ['
        )
        self._comma = "\n"
        self._encode = json.JSONEncoder(ensure_ascii=False, separators=(",", ":")).encode

    def put(self, events: Iterable[Event]) -> None:
        for event in events:
            self.stream.write(self._comma + self._encode(event))
            self._comma = ",\n"

    def close(self) -> None:
        self.stream.write("\n]}\n")
        self.stream.close()


@strict_keywords
def write_timeline(  # noqa: PLR0913 (one keyword for each option)
    model: Model,
    file: StrPath,
    horizon: float,
    *,
    seed: int | None = None,
    step: str | None = None,
    max_firings: float = 1e6,
    max_seconds: float = 60.0,
    force: bool = False,
) -> Written:
    """Simulate one run and write it as a trace for Perfetto or :func:`spn.read_trace`.

    Parameters
    ----------
    model : Model
        The model.
    file : path
        A JSON file, compressed if its name ends in ``.gz``.
    horizon : float
        End time in seconds. Clocks that are still running then are omitted.
    seed : int, optional
        The default is a new seed.
    step : str, optional
        The transition or throughput measure that completes a step. The default is the first measure
        that consists of throughputs only.
    max_firings, max_seconds : float
        Limits that end the run early. The file is still valid, as it is after Ctrl-C. An earlier
        file survives an error, and also Ctrl-C, which then raises KeyboardInterrupt.
    force : bool, default False
        Replace the file even if it is not an earlier output of this kind. An input is never replaced.

    Returns
    -------
    Written
        The number of firings, the final time, the seed and any notes.

    Raises
    ------
    DataError
        If the file cannot be written, or exists and is not a simulated timeline (E0914).
    AnalysisError
        If the horizon, seed or step is invalid (E0705).
    """
    target = Path(file)
    model = require_answers(validate_model(model))
    seed = validate_run(horizon, seed, "auto")
    if horizon > FURTHEST:
        raise make_error(
            AnalysisError,
            "E0705",
            f"a trace has no times after {FURTHEST:g} s",
            help="use a shorter --horizon",
        )
    steps = step_transitions(model, step)
    control = Control(n_jobs=1, max_seconds=max_seconds, max_firings=max_firings)
    number = transition_index(model.net)
    tracks = Tracks(model.net, model.name or "model")
    simulator = Simulator(model.net, (), seed, control)
    engine = Recording(
        simulator.compiled, generator(seed, 0), tracks, (number[name] for name in steps)
    )
    engine.check = control.check
    named = list(dict.fromkeys(tracks.statements.get(name, name) for name in steps))
    about = {"writer": TIMELINE, "model": model.name, "seed": seed, "steps": named}
    failure = None
    with forcing(force), create_output(target, OutputKind.TIMELINE) as draft:
        try:
            ending, stopped = _write_events(
                _File(draft, about), simulator, engine, horizon, max_firings
            )
        except SpnError as error:  # The events so far show how the model came to fail.
            failure = error
        if failure or control.interrupted:
            protect_from_partial(target, failure)
    if failure:
        raise mention_partial(target, failure)
    notes = [stopped] if stopped else []
    if not steps:
        notes.append(
            "no steps are marked: no measure consists only of throughputs; -O step=NAME names a "
            "transition that completes one"
        )
    if engine.timeless:
        notes.append(
            f"{engine.timeless:,} steps took no time and have no mark: several were completed at "
            "one instant"
        )
    return Written(
        path=str(target),
        firings=engine.firings,
        time=engine.time,
        ending=ending.value,
        seed=seed,
        interrupted=control.interrupted,
        complete=not stopped,
        notes=tuple(notes),
    )


def _write_events(
    out: _File, simulator: Simulator, engine: Recording, horizon: float, max_firings: float
) -> tuple[StopReason, str]:
    """Run and close the file. Return why the run ended, and the limit that was reached, if any."""
    control = simulator.control
    stopped = ""
    ending = StopReason.FIRINGS
    try:
        while ending is StopReason.FIRINGS and engine.firings < max_firings:
            firings = int(min(CHECK_INTERVAL, max_firings - engine.firings))
            ending = simulator.run(engine, firings, float(horizon))
            out.put(engine.pop_events())
        if ending is StopReason.FIRINGS:
            stopped = control.exhausted()
    except SimulationStoppedError:
        stopped = control.exhausted()
    except KeyboardInterrupt:
        control.interrupt()
    finally:
        out.put(engine.pop_events())
        out.close()
    return ending, stopped
