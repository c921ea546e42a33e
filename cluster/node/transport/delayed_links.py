"""Fault injection for chaos tests on a staging cluster: temporarily delays what this node sends to its peers.

The effect resembles packet loss under TCP: all data arrives late, but in order. Connections support this only if the node's
`chaos` setting allows it. Every fault has an end time, so it heals even if the process that injected it has died.
"""

from __future__ import annotations

import asyncio
import math
from collections import deque
from collections.abc import Iterable
from typing import Any

NOTHING_PASSES = math.inf


class DelayedLinks:
    """The delays currently injected on the links from this node to its peers. All times are on the event loop's clock."""

    def __init__(self) -> None:
        self._held: dict[str, tuple[float, float]] = {}
        """For each peer, the delay and the time at which the fault ends."""

    def hold(self, peers: Iterable[str], delay_s: float, for_s: float) -> None:
        """Delay all data to these peers by `delay_s` for the next `for_s` seconds, replacing any earlier fault.

        A delay of NOTHING_PASSES holds all data until the fault ends.
        """
        ends_s = asyncio.get_running_loop().time() + for_s
        self._held |= dict.fromkeys(peers, (delay_s, ends_s))

    def leaves_s(self, peer: str, now_s: float) -> float:
        """Return when data that is written to a peer now will be released."""
        delay_s, ends_s = self._held.get(peer, (0.0, 0.0))
        return max(now_s, min(now_s + delay_s, ends_s))


class DelayedTransport(asyncio.Transport):
    """A wrapper around a peer connection that delays writes while a fault is injected on its link."""

    def __init__(self, links: DelayedLinks, peer: str, transport: asyncio.Transport) -> None:
        super().__init__()
        self._links = links
        self._peer = peer
        self._transport = transport
        self._loop = asyncio.get_running_loop()
        self._waiting: deque[tuple[float, bytes]] = deque()
        """The (release time, data) of each delayed write, in order."""
        self._waiting_bytes = 0

    def write(self, data: bytes | bytearray | memoryview) -> None:
        """Write the data, or queue it if the link is delayed."""
        now_s = self._loop.time()
        leaves_s = self._links.leaves_s(self._peer, now_s)
        if leaves_s == now_s and not self._waiting:
            self._transport.write(data)
            return
        if not self._waiting:
            self._loop.call_at(leaves_s, self._let_go)
        self._waiting.append((leaves_s, bytes(data)))
        self._waiting_bytes += len(data)

    def writelines(self, list_of_data: Iterable[bytes | bytearray | memoryview]) -> None:
        """Write the buffers as one block."""
        self.write(b"".join(list_of_data))

    def _let_go(self) -> None:
        """Write the queued data whose release time has passed."""
        if self._transport.is_closing():
            self._waiting.clear()
        while self._waiting and self._waiting[0][0] <= self._loop.time():
            _, data = self._waiting.popleft()
            self._waiting_bytes -= len(data)
            self._transport.write(data)
        if self._waiting:
            self._loop.call_at(self._waiting[0][0], self._let_go)

    def get_write_buffer_size(self) -> int:
        """Return the buffered bytes.

        This is never 0 on a delayed link, because another thread may write to an idle connection.
        """
        now_s = self._loop.time()
        fails = self._links.leaves_s(self._peer, now_s) > now_s
        return self._transport.get_write_buffer_size() + self._waiting_bytes + fails

    def get_extra_info(self, name: str, default: Any = None) -> Any:
        """Delegate to the underlying transport."""
        return self._transport.get_extra_info(name, default)

    def is_closing(self) -> bool:
        """Delegate to the underlying transport."""
        return self._transport.is_closing()

    def close(self) -> None:
        """Close the connection. Delayed data is lost, as in a network partition."""
        self._transport.close()

    def abort(self) -> None:
        """Abort the connection, dropping all buffered data."""
        self._transport.abort()
