"""Protocol buffer decoding with partial schemas that are built at run time, without ``protoc``.

The ``protobuf`` library rejects a truncated message as a whole. Files are therefore split into
their outermost records here, so that the complete records of a truncated file can be recovered.
See https://protobuf.dev/programming-guides/encoding/.
"""

from collections.abc import Iterator
from functools import cached_property
from typing import Any

lazy from google.protobuf import descriptor_pb2, message_factory
lazy from google.protobuf.message import DecodeError, Message
lazy from google.protobuf.unknown_fields import UnknownFieldSet

_LENGTH_DELIMITED = 2  # wire type


class Schema:
    """Message types, each given as a list of ``[repeated] TYPE NAME = NUMBER`` declarations.

    Undeclared fields are skipped. Declare strings as ``bytes`` and read them with
    :func:`decode_text`, so that invalid UTF-8 in one name does not invalidate the file.
    """

    def __init__(self, **messages: list[str]) -> None:
        self._messages = messages

    @cached_property
    def _classes(self) -> dict[str, type[Message]]:
        file = descriptor_pb2.FileDescriptorProto(name="schema.proto")
        for message_name, declarations in self._messages.items():
            message = file.message_type.add(name=message_name)
            for declaration in declarations:
                *repeated, kind, name, _, number = declaration.split()
                field = message.field.add(name=name, number=int(number))
                field.label = field.LABEL_REPEATED if repeated else field.LABEL_OPTIONAL
                if kind in self._messages:
                    field.type = field.TYPE_MESSAGE
                    field.type_name = f".{kind}"
                else:
                    field.type = field.Type.Value(f"TYPE_{kind.upper()}")
        return message_factory.GetMessages([file])

    def parse(self, name: str, data: bytes | bytearray) -> Any:
        """Decode a message of the named type; raise DecodeError if it is malformed."""
        message = self._classes[name].FromString(bytes(data))
        _check_wire_types(message)
        return message

    def parse_incrementally(self, name: str, data: bytes | bytearray) -> Iterator[Any]:
        """Yield one partial message per top-level field, up to the first DecodeError."""
        start = 0
        while start < len(data):
            tag, offset = read_varint(data, start)
            end = record_bounds(data, offset)[1] if tag & 7 == _LENGTH_DELIMITED else len(data)
            yield self.parse(name, data[start:end])
            start = end


def _check_wire_types(message: Any) -> None:
    """Reject declared fields of the wrong wire type, which would otherwise read as zero."""
    unknown_fields: Any = UnknownFieldSet(message)  # the stubs omit iteration
    for unknown in unknown_fields:
        if field := message.DESCRIPTOR.fields_by_number.get(unknown.field_number):
            raise DecodeError(f"{field.full_name} has the wrong wire type")
    for field, value in message.ListFields():
        if field.message_type:
            for child in [value] if isinstance(value, Message) else value:
                _check_wire_types(child)


def read_varint(data: bytes | bytearray, offset: int) -> tuple[int, int]:
    """Return the varint at ``offset`` and the offset after it."""
    value = 0
    for i, byte in enumerate(data[offset : offset + 10]):
        value |= (byte & 127) << 7 * i
        if byte < 128:
            return value, offset + i + 1
    raise DecodeError(f"truncated or overlong integer at byte {offset}")


def record_bounds(data: bytes | bytearray, offset: int) -> tuple[int, int]:
    """Return the start and end of the payload whose length prefix is at ``offset``."""
    size, start = read_varint(data, offset)
    if start + size > len(data):
        raise DecodeError(f"truncated message at byte {offset}")
    return start, start + size


def decode_text(data: bytes) -> str:
    """Decode UTF-8, replacing invalid bytes."""
    return data.decode(errors="replace")
