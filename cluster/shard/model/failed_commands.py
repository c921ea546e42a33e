"""A document's record of the failed commands that nobody retries. An operator repeats or dismisses them.

The record is part of the checkpoint, but not of the state or the hash chain. It therefore works for code of every format, and
replay does not depend on it. A failure whose call cannot be kept is still counted, until an operator dismisses the count.

Invariant: an entry is identified by the position at which it last failed, and no two entries share a position.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Final

import msgspec
from msgspec import Struct
from msgspec.structs import replace

from cluster.documents.runtime import Call
from cluster.errors import InvalidRequest
from cluster.shard.model.decoders import of_json

KEPT_BYTES_MAX: Final = 1024 * 1024
"""The limit for one document. Every checkpoint includes the record, and a thaw must carry that checkpoint through the log."""
KEPT_MAX_BEFORE_9: Final = 100
KEPT_BYTES_MAX_BEFORE_9: Final = 256 * 1024
"""The limits under log version 8."""


class FailedCommand(Struct, frozen=True):
    """A command that failed at a position of its document. As JSON, it is the payload of the command that repeats it.

    series: see `Outcome`.
    """

    position: tuple[int, int]
    time_ms: int
    error_id: str
    call: Call
    series: str = ""


class Dropped(Struct, frozen=True):
    """The number of failed commands whose calls were not kept, with the position and time of the latest."""

    position: tuple[int, int]
    time_ms: int
    count: int


class FailedCommands(Struct, array_like=True, frozen=True):
    """The failed commands of one document, oldest first. It is false if there are none."""

    kept: tuple[FailedCommand, ...] = ()
    dropped: Dropped | None = None

    def __bool__(self) -> bool:
        return bool(self.kept) or self.dropped is not None

    @property
    def count(self) -> int:
        """The number of failures, including those that are only counted."""
        return len(self.kept) + self._dropped_count

    @property
    def size_bytes(self) -> int:
        """The approximate size in a checkpoint."""
        return sum(each.call.size_bytes for each in self.kept)

    def find(self, position: tuple[int, int]) -> FailedCommand | Dropped | None:
        """Return the entry at a position, or None if there is none."""
        return next((each for each in (*self.kept, self.dropped) if each is not None and each.position == position), None)

    def add(self, failed: FailedCommand, *, before_9: bool = False) -> FailedCommands:
        """Return the record with a new failure, which is only counted if it does not fit. The first failures explain most."""
        size = self.size_bytes + failed.call.size_bytes
        fits = size <= KEPT_BYTES_MAX
        if before_9:
            fits = len(self.kept) < KEPT_MAX_BEFORE_9 and size <= KEPT_BYTES_MAX_BEFORE_9
        if fits:
            return replace(self, kept=(*self.kept, failed))
        return self.add_dropped(failed.position, failed.time_ms)

    def add_dropped(self, position: tuple[int, int], time_ms: int, count: int = 1) -> FailedCommands:
        """Return the record with new failures that are only counted."""
        return replace(self, dropped=Dropped(position, time_ms, self._dropped_count + count))

    def without(self, position: tuple[int, int]) -> FailedCommands:
        """Return the record without the entry at a position."""
        dropped = self.dropped
        if dropped is not None and dropped.position == position:
            dropped = None
        return FailedCommands(tuple(each for each in self.kept if each.position != position), dropped)

    def without_those(self, matches: Callable[[FailedCommand], bool]) -> FailedCommands:
        """Return the record without the kept failures that match."""
        return replace(self, kept=tuple(each for each in self.kept if not matches(each)))

    def without_calls(self) -> FailedCommands:
        """Return a record that only counts the failures, and so holds none of the document's data."""
        if not self.kept:
            return self
        latest: FailedCommand | Dropped = self.kept[-1]
        if self.dropped is not None and self.dropped.position > latest.position:
            latest = self.dropped
        return FailedCommands((), Dropped(latest.position, latest.time_ms, self.count))

    @property
    def _dropped_count(self) -> int:
        return 0 if self.dropped is None else self.dropped.count


NO_FAILURES: Final = FailedCommands()
_decode: Final = of_json(FailedCommands, InvalidRequest, "invalid failed commands")


def encode_failures(failed: FailedCommands) -> bytes:
    """Return a record as an export has it: JSON, or nothing if it is empty."""
    return msgspec.json.encode(failed) if failed else b""


def decode_failures(exported: bytes) -> FailedCommands:
    """The inverse of `encode_failures`. Raises InvalidRequest."""
    return (exported and _decode(exported)) or NO_FAILURES
