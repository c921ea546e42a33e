"""Standard output and standard error for services: a write never blocks or fails, even if nobody reads the stream.

Each destination has a bounded queue and a thread that writes it out, so lines keep their order if both streams go to one
terminal, pipe or file. Lines that do not fit or cannot be written are dropped, and their number is logged once the stream works
again. Output that bypasses `sys.stdout` and `sys.stderr` is not queued.
"""

from __future__ import annotations

import atexit
import contextlib
import io
import logging
import os
import select
import stat
import sys
import threading
from collections import deque
from typing import Any, Final

from cluster.foundation.logs import log_event

QUEUED_BYTES_MAX: Final = 1 << 20
FLUSH_S: Final = 2.0
"""How long an exiting process waits for the reader of each destination."""
_log = logging.getLogger(__name__)
_queues: dict[tuple[int, int], OutputQueue] = {}
"""The queue of each destination, by its device and inode."""


class OutputQueue:
    """A bounded queue of writes, which a background thread performs in order."""

    def __init__(self, name: str, bytes_max: int = QUEUED_BYTES_MAX) -> None:
        self._name = name
        self._bytes_max = bytes_max
        self._pid = os.getpid()
        self._changed = threading.Condition()
        self._queue: deque[tuple[int, bytes]] = deque()
        self._queued_bytes = 0
        self._dropped_lines = 0
        threading.Thread(target=self._run, name=f"write {name}", daemon=True).start()

    def put(self, descriptor: int, data: bytes) -> None:
        """Queue the data, or drop it if the queue is full. The last write that is queued may exceed the bound."""
        if os.getpid() != self._pid:  # a forked child does not inherit the thread
            self._write_out(descriptor, data)
            return
        with self._changed:
            if self._queued_bytes >= self._bytes_max:
                self._dropped_lines += data.count(b"\n")
            else:
                self._queue.append((descriptor, data))
                self._queued_bytes += len(data)
                self._changed.notify_all()

    def wait(self, timeout_s: float) -> bool:
        """Wait until the queue is empty. Returns False on a timeout."""
        if os.getpid() != self._pid:
            return True
        with self._changed:
            return self._changed.wait_for(lambda: not self._queue, timeout_s)

    def _run(self) -> None:
        while True:
            with self._changed:
                self._changed.wait_for(lambda: self._queue)
                descriptor, data = self._queue[0]
            unwritten = self._write_out(descriptor, data)
            with self._changed:
                self._dropped_lines += unwritten.count(b"\n")
                lines = self._dropped_lines if len(self._queue) == 1 and not unwritten else 0
                self._dropped_lines -= lines
                self._queued_bytes -= len(data)
            if lines:  # before the queue is empty, so that `wait` covers this line too
                _log.error(
                    "dropped %(lines)d lines because %(stream)s was blocked or could not be written",
                    log_event("output_dropped", lines=lines, stream=self._name),
                )
            with self._changed:
                self._queue.popleft()
                self._changed.notify_all()

    def _write_out(self, descriptor: int, data: bytes) -> bytes:
        """Write data, however long that takes. Returns the part that an error prevented from being written."""
        while data:
            try:
                data = data[os.write(descriptor, data) :]
            except BlockingIOError:  # the parent process made the descriptor non-blocking
                select.select([], [descriptor], [])
            except OSError:
                break
        return data


class QueuedWriter(io.RawIOBase):
    """A binary stream that writes to a file descriptor through a queue. It does not own the descriptor."""

    def __init__(self, descriptor: int, name: str, queue: OutputQueue) -> None:
        self.name = name
        self._descriptor = descriptor
        self._queue = queue

    def writable(self) -> bool:
        return True

    def fileno(self) -> int:
        return self._descriptor

    def isatty(self) -> bool:
        return os.isatty(self._descriptor)

    def write(self, buffer: Any) -> int:
        data = bytes(buffer)
        self._queue.put(self._descriptor, data)
        return len(data)


def install() -> None:
    """Replace `sys.stdout` and `sys.stderr` with queued streams, unless they have been replaced already."""
    for name in ("stdout", "stderr"):
        stream = getattr(sys, name)
        if stream is getattr(sys, f"__{name}__"):
            file = os.fstat(stream.fileno())
            if (destination := (file.st_dev, file.st_ino)) not in _queues:
                _queues[destination] = OutputQueue(name)
            writer: Any = QueuedWriter(stream.fileno(), name, _queues[destination])
            setattr(sys, name, io.TextIOWrapper(writer, stream.encoding, stream.errors, line_buffering=True))


def for_crashes(descriptor: int) -> int:
    """Return a descriptor on which a signal handler can write to the same stream. If that is a pipe, writes do not block."""
    if stat.S_ISFIFO(os.fstat(descriptor).st_mode):
        with contextlib.suppress(OSError):  # a duplicate would share the flag with every other writer
            return os.open(f"/proc/self/fd/{descriptor}", os.O_WRONLY | os.O_NONBLOCK)
    return descriptor


@atexit.register
def flush() -> None:
    """Wait a limited time for the queued lines to be written. Call this before `os._exit` or `os.execv`."""
    for queue in _queues.values():
        queue.wait(FLUSH_S)
