"""Incremental construction of record tables.

Names are interned and rows are converted to narrow integer columns in blocks. A row takes about
50 bytes and no Python object, which matters for traces with millions of records.
"""

from array import array
from collections import Counter, defaultdict
from collections.abc import Sequence
from dataclasses import dataclass, field, replace
from typing import Any

import numpy as np

from spn.core.arrays import Ints
from spn.core.grouping import index_items
from spn.core.immutable import immutable
from spn.traces.records import (
    MIXED_CLOCKS,
    NO_TIME,
    Collective,
    Kind,
    Layer,
    Origin,
    Problem,
    Trace,
)

BLOCK = 1 << 16  # rows
MAX_GAP_NS = 5 * 365 * 86400 * 10**9  # longer than any pause in a recording
_ROW = ("label", "thread", "start_ns", "duration_ns", "bytes", "group", "key", "entry")
_NARROW = {"label": np.int32, "thread": np.int32, "group": np.int32, "entry": np.int32}

Label = tuple[str, Kind, Layer, Collective]
Thread = tuple[str, str]  # node, thread


@dataclass(slots=True)
class Table:
    """Record buffer. ``key`` is a reader-specific ID that is not kept in the final trace."""

    labels: dict[Label, int] = field(default_factory=dict)
    threads: dict[Thread, int] = field(default_factory=dict)
    flat: array[int] = field(default_factory=lambda: array("q"))
    blocks: dict[str, list[Ints]] = field(default_factory=lambda: {name: [] for name in _ROW})
    # operation -> type, if recorded
    types: dict[str, str] = field(default_factory=dict)
    # operation -> entries with a duration of 0
    zeros: defaultdict[str, list[int]] = field(default_factory=lambda: defaultdict(list))
    # entry -> name of a collective's process group
    communicators: dict[int, str] = field(default_factory=dict)
    problems: Counter[str] = field(default_factory=Counter)
    examples: dict[str, Problem] = field(default_factory=dict)

    def label(
        self, name: str, kind: Kind, layer: Layer, collective: Collective = Collective.NONE
    ) -> int:
        """Intern an operation with its classification, and return its index."""
        key = (name, kind, layer, collective)
        return self.labels.setdefault(key, len(self.labels))

    def thread(self, node: str, name: str) -> int:
        """Intern a thread of a node, and return its index."""
        return self.threads.setdefault((node, name), len(self.threads))

    def add(  # noqa: PLR0913 (one argument for each column)
        self,
        label: int,
        thread: int,
        start_ns: int,
        duration_ns: int,
        size: int = -1,
        group: int = -1,
        key: int = -1,
        entry: int = -1,
    ) -> None:
        """Append a record. Optional fields are -1 if unknown."""
        self.flat.extend((label, thread, start_ns, duration_ns, size, group, key, entry))
        if len(self.flat) >= BLOCK * len(_ROW):
            self.flush()

    def extend(self, count: int, **columns: Ints | int) -> None:
        """Append `count` records, with an array or a constant for each field that is known."""
        self.flush()
        for name in _ROW:
            # A constant takes no memory.
            column = np.asarray(columns.get(name, -1), dtype=_NARROW.get(name, np.int64))
            self.blocks[name].append(column if column.ndim else np.broadcast_to(column, count))

    def flush(self) -> None:
        """Move the buffered records into compact column arrays."""
        rows = to_rows(self.flat, len(_ROW))
        self.flat = array("q")
        for i, name in enumerate(_ROW):
            self.blocks[name].append(rows[:, i].astype(_NARROW.get(name, np.int64)))

    def problem(self, what: str, example: str, count: int = 1, column: str = "") -> None:
        """Count a recoverable defect, keeping its first example."""
        self.problems[what] += count
        if what not in self.examples:
            self.examples[what] = Problem(what=what, count=count, example=example, column=column)

    def collect_problems(self) -> tuple[Problem, ...]:
        """Return the defects, most frequent first."""
        return tuple(
            replace(self.examples[what], count=n) for what, n in self.problems.most_common()
        )

    def columns(self) -> Columns:
        """Return the columns sorted by start time, emptying the table."""
        self.flush()
        arrays = {name: _concatenate_blocks(self.blocks.pop(name)) for name in _ROW}
        starts = arrays["start_ns"]
        if (starts[1:] < starts[:-1]).any():
            order = np.argsort(starts, kind="stable").astype(np.int32)
            del starts
            for name in _ROW:
                arrays[name] = arrays[name][order]
        return Columns(**arrays)

    @property
    def names(self) -> list[str]:
        """The name of the operation of each label."""
        return [label[0] for label in self.labels]


@dataclass(slots=True)
class Columns:
    """Record fields, sorted by start time."""

    label: Ints
    thread: Ints
    start_ns: Ints
    duration_ns: Ints
    bytes: Ints
    group: Ints
    key: Ints
    entry: Ints

    def select(self, rows: Ints) -> Columns:
        """Return the given rows, in their order."""
        return Columns(*(getattr(self, name)[rows] for name in _ROW))

    @property
    def end_ns(self) -> Ints:
        """The end of each record."""
        return self.start_ns + self.duration_ns


@immutable(kw_only=True)
class Marks:
    """Step marks, sorted by start time."""

    number: Ints
    start_ns: Ints
    duration_ns: Ints

    @property
    def end_ns(self) -> Ints:
        """The end of each step."""
        return self.start_ns + self.duration_ns


NO_DEPENDENCIES: Ints = np.zeros((0, 2), dtype=np.int64)


def to_rows(values: Sequence[Any], width: int) -> Ints:
    """Return integers, or tuples of them, as an array of shape (rows, width), even if empty."""
    return np.array(values, dtype=np.int64).reshape(-1, width)


def marks_of(rows: Sequence[tuple[int, int, int]]) -> Marks:
    """Build step marks from (start, number, duration) tuples."""
    start, number, duration = to_rows(sorted(rows), 3).T
    return Marks(number=number, start_ns=start, duration_ns=duration)


NO_MARKS = marks_of([])


def step_of(timestamp: Ints, marks: Marks) -> Ints:
    """Return the index of the mark that contains each timestamp, or -1."""
    if len(marks.number) == 0:
        return np.full(len(timestamp), -1, dtype=np.int32)
    index = np.searchsorted(marks.start_ns, timestamp, side="right") - 1
    inside = (index >= 0) & (timestamp < marks.end_ns[index])
    return np.where(inside, index, -1).astype(np.int32)


def by_label(table: Table, columns: Columns, position: int) -> Ints:
    """Return one field of each record's label: its kind (1), layer (2) or pattern (3)."""
    return np.array([label[position] for label in table.labels], dtype=np.int8)[columns.label]


def _check_single_clock(table: Table, columns: Columns) -> None:
    """Report a gap of years between start times, which indicates mixed clock epochs."""
    first = int(np.searchsorted(columns.start_ns, NO_TIME, side="right"))
    gaps = np.diff(columns.start_ns[first:])
    if not len(gaps) or gaps.max() < MAX_GAP_NS:
        return
    at = int(gaps.argmax())
    count, example = min((at + 1, first + at), (len(gaps) - at, first + at + 1))
    table.problem(MIXED_CLOCKS, table.names[columns.label[example]], count)


def finish(  # noqa: PLR0913 (one argument for each column)
    table: Table,
    columns: Columns,
    origin: Origin,
    *,
    rank: Ints | int = -1,
    step: Ints | None = None,
    marks: Marks = NO_MARKS,
    kind: Ints | None = None,
    dependencies: Ints = NO_DEPENDENCIES,
) -> Trace:
    """Build the trace of one file.

    By default ``kind`` is taken from the labels and ``step`` is inferred from the start times.
    """
    n = len(columns.label)
    _check_single_clock(table, columns)
    operations = index_items(dict.fromkeys(table.names))
    operation_of_label = np.array([operations[name] for name in table.names], dtype=np.int32)
    operation, names = _drop_unused_names(operation_of_label[columns.label], tuple(operations))
    nodes = index_items(dict.fromkeys(node for node, _ in table.threads))
    return Trace(
        operations=names,
        types=tuple(table.types.get(name, "") for name in names),
        threads=tuple("/".join(thread) for thread in table.threads),
        nodes=tuple(nodes),
        thread_node=np.array([nodes[node] for node, _ in table.threads], dtype=np.int32),
        operation=operation,
        thread=columns.thread,
        kind=by_label(table, columns, 1) if kind is None else kind,
        layer=by_label(table, columns, 2),
        collective=by_label(table, columns, 3),
        group=columns.group,
        communicator=_number_communicators(table, columns),
        rank=np.full(n, rank, dtype=np.int32) if isinstance(rank, int) else rank.astype(np.int32),
        step=step_of(columns.start_ns, marks) if step is None else step,
        start_ns=columns.start_ns,
        duration_ns=columns.duration_ns,
        bytes=columns.bytes,
        entry=columns.entry,
        part=np.zeros(n, dtype=np.int32),
        dependencies=dependencies,
        mark_number=marks.number,
        mark_start_ns=marks.start_ns,
        mark_duration_ns=marks.duration_ns,
        mark_part=np.zeros(len(marks.number), dtype=np.int32),
        zeros={name: np.array(entries, dtype=np.int64) for name, entries in table.zeros.items()},
        problems=table.collect_problems(),
        origin=origin,
        parts=(origin,),
    )


def _number_communicators(table: Table, columns: Columns) -> Ints:
    numbers = np.full(len(columns.entry), -1, dtype=np.int16)
    known = np.isin(columns.entry, list(table.communicators))
    names = [table.communicators[entry] for entry in columns.entry[known].tolist()]
    numbers[known] = np.unique(names, return_inverse=True)[1]
    return numbers


def _drop_unused_names(operation: Ints, names: tuple[str, ...]) -> tuple[Ints, tuple[str, ...]]:
    """Remove names without records and renumber the operations."""
    used = np.zeros(len(names), dtype=bool)
    used[operation] = True
    if used.all():
        return operation, names
    position = np.cumsum(used, dtype=np.int32) - 1
    return position[operation].astype(np.int32), tuple(
        name for name, one in zip(names, used.tolist(), strict=True) if one
    )


def _concatenate_blocks(blocks: list[Ints]) -> Ints:
    filled = [block for block in blocks if len(block)]
    joined = filled[0] if len(filled) == 1 else np.concatenate(blocks)
    blocks.clear()
    return joined
