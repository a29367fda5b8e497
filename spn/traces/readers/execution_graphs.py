"""Graphs of execution: the PyTorch Execution Trace (all its schemas to 1.1.1-chakra) and Chakra in
JSON and as protocol buffers.

An Execution Trace tells no times: its records have neither start nor duration, but sizes and
dependencies (of a node on its parent, and of an operator on those that wrote its input tensors).
Chakra nodes may have durations, in microseconds. Schemas: https://github.com/mlcommons/chakra
(schema/protobuf/et_def.proto), https://github.com/facebookresearch/param (et_replay).
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from typing import Any

import numpy as np
from google.protobuf.message import DecodeError
from google.protobuf.unknown_fields import UnknownFieldSet

from spn.core.errors import DataError, make_error
from spn.traces import classify
from spn.traces.files import Source
from spn.traces.readers.protobuf import Schema, decode_text, record_bounds
from spn.traces.records import NO_TIME, Collective, Ints, Kind, Layer, Origin, Trace
from spn.traces.table import NO_DEPENDENCIES, Columns, Table, finish

_COMPUTE, _SEND, _RECV, _COLLECTIVE = 4, 5, 6, 7  # NodeType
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
_LARGEST = 2**62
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
    """Nodes under construction; ``waits`` are pairs of identities (node, node that it waited
    for).
    """

    table: Table = field(default_factory=Table)
    waits: list[tuple[int, int]] = field(default_factory=list)
    # tensor -> the node that wrote it last
    writer: dict[tuple[Any, ...], int] = field(default_factory=dict)
    identities: set[int] = field(default_factory=set)
    nodes: int = 0
    rank: int = -1

    def trace(self, source: Source, format_: str, about: Mapping[str, Any]) -> Trace:
        if not self.nodes:
            self.table.problem("trace without any events", source.path)
        missing = {b for _, b in self.waits if b not in self.identities}
        if missing:
            self.table.problem(
                "dependency on a node that is not there", f"node {min(missing)}", len(missing)
            )
        columns = self.table.columns()
        origin = Origin(
            path=source.path, format=format_, events=self.nodes, sha256=source.sha256, about=about
        )
        return finish(
            self.table, columns, origin, rank=self.rank, dependencies=self._dependencies(columns)
        )

    def _dependencies(self, columns: Columns) -> Ints:
        if not self.waits or not len(columns.key):
            return NO_DEPENDENCIES
        pairs = np.array(
            [(a, b) for a, b in dict.fromkeys(self.waits) if a != b and b in self.identities],
            dtype=np.int64,
        ).reshape(-1, 2)
        order = np.argsort(columns.key, kind="stable")
        return np.asarray(order[np.searchsorted(columns.key[order], pairs)])


class ExecutionConsumer:
    """``nodes`` of a PyTorch Execution Trace."""

    def __init__(self) -> None:
        self.graph = Graph()

    def take(self, elements: Sequence[Any]) -> None:
        for node in elements:
            if (
                isinstance(node, dict)
                and isinstance(node.get("id"), int)
                and 0 <= node["id"] < _LARGEST
            ):
                self._node(node)
            else:
                self.graph.table.problem("node without an identity", str(node)[:60])

    def _node(self, node: Mapping[str, Any]) -> None:
        graph, table, identity, name = (
            self.graph,
            self.graph.table,
            node["id"],
            str(node.get("name", "")),
        )
        attributes = _attributes(node)
        graph.nodes += 1
        graph.identities.add(identity)
        kind, layer = _execution_kind(name, attributes)
        told = attributes.get("collective_name")
        pattern = (
            classify.collective(str(told or name))
            if kind is Kind.COMMUNICATION
            else Collective.NONE
        )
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
            identity,
            graph.nodes - 1,
        )
        parent = node.get("ctrl_deps", node.get("parent"))
        known = isinstance(parent, int) and 1 < parent < _LARGEST  # the root is in no file
        if known and parent != identity:
            graph.waits.append((identity, int(parent)))
        for tensor in _tensors(_values(node, "inputs")):
            if tensor in graph.writer:
                graph.waits.append((identity, graph.writer[tensor]))
        for tensor in _tensors(_values(node, "outputs")):
            graph.writer[tensor] = identity

    def finish(self, about: Mapping[str, Any], source: Source, cut: bool) -> Trace:
        if cut:
            self.graph.table.problem(
                "event cut off at the end of the file", "the writer was stopped"
            )
        if not self.graph.nodes:
            raise make_error(
                DataError,
                "E0802",
                f"{source.path} is JSON, but no trace: it has no traceEvents (found: nodes)",
            )
        return self.graph.trace(source, "PyTorch Execution Trace", about)


def _attributes(node: Mapping[str, Any]) -> dict[str, Any]:
    listed = node.get("attrs")
    if not isinstance(listed, list):
        return {}
    return {str(a.get("name")): a.get("value") for a in listed if isinstance(a, dict)}


def _values(node: Mapping[str, Any], name: str) -> Any:
    told = node.get(name)
    return told.get("values") if isinstance(told, dict) else told


def _types(node: Mapping[str, Any]) -> Any:
    told = node.get("inputs")
    return told.get("types") if isinstance(told, dict) else node.get("input_types")


def _tensors(values: Any) -> list[tuple[Any, ...]]:
    """Identities of tensors (identity, storage, offset, elements, bytes of one, device), also
    inside lists.
    """
    found: list[tuple[Any, ...]] = []
    waiting = [values]
    while waiting:
        value = waiting.pop()
        if not isinstance(value, list):
            continue
        if (
            len(value) == 6
            and isinstance(value[5], str)
            and all(isinstance(v, int) for v in value[:5])
        ):
            found.append((*value[1:3], value[5]))
        else:
            waiting += value[:1000]
    return found


def _execution_kind(name: str, attributes: Mapping[str, Any]) -> tuple[Kind, Layer]:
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


def _execution_size(node: Mapping[str, Any], attributes: Mapping[str, Any]) -> int:
    elements, kind = attributes.get("in_msg_nelems"), str(attributes.get("dtype", "")).lower()
    width = classify.width(kind)
    if isinstance(elements, int) and elements >= 0 and width:
        return elements * width if elements * width < _LARGEST else -1
    values, types = _values(node, "inputs"), _types(node)
    sizes = (
        [_bytes_of(v) for v in values]
        if isinstance(values, list) and isinstance(types, list)
        else []
    )
    known = [s for s in sizes if s >= 0]
    return sum(known) if known and sum(known) < _LARGEST else -1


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
    known = [size for size in inner if size >= 0]
    return sum(known) if known else -1


# --- Chakra ---------------------------------------------------------------------------------------


@dataclass(slots=True)
class Node:
    """A Chakra node."""

    identity: int = -1
    name: str = ""
    type: int = 0
    waits: list[int] = field(default_factory=list)
    start_us: int = 0
    duration_us: float = 0
    attributes: dict[str, Any] = field(default_factory=dict)


def _add_chakra(graph: Graph, node: Node) -> None:
    if not 0 <= node.identity < _LARGEST:
        graph.table.problem("node without an identity", node.name)
        return
    if node.identity in graph.identities:
        graph.table.problem("identity of a node that is there twice", str(node.identity))
        return
    graph.nodes += 1
    graph.identities.add(node.identity)
    kind = _KINDS.get(node.type, Kind.OTHER)
    pattern = _chakra_pattern(node, kind)
    size, duration = node.attributes.get("comm_size"), node.duration_us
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
        size if isinstance(size, int) and 0 <= size < _LARGEST else -1,
        -1,
        node.identity,
        graph.nodes - 1,
    )
    graph.waits += [(node.identity, other) for other in node.waits if 0 <= other < _LARGEST]


def _chakra_pattern(node: Node, kind: Kind) -> Collective:
    if kind is not Kind.COMMUNICATION:
        return Collective.NONE
    if node.type in (_SEND, _RECV):
        return Collective.SEND if node.type == _SEND else Collective.RECV
    told = node.attributes.get("comm_type")
    return (
        _PATTERNS.get(told, Collective.NONE)
        if isinstance(told, int)
        else classify.collective(str(told or node.name))
    )


class ChakraConsumer:
    """``workload_graph`` of Chakra in JSON; names of fields in any case, with or without
    underscores.
    """

    def __init__(self) -> None:
        self.graph = Graph()

    def take(self, elements: Sequence[Any]) -> None:
        for element in elements:
            if isinstance(element, dict):
                _add_chakra(self.graph, _from_json(element))
            else:
                self.graph.table.problem("node without an identity", str(element)[:60])

    def finish(self, about: Mapping[str, Any], source: Source, cut: bool) -> Trace:
        if cut:
            self.graph.table.problem(
                "event cut off at the end of the file", "the writer was stopped"
            )
        return self.graph.trace(source, "Chakra", about)


def _from_json(element: Mapping[str, Any]) -> Node:
    told = {key.lower().replace("_", ""): value for key, value in element.items()}
    attributes = {
        key: value
        for key, value in element.items()
        if key in ("comm_size", "comm_type", "is_cpu_op")
    }
    for a in told.get("attr", ()) if isinstance(told.get("attr"), list) else ():
        if isinstance(a, dict):
            attributes[str(a.get("name"))] = next(
                (v for k, v in a.items() if k not in ("name", "docString", "doc_string")), None
            )
    waits = [
        d
        for listed in (told.get("ctrldeps"), told.get("datadeps"))
        if isinstance(listed, list)
        for d in listed
    ]
    duration = told.get("durationmicros", told.get("runtime", 0))
    return Node(
        identity=_int(told.get("id"), -1),
        name=str(told.get("name", "")),
        type=_int(told.get("nodetype", told.get("type")), 0),
        waits=[_int(d, -1) for d in waits],
        start_us=_int(told.get("starttimemicros"), 0),
        duration_us=float(duration)
        if isinstance(duration, int | float) and abs(duration) < 2.0**52
        else 0,
        attributes=attributes,
    )


def _int(value: Any, missing: int) -> int:
    try:
        return int(value)
    except (TypeError, ValueError, OverflowError):
        return missing


def recognises(head: bytes) -> bool:
    """Length-delimited messages, the first of which is nothing but a version such as "0.0.4" (and
    attributes).
    """
    try:
        start, end = record_bounds(head, 0)
        metadata = _SCHEMA.parse("GlobalMetadata", head[start:end])
    except DecodeError:
        return False
    version: bytes = metadata.version
    return (
        not UnknownFieldSet(metadata) and len(version) < 64 and version.replace(b".", b"").isalnum()
    )


def read(source: Source, options: Mapping[str, str]) -> Trace:
    """Chakra as protocol buffers; what follows a cut is left out and reported. DataError E0802
    where the first node is broken.
    """
    graph, data, at = Graph(), source.all(), 0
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
            raise make_error(
                DataError,
                "E0802",
                f"{source.path} is a damaged Chakra trace: {error}",
                help="write it again",
            ) from None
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
        identity=node.id,
        name=decode_text(node.name),
        type=node.type,
        waits=[*node.ctrl_deps, *node.data_deps],
        start_us=node.start_time_micros,
        duration_us=node.duration_micros,
        attributes=attributes,
    )
