"""Tracks how the bulk connection from each peer progresses, so that a slow response is not mistaken for a lost one.

Files, snapshots, history and code share that connection, and a response waits behind all earlier ones. Each kind of transfer
has its own timeout for a fast network, and extends it by `Wait.extension_ms`.

Invariant: the extension is bounded, so other traffic cannot postpone the retry of a lost request forever.
"""

from __future__ import annotations

import math
from collections.abc import Callable
from dataclasses import dataclass
from typing import Final

from cluster.foundation.window import NEAR_MS
from cluster.ids import NodeId
from cluster.raft.replication import THIN_BYTES_PER_MS

QUEUED_BYTES_MAX: Final = 16 * 1024 * 1024
"""The most that can be ahead of a response: the sender's buffer."""
MEASURED_BYTES_MIN: Final = 64 * 1024
"""A smaller frame says little about the link's rate."""
CHUNK_MS_MAX: Final = 20_000.0


class BulkLink:
    """The bulk connection from one peer.

    received_bytes, heard_ms: the total size of its frames, and when the latest one arrived.
    """

    __slots__ = ("_awaited_ms", "_chunk_ms", "_node", "_round_trip_ms", "heard_ms", "received_bytes")

    def __init__(self, node: NodeId, round_trip_ms: Callable[[NodeId], float]) -> None:
        self._node = node
        self._round_trip_ms = round_trip_ms
        self.received_bytes = 0
        self.heard_ms = -math.inf
        self._awaited_ms = math.inf
        """When the first request since the latest frame was sent."""
        self._chunk_ms = 0.0
        """How long this node waited for the latest large frame."""

    @property
    def round_trip_ms(self) -> float:
        """The network's round trip, or 0 if it is unknown."""
        return self._round_trip_ms(self._node)

    def transit_ms(self, size: int) -> float:
        """Return a generous estimate of the time in which the network carries a request, and a response of `size` bytes."""
        round_trip_ms = self.round_trip_ms
        assumed_ms = 0.0
        if round_trip_ms >= NEAR_MS:
            assumed_ms = 2 * round_trip_ms + size / THIN_BYTES_PER_MS  # a slower link shows in its first late chunk
        return max(assumed_ms, 2 * self._chunk_ms)

    def expect(self, size: int, now_ms: float) -> Wait:
        """Start waiting for a response of about `size` bytes."""
        self._awaited_ms = min(self._awaited_ms, now_ms)
        return Wait(self, size, now_ms, self.received_bytes, self.transit_ms(size))

    def note_frame(self, size: int, now_ms: float) -> None:
        """Record the arrival of a frame."""
        if size >= MEASURED_BYTES_MIN and self._awaited_ms <= now_ms:
            self._chunk_ms = min(now_ms - self._awaited_ms, CHUNK_MS_MAX)
        self._awaited_ms = math.inf
        self.received_bytes += size
        self.heard_ms = now_ms


@dataclass(frozen=True, slots=True)
class Wait:
    """The wait for one response on a bulk connection.

    transit_ms: fixed at the start, because nothing would wake the waiting task if a new measurement shortened its timeout.
    """

    link: BulkLink
    size: int
    began_ms: float
    received_before: int
    transit_ms: float

    @property
    def extension_ms(self) -> float:
        """How much longer than on a fast and idle network the response may take.

        Other frames restart the wait, but only by twice the time for which they would occupy a thin link.
        """
        link = self.link
        assert link.received_bytes >= self.received_before, "a new connection gets a new link, so the count never restarts"
        ahead_bytes = min(link.received_bytes - self.received_before, QUEUED_BYTES_MAX)
        queued_ms = min(2 * ahead_bytes / THIN_BYTES_PER_MS, max(0.0, link.heard_ms - self.began_ms))
        return queued_ms + self.transit_ms

    def ends_ms(self, timeout_ms: float) -> float:
        """Return when the wait times out, given its timeout on a fast and idle network."""
        return self.began_ms + timeout_ms + self.extension_ms


class BulkLinks:
    """The bulk connections from the peers with which this node has had a transfer.

    round_trip_ms: returns the network's round trip to a peer, or 0 if it is unknown.
    """

    def __init__(self, round_trip_ms: Callable[[NodeId], float] = lambda node: 0.0) -> None:
        self._round_trip_ms = round_trip_ms
        self._links: dict[NodeId, BulkLink] = {}

    def of(self, node: NodeId) -> BulkLink:
        """Return the connection from a peer."""
        if node not in self._links:
            self._links[node] = BulkLink(node, self._round_trip_ms)
        return self._links[node]

    def forget(self, node: NodeId) -> None:
        """Discard the measurements of a lost connection, whose outage would count as the time of a chunk."""
        self._links.pop(node, None)

    def note_frame(self, node: NodeId, size: int, now_ms: float) -> None:
        """Record the arrival of a frame, before its items are handled."""
        if node in self._links:
            self._links[node].note_frame(size, now_ms)
