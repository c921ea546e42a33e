"""The intervals, timeouts and rate limits of the node core."""

from __future__ import annotations

import math
from dataclasses import dataclass, field

from cluster.node.core.archiving.config import ArchiveConfig
from cluster.node.core.snapshot.sender import CHUNK_BYTES
from cluster.shard.files.state import HOLD_MS
from cluster.shard.placement.rules import PlacementRules

TOMBSTONES_KEPT_MS = 24 * 3600 * 1000
"""Long enough for idempotency keys to expire, and for feeds and sending documents to learn of an erasure."""

HEARTBEATS_MIN_PATIENT = 6
"""The minimum election timeout, in heartbeat intervals, at which acknowledgements may be delayed until the next round.

With that delay, a leader's information about a follower can be two rounds and two messages old.
"""

STEP_TIMEOUTS_MAX = 10
"""The number of election timeouts that one blocking step may take before the node counts as stuck.

Loading a document of 250,000 rows takes two to five seconds, and a new leader would take just as long.
"""


@dataclass(frozen=True, slots=True)
class CoreConfig:
    """The tunable settings of the node core.

    heartbeat_ms: the interval between heartbeat rounds.
    election_timeout_ms: the election timeout. A node also gives up leadership if a disk write takes longer than this timeout.
    step_slice_ms, apply_slice_ms: how long Raft processing and the applying of entries, respectively, may run before they yield
    to heartbeats and new messages.
    snapshot_bytes_per_second: the combined rate limit for sending snapshots and history to all peers.
    snapshot_chunk_bytes: the size of one snapshot chunk.
    placement: the rules for automatic placement, or None for manual placement only.
    archive: the archive settings, or None if the cluster has no archive.
    log_kept_ms: the minimum time for which a log entry is kept once it is no longer needed. The maximum is twice this time.
    history_ms: the age after which commands may be deleted from a document's history.
    tombstones_kept_ms: the time after which the tombstone of an erased document is purged.
    uploads_kept_ms: the time after which an uploaded file that no document references is deleted.
    ring_pause_ms: the minimum interval between two runs of a shard's scheduled work, such as alarms, so that one shard's
    backlog cannot starve the others.
    """

    heartbeat_ms: float = 100.0
    election_timeout_ms: float = 1_000.0
    step_slice_ms: float = 20.0
    apply_slice_ms: float = 5.0
    snapshot_bytes_per_second: int = 64 * 1024 * 1024
    snapshot_chunk_bytes: int = CHUNK_BYTES
    placement: PlacementRules | None = None
    archive: ArchiveConfig | None = None
    log_kept_ms: float = field(default=24 * 3600 * 1000.0, kw_only=True)
    history_ms: float = field(default=math.inf, kw_only=True)
    tombstones_kept_ms: float = field(default=TOMBSTONES_KEPT_MS, kw_only=True)
    uploads_kept_ms: int = field(default=HOLD_MS, kw_only=True)
    ring_pause_ms: float = field(default=10.0, kw_only=True)

    @property
    def step_ms_max(self) -> float:
        """The longest blocking step through which a node keeps its leaderships. After that, its heartbeats stop."""
        return STEP_TIMEOUTS_MAX * self.election_timeout_ms

    @property
    def hasty(self) -> bool:
        """Whether the election timeout is so short that heartbeats must be acknowledged immediately."""
        return self.election_timeout_ms < HEARTBEATS_MIN_PATIENT * self.heartbeat_ms

    def beat_due_ms(self, due_ms: float, now_ms: float) -> float:
        """Return when to send the round that is due at `due_ms`, given that a peer's heartbeat has just arrived.

        A round that is due within half an interval is sent immediately. This synchronizes the rounds of all nodes, so idle
        nodes wake each other less often. Half an interval suffices, because of any two nodes, one always receives the other's
        heartbeat within that window.
        """
        return now_ms if due_ms - now_ms <= self.heartbeat_ms / 2 else due_ms
