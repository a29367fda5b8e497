"""The record table that all trace readers produce."""

import re
from collections.abc import Container, Mapping
from dataclasses import field, fields
from enum import IntEnum
from typing import Any

import numpy as np

from spn.core.arrays import Flags, Ints
from spn.core.display import Tabular
from spn.core.immutable import immutable
from spn.core.table import Table
from spn.traces.statistics import duration_statistics, statistics_table

JsonObject = Mapping[str, Any]  # parsed from a file, so its values may have any type

NO_TIME = -(2**63)  # unknown start time
ENTRIES_PER_PART = 2**31  # entries are 32-bit integers
INCOMPLETE = "trace that is not complete"
WARMUP_STEP = "warm-up step, left out"
OVERLAPPING_MARKS = "trace whose step marks overlap"
MIXED_SIZES = "runs of different sizes, all read as the largest"
MIXED_CLOCKS = "start years away from the others: of another clock?"
OPAQUE_GRAPH = "CUDA graph, counted as computation even if it contains collectives"
INPUT_GRADIENTS = "gradients with the shape of a layer's input, not counted as parameters"
DISPATCH_MARKS = "step marks that end before their work, ignored"
NEGATIVE_DURATION = "negative duration"
TABLE_FORMATS = frozenset({"CSV", "JSON", "Parquet", "workbook", "DataFrame", "training log"})
# In these formats, each step is one run of a TensorFlow graph, and nothing between runs is recorded.
GRAPH_RUN_FORMATS = frozenset({"TensorFlow RunMetadata", "TensorFlow timeline"})
HOROVOD = "Horovod timeline"
NO_END = "start without an end, left out"
CHANGING_RATE = "the arrival rate changes over the day"
QUIET_DAYS = "days that differ"
ZERO_DURATION = "duration of 0"
POOLED_GROUPS = "column whose groups differ but are pooled"
NOT_NESTED = "overlap on one thread without nesting"
EARLY_KERNEL = "kernel launched before the recording, left out of the steps"
ROUTINE = (ZERO_DURATION, NOT_NESTED, EARLY_KERNEL)  # Profilers write these into sound traces.
_SEVERE = (
    INCOMPLETE,
    OVERLAPPING_MARKS,
    MIXED_CLOCKS,
    NEGATIVE_DURATION,
    OPAQUE_GRAPH,
    DISPATCH_MARKS,
    INPUT_GRADIENTS,
)


class Kind(IntEnum):
    """Type of activity that a record represents."""

    OTHER = 0
    COMPUTE = 1
    COMMUNICATION = 2
    UPDATE = 3
    WAIT = 4
    MEMORY = 5


class Collective(IntEnum):
    """Communication pattern of a record; NONE if absent or unknown."""

    NONE = 0
    ALL_REDUCE = 1
    ALL_GATHER = 2
    REDUCE_SCATTER = 3
    BROADCAST = 4
    ALL_TO_ALL = 5
    REDUCE = 6
    GATHER = 7
    SCATTER = 8
    SEND = 9
    RECV = 10
    BARRIER = 11


class Layer(IntEnum):
    """Level of a record: user-defined range, host operator or call, or device activity."""

    RANGE = 0
    HOST = 1
    DEVICE = 2


# These send each rank a part of a tensor. Their size is that of the whole, unless the group is unknown
# and the file's ``about`` has ``scatters_parts``.
SCATTERING = (Collective.REDUCE_SCATTER, Collective.SCATTER, Collective.ALL_TO_ALL)


@immutable(kw_only=True)
class Problem:
    """A non-fatal defect in the data, with its count, its first example and that one's column."""

    what: str
    count: int
    example: str = ""
    column: str = ""

    @property
    def severe(self) -> bool:
        """Whether times derived from the trace as a whole are in doubt."""
        return self.what in _SEVERE

    def __str__(self) -> str:
        if self.count == 1:
            return f"{self.what}: {self.example}" if self.example else self.what
        return f"{self.count:,} x {self.what}" + (
            f", for instance {self.example}" if self.example else ""
        )


@immutable(kw_only=True)
class Origin:
    """Provenance of a trace. ``events`` counts all entries, including discarded ones.

    ``about`` has the file's metadata. Every format gives the world size and the process groups as
    ``distributedInfo``, as PyTorch does, and the stage and replica of each rank as ``positions``.
    """

    path: str
    format: str
    events: int
    sha256: str
    about: Mapping[str, Any] = field(default_factory=dict)


@immutable(kw_only=True, eq=False, enforced=True)
class Trace(Tabular):
    """Profiler records stored as read-only columns and sorted by start time.

    Attributes
    ----------
    operations, threads, nodes : tuple of str
        Names. A node is a process, host or device.
    types : tuple of str
        Type of each operation, such as "MatMul", or "" if unknown.
    thread_node : ndarray, shape (len(threads),)
        Index into ``nodes`` for each thread.
    operation, thread, part : ndarray, shape (n,)
        Indices into ``operations``, ``threads`` and ``parts``.
    kind, layer, collective : ndarray, shape (n,)
        Values of :class:`Kind`, :class:`Layer` and :class:`Collective`.
    rank, step, bytes, group : ndarray, shape (n,)
        Rank, index of the step mark, message size and process group size; -1 if unknown.
    communicator : ndarray, shape (n,)
        Number of a collective's process group within its file; -1 if unknown.
    start_ns : ndarray, shape (n,)
        Nanoseconds since the trace's epoch, or :data:`NO_TIME`.
    duration_ns : ndarray, shape (n,)
        Nanoseconds, or -1 if unknown. Only graph formats keep zero durations, because other records
        may depend on them.
    entry : ndarray, shape (n,)
        Position of the record in its file.
    dependencies : ndarray, shape (k, 2)
        (record, predecessor) pairs.
    mark_number, mark_start_ns, mark_duration_ns, mark_part : ndarray, shape (m,)
        Step number, start, duration and file index of each step mark.
    zeros : mapping of str to ndarray
        Positions of each operation's discarded zero-duration events, comparable with
        ``part * ENTRIES_PER_PART + entry``.
    problems : tuple of Problem
        Defects detected while reading.
    parts : tuple of Origin
        Provenance of each file.
    """

    operations: tuple[str, ...]
    types: tuple[str, ...]
    threads: tuple[str, ...]
    nodes: tuple[str, ...]
    thread_node: Ints
    operation: Ints
    thread: Ints
    kind: Ints
    layer: Ints
    collective: Ints
    group: Ints
    communicator: Ints
    rank: Ints
    step: Ints
    start_ns: Ints
    duration_ns: Ints
    bytes: Ints
    entry: Ints
    part: Ints
    dependencies: Ints
    mark_number: Ints
    mark_start_ns: Ints
    mark_duration_ns: Ints
    mark_part: Ints
    zeros: Mapping[str, Ints]
    problems: tuple[Problem, ...]
    origin: Origin
    parts: tuple[Origin, ...]

    def __post_init__(self) -> None:
        for column in fields(self):
            values = getattr(self, column.name)
            if isinstance(values, np.ndarray):
                values.flags.writeable = False

    def __len__(self) -> int:
        return len(self.start_ns)

    def __repr__(self) -> str:
        span = f"{self.span_ns() / 1e9:.6g} s" if len(self) else "empty"
        problems = f", {sum(p.count for p in self.problems)} problems" if self.problems else ""
        return (
            f"Trace({self.path!r}: {self.origin.format}, {len(self)} records of "
            f"{len(self.operations)} operations, "
            f"{len(self.mark_number)} steps, {span}{problems})"
        )

    def to_records(self) -> list[dict[str, Any]]:
        """Return the statistics of each operation in seconds, the longest total time first."""
        records = []
        for name in self.operations:
            mask = self.select(name)
            # The names in a table need not be those of training: "push" may be a git event.
            has_kind = mask.any() and not self.is_table()
            kind = Kind(int(self.kind[mask][0])).name.lower() if has_kind else ""
            # In a table, 0 is a measurement. A profiler also writes it for a point in time.
            zeros = len(self.zeros.get(name, ())) if self.is_table() else 0
            durations = np.pad(self.duration_ns[mask], (0, zeros))
            records.append(duration_statistics(name, durations) | {"kind": kind})
        return sorted(records, key=lambda r: (-r["total"], r["name"]))

    def to_table(self) -> Table:
        """Tabulate the statistics of each operation."""
        return statistics_table(self.to_records(), "operation", "operations by total time:")

    def to_dict(self) -> dict[str, Any]:
        """Return the file, its format and the statistics of each operation."""
        return {
            "file": self.path,
            "format": self.origin.format,
            "operations": self.to_records(),
        }

    def is_table(self) -> bool:
        """Return whether all files are tables or logs, as opposed to the output of a profiler."""
        return {part.format for part in self.parts} <= TABLE_FORMATS

    def warnings(self, ignore: Container[str] = ()) -> list[str]:
        """Describe the problems that may change a result: in a table or log, all of them.

        `ignore` holds the kinds of problem, such as ``ZERO_DURATION``, that the caller deals with.
        """
        return [
            f"{p.what}: {p.example}" + (f", and {p.count - 1:,} more" if p.count > 1 else "")
            for p in self.problems
            if (p.severe or self.is_table()) and p.what not in ignore
        ]

    def timed(self) -> Flags:
        """Return a mask of the records with a start time and a positive duration."""
        return np.asarray((self.duration_ns > 0) & (self.start_ns != NO_TIME))

    def span_ns(self) -> int:
        """Return the time from the first start to the last end, or 0 if nothing is timed."""
        timed = self.timed()
        start = self.start_ns[timed]
        return int((start + self.duration_ns[timed]).max() - start.min()) if len(start) else 0

    def node(self) -> Ints:
        """Return each record's index into ``nodes``."""
        return self.thread_node[self.thread]

    def named(self, operation: str) -> Flags:
        """Return a mask of an operation's records; all false for an unknown name."""
        if operation not in self.operations:
            return np.zeros(len(self), dtype=bool)
        return np.asarray(self.operation == self.operations.index(operation))

    def matching(self, pattern: str) -> Flags:
        """Return a mask of the records whose name contains a regular expression."""
        search = re.compile(pattern).search
        return np.asarray(
            np.array([bool(search(name)) for name in self.operations], dtype=bool)[self.operation]
        )

    def select(self, operation: str) -> Flags:
        """Return a mask of an operation's executions that have a positive duration.

        ``torch.compile`` gives a Triton kernel and its launch on the host the same name. If a name
        occurs on a device, only the records of the device are therefore selected.
        """
        chosen = self.named(operation) & (self.duration_ns > 0)
        on_device = chosen & self.on_device()
        return on_device if on_device.any() else chosen

    def counts(self) -> dict[str, int]:
        """Count the records of each operation, most frequent first."""
        counts = np.bincount(self.operation, minlength=len(self.operations))
        order = sorted(range(len(counts)), key=lambda i: (-counts[i], self.operations[i]))
        return {self.operations[i]: int(counts[i]) for i in order}

    @property
    def end_ns(self) -> Ints:
        """The end of each record, which has a meaning only if the record is timed."""
        return self.start_ns + self.duration_ns

    @property
    def about(self) -> JsonObject:
        """The metadata of the first file."""
        return self.parts[0].about

    def on_device(self) -> Flags:
        """Return a mask of the records that ran on a device, such as GPU kernels."""
        return np.asarray(self.layer == Layer.DEVICE)

    def has_match(self, pattern: str) -> bool:
        """Return whether the name of any record contains a regular expression."""
        return bool(self.matching(pattern).any())

    def list_ranks(self) -> Ints:
        """Return the known ranks in ascending order."""
        return np.unique(self.rank[self.rank >= 0])

    def is_kineto(self) -> bool:
        """Return whether PyTorch's profiler wrote the trace."""
        return self.origin.format == "Kineto"

    @property
    def path(self) -> str:
        """The file, or a description of several files."""
        return self.origin.path
