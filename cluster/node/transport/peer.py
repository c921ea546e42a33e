"""The interface of the transport between nodes.

Traffic between two nodes is divided into three classes, called lanes. Each lane has its own connections, so a heartbeat never
waits behind a snapshot chunk. Frames are opaque to the transport.

Invariants, per (sender, receiver, lane):
- Frames arrive in the order in which `send` accepted them, at most once and intact (length and CRC32 are checked).
- An accepted frame may be lost if its connection breaks. The transport never resends it: Raft and the session protocol recover
  from loss, and only they know whether a retry is still useful.
- `LaneBounds` limits the memory per lane. Beyond that limit, `send` rejects frames.

The transport does not discover peers, retry frames or declare a node dead. It reports ECONNREFUSED as evidence that a process
has died, and Raft and gossip decide how to react.
"""

from __future__ import annotations

import enum
from dataclasses import dataclass, field
from typing import Protocol

from cluster.ids import NodeId
from cluster.node.core.peers.lanes import Lane
from cluster.node.core.peers.receipts import Connections


@dataclass(frozen=True, slots=True)
class LaneBounds:
    """The send buffer limits, in bytes per peer, of the three connection classes (lanes).

    `send` rejects a frame that would take the buffer over its limit. As an exception, an empty buffer accepts one frame of any
    valid size.
    """

    liveness_bytes_max: int = 1 * 1024 * 1024
    raft_bytes_max: int = 32 * 1024 * 1024
    bulk_bytes_max: int = 16 * 1024 * 1024

    def of(self, lane: Lane) -> int:
        return (self.liveness_bytes_max, self.raft_bytes_max, self.bulk_bytes_max)[lane]


class Refusal(enum.StrEnum):
    """The reason why a peer connection was closed. The values are stable names used in logs, counters and handshakes."""

    WRONG_CLUSTER = "wrong_cluster"
    WRONG_NODE = "wrong_node"
    VERSION_MISMATCH = "version_mismatch"
    STALE_GENERATION = "stale_generation"
    SUPERSEDED = "superseded"
    MALFORMED = "malformed"
    CHECKSUM_MISMATCH = "checksum_mismatch"
    FRAME_TOO_LARGE = "frame_too_large"
    HANDSHAKE_TIMEOUT = "handshake_timeout"
    TOO_MANY_CONNECTIONS = "too_many_connections"
    REMOVED = "removed"
    NOT_ATTACHED = "not_attached"
    """The peer is a router that must introduce itself first."""
    COPY = "copy"
    """An older process has the same boot generation, which happens only if a data directory was copied."""
    UNPROVEN = "unproven"
    """The peer presented no valid node certificate for this cluster, or only one side has cluster secrets."""
    WRONG_KEY = "wrong_key"
    """The peer is a node, but not the one that it claims to be: that node is registered with a different key."""
    SETTINGS_DIFFER = "settings_differ"
    """The two nodes have different initial settings, and so different shard maps."""


@dataclass(slots=True)
class PeerCounters:
    """Peer traffic counters since startup. `refusals` counts the connections that either side closed, by reason."""

    frames_sent: int = 0
    bytes_sent: int = 0
    dropped_not_connected: int = 0
    dropped_over_bound: int = 0
    refusals: dict[Refusal, int] = field(default_factory=dict)

    def refuse(self, refusal: Refusal) -> None:
        self.refusals[refusal] = self.refusals.get(refusal, 0) + 1


class PeerEvents(Protocol):
    """The callbacks through which the peer transport reports to the node.

    They run in the event loop's thread, never from inside `send` and never after `stop`.
    """

    def on_frame(self, node: NodeId, lane: Lane, frame: bytes) -> None:
        """Deliver a complete frame. This may precede `on_connected`, because the two directions connect independently."""

    def on_connected(self, node: NodeId, boot_generation: int) -> None:
        """Report that every lane to `node` is connected to the process of this boot generation, so `send` accepts frames."""

    def on_disconnected(self, node: NodeId, refused: bool) -> None:
        """Report evidence that `node` has failed. Each kind is reported at most once between two calls to `on_connected`.

        refused=False: a lane was lost after `on_connected`. The other lanes may still work, and remain in use.
        refused=True: no lane is connected and a dial failed with ECONNREFUSED, so the host is up but the process is not. This
            is also reported, without a preceding False, for a peer that was never reached.
        """

    def on_barred(self, node: NodeId) -> None:
        """Report that `node` rejects this node because it was removed from the cluster. Called on every dial."""

    def on_replaced(self, node: NodeId) -> None:
        """Report that `node` rejects this process because another process has its name. Called on every dial."""


class PeerTransport(Connections, Protocol):
    """A transport that carries frames between nodes. Every method except `send_now` must run in the event loop's thread."""

    async def start(self) -> None:
        """Start listening. Raises OSError if the address is in use, leaving nothing running."""

    async def stop(self) -> None:
        """Stop dialing, and close all connections and the listener. No callback runs afterwards."""

    def connect(self, node: NodeId, host: str, port: int) -> None:
        """Maintain one connection per lane to `node`, retrying indefinitely with jittered backoff from 50 ms to 1 s.

        Calling it again with the same address has no effect. A different address replaces the old one.
        """

    def disconnect(self, node: NodeId) -> None:
        """Stop dialing `node` and close the lanes to it, without a callback. Unknown nodes are ignored."""

    def bar(self, node: NodeId) -> None:
        """Fence a node that was removed from the cluster: disconnect it, and reject its connections from now on."""

    def send(self, node: NodeId, lane: Lane, frame: bytes) -> bool:
        """Queue a frame without blocking.

        Returns False, and counts the frame as dropped, if the lane is not connected or its buffer is full. Raises TooLarge,
        without queuing anything, if the frame is empty or longer than FRAME_BYTES_MAX.
        """

    def send_now(self, node: NodeId, lane: Lane, frame: bytes) -> None:
        """Write a small frame immediately. It is dropped if the lane is not connected or has other frames queued.

        Another thread may call this, but only while the event loop's thread runs code that cannot touch this transport.
        """

    def flush(self) -> None:
        """Write queued frames now instead of at the end of this event loop iteration.

        Call it before blocking the loop, for example with an fsync.
        """
