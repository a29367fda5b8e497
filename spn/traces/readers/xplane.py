"""Reader for TensorFlow 2 and JAX profiles in the XSpace format.

Planes (hosts and devices) contain lines (threads) of events. Times are picoseconds from the start
of the line and are rounded to nanoseconds. Events with a ``step_num`` statistic mark the steps,
or else those of a device's line ``Steps``.
The schema is a subset of tsl/profiler/protobuf/xplane.proto.
"""

import re
from collections.abc import Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, field
from itertools import pairwise
from typing import Any

import numpy as np
lazy from google.protobuf.message import DecodeError

from spn.core.arrays import Ints
from spn.core.grouping import group_pairs
from spn.core.immutable import immutable
from spn.traces import classify
from spn.traces.errors import make_damage_error
from spn.traces.files import Options, Source
from spn.traces.intervals import beyond, covers, union
from spn.traces.launches import launches_of
from spn.traces.readers.hlo import COLLECTIVE, list_collectives
from spn.traces.readers.protobuf import Schema, decode_text, read_varint
from spn.traces.records import (
    DISPATCH_MARKS,
    NEGATIVE_DURATION,
    ZERO_DURATION,
    JsonObject,
    Kind,
    Layer,
    Origin,
    Trace,
)
from spn.traces.table import (
    NO_DEPENDENCIES,
    NO_MARKS,
    Columns,
    Marks,
    Table,
    by_label,
    finish,
    marks_of,
    step_of,
)

_STEP = "step_num"
_MAX_INTEGER = 2**62
MAX_LATE_WORK = 0.05  # fraction of asynchronous work that may run outside the step marks
MIN_COMPLETE = 0.9  # fraction of the marks that must contain work and end after it
_CONTROL_FLOW = re.compile(r"(while|call|conditional)(\.\d+)*")
_SCHEMA = Schema(
    XSpace=[
        "repeated XPlane planes = 1",
        "repeated bytes errors = 2",
        "repeated bytes warnings = 3",
    ],
    XPlane=[
        "bytes name = 2",
        "repeated XLine lines = 3",
        "repeated MetadataEntry event_metadata = 4",
        "repeated MetadataEntry stat_metadata = 5",
    ],
    MetadataEntry=["uint64 key = 1", "Metadata value = 2"],
    Metadata=["bytes name = 2", "repeated XStat stats = 5"],
    XLine=[
        "uint64 id = 1",
        "bytes name = 2",
        "int64 timestamp_ns = 3",
        "repeated XEvent events = 4",
    ],
    XEvent=[
        "uint64 metadata_id = 1",
        "int64 offset_ps = 2",
        "int64 duration_ps = 3",
        "repeated XStat stats = 4",
    ],
    XStat=[
        "uint64 metadata_id = 1",
        "uint64 uint64_value = 3",
        "int64 int64_value = 4",
        "bytes str_value = 5",
        "bytes bytes_value = 6",
        "uint64 ref_value = 7",
    ],
)


@immutable()
class Line:
    """A thread or stream: its name, that of its plane, and its index in the table."""

    plane: str
    name: str
    thread: int

    @property
    def is_device(self) -> bool:
        """Whether the plane is that of an accelerator."""
        return "/device:" in self.plane and "CPU" not in self.plane


@dataclass(slots=True)
class Space:
    """The records and step marks read so far. A mark is (start, number, duration)."""

    table: Table = field(default_factory=Table)
    marks: list[tuple[int, int, int]] = field(default_factory=list)
    device_marks: dict[str, list[tuple[int, int, int]]] = field(default_factory=dict)  # by plane
    launches: list[tuple[int, int]] = field(default_factory=list)  # correlation ID and start
    asynchronous: list[int] = field(default_factory=list)  # entries of kernels and XLA operations
    # By run ID: start, end, and the names of the operations, which identify the program.
    runs: dict[int, tuple[int, int, set[str]]] = field(default_factory=dict)
    devices: set[str] = field(default_factory=set)  # that compute
    instructions: dict[int, str] = field(default_factory=dict)  # of XLA, by entry
    collectives: dict[str, tuple[str, int, int]] = field(
        default_factory=dict
    )  # opcode, bytes, group
    planes: list[str] = field(default_factory=list)
    entry: int = -1

    def add(
        self, line: Line, name: str, start: int, duration: int, stats: Mapping[str, int]
    ) -> None:
        """Add an event. Times are in nanoseconds, and statistics that are not integers are -1."""
        self.entry += 1
        if not (0 <= duration < _MAX_INTEGER and abs(start) < _MAX_INTEGER):
            what = NEGATIVE_DURATION if duration < 0 else "event without a time or duration"
            self.table.problem(what, name)
        elif duration == 0 and not line.is_device:  # A TPU step has the same operations each time.
            self.table.problem(ZERO_DURATION, name)
            self.table.zeros[name].append(self.entry)
        elif line.is_device and (line.name == "Steps" or _STEP in stats):
            own = self.device_marks.setdefault(line.plane, [])
            own.append((start, len(own), max(1, duration)))
        elif _STEP in stats:
            self.marks.append((start, max(0, stats[_STEP]), duration))
        else:
            self._add_record(line, name, start, max(1, duration), stats)

    def _add_record(
        self, line: Line, name: str, start: int, duration: int, stats: Mapping[str, int]
    ) -> None:
        key = stats.get("correlation_id", -1)
        is_launch = key >= 0 and not line.is_device
        is_xla = "hlo_op" in stats and not is_launch
        kind, layer = (Kind.OTHER, Layer.HOST) if is_launch else _classify(line, name, is_xla)
        if is_xla and not line.is_device and (ordinal := stats.get("device_ordinal", 0)) > 0:
            # The virtual devices of a CPU share its threads. The first stands for all.
            self.devices |= {"0", str(ordinal)}
            kind = Kind.OTHER
        if (run := stats.get("run_id", -1)) != -1 and (is_xla or line.is_device):
            first, last, operations = self.runs.get(run) or (start, start, set())
            operations.add(name)
            self.runs[run] = min(first, start), max(last, start + duration), operations
        if is_launch:
            self.launches.append((key, start))
        elif layer is Layer.DEVICE or is_xla:
            self.asynchronous.append(self.entry)
        if layer is Layer.DEVICE and kind is Kind.COMPUTE:
            self.devices.add(line.plane)
        size = stats.get("bytes_accessed", stats.get("bytes", -1)) if "Memcpy" in name else -1
        pattern = classify.find_pattern(_instruction(name), kind)
        label = self.table.label(name, kind, layer, pattern)
        key = key if is_launch or layer is Layer.DEVICE else -1
        self.table.add(label, line.thread, start, duration, max(size, -1), -1, key, self.entry)

    def build(self, source: Source, format_name: str) -> Trace:
        """Return the trace, with the host's step marks if they tell which work they launched."""
        if self.entry < 0:
            self.table.problem("trace without any events", source.path)
        columns = self.table.columns()
        self._describe_collectives(columns)
        about = {"planes": self.planes}
        origin = Origin(
            path=source.path,
            format=format_name,
            events=self.entry + 1,
            sha256=source.sha256,
            about=about | {"workers": len(self.devices)} if self.devices else about,
        )
        launched = columns.start_ns
        dependencies = NO_DEPENDENCIES
        if self.launches:
            layer = by_label(self.table, columns, 2)
            launched, dependencies = launches_of(
                columns, layer, np.array(self.launches), self.table
            )
        marks = marks_of(self.marks)
        if not self.marks or self._times_dispatch(columns, launched, marks):
            marks = self._find_execution_marks()
            if len(marks.number):
                launched = columns.start_ns
                dependencies = NO_DEPENDENCIES
        step = step_of(launched, marks)
        return finish(
            self.table, columns, origin, step=step, marks=marks, dependencies=dependencies
        )

    def _describe_collectives(self, columns: Columns) -> None:
        """Give the events of collectives the pattern, size and group that their program states."""
        entries = [entry for entry, name in self.instructions.items() if name in self.collectives]
        labels = list(self.table.labels)
        for row in np.flatnonzero(np.isin(columns.entry, entries)).tolist():
            instruction = self.instructions[int(columns.entry[row])]
            name, kind, layer, _ = labels[columns.label[row]]
            # JAX may name a collective after its function, as in psum.3.
            if kind is Kind.COMMUNICATION or (
                kind is Kind.COMPUTE and _instruction(name) == instruction
            ):
                opcode, columns.bytes[row], columns.group[row] = self.collectives[instruction]
                pattern = classify.collective(opcode)
                columns.label[row] = self.table.label(name, Kind.COMMUNICATION, layer, pattern)

    def _times_dispatch(self, columns: Columns, launched: Ints, marks: Marks) -> bool:
        """Return whether the marks end before their work, and no launch tells which that is.

        JAX returns from a call before it has run, and only GPUs record the launch of a kernel.
        """
        start = columns.start_ns
        end = columns.end_ns
        later = np.isin(columns.entry, self.asynchronous) & (start >= marks.start_ns[0])
        untraced = later & (launched == start)
        mark_ends = marks.end_ns
        work = union(start[untraced], end[untraced])
        late = beyond(work, union(marks.start_ns, mark_ends))
        # Work outside complete steps is something else, such as an evaluation.
        first, last = np.searchsorted(work.start, [marks.start_ns, mark_ends])
        is_complete = (first < last) & ~covers(work, mark_ends)
        total = union(start[later], end[later]).length()
        return bool(late > MAX_LATE_WORK * total and is_complete.mean() < MIN_COMPLETE)

    def _find_execution_marks(self) -> Marks:
        """Return the steps of the first device, or else those of XLA's runs."""
        if self.device_marks:
            spans = [(at, at + time) for at, _, time in self.device_marks[min(self.device_marks)]]
        elif not (spans := self._group_runs() if self.marks else []):
            if self.marks:
                self.table.problem(DISPATCH_MARKS, "call block_until_ready() within each step")
            return NO_MARKS
        starts = np.sort([start for start, _ in spans])
        durations = np.diff(starts, append=max(end for _, end in spans))
        return Marks(number=np.arange(len(starts)), start_ns=starts, duration_ns=durations)

    def _group_runs(self) -> list[tuple[int, int]]:
        """Return the spans of steps, set by the longest program that every mark runs equally often."""
        count = len(self.marks)
        zero = min(self.marks)[0]
        runs = sorted(run for run in self.runs.values() if run[0] >= zero)
        programs = group_pairs(
            (frozenset(operations), (start, end)) for start, end, operations in runs
        )
        # An evaluation after the loop may also run as often as there are steps.
        early = {frozenset(operations) for *_, operations in runs[: len(runs) // 2]}
        regular = [own for key, own in programs.items() if key in early and not len(own) % count]
        if not regular:
            return []
        main = max(regular, key=lambda own: sum(end - start for start, end in own))
        starts = [start for start, _ in main[:: len(main) // count]]
        # With other programs, the end of the last step is unknown.
        if len(programs) == 1 or count < 3:
            starts.append(main[-1][1])
        return list(pairwise(starts))


def recognises(head: bytes) -> bool:
    """Detect a leading plane with an optional ID and a typical name."""
    if head[:1] != b"\x0a":
        return False
    try:
        _, at = read_varint(head, 1)
        if head[at : at + 1] == b"\x08":
            _, at = read_varint(head, at + 1)
        if head[at : at + 1] != b"\x12":
            return False
        size, at = read_varint(head, at + 1)
    except DecodeError:
        return False
    name = head[at : at + size]
    return 0 < size < 256 and (
        name.startswith(b"/")
        or name in (b"Task Environment", b"#Chip TPU")
        or b"CPU" in name
        or b"GPU" in name
    )


def read(source: Source, options: Options) -> Trace:
    """Read all planes up to the first damaged one.

    Raises DataError (E0802) if no event precedes the damaged plane.
    """
    space = Space()
    try:
        for part in _SCHEMA.parse_incrementally("XSpace", source.all()):
            for plane in part.planes:
                _add_plane(space, plane)
            for text in part.errors:
                space.table.problem("error reported by the profiler", decode_text(text))
            for text in part.warnings:
                space.table.problem("warning reported by the profiler", decode_text(text))
    except DecodeError as error:
        if space.entry < 0:
            raise make_damage_error(source.path, "XSpace", error, "record it again") from None
        space.table.problem("event cut off at the end of the file", str(error))
    return space.build(source, "TensorFlow XSpace")


def _add_plane(space: Space, message: Any) -> None:
    plane = decode_text(message.name)
    events, statistics = (
        {entry.key: decode_text(entry.value.name) for entry in metadata}
        for metadata in (message.event_metadata, message.stat_metadata)
    )
    space.planes.append(plane)
    if plane == "/host:metadata":
        for stat in (stat for entry in message.event_metadata for stat in entry.value.stats):
            with suppress(DecodeError):  # Not every statistic is a program.
                for instruction, opcode, size, group in list_collectives(stat.bytes_value):
                    space.collectives[instruction] = opcode, size, group
    for row in message.lines:
        name = decode_text(row.name)
        line = Line(
            plane, name, space.table.thread(plane, f"{name} ({row.id})" if name else str(row.id))
        )
        for event in row.events:
            stats = {statistics.get(s.metadata_id, ""): _read_statistic(s) for s in event.stats}
            start = row.timestamp_ns + round(event.offset_ps / 1000)
            duration = _round(event.duration_ps / 1000)
            text = events.get(event.metadata_id, f"event {event.metadata_id}")
            space.add(line, text, start, duration, stats)
            if "hlo_op" in stats:
                stat = next(s for s in event.stats if statistics.get(s.metadata_id) == "hlo_op")
                space.instructions[space.entry] = decode_text(stat.str_value) or statistics.get(
                    stat.ref_value, ""
                )
            elif name == "XLA Ops":
                space.instructions[space.entry] = _instruction(text)


def _round(duration: float) -> int:
    """Round nanoseconds, but not to 0."""
    return round(duration) or int(np.sign(duration))


def _read_statistic(stat: Any) -> int:
    value: int = stat.int64_value or stat.uint64_value
    is_integer = stat.HasField("int64_value") or stat.HasField("uint64_value")
    return _shorten(value) if is_integer else -1


def _shorten(value: int) -> int:
    """Fit an identifier into the columns of a trace, keeping its sign."""
    return value if abs(value) < _MAX_INTEGER else value % _MAX_INTEGER


class JsonConsumer:
    """Consumer of ``trace.json.gz``, which has the events of an XSpace in Chrome's format."""

    def __init__(self) -> None:
        self.space = Space()
        self.names: dict[tuple[str, str | None], str] = {}  # of processes and threads

    @staticmethod
    def recognises(about: JsonObject, first: Sequence[Any]) -> bool:
        """Detect the writer's metadata, and a host or device as the first process."""
        is_process = re.search(r"/(host|device):", str(first[:1]))
        return "highres-ticks" in str(about.get("metadata")) and bool(is_process)

    def take(self, elements: Sequence[Any]) -> None:
        """Add a batch of events. The names of their threads precede them."""
        for event in (e for e in elements if isinstance(e, dict)):
            if event and event.get("ph") != "X":
                self.space.entry += 1
            pid, tid, name = (str(event.get(key, "")) for key in ("pid", "tid", "name"))
            arguments = args if isinstance(args := event.get("args"), dict) else {}
            if event.get("ph") == "M" and name in ("process_name", "thread_name"):
                self.names[pid, tid if name == "thread_name" else None] = str(arguments.get("name"))
            elif event.get("ph") == "X":
                plane = self.names.get((pid, None), pid)
                line = self.names.get((pid, tid), "")
                thread = self.space.table.thread(plane, f"{line} ({tid})" if line else tid)
                start, duration = (
                    x * 1000 if isinstance(x, int | float) and abs(x) < 1e16 else _MAX_INTEGER
                    for x in (event.get("ts"), event.get("dur", 0))
                )
                stats = {
                    key: _shorten(int(value)) if re.fullmatch(r"-?\d{1,30}", str(value)) else -1
                    for key, value in arguments.items()
                }
                self.space.add(
                    Line(plane, line, thread), name, round(start), _round(duration), stats
                )

    def finish(self, about: JsonObject, source: Source, cut: bool) -> Trace:
        """Build the trace, reporting a truncated file as a problem."""
        if cut:
            self.space.table.problem(
                "event cut off at the end of the file", "the writer was stopped"
            )
        return self.space.build(source, "TensorFlow profile")


def _instruction(name: str) -> str:
    """Return the name of an operation without its operands, which HLO text includes."""
    return name.partition(" = ")[0].lstrip("%")


def _classify(line: Line, name: str, is_xla: bool) -> tuple[Kind, Layer]:
    if line.is_device and not line.name.startswith(("Stream", "XLA Ops")):
        return Kind.OTHER, Layer.HOST  # These repeat the work as steps, modules and scopes.
    if not (line.is_device or is_xla):
        return _host_kind(name), Layer.HOST
    name = _instruction(name)
    if _CONTROL_FLOW.fullmatch(name):
        return Kind.OTHER, Layer.HOST  # It encloses other operations.
    if name.lower().startswith(("memcpy", "memset")):
        kind = Kind.MEMORY
    else:
        kind = (
            Kind.COMMUNICATION if COLLECTIVE.match(name) else classify.classify("kernel", name)[0]
        )
    return kind, Layer.DEVICE if line.is_device else Layer.HOST


def _host_kind(name: str) -> Kind:
    """Classify a host event. Operations are named NAME:TYPE or TYPE; others are internal."""
    if name.startswith("end: "):  # XLA notes the completion of an operation.
        return Kind.OTHER
    if name.startswith(("EagerExecute", "EagerKernelExecute", "EagerService")):
        return Kind.OTHER  # A call encloses its operations, and their waits for a server.
    op = name.rpartition(":")[2] if ":" in name and "::" not in name else name
    if re.match(r"_(Host)?(Send|Recv)\b", op) or name.startswith("_Send input"):
        return Kind.MEMORY  # These also join a host to its own devices.
    kind = classify.tensorflow_kind(op)
    if kind is Kind.COMPUTE and ("::" in name or " " in op or not op[:1].isupper()):
        return classify.by_name(name)
    return kind
