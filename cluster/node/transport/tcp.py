"""The peer transport over TCP, with TLS in a secure cluster.

A node sends over outbound connections, one per lane, and receives over inbound ones (`peer_wire` explains why). A Hello on an
inbound connection shows that the peer is up, so this node dials it immediately. It also reveals a restart, in which case
connections to the previous process are closed immediately.

Each flush costs one write per connection, and a frame needs no coroutine, task or lock. Each lane has one task, which only
dials. The transport works with both asyncio's event loop and uvloop.
"""

from __future__ import annotations

import asyncio
import random
from collections.abc import Mapping
from typing import TYPE_CHECKING

from cluster.errors import TooLarge
from cluster.foundation.http2.dual_stack import create_server
from cluster.foundation.http2.listening import stop_listening
from cluster.ids import NodeId, is_router
from cluster.node.core.peers.lanes import FRAME_BYTES_MAX, Lane
from cluster.node.core.peers.receipts import NO_COUNTS, Counts
from cluster.node.transport.initial_settings import InitialSettings
from cluster.node.transport.peer import LaneBounds, PeerCounters, PeerEvents
from cluster.node.transport.tcp_inbound import INBOUND_CONNECTIONS_MAX, InboundConnections, OnIntroduction
from cluster.node.transport.tcp_local import LocalEnd
from cluster.node.transport.tcp_outbound import Link
from cluster.node.transport.tcp_packets import Packets

if TYPE_CHECKING:
    from cluster.node.transport.authentication import PeerAuthenticator
    from cluster.node.transport.delayed_links import DelayedLinks


class TcpPeerTransport:
    """The TCP implementation of `PeerTransport`, which carries frames between nodes.

    cluster_id, node, boot_generation: this node's identity, which is sent to every peer. Peers of other clusters are rejected.
    host, port: the listen address. Port 0 selects a free port, which `port` holds after `start`.
    source: the randomness for retry jitter.
    on_introduction: the handler for join requests. Without a handler, a connection that sends a join request is closed.
    proof: if set, all connections use TLS with mutual authentication.
    process, settings: see `Hello`.
    inbound_max: the maximum number of inbound connections.
    delayed_links: if set, enables delay injection.
    """

    def __init__(
        self,
        *,
        cluster_id: str,
        node: NodeId,
        boot_generation: int,
        host: str,
        port: int,
        events: PeerEvents,
        source: random.Random,
        bounds: LaneBounds | None = None,
        on_introduction: OnIntroduction | None = None,
        proof: PeerAuthenticator | None = None,
        process: str = "",
        settings: InitialSettings | None = None,
        inbound_max: int = INBOUND_CONNECTIONS_MAX,
        delayed_links: DelayedLinks | None = None,
    ) -> None:
        self.host = host
        self.port = port
        self._local = LocalEnd(cluster_id, node, boot_generation, events, source, bounds or LaneBounds(), proof)
        self._local.process = process
        self._local.settings = settings
        self._local.delayed_links = delayed_links
        self._inbound = InboundConnections(self._local, self._on_admitted, on_introduction, inbound_max)
        self._server: asyncio.Server | None = None
        self._links: dict[NodeId, Link] = {}

    @property
    def counters(self) -> PeerCounters:
        return self._local.counters

    @property
    def versions(self) -> Mapping[NodeId, int]:
        """The highest protocol version that each connected member supports."""
        return {node: link.peer_version for node, link in self._member_links() if link.peer_version}

    @property
    def router_versions(self) -> Mapping[NodeId, int]:
        """The highest protocol version that each connected router supports."""
        return {node: link.peer_version for node, link in self._links.items() if is_router(node) and link.peer_version}

    @property
    def refusals(self) -> Mapping[NodeId, str]:
        """The reason for each peer that cannot connect because it is incompatible with this node."""
        return {node: link.refusal for node, link in self._member_links() if link.refusal}

    @property
    def differences(self) -> Mapping[NodeId, str]:
        """The initial settings in which each accepted peer differs from this node, for the peers that do."""
        return {node: link.differences for node, link in self._member_links() if link.differences}

    def list_rejected_hosts(self) -> list[str]:
        """Return the hosts that keep connecting without authenticating as members of this cluster."""
        return self._local.rejected_hosts.list_persistent(asyncio.get_running_loop().time())

    def require_version(self, version: int) -> None:
        """Reject peers that do not support this protocol version, including those already connected."""
        self._local.version_min = max(version, self._local.version_min)
        self._inbound.close_versions_below(version)
        for link in self._links.values():
            link.drop_versions_below(version)

    async def start(self) -> None:
        """Start listening, and dial the known peers."""
        assert self._server is None, "started twice"
        self._server = await create_server(self._inbound.accept, self.host, self.port, backlog=128)
        self.port = self._server.sockets[0].getsockname()[1]
        self._local.running = True
        for link in self._links.values():
            link.start()

    async def stop(self) -> None:
        """Close all connections and the listener. Frames already passed to the kernel may still arrive."""
        self._local.running = False
        server = self._server
        self._server = None
        if server is not None:
            await stop_listening(server)
        self._inbound.abort_all()
        await asyncio.gather(*(link.stop() for link in self._links.values()))
        self._links.clear()
        if server is not None:
            await server.wait_closed()

    def connect(self, node: NodeId, host: str, port: int) -> None:
        """Maintain one connection per lane to `node` at this address."""
        assert node != self._local.node, "a node does not dial itself"
        link = self._links.get(node)
        if link is not None:
            link.move(host, port)
            return
        link = self._links[node] = Link(self._local, node, host, port, self._inbound.close_peer)
        if self._local.running:
            link.start()

    def disconnect(self, node: NodeId) -> None:
        """Stop dialing `node` and close the lanes to it."""
        link = self._links.pop(node, None)
        if link is not None:
            link.cancel()

    def attach(self, router: NodeId, host: str, port: int) -> None:
        """Dial a router, and accept its connections."""
        self._local.routers.add(router)
        self.connect(router, host, port)

    def forget(self, router: NodeId) -> None:
        """Undo `attach`: close all connections with a router, without a callback, and drop its state."""
        self._local.routers.discard(router)
        self.disconnect(router)
        self._inbound.close_peer(router)
        self._local.generations.pop(router, None)
        self._local.processes.pop(router, None)

    def bar(self, node: NodeId) -> None:
        """Disconnect a removed node, and reject its connections from now on."""
        self._local.barred.add(node)
        self.disconnect(node)
        self._inbound.close_peer(node)

    def send(self, node: NodeId, lane: Lane, frame: bytes) -> bool:
        """Queue a frame without blocking, as specified by `PeerTransport.send`."""
        size = len(frame)
        if not 1 <= size <= FRAME_BYTES_MAX:
            raise TooLarge(f"a peer frame must be 1 to {FRAME_BYTES_MAX} bytes, not {size}")
        link = self._links.get(node)
        connection = link.lanes[lane].connection if link is not None else None
        if connection is None:
            self._local.counters.dropped_not_connected += 1
            return False
        return connection.send(frame, size)

    def send_now(self, node: NodeId, lane: Lane, frame: bytes) -> None:
        """Write a small frame immediately, as specified by `PeerTransport.send_now`."""
        link = self._links.get(node)
        connection = link.lanes[lane].connection if link is not None else None
        if connection is not None:
            connection.send_now(frame)

    def flush(self) -> None:
        """Write all queued frames now."""
        self._local.flush()

    def count_sent(self, node: NodeId) -> Counts:
        """Implement `Connections.count_sent`."""
        link = self._links.get(node)
        if link is None:
            return NO_COUNTS
        liveness, raft, bulk = link.lanes
        return liveness.count(), raft.count(), bulk.count()

    def count_received(self, node: NodeId) -> Counts:
        """Implement `Connections.count_received`."""
        count = self._inbound.count
        return count(node, Lane.LIVENESS), count(node, Lane.RAFT), count(node, Lane.BULK)

    def probe(self, node: NodeId) -> None:
        """Implement `Connections.probe`."""
        if node in self._links:
            self._links[node].probe()

    def has_answered(self, node: NodeId) -> bool:
        """Implement `Connections.has_answered`."""
        return node in self._links and self._links[node].answered

    def redial(self, node: NodeId) -> None:
        """Implement `Connections.redial`."""
        if node in self._links:
            asyncio.get_running_loop().call_soon(self._links[node].redial)

    def queued_bytes(self, node: NodeId, lane: Lane) -> int:
        """Return the bytes queued on this lane that the kernel has not accepted yet, or 0 if it is not connected."""
        link = self._links.get(node)
        connection = link.lanes[lane].connection if link is not None else None
        return connection.queued_bytes() if connection is not None else 0

    def take_packets(self) -> Mapping[NodeId, Packets]:
        """Return the packet counts for each connected peer since the last call."""
        taken: dict[NodeId, Packets] = {}
        for node, link in self._member_links():
            for lane in link.lanes:
                if lane.connection is not None:
                    taken[node] = taken.get(node, Packets()).plus(lane.connection.take_packets())
        return taken

    def _member_links(self) -> list[tuple[NodeId, Link]]:
        """Return the links to members. Routers do not count toward the cluster's health or metrics."""
        return [(node, link) for node, link in self._links.items() if not is_router(node)]

    def _on_admitted(self, node: NodeId, lane: Lane, newer: bool) -> None:
        link = self._links.get(node)
        if link is None:
            return
        if newer:
            link.drop_former_processes()
        link.lanes[lane].dial_now()
