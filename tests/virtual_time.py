"""Virtual time for a whole process, so that a real node does the same work however slow or busy the machine is.

Importing this module replaces the clocks of `time`. Import it before Moot, which binds some of them as default arguments, and
only in a process of its own.
"""

from __future__ import annotations

import asyncio
import selectors
import socket
import threading
import time
from typing import Final

ITERATION_NS: Final = 10_000
"""What an iteration counts for, so that timers fire even in a loop that is never idle."""

_now_ns = 1_800_000_000 * 10**9
_reading_ns = 0
_MAIN_THREAD: Final = threading.get_ident()


def _read_ns(*_):
    global _now_ns
    if threading.get_ident() == _MAIN_THREAD:  # other threads run in real time
        _now_ns += _reading_ns
    return _now_ns


for _name in ("time", "monotonic", "perf_counter", "process_time", "thread_time", "clock_gettime"):
    setattr(time, _name, lambda *_: _read_ns() / 1e9)
    setattr(time, f"{_name}_ns", _read_ns)


def let_readings_take_time():
    """Advance the clocks by a microsecond with each reading, because a node does not account for work that takes no time."""
    global _reading_ns
    _reading_ns = 1_000


class _SkippingSelector(selectors.DefaultSelector):
    """A selector that advances the clocks instead of waiting."""

    def __init__(self):
        super().__init__()
        self._barrier = socket.socket(type=socket.SOCK_DGRAM)
        self._barrier.bind(("127.0.0.1", 0))
        self._barrier.connect(self._barrier.getsockname())

    def select(self, timeout=None):
        global _now_ns
        # A busy kernel may deliver loopback packets late, but it keeps their order.
        self._barrier.send(b".")
        self._barrier.recv(1)
        ready = super().select(0)
        _now_ns += ITERATION_NS + (0 if ready else int((timeout or 0) * 1e9))
        return ready

    def close(self):
        self._barrier.close()
        super().close()


class VirtualTimeLoop(asyncio.SelectorEventLoop):
    """An event loop that skips to its next timer when idle. It runs the work of executors inline, so that takes no time."""

    def __init__(self):
        super().__init__(_SkippingSelector())

    def run_in_executor(self, executor, func, *args):
        async def run():
            return func(*args)

        return self.create_task(run())
