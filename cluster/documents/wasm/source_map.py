"""Maps locations in generated files to the original source, using the source maps that bundlers write (ECMA-426).

A map is stored next to its file: `tally.js.map` for `tally.js`. Sources that it marks as library code are omitted.
"""

from __future__ import annotations

import re
from bisect import bisect_right
from collections.abc import Iterator, Mapping
from functools import lru_cache
from posixpath import normpath
from typing import Final, NamedTuple

import msgspec

MAP: Final = ".map"
"""The file name suffix of source maps."""
MAP_BYTES_MAX: Final = 512 * 1024
"""The maximum size of a map. A node parses it synchronously when a program first fails, which blocks other work."""
BUILD: Final = "build"
"""The project directory that contains generated files."""
_DIGITS: Final = {
    ord(digit): value for value, digit in enumerate("ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789+/")
}
_FRAME: Final = re.compile(r"^(?P<function> *at .*?)\(?<input>:(?P<line>\d+):(?P<column>\d+)\)?$")
"""Matches a QuickJS stack frame. QuickJS always names the program `<input>`."""


class SourceLocation(NamedTuple):
    """A location in a source file. Lines and columns are 1-based."""

    source: str
    line: int
    column: int


class _UnknownOption(msgspec.Struct, frozen=True):
    """An option of a TypeScript declaration that the library does not know, and its location."""

    reason: str
    source: str = ""
    line: int = 1


class _Wire(msgspec.Struct, frozen=True, rename="camel"):
    """The members of a source map's JSON that Moot reads.

    unknown_options: an extension of a manifest's map.
    """

    sources: list[str | None]
    mappings: str
    ignore_list: list[int] = []
    unknown_options: list[_UnknownOption] = msgspec.field(default=[], name="x_moot_unknown_options")


class SourceMap:
    """A parsed source map. Source paths are relative to the project directory, which is the parent of `build/`."""

    def __init__(self, data: bytes) -> None:
        """Parse a source map. Raises ValueError or LookupError if it is invalid."""
        wire = msgspec.json.decode(data, type=_Wire)
        self._ignored = frozenset(wire.ignore_list)
        self._sources = [normpath(f"{BUILD}/{source}") for source in wire.sources]
        self._lines = list(_lines(wire.mappings))
        self.unknown_options = [(normpath(f"{BUILD}/{each.source}"), each.line, each.reason) for each in wire.unknown_options]
        """The file, line and description of each option that the TypeScript build did not know."""

    @classmethod
    def beside(cls, path: str, files: Mapping[str, bytes]) -> SourceMap | None:
        """Load the map of a file in a bundle. Returns None if it is missing, invalid or too large."""
        data = files.get(f"{path}{MAP}", b"")
        try:
            return cls(data) if len(data) <= MAP_BYTES_MAX else None
        except (ValueError, LookupError):
            return None

    def locate(self, line: int, column: int = 1) -> SourceLocation | None:
        """Return the original location of a position, or None for generated or library code."""
        marks = self._lines[line - 1] if 0 < line <= len(self._lines) else []
        at = bisect_right(marks, column - 1, key=lambda mark: mark[0]) - 1
        if at < 0 or marks[at][1] in self._ignored or not 0 <= marks[at][1] < len(self._sources):
            return None
        _, source, found, source_column = marks[at]
        return SourceLocation(self._sources[source], found + 1, source_column + 1)

    def translate_trace(self, text: str) -> str:
        """Translate an interpreter stack trace, keeping only the frames in the author's code."""
        return "\n".join(self._trace(text))

    def _trace(self, text: str) -> Iterator[str]:
        for line in text.splitlines():
            frame = _FRAME.match(line)
            if frame is not None:
                location = self.locate(int(frame["line"]), int(frame["column"]))
                if location is not None:
                    yield f"{frame['function']}({location.source}:{location.line}:{location.column})"
            elif not line.lstrip().startswith("at "):
                yield line


def _lines(mappings: str) -> Iterator[list[tuple[int, int, int, int]]]:
    """Decode the delta-encoded mappings of each generated line to 0-based (column, source, source line, source column)."""
    source = line = column = 0
    for text in mappings.split(";"):
        at = 0
        marks = []
        for segment in filter(None, text.split(",")):
            change = _numbers(segment)
            at += change[0]
            if len(change) >= 4:
                source = source + change[1]
                line = line + change[2]
                column = column + change[3]
                marks.append((at, source, line, column))
        yield marks


@lru_cache(4096)  # most segments repeat
def _numbers(segment: str) -> list[int]:
    """Decode a Base64 VLQ segment: five bits per character, least significant first, with the sign in the lowest bit."""
    found = []
    value = 0
    shift = 0
    for character in segment.encode():
        digit = _DIGITS[character]
        value |= (digit & 31) << shift
        shift += 5
        if not digit & 32:
            found.append(-(value >> 1) if value & 1 else value >> 1)
            value = shift = 0
    return found
