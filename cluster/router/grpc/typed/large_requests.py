"""Parses a large typed request one nested message at a time.

The protobuf runtime gives every message room for all its fields. Two bytes of an empty record can thus take kilobytes, and a
request of 1 MiB a gigabyte. The gateway cannot ask the document's gate first, so it must be able to afford every request.

Invariant: a shape converts a `LargeMessage` to the same JSON as the message that the runtime would have parsed.
"""

from __future__ import annotations

from array import array
from collections.abc import Iterator
from typing import Any, Final

from google.protobuf.descriptor import Descriptor, FieldDescriptor
from google.protobuf.message_factory import GetMessageClass

from cluster.errors import InvalidPayload, InvalidRequest
from cluster.router.calls import decode_message

PARSED_BYTES_MAX: Final = 4 * 1024 * 1024
"""The memory that the runtime may use for one message with everything in it."""
FIELD_BYTES: Final = 16
DEPTH_MAX: Final = 100
"""As in the runtime."""
_VARINT: Final = 0
_DELIMITED: Final = 2
_FIXED_BYTES: Final = {1: 8, 5: 4}


def whole_bytes_max(fields_max: int) -> int:
    """Return the size up to which the runtime may parse a message at once, if no message has more fields than this."""
    return 2 * PARSED_BYTES_MAX // (FIELD_BYTES * (fields_max + 2))


def parse_request(message_class: Any, name: str, data: bytes, whole_bytes_max: int) -> Any:
    """Return a request, as a message or a LargeMessage. Raises InvalidRequest, or InvalidPayload for an unknown field."""
    if len(data) <= whole_bytes_max:
        return _parse_whole(message_class, name, data)
    return RequestParser(name, data, whole_bytes_max).split(message_class, array("I", (0, len(data))), 0)


def _parse_whole(message_class: Any, request_name: str, data: bytes) -> Any:
    message = decode_message(message_class, data)
    size = message.ByteSize()
    message.DiscardUnknownFields()
    if message.ByteSize() != size:  # ignoring the field would run the handler with its default
        why = "has a field that the deployed code lacks, or has with another type: regenerate the .proto file"
        raise InvalidPayload(f"{request_name} {why}", parameters="other")
    return message


class RequestParser:
    """The parser of one large request. Its methods raise like `parse_request`."""

    __slots__ = ("_data", "_name", "_whole_bytes_max")

    def __init__(self, name: str, data: bytes, whole_bytes_max: int) -> None:
        self._name = name
        self._data = data
        self._whole_bytes_max = whole_bytes_max

    def parse_nested(self, message_class: Any, bounds: array[int], depth: int) -> Any:
        """Return a nested message. bounds: the start and end of each of its occurrences, which protobuf merges."""
        if sum(bounds[1::2]) - sum(bounds[::2]) > self._whole_bytes_max and _has_messages(message_class.DESCRIPTOR):
            return self.split(message_class, bounds, depth)
        data = bytearray()
        for start, end in _pairs(bounds):
            data += self._data[start:end]
        return _parse_whole(message_class, self._name, bytes(data))

    def split(self, message_class: Any, bounds: array[int], depth: int) -> LargeMessage:
        """Parse a message's scalars, and only locate its nested messages."""
        if depth > DEPTH_MAX:
            raise self._undecodable()
        fields = message_class.DESCRIPTOR.fields
        nested = {field.number: array("I") for field in fields if field.message_type is not None}
        scalars = bytearray()
        for position, end in _pairs(bounds):
            while position < end:
                tag, start, after = self._field_at(position, end)
                if tag & 7 == _DELIMITED and tag >> 3 in nested:
                    nested[tag >> 3].extend((start, after))
                else:
                    scalars += self._data[position:after]
                position = after
        return LargeMessage(self, _parse_whole(message_class, self._name, bytes(scalars)), nested, depth)

    def _field_at(self, position: int, end: int) -> tuple[int, int, int]:
        """Return the tag of a field, and the bounds of its value."""
        tag, start = self._varint_at(position, end)
        if tag & 7 == _VARINT:
            after = self._varint_at(start, end)[1]
        elif tag & 7 == _DELIMITED:
            size, start = self._varint_at(start, end)
            after = start + size
        else:  # no typed message has a group, so the runtime gets the rest and rejects it
            after = start + _FIXED_BYTES.get(tag & 7, end - start)
        if after > end:
            raise self._undecodable()
        return tag, start, after

    def _varint_at(self, position: int, end: int) -> tuple[int, int]:
        """Return a number and the position after it."""
        number = 0
        shift = 0
        while position < end and shift < 70:
            byte = self._data[position]
            position += 1
            number |= (byte & 0x7F) << shift
            if byte < 0x80:
                return number, position
            shift += 7
        raise self._undecodable()

    def _undecodable(self) -> InvalidRequest:
        return InvalidRequest(f"cannot decode {len(self._data)} bytes as {self._name}")


class LargeMessage:
    """The part of a message's interface that shapes read. It parses a nested message on each access, and keeps none."""

    __slots__ = ("_depth", "_nested", "_parser", "_scalars")

    def __init__(self, parser: RequestParser, scalars: Any, nested: dict[int, array[int]], depth: int) -> None:
        self._parser = parser
        self._scalars = scalars
        self._nested = nested
        self._depth = depth

    def __getattr__(self, name: str) -> Any:
        return self._value(self._scalars.DESCRIPTOR.fields_by_name[name])

    def HasField(self, name: str) -> bool:
        """See `Message`."""
        return bool(self._nested.get(self._scalars.DESCRIPTOR.fields_by_name[name].number) or self._scalars.HasField(name))

    def ListFields(self) -> Iterator[tuple[FieldDescriptor, Any]]:
        """See `Message`."""
        numbers = [field.number for field, _ in self._scalars.ListFields()]
        numbers += [number for number, bounds in self._nested.items() if bounds]
        for number in sorted(numbers):
            field = self._scalars.DESCRIPTOR.fields_by_number[number]
            yield field, self._value(field)

    def _value(self, field: Any) -> Any:
        if field.message_type is None:
            return getattr(self._scalars, field.name)
        message_class = GetMessageClass(field.message_type)
        bounds = self._nested[field.number]
        if field.is_repeated:
            return _Repeated(self._parser, message_class, bounds, self._depth + 1)
        return self._parser.parse_nested(message_class, bounds, self._depth + 1)


class _Repeated:
    """The messages of a repeated field."""

    __slots__ = ("_bounds", "_class", "_depth", "_parser")

    def __init__(self, parser: RequestParser, message_class: Any, bounds: array[int], depth: int) -> None:
        self._parser = parser
        self._class = message_class
        self._bounds = bounds
        self._depth = depth

    def __len__(self) -> int:
        return len(self._bounds) // 2

    def __iter__(self) -> Iterator[Any]:
        empty = self._class()
        for start, end in _pairs(self._bounds):
            if start == end:
                yield empty
            else:
                yield self._parser.parse_nested(self._class, array("I", (start, end)), self._depth)


def _pairs(bounds: array[int]) -> Iterator[tuple[int, int]]:
    numbers = iter(bounds)
    return zip(numbers, numbers, strict=True)


def _has_messages(descriptor: Descriptor) -> bool:
    return any(field.message_type is not None for field in descriptor.fields)
