"""Frames between nodes over TCP, in a secure cluster inside TLS.

A node sends over connections that it dialled, one per lane, and receives over those that its peers dialled (`peer_wire` says
why). A peer's Hello on an inbound connection shows that the peer is up, so this node dials it at once. It also shows a restart,
so connections to the earlier process are closed at once.

Cost: one write per connection and flush; no coroutine, task or lock per frame. Each lane has one task, which only dials. Works
on asyncio's own loop and on uvloop.
"""

from __future__ import annotations

import asyncio
import random
from collections.abc import Mapping
from typing import TYPE_CHECKING

from cluster.core.lanes import Lane
from cluster.errors import TooLarge
from cluster.http2.listening import stop_listening
from cluster.ids import NodeId
from cluster.transport.peer import FRAME_BYTES_MAX, LaneBounds, PeerCounters, PeerEvents
from cluster.transport.tcp_inbound import INBOUND_CONNECTIONS_MAX, InboundConnections, OnIntroduction
from cluster.transport.tcp_local import LocalEnd
from cluster.transport.tcp_outbound import Link
from cluster.transport.tcp_packets import Packets

if TYPE_CHECKING:
    from cluster.transport.authentication import PeerAuthenticator
    from cluster.transport.delayed_links import DelayedLinks


class TcpPeerTransport:
    """The `PeerTransport` of `peer` over TCP.

    cluster_id, node, boot_generation: sent to every peer; a peer of another cluster is refused. host, port: where to listen;
    port 0 takes a free one, and `port` is that one after `start`. source: randomness for the jitter of retries.
    on_introduction: answers nodes that introduce themselves; without it their connections are closed. proof: with it all
    connections have TLS, and each side proves which node it is. process: see `Hello.process`. inbound_max: connections that
    others have dialled. delayed_links: with it links may fail on purpose.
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
        inbound_max: int = INBOUND_CONNECTIONS_MAX,
        delayed_links: DelayedLinks | None = None,
    ) -> None:
        self.host = host
        self.port = port
        self._local = LocalEnd(cluster_id, node, boot_generation, events, source, bounds or LaneBounds(), proof)
        self._local.process = process
        self._local.delayed_links = delayed_links
        self._inbound = InboundConnections(self._local, self._on_admitted, on_introduction, inbound_max)
        self._server: asyncio.Server | None = None
        self._links: dict[NodeId, Link] = {}

    @property
    def counters(self) -> PeerCounters:
        return self._local.counters

    @property
    def versions(self) -> Mapping[NodeId, int]:
        """The highest protocol version that each connected peer speaks."""
        return {node: link.peer_version for node, link in self._links.items() if link.peer_version}

    def version_of(self, node: NodeId) -> int:
        """The highest protocol version that a peer speaks; 0 while it is not connected."""
        link = self._links.get(node)
        return link.peer_version if link is not None else 0

    @property
    def refusals(self) -> Mapping[NodeId, str]:
        """Peers that do not go with this node, and why, as long as they are not connected."""
        return {node: link.refusal for node, link in self._links.items() if link.refusal}

    def require_version(self, version: int) -> None:
        """Refuse peers that do not speak this protocol version, also those that are connected now."""
        self._local.version_min = max(version, self._local.version_min)
        self._inbound.close_versions_below(version)
        for link in self._links.values():
            link.drop_versions_below(version)

    async def start(self) -> None:
        """See `PeerTransport.start`."""
        assert self._server is None, "started twice"
        loop = asyncio.get_running_loop()
        self._server = await loop.create_server(self._inbound.accept, self.host, self.port, backlog=128)
        self.port = self._server.sockets[0].getsockname()[1]
        self._local.running = True
        for link in self._links.values():
            link.start()

    async def stop(self) -> None:
        """See `PeerTransport.stop`. Frames already handed to the kernel may still arrive."""
        self._local.running = False
        server, self._server = self._server, None
        if server is not None:
            await stop_listening(server)
        self._inbound.abort_all()
        await asyncio.gather(*(link.stop() for link in self._links.values()))
        self._links.clear()
        if server is not None:
            await server.wait_closed()

    def connect(self, node: NodeId, host: str, port: int) -> None:
        """See `PeerTransport.connect`."""
        assert node != self._local.node, "a node does not dial itself"
        link = self._links.get(node)
        if link is not None:
            link.move(host, port)
            return
        link = self._links[node] = Link(self._local, node, host, port, self._inbound.close_peer)
        if self._local.running:
            link.start()

    def disconnect(self, node: NodeId) -> None:
        """See `PeerTransport.disconnect`."""
        link = self._links.pop(node, None)
        if link is not None:
            link.cancel()

    def bar(self, node: NodeId) -> None:
        """See `PeerTransport.bar`."""
        self._local.barred.add(node)
        self.disconnect(node)
        self._inbound.close_peer(node)

    def send(self, node: NodeId, lane: Lane, frame: bytes) -> bool:
        """See `PeerTransport.send`."""
        size = len(frame)
        if not 1 <= size <= FRAME_BYTES_MAX:
            raise TooLarge(f"a peer frame has 1 to {FRAME_BYTES_MAX} bytes, not {size}")
        link = self._links.get(node)
        connection = link.lanes[lane].connection if link is not None else None
        if connection is None:
            self._local.counters.dropped_not_connected += 1
            return False
        return connection.send(frame, size)

    def send_now(self, node: NodeId, lane: Lane, frame: bytes) -> None:
        """See `PeerTransport.send_now`."""
        link = self._links.get(node)
        connection = link.lanes[lane].connection if link is not None else None
        if connection is not None:
            connection.send_now(frame)

    def flush(self) -> None:
        """See `PeerTransport.flush`."""
        self._local.flush()

    def queued_bytes(self, node: NodeId, lane: Lane) -> int:
        """Bytes that `send` accepted for this lane and the kernel has not taken yet; 0 when not connected."""
        link = self._links.get(node)
        connection = link.lanes[lane].connection if link is not None else None
        return connection.queued_bytes() if connection is not None else 0

    def take_packets(self) -> Mapping[NodeId, Packets]:
        """The packets that went to each connected peer since the last call."""
        taken: dict[NodeId, Packets] = {}
        for node, link in self._links.items():
            for lane in link.lanes:
                if lane.connection is not None:
                    taken[node] = taken.get(node, Packets()).plus(lane.connection.take_packets())
        return taken

    def _on_admitted(self, node: NodeId, lane: Lane, newer: bool) -> None:
        link = self._links.get(node)
        if link is None:
            return
        if newer:
            link.drop_former_processes()
        link.lanes[lane].dial_now()
