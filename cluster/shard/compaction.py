"""Log retention for lagging followers. Entries that are not yet included in a checkpoint are always retained.

Every replica retains its log up to a size and an age, because any replica may be the leader when a follower returns. A restart
does not read all of it: replay starts at the *replay point*, which follows the checkpoints.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from dataclasses import dataclass
from typing import NamedTuple

from cluster.foundation.empty import NO_ENTRIES
from cluster.ids import LogIndex, ReplicaId


@dataclass(frozen=True, slots=True)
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
        return self.every_entries // 2 if self.kept_entries is None else self.kept_entries

    @property
    def review_bytes(self) -> int:
        """The growth of the logs after which the limits in bytes are checked again."""
        return min(self.bytes_max, self.cached_bytes_max) // 8

    @property
    def segment_bytes(self) -> int:
        """The precision with which the size of a log is known."""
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
        return ended._replace(interrupted={**self.interrupted, follower: point}) if interrupted and point is not None else ended

    def forget_before(self, old: LogIndex) -> SnapshotRetention:
        """Drop the interrupted transfers whose snapshot point is `old` or earlier. They will start over."""
        if not self.interrupted:
            return self
        return self._replace(interrupted={each: point for each, point in self.interrupted.items() if point > old} or NO_ENTRIES)

    def forget_interrupted(self) -> SnapshotRetention:
        """Drop all interrupted transfers, because another replica may resume them."""
        return self._replace(interrupted=NO_ENTRIES) if self.interrupted else self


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
    return floor if oldest_unsaved is None else min(floor, LogIndex(oldest_unsaved - 1))
