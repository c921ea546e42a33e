"""Heartbeat pacing, which keeps a node's idle traffic independent of the size of the cluster.

A node depends on a peer if they share a Raft group, or if its clients use that peer. Each heartbeat states whether its sender
depends on the receiver. If neither depends on the other, both pause between heartbeats, and announce each pause so that it does
not count as silence. The pauses are staggered so that about one ends per round. A changed leader list is sent regardless.

Either node ends the pauses by stating that it depends on the other. It also does so when a heartbeat or a reply is late, so
failures and recoveries are always observed at the full rate.

Invariant: pauses affect only failure detection. Leases, reads and CheckQuorum use the actual times of heartbeats.
"""

from __future__ import annotations

import math
from collections import Counter
from dataclasses import dataclass

from cluster.ids import NodeId

FULL_RATE_NODES_MAX = 7
"""Clusters up to this size send every round to every peer, because most of their nodes share a group anyway."""

PAUSE_TIMEOUTS_MIN = 2
"""The shortest pause, in election timeouts."""


@dataclass(slots=True)
class Pace:
    """The heartbeat rate between this node and one peer.

    relaxed: whether this node last stated that it does not depend on the peer.
    peer_relaxed: whether the peer last stated that it does not depend on this node.
    paused_until_ms: when this node's latest pause ends.
    expected_ms: when the peer's latest pause ends, or when its latest heartbeat arrived if that is later.
    """

    relaxed: bool = False
    peer_relaxed: bool = False
    paused_until_ms: float = -math.inf
    expected_ms: float = -math.inf

    def on_heartbeat(self, relaxed: bool | None, pause_ms: int, now_ms: float) -> None:
        """Process the pacing fields of a heartbeat. If `relaxed` is None, earlier statements remain valid."""
        if relaxed is None:
            self.expected_ms = max(self.expected_ms, now_ms)
            return
        self.peer_relaxed = relaxed
        self.expected_ms = now_ms + max(pause_ms, 0) if self.relaxed else now_ms
        if not relaxed:
            self.resume(now_ms)

    def state(self, relaxed: bool, now_ms: float) -> None:
        """Record this node's statement in the current round. If it depends on the peer, the pauses of both end now."""
        self.relaxed = relaxed
        if not relaxed:
            self.expected_ms = min(self.expected_ms, now_ms)
            self.resume(now_ms)

    def resume(self, now_ms: float) -> None:
        """End this node's pause."""
        self.paused_until_ms = min(self.paused_until_ms, now_ms)


class Pacer:
    """Tracks the peers on which this node depends, and schedules the pauses toward the others.

    peers: the other nodes of the cluster.
    shared_groups: for each node, the number of local replicas whose configuration includes it.
    """

    def __init__(self, peers: list[NodeId], shared_groups: Counter[NodeId], heartbeat_ms: float, timeout_ms: float) -> None:
        self._peers = peers
        self._shared_groups = shared_groups
        self._heartbeat_ms = heartbeat_ms
        self._timeout_ms = timeout_ms
        self._last_end_ms = -math.inf
        self.late_ms = timeout_ms / 2
        """The delay after which a heartbeat or a reply counts as late."""
        self.wanted: set[NodeId] = set()
        """Further peers on which this node depends in the next round. Each round clears the set."""

    @property
    def enabled(self) -> bool:
        """Whether the cluster is large enough for pacing."""
        return len(self._peers) + 1 > FULL_RATE_NODES_MAX

    def neighbors(self) -> set[NodeId]:
        """Return the peers that share a Raft group with this node."""
        return {node for node in self._peers if self._shared_groups.get(node)}

    def unneeded_peers(self) -> set[NodeId]:
        """Return the members of the cluster on which this node does not depend. Only heartbeats to members are paused."""
        return {node for node in self._peers if not self._shared_groups.get(node)} - self.wanted

    def schedule_pause(self, now_ms: float) -> float:
        """Return when a pause that begins now ends: one round after the previous one, if possible."""
        latest_ms = now_ms + len(self._peers) * self._heartbeat_ms  # pauses that ended early must not lengthen later ones
        earliest_ms = now_ms + PAUSE_TIMEOUTS_MIN * self._timeout_ms
        self._last_end_ms = max(earliest_ms, min(self._last_end_ms + self._heartbeat_ms, latest_ms))
        return self._last_end_ms
