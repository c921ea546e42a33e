"""A fault-injecting network for live runs and `moot up`: a proxy on the ports that the nodes advertise to each other.

    n1  --->  advertised ports of n2 (this proxy)  --->  ports on which n2 listens

The proxy finds a sender by its source port, because the traffic of a secure cluster is encrypted. A datagram comes from its
sender's gossip port, and is forwarded from the advertised one, so that the reply also passes through the proxy. A connection
belongs to the process that holds its socket. A Raft connection carries frames only from the node that dialled, so "n1 > n2"
means all traffic on such connections from n1 to n2.

While a node is down, its advertised ports refuse connections, like those of a dead process.
"""

from __future__ import annotations

import asyncio
from dataclasses import dataclass, field
from functools import partial
from random import Random
from typing import Final, NamedTuple, Self

from chaos.live.authored.callers import find_caller
from chaos.live.authored.relay import Relay, Route
from chaos.plans.topology import Topology
from cluster.foundation.config import InitialNode
from cluster.ids import NodeId
from cluster.tools.local.local_cluster import LocalCluster, LocalNode
from cluster.tools.local.ports import HOST, choose_ports

OPENING_BYTES_MAX: Final = 4096
"""The most bytes that travel with the last packet of a connection's handshake."""


class Ports(NamedTuple):
    """The ports for the traffic between nodes."""

    peer: int
    gossip: int


@dataclass(slots=True)
class _NodeListeners:
    """The listeners of the fault-injecting proxy on one node's advertised ports.

    own: the ports on which the node itself listens.
    `servers` and `datagrams` are unset while the node is down.
    """

    name: str
    advertised: Ports
    own: Ports
    servers: list[asyncio.Server] = field(default_factory=list)
    datagrams: asyncio.DatagramTransport | None = None


class Proxy(Relay):
    """A fault-injecting proxy for the traffic between those servers of a local cluster that are attached to it.

    Use it with `async with`.
    """

    def __init__(self, local: LocalCluster, source: Random, topology: Topology | None = None) -> None:
        super().__init__(topology)
        self._local = local
        self._source = source
        self._gates: dict[str, _NodeListeners] = {}

    async def __aenter__(self) -> Self:
        for name in self._gates:
            await self.open(name)
        return self

    async def __aexit__(self, *error: object) -> None:
        for name in self._gates:
            await self.close(name)
        await super().__aexit__(*error)

    def attach(self, name: str, advertised: Ports, own: Ports) -> None:
        """Set the ports of a server that is new or closed."""
        self._gates[name] = _NodeListeners(name, advertised, own)

    async def detach(self, name: str) -> None:
        """Close a server's ports and forget them, so that another server may reuse them."""
        await self.close(name)
        del self._gates[name]

    async def open(self, name: str) -> None:
        """Start listening on a node's advertised ports. Idempotent."""
        gate = self._gates[name]
        if gate.datagrams is None:
            gate.servers.append(await self.listen(gate.advertised.peer, gate.own.peer, partial(self._route_peer, gate)))
            gate.servers.append(await self.listen(gate.advertised.gossip, gate.own.gossip, partial(self._route_gossip, gate)))
            loop, address = asyncio.get_running_loop(), (HOST, gate.advertised.gossip)
            gate.datagrams, _ = await loop.create_datagram_endpoint(lambda: _Datagrams(self, name), local_addr=address)

    async def close(self, name: str) -> None:
        """Stop listening on a node's advertised ports. Established connections end when the node does."""
        gate = self._gates[name]
        for server in gate.servers:
            asyncio.get_running_loop().remove_reader(server.sockets[0].fileno())
        await asyncio.sleep(0)  # asyncio leaks a connection if its server closes in the turn after accepting it
        for server in gate.servers:
            server.close()
        gate.servers.clear()
        if gate.datagrams is not None:
            gate.datagrams.close()
            gate.datagrams = None

    async def _route_peer(self, gate: _NodeListeners, reader: asyncio.StreamReader, source_port: int) -> Route:
        way = self._identify(source_port, gate.advertised.peer), gate.name
        return Route(way, way, await reader.read(OPENING_BYTES_MAX))

    async def _route_gossip(self, gate: _NodeListeners, reader: asyncio.StreamReader, source_port: int) -> Route:
        way = self._identify(source_port, gate.advertised.gossip), gate.name
        return Route(way, way[::-1], await reader.read(OPENING_BYTES_MAX))

    def _identify(self, source_port: int, port: int) -> str:
        """Return the name of the server that has dialled a port. Raises EOFError if it has hung up, or is no server."""
        pids = {server.node_id: server.pid for server in self._local.servers if server.pid}
        caller = find_caller(pids, source_port, port)
        if caller is None:
            raise EOFError
        return caller

    def take(self, receiver: str, data: bytes, source_port: int) -> None:
        """Handle a datagram that arrived at a node's advertised port."""
        sender = next((name for name, gate in self._gates.items() if gate.own.gossip == source_port), None)
        if sender is None:
            return
        link = self.link((sender, receiver))
        if not link.cut and self._source.random() >= link.lost:
            for _ in range(1 + (self._source.random() < link.doubled)):
                asyncio.get_running_loop().call_later(link.delay_s, self._send, sender, receiver, data)

    def _send(self, sender: str, receiver: str, data: bytes) -> None:
        if sender not in self._gates or receiver not in self._gates:
            return  # it was detached during the delay
        leaves = self._gates[sender].datagrams
        if leaves is not None:
            leaves.sendto(data, (HOST, self._gates[receiver].own.gossip))


class Network(Proxy):
    """A proxy for all nodes of a new cluster. Create it before the nodes start, because it changes their configuration.

    labeled: whether the nodes get their regions as labels, which earlier releases reject.
    """

    def __init__(self, local: LocalCluster, source: Random, topology: Topology | None = None, *, labeled: bool = False) -> None:
        super().__init__(local, source, topology)
        advertised = [self._attach_anew(node) for node in local.nodes]
        initial_nodes = tuple(
            InitialNode(NodeId(node.node_id), HOST, node.client_port, *ports)
            for node, ports in zip(local.nodes, advertised, strict=True)
        )
        for node, (peer, gossip) in zip(local.nodes, advertised, strict=True):
            labels = {"region": topology.region_label(node.node_id)} if labeled and topology is not None else {}
            local.configure(
                node, initial_nodes=initial_nodes, advertise_peer_port=peer, advertise_gossip_port=gossip, labels=labels
            )

    async def admit(self, server: LocalNode) -> list[str]:
        """Proxy the traffic of a router or an added node too. Returns the flags that it needs at every start."""
        peer, gossip = self._attach_anew(server)
        await self.open(server.node_id)
        return ["--advertise-peer-port", str(peer), "--advertise-gossip-port", str(gossip)]

    def _attach_anew(self, server: LocalNode) -> Ports:
        """Attach a server, and return the free ports that it must advertise."""
        kept = [port for gate in self._gates.values() for port in gate.advertised]
        advertised = Ports(*choose_ports(1, 2, kept=[*kept, *self._local.ports])[0])
        self.attach(server.node_id, advertised, Ports(server.peer_port, server.gossip_port))
        return advertised


class _Datagrams(asyncio.DatagramProtocol):
    """A UDP listener on one node's advertised gossip port, which passes each datagram to the fault-injecting proxy."""

    def __init__(self, network: Proxy, receiver: str) -> None:
        self._network = network
        self._receiver = receiver

    def datagram_received(self, data: bytes, addr: tuple[str | object, int]) -> None:
        self._network.take(self._receiver, data, addr[1])
