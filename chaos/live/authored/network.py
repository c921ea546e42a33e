"""A fault-injecting network for a live run: a proxy that listens on the ports that the nodes advertise to each other.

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
from typing import Final

from chaos.live.authored.callers import find_caller
from chaos.live.authored.relay import Relay, Route
from chaos.plans.topology import Topology
from cluster.foundation.config import InitialNode
from cluster.ids import NodeId
from cluster.tools.local.local_cluster import LocalCluster, LocalNode
from cluster.tools.local.ports import HOST, choose_ports

OPENING_BYTES_MAX: Final = 4096
"""The most bytes that travel with the last packet of a connection's handshake."""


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
        self._local = local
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
            await self.close(name)
        await super().__aexit__(*error)

    async def admit(self, server: LocalNode) -> list[str]:
        """Proxy the traffic of a router or an added node too. Returns the flags that it needs at every start."""
        ((peer, gossip),) = choose_ports(1, 2, kept=self._ports())
        self._gates[server.node_id] = _NodeListeners(server, peer, gossip)
        await self.open(server.node_id)
        return ["--advertise-peer-port", str(peer), "--advertise-gossip-port", str(gossip)]

    def _ports(self) -> list[int]:
        """Return the real and advertised ports of all servers, including stopped ones."""
        advertised = [port for gate in self._gates.values() for port in (gate.peer_port, gate.gossip_port)]
        return [*advertised, *(port for server in self._local.servers for port, _ in server.ports)]

    async def open(self, name: str) -> None:
        """Start listening on a node's advertised ports. Idempotent."""
        gate = self._gates[name]
        if gate.datagrams is None:
            gate.servers.append(await self.listen(gate.peer_port, gate.node.peer_port, partial(self._route_peer, gate)))
            gate.servers.append(await self.listen(gate.gossip_port, gate.node.gossip_port, partial(self._route_gossip, gate)))
            loop, address = asyncio.get_running_loop(), (HOST, gate.gossip_port)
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
        way = self._identify(source_port, gate.peer_port), gate.node.node_id
        return Route(way, way, await reader.read(OPENING_BYTES_MAX))

    async def _route_gossip(self, gate: _NodeListeners, reader: asyncio.StreamReader, source_port: int) -> Route:
        way = self._identify(source_port, gate.gossip_port), gate.node.node_id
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
        sender = next((name for name, gate in self._gates.items() if gate.node.gossip_port == source_port), None)
        if sender is None:
            return
        link = self.link((sender, receiver))
        if not link.cut and self._source.random() >= link.lost:
            for _ in range(1 + (self._source.random() < link.doubled)):
                asyncio.get_running_loop().call_later(link.delay_s, self._send, sender, receiver, data)

    def _send(self, sender: str, receiver: str, data: bytes) -> None:
        leaves = self._gates[sender].datagrams
        if leaves is not None:
            leaves.sendto(data, (HOST, self._gates[receiver].node.gossip_port))


class _Datagrams(asyncio.DatagramProtocol):
    """A UDP listener on one node's advertised gossip port, which passes each datagram to the fault-injecting proxy."""

    def __init__(self, network: Network, receiver: str) -> None:
        self._network = network
        self._receiver = receiver

    def datagram_received(self, data: bytes, addr: tuple[str | object, int]) -> None:
        self._network.take(self._receiver, data, addr[1])
