"""What a simulated transport lets the node core see of its connections, and do with them."""

from __future__ import annotations

from typing import TYPE_CHECKING

from chaos.sim.network import HANDSHAKE_ROUND_TRIPS, Connection
from cluster.ids import NodeId
from cluster.node.core.peers.lanes import Lane
from cluster.node.core.peers.receipts import UNCONNECTED, Count, Counts

if TYPE_CHECKING:
    from chaos.sim.world import World


class SimulatedConnections:
    """The simulated `cluster.node.core.peers.receipts.Connections` of one process."""

    def __init__(self, world: World, node: NodeId) -> None:
        self._world = world
        self._node = node
        self._answered: set[NodeId] = set()

    def count_sent(self, node: NodeId) -> Counts:
        """See Connections."""
        link = self._world.network.links[self._node, node]
        return _sent(link, Lane.LIVENESS), _sent(link, Lane.RAFT), _sent(link, Lane.BULK)

    def count_received(self, node: NodeId) -> Counts:
        """See Connections."""
        link = self._world.network.links[node, self._node]
        return _received(link, Lane.LIVENESS), _received(link, Lane.RAFT), _received(link, Lane.BULK)

    def probe(self, node: NodeId) -> None:
        """See Connections."""
        self._answered.discard(node)
        link = self._world.network.links[self._node, node]
        self._world.after((1 + HANDSHAKE_ROUND_TRIPS) * 2 * (link.distance_ms + link.delay_ms), "call", self._end_probe, node)

    def _end_probe(self, node: NodeId) -> None:
        if self._world.network.answers(self._node, node):
            self._answered.add(node)

    def has_answered(self, node: NodeId) -> bool:
        """See Connections."""
        return node in self._answered

    def redial(self, node: NodeId) -> None:
        """See Connections."""
        world = self._world
        link = world.network.links[self._node, node]
        link.redials += 1
        world.note("redials", self._node, node)
        world.after(0.0, "reset", link, link.life)


def _sent(link: Connection, lane: Lane) -> Count:
    if not link.up or lane is link.broken:
        return UNCONNECTED
    socket = link.sockets[lane]
    return Count(socket.number, socket.frames_sent)


def _received(link: Connection, lane: Lane) -> Count:
    if not link.up or lane is link.broken:
        return UNCONNECTED
    socket = link.sockets[lane]
    partial_bytes = link.bottleneck.count_partial(lane) if link.bottleneck is not None and not link.cuts else 0
    return Count(socket.number, socket.frames_received, socket.bytes_received + partial_bytes)
