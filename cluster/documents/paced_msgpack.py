"""Encodes and decodes large MessagePack values with pause points, because a single call into C cannot pause.

Invariant: the bytes and the values equal those of one call.
"""

from __future__ import annotations

from collections.abc import Iterator
from itertools import chain
from typing import Any, Final

import msgspec

from cluster.documents.meter import ITEMS_PER_POINT, paced, pause_point
from cluster.documents.paced_values import DEPTH_MAX, Container, holds_data, is_container, portions

WHOLE_BYTES_MAX: Final = 64 * 1024
"""A value up to this size is decoded in one call, which takes about a millisecond."""

Markers = tuple[int, bytes, bytes]
MAP: Final = (0x80, b"\xde", b"\xdf")
ARRAY: Final = (0x90, b"\xdc", b"\xdd")
"""The first bytes of a container's header, if it holds a count of 4, 16 or 32 bits."""


class _Head(msgspec.Struct, array_like=True):
    """The first element of an array. The decoder skips the others."""

    first: msgspec.Raw


_decode_head: Final = msgspec.msgpack.Decoder(_Head).decode
_encode: Final = msgspec.msgpack.Encoder().encode
_decode: Final = msgspec.msgpack.Decoder().decode
_split: Final = msgspec.msgpack.Decoder(dict[Any, msgspec.Raw] | list[msgspec.Raw]).decode


def header(markers: Markers, count: int) -> bytes:
    """Return the shortest MessagePack header for a map or an array."""
    short, medium, long = markers
    if count < 16:
        return bytes([short | count])
    if count < 1 << 16:
        return medium + count.to_bytes(2)
    return long + count.to_bytes(4)


def bytes_header(length: int) -> bytes:
    """Return the shortest MessagePack header for a byte string."""
    if length < 1 << 8:
        return b"\xc4" + length.to_bytes(1)
    if length < 1 << 16:
        return b"\xc5" + length.to_bytes(2)
    return b"\xc6" + length.to_bytes(4)


def encode_fields(fields: dict[str, Any]) -> bytes:
    """Encode a map, any of whose values may be large."""
    return b"".join(list(_pieces(fields, 0)))


def encode_container(plain: Container) -> bytes:
    """Encode a map or an array, some elements at a time."""
    return b"".join(list(_pieces(plain, DEPTH_MAX)))


def _pieces(plain: Any, depth: int) -> Iterator[bytes]:
    if not is_container(plain):
        yield _encode(plain)
        return

    markers = MAP if isinstance(plain, dict) else ARRAY
    yield header(markers, len(plain))
    if holds_data(plain, depth):
        for portion in portions(plain):
            yield _encode(portion)[len(header(markers, len(portion))) :]
    else:
        values = chain.from_iterable(plain.items()) if isinstance(plain, dict) else plain
        for each in values:
            yield from _pieces(each, depth + 1)


def decode(data: bytes | msgspec.Raw) -> Any:
    """Decode a value. Raises DecodeError or RecursionError."""
    if len(data) <= WHOLE_BYTES_MAX:
        return _decode(data)
    markers, count, body = _parse_header(memoryview(data))
    if not 0 < count <= len(body):
        return _decode(data)

    if count <= ITEMS_PER_POINT:
        pause_point()
        parts = _split(data)
        if isinstance(parts, dict):
            return {key: decode(part) for key, part in paced(parts.items())}
        return list(map(decode, paced(parts)))

    whole: Any = {} if markers is MAP else []
    add = whole.update if markers is MAP else whole.extend
    for portion in _halve(markers, count, body):
        add(decode(portion))
    return whole


def _halve(markers: Markers, count: int, body: memoryview) -> Iterator[bytes]:
    """Divide the encoded elements of a container into containers that are small, or have few elements."""
    pause_point()
    head = header(markers, count)
    if count <= ITEMS_PER_POINT or len(head) + len(body) <= WHOLE_BYTES_MAX:
        yield head + body
        return
    half = count // 2
    values_each = 2 if markers is MAP else 1
    middle = _measure(body, values_each * half, values_each * (count - half))
    yield from _halve(markers, half, body[:middle])
    yield from _halve(markers, count - half, body[middle:])


def _measure(body: memoryview, first: int, others: int) -> int:
    """Return the length of the first of some encoded values. As a nested array, they are found without creating objects."""
    inner = header(ARRAY, first)
    nested = header(ARRAY, 1 + others) + inner + body
    pause_point()
    return len(_decode_head(nested).first) - len(inner)


def _parse_header(data: memoryview) -> tuple[Markers, int, memoryview]:
    """Return the kind of an encoded container, its length and its encoded elements. Any other value has the length 0."""
    for markers in (MAP, ARRAY):
        short, medium, long = markers
        if data[0] & 0xF0 == short:
            return markers, data[0] & 0x0F, data[1:]
        if data[:1] == medium:
            return markers, int.from_bytes(data[1:3]), data[3:]
        if data[:1] == long:
            return markers, int.from_bytes(data[1:5]), data[5:]
    return ARRAY, 0, data
