"""Reads the binary encoding of Yjs: which IDs an update inserts and deletes, and where its values are."""

from __future__ import annotations

import json
import re
from bisect import bisect
from collections.abc import Callable, Iterable
from typing import Any, Final

EMPTY_UPDATE: Final = b"\0\0"
CLOCK_MAX: Final = 2**32 - 1
GC, DELETED, JSON, BINARY, STRING, EMBED, FORMAT, TYPE, ANY, SUBDOCUMENT, SKIP = range(11)
HAS_ORIGIN = 0x80
HAS_RIGHT_ORIGIN = 0x40
HAS_KEY = 0x20
NAMED_TYPES: Final = (3, 5)  # XmlElement and XmlHook
TYPE_MAX: Final = 6
VALUE_BYTES: Final = {127: 0, 126: 0, 124: 4, 123: 8, 122: 8, 121: 0, 120: 0}
"""The sizes of the values that have a fixed size, by tag."""
SURROGATE_PAIR: Final = re.compile("[\U00010000-\U0010ffff]")

Range = tuple[int, int, int]
"""Consecutive IDs: a client, the first clock value, and the one after the last."""


class Reader:
    """A cursor in untrusted bytes. Its methods raise ValueError if the bytes are malformed."""

    def __init__(self, data: bytes) -> None:
        self.data = data
        self.at = 0

    def take(self, size: int) -> bytes:
        self.at += size
        if self.at > len(self.data):
            raise ValueError("the data is truncated")
        return self.data[self.at - size : self.at]

    def number(self) -> int:
        found = shift = 0
        for byte in self.data[self.at : self.at + 8]:
            found |= (byte & 0x7F) << shift
            shift += 7
            if byte < 0x80:
                self.at += shift // 7
                return found
        raise ValueError("a number is truncated or too large")

    def chunk(self) -> bytes:
        return self.take(self.number())

    def string(self) -> str:
        return self.chunk().decode()


def parse_json(text: str) -> Any:
    """Parse what `JSON.parse` accepts. Raises ValueError or RecursionError."""
    return json.loads(text, parse_int=lambda digits: int(digits) if len(digits) < 16 else float(digits), parse_constant=int)


class Outline(Reader):
    """The structure of an update.

    Raises ValueError if Yjs cannot have written the update, and RecursionError if a value is nested too deeply.
    """

    def __init__(self, update: bytes) -> None:
        super().__init__(update)
        self.inserted: list[Range] = []
        self.deleted: list[Range] = []
        self.cuts: set[tuple[int, int]] = set()  # the IDs before which the update may split an item
        self.pairs: set[tuple[int, int]] = set()  # the IDs of the second halves of surrogate pairs
        self._values: list[tuple[int, int, int]] = []  # the kind of content, and the offsets of its start and end
        for _ in range(self.number()):
            count = self.number()
            client = self.number()
            clock = self.number()
            for _ in range(count):
                (info,) = self.take(1)
                length = self.number() if info in (GC, SKIP) else self._item(info, client, clock)
                clock = self._range([] if info == SKIP else self.inserted, client, clock, length)
        for _ in range(self.number()):
            client = self.number()
            count = self.number()
            for _ in range(count):
                self._range(self.deleted, client, self.number(), self.number())

    def map_values(self, convert: Callable[[int, bytes], bytes]) -> bytes:
        """Return the update with each value replaced by `convert(kind, value)`."""
        parts = []
        copied = 0
        for kind, start, end in self._values:
            parts += [self.data[copied:start], convert(kind, self.data[start:end])]
            copied = end
        return b"".join([*parts, self.data[copied:]])

    def _range(self, ranges: list[Range], client: int, clock: int, length: int) -> int:
        if not clock < (end := clock + length) <= CLOCK_MAX:
            raise ValueError("a range is empty or too long")
        ranges.append((client, clock, end))
        self.cuts.update(((client, clock), (client, end)))
        return end

    def _item(self, info: int, client: int, clock: int) -> int:
        """Read one item, and return the number of clock values that it occupies."""
        origins = [offset for flag, offset in ((HAS_ORIGIN, 1), (HAS_RIGHT_ORIGIN, 0)) if info & flag]
        if origins:
            offsets = origins
        elif self.number() == 1:  # the parent is a root, which has a name
            self.string()
            offsets = []
        else:  # the parent is another item
            offsets = [0]

        for offset in offsets:
            other = self.number()
            at = self.number()
            if at > CLOCK_MAX or (other == client and at >= clock):
                raise ValueError("an item depends on a later item")
            self.cuts.add((other, at + offset))
        if not origins and info & HAS_KEY:
            self.string()

        kind = info & 0x1F
        if kind == STRING:
            text = self.string()
            seconds = [pair.end() + earlier for earlier, pair in enumerate(SURROGATE_PAIR.finditer(text))]
            self.pairs.update((client, clock + second) for second in seconds)
            return len(text) + len(seconds)
        if kind == FORMAT:
            self.string()
        length = self.number() if kind in (DELETED, JSON, ANY) else 1
        for _ in range(0 if kind == DELETED else length):
            start = self.at
            if self._content(kind):
                self._values.append((kind, start, self.at))
        return length

    def _content(self, kind: int) -> bool:
        """Read one element of an item, and return whether it is a value. A null format is not, because it ends a format."""
        if kind in (FORMAT, EMBED):
            return parse_json(self.string()) is not None
        if kind in (JSON, BINARY):
            self.chunk()
            return False
        if kind == TYPE and (shared_type := self.number()) <= TYPE_MAX:
            if shared_type not in NAMED_TYPES:
                return False
            self.string()
        elif kind == SUBDOCUMENT:
            self.string()
            if not isinstance(self._value(), dict):
                raise ValueError("a subdocument has no options")
        elif kind == ANY:
            self._value()
        else:
            raise ValueError("an item has unknown content")
        return True

    def _value(self) -> object:
        match self.take(1)[0]:
            case 125:
                return self.number()
            case 119:
                return self.string()
            case 118:
                return {self.string(): self._value() for _ in range(self.number())}
            case 117:
                return [self._value() for _ in range(self.number())]
            case 116:
                return self.chunk()
            case tag if tag in VALUE_BYTES:
                return self.take(VALUE_BYTES[tag])
        raise ValueError("a value has an unknown tag")


def merge_ranges(ranges: Iterable[Range]) -> list[Range]:
    """Return the same IDs as sorted ranges that do not touch."""
    result: list[Range] = []
    for client, start, end in sorted(ranges):
        if result and result[-1][0] == client and start <= result[-1][2]:
            result[-1] = (client, result[-1][1], max(end, result[-1][2]))
        else:
            result.append((client, start, end))
    return result


def covers(known: list[Range], ranges: Iterable[Range]) -> bool:
    """Whether `known`, a result of `merge_ranges`, includes all the ranges."""
    for client, start, end in ranges:
        after = bisect(known, (client, start, CLOCK_MAX))
        if not after or known[after - 1][0] != client or known[after - 1][2] < end:
            return False
    return True
