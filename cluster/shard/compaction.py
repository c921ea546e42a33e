"""The truncation of a replica's log, and its retention for lagging followers.

Every replica retains its log up to a size and an age, because any replica may be the leader when a follower returns. A restart
does not read all of it: replay starts at the *replay point*, which follows the checkpoints.

Invariant: entries that are not yet included in a checkpoint are always retained.
"""

from __future__ import annotations

import math
from collections.abc import Iterable, Mapping
from dataclasses import dataclass
from functools import cached_property
from typing import TYPE_CHECKING, NamedTuple

from cluster.foundation.empty import NO_ENTRIES
from cluster.ids import SYSTEM_SHARD, LogIndex, ReplicaId
from cluster.raft.events import Compact
from cluster.shard.messages.ready import ReadyBuilder
from cluster.shard.persistence.snapshot import ShardMetadata
from cluster.shard.split import is_unconfirmed

if TYPE_CHECKING:
    from cluster.shard.replica import ShardReplica


@dataclass(frozen=True)
class CompactionConfig:
    """The thresholds for truncating logs.

    every_entries: the number of entries applied between attempts to advance the replay point.
    kept_entries: if set, each attempt also truncates the log to this many applied entries. Tests set it to force snapshots.
    lagging_entries: how far a follower may be behind a truncation for the leader to wait for it. `bytes_max` overrides this.
    bytes_max: the limit on the applied entries in all logs of a node (`cluster.node.core.retention.log_budget`).
    cached_bytes_max: the limit on the durable entries that all replicas of a node keep in memory.
    """

    every_entries: int = 2048
    kept_entries: int | None = None
    lagging_entries: int = 8192
    bytes_max: int = 128 * 1024 * 1024
    cached_bytes_max: int = 32 * 1024 * 1024

    @property
    def recent_entries(self) -> int:
        """The number of latest entries for which no checkpoint is due, so that active documents are written less often."""
        if self.kept_entries is None:
            return self.every_entries // 2
        return self.kept_entries

    @property
    def review_bytes(self) -> int:
        """The growth of the logs after which the limits in bytes are checked again."""
        return min(self.bytes_max, self.cached_bytes_max) // 8

    @cached_property
    def segment_bytes(self) -> int:
        """The precision with which the size of a log is known. It is cached so that all replicas share one integer."""
        return self.bytes_max // 8192


class SnapshotRetention(NamedTuple):
    """The log positions that a leader retains so that followers can replay the log after installing a snapshot.

    The value is immutable, and all replicas that are not sending a snapshot share `NOTHING_RETAINED`.

    sending: the snapshot point (the log index of the snapshot) of each follower whose transfer is running.
    interrupted: the snapshot point of each interrupted transfer. A transfer can resume only if the log still includes its
    snapshot point. The leader therefore retains the log from that point, up to the same number of entries as for a lagging
    follower.
    """

    sending: Mapping[ReplicaId, LogIndex] = NO_ENTRIES
    interrupted: Mapping[ReplicaId, LogIndex] = NO_ENTRIES

    def keep(self, follower: ReplicaId, point: LogIndex) -> SnapshotRetention:
        """Retain the log after `point` until `end` is called for this follower."""
        return SnapshotRetention({**self.sending, follower: point}, _without(self.interrupted, follower))

    def end(self, follower: ReplicaId, *, interrupted: bool) -> SnapshotRetention:
        """Record that a transfer has finished or was interrupted."""
        point = self.sending.get(follower)
        ended = self._replace(sending=_without(self.sending, follower))
        if not interrupted or point is None:
            return ended
        return ended._replace(interrupted={**self.interrupted, follower: point})

    def forget_before(self, old: LogIndex) -> SnapshotRetention:
        """Drop the interrupted transfers whose snapshot point is `old` or earlier. They will start over."""
        if not self.interrupted:
            return self
        return self._replace(interrupted={each: point for each, point in self.interrupted.items() if point > old} or NO_ENTRIES)

    def forget_interrupted(self) -> SnapshotRetention:
        """Drop all interrupted transfers, because another replica may resume them."""
        if not self.interrupted:
            return self
        return self._replace(interrupted=NO_ENTRIES)


NOTHING_RETAINED = SnapshotRetention()


def _without(points: Mapping[ReplicaId, LogIndex], follower: ReplicaId) -> Mapping[ReplicaId, LogIndex]:
    return {each: point for each, point in points.items() if each != follower} or NO_ENTRIES


def safe_floor(
    wanted: LogIndex,
    oldest_unsaved: LogIndex | None,
    followers: Iterable[LogIndex],
    snapshots: Iterable[LogIndex],
    config: CompactionConfig,
) -> LogIndex:
    """Return the highest index, at most `wanted`, up to which the log may be truncated.

    oldest_unsaved: the first entry that is not yet included in a checkpoint.
    followers: the match index of each follower. Empty unless this replica is the leader.
    snapshots: the snapshot points of outgoing transfers. Empty unless this replica is the leader.
    """
    floor = min((match for match in followers if match >= wanted - config.lagging_entries), default=wanted)
    floor = min([wanted, floor, *snapshots])
    if oldest_unsaved is None:
        return floor
    return min(floor, LogIndex(oldest_unsaved - 1))


class LogCompactor:
    """The part of a replica that decides how much of its log to retain."""

    __slots__ = ("_old", "_replica", "config", "looked_at", "overdue", "retention")

    def __init__(self, replica: ShardReplica, config: CompactionConfig) -> None:
        self._replica = replica
        self.config = config
        self.looked_at = replica.applied
        """The applied index at the last call of `compact`."""
        self._old = replica.applied
        """The index up to which the next call of `cut_old_log` truncates the log."""
        self.overdue = LogIndex(0)
        """The index up to which housekeeping truncates the log once the remaining checkpoints are written."""
        self.retention = NOTHING_RETAINED

    # -- snapshots ---------------------------------------------------------------------------------------------------

    def retain_for_transfer(self, follower: ReplicaId, point: LogIndex) -> None:
        """Retain the log after `point` while a snapshot is being sent to this follower."""
        self.retention = self.retention.keep(follower, point)

    def transfer_ended(self, follower: ReplicaId, *, failed: bool) -> None:
        """Release the log that a transfer needed. A leader keeps it after a failure, so that the transfer can resume."""
        self.retention = self.retention.end(follower, interrupted=failed and self._replica.leads)

    def role_changed(self) -> None:
        self.retention = self.retention.forget_interrupted()

    def snapshot_installed(self, index: LogIndex) -> None:
        self.looked_at = index

    @property
    def _snapshot_is_not_enough(self) -> bool:
        """Whether the log must be retained so that voters can catch up from it.

        No snapshots are sent while a divergence is undecided. An offline voter may also hold the only other copy of a new
        shard, or of code that this node is missing, in entries that it has not applied.
        """
        replica = self._replica
        seeks_code = replica.id == SYSTEM_SHARD and replica.services.programs.seeks_code
        return bool(replica.cache.unready.doubts.documents) or seeks_code or is_unconfirmed(replica)

    # -- truncation --------------------------------------------------------------------------------------------------

    @property
    def next_cut(self) -> LogIndex:
        """The index up to which housekeeping writes checkpoints ahead of the next truncation."""
        cut = self.looked_at + self.config.every_entries - self.config.recent_entries
        if cut >= self._replica.applied:  # active documents would be written twice, so only finish the previous truncation
            cut -= self.config.every_entries
        return LogIndex(max(cut, self.overdue))

    def retry_overdue(self, now_ms: float, turn: ReadyBuilder) -> None:
        """Repeat a truncation that had to wait for checkpoints."""
        if self.overdue and self._replica.health.may_apply:
            overdue = min(self.overdue, self._replica.applied)
            self.overdue = LogIndex(0)
            self.compact(now_ms, turn, overdue)

    def cut_old_log(self, now_ms: float, turn: ReadyBuilder) -> bool:
        """Truncate the entries that were applied before the previous call, however few.

        Return whether the log still had any.
        """
        replica = self._replica
        old = min(self._old, replica.applied)  # a snapshot may have lowered the applied index
        self._old = replica.applied

        lasts = old > replica.log.snapshot.index
        if lasts and replica.health.may_apply:
            self.retention = self.retention.forget_before(old)
            self.compact(now_ms, turn, old)
        return lasts

    def compact(self, now_ms: float, turn: ReadyBuilder, old: LogIndex | None = None) -> None:
        """Advance the replay point as far as the checkpoints allow, and truncate the log up to `old`."""
        replica = self._replica
        self.looked_at = replica.applied
        wanted = LogIndex(max(replica.applied - self.config.recent_entries, old or 0))
        if wanted <= replica.log.snapshot.index or self._snapshot_is_not_enough:
            return
        self._write_checkpoints(wanted, old, turn)

        followers: list[LogIndex] = []
        snapshots: list[LogIndex] = []
        if replica.leads:
            followers = [*replica.raft.progress.values(), *self.retention.interrupted.values()]
            snapshots = list(self.retention.sending.values())
        floor = safe_floor(wanted, replica.cache.oldest_unsaved(), followers, snapshots, self.config)

        if self.config.kept_entries is None:
            self._advance_replay_point(wanted, turn)
            # Without the first entry, a new replica receives a snapshot instead of running every command again.
            floor = LogIndex(min(floor, max(old or 1, replica.log_size.skipped)))
        if replica.archive is not None:
            floor = replica.archive.floor(floor)
        if floor > replica.log.snapshot.index:
            self._truncate_log(floor, now_ms, turn)

    def shrink_log(self, floor: LogIndex, now_ms: float, turn: ReadyBuilder) -> bool:
        """Truncate the log up to `floor`, even if followers need those entries, but only as far as a snapshot can replace it.

        Return False if more documents must be checkpointed first, in which case the caller calls again.
        """
        replica = self._replica
        replica.cache.save_on_return(floor)  # the caller's next attempt gets further
        floor = min(floor, replica.settled, LogIndex(replica.cache.unready.oldest_missed - 1))
        if replica.archive is not None:
            floor = replica.archive.floor(floor)

        may_shrink = replica.health.may_apply and replica.cache.writes_checkpoints and not self._snapshot_is_not_enough
        if floor <= replica.log.snapshot.index or not may_shrink:
            return True
        if not replica.save_some(floor, turn):
            return False

        for peer in replica.raft.behind:  # Raft retains the log for as long as it expects a peer to install a snapshot
            replica.snapshot_failed(peer, now_ms, turn)
        self._truncate_log(floor, now_ms, turn)
        return True

    def save_metadata(self, replay_point: LogIndex, turn: ReadyBuilder) -> None:
        """Store the shard's time, and the entry after which a restart replays the log."""
        replica = self._replica
        metadata = ShardMetadata(replica.time_ms)
        if replay_point > replica.log.snapshot.index:
            metadata = ShardMetadata(replica.time_ms, replay_point, replica.log_size.outline())
        replica.stored.save_metadata(metadata, turn)

    def _write_checkpoints(self, wanted: LogIndex, old: LogIndex | None, turn: ReadyBuilder) -> None:
        """Write some of the checkpoints that lack entries up to `wanted`. If any still lacks `old`, housekeeping continues."""
        replica = self._replica
        cache = replica.cache
        if not old:
            cache.save_older_than(wanted, turn.batch, replica.log_size.after(replica.stored.replay_point))
            return

        cache.save_older_than(wanted, turn.batch, math.inf)
        if cache.writes_checkpoints and any(0 < live.first_unsaved <= old for live in cache.ahead_of_checkpoints()):
            self.overdue = max(self.overdue, old)

    def _advance_replay_point(self, wanted: LogIndex, turn: ReadyBuilder) -> None:
        """Exclude the checkpointed entries up to `wanted` from future replays, and evict them from memory."""
        replica = self._replica
        durable = min(wanted, replica.raft.persisted_index)
        point = safe_floor(durable, replica.cache.oldest_unsaved(), (), (), self.config)
        if replica.archive is not None:  # replay measures the archive's backlog
            point = replica.archive.floor(point)

        if point > replica.stored.replay_point:
            replica.cache.note_written(point, turn.batch)
            self.save_metadata(point, turn)
            replica.raft.trim(replica.log_size.after(point))

    def _truncate_log(self, floor: LogIndex, now_ms: float, turn: ReadyBuilder) -> None:
        self.save_metadata(self._replica.stored.replay_point, turn)
        self._replica.handle(Compact(floor), now_ms, turn)
