"""Answers that callers without an account have asked for and not taken: one budget of a server, over all protocols.

A request of some bytes can have an answer of a megabyte. How large it is shows only when it is made, so until then it counts as
much as it may have. Each connection has room for one such answer, and all share the room for some more.

Invariants
- No connection waits for another one, so whoever reads gets answers whatever others leave.
- Beyond `BYTES_MAX` the connections end that have taken nothing for longest. One that takes what it is sent never does.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from functools import partial
from typing import Final

from cluster.http2.link import taken_since
from cluster.http2.paced import PacedTransport

READ_BYTES: Final = 1024 * 1024
WRITE_BYTES: Final = 256 * 1024
"""What the answer to a read counts until it is made, and that to a write."""
OWN_BYTES: Final = READ_BYTES + 64 * 1024
"""The room of each connection. Small things that wait there hold up no read."""
SHARED_BYTES: Final = 4 * 1024 * 1024
"""A connection may have more while all together have less than this."""
BYTES_MAX: Final = 8 * 1024 * 1024
LOOK_S: Final = 1.0
STALLED_LOOKS: Final = 3
CLOSING_LOOKS: Final = 30
"""After so many looks without progress a connection may be ended; one that only waits to close is in any case."""
PROGRESS_BYTES: Final = 4096
"""Less is no progress: pings and their answers are taken also by those who keep their windows shut."""
HELD: Final = "held_bytes"
"""In a part of a body that an ASGI application sends: how much it holds until that part was taken."""


class Untaken:
    """Of one server. bytes: what all backlogs count."""

    def __init__(self) -> None:
        self.bytes = 0
        self._backlogs: dict[Backlog, None] = {}
        """Those that have counted something since the last look."""
        self._looking = False

    def count(self, backlog: Backlog, more: int) -> None:
        """A backlog has grown, or shrunk."""
        self.bytes += more
        self._backlogs[backlog] = None
        if not self._looking:
            self._looking = True
            asyncio.get_running_loop().call_later(LOOK_S, self._look_again)

    def _look_again(self) -> None:
        self.look()
        self._looking = bool(self._backlogs)
        if self._looking:
            asyncio.get_running_loop().call_later(LOOK_S, self._look_again)

    def look(self) -> None:
        """`LOOK_S` has passed."""
        for backlog in list(self._backlogs):
            backlog.look()
        stalled = [backlog for backlog in self._backlogs if backlog.stalled >= STALLED_LOOKS]
        for backlog in sorted(stalled, key=lambda each: -each.stalled):
            if self.bytes > BYTES_MAX or (backlog.transport.is_ending and backlog.stalled >= CLOSING_LOOKS):
                backlog.transport.abort()
                backlog.close()
        self._backlogs = {backlog: None for backlog in self._backlogs if backlog.bytes}


class Backlog:
    """Of one connection, which writes to `transport` from now on. is_paused: whether its socket takes nothing at the moment.

    bytes: what it counts. stalled: for how many looks nothing was taken of what waits. wakes: are called when there may be
    room that nobody has told of.
    """

    def __init__(self, untaken: Untaken, transport: asyncio.Transport, *, is_paused: bool = False) -> None:
        self._untaken = untaken
        self._counted: dict[object, int] = {}
        self._expected: dict[object, bool] = {}
        """Answers that are being made, and whether they were at the last look."""
        self._taken_bytes = 0
        self._closed = False
        self.bytes = 0
        self.stalled = 0
        self.wakes: set[Callable[[], object]] = set()
        self.transport = PacedTransport(transport, partial(self.hold, PacedTransport), is_paused=is_paused)

    def has_room(self, size: int) -> bool:
        """Whether an answer may be made that can be so large."""
        return not self._closed and (self.bytes + size <= OWN_BYTES or self._untaken.bytes + size <= SHARED_BYTES)

    def expect(self, holder: object, size: int) -> None:
        """An answer is being made. `hold` follows when it is."""
        self.hold(holder, size)
        self._expected[holder] = False

    def hold(self, holder: object, size: int) -> None:
        """So many bytes wait at this holder now."""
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
        """See whether the client takes what waits. An answer that takes long, as without a leader, holds up no others."""
        late = [holder for holder, was_seen in self._expected.items() if was_seen]
        for holder in late:
            self.hold(holder, 0)
        self._expected = dict.fromkeys(self._expected, True)
        taken = taken_since(self.transport, 0)[0] or self.transport.passed_bytes  # the kernel knows sooner, if it tells
        if self._counted.keys() <= self._expected.keys() or taken - self._taken_bytes >= PROGRESS_BYTES:
            self._taken_bytes, self.stalled = taken, 0
        else:
            self.stalled += 1
        for wake in list(self.wakes):
            wake()

    def close(self) -> None:
        """The connection has ended."""
        for holder in list(self._counted):
            self.hold(holder, 0)
        self._closed = True
        self.stalled = 0
        self.wakes.clear()
        self.transport.lost()
