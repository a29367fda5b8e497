"""Reader for TensorFlow StepStats in RunMetadata files, either binary or JSON.

Each file holds one ``session.run`` call. Nanosecond times are used if present, otherwise
microseconds. A received tensor becomes a record named "RecvTensor TENSOR" on the receiving node,
with its exact size. Its duration is not a service time; see :mod:`spn.traces.transfers`.

The schema is a subset of step_stats.proto, tensor_description.proto and
allocation_description.proto in tensorflow/core/framework, and of protobuf/config.proto.
"""

import re
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from typing import Any

import numpy as np
lazy from google.protobuf.message import DecodeError

from spn.core.arrays import Ints
from spn.traces import classify
from spn.traces.errors import make_damage_error
from spn.traces.files import Options, Source
from spn.traces.readers.protobuf import Schema, decode_text
from spn.traces.records import Collective, JsonObject, Kind, Layer, Origin, Trace
from spn.traces.table import NO_MARKS, Columns, Marks, Table, finish, to_rows

_LABEL = re.compile(r"^(?:\[[^\]]*\] )*(?P<name>\S+) = (?P<op>\w+)\((?P<inputs>[^)]*)\)")
_RECEIVED = re.compile(
    r"(?:\[[^\]]*\] )*(?:edge_\d+_)?(?P<tensor>\S+) from (?P<source>/\S+) to (?P<target>/\S+)"
)
_TASK = re.compile(r"/job:(?P<job>[^/]+)(?:/replica:\d+)?/task:(?P<task>\d+)")
_STREAM = re.compile(r"/stream:\d+$")
_MAX_INTEGER = 2**61  # nanoseconds, and bytes
_CLIENT = re.compile(r"_S\d+$|/_\d+$")  # suffix of received tensors in a partition
_COPY = re.compile(r"_\d+$")  # suffix that makes the name of an operation unique
# Times and sizes are read as unsigned, so that negative values fail the range checks.
_SCHEMA = Schema(
    RunMetadata=["StepStats step_stats = 1"],
    StepStats=["repeated DeviceStepStats dev_stats = 1"],
    DeviceStepStats=["bytes device = 1", "repeated NodeExecStats node_stats = 2"],
    NodeExecStats=[
        "bytes node_name = 1",
        "uint64 all_start_micros = 2",
        "uint64 op_end_rel_micros = 4",
        "uint64 all_end_rel_micros = 5",
        "repeated NodeOutput output = 7",
        "bytes timeline_label = 8",
        "uint64 thread_id = 10",
        "uint64 all_start_nanos = 13",
        "uint64 op_end_rel_nanos = 15",
        "uint64 all_end_rel_nanos = 16",
    ],
    NodeOutput=["TensorDescription tensor_description = 3"],
    TensorDescription=["AllocationDescription allocation_description = 4"],
    AllocationDescription=["uint64 requested_bytes = 1"],
)


@dataclass(slots=True)
class Node:
    """Statistics of one execution of an operation."""

    name: str = ""
    label: str = ""
    start_us: int = 0
    end_us: int = 0
    start_ns: int = 0
    end_ns: int = 0
    thread: int = 0
    size: int = -1


@dataclass(slots=True)
class Run:
    """One step under construction."""

    table: Table = field(default_factory=Table)
    inputs: dict[int, tuple[str, ...]] = field(default_factory=dict)  # entry -> what it waited for
    sent: dict[int, str] = field(default_factory=dict)  # entry -> the tensor that it received
    entry: int = -1
    ranks: dict[int, int] = field(default_factory=dict)  # thread -> rank

    def add(self, device: str, node: Node) -> None:
        """Add an execution, or report it if its times are invalid."""
        self.entry += 1
        if device.endswith(("/stream:all", "/memcpy")):
            return  # The GPU tracer also lists these under their own streams.
        on_stream = _STREAM.search(device)
        label, inputs = self._label_kernel(node) if on_stream else self._label(node)
        start, duration = _time(node)
        if not 0 < start < _MAX_INTEGER or not 0 <= duration < _MAX_INTEGER:
            self.table.problem("event without a time or duration", node.name)
            return
        if inputs:
            self.inputs[self.entry] = inputs
        thread = self.table.thread(
            task_name(device), f"{device.rpartition('/')[2]} ({node.thread})"
        )
        self.ranks.setdefault(thread, rank_of(device))
        self.table.add(
            label,
            thread,
            start,
            duration,
            node.size if self.entry in self.sent and node.size < _MAX_INTEGER else -1,
            entry=self.entry,
        )

    def _label_kernel(self, node: Node) -> tuple[int, tuple[str, ...]]:
        """Label the work of a GPU, which is named NAME:TYPE after the operation that launched it."""
        op = node.name.rpartition(":")[2]
        kind = classify.tensorflow_kind("MEMCPY" if "MEMCPY" in node.label.upper() else op)
        pattern = classify.find_pattern(op, kind)
        self.table.types.setdefault(node.name, op)
        return self.table.label(node.name, kind, Layer.HOST, pattern), ()

    def _label(self, node: Node) -> tuple[int, tuple[str, ...]]:
        received = _RECEIVED.match(node.label) if node.name == "RecvTensor" else None
        if received:
            name = f"RecvTensor {received['tensor']}"
            self.sent[self.entry] = received["tensor"]
            self.table.types.setdefault(name, "RecvTensor")
            return self.table.label(name, Kind.COMMUNICATION, Layer.RANGE, Collective.RECV), (
                received["tensor"],
            )
        match = _LABEL.match(node.label)
        op = match["op"] if match else node.name
        kind = classify.tensorflow_kind(op)
        self.table.types.setdefault(node.name, op)
        layer = Layer.RANGE if kind is Kind.COMMUNICATION else Layer.HOST
        inputs = (
            tuple(i.strip().lstrip("^").partition(":")[0] for i in match["inputs"].split(","))
            if match and match["inputs"]
            else ()
        )
        return self.table.label(
            node.name,
            kind,
            layer,
            classify.find_pattern(op, kind),
        ), inputs


def recognises(head: bytes) -> bool:
    """Detect RunMetadata by a leading StepStats field that contains a device name."""
    match = re.match(
        rb"\x0a[\x80-\xff]{0,4}[\x00-\x7f]\x0a[\x80-\xff]{0,4}[\x00-\x7f]\x0a[\x00-\x7f](/|[a-z])",
        head[:32],
        re.DOTALL,
    )
    return bool(match) and bool(re.search(rb"device:|/cpu:|/gpu:|/job:", head[:256]))


def read(source: Source, options: Options) -> Trace:
    """Read one step. Raise DataError (E0802) if the StepStats field is damaged."""
    run = Run()
    try:
        for part in _SCHEMA.parse_incrementally("RunMetadata", source.all()):
            for device in part.step_stats.dev_stats:
                for stats in device.node_stats:
                    run.add(decode_text(device.device), _from_protobuf(stats))
    except DecodeError as error:
        if run.entry < 0:
            raise make_damage_error(source.path, "RunMetadata", error, "record it again") from None
        run.table.problem("event cut off at the end of the file", str(error))
    return trace(run, source)


def _from_protobuf(stats: Any) -> Node:
    allocations = (output.tensor_description.allocation_description for output in stats.output)
    sizes = [a.requested_bytes for a in allocations if a.HasField("requested_bytes")]
    return Node(
        name=decode_text(stats.node_name),
        label=decode_text(stats.timeline_label),
        start_us=stats.all_start_micros,
        end_us=max(stats.op_end_rel_micros, stats.all_end_rel_micros),
        start_ns=stats.all_start_nanos,
        end_ns=max(stats.op_end_rel_nanos, stats.all_end_rel_nanos),
        thread=stats.thread_id,
        size=sum(sizes) if sizes else -1,
    )


def _add_size(size: int, more: int) -> int:
    return size if more < 0 else more + max(size, 0)


def _time(node: Node) -> tuple[int, int]:
    if node.start_ns > 0 and node.end_ns > 0:
        return node.start_ns, node.end_ns
    return node.start_us * 1000, node.end_us * 1000


def trace(run: Run, source: Source) -> Trace:
    """Build the trace. Its single mark is numbered -1, as the step number is not recorded."""
    columns = run.table.columns()
    _assign_streams(run.table)
    if not len(columns.start_ns):
        run.table.problem("trace without any events", source.path)
    origin = Origin(
        path=source.path,
        format="TensorFlow RunMetadata",
        events=run.entry + 1,
        sha256=source.sha256,
    )
    marks = _mark(columns)
    ranks = np.array(
        [run.ranks.get(i, -1) for i in range(len(run.table.threads))] or [-1], dtype=np.int32
    )
    workers = sorted({r for r in run.ranks.values() if r >= 0})
    # With a single worker, server activity is attributed to that worker.
    rank: Ints | int = ranks[columns.thread] if len(workers) != 1 else workers[0]
    return finish(
        run.table, columns, origin, rank=rank, marks=marks, dependencies=_dependencies(run, columns)
    )


def _assign_streams(table: Table) -> None:
    """Move GPU streams, which are recorded without a task, to the only worker."""
    workers = {node for node, _ in table.threads if rank_of(node) >= 0}
    if len(workers) == 1:
        (worker,) = workers
        table.threads = {
            (worker, f"{node} {name}") if _STREAM.search(node) else (node, name): index
            for (node, name), index in table.threads.items()
        }


def _mark(columns: Columns) -> Marks:
    if not len(columns.start_ns):
        return NO_MARKS
    start = columns.start_ns.min()
    end = columns.end_ns.max()
    return Marks(
        number=np.array([-1]),
        start_ns=np.array([start]),
        duration_ns=np.array([max(end - start, 1)]),
    )


def _dependencies(run: Run, columns: Columns) -> Ints:
    """Link each operation to the local producers or received tensors of its inputs."""
    names = run.table.names
    node_of = [node for node, _ in run.table.threads]
    by_node = {
        (node_of[t], names[label]): i
        for i, (t, label) in enumerate(
            zip(columns.thread.tolist(), columns.label.tolist(), strict=True)
        )
    }
    by_name = {name: i for (_, name), i in by_node.items()}
    pairs = []
    for i, (thread, entry) in enumerate(
        zip(columns.thread.tolist(), columns.entry.tolist(), strict=True)
    ):
        for name in run.inputs.get(entry, ()):
            producer = _producer(name, node_of[thread], entry in run.sent, by_node, by_name)
            if producer is not None and producer != i:
                pairs.append((i, producer))
    return to_rows(pairs, 2)


def _producer(
    name: str,
    node: str,
    received: bool,
    by_node: Mapping[tuple[str, str], int],
    by_name: Mapping[str, int],
) -> int | None:
    bare = _CLIENT.sub("", name)
    if received:
        return by_name.get(bare)
    # TensorFlow runs only one of several equal operations, but labels keep the names of the others.
    merged = _COPY.sub("", bare)
    for candidate in (name, f"RecvTensor {bare}", bare, merged):
        if (node, candidate) in by_node:
            return by_node[node, candidate]
    return None


def task_name(device: str) -> str:
    """Shorten a device name to its job and task, if it has them."""
    task = _TASK.match(device)
    return f"/job:{task['job']}/task:{task['task']}" if task else device


def rank_of(device: str) -> int:
    """Return a worker's task index, or -1 for any other device."""
    task = _TASK.match(device)
    return (
        int(task["task"])
        if task
        and task["job"] in ("worker", "localhost", "chief", "master")
        and len(task["task"]) < 9
        else -1
    )


# --- the same in JSON -----------------------------------------------------------------------------


class JsonConsumer:
    """Consumer of ``devStats`` in the protobuf JSON mapping (64-bit integers are strings)."""

    def __init__(self) -> None:
        self.run = Run()

    def take(self, elements: Sequence[Any]) -> None:
        """Add the node statistics of a batch of devices."""
        for device in elements:
            if not isinstance(device, dict):
                continue
            nodes = device.get("nodeStats", device.get("node_stats", ()))
            if not isinstance(nodes, list):
                continue
            for node in nodes:
                if isinstance(node, dict):
                    self.run.add(str(device.get("device", "")), _from_json(node))

    def finish(self, about: JsonObject, source: Source, cut: bool) -> Trace:
        """Build the trace, reporting a truncated file as a problem."""
        if cut:
            self.run.table.problem("event cut off at the end of the file", "the writer was stopped")
        return trace(self.run, source)


def _from_json(element: JsonObject) -> Node:
    node = {_snake_case(key): value for key, value in element.items()}

    def get_integer(key: str) -> int:
        return _parse_integer(node.get(key))

    size = -1
    outputs = node.get("output")
    if isinstance(outputs, list):
        for output in outputs:
            size = _add_size(
                size,
                _parse_integer(
                    _nested_value(
                        output, "tensor_description", "allocation_description", "requested_bytes"
                    ),
                    -1,
                ),
            )
    return Node(
        name=str(node.get("node_name", "")),
        label=str(node.get("timeline_label", "")),
        start_us=get_integer("all_start_micros"),
        end_us=max(
            get_integer("op_end_rel_micros"),
            get_integer("all_end_rel_micros"),
        ),
        start_ns=get_integer("all_start_nanos"),
        end_ns=max(
            get_integer("op_end_rel_nanos"),
            get_integer("all_end_rel_nanos"),
        ),
        thread=get_integer("thread_id"),
        size=size,
    )


def _nested_value(value: Any, *path: str) -> Any:
    for name in path:
        value = (
            next((v for k, v in value.items() if _snake_case(k) == name), None)
            if isinstance(value, dict)
            else None
        )
    return value


def _snake_case(name: str) -> str:
    return re.sub(r"[A-Z]", lambda m: "_" + m[0].lower(), name)


def _parse_integer(value: Any, missing: int = 0) -> int:
    try:
        number = int(value)
    except TypeError, ValueError, OverflowError:
        return missing
    return number if 0 <= number < 2**62 else missing
