"""A fault-injecting network for a live run: a proxy that listens on the ports that the nodes advertise to each other.

    n1  --->  advertised ports of n2 (this proxy)  --->  ports on which n2 listens

A Raft connection carries frames only from the node that dialled, and starts with that node's name. "n1 > n2" therefore means
all traffic on connections from n1 to n2. Every gossip packet names its sender. A datagram is forwarded from its sender's
advertised port, so that the reply also passes through the proxy.

While a node is down, its advertised ports refuse connections, like those of a dead process.
"""

from __future__ import annotations

import asyncio
import struct
from dataclasses import dataclass, field
from functools import partial
from random import Random
from typing import Final

import msgspec

from chaos.live.authored.relay import Relay, Route
from chaos.plans.topology import Topology
from cluster.foundation.config import InitialNode
from cluster.gossip.messages import STREAM_BYTES_MAX
from cluster.ids import NodeId
from cluster.node.transport.peer_wire import HELLO_BYTES_MAX, FrameDecoder, Hello, Introduction, decode_opening
from cluster.tools.local.local_cluster import LocalCluster, LocalNode
from cluster.tools.local.ports import HOST, choose_ports

CHECKSUM_BYTES: Final = 4
SENDER_FIELD: Final = 4
"""The index of the sender field in a gossip packet; see `cluster.gossip.messages`."""
LENGTH: Final = struct.Struct("<I")


def sender_of(packet: bytes) -> str:
    """Return the sender of a gossip packet. Raises msgspec.DecodeError or IndexError if the packet is malformed."""
    fields = msgspec.msgpack.decode(packet[CHECKSUM_BYTES:], type=list[msgspec.Raw])
    return msgspec.msgpack.decode(fields[SENDER_FIELD], type=str)


async def route_gossip(receiver: str, reader: asyncio.StreamReader) -> Route:
    """Find the route of a gossip connection from its first packet. Raises EOFError."""
    length = await reader.readexactly(LENGTH.size)
    packet = await reader.readexactly(min(*LENGTH.unpack(length), STREAM_BYTES_MAX))
    try:
        sender = sender_of(packet)
    except (msgspec.DecodeError, IndexError):
        raise EOFError from None
    return Route((sender, receiver), (receiver, sender), length + packet)


async def route_peer(receiver: str, reader: asyncio.StreamReader) -> Route:
    """Find the route of a Raft or introduction connection from its first frame. Raises EOFError."""
    decoder, data = FrameDecoder(HELLO_BYTES_MAX), b""
    frames: list[bytes] = []
    while not frames:
        more = await reader.read(HELLO_BYTES_MAX)
        if not more or decoder.failure is not None:
            raise EOFError
        data += more
        frames = decoder.feed(more)
    try:
        said = decode_opening(frames[0])
    except msgspec.DecodeError:
        raise EOFError from None
    way = (said.node if isinstance(said, Hello | Introduction) else ""), receiver
    return Route(way, way, data)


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


class Network(Relay):
    """A fault-injecting proxy for all traffic between the nodes of a local cluster.

    Create it before the nodes start, because it changes their configuration. Use it with `async with`.
    """

    def __init__(self, local: LocalCluster, source: Random, topology: Topology | None = None) -> None:
        super().__init__(topology)
        self._source = source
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
        await super().__aexit__(*error)

    async def open(self, name: str) -> None:
        """Start listening on a node's advertised ports. Idempotent."""
        gate = self._gates[name]
        if gate.datagrams is None:
            gate.servers.append(await self.listen(gate.peer_port, gate.node.peer_port, partial(route_peer, name)))
            gate.servers.append(await self.listen(gate.gossip_port, gate.node.gossip_port, partial(route_gossip, name)))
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

    def take(self, receiver: str, data: bytes) -> None:
        """Handle a datagram that arrived at a node's advertised port."""
        try:
            sender = sender_of(data)
        except (msgspec.DecodeError, IndexError):
            return
        link = self.link((sender, receiver))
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
