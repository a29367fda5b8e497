"""The collectives of the XLA programs in a profile, from a subset of xla/service/hlo.proto."""

import math
import re
from collections.abc import Iterator
from typing import Any

from spn.traces.readers.protobuf import Schema, decode_text

# XLA's broadcast, reduce, gather and scatter are local.
COLLECTIVE = re.compile(
    r"(ragged-)?(all-(reduce|gather|to-all)|reduce-scatter|collective-|send\b|recv\b)"
)
# Bytes of each PrimitiveType. The others have at most 8 bits.
_WIDTHS = {3: 2, 4: 4, 5: 8, 7: 2, 8: 4, 9: 8, 10: 2, 11: 4, 12: 8, 15: 8, 16: 2, 18: 16}
_SCHEMA = Schema(
    Hlo=["Module module = 1"],
    Module=["repeated Computation computations = 3"],
    Computation=["repeated Instruction instructions = 2"],
    Instruction=[
        "bytes name = 1",
        "bytes opcode = 2",
        "Shape shape = 3",
        "int64 id = 35",
        "repeated int64 operand_ids = 36",
        "repeated Group replica_groups = 49",
        "DeviceList device_list = 87",
        "Iota iota = 92",
        "MeshAxes mesh_axes = 93",
    ],
    Shape=["int64 element_type = 2", "repeated int64 dimensions = 3"],
    DeviceList=["repeated Group replica_groups = 1", "Iota iota = 2"],
    MeshAxes=["Mesh mesh = 1", "repeated AxisRef axes = 2"],
    Mesh=["repeated Axis axes = 1"],
    AxisRef=["int64 index = 1", "Axis part = 2"],
    Axis=["int64 size = 2"],
    Group=["repeated int64 replica_ids = 1"],
    Iota=["int64 num_devices_per_group = 2"],
)


def list_collectives(program: bytes) -> Iterator[tuple[str, str, int, int]]:
    """Yield the name, opcode, input bytes and group size (or -1) of each collective."""
    for computation in _SCHEMA.parse("Hlo", program).module.computations:
        # The upper half of an ID names the computation, and operands may omit it.
        shapes = {x.id & 0xFFFFFFFF: x.shape for x in computation.instructions}
        for instruction in computation.instructions:
            opcode = decode_text(instruction.opcode)
            if COLLECTIVE.match(opcode) and not opcode.endswith("-done"):
                operands = filter(
                    None, (shapes.get(i & 0xFFFFFFFF) for i in instruction.operand_ids)
                )
                size = sum(
                    math.prod(x.dimensions) * _WIDTHS.get(x.element_type, 1) for x in operands
                )
                yield decode_text(instruction.name), opcode, size, _count_members(instruction)


def _count_members(instruction: Any) -> int:
    for source in (instruction, instruction.device_list):
        if source.replica_groups:
            return len(source.replica_groups[0].replica_ids)
        if source.iota.num_devices_per_group:
            return int(source.iota.num_devices_per_group)
    mesh = dict(enumerate(axis.size for axis in instruction.mesh_axes.mesh.axes))
    sizes = [axis.part.size or mesh.get(axis.index, 1) for axis in instruction.mesh_axes.axes]
    return int(math.prod(sizes)) if sizes else -1
