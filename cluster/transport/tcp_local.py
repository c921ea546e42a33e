"""What all TCP connections of a node share: its identity, counters, and the latest process of each peer."""

from __future__ import annotations

import asyncio
import itertools
import random
import socket
import ssl
from dataclasses import dataclass, field
from typing import TYPE_CHECKING, Final, Protocol

from cluster.core.lanes import Lane
from cluster.ids import NodeId
from cluster.transport.peer import LaneBounds, PeerCounters, PeerEvents
from cluster.transport.peer_wire import PROTOCOL_VERSION_MAX, PROTOCOL_VERSION_MIN, Hello

if TYPE_CHECKING:
    from cluster.transport.authentication import PeerAuthenticator
    from cluster.transport.delayed_links import DelayedLinks

HANDSHAKE_TIMEOUT_MS: Final = 2000
"""From dialling, or from accepting, to a complete Hello."""
PEERS_MAX: Final = 4096
"""Peers whose boot generation is kept. Further ones are refused."""
SILENCE_MS_MAX: Final = 10_000
"""A connection ends when data was not acknowledged for this long (TCP_USER_TIMEOUT). Nothing else shows that a host
vanished.
"""


LOGGED_AGAIN_S: Final = 60.0
LOGGED_MAX: Final = 1000


class Flushable(Protocol):
    """A connection with frames that were accepted and not yet written."""

    def flush(self) -> None: ...


@dataclass(slots=True)
class LocalEnd:
    """generations: the latest boot generation seen of each peer. barred: removed nodes; their connections are refused.
    proof: set in a secure cluster. version_min: the lowest protocol version that is accepted now. process, processes: see
    `Hello.process`, of this node and of its peers. delayed_links: set if connections may fail on purpose.

    Invariant: a boot generation only rises. So no frame goes to or comes from an earlier process of a peer.
    """

    cluster_id: str
    node: NodeId
    boot_generation: int
    events: PeerEvents
    source: random.Random
    bounds: LaneBounds
    proof: PeerAuthenticator | None = None
    counters: PeerCounters = field(default_factory=PeerCounters)
    generations: dict[NodeId, int] = field(default_factory=dict)
    running: bool = False
    barred: set[NodeId] = field(default_factory=set)
    version_min: int = PROTOCOL_VERSION_MIN
    process: str = ""
    processes: dict[NodeId, str] = field(default_factory=dict)
    delayed_links: DelayedLinks | None = None
    _logged: dict[tuple[str, ...], float] = field(default_factory=dict)
    _unflushed: list[Flushable] = field(default_factory=list)
    _dials: itertools.count[int] = field(default_factory=lambda: itertools.count(1))

    def flush_soon(self, connection: Flushable) -> None:
        """Flush `connection` at the end of this iteration of the event loop, or earlier if `flush` is called."""
        if not self._unflushed:
            asyncio.get_running_loop().call_soon(self.flush)
        self._unflushed.append(connection)

    def flush(self) -> None:
        unflushed, self._unflushed = self._unflushed, []
        for connection in unflushed:
            connection.flush()

    def is_news(self, *what: str) -> bool:
        """Whether to log this. Peers that do not fit together dial again each second; the same is logged once a minute."""
        now = asyncio.get_running_loop().time()
        if now < self._logged.get(what, 0.0):
            return False
        if len(self._logged) >= LOGGED_MAX:
            self._logged.clear()
        self._logged[what] = now + LOGGED_AGAIN_S
        return True

    def next_dial(self) -> int:
        return next(self._dials)

    def hello_to(self, target: str, lane: Lane, dial: int) -> Hello:
        return Hello(
            version_min=self.version_min,
            version_max=PROTOCOL_VERSION_MAX,
            cluster_id=self.cluster_id,
            node=self.node,
            target=target,
            boot_generation=self.boot_generation,
            lane=lane,
            dial=dial,
            process=self.process,
        )

    def knows_newer(self, node: NodeId, boot_generation: int) -> bool:
        return boot_generation < self.generations.get(node, -1)

    def has_room_for(self, node: NodeId) -> bool:
        return node in self.generations or len(self.generations) < PEERS_MAX

    def is_copy(self, node: NodeId, boot_generation: int, process: str) -> bool:
        """Whether another process of `node` with this boot generation is known, and began earlier."""
        known = self.processes.get(node, "")
        return boot_generation == self.generations.get(node) and "" not in (known, process) and known < process

    def learn(self, node: NodeId, boot_generation: int, process: str) -> bool:
        """Keep the latest process of `node`. Returns whether it is another one than before."""
        known = self.generations.get(node, -1)
        assert boot_generation >= known, "an earlier process is refused before this"
        other = bool(process) and self.processes.get(node, process) not in ("", process)
        self.generations[node] = boot_generation
        if process or boot_generation > known:
            self.processes[node] = process
        return boot_generation > known or other


def tune(sock: socket.socket) -> None:
    """Send small writes at once, and end connections whose other host has vanished."""
    sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
    sock.setsockopt(socket.SOL_SOCKET, socket.SO_KEEPALIVE, 1)
    seconds = SILENCE_MS_MAX // 1000
    for option, value in (("TCP_KEEPIDLE", seconds // 2), ("TCP_KEEPINTVL", max(1, seconds // 5)), ("TCP_KEEPCNT", 3)):
        if hasattr(socket, option):
            sock.setsockopt(socket.IPPROTO_TCP, getattr(socket, option), value)
    if hasattr(socket, "TCP_USER_TIMEOUT"):
        sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_USER_TIMEOUT, SILENCE_MS_MAX)


def reason_of(error: ssl.SSLError) -> str:
    """Why TLS with the other side failed, for people."""
    if isinstance(error, ssl.SSLCertVerificationError):
        return f"its certificate is not of this cluster ({error.verify_message})"
    reason = (error.reason or str(error)).lower().replace("_", " ")
    if "alert" in reason:
        return f"it does not accept this node's certificate ({reason})"
    return f"it speaks no TLS ({reason}): it is a node without secrets, or no node"
