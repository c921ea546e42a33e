"""The network between the nodes of a live run: a proxy before the ports that they tell each other.

    n1  --->  told ports of n2 (here)  --->  ports on which n2 listens

Connections for Raft carry frames in one direction only, from the node that dialled, and begin with its name. So "n1 > n2" is
everything on connections that n1 dialled. Each packet of gossip names its sender. A datagram leaves from the told port of its
sender, so that the answer comes back through here.

While a node is down its told ports refuse connections, as those of a dead process do.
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

from chaos.authored.live.links import WHOLE, Link, Pace, Way
from chaos.live.tasks import end, first_of
from cluster.config import InitialNode
from cluster.gossip.messages import STREAM_BYTES_MAX
from cluster.ids import NodeId
from cluster.local.local_cluster import LocalCluster, LocalNode
from cluster.local.ports import HOST, choose_ports
from cluster.transport.peer_wire import HELLO_BYTES_MAX, FrameDecoder, Hello, Introduction, decode_opening

CHUNK_BYTES: Final = 16 * 1024
CHUNKS_MAX: Final = 256
"""So many wait in one direction of a connection. Then its sender waits, too."""
LOOK_S: Final = 60.0
"""What waits at a cut link looks so often whether it has healed, although it is told: timers need an end."""
CHECKSUM_BYTES: Final = 4
SENDER_FIELD: Final = 4
"""Of a packet of gossip: see `cluster.gossip.messages`."""
LENGTH: Final = struct.Struct("<I")
AT_ONCE: Final = struct.pack("ii", 1, 0)
"""Makes a socket that closes reset its connection."""


def sender_of(packet: bytes) -> str:
    """Who sent a packet of gossip. Raises msgspec.DecodeError or IndexError for what is none."""
    fields = msgspec.msgpack.decode(packet[CHECKSUM_BYTES:], type=list[msgspec.Raw])
    return msgspec.msgpack.decode(fields[SENDER_FIELD], type=str)


async def read_question(reader: asyncio.StreamReader) -> tuple[str, bytes]:
    """The first packet on a connection for gossip: its sender, and its bytes. Raises EOFError."""
    length = await reader.readexactly(LENGTH.size)
    packet = await reader.readexactly(min(*LENGTH.unpack(length), STREAM_BYTES_MAX))
    return sender_of(packet), length + packet


async def read_opening(reader: asyncio.StreamReader) -> tuple[str, bytes]:
    """The same for a connection of Raft, or of a node that introduces itself."""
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
class _Gate:
    """The told ports of one node. servers, datagrams: empty while the node is down."""

    node: LocalNode
    peer_port: int
    gossip_port: int
    servers: list[asyncio.Server] = field(default_factory=list)
    datagrams: asyncio.DatagramTransport | None = None


@dataclass(slots=True)
class _Connection:
    """writers: to both ends, as far as they are reached. way: whose connection it is, once that is known."""

    writers: list[asyncio.StreamWriter]
    way: Way = ("", "")


class Network:
    """Make it before the nodes start, because it configures them, and use it with `async with`."""

    def __init__(self, local: LocalCluster, source: Random) -> None:
        self._source = source
        self._links: Mapping[Way, Link] = {}
        self._paces: defaultdict[Way, Pace] = defaultdict(Pace)
        self._changed = asyncio.Event()
        """Set, and replaced, when links change."""
        self._connections: dict[asyncio.Task[None], _Connection] = {}
        ports = choose_ports(len(local.nodes), 2, kept=[port for node in local.nodes for port, _ in node.ports])
        self._gates = {node.node_id: _Gate(node, peer, gossip) for node, (peer, gossip) in zip(local.nodes, ports, strict=True)}
        told = tuple(
            InitialNode(NodeId(name), HOST, gate.node.client_port, gate.peer_port, gate.gossip_port)
            for name, gate in self._gates.items()
        )
        for gate in self._gates.values():
            ours = {"advertise_peer_port": gate.peer_port, "advertise_gossip_port": gate.gossip_port}
            local.configure(gate.node, initial_nodes=told, **ours)

    async def __aenter__(self) -> Network:
        for name in self._gates:
            await self.open(name)
        return self

    async def __aexit__(self, *error: object) -> None:
        for name in self._gates:
            self.close(name)
        await end(self._connections)

    async def open(self, name: str) -> None:
        """Take connections for a node, unless it is done already."""
        gate = self._gates[name]
        if gate.datagrams is None:
            listening = ((gate.peer_port, gate.node.peer_port), (gate.gossip_port, gate.node.gossip_port))
            for told, port in listening:
                gate.servers.append(await asyncio.start_server(partial(self._accept, gate, port), HOST, told))
            loop, address = asyncio.get_running_loop(), (HOST, gate.gossip_port)
            gate.datagrams, _ = await loop.create_datagram_endpoint(lambda: _Datagrams(self, name), local_addr=address)

    def close(self, name: str) -> None:
        """Refuse connections for a node. Those that are open end with it."""
        gate = self._gates[name]
        for server in gate.servers:
            server.close()
        gate.servers.clear()
        if gate.datagrams is not None:
            gate.datagrams.close()
            gate.datagrams = None

    def change(self, links: Mapping[Way, Link]) -> None:
        """What links do from now on, also to what waits in them. Those that are not named are whole."""
        self._links = links
        changed, self._changed = self._changed, asyncio.Event()
        changed.set()

    def reset(self, ways: Iterable[Way]) -> None:
        """Break the connections of these directions."""
        broken = set(ways)
        for connection in self._connections.values():
            if connection.way in broken:
                for writer in [each for each in connection.writers if not each.is_closing()]:
                    writer.get_extra_info("socket").setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, AT_ONCE)
                    writer.transport.abort()

    async def _pass(self, way: Way, arrived_s: float, size: int) -> None:
        """Wait until a link lets bytes through that arrived at a time."""
        pace = self._paces[way]
        while (wait_s := pace.wait_s(self._links.get(way, WHOLE), arrived_s, time.monotonic())) > 0:
            with suppress(TimeoutError):
                await asyncio.wait_for(self._changed.wait(), min(wait_s, LOOK_S))
        pace.passed(self._links.get(way, WHOLE), size, time.monotonic())

    # -- connections -------------------------------------------------------------------------------------------------

    def _accept(self, gate: _Gate, port: int, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        connection = _Connection([writer])
        task = asyncio.create_task(self._carry(gate, port, reader, connection))
        self._connections[task] = connection
        task.add_done_callback(self._connections.pop)

    async def _carry(self, gate: _Gate, port: int, reader: asyncio.StreamReader, connection: _Connection) -> None:
        """Carry a connection to a port of the node, until one of its ends closes it."""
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
            pass  # one end is gone, or it is no node
        finally:
            for each in connection.writers:
                each.close()

    async def _core(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter, way: Way) -> None:
        """Pass on what comes until the sender closes its end, which passes the link too."""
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
        """A datagram has come to the told port of a node."""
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
    def __init__(self, network: Network, receiver: str) -> None:
        self._network = network
        self._receiver = receiver

    def datagram_received(self, data: bytes, addr: tuple[str | object, int]) -> None:
        self._network.take(self._receiver, data)
