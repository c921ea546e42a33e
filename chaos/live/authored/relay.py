"""A TCP relay on loopback that gives its connections the delay, bandwidth and faults of a network.

The relay's own kernel acknowledges every packet at once, so the relay enforces TCP's window and handshake itself. It does not
model slow start or congestion control.
"""

from __future__ import annotations

import asyncio
import socket
import struct
import time
from collections import Counter, defaultdict
from collections.abc import Awaitable, Callable, Iterable, Mapping
from contextlib import suppress
from dataclasses import dataclass
from typing import Final, NamedTuple

from chaos.live.authored.links import WHOLE, DirectedLink, Link, TrafficShaper
from chaos.live.tasks import end, first_of, meanwhile
from chaos.plans.topology import Topology
from cluster.tools.local.ports import HOST

WINDOW_BYTES: Final = 4 << 20
"""The most unacknowledged bytes per direction of a connection. It is Linux's default limit for a send buffer."""
TIMER_S: Final = 0.001
"""The shortest wait. uvloop would spin on a shorter one."""
LOOK_S: Final = 60.0
"""The longest wait between checks of a cut link. Healing wakes the waiters, but a timeout must be finite."""
AT_ONCE: Final = struct.pack("ii", 1, 0)
"""The SO_LINGER value that makes closing a socket reset its connection."""


class Route(NamedTuple):
    """The links that a connection uses in its two directions, and the bytes that were read to find that out."""

    there: DirectedLink
    back: DirectedLink
    opening: bytes = b""


FindRoute = Callable[[asyncio.StreamReader, int], Awaitable[Route]]
"""Finds the route of a new connection from its first bytes or its source port. Raises EOFError to reject it."""


@dataclass(slots=True)
class _Connection:
    """One TCP connection through the relay.

    writers: the writers to the endpoints that are connected so far.
    way: the directed network link that the connection belongs to, once its sender is known.
    """

    writers: list[asyncio.StreamWriter]
    way: DirectedLink = ("", "")


class _Window:
    """The send window of one direction of a connection."""

    def __init__(self) -> None:
        self._free_bytes = WINDOW_BYTES
        self._opened = asyncio.Event()

    async def read(self, reader: asyncio.StreamReader, bytes_max: int) -> bytes:
        """Wait for room in the window, and read no more than fits. Returns no bytes once the sender has gone."""
        while not self._free_bytes:
            self._opened.clear()
            await self._opened.wait()
        try:
            data = await reader.read(min(bytes_max, self._free_bytes))
        except ConnectionError:
            return b""
        self._free_bytes -= len(data)
        return data

    def acknowledge(self, size: int) -> None:
        self._free_bytes += size
        self._opened.set()


class Relay:
    """A set of directed links between named hosts, and the connections that use them. Use it with `async with`.

    carried: the number of bytes that each link has delivered.
    """

    def __init__(self, topology: Topology | None = None) -> None:
        self.carried: Counter[DirectedLink] = Counter()
        self._topology = topology
        self._faults: Mapping[DirectedLink, Link] = {}
        self._links: dict[DirectedLink, Link] = {}
        """A cache of `link`."""
        self._paces: defaultdict[DirectedLink, TrafficShaper] = defaultdict(TrafficShaper)
        self._turns: defaultdict[DirectedLink, asyncio.Lock] = defaultdict(asyncio.Lock)
        """Connections take turns on a link, so that a bulk transfer cannot starve the heartbeats beside it."""
        self._changed = asyncio.Event()
        """Set and replaced whenever the links change."""
        self._connections: dict[asyncio.Task[None], _Connection] = {}

    async def __aenter__(self) -> Relay:
        return self

    async def __aexit__(self, *error: object) -> None:
        await end(self._connections)

    def link(self, way: DirectedLink) -> Link:
        """Return the current condition of a link: its faults on top of the topology."""
        if way not in self._links:
            link = self._faults.get(way, WHOLE)
            self._links[way] = link if self._topology is None else link.across(self._topology, way)
        return self._links[way]

    def spread(self, topology: Topology) -> None:
        """Move the hosts into these regions."""
        self._topology = topology
        self.change(self._faults)

    def change(self, faults: Mapping[DirectedLink, Link]) -> None:
        """Set the faults of the links, which also apply to buffered data. Links that are not listed are healthy."""
        self._faults = faults
        self._links.clear()
        self._changed.set()
        self._changed = asyncio.Event()

    def reset(self, ways: Iterable[DirectedLink]) -> bool:
        """Reset the connections on these links. Returns whether there were any."""
        broken = set(ways)
        connections = [each for each in self._connections.values() if each.way in broken]
        writers = [writer for each in connections for writer in each.writers if not writer.is_closing()]
        for writer in writers:
            writer.get_extra_info("socket").setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, AT_ONCE)
            writer.transport.abort()
        return bool(writers)

    async def listen(self, port: int, target_port: int, find_route: FindRoute) -> asyncio.Server:
        """Relay the connections to `port`, or to a free port if it is 0, to `target_port`. The caller closes the server."""

        def accept(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
            connection = _Connection([writer])
            task = asyncio.create_task(self._carry(target_port, find_route, reader, connection))
            self._connections[task] = connection
            task.add_done_callback(self._connections.pop)

        return await asyncio.start_server(accept, HOST, port)

    async def _carry(self, port: int, find_route: FindRoute, reader: asyncio.StreamReader, connection: _Connection) -> None:
        """Relay a connection to a port until either side closes it."""
        (writer,) = connection.writers
        try:
            _, source_port = writer.get_extra_info("peername") or (HOST, 0)  # a connection that was reset has none
            there, back, opening = await find_route(reader, source_port)
            connection.way = there
            for way, size in ((there, 0), (back, 0), (there, len(opening))):  # SYN, SYN-ACK, and the first data
                await self._pass(way, time.monotonic(), size)
            to_reader, to_writer = await asyncio.open_connection(HOST, port)
            connection.writers.append(to_writer)
            to_writer.write(opening)
            await first_of([self._forward(reader, to_writer, there), self._forward(to_reader, writer, back)])
        except (OSError, EOFError):
            pass  # one side has disconnected, or the caller is unknown
        finally:
            for each in connection.writers:
                each.close()

    async def _forward(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter, way: DirectedLink) -> None:
        """Forward data until the sender closes its side. The close is subject to the link's condition too."""
        waiting: asyncio.Queue[tuple[float, bytes]] = asyncio.Queue()
        window = _Window()

        async def read() -> None:
            data = b"-"
            while data:
                data = await window.read(reader, self.link(way).chunk_bytes)
                waiting.put_nowait((time.monotonic(), data))

        async with meanwhile(read()):
            while True:
                arrived_s, data = await waiting.get()
                await self._pass(way, arrived_s, len(data))
                if not data or writer.is_closing():
                    return
                writer.write(data)
                await writer.drain()
                asyncio.get_running_loop().call_later(self.link(way[::-1]).delay_s, window.acknowledge, len(data))

    async def _pass(self, way: DirectedLink, arrived_s: float, size: int) -> None:
        """Wait until the link may forward bytes that arrived at `arrived_s`."""
        pace = self._paces[way]
        await self._wait(lambda now_s: self.link(way).wait_s(arrived_s, now_s))
        async with self._turns[way]:
            await self._wait(lambda now_s: pace.wait_s(self.link(way), arrived_s, now_s))
            pace.passed(self.link(way), size, time.monotonic())
        self.carried[way] += size

    async def _wait(self, remaining_s: Callable[[float], float]) -> None:
        """Wait until no time remains. The remaining time is calculated again whenever the links change."""
        while (wait_s := remaining_s(time.monotonic())) > 0:
            with suppress(TimeoutError):
                async with asyncio.timeout(min(max(wait_s, TIMER_S), LOOK_S)):
                    await self._changed.wait()
