"""Reader for the Chrome Trace Event Format and its profiler-specific dialects.

Times are in possibly fractional microseconds. Durations come from complete events (``X``),
begin/end pairs (``B``, ``E``) and asynchronous pairs (``b``, ``e``; formerly ``S``, ``F``). Flows
(``s``, ``t``, ``f``) and kernel correlation IDs become dependencies. Kineto's device-side copies
of host ranges (``gpu_user_annotation``) are skipped.

References: "Trace Event Format", Google; https://github.com/pytorch/kineto.
"""

import math
from array import array
from collections.abc import Callable, Sequence
from dataclasses import dataclass, field
from itertools import pairwise
from typing import Any, Final

import numpy as np

from spn.core.arrays import Ints
from spn.traces import classify
from spn.traces.classify import CALLS, DEVICE_COPIES, MAX_INTEGER, STEP_MARK, TIMELINE
from spn.traces.flows import count_partial_overlaps, dependencies_of_flows
from spn.traces.intervals import covers, union
from spn.traces.launches import MAX_MISSING_FRACTION, describe_collectives, launches_of, look_up
from spn.traces.ranks import find_ranks
from spn.traces.readers.pytorch import LAYER_OPERATORS, STORE_OPERATORS, Tensors, trim_closures
from spn.traces.records import (
    HOROVOD,
    INCOMPLETE,
    NEGATIVE_DURATION,
    NOT_NESTED,
    OVERLAPPING_MARKS,
    JsonObject,
    Kind,
    Layer,
    Origin,
    Trace,
)
from spn.traces.table import (
    NO_DEPENDENCIES,
    Columns,
    Marks,
    Table,
    by_label,
    finish,
    marks_of,
    step_of,
    to_rows,
)

MAX_TIME_US: Final = 2.0**52  # about 140 years
MAX_PRECISE_US: Final = 2.0**43  # larger doubles cannot resolve nanoseconds
_OVERLAPPING_STEPS: Final = 3  # whose records can be mixed on one thread
ASYNC: Final = "async"  # pseudo-thread for asynchronous events, which may overlap
NESTING_SLACK_NS: Final = 1000  # ends may disagree by a microsecond of rounding


# Actions that determine how an event's arguments are processed.
_SKIP, _PLAIN, _INDEX, _CALL, _DEVICE, _SIZED, _MARK, _NODE, _LAYER, _STORE = range(10)
_FLOWS: Final = {"s": 0, "t": 1, "f": 2}
_ASYNC: Final = {"b": 1, "S": 1, "e": -1, "F": -1}


@dataclass(slots=True)
class Events:
    """Accumulator for the events of one file."""

    table: Table = field(default_factory=Table)
    # (category, name) -> (label, action)
    codes: dict[tuple[Any, Any], tuple[int, int]] = field(default_factory=dict)
    rows: dict[tuple[Any, Any], int] = field(default_factory=dict)  # (pid, tid) -> thread
    process_names: dict[str, str] = field(default_factory=dict)
    thread_names: dict[tuple[str, str], str] = field(default_factory=dict)
    marks: dict[tuple[int, int], int] = field(default_factory=dict)  # (start, number) -> duration
    launches: array[int] = field(default_factory=lambda: array("q"))  # correlation, start
    # entry, step number from the event's arguments
    step_numbers: array[int] = field(default_factory=lambda: array("q"))
    # thread, start, begins, label, name, bytes, entry
    endpoints: array[int] = field(default_factory=lambda: array("q"))
    names: dict[str, int] = field(default_factory=dict)
    opened: dict[tuple[str, ...], list[tuple[int, int, int, int, int]]] = field(
        default_factory=dict
    )
    # flow, phase, thread, time, enclosing
    flows: array[int] = field(default_factory=lambda: array("q"))
    flow_ids: dict[tuple[str, str], int] = field(default_factory=dict)
    # entry -> names of the operations it waited for
    inputs: dict[int, tuple[str, ...]] = field(default_factory=dict)
    signatures: set[str] = field(default_factory=set)  # evidence of which profiler wrote the file
    tensors: Tensors = field(default_factory=Tensors)
    entry: int = -1
    events: int = 0
    coarsest: float = 0.0  # latest start with a fractional part, in microseconds
    numbered: int = 0  # number of events with a sequence number
    highest: int = -1  # highest sequence number

    def take(self, events: Sequence[Any]) -> None:  # noqa: PLR0912 (inlined, since it runs for each event)
        """Add a batch of events. This hot loop costs about as much as parsing the JSON."""
        codes = self.codes
        rows = self.rows
        add = self.table.add
        for event in events:
            self.entry += 1
            if event.__class__ is not dict or not event:
                continue
            self.events += 1
            get: Callable[[str], Any] = event.get
            if get("ph") != "X":
                # Launch flows duplicate the kernels' correlation IDs.
                if get("cat") != "ac2g":
                    self._add_other(event)
                continue
            try:
                label, action = codes[get("cat"), get("name")]
            except KeyError, TypeError:
                label, action = self._code(get("cat"), get("name"))
            if not action:
                continue
            start = get("ts")
            duration = get("dur")
            try:
                valid = -MAX_TIME_US < start < MAX_TIME_US and 0 < duration < MAX_TIME_US
            except TypeError:
                start = _number(start)
                duration = _number(duration)
                valid = -MAX_TIME_US < start < MAX_TIME_US and 0 < duration < MAX_TIME_US
            # A gradient matters for its size, even if it took less than the clock's resolution.
            if not valid and not (
                duration == 0 and abs(start) < MAX_TIME_US and get("name") == classify.GRADIENT
            ):
                self._report_invalid(event, start, duration, action)
                continue
            start_ns = round(start * 1000)
            duration_ns = round(duration * 1000) or 1
            # Scale the fractional part separately to preserve precision.
            if start >= MAX_PRECISE_US and start.__class__ is float:
                start_ns = int(start) * 1000 + round(start % 1.0 * 1000)
                if start % 1.0:
                    self.coarsest = max(self.coarsest, start)
            try:
                thread = rows[get("pid"), get("tid")]
            except KeyError, TypeError:
                thread = self._thread(event)
            if action == _PLAIN:
                add(label, thread, start_ns, duration_ns, -1, -1, -1, self.entry)
            else:
                self._add_with_arguments(event, action, label, thread, start_ns, duration_ns)

    def _add_with_arguments(  # noqa: PLR0912 (inlined, since it runs for each event)
        self,
        event: JsonObject,
        action: int,
        label: int,
        thread: int,
        start_ns: int,
        duration_ns: int,
    ) -> None:
        arguments = event.get("args")
        if action == _MARK:
            self.marks[start_ns, label] = duration_ns
            return
        size = group = key = -1
        if arguments.__class__ is not dict:
            self.table.add(label, thread, start_ns, duration_ns, -1, -1, -1, self.entry)
            return
        if action == _INDEX:
            index = arguments.get("Ev Idx")
            if index.__class__ is int:
                self.numbered += 1
                self.highest = max(self.highest, index)
            elif "Profiler Event Index" in arguments:
                self._count_index(arguments)
        elif action == _LAYER:
            self._count_index(arguments)
            self.tensors.add_layer(self.entry, event["name"], arguments)
        elif action == _STORE:
            self._count_index(arguments)
            self.tensors.add_store(arguments, start_ns, start_ns + duration_ns)
        elif action == _NODE:
            label, size = self._node(event, arguments, label)
        else:
            correlation = arguments.get("correlation", -1)
            key = (
                correlation
                if isinstance(correlation, int) and 0 <= correlation < MAX_INTEGER
                else -1
            )
            if action == _CALL:
                self.launches.extend((key, start_ns))
            elif action == _SIZED:
                size = classify.size(arguments)
                group = classify.group_size(arguments)
                self._count_index(arguments)
                if event.get("name") == classify.GRADIENT:
                    self.tensors.add_gradient(
                        self.entry, arguments, start_ns, start_ns + duration_ns
                    )
                if (step := arguments.get("step")).__class__ is int and 0 <= step < MAX_INTEGER:
                    self.step_numbers.extend((self.entry, step))
            elif action == _DEVICE and ("bytes" in arguments or "dtype" in arguments):
                size = classify.size(arguments)
                group = classify.group_size(arguments)
                if pattern := classify.collective(str(arguments.get("Collective name", ""))):
                    name = str(event.get("name"))
                    label = self.table.label(name, Kind.COMMUNICATION, Layer.DEVICE, pattern)
            if "Process Group Name" in arguments:
                self.table.communicators[self.entry] = str(arguments["Process Group Name"])
        self.table.add(label, thread, start_ns, duration_ns, size, group, key, self.entry)

    def _node(self, event: JsonObject, arguments: JsonObject, label: int) -> tuple[int, int]:
        """Label a TensorFlow operation, whose name and inputs are in the arguments."""
        node = arguments.get("name")
        op = str(event.get("name", ""))
        if not isinstance(node, str) or not node:
            return label, -1
        kind = classify.tensorflow_kind(op)
        self.table.types.setdefault(node, op)
        inputs = tuple(
            str(v).lstrip("^").partition(":")[0]
            for k, v in arguments.items()
            if k.startswith("input")
        )
        if inputs:
            self.inputs[self.entry] = inputs
        return self.table.label(
            node,
            kind,
            Layer.HOST,
            classify.find_pattern(op, kind),
        ), -1

    def _code(self, category: Any, name: Any) -> tuple[int, int]:
        """Compute and cache the label and action for a category and name."""
        category_ = str(category or "")
        name_ = "" if name is None else str(name)
        label, action = self._new_code(category_, name_)
        if not isinstance(category, list | dict) and not isinstance(name, list | dict):
            self.codes[category, name] = label, action
        return label, action

    def _new_code(self, category: str, name: str) -> tuple[int, int]:
        lower = category.lower()
        if lower == DEVICE_COPIES:
            return 0, _SKIP
        self._note_profiler(lower, name)
        mark = STEP_MARK.match(name)
        if mark and len(mark[1]) < 19:
            return int(mark[1]), _MARK
        kind, layer = classify.classify(category, name)
        pattern = classify.find_pattern(name, kind)
        label = self.table.label(name, kind, layer, pattern)
        if category == "Op":
            self.signatures.add("TensorFlow timeline")
            return label, _NODE
        if layer is Layer.DEVICE:
            return label, _DEVICE
        if lower in CALLS:
            return label, _CALL
        if layer is Layer.RANGE or kind is Kind.COMMUNICATION or name == classify.GRADIENT:
            return label, _SIZED
        if name in LAYER_OPERATORS:
            return label, _LAYER
        if name in STORE_OPERATORS:
            return label, _STORE
        return label, _INDEX if lower in ("cpu_op", "operator", "cpu_instant_event") else _PLAIN

    def _note_profiler(self, category: str, name: str) -> None:
        if category in (
            "cpu_op",
            "operator",
            "kernel",
            "cuda_runtime",
            "user_annotation",
        ) or STEP_MARK.match(name):
            self.signatures.add("Kineto")
        elif name.startswith(("NEGOTIATE_", "HOROVOD_")):
            self.signatures.add(HOROVOD)
        elif name.startswith("Comm.byteps") or (
            name[:5] in ("push-", "pull-") and name[5:].isdecimal()
        ):
            self.signatures.add("BytePS timeline")

    def _thread(self, event: JsonObject) -> int:
        pid = event.get("pid")
        tid = event.get("tid")
        thread = self.table.thread("" if pid is None else str(pid), "" if tid is None else str(tid))
        if not isinstance(pid, list | dict) and not isinstance(tid, list | dict):
            self.rows[pid, tid] = thread
        return thread

    def _report_invalid(
        self, event: JsonObject, start: float, duration: float, action: int
    ) -> None:
        """Count an event that has no usable time, without creating a record."""
        name = str(event.get("name", ""))
        problem = self.table.problem
        if not abs(start) < MAX_TIME_US or not abs(duration) < MAX_TIME_US:
            problem("event without a time or duration", name)
        elif duration < 0:
            problem(NEGATIVE_DURATION, name)
        elif name.isdecimal() and HOROVOD in self.signatures:
            self.signatures.add(f"rank {name}")  # the moment at which this rank was ready
        else:
            problem("duration of 0", name)
            self.table.zeros[name].append(self.entry)
            arguments = event.get("args")
            if (
                action == _CALL
                and isinstance(arguments, dict)
                and isinstance(key := arguments.get("correlation"), int)
                and 0 <= key < MAX_INTEGER
            ):
                self.launches.extend((key, round(start * 1000)))
            elif isinstance(arguments, dict):
                self._count_index(arguments)

    def _count_index(self, arguments: JsonObject) -> None:
        index = arguments.get("Ev Idx", arguments.get("Profiler Event Index"))
        if isinstance(index, int):
            self.numbered += 1
            self.highest = max(self.highest, index)

    # --- phases other than complete events --------------------------------------------------------

    def _add_other(self, event: JsonObject) -> None:
        phase = event.get("ph")
        if not isinstance(phase, str):
            self.table.problem("entry without a phase", str(event)[:60])
        elif phase in ("B", "E"):
            self._add_endpoint(event, phase == "B")
        elif phase == "M":
            self._metadata(event)
        elif phase in _FLOWS:
            self._flow(event, _FLOWS[phase])
        elif phase in _ASYNC:
            self._async(event, _ASYNC[phase] > 0)

    def _metadata(self, event: JsonObject) -> None:
        arguments = event.get("args")
        name = arguments.get("name") if isinstance(arguments, dict) else None
        if not isinstance(name, str):
            return
        pid = str(event.get("pid", ""))
        tid = str(event.get("tid", ""))
        if event.get("name") == "process_name":
            self.process_names[pid] = name
        elif event.get("name") == "thread_name":
            self.thread_names[pid, tid] = name

    def _add_endpoint(self, event: JsonObject, begins: bool) -> None:
        timestamp = _number(event.get("ts"))
        if not abs(timestamp) < MAX_TIME_US:
            self.table.problem("event without a time or duration", str(event.get("name", "")))
            return
        label = -1
        action = _PLAIN
        number = -1
        name = event.get("name")
        if begins:
            label, action = self._code(event.get("cat"), name)
        if action == _SKIP:
            return
        if name not in (None, "") or begins:
            number = self.names.setdefault("" if name is None else str(name), len(self.names))
        arguments = event.get("args")
        size = classify.size(arguments) if isinstance(arguments, dict) else -1
        self.endpoints.extend(
            (
                self._thread(event),
                _nanoseconds(timestamp),
                begins,
                label if action != _MARK else -2 - label,
                number,
                size,
                self.entry,
            )
        )

    def _async(self, event: JsonObject, begins: bool) -> None:
        timestamp = _number(event.get("ts"))
        name = str(event.get("name", ""))
        identity = event.get("id", event.get("id2", ""))
        old = event.get("ph") in ("S", "F")
        key = (
            str(event.get("cat", "")),
            str(identity),
            str(event.get("pid", "")) if "id2" in event else "",
            name if old else "",
        )
        if not abs(timestamp) < MAX_TIME_US:
            self.table.problem("event without a time or duration", name)
            return
        stack = self.opened.setdefault(key, [])
        arguments = event.get("args")
        size = classify.size(arguments) if isinstance(arguments, dict) else -1
        if begins:
            label, action = self._code(event.get("cat"), event.get("name"))
            thread = self.table.thread(str(event.get("pid", "")), ASYNC)
            stack.append(
                (
                    _nanoseconds(timestamp),
                    label if action != _MARK else -2 - label,
                    thread,
                    size,
                    self.entry,
                )
            )
        elif stack:
            start, label, thread, begin_size, entry = stack.pop()
            self._add_pair(
                label, thread, start, _nanoseconds(timestamp), max(size, begin_size), entry
            )
        else:
            self.table.problem("end without a begin", name)

    def _flow(self, event: JsonObject, phase: int) -> None:
        category = str(event.get("cat", ""))
        timestamp = _number(event.get("ts"))
        if event.get("name") == "launch" or not abs(timestamp) < MAX_TIME_US:
            return  # launch flow in older Kineto versions
        key = (category, str(event.get("id")))
        flow = self.flow_ids.setdefault(key, len(self.flow_ids))
        enclosing = phase < 2 or event.get("bp") == "e"
        self.flows.extend((flow, phase, self._thread(event), _nanoseconds(timestamp), enclosing))

    def _add_pair(
        self, label: int, thread: int, start: int, end: int, size: int, entry: int
    ) -> None:
        """Add the record formed by a begin event and an end event."""
        if end <= start:
            name = next((n for i, (n, *_) in enumerate(self.table.labels) if i == label), "")
            self.table.problem(NEGATIVE_DURATION if end < start else "duration of 0", name)
            if end == start:
                self.table.zeros[name].append(entry)
        elif label <= -2:
            self.marks[start, -2 - label] = end - start
        else:
            self.table.add(label, thread, start, end - start, size, entry=entry)

    def close(self) -> None:
        """Match each end event to the innermost open begin on its thread, by name if given."""
        rows = to_rows(self.endpoints, 7)
        self.endpoints = array("q")
        texts = list(self.names)
        stack: list[list[int]] = []
        current = -1
        order = np.lexsort((rows[:, 6], rows[:, 1], rows[:, 0]))
        latest = -1
        for i in range(len(rows)):
            row = rows[order[i]].tolist()
            if row[0] != current:
                self._report_unclosed(stack, texts)
                stack = []
                current = row[0]
                latest = -1
            if row[6] < latest:
                self.table.problem("begin or end out of order", f"entry {row[6]}")
            latest = max(latest, row[6])
            if row[2]:
                stack.append(row)
                continue
            depth = next(
                (i for i in range(len(stack) - 1, -1, -1) if row[4] in (-1, stack[i][4])), -1
            )
            if depth < 0:
                self.table.problem("end without a begin", texts[row[4]] if row[4] >= 0 else "?")
                continue
            self._report_unclosed(stack[depth + 1 :], texts)
            begin = stack[depth]
            del stack[depth:]
            self._add_pair(begin[3], begin[0], begin[1], row[1], max(begin[5], row[5]), begin[6])
        self._report_unclosed(stack, texts)
        for key, open_ in self.opened.items():
            for _ in open_:
                self.table.problem("begin without an end", "/".join(filter(None, key)))

    def _report_unclosed(self, rows: list[list[int]], texts: list[str]) -> None:
        for row in rows:
            self.table.problem("begin without an end", texts[row[4]])


def trace(events: Events, about: JsonObject, path: str, sha256: str) -> Trace:
    """Build a trace from the accumulated events."""
    events.close()
    table = events.table
    if not events.events:
        table.problem("trace without any events", path)
    columns = trim_closures(table, table.columns())
    format_ = _detect_profiler(events, about)
    _rename_threads(events)
    events.tensors.clear_activation_gradients(table, columns)
    layer = by_label(table, columns, 2)
    pairs = to_rows(events.launches, 2)
    events.launches = array("q")
    launched, launches = launches_of(columns, layer, pairs[pairs[:, 0] >= 0], table)
    describe_collectives(columns, table, layer, launches)
    marks = marks_of(
        [(start, number, duration) for (start, number), duration in events.marks.items()]
    )
    step = step_of(launched, marks)
    rank = np.full(len(step), _rank(about), dtype=np.int32)
    metadata = dict(about)
    if format_ == "Chrome trace":
        rank, positions = find_ranks(table, columns)
        metadata |= {"positions": positions} if positions else {}
    if ratio := events.tensors.weigh_frozen_parameters(table, columns):
        metadata["frozen_ratio"] = ratio
    events.tensors.resize_shards(columns)
    if format_ == "TensorFlow timeline" and not events.marks:
        marks = _tensorflow_marks(table, columns)
        step = step_of(launched, marks)
    elif not events.marks and events.step_numbers:
        marks, step = _marks_from_arguments(to_rows(events.step_numbers, 2), columns, rank)
    kind = by_label(table, columns, 1)
    kind = _update_kernels(kind, layer, columns, launched)
    _check_integrity(events)
    _check_nesting(table, columns, layer)
    flows = dependencies_of_flows(to_rows(events.flows, 5), columns)
    inputs = _input_dependencies(events, columns)
    ranks = sorted(int(sign[5:]) for sign in events.signatures if sign.startswith("rank "))
    metadata |= {"ranks_seen": ranks} if ranks else {}
    return finish(
        table,
        columns,
        Origin(path=path, format=format_, events=events.events, sha256=sha256, about=metadata),
        rank=rank,
        step=step,
        marks=marks,
        kind=kind,
        dependencies=np.unique(np.concatenate([launches, flows, inputs]), axis=0),
    )


def _check_nesting(table: Table, columns: Columns, layer: Ints) -> None:
    is_sequential = np.array(
        [not thread.startswith(ASYNC) for _, thread in table.threads] or [True]
    )
    nested = is_sequential[columns.thread] & (layer != Layer.DEVICE)
    crossing = count_partial_overlaps(
        columns.thread, nested, columns.start_ns, columns.duration_ns, NESTING_SLACK_NS
    )
    if crossing:
        table.problem(NOT_NESTED, "unions are used, never sums", crossing)


def _detect_profiler(events: Events, about: JsonObject) -> str:
    if about.get("writer") == TIMELINE:
        return TIMELINE
    if "Kineto" in events.signatures or "deviceProperties" in about or "distributedInfo" in about:
        return "Kineto"
    profilers = ("TensorFlow timeline", HOROVOD, "BytePS timeline")
    return next((name for name in profilers if name in events.signatures), "Chrome trace")


def _rename_threads(events: Events) -> None:
    """Apply the recorded process and thread names, adding IDs to keep them unique."""
    process_names = list(events.process_names.values())
    node = {
        pid: name if process_names.count(name) == 1 else f"{name} ({pid})"
        for pid, name in events.process_names.items()
    }
    renamed: dict[tuple[str, str], int] = {}
    for (pid, tid), index in events.table.threads.items():
        name = events.thread_names.get((pid, tid))
        display_name = (node.get(pid, pid), tid if name is None else f"{name} ({tid})")
        renamed[
            display_name
            if display_name not in renamed
            else (f"{display_name[0]} ({pid})", display_name[1])
        ] = index
    events.table.threads = renamed


def _marks_from_arguments(step_numbers: Ints, columns: Columns, rank: Ints) -> tuple[Marks, Ints]:
    """Derive step marks and record membership from (entry, step number) pairs.

    A step extends from the first start to the last end of its records.
    """
    matched, at = look_up(columns.entry.astype(np.int64), step_numbers[:, 0])
    own = step_numbers[at, 1]
    threads = columns.thread[matched]
    epochs = np.zeros_like(own)
    for thread in np.unique(threads).tolist():  # Numbers may start again in each epoch.
        rows = np.flatnonzero(threads == thread)
        epochs[rows] = np.cumsum(np.diff(own[rows], prepend=own[rows[0]]) < -_OVERLAPPING_STEPS)
    keys, place = np.unique(
        np.column_stack([epochs, own, rank[matched]]), axis=0, return_inverse=True
    )
    numbers = keys[:, 1]
    place = place.reshape(-1)
    step = np.full(len(columns.entry), -1, dtype=np.int32)
    step[matched] = place
    start = np.full(len(numbers), 2**62)
    end = np.full(len(numbers), -(2**62))
    np.minimum.at(start, place, columns.start_ns[matched])
    np.maximum.at(end, place, columns.end_ns[matched])
    return Marks(number=numbers, start_ns=start, duration_ns=end - start), step


def _update_kernels(kind: Ints, layer: Ints, columns: Columns, launched: Ints) -> Ints:
    """Reclassify compute kernels launched inside an update range as updates."""
    ranges = (kind == Kind.UPDATE) & (layer != Layer.DEVICE)
    if not ranges.any() or not (layer == Layer.DEVICE).any():
        return kind
    start = columns.start_ns[ranges]
    update = union(start, start + columns.duration_ns[ranges])
    inside = covers(update, launched)
    return np.where(
        inside & (kind == Kind.COMPUTE) & (layer == Layer.DEVICE), np.int8(Kind.UPDATE), kind
    )


def _check_integrity(events: Events) -> None:
    """Report missing events, overlapping step marks and rounded timestamps."""
    problem = events.table.problem
    if events.numbered < (1 - MAX_MISSING_FRACTION) * (events.highest + 1):
        problem(
            INCOMPLETE,
            f"of events numbered up to {events.highest} there are {events.numbered}",
        )
    marks = sorted((start, start + duration) for (start, _), duration in events.marks.items())
    crossing = sum(a[1] > b[0] + NESTING_SLACK_NS for a, b in pairwise(marks))
    if crossing:
        problem(
            OVERLAPPING_MARKS,
            f"{crossing} pairs: are these several processes in one file?",
        )
    if events.coarsest >= MAX_PRECISE_US:
        step = float(np.spacing(events.coarsest))
        problem(
            "start times are rounded",
            f"the timestamps are so large that they are accurate only to {step:g} us",
        )


def _tensorflow_marks(table: Table, columns: Columns) -> Marks:
    """Create a mark per graph execution, using the earliest partition's source node.

    A file with a single execution gets the number -1, because its step number is not recorded.
    """
    sources = [i for i, name in enumerate(table.names) if name == "_SOURCE"]
    at = np.flatnonzero(np.isin(columns.label, sources))
    threads = columns.thread[at]
    starts = columns.start_ns[at[threads == threads[:1]]]
    if len(starts) < 2:
        starts = columns.start_ns[:1]
    # A merged timeline also spans the time in which the program saved each execution, or ran
    # others without tracing them. An execution therefore ends with its own last record.
    first_records = np.searchsorted(columns.start_ns, starts)
    ends = np.maximum.reduceat(columns.end_ns, first_records)
    numbers = np.arange(len(starts)) if len(starts) > 1 else np.full(len(starts), -1)
    return Marks(number=numbers, start_ns=starts, duration_ns=ends - starts)


def _input_dependencies(events: Events, columns: Columns) -> Ints:
    """Link each named input to the latest earlier record of that name."""
    if not events.inputs:
        return NO_DEPENDENCIES
    names = events.table.names
    latest: dict[str, int] = {}
    pairs = []
    for i, (label, entry) in enumerate(
        zip(columns.label.tolist(), columns.entry.tolist(), strict=True)
    ):
        pairs += [(i, latest[name]) for name in events.inputs.get(entry, ()) if name in latest]
        latest[names[label]] = i
    return to_rows(pairs, 2)


def _nanoseconds(microseconds: float) -> int:
    """Convert to nanoseconds without losing precision for large timestamps."""
    integer_part = int(microseconds // 1)
    return integer_part * 1000 + round((microseconds - integer_part) * 1000)


def _rank(about: JsonObject) -> int:
    info = about.get("distributedInfo")
    rank = info.get("rank") if isinstance(info, dict) else None
    return rank if isinstance(rank, int) and 0 <= rank < 2**31 else -1


def _number(value: object) -> float:
    if isinstance(value, int | float) and not isinstance(value, bool):
        return value
    try:
        return float(str(value))
    except ValueError:
        return math.nan
