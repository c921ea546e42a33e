"""The state that all of a node's peer connections share: its identity, counters, and the latest process of each peer."""

from __future__ import annotations

import asyncio
import itertools
import random
import socket
import ssl
from contextlib import suppress
from dataclasses import dataclass, field
from typing import TYPE_CHECKING, Final, Protocol

from cluster.ids import NodeId
from cluster.node.core.peers.lanes import Lane
from cluster.node.transport.initial_settings import InitialSettings
from cluster.node.transport.peer import LaneBounds, PeerCounters, PeerEvents
from cluster.node.transport.peer_wire import PROTOCOL_VERSION_MAX, PROTOCOL_VERSION_MIN, Hello
from cluster.node.transport.rejected_hosts import RejectedHosts

if TYPE_CHECKING:
    from cluster.node.transport.authentication import PeerAuthenticator
    from cluster.node.transport.delayed_links import DelayedLinks

HANDSHAKE_TIMEOUT_MS: Final = 2000
"""The timeout for opening a TCP connection, and then again for the handshake, which takes at most two round trips."""
PEERS_MAX: Final = 4096
"""The maximum number of peers whose boot generation is tracked. Further peers are rejected."""
SILENCE_MS_MAX: Final = 10_000
"""A connection is closed if data is unacknowledged for this long (TCP_USER_TIMEOUT), the only sign that a host has vanished."""


LOGGED_AGAIN_S: Final = 60.0
LOGGED_MAX: Final = 1000


class Flushable(Protocol):
    """A connection that buffers frames until it is flushed."""

    def flush(self) -> None: ...


@dataclass(slots=True)
class LocalEnd:
    """This node's side of all peer connections: its identity, settings, counters and knowledge of its peers' processes.

    proof: the peer authenticator, in a secure cluster.
    generations: the latest known boot generation of each peer.
    barred: the removed nodes, whose connections are rejected.
    routers: the attached routers. Connections from other routers are rejected.
    version_min: the lowest protocol version currently accepted.
    process, processes: the `Hello.process` of this node and of each peer.
    settings: this node's initial settings, if it knows them.
    delayed_links: set if delay injection is enabled.

    Invariant: the boot generation recorded for a peer never decreases, so once a newer process of the peer has connected, no
    frame is exchanged with an earlier one.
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
    routers: set[NodeId] = field(default_factory=set)
    version_min: int = PROTOCOL_VERSION_MIN
    process: str = ""
    processes: dict[NodeId, str] = field(default_factory=dict)
    settings: InitialSettings | None = None
    delayed_links: DelayedLinks | None = None
    rejected_hosts: RejectedHosts = field(default_factory=RejectedHosts)
    _logged: dict[tuple[str, ...], float] = field(default_factory=dict)
    _unflushed: list[Flushable] = field(default_factory=list)
    _dials: itertools.count[int] = field(default_factory=lambda: itertools.count(1))

    def flush_soon(self, connection: Flushable) -> None:
        """Flush `connection` at the end of this event loop iteration, or earlier if `flush` is called."""
        if not self._unflushed:
            asyncio.get_running_loop().call_soon(self.flush)
        self._unflushed.append(connection)

    def flush(self) -> None:
        unflushed = self._unflushed
        self._unflushed = []
        for connection in unflushed:
            connection.flush()

    def is_news(self, *what: str) -> bool:
        """Whether to log this event. Incompatible peers redial every second, so each event is logged only once per minute."""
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
            settings=self.settings,
        )

    def excludes(self, hello: Hello) -> bool:
        """Whether the sender's initial settings rule out a connection."""
        return self.settings is not None and self.settings.excludes(hello.settings)

    def describe_differences(self, node: str, settings: InitialSettings | None) -> str:
        """Name the initial settings in which a peer differs from this node, if any."""
        if self.settings is None:
            return ""
        return self.settings.describe_differences(self.node, settings, node)

    def knows_newer(self, node: NodeId, boot_generation: int) -> bool:
        return boot_generation < self.generations.get(node, -1)

    def has_room_for(self, node: NodeId) -> bool:
        return node in self.generations or len(self.generations) < PEERS_MAX

    def is_copy(self, node: NodeId, boot_generation: int, process: str) -> bool:
        """Whether an older process of `node` with the same boot generation is known."""
        known = self.processes.get(node, "")
        return boot_generation == self.generations.get(node) and "" not in (known, process) and known < process

    def learn(self, node: NodeId, boot_generation: int, process: str) -> bool:
        """Record the latest process of `node`, and return whether it differs from the previous one."""
        known = self.generations.get(node, -1)
        assert boot_generation >= known, "an older boot generation must have been rejected already"
        other = bool(process) and self.processes.get(node, process) not in ("", process)
        self.generations[node] = boot_generation
        if process or boot_generation > known:
            self.processes[node] = process
        return boot_generation > known or other


def tune(sock: socket.socket) -> None:
    """Disable Nagle's algorithm, and enable the timeouts that detect a vanished host."""
    sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
    sock.setsockopt(socket.SOL_SOCKET, socket.SO_KEEPALIVE, 1)
    seconds = SILENCE_MS_MAX // 1000
    for option, value in (("TCP_KEEPIDLE", seconds // 2), ("TCP_KEEPINTVL", max(1, seconds // 5)), ("TCP_KEEPCNT", 3)):
        if hasattr(socket, option):
            sock.setsockopt(socket.IPPROTO_TCP, getattr(socket, option), value)
    if hasattr(socket, "TCP_USER_TIMEOUT"):
        sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_USER_TIMEOUT, SILENCE_MS_MAX)


def tune_for_bulk(sock: socket.socket) -> None:
    """Use BBR if the kernel permits it. It resumes at full speed after a pause, and does not fill a bottleneck's queue.

    Other connections keep the default, because BBR nearly stops every ten seconds, which would show in the p99 of writes.
    """
    if hasattr(socket, "TCP_CONGESTION"):
        with suppress(OSError):
            sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_CONGESTION, b"bbr")


def reason_of(error: ssl.SSLError) -> str:
    """Return a human-readable reason for a TLS failure with a peer."""
    if isinstance(error, ssl.SSLCertVerificationError):
        return f"the peer's certificate was not issued by this cluster ({error.verify_message})"
    reason = (error.reason or str(error)).lower().replace("_", " ")
    if "alert" in reason:
        return f"the peer rejected this node's certificate ({reason})"
    return f"the peer does not use TLS ({reason}): it has no cluster secrets or is not a Moot node"
