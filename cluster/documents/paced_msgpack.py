"""Encodes and decodes large MessagePack values with pause points, because a single call into C cannot pause.

Invariant: the bytes and the values equal those of one call.
"""

from __future__ import annotations

from collections.abc import Iterator
from itertools import islice
from typing import Any, Final

import msgspec

from cluster.documents.meter import ITEMS_PER_POINT, paced, pause_point

WHOLE_BYTES_MAX: Final = 64 * 1024
"""A value up to this size is decoded in one call, which takes under a millisecond."""
ELEMENT_BYTES_MIN: Final = 16
"""So is a container of smaller elements, for which separate calls would take many times as long."""
FIELDS_MAX: Final = 32
DEPTH_MAX: Final = 3
"""The encoder looks for large containers inside those with up to `FIELDS_MAX` elements, down to this depth."""

MAP: Final = (0x80, b"\xde", b"\xdf")
ARRAY: Final = (0x90, b"\xdc", b"\xdd")
"""The first bytes of a container's header, if it holds a count of 4, 16 or 32 bits."""

_encode: Final = msgspec.msgpack.Encoder().encode
_decode: Final = msgspec.msgpack.Decoder().decode
_split: Final = msgspec.msgpack.Decoder(dict[Any, msgspec.Raw] | list[msgspec.Raw]).decode


def header(markers: tuple[int, bytes, bytes], count: int) -> bytes:
    """Return the shortest MessagePack header for a map or an array."""
    short, medium, long = markers
    if count < 16:
        return bytes([short | count])
    if count < 1 << 16:
        return medium + count.to_bytes(2)
    return long + count.to_bytes(4)


def encode_fields(fields: dict[str, Any]) -> bytes:
    """Encode a map, any of whose values may be large."""
    return _encode({name: _with_raw_parts(plain, 1) for name, plain in fields.items()})


def _with_raw_parts(plain: Any, depth: int) -> Any:
    """Return a value in which the large containers are already encoded."""
    if type(plain) is not dict and type(plain) is not list:
        return plain
    if len(plain) > FIELDS_MAX or depth == DEPTH_MAX:
        return msgspec.Raw(encode_container(plain))
    if isinstance(plain, list):
        return [_with_raw_parts(each, depth + 1) for each in plain]
    return {key: _with_raw_parts(each, depth + 1) for key, each in plain.items()}


def encode_container(plain: dict[Any, Any] | list[Any]) -> bytes:
    """Encode a map or an array, some elements at a time."""
    if isinstance(plain, dict):
        markers = MAP
        rest: Iterator[Any] = iter(plain.items())
    else:
        markers = ARRAY
        rest = iter(plain)

    parts = [header(markers, len(plain))]
    while portion := type(plain)(islice(rest, ITEMS_PER_POINT)):
        pause_point()
        parts.append(_encode(portion)[len(header(markers, len(portion))) :])
    return b"".join(parts)


def decode(data: bytes | msgspec.Raw) -> Any:
    """Decode a value. Raises DecodeError or RecursionError."""
    if len(data) <= WHOLE_BYTES_MAX or not 0 < _count(memoryview(data)) <= len(data) // ELEMENT_BYTES_MIN:
        return _decode(data)
    pause_point()
    parts = _split(data)
    if isinstance(parts, dict):
        return {key: decode(part) for key, part in paced(parts.items())}
    return list(map(decode, paced(parts)))


def _count(data: memoryview) -> int:
    """Return the number of elements of an encoded container, or 0 for any other value."""
    for short, medium, long in (MAP, ARRAY):
        if data[0] & 0xF0 == short:
            return data[0] & 0x0F
        if data[:1] == medium:
            return int.from_bytes(data[1:3])
        if data[:1] == long:
            return int.from_bytes(data[1:5])
    return 0
