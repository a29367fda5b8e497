"""A simulated run as a timeline: a trace of the predicted cluster in the Chrome Trace Event Format,
for Perfetto and for our own readers.

Every firing of a timed transition is a slice from the start of its clock to its expiry. Slices of
an instance of a component (a worker, a server) are on the tracks of a process of that name,
transfers on those of a process for their (first) link, and what belongs to no instance on tracks of
its own in a process for the model. Slices of one track never overlap; those of several clocks get
several tracks. Firings that take no time (immediate transitions, works of 0) are instants. A flow
leads from the firing that started a clock to the slice of it, where the two are of different
processes. Steps are marked as PyTorch's profiler marks them (``ProfilerStep#7``): each from one
firing that completes a step to the next. Times are whole nanoseconds, written in microseconds.

The run is that of :class:`spn.simulation.engines.reference.Trajectory`, in plain Python: the first
replication of a simulation by clocks with that seed. Source of the format: "Trace Event Format",
Google.
"""

from __future__ import annotations

import gzip
import json
import os
from collections.abc import Iterable
from dataclasses import dataclass, field
from pathlib import Path
from typing import IO, Any

import numpy as np

from spn.core.compiled import CompiledNet
from spn.core.errors import AnalysisError, DataError, closest_match, make_error
from spn.core.expr.nodes import constant
from spn.core.keywords import strict_keywords
from spn.core.measure import FiringRate, Measure, primitives
from spn.core.model import Model, validate_model
from spn.core.net.model import Marking, Net, Timed
from spn.simulation.control import Control, SimulationStoppedError
from spn.simulation.engines.protocol import StopReason
from spn.simulation.engines.reference import Trajectory, TransitionClocks
from spn.simulation.history import MAX_KNOWN, Written, checked_run
from spn.simulation.streams import Simulator, generator
from spn.traces.classify import SENT, SIMULATED, TIMELINE

LOT = 4096  # firings between two looks at the limits
FURTHEST = 4e6  # seconds: a double tells nanoseconds apart up to then, in microseconds

Event = dict[str, Any]


@dataclass(frozen=True, slots=True)
class Slice:
    """Something that ran: its track, and from when to when, in nanoseconds."""

    process: int
    thread: int
    start: int
    end: int


@dataclass(slots=True)
class Lanes:
    """Tracks of one name side by side: when the last slice of each ended, and their numbers."""

    ends: list[int] = field(default_factory=list)
    threads: list[int] = field(default_factory=list)

    def free(self, start: int) -> int | None:
        """The one whose last slice ended last, but not after ``start``; None where all ran then."""
        able = [i for i, end in enumerate(self.ends) if end <= start]
        return max(able, key=lambda i: self.ends[i], default=None)


class Tracks:
    """Which process and thread of the timeline a transition's slices go to, and the events that
    name them.
    """

    def __init__(self, net: Net, model: str) -> None:
        # transition -> process, track, name of the slice
        self.of: dict[str, tuple[str, str, str]] = {}
        self._processes: dict[str, int] = {}
        self._threads = 0
        self._lanes: dict[tuple[str, str], Lanes] = {}
        self.new: list[Event] = []
        owner = {t: i.name for i in net.instances for t in i.transitions}
        for t in net.transitions:
            name = t.name.removeprefix(f"{owner[t.name]}.") if t.name in owner else t.name
            if isinstance(t, Timed) and t.transfer is not None:
                self.of[t.name] = f"link {t.transfer.links[0]}", "transfers", name
            elif t.name in owner:
                self.of[t.name] = owner[t.name], "operations", name
            else:
                self.of[t.name] = model, t.name, name
        for process in dict.fromkeys(
            [*owner.values(), *(process for process, _, _ in self.of.values())]
        ):
            self.process(process)  # in the order of the model

    def process(self, name: str) -> int:
        if name not in self._processes:
            pid = self._processes[name] = len(self._processes) + 1
            self.new.append({"ph": "M", "name": "process_name", "pid": pid, "args": {"name": name}})
            self.new.append(
                {"ph": "M", "name": "process_sort_index", "pid": pid, "args": {"sort_index": pid}}
            )
        return self._processes[name]

    def place(self, process: str, track: str, start: int, end: int) -> Slice:
        """A track on which a slice overlaps no other; an instant takes the first. Slices come in
        the order of their ends.
        """
        pid, lanes = self.process(process), self._lanes.setdefault((process, track), Lanes())
        if start == end and lanes.ends:
            return Slice(pid, lanes.threads[0], start, end)
        lane = lanes.free(start)
        if lane is None:
            self._threads += 1
            lane = len(lanes.ends)
            lanes.ends.append(end)
            lanes.threads.append(self._threads)
            name = track if lane == 0 else f"{track} {lane + 1}"
            self.new.append(
                {
                    "ph": "M",
                    "name": "thread_name",
                    "pid": pid,
                    "tid": self._threads,
                    "args": {"name": name},
                }
            )
        lanes.ends[lane] = end
        return Slice(pid, lanes.threads[lane], start, end)


class Recording(Trajectory):
    """A trajectory that makes an event of every firing: ``events`` since they were last taken.

    ``steps`` (indices): the transitions of which each firing completes a step."""

    def __init__(
        self, compiled: CompiledNet, rng: np.random.Generator, tracks: Tracks, steps: Iterable[int]
    ) -> None:
        super().__init__(compiled, (), rng)
        self.events: list[Event] = []
        self.tracks, self.steps = tracks, frozenset(steps)
        self.step, self.timeless = 0, 0  # steps that are complete, and those that took no time
        self._step_began = 0
        self._flows = 0
        # by the identity of a running clock: when, and what started it
        self._begun: dict[int, tuple[int, Slice | None]] = {}
        self._cause: Slice | None = None
        self.on_firing = self._fired

    def _start_one(self, s: TransitionClocks) -> None:
        super()._start_one(s)
        self._begun[id(s.running[-1])] = nanoseconds(self.time), self._cause

    def _fired(self, t: int, marking: Marking, time: float) -> None:
        transition, now = self.compiled.net.transitions[t], nanoseconds(time)
        clock = self.expired if isinstance(transition, Timed) else None
        start, cause = self._begun.pop(id(clock), (now, None)) if clock is not None else (now, None)
        process, track, name = self.tracks.of[transition.name]
        arguments: Event = {"transition": transition.name, "step": self.step}
        category = SIMULATED
        if clock is not None and isinstance(transition, Timed) and transition.transfer is not None:
            arguments |= {
                "bytes": round(clock.total / self.ticks),
                "links": list(transition.transfer.links),
            }
            category = SENT
        found = self.tracks.place(process, track, start, now)
        place: Event = {
            "name": name,
            "cat": category,
            "pid": found.process,
            "tid": found.thread,
            "ts": micros(start),
            "args": arguments,
        }
        if now > start:
            self._cause = found  # what takes no time hands on what it follows from
            self._put({"ph": "X", **place, "dur": micros(now - start)})
            if cause is not None and cause.process != found.process:
                self._flow(cause, found)
        else:
            self._put({"ph": "i", "s": "t", **place})
        if t in self.steps:
            self._mark(now)

    def _put(self, event: Event) -> None:
        if self.tracks.new:
            self.events += self.tracks.new
            self.tracks.new.clear()
        self.events.append(event)

    def _flow(self, sender: Slice, receiver: Slice) -> None:
        """From within the last nanosecond of one slice to the beginning of another."""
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

    def _mark(self, now: int) -> None:
        if now == self._step_began:
            self.timeless += 1
            return
        found = self.tracks.place("steps", "steps", self._step_began, now)
        span: Event = {"ts": micros(self._step_began), "dur": micros(now - self._step_began)}
        self._put(
            {
                "ph": "X",
                "name": f"ProfilerStep#{self.step}",
                "cat": "user_annotation",
                "pid": found.process,
                "tid": found.thread,
                **span,
            }
        )
        self.step, self._step_began = self.step + 1, now

    def taken(self) -> list[Event]:
        events, self.events = self.events, []
        return events


def nanoseconds(seconds: float) -> int:
    return round(seconds * 1e9)


def micros(whole: int) -> float | int:
    """Nanoseconds as microseconds that a reader rounds back to the same nanosecond."""
    return whole // 1000 if whole % 1000 == 0 else whole / 1000


# --- steps ----------------------------------------------------------------------------------------


def completing(model: Model, name: str | None) -> tuple[str, ...]:
    """The transitions whose firings complete a step: those whose throughput the measure of that
    name asks for, or the transition of that name; without a name those of the first measure that
    asks for throughputs alone, if there is one. AnalysisError E0705 for a name that is neither.
    """
    asked = {m.name: found for m in model.measures if (found := _fired_by(m, model.net))}
    if name is None:
        return next(iter(asked.values()), ())
    transitions = [t.name for t in model.net.transitions]
    if name in asked:
        return asked[name]
    if name in transitions:
        return (name,)
    near = closest_match(name, [*asked, *transitions])
    help = (
        f"did you mean {near}?"
        if near
        else f"name a transition, or a measure of throughputs{_listed(asked)}"
    )
    raise make_error(AnalysisError, "E0705", f"nothing tells steps by the name {name}", help=help)


def _listed(names: Iterable[str]) -> str:
    found = ", ".join(names)
    return f": {found}" if found else ""


def _fired_by(m: Measure, net: Net) -> tuple[str, ...]:
    asked = primitives(m.body, net)
    rates = [p.transition for p in asked if isinstance(p, FiringRate) and constant(p.value) == 1]
    return tuple(dict.fromkeys(rates)) if len(rates) == len(asked) else ()


# --- files ----------------------------------------------------------------------------------------


class _File:
    """A JSON object whose events are written as they come."""

    def __init__(self, path: Path, about: Event) -> None:
        open_ = gzip.open if path.suffix == ".gz" else open
        self.stream: IO[str] = open_(path, "wt", encoding="utf-8")
        self.stream.write(
            f'{{"otherData": {json.dumps(about)},\n"displayTimeUnit": "ms",\n"traceEvents": ['
        )
        self._comma = "\n"

    def put(self, events: Iterable[Event]) -> None:
        for event in events:
            self.stream.write(self._comma + json.dumps(event, separators=(",", ":")))
            self._comma = ",\n"

    def close(self) -> None:
        self.stream.write("\n]}\n")
        self.stream.close()


def replaceable(path: str | os.PathLike[str]) -> bool:
    """Whether a timeline may be written there: nothing is there, or a timeline of ours. A measured
    trace is not to be lost.
    """
    target = Path(path)
    try:
        if not target.exists() or target.stat().st_size == 0:
            return True
        open_ = gzip.open if target.suffix == ".gz" else open
        with open_(target, "rb") as stream:
            return TIMELINE.encode() in stream.read(200)
    except (OSError, EOFError):
        return False


@strict_keywords
def write_timeline(
    model: Model,
    file: str | os.PathLike[str],
    horizon: float,
    *,
    seed: int | None = None,
    step: str | None = None,
    max_firings: float = 1e6,
    max_seconds: float = 60.0,
) -> Written:
    """Simulate one run from 0 to ``horizon`` (seconds) and write it as a trace of the predicted
    cluster, for Perfetto and :func:`spn.read_trace`: JSON in the Chrome Trace Event Format, gzipped
    where the name ends in ``.gz``, written as it happens (memory does not grow).

    ``step`` names what completes a step: a measure of throughputs, or a transition; by default the
    first measure that asks for throughputs alone. It ends early at ``max_firings`` or
    ``max_seconds`` of computing, or interrupted (Ctrl-C): ``Written.notes`` say so, and the file is
    whole. Clocks still running at the end are not in it.

    DataError E0914 where the file cannot be written, or is there and no timeline of ours;
    AnalysisError E0705 for a horizon, seed or step that is none.
    """
    target, model = Path(file), validate_model(model)
    if not replaceable(target):
        message = (
            f"{target} is there already, and no timeline that was simulated: it is not written over"
        )
        raise make_error(DataError, "E0914", message, help="give another path, or remove it")
    seed = checked_run(model, horizon, seed, "auto")
    if horizon > FURTHEST:
        raise make_error(
            AnalysisError,
            "E0705",
            f"a trace has no times after {FURTHEST:g} s",
            help="give a nearer --horizon",
        )
    steps = completing(model, step)
    control = Control(n_jobs=1, max_seconds=max_seconds, max_firings=max_firings)
    number = {t.name: i for i, t in enumerate(model.net.transitions)}
    tracks = Tracks(model.net, model.name or "model")
    simulator = Simulator(model.net, (), seed, control)
    engine = Recording(
        simulator.compiled, generator(seed, 0), tracks, (number[name] for name in steps)
    )
    stopped, ending = "", StopReason.FIRINGS
    about = {"writer": TIMELINE, "model": model.name, "seed": seed, "steps": list(steps)}
    try:
        out = _File(target, about)
        try:
            while ending is StopReason.FIRINGS and engine.firings < max_firings:
                ending = simulator.run(
                    engine, int(min(LOT, max_firings - engine.firings)), float(horizon)
                )
                engine.forget(MAX_KNOWN)
                out.put(engine.taken())
            stopped = control.exhausted() if ending is StopReason.FIRINGS else ""
        except SimulationStoppedError:
            stopped = control.exhausted()
        except KeyboardInterrupt:
            control.interrupt()
        finally:
            out.put(engine.taken())
            out.close()
    except OSError as error:
        raise make_error(
            DataError,
            "E0914",
            f"cannot write {target}: {error.strerror or error}",
            help="give another path",
        ) from None
    notes = [stopped] if stopped else []
    if not steps:
        notes.append(
            "no steps are marked: no measure asks for throughputs alone; --step names a "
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
