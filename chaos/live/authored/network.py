"""A fault-injecting network for a live run: a proxy that listens on the ports that the nodes advertise to each other.

    n1  --->  advertised ports of n2 (this proxy)  --->  ports on which n2 listens

A Raft connection carries frames only from the node that dialled, and starts with that node's name. "n1 > n2" therefore means
all traffic on connections from n1 to n2. Every gossip packet names its sender. A datagram is forwarded from its sender's
advertised port, so that the reply also passes through the proxy.

While a node is down, its advertised ports refuse connections, like those of a dead process.
"""

from __future__ import annotations

import asyncio
import socket
import struct
import time
from collections import defaultdict
from collections.abc import Iterable, Mapping
from contextlib import suppress
from dataclasses import dataclass, field
from functools import partial
from random import Random
from typing import Final

import msgspec

from chaos.live.authored.links import WHOLE, DirectedLink, Link, TrafficShaper
from chaos.live.tasks import end, first_of
from cluster.foundation.config import InitialNode
from cluster.gossip.messages import STREAM_BYTES_MAX
from cluster.ids import NodeId
from cluster.node.transport.peer_wire import HELLO_BYTES_MAX, FrameDecoder, Hello, Introduction, decode_opening
from cluster.tools.local.local_cluster import LocalCluster, LocalNode
from cluster.tools.local.ports import HOST, choose_ports

CHUNK_BYTES: Final = 16 * 1024
CHUNKS_MAX: Final = 256
"""The number of chunks buffered per direction of a connection before backpressure applies."""
LOOK_S: Final = 60.0
"""The longest wait between checks of a cut link. Healing wakes the waiters, but `wait_for` needs a finite timeout."""
CHECKSUM_BYTES: Final = 4
SENDER_FIELD: Final = 4
"""The index of the sender field in a gossip packet; see `cluster.gossip.messages`."""
LENGTH: Final = struct.Struct("<I")
AT_ONCE: Final = struct.pack("ii", 1, 0)
"""The SO_LINGER value that makes closing a socket reset its connection."""


def sender_of(packet: bytes) -> str:
    """Return the sender of a gossip packet. Raises msgspec.DecodeError or IndexError if the packet is malformed."""
    fields = msgspec.msgpack.decode(packet[CHECKSUM_BYTES:], type=list[msgspec.Raw])
    return msgspec.msgpack.decode(fields[SENDER_FIELD], type=str)


async def read_question(reader: asyncio.StreamReader) -> tuple[str, bytes]:
    """Read the first packet of a gossip connection. Returns its sender and the bytes read. Raises EOFError."""
    length = await reader.readexactly(LENGTH.size)
    packet = await reader.readexactly(min(*LENGTH.unpack(length), STREAM_BYTES_MAX))
    return sender_of(packet), length + packet


async def read_opening(reader: asyncio.StreamReader) -> tuple[str, bytes]:
    """Read the first frame of a Raft or introduction connection. Returns its sender and the bytes read. Raises EOFError."""
    decoder, data = FrameDecoder(HELLO_BYTES_MAX), b""
    frames: list[bytes] = []
    while not frames:
        more = await reader.read(CHUNK_BYTES)
        if not more or decoder.failure is not None:
            raise EOFError
        data += more
        frames = decoder.feed(more)
    said = decode_opening(frames[0])
    return (said.node if isinstance(said, Hello | Introduction) else ""), data


@dataclass(slots=True)
class _NodeListeners:
    """The listeners of the fault-injecting proxy on one node's advertised ports.

    `servers` and `datagrams` are unset while the node is down.
    """

    node: LocalNode
    peer_port: int
    gossip_port: int
    servers: list[asyncio.Server] = field(default_factory=list)
    datagrams: asyncio.DatagramTransport | None = None


@dataclass(slots=True)
class _Connection:
    """One TCP connection through the fault-injecting proxy.

    writers: the writers to the endpoints that are connected so far.
    way: the directed network link that the connection belongs to, once its sender is known.
    """

    writers: list[asyncio.StreamWriter]
    way: DirectedLink = ("", "")


class Network:
    """A fault-injecting proxy for all traffic between the nodes of a local cluster.

    Create it before the nodes start, because it changes their configuration. Use it with `async with`.
    """

    def __init__(self, local: LocalCluster, source: Random) -> None:
        self._source = source
        self._links: Mapping[DirectedLink, Link] = {}
        self._paces: defaultdict[DirectedLink, TrafficShaper] = defaultdict(TrafficShaper)
        self._changed = asyncio.Event()
        """Set and replaced whenever the links change."""
        self._connections: dict[asyncio.Task[None], _Connection] = {}
        ports = choose_ports(len(local.nodes), 2, kept=[port for node in local.nodes for port, _ in node.ports])
        self._gates = {
            node.node_id: _NodeListeners(node, peer, gossip) for node, (peer, gossip) in zip(local.nodes, ports, strict=True)
        }
        initial_nodes = tuple(
            InitialNode(NodeId(name), HOST, gate.node.client_port, gate.peer_port, gate.gossip_port)
            for name, gate in self._gates.items()
        )
        for gate in self._gates.values():
            ours = {"advertise_peer_port": gate.peer_port, "advertise_gossip_port": gate.gossip_port}
            local.configure(gate.node, initial_nodes=initial_nodes, **ours)

    async def __aenter__(self) -> Network:
        for name in self._gates:
            await self.open(name)
        return self

    async def __aexit__(self, *error: object) -> None:
        for name in self._gates:
            self.close(name)
        await end(self._connections)

    async def open(self, name: str) -> None:
        """Start listening on a node's advertised ports. Idempotent."""
        gate = self._gates[name]
        if gate.datagrams is None:
            listening = ((gate.peer_port, gate.node.peer_port), (gate.gossip_port, gate.node.gossip_port))
            for advertised_port, port in listening:
                gate.servers.append(await asyncio.start_server(partial(self._accept, gate, port), HOST, advertised_port))
            loop, address = asyncio.get_running_loop(), (HOST, gate.gossip_port)
            gate.datagrams, _ = await loop.create_datagram_endpoint(lambda: _Datagrams(self, name), local_addr=address)

    def close(self, name: str) -> None:
        """Stop listening on a node's advertised ports. Established connections end when the node does."""
        gate = self._gates[name]
        for server in gate.servers:
            server.close()
        gate.servers.clear()
        if gate.datagrams is not None:
            gate.datagrams.close()
            gate.datagrams = None

    def change(self, links: Mapping[DirectedLink, Link]) -> None:
        """Set the condition of the links, which also applies to buffered data. Links that are not listed are healthy."""
        self._links = links
        changed, self._changed = self._changed, asyncio.Event()
        changed.set()

    def reset(self, ways: Iterable[DirectedLink]) -> None:
        """Reset the connections on these links."""
        broken = set(ways)
        for connection in self._connections.values():
            if connection.way in broken:
                for writer in [each for each in connection.writers if not each.is_closing()]:
                    writer.get_extra_info("socket").setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, AT_ONCE)
                    writer.transport.abort()

    async def _pass(self, way: DirectedLink, arrived_s: float, size: int) -> None:
        """Wait until the link may forward bytes that arrived at `arrived_s`."""
        pace = self._paces[way]
        while (wait_s := pace.wait_s(self._links.get(way, WHOLE), arrived_s, time.monotonic())) > 0:
            with suppress(TimeoutError):
                await asyncio.wait_for(self._changed.wait(), min(wait_s, LOOK_S))
        pace.passed(self._links.get(way, WHOLE), size, time.monotonic())

    # -- connections -------------------------------------------------------------------------------------------------

    def _accept(self, gate: _NodeListeners, port: int, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        connection = _Connection([writer])
        task = asyncio.create_task(self._carry(gate, port, reader, connection))
        self._connections[task] = connection
        task.add_done_callback(self._connections.pop)

    async def _carry(self, gate: _NodeListeners, port: int, reader: asyncio.StreamReader, connection: _Connection) -> None:
        """Proxy a connection to a port of the node until either side closes it."""
        is_gossip = port == gate.node.gossip_port
        (writer,) = connection.writers
        try:
            sender, opening = await (read_question(reader) if is_gossip else read_opening(reader))
            there = connection.way = sender, gate.node.node_id
            back = there[::-1] if is_gossip else there
            await self._pass(there, time.monotonic(), len(opening))
            to_reader, to_writer = await asyncio.open_connection(HOST, port)
            connection.writers.append(to_writer)
            to_writer.write(opening)
            cores = [self._core(reader, to_writer, there), self._core(to_reader, writer, back)]
            await first_of(cores)
        except (OSError, EOFError, msgspec.DecodeError):
            pass  # one side has disconnected, or the caller is not a node
        finally:
            for each in connection.writers:
                each.close()

    async def _core(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter, way: DirectedLink) -> None:
        """Forward data until the sender closes its side. The close is subject to the link's faults too."""
        waiting: asyncio.Queue[tuple[float, bytes]] = asyncio.Queue(CHUNKS_MAX)

        async def read() -> None:
            data = b"-"
            while data:
                try:
                    data = await reader.read(CHUNK_BYTES)
                except ConnectionError:
                    data = b""
                await waiting.put((time.monotonic(), data))

        reading = asyncio.create_task(read())
        try:
            while True:
                arrived_s, data = await waiting.get()
                await self._pass(way, arrived_s, len(data))
                if not data or writer.is_closing():
                    return
                writer.write(data)
                await writer.drain()
        finally:
            reading.cancel()

    # -- datagrams ---------------------------------------------------------------------------------------------------

    def take(self, receiver: str, data: bytes) -> None:
        """Handle a datagram that arrived at a node's advertised port."""
        try:
            sender = sender_of(data)
        except (msgspec.DecodeError, IndexError):
            return
        link = self._links.get((sender, receiver), WHOLE)
        if not link.cut and self._source.random() >= link.lost:
            for _ in range(1 + (self._source.random() < link.doubled)):
                asyncio.get_running_loop().call_later(link.delay_s, self._send, sender, receiver, data)

    def _send(self, sender: str, receiver: str, data: bytes) -> None:
        leaves = self._gates[sender].datagrams if sender in self._gates else None
        if leaves is not None:
            leaves.sendto(data, (HOST, self._gates[receiver].node.gossip_port))


class _Datagrams(asyncio.DatagramProtocol):
    """A UDP listener on one node's advertised gossip port, which passes each datagram to the fault-injecting proxy."""

    def __init__(self, network: Network, receiver: str) -> None:
        self._network = network
        self._receiver = receiver

    def datagram_received(self, data: bytes, addr: tuple[str | object, int]) -> None:
        self._network.take(self._receiver, data)
