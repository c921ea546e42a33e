"""Reads the binary encoding of Yjs, and checks the structure of updates."""

from __future__ import annotations

import json
from typing import Final

EMPTY_UPDATE: Final = b"\0\0"
CLOCK_MAX: Final = 2**32 - 1
GC, DELETED, JSON, BINARY, STRING, EMBED, FORMAT, TYPE, ANY, SUBDOCUMENT, SKIP = range(11)
HAS_ORIGIN, HAS_RIGHT_ORIGIN, HAS_KEY = 0x80, 0x40, 0x20
NAMED_TYPES: Final = (3, 5)  # XmlElement and XmlHook
TYPE_MAX: Final = 6
VALUE_BYTES: Final = {127: 0, 126: 0, 124: 4, 123: 8, 122: 8, 121: 0, 120: 0}
"""The sizes of the values that have a fixed size, by tag."""


class Reader:
    """A cursor in untrusted bytes. Its methods raise ValueError if the bytes are malformed."""

    def __init__(self, data: bytes) -> None:
        self._data, self._at = data, 0

    def take(self, size: int) -> bytes:
        self._at += size
        if self._at > len(self._data):
            raise ValueError("the data is truncated")
        return self._data[self._at - size : self._at]

    def number(self) -> int:
        found = 0
        for shift in range(0, 56, 7):
            (byte,) = self.take(1)
            found |= (byte & 0x7F) << shift
            if byte < 0x80:
                return found
        raise ValueError("a number is too large")

    def chunk(self) -> bytes:
        return self.take(self.number())

    def string(self) -> str:
        return self.chunk().decode()


def is_well_formed(update: bytes) -> bool:
    """Whether an update has a valid structure.

    pycrdt accepts some updates, such as one with an item that depends on itself, for which Yjs would reject the snapshot.
    """
    reader = Reader(update)
    try:
        for _ in range(reader.number()):
            count, client, clock = reader.number(), reader.number(), reader.number()
            for _ in range(count):
                clock = _end(clock, _struct(reader, client, clock))
        for _ in range(reader.number()):
            _client, count = reader.number(), reader.number()
            for _ in range(count):
                _end(reader.number(), reader.number())
    except (ValueError, RecursionError):
        return False
    return True


def _end(clock: int, length: int) -> int:
    if not clock < clock + length <= CLOCK_MAX:
        raise ValueError("a range is empty or too long")
    return clock + length


def _struct(reader: Reader, client: int, clock: int) -> int:
    """Skip one struct, and return the number of clock values that it occupies."""
    (info,) = reader.take(1)
    if info in (GC, SKIP):
        return reader.number()
    origins = (info & (HAS_ORIGIN | HAS_RIGHT_ORIGIN)).bit_count()
    in_root = not origins and reader.number() == 1
    if in_root:
        reader.string()
    for _ in range(0 if in_root else origins or 1):  # the origins, or else the parent
        other, at = reader.number(), reader.number()
        if at > CLOCK_MAX or (other == client and at >= clock):
            raise ValueError("an item depends on a later item")
    if not origins and info & HAS_KEY:
        reader.string()
    return _content(reader, info & 0x1F)


def _content(reader: Reader, kind: int) -> int:
    if kind == DELETED:
        return reader.number()
    if kind == STRING:
        return len(reader.string().encode("utf-16-le")) // 2
    if kind in (JSON, ANY):
        return len([reader.string() if kind == JSON else _value(reader) for _ in range(reader.number())])
    shared_type = reader.number() if kind == TYPE else 0
    if kind in (FORMAT, SUBDOCUMENT) or shared_type in NAMED_TYPES:
        reader.string()
    if kind in (FORMAT, EMBED):
        json.loads(reader.string())
    elif kind == SUBDOCUMENT:
        _value(reader)
    elif kind == BINARY:
        reader.chunk()
    elif kind != TYPE or shared_type > TYPE_MAX:
        raise ValueError("an item has unknown content")
    return 1


def _value(reader: Reader) -> object:
    match reader.take(1)[0]:
        case 125:
            return reader.number()
        case 119:
            return reader.string()
        case 118:
            return [(reader.string(), _value(reader)) for _ in range(reader.number())]
        case 117:
            return [_value(reader) for _ in range(reader.number())]
        case 116:
            return reader.chunk()
        case tag if tag in VALUE_BYTES:
            return reader.take(VALUE_BYTES[tag])
    raise ValueError("a value has an unknown tag")
