"""Reader for TensorFlow 2 and JAX profiles in the XSpace format.

Planes (hosts and devices) contain lines (threads) of events. Times are picoseconds from the start
of the line and are rounded to nanoseconds. Events with a ``step_num`` statistic mark the steps.
The schema is a subset of tsl/profiler/protobuf/xplane.proto.
"""

from __future__ import annotations

import re
from collections.abc import Mapping
from dataclasses import dataclass, field, replace
from typing import Any

import numpy as np
from google.protobuf.message import DecodeError

from spn.core.errors import DataError, make_error
from spn.traces import classify
from spn.traces.files import Source
from spn.traces.intervals import beyond, union
from spn.traces.readers.chrome import launches_of
from spn.traces.readers.protobuf import Schema, decode_text, read_varint
from spn.traces.records import DISPATCH_MARKS, Collective, Ints, Kind, Layer, Origin, Trace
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
_CONTROL_FLOW = re.compile(r"(while|call|conditional)(\.\d+)*")
# XLA's broadcast, reduce, gather and scatter are local.
_COLLECTIVE = re.compile(
    r"(ragged-)?(all-(reduce|gather|to-all)|reduce-scatter|collective-|send\b|recv\b)"
)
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
    Metadata=["bytes name = 2"],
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
    XStat=["uint64 metadata_id = 1", "uint64 uint64_value = 3", "int64 int64_value = 4"],
)


@dataclass(slots=True)
class Plane:
    """The name of a plane, and the names of its events and statistics by metadata ID."""

    name: str
    events: dict[int, str]
    stats: dict[int, str]

    @property
    def is_device(self) -> bool:
        """Whether the plane is that of an accelerator."""
        return self.name.startswith("/device:") and "CPU" not in self.name


@dataclass(slots=True)
class Space:
    """The records, step marks and plane names read so far from an XSpace."""

    table: Table = field(default_factory=Table)
    marks: list[tuple[int, int, int]] = field(default_factory=list)
    device_marks: list[tuple[int, int, int]] = field(default_factory=list)
    launches: list[tuple[int, int]] = field(default_factory=list)  # correlation ID and start
    asynchronous: list[int] = field(default_factory=list)  # entries of kernels and XLA operations
    runs: dict[int, tuple[int, int]] = field(default_factory=dict)  # start and end by run ID
    planes: list[str] = field(default_factory=list)
    entry: int = -1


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


def read(source: Source, options: Mapping[str, str]) -> Trace:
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
            raise make_error(
                DataError,
                "E0802",
                f"{source.path} is a damaged XSpace: {error}",
                help="record it again",
            ) from None
        space.table.problem("event cut off at the end of the file", str(error))
    if space.entry < 0:
        space.table.problem("trace without any events", source.path)
    columns = space.table.columns()
    about = {"planes": space.planes}
    origin = Origin(
        path=source.path,
        format="TensorFlow XSpace",
        events=space.entry + 1,
        sha256=source.sha256,
        about=about,
    )
    launched, dependencies = columns.start_ns, NO_DEPENDENCIES
    if space.launches:
        layer = by_label(space.table, 2)[columns.label]
        launched, dependencies = launches_of(columns, layer, np.array(space.launches), space.table)
    marks = _check_marks(space, columns, launched)
    step = step_of(launched, marks)
    return finish(space.table, columns, origin, step=step, marks=marks, dependencies=dependencies)


def _check_marks(space: Space, columns: Columns, launched: Ints) -> Marks:
    """Return the marks, or replace them if they only time the dispatch of their work.

    JAX returns from a call before it has run, and only CUDA records which call launched a kernel.
    Otherwise the runs of XLA programs are shared equally among the marks, in order.
    """
    marks = marks_of(space.device_marks or space.marks)
    untraced = np.isin(columns.entry, space.asynchronous) & (launched == columns.start_ns)
    if space.device_marks or not space.marks:
        return marks
    untraced &= columns.start_ns >= marks.start_ns[0]
    work = union(columns.start_ns[untraced], (columns.start_ns + columns.duration_ns)[untraced])
    late = beyond(work, union(marks.start_ns, marks.start_ns + marks.duration_ns))
    if late <= MAX_LATE_WORK * work.length():
        return marks
    runs = np.array(sorted(space.runs.values()), dtype=np.int64).reshape(-1, 2)
    per_step, rest = divmod(len(runs), len(marks.number))
    if per_step and not rest:
        starts = runs[::per_step, 0]
        return replace(marks, start_ns=starts, duration_ns=np.diff(starts, append=runs.max()))
    example = f"{late / work.length():.0%} runs outside; call block_until_ready() within each step"
    space.table.problem(DISPATCH_MARKS, example)
    return NO_MARKS


def _add_plane(space: Space, message: Any) -> None:
    plane = Plane(
        decode_text(message.name),
        {entry.key: decode_text(entry.value.name) for entry in message.event_metadata},
        {entry.key: decode_text(entry.value.name) for entry in message.stat_metadata},
    )
    space.planes.append(plane.name)
    for line in message.lines:
        name = decode_text(line.name)
        thread = space.table.thread(plane.name, f"{name} ({line.id})" if name else str(line.id))
        for event in line.events:
            space.entry += 1
            _add_event(space, plane, name, thread, line.timestamp_ns, event)


def _add_event(
    space: Space, plane: Plane, line: str, thread: int, line_start: int, event: Any
) -> None:
    stats = {
        plane.stats.get(stat.metadata_id): stat.int64_value or stat.uint64_value
        for stat in event.stats
        if stat.HasField("int64_value") or stat.HasField("uint64_value")
    }
    name = plane.events.get(event.metadata_id, f"event {event.metadata_id}")
    duration = event.duration_ps
    start_ns, duration_ns = line_start + round(event.offset_ps / 1000), round(duration / 1000)
    if duration < 0 or not abs(start_ns) < _MAX_INTEGER:
        space.table.problem(
            "negative duration" if duration < 0 else "event without a time or duration", name
        )
    elif duration == 0:
        space.table.problem("duration of 0", name)
        space.table.zeros[name] += 1
    elif _STEP in stats and stats[_STEP] < _MAX_INTEGER:
        marks = space.device_marks if plane.is_device else space.marks
        marks.append((start_ns, max(0, stats[_STEP]), max(1, duration_ns)))
    else:
        size = stats.get("bytes_accessed", stats.get("bytes", -1)) if "Memcpy" in name else -1
        is_xla = any(plane.stats.get(stat.metadata_id) == "hlo_op" for stat in event.stats)
        kind, layer = _classify(plane, line, name, is_xla)
        key = stats.get("correlation_id", -1)
        key = key if 0 <= key < _MAX_INTEGER else -1
        if (run := stats.get("run_id")) is not None and (is_xla or plane.is_device):
            first, last = space.runs.get(run, (start_ns, start_ns))
            space.runs[run] = min(first, start_ns), max(last, start_ns + duration_ns)
        if layer is Layer.DEVICE or is_xla:
            space.asynchronous.append(space.entry)
        elif key >= 0 and not plane.is_device:
            space.launches.append((key, start_ns))
        pattern = classify.collective(_instruction(name)) if kind is Kind.COMMUNICATION else None
        space.table.add(
            space.table.label(name, kind, layer, pattern or Collective.NONE),
            thread,
            start_ns,
            max(1, duration_ns),
            size if 0 <= size < _MAX_INTEGER else -1,
            -1,
            key if layer is Layer.DEVICE or not plane.is_device else -1,
            space.entry,
        )


def _instruction(name: str) -> str:
    """Return the name of an operation without its operands, which HLO text includes."""
    return name.partition(" = ")[0].lstrip("%")


def _classify(plane: Plane, line: str, name: str, is_xla: bool) -> tuple[Kind, Layer]:
    if plane.is_device and not line.startswith(("Stream", "XLA Ops")):
        return Kind.OTHER, Layer.HOST  # These repeat the work as steps, modules and scopes.
    if not (plane.is_device or is_xla):
        return _host_kind(name), Layer.HOST
    name = _instruction(name)
    if _CONTROL_FLOW.fullmatch(name):
        return Kind.OTHER, Layer.HOST  # It encloses other operations.
    if name.lower().startswith(("memcpy", "memset")):
        kind = Kind.MEMORY
    else:
        kind = (
            Kind.COMMUNICATION if _COLLECTIVE.match(name) else classify.classify("kernel", name)[0]
        )
    return kind, Layer.DEVICE if plane.is_device else Layer.HOST


def _host_kind(name: str) -> Kind:
    """Classify a host event. Operations are named NAME:TYPE or TYPE; others are internal."""
    op = name.rpartition(":")[2] if ":" in name and "::" not in name else name
    kind = classify.tensorflow_kind(op)
    if kind is Kind.COMPUTE and ("::" in name or " " in op or not op[:1].isupper()):
        return classify.by_name(name)
    return kind
