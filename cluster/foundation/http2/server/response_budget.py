"""A server-wide memory budget, across all protocols, for responses that unauthenticated clients have not read.

A request of a few bytes can produce a response of a megabyte. The size is unknown until the response is ready, so the maximum
is reserved until then. Each connection has its own allowance for one such response, and all connections share a pool for more.

Invariants
- No connection waits for another, so a client that reads gets its responses regardless of how others behave.
- Above `BYTES_MAX`, the connections that have been stalled longest are closed. A connection that keeps reading is never closed.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from functools import partial
from typing import Final

from cluster.foundation.http2.chunked_writes import ChunkedTransport
from cluster.foundation.http2.link import taken_since

READ_BYTES: Final = 1024 * 1024
WRITE_BYTES: Final = 256 * 1024
"""The size reserved for the response to a read, and to a write, until the response is ready."""
OWN_BYTES: Final = READ_BYTES + 64 * 1024
"""The allowance of each connection. The margin keeps small pending responses from blocking a read."""
SHARED_BYTES: Final = 4 * 1024 * 1024
"""A connection may exceed its allowance while the total of all connections is below this."""
BYTES_MAX: Final = 8 * 1024 * 1024
LOOK_S: Final = 1.0
STALLED_LOOKS: Final = 3
CLOSING_LOOKS: Final = 30
"""After STALLED_LOOKS checks without progress, a connection may be aborted. After CLOSING_LOOKS, a closing one always is."""
PROGRESS_BYTES: Final = 4096
"""The minimum that counts as progress. Even a client that keeps its flow-control windows closed reads PING frames."""
HELD: Final = "held_bytes"
"""A key in an ASGI body message: how many bytes the application holds until the client has read this chunk."""


class ResponseBudget:
    """A server's memory budget for responses that unauthenticated clients have not read.

    bytes: the total of all connections' backlogs.
    """

    def __init__(self) -> None:
        self.bytes = 0
        self._backlogs: dict[Backlog, None] = {}
        """The backlogs that are not empty, or have changed since the last check."""
        self._looking = False

    def count(self, backlog: Backlog, more: int) -> None:
        """Add a change in a backlog's size to the total."""
        self.bytes += more
        self._backlogs[backlog] = None
        if not self._looking:
            self._looking = True
            asyncio.get_running_loop().call_later(LOOK_S, self._look_again)

    def _look_again(self) -> None:
        try:
            self.look()
        finally:  # otherwise one error would end the checks for good, because `count` relies on `_looking`
            self._looking = bool(self._backlogs)
            if self._looking:
                asyncio.get_running_loop().call_later(LOOK_S, self._look_again)

    def look(self) -> None:
        """Check all backlogs for progress, and abort stalled connections if necessary. Runs every `LOOK_S`."""
        for backlog in list(self._backlogs):
            backlog.look()
        stalled = [backlog for backlog in self._backlogs if backlog.stalled >= STALLED_LOOKS]
        for backlog in sorted(stalled, key=lambda each: -each.stalled):
            if self.bytes > BYTES_MAX or (backlog.transport.is_ending and backlog.stalled >= CLOSING_LOOKS):
                backlog.transport.abort()
                backlog.close()
        self._backlogs = {backlog: None for backlog in self._backlogs if backlog.bytes}


class Backlog:
    """The accounting of the responses that one unauthenticated client has not read yet.

    The client's connection must write through this object's `transport`, so that its output is counted.

    is_paused: whether the socket is currently not writable.
    bytes: the bytes that are reserved or waiting to be read.
    stalled: the number of consecutive checks in which the client made no progress.
    wakes: the callbacks of the responses that are waiting for memory. They run on every periodic check, because this object is
    not notified when other connections free capacity.
    """

    def __init__(self, untaken: ResponseBudget, transport: asyncio.Transport, *, is_paused: bool = False) -> None:
        self._untaken = untaken
        self._counted: dict[object, int] = {}
        self._expected: dict[object, bool] = {}
        """The responses being computed, and whether each was already pending at the last check."""
        self._taken_bytes = 0
        self._closed = False
        self.bytes = 0
        self.stalled = 0
        self.wakes: set[Callable[[], object]] = set()
        self.transport = ChunkedTransport(transport, partial(self.hold, ChunkedTransport), is_paused=is_paused)

    def has_room(self, size: int) -> bool:
        """Whether the budget allows a response of up to `size` bytes."""
        return not self._closed and (self.bytes + size <= OWN_BYTES or self._untaken.bytes + size <= SHARED_BYTES)

    def expect(self, holder: object, size: int) -> None:
        """Reserve `size` bytes for a response that is being computed. Call `hold` when it is ready."""
        self.hold(holder, size)
        self._expected[holder] = False

    def hold(self, holder: object, size: int) -> None:
        """Set the number of bytes charged to `holder`."""
        self._expected.pop(holder, None)
        more = size - self._counted.pop(holder, 0)
        if self._closed:
            return
        if size:
            self._counted[holder] = size
        if more:
            self.bytes += more
            self._untaken.count(self, more)

    def look(self) -> None:
        """Check the client's progress. A slow response, as during an election, loses its reservation so that others can run."""
        late = [holder for holder, was_seen in self._expected.items() if was_seen]
        for holder in late:
            self.hold(holder, 0)
        self._expected = dict.fromkeys(self._expected, True)
        taken = taken_since(self.transport, 0)[0] or self.transport.passed_bytes  # TCP_INFO shows progress sooner
        if self._counted.keys() <= self._expected.keys() or taken - self._taken_bytes >= PROGRESS_BYTES:
            self._taken_bytes = taken
            self.stalled = 0
        else:
            self.stalled += 1
        for wake in list(self.wakes):
            wake()

    def close(self) -> None:
        """Release everything after the connection has ended."""
        for holder in list(self._counted):
            self.hold(holder, 0)
        self._closed = True
        self.stalled = 0
        self.wakes.clear()
        self.transport.on_connection_lost()
