"""Finds reads that end their process, so that a viewer who reconnects does not end it again.

The guard cannot interrupt a single call into C, so the kernel ends the process (`cluster.node.guard`). The running read is
named in a memory-mapped page, which survives that. The next start puts it into quarantine (`cluster.documents.quarantine`). If
the same function was stuck in two documents, it is refused in all documents of that code.

A read is blamed only if the process was stuck. A process that is killed from outside is often within an innocent read.
"""

from __future__ import annotations

import asyncio
import logging
import mmap
import os
import time
from collections.abc import Callable
from pathlib import Path
from typing import Final

import msgspec

from cluster.documents.quarantine import ALL_DOCUMENTS, QUARANTINE, Read, ReadAborted
from cluster.documents.runaways import Runaway
from cluster.durable_files import replace_file
from cluster.logs import log_event
from cluster.node.guard import Guard

PAUSE_S: Final = 3600.0
"""The quarantine after the first end of the process. It doubles with each further one."""
RECORDS_MAX: Final = 256
_HEADER_BYTES: Final = 3
"""Whether a read runs, and the length of its name."""
_REFUSED: Final = "%(what)s of %(document)s is refused for %(pause_s)d s, or until new code is deployed: %(why)s"
_encode = msgspec.msgpack.Encoder().encode
_log = logging.getLogger(__name__)


class StuckRead(msgspec.Struct, frozen=True):
    """A read that ended the process `count` times. until_s: the end of its quarantine, in Unix seconds."""

    read: Read
    count: int
    until_s: float


class StuckReads:
    """The host of the quarantine in one data directory. was_stuck: whether the last process was ended because it was stuck."""

    def __init__(self, directory: Path, guard: Guard, *, was_stuck: bool, wall_s: Callable[[], float] = time.time) -> None:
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
        """Become the host of this process's quarantine, and refuse the reads that ended earlier processes."""
        QUARANTINE.attach(self)
        aborted = ReadAborted("crash", Runaway("crash").told)
        for record in self._records.values():
            left_s = record.until_s - self._wall_s()
            if left_s > 0:
                QUARANTINE.add(record.read, aborted, left_s * 1000)
                _log.error(_REFUSED, log_event("read_was_stuck", **_about(record.read, "it ended the process", left_s)))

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
        if self._guard.is_between_steps:  # credit for a watch, or an operator's call
            self._guard.begin_step()
            asyncio.get_running_loop().call_soon(self._guard.end_step)

    def end(self) -> None:
        """See quarantine.Host."""
        self._page[0] = 0

    def report(self, read: Read, runaway: Runaway, pause_ms: float) -> None:
        """See quarantine.Host."""
        _log.error(_REFUSED, log_event("read_interrupted", **_about(read, runaway.message, pause_ms / 1000)))

    def _running(self) -> Read | None:
        """The read that the page names as running."""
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
        """A damaged file counts as empty: the next end of the process finds the read again."""
        try:
            return {each.read: each for each in msgspec.json.decode(self._path.read_bytes(), type=list[StuckRead])}
        except (OSError, ValueError):
            return {}


def _about(read: Read, why: str, pause_s: float) -> dict[str, object]:
    code, document, what = read
    return {"what": what, "document": document or f"the code {code}", "pause_s": round(pause_s), "why": why}
