"""Decides from a peer's receipts whether this node's data reaches it.

A connection is stalled if a frame is outstanding and no byte has arrived for a while. That may be the fault of the connection,
which a firewall has forgotten, or of the path, which drops large packets. A new connection tells them apart, if it is made to
carry large packets. The path is blocked if that stalls too, or if the stalled connection cannot be replaced.

Invariants:
- Only the time between receipts counts, and at least RECEIPTS_MIN of them must show no progress. A node that is paused or busy
  sends or reads none, so a stall of either node is not mistaken for one of the connection.
- A path stays blocked until it has carried PADDING_BYTES, however many small messages pass.
"""

from __future__ import annotations

import math
from typing import Final

from cluster.node.core.peers.lanes import Lane
from cluster.node.core.peers.receipts import UNCONNECTED, Count, Counts

RECEIPTS_MIN: Final = 4
REPLACE_WAITS: Final = 3
"""The length of a stall, in waits, after which the connection would have been replaced if that were possible."""
PADDING_BYTES: Final = 16 * 1024
"""The amount of data that tests a path. It fills several packets, or a jumbo frame."""


class _Progress:
    """The progress of one lane's connection.

    arrived: what had arrived according to the latest receipt.
    awaited: the number of frames that had been sent when that receipt came.
    stalled_ms: for how long nothing has arrived although frames were outstanding.
    """

    __slots__ = ("arrived", "awaited", "stalled_ms")

    def __init__(self) -> None:
        self.arrived = UNCONNECTED
        self.awaited = 0
        self.stalled_ms = 0.0

    def record(self, sent: Count, received: Count, passed_ms: float) -> None:
        if received.connection != sent.connection:
            received = Count(sent.connection)
        if received.frames < self.awaited and received == self.arrived:
            self.stalled_ms += passed_ms
        else:
            self.stalled_ms = 0.0
        self.arrived = received
        self.awaited = sent.frames


class Delivery:
    """The state of the path from this node to one process of a peer.

    stalled_ms: the longest current stall among the connections.
    stalled: whether that has lasted so long that the connections should be replaced.
    suspect: whether the path has yet to pass a test, as after a stall.
    blocked: whether the path does not work.
    """

    __slots__ = ("_lanes", "_receipt_ms", "_test_from", "blocked", "stalled", "stalled_ms", "suspect")

    def __init__(self, *, suspect: bool = False) -> None:
        self.stalled_ms = 0.0
        self.stalled = False
        self.suspect = suspect
        self.blocked = False
        self._lanes = [_Progress() for _ in Lane]
        self._receipt_ms = -math.inf
        self._test_from = UNCONNECTED
        """What had arrived on the bulk lane during the latest stall. Only later data counts as a test."""

    def on_receipt(self, sent: Counts, received: Counts, wait_ms: float, now_ms: float) -> None:
        """Compare a receipt with what has been sent. wait_ms: how long a connection may go without progress."""
        passed_ms = min(now_ms - self._receipt_ms, wait_ms / RECEIPTS_MIN)
        self._receipt_ms = now_ms
        self.stalled_ms = 0.0
        for lane, lane_sent, lane_received in zip(self._lanes, sent, received, strict=True):
            lane.record(lane_sent, lane_received, passed_ms)
            self.stalled_ms = max(self.stalled_ms, lane.stalled_ms)

        if self.stalled_ms >= wait_ms:
            self._on_stall(wait_ms)
            return
        self.stalled = False
        if self.suspect and self._tested_bytes >= PADDING_BYTES:
            self.suspect = False
            self.blocked = False

    def _on_stall(self, wait_ms: float) -> None:
        again = self.suspect and not self.stalled
        if again or self.stalled_ms >= REPLACE_WAITS * wait_ms:
            self.blocked = True
        self.stalled = True
        self.suspect = True
        self._test_from = self._lanes[Lane.BULK].arrived

    @property
    def _tested_bytes(self) -> int:
        arrived = self._lanes[Lane.BULK].arrived
        if arrived.connection != self._test_from.connection:
            return arrived.size
        return arrived.size - self._test_from.size

    @property
    def verdict(self) -> bool | None:
        """The value of `Receipt.blocked`."""
        assert self.suspect or not self.blocked, "a blocked path stays suspect until it passes a test"
        if self.suspect and not self.blocked:
            return None
        return self.blocked

    @property
    def needs_padding(self) -> bool:
        """Whether the path must be tested, and the bulk lane has nothing in flight that would do so."""
        bulk = self._lanes[Lane.BULK]
        return self.suspect and not self.stalled and bulk.arrived.connection > 0 and bulk.arrived.frames >= bulk.awaited
