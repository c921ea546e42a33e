"""Detects reads that hang the process, so that a reconnecting viewer cannot cause a crash loop.

The guard cannot interrupt a single call into C, so the kernel kills the process (`cluster.node.watchdogs.runaway_guard`). The
running read is recorded in a memory-mapped page that survives the crash, and the next start quarantines it
(`cluster.documents.quarantine`). If the same function hangs in two documents, it is quarantined in all documents with that
code.

A read is blamed only if the process was stuck, because an external kill often happens during a harmless read.
"""

from __future__ import annotations

import asyncio
import logging
import mmap
import os
import time
from collections.abc import Callable
from functools import partial
from pathlib import Path
from typing import Final

import msgspec

from cluster.documents.quarantine import ALL_DOCUMENTS, QUARANTINE, Read, ReadAborted
from cluster.documents.runaways import Runaway
from cluster.foundation.durable_files import replace_file
from cluster.foundation.logs import log_event
from cluster.node.watchdogs.runaway_guard import RunawayGuard

PAUSE_S: Final = 3600.0
"""The length of the quarantine after the first crash. It doubles with each further crash."""
RECORDS_MAX: Final = 256
_HEADER_BYTES: Final = 3
"""One byte for whether a read is running, and two for the length of its name."""
_REFUSED: Final = "%(what)s of %(document)s is quarantined for %(pause_s)d s, or until new code is deployed: %(why)s"
_encode = msgspec.msgpack.Encoder().encode
_log = logging.getLogger(__name__)


class StuckRead(msgspec.Struct, frozen=True):
    """A record of a read that has crashed the process `count` times.

    until_s: the time until which the read is quarantined, in Unix seconds.
    """

    read: Read
    count: int
    until_s: float


class StuckReads:
    """A persistent record of the reads that hung this node's process. Implements `quarantine.Host`.

    was_stuck: whether the previous process was killed because it was stuck.
    """

    def __init__(
        self, directory: Path, guard: RunawayGuard, *, was_stuck: bool, wall_s: Callable[[], float] = time.time
    ) -> None:
        self._path = directory / "stuck_reads.json"
        self._guard = guard
        self._wall_s = wall_s
        self._named: Read | None = None
        descriptor = os.open(directory / "reading.page", os.O_RDWR | os.O_CREAT, 0o600)
        try:
            os.ftruncate(descriptor, mmap.PAGESIZE)
            self._page = mmap.mmap(descriptor, mmap.PAGESIZE)
        finally:
            os.close(descriptor)
        self._records = self._load()
        if was_stuck and (read := self._running()) is not None:
            self._blame(read)
        self.end()

    def attach(self) -> None:
        """Register as the host of this process's quarantine, and add the reads that crashed earlier processes."""
        QUARANTINE.attach(self)
        aborted = ReadAborted("crash", Runaway("crash").diagnostic)
        for record in self._records.values():
            left_s = record.until_s - self._wall_s()
            if left_s > 0:
                QUARANTINE.add(record.read, aborted, left_s * 1000)
                _log.error(_REFUSED, log_event("read_was_stuck", **_about(record.read, "it crashed the process", left_s)))

    def close(self) -> None:
        QUARANTINE.detach(self)
        self._page.close()

    def now_ms(self) -> float:
        """See quarantine.Host."""
        return time.monotonic() * 1000

    def begin(self, read: Read) -> None:
        """See quarantine.Host."""
        if read != self._named:
            name = _encode(read)[: mmap.PAGESIZE - _HEADER_BYTES]
            self._page[1 : _HEADER_BYTES + len(name)] = len(name).to_bytes(2) + name
            self._named = read
        self._page[0] = 1
        if self._guard.is_between_steps:  # a read outside a turn, caused by watch credit or an admin call
            self._guard.begin_step()
            asyncio.get_running_loop().call_soon(self._guard.end_step)

    def end(self) -> None:
        """See quarantine.Host."""
        self._page[0] = 0

    def set_aside(self) -> Callable[[], None]:
        """Clear the mark of a read that pauses, and return the function that restores it."""
        read = self._named if self._page[0] else None
        self.end()
        if read is None:
            return self.end
        return partial(self.begin, read)

    def wipe_page(self) -> None:
        """Remove the keys that earlier reads have left in the page. Call it between reads."""
        self._page[:] = bytes(mmap.PAGESIZE)
        self._named = None

    def report(self, read: Read, runaway: Runaway, pause_ms: float) -> None:
        """See quarantine.Host."""
        log_interrupted(read, runaway, pause_ms)

    def _running(self) -> Read | None:
        """Return the read that the page marks as running, if any."""
        if not self._page[0]:
            return None
        name = self._page[_HEADER_BYTES : _HEADER_BYTES + int.from_bytes(self._page[1:_HEADER_BYTES])]
        try:
            return msgspec.msgpack.decode(name, type=tuple[str, str, str])
        except (msgspec.DecodeError, UnicodeDecodeError):
            return None

    def _blame(self, read: Read) -> None:
        code, _, what = read
        if any(other != read and (other[0], other[2]) == (code, what) for other in self._records):
            read = (code, ALL_DOCUMENTS, what)
        last = self._records.pop(read, None)
        count = 1 if last is None else last.count + 1
        self._records[read] = StuckRead(read, count, self._wall_s() + PAUSE_S * 2 ** (count - 1))
        replace_file(self._path, msgspec.json.encode(list(self._records.values())[-RECORDS_MAX:]))

    def _load(self) -> dict[Read, StuckRead]:
        """Load the records. A corrupt file counts as empty, because the next crash identifies the read again."""
        try:
            return {each.read: each for each in msgspec.json.decode(self._path.read_bytes(), type=list[StuckRead])}
        except (OSError, ValueError):
            return {}


def log_interrupted(read: Read, runaway: Runaway, pause_ms: float) -> None:
    """Log that a read was interrupted and is quarantined."""
    _log.error(_REFUSED, log_event("read_interrupted", **_about(read, runaway.message, pause_ms / 1000)))


def _about(read: Read, why: str, pause_s: float) -> dict[str, object]:
    code, document, what = read
    return {"what": what, "document": document or f"the code {code}", "pause_s": round(pause_s), "why": why}
