"""Readers for PyTorch Execution Traces (up to schema 1.1.1-chakra) and Chakra graphs.

Execution Traces have sizes and dependencies but no times. A node depends on its parent and on the
writers of its input tensors. Chakra nodes, in JSON or binary, may have durations in microseconds.

Schemas: https://github.com/mlcommons/chakra (schema/protobuf/et_def.proto) and
https://github.com/facebookresearch/param (et_replay).
"""

import re
from collections.abc import Sequence
from dataclasses import dataclass, field
from typing import Any

import numpy as np
lazy from google.protobuf.message import DecodeError
lazy from google.protobuf.unknown_fields import UnknownFieldSet

from spn.core.arrays import Ints
from spn.traces import classify
from spn.traces.classify import sum_known
from spn.traces.errors import make_content_error, make_damage_error
from spn.traces.files import Options, Source
from spn.traces.readers.protobuf import Schema, decode_text, record_bounds
from spn.traces.records import NO_TIME, Collective, JsonObject, Kind, Layer, Origin, Trace
from spn.traces.table import NO_DEPENDENCIES, Columns, Table, finish, to_rows

# NodeType
_SEND = 5
_RECV = 6
_KINDS = {
    2: Kind.MEMORY,
    3: Kind.MEMORY,
    4: Kind.COMPUTE,
    5: Kind.COMMUNICATION,
    6: Kind.COMMUNICATION,
    7: Kind.COMMUNICATION,
    8: Kind.MEMORY,
}
_PATTERNS = {
    0: Collective.ALL_REDUCE, 1: Collective.REDUCE, 2: Collective.ALL_GATHER, 3: Collective.GATHER, 4: Collective.SCATTER,
    5: Collective.BROADCAST, 6: Collective.ALL_TO_ALL, 7: Collective.REDUCE_SCATTER, 8: Collective.REDUCE_SCATTER, 9: Collective.BARRIER,
}  # fmt: skip
_MAX_INTEGER = 2**62
_GROUP = re.compile(r'"pg_name": "([^"]*)"(?:, "pg_desc": "([^"]*)")?[^}]*"group_size": (\d{1,9})')
_SCHEMA = Schema(
    GlobalMetadata=["bytes version = 1", "repeated bytes attr = 2"],
    Node=[
        "uint64 id = 1",
        "bytes name = 2",
        "uint64 type = 3",
        "repeated uint64 ctrl_deps = 4",
        "repeated uint64 data_deps = 5",
        "uint64 start_time_micros = 6",
        "uint64 duration_micros = 7",
        "bytes inputs = 8",
        "repeated Attribute attr = 10",
    ],
    Attribute=[
        "bytes name = 1",
        "double double_val = 3",
        "float float_val = 5",
        "int32 int32_val = 7",
        "int64 int64_val = 9",
        "uint32 uint32_val = 11",
        "uint64 uint64_val = 13",
        "sint32 sint32_val = 15",
        "sint64 sint64_val = 17",
        "fixed32 fixed32_val = 19",
        "fixed64 fixed64_val = 21",
        "sfixed32 sfixed32_val = 23",
        "sfixed64 sfixed64_val = 25",
        "bool bool_val = 27",
        "bytes string_val = 29",
    ],
)


@dataclass(slots=True)
class Graph:
    """Graph under construction. ``dependencies`` holds (node ID, predecessor ID) pairs."""

    table: Table = field(default_factory=Table)
    dependencies: list[tuple[int, int]] = field(default_factory=list)
    # tensor -> the node that wrote it last
    writer: dict[tuple[Any, ...], int] = field(default_factory=dict)
    ids: set[int] = field(default_factory=set)
    nodes: int = 0
    rank: int = -1
    groups: dict[str, dict[str, Any]] = field(default_factory=dict)  # by name, as in pg_config

    def trace(self, source: Source, format_: str, about: JsonObject) -> Trace:
        """Build the trace, reporting dependencies on missing nodes as problems."""
        if not self.nodes:
            self.table.problem("trace without any events", source.path)
        missing = {b for _, b in self.dependencies if b not in self.ids}
        if missing:
            self.table.problem("dependency on a missing node", f"node {min(missing)}", len(missing))
        if self.groups:
            world = max(group["pg_size"] for group in self.groups.values())
            info = {"world_size": world, "pg_config": list(self.groups.values())}
            about = {**about, "distributedInfo": info}
        columns = self.table.columns()
        origin = Origin(
            path=source.path, format=format_, events=self.nodes, sha256=source.sha256, about=about
        )
        return finish(
            self.table, columns, origin, rank=self.rank, dependencies=self._dependencies(columns)
        )

    def _dependencies(self, columns: Columns) -> Ints:
        if not self.dependencies or not len(columns.key):
            return NO_DEPENDENCIES
        pairs = to_rows(
            [(a, b) for a, b in dict.fromkeys(self.dependencies) if a != b and b in self.ids], 2
        )
        order = np.argsort(columns.key, kind="stable")
        return order[np.searchsorted(columns.key[order], pairs)]


class ExecutionConsumer:
    """Consumer of the ``nodes`` array of a PyTorch Execution Trace."""

    def __init__(self) -> None:
        self.graph = Graph()

    def take(self, elements: Sequence[Any]) -> None:
        """Add a batch of nodes, reporting those without a valid id."""
        for node in elements:
            if (
                isinstance(node, dict)
                and isinstance(node.get("id"), int)
                and 0 <= node["id"] < _MAX_INTEGER
            ):
                self._node(node)
            else:
                self.graph.table.problem("node without an id", str(node)[:60])

    def _node(self, node: JsonObject) -> None:
        graph = self.graph
        table = self.graph.table
        node_id = node["id"]
        name = str(node.get("name", ""))
        attributes = _attributes(node)
        graph.nodes += 1
        graph.ids.add(node_id)
        kind, layer = _execution_kind(name, attributes)
        collective_name = attributes.get("collective_name")
        pattern = classify.find_pattern(str(collective_name or name), kind)
        thread = table.thread("", str(attributes.get("tid", node.get("tid", ""))))
        group = attributes.get("pg_size", -1)
        label = table.label(name, kind, layer, pattern)
        size = _execution_size(node, attributes) if kind is Kind.COMMUNICATION else -1
        table.add(
            label,
            thread,
            NO_TIME,
            -1,
            size,
            group if isinstance(group, int) and 0 < group < 2**31 else -1,
            node_id,
            graph.nodes - 1,
        )
        parent = node.get("ctrl_deps", node.get("parent"))
        # the root node is never recorded
        has_parent = isinstance(parent, int) and 1 < parent < _MAX_INTEGER
        if has_parent and parent != node_id:
            graph.dependencies.append((node_id, int(parent)))
        for tensor in _tensors(_values(node, "inputs")):
            if tensor in graph.writer:
                graph.dependencies.append((node_id, graph.writer[tensor]))
        for tensor in _tensors(_values(node, "outputs")):
            graph.writer[tensor] = node_id

    def finish(self, about: JsonObject, source: Source, cut: bool) -> Trace:
        """Build the trace, or raise DataError if there is no valid node."""
        if cut:
            self.graph.table.problem(
                "event cut off at the end of the file", "the writer was stopped"
            )
        if not self.graph.nodes:
            raise make_content_error(
                f"{source.path} is JSON, but not a trace: it has no traceEvents (found: nodes)",
            )
        return self.graph.trace(source, "PyTorch Execution Trace", about)


def _attributes(node: JsonObject) -> dict[str, Any]:
    listed = node.get("attrs")
    if not isinstance(listed, list):
        return {}
    return {str(a.get("name")): a.get("value") for a in listed if isinstance(a, dict)}


def _values(node: JsonObject, name: str) -> Any:
    entry = node.get(name)
    return entry.get("values") if isinstance(entry, dict) else entry


def _types(node: JsonObject) -> Any:
    entry = node.get("inputs")
    return entry.get("types") if isinstance(entry, dict) else node.get("input_types")


def _tensors(values: Any) -> list[tuple[Any, ...]]:
    """Collect the (storage, offset, device) keys of the tensors in nested lists.

    A tensor is encoded as [ID, storage, offset, element count, item size, device].
    """
    tensors: list[tuple[Any, ...]] = []
    stack = [values]
    while stack:
        value = stack.pop()
        if not isinstance(value, list):
            continue
        if (
            len(value) == 6
            and isinstance(value[5], str)
            and all(isinstance(v, int) for v in value[:5])
        ):
            tensors.append((*value[1:3], value[5]))
        else:
            stack += value[:1000]
    return tensors


def _execution_kind(name: str, attributes: JsonObject) -> tuple[Kind, Layer]:
    if name.startswith(("[", "##")):
        return Kind.OTHER, Layer.HOST
    if name == "record_param_comms" and attributes.get("collective_name") in ("wait", "init"):
        return Kind.WAIT, Layer.HOST
    kind, layer = classify.classify("cpu_op", name)
    return kind, Layer.RANGE if name.split(":", maxsplit=1)[0] in (
        "nccl",
        "gloo",
        "mpi",
        "ucc",
    ) else layer


def _execution_size(node: JsonObject, attributes: JsonObject) -> int:
    elements = attributes.get("in_msg_nelems")
    kind = str(attributes.get("dtype", "")).lower()
    width = classify.width(kind)
    if isinstance(elements, int) and elements >= 0 and width:
        return elements * width if elements * width < _MAX_INTEGER else -1
    values = _values(node, "inputs")
    types = _types(node)
    sizes = (
        [_bytes_of(v) for v in values]
        if isinstance(values, list) and isinstance(types, list)
        else []
    )
    total = sum_known(sizes)
    return total if total < _MAX_INTEGER else -1


def _bytes_of(value: Any) -> int:
    """Bytes of a tensor, or of a list of tensors; -1 for anything else."""
    if not isinstance(value, list):
        return -1
    if (
        len(value) == 6
        and isinstance(value[5], str)
        and isinstance(value[3], int)
        and isinstance(value[4], int)
    ):
        return int(value[3]) * int(value[4]) if value[3] >= 0 and value[4] >= 0 else -1
    inner = [_bytes_of(v) for v in value[:1000] if isinstance(v, list)]
    return sum_known(inner)


# --- Chakra ---------------------------------------------------------------------------------------


@dataclass(slots=True)
class Node:
    """A Chakra node."""

    id: int = -1
    name: str = ""
    type: int = 0
    dependencies: list[int] = field(default_factory=list)
    start_us: int = 0
    duration_us: float = 0
    inputs: str = ""  # only of the node that lists the process groups
    attributes: dict[str, Any] = field(default_factory=dict)


def _add_chakra(graph: Graph, node: Node) -> None:
    if not 0 <= node.id < _MAX_INTEGER:
        graph.table.problem("node without an id", node.name)
        return
    if node.id in graph.ids:
        graph.table.problem("duplicate node id", str(node.id))
        return
    graph.nodes += 1
    graph.ids.add(node.id)
    kind = _KINDS.get(node.type, Kind.OTHER)
    pattern = _chakra_pattern(node, kind)
    size = node.attributes.get("comm_size")
    for name, description, members in _GROUP.findall(node.inputs):
        graph.groups[name] = {"pg_desc": description, "pg_size": int(members)}
    if group := str(node.attributes.get("pg_name", "")):
        graph.table.communicators[graph.nodes - 1] = group
    duration = node.duration_us
    if duration < 0:
        graph.table.problem("negative duration", node.name)
        duration = 0
    layer = (
        Layer.HOST
        if node.attributes.get("is_cpu_op") in (True, 1, "True", "true")
        else Layer.DEVICE
    )
    graph.table.add(
        graph.table.label(node.name, kind, layer, pattern),
        graph.table.thread("", "host" if layer is Layer.HOST else "device"),
        node.start_us * 1000 if 0 < node.start_us < 2**52 else NO_TIME,
        round(duration * 1000) if 0 < duration < 2.0**52 else -1,
        size if isinstance(size, int) and 0 <= size < _MAX_INTEGER else -1,
        graph.groups.get(group, {}).get("pg_size", -1),
        node.id,
        graph.nodes - 1,
    )
    graph.dependencies += [
        (node.id, other) for other in node.dependencies if 0 <= other < _MAX_INTEGER
    ]


def _chakra_pattern(node: Node, kind: Kind) -> Collective:
    if kind is not Kind.COMMUNICATION:
        return Collective.NONE
    if node.type in (_SEND, _RECV):
        return Collective.SEND if node.type == _SEND else Collective.RECV
    comm_type = node.attributes.get("comm_type")
    return (
        _PATTERNS.get(comm_type, Collective.NONE)
        if isinstance(comm_type, int)
        else classify.collective(str(comm_type or node.name))
    )


class ChakraConsumer:
    """Consumer of Chakra's ``workload_graph`` array, ignoring case and underscores in keys."""

    def __init__(self) -> None:
        self.graph = Graph()

    def take(self, elements: Sequence[Any]) -> None:
        """Add a batch of Chakra nodes in JSON form."""
        for element in elements:
            if isinstance(element, dict):
                _add_chakra(self.graph, _from_json(element))
            else:
                self.graph.table.problem("node without an id", str(element)[:60])

    def finish(self, about: JsonObject, source: Source, cut: bool) -> Trace:
        """Build the trace, reporting a truncated file as a problem."""
        if cut:
            self.graph.table.problem(
                "event cut off at the end of the file", "the writer was stopped"
            )
        return self.graph.trace(source, "Chakra", about)


def _from_json(element: JsonObject) -> Node:
    fields = {key.lower().replace("_", ""): value for key, value in element.items()}
    attributes = {
        key: value
        for key, value in element.items()
        if key in ("comm_size", "comm_type", "is_cpu_op")
    }
    if isinstance(fields.get("attr"), list):
        for a in fields.get("attr", ()):
            if isinstance(a, dict):
                attributes[str(a.get("name"))] = next(
                    (v for k, v in a.items() if k not in ("name", "docString", "doc_string")), None
                )
    dependencies = [
        d
        for listed in (fields.get("ctrldeps"), fields.get("datadeps"))
        if isinstance(listed, list)
        for d in listed
    ]
    duration = fields.get("durationmicros", fields.get("runtime", 0))
    return Node(
        id=_int(fields.get("id"), -1),
        name=str(fields.get("name", "")),
        type=_int(fields.get("nodetype", fields.get("type")), 0),
        dependencies=[_int(d, -1) for d in dependencies],
        start_us=_int(fields.get("starttimemicros"), 0),
        duration_us=float(duration)
        if isinstance(duration, int | float) and abs(duration) < 2.0**52
        else 0,
        attributes=attributes,
    )


def _int(value: Any, missing: int) -> int:
    try:
        return int(value)
    except TypeError, ValueError, OverflowError:
        return missing


def recognises(head: bytes) -> bool:
    """Detect a length-prefixed metadata message with a version, or followed by a named node."""
    try:
        start, end = record_bounds(head, 0)
        if (
            head[start:end][:1] not in b"\x0a\x12"
        ):  # the tags of its fields; this saves a slow import
            return False
        metadata = _SCHEMA.parse("GlobalMetadata", head[start:end])
        if not metadata.version:
            node = _SCHEMA.parse("Node", head[slice(*record_bounds(head, end))])
            return not UnknownFieldSet(metadata) and bool(node.name)
    except DecodeError:
        return False
    version: bytes = metadata.version
    return (
        not UnknownFieldSet(metadata) and len(version) < 64 and version.replace(b".", b"").isalnum()
    )


def read(source: Source, options: Options) -> Trace:
    """Read a binary Chakra trace up to the first damaged node, which is reported.

    Raises DataError (E0802) if no valid node precedes the damage.
    """
    graph = Graph()
    data = source.all()
    at = 0
    about: dict[str, Any] = {}
    try:
        while at < len(data):
            start, end = record_bounds(data, at)
            if at == 0:
                metadata = _SCHEMA.parse("GlobalMetadata", data[start:end])
                about["version"] = decode_text(metadata.version)
            else:
                _add_chakra(graph, _from_protobuf(_SCHEMA.parse("Node", data[start:end])))
            at = end
    except DecodeError as error:
        if not graph.nodes:
            raise make_damage_error(source.path, "Chakra trace", error, "write it again") from None
        graph.table.problem("event cut off at the end of the file", str(error))
    return graph.trace(source, "Chakra", about)


def _from_protobuf(node: Any) -> Node:
    attributes = {
        decode_text(attribute.name): decode_text(value) if isinstance(value, bytes) else value
        for attribute in node.attr
        for descriptor, value in attribute.ListFields()
        if descriptor.name != "name"
    }
    return Node(
        id=node.id,
        name=decode_text(node.name),
        type=node.type,
        dependencies=[*node.ctrl_deps, *node.data_deps],
        start_us=node.start_time_micros,
        duration_us=node.duration_micros,
        inputs=decode_text(node.inputs) if b"process_group:init" in node.name else "",
        attributes=attributes,
    )
