"""The intervals, timeouts and rates of a pump."""

from __future__ import annotations

import math
from dataclasses import dataclass, field

from cluster.core.archiving.config import ArchiveConfig
from cluster.core.snapshot.sender import CHUNK_BYTES
from cluster.placement.rules import PlacementRules
from cluster.shard.model.files import HOLD_MS

HEARTBEATS_MIN_PATIENT = 6
"""If acknowledgements wait for the next round, a leader's knowledge of a follower is up to two rounds and two messages old. The
election timeout must be at least this many heartbeats then.
"""

STEP_TIMEOUTS_MAX = 10
"""A step may take this many election timeouts before the node counts as stuck. Loading a document of 250,000 rows takes two to
five seconds, and the next leader would need as long for it.
"""


@dataclass(frozen=True, slots=True)
class CoreConfig:
    """heartbeat_ms: time between two rounds of heartbeats.
    election_timeout_ms: a node whose disk write takes longer than this gives up leadership.
    step_slice_ms, apply_slice_ms: Raft and apply pause after this time, so that heartbeats and new messages are not delayed.
    snapshot_bytes_per_second: limit for snapshots and history to all peers together. snapshot_chunk_bytes: size of one chunk.
    placement: rules of automatic placement. None: replicas are placed only by hand.
    archive: None: the cluster has no archive.
    log_kept_ms: log entries that nobody needs are deleted after this time, at the latest after twice as long.
    history_ms: commands that are older may be deleted from the history of their documents.
    uploads_kept_ms: uploaded files that no document names are erased after this time.
    ring_pause_ms: between two looks at what is due in one shard: a shard with a backlog leaves room for everybody else.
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
    uploads_kept_ms: int = field(default=HOLD_MS, kw_only=True)
    ring_pause_ms: float = field(default=10.0, kw_only=True)

    @property
    def step_ms_max(self) -> float:
        """A node keeps its shards through one step of this length. After that it falls silent, and others take over."""
        return STEP_TIMEOUTS_MAX * self.election_timeout_ms

    @property
    def hasty(self) -> bool:
        """Whether every heartbeat must be acknowledged at once. If the election timeout is long enough, acknowledgements can
        wait for the next round of the answering node.
        """
        return self.election_timeout_ms < HEARTBEATS_MIN_PATIENT * self.heartbeat_ms

    def beat_due_ms(self, due_ms: float, now_ms: float) -> float:
        """When a round that is due at `due_ms` should leave, now that a peer's heartbeat came: at once, if it is due within
        half an interval. So the rounds of all nodes soon happen together, and idle nodes wake each other less often. Half an
        interval is enough: one of two nodes always hears the other within it.
        """
        return now_ms if due_ms - now_ms <= self.heartbeat_ms / 2 else due_ms
