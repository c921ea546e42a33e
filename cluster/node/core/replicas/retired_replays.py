"""Schedules the replay of a retired copy whose unapplied entries a running replica is missing from its history.

The copy gets new labels afterward. The next round of queries offers them to the replicas, which then fetch the new rows.
"""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass

from msgspec.structs import replace

from cluster.errors import ApplyHalted, StorageDamaged
from cluster.errors.obstacles import DocumentNotReady
from cluster.ids import ShardId
from cluster.node.core.context import CoreContext
from cluster.node.core.node_metadata import ReplicaRecord
from cluster.node.core.replicas.labels import labels_after_replay
from cluster.node.core.replicas.retired_store import CopyRelocator
from cluster.node.core.snapshot.retired_history import ReplayStatus
from cluster.node.core.snapshot.retired_replay import RetiredReplay
from cluster.raft.messages import SnapshotMeta
from cluster.shard.faults.salvage import ReadSalvage, Salvage
from cluster.shard.map.map import Shard
from cluster.shard.messages.copies import Label

OpenReplay = Callable[[Shard, ShardId, Salvage, SnapshotMeta], RetiredReplay]

STALLS_MAX = 30
"""How many requests may find a replay without its code or disk space, before the copy serves only the rows that it has."""


@dataclass(slots=True)
class _Progress:
    """The progress of the copy with these labels. Its storage ID may later belong to another copy."""

    labels: tuple[Label, ...]
    replay: RetiredReplay | None = None
    stalls: int = 0


class RetiredReplays:
    """The unfinished replays of a node's retired copies."""

    def __init__(self, context: CoreContext, aside: CopyRelocator, read_salvage: ReadSalvage, open_replay: OpenReplay) -> None:
        self._turn = context.turn
        self._aside = aside
        self._read_salvage = read_salvage
        self._open_replay = open_replay
        self._progress: dict[ShardId, _Progress] = {}

    def step(self, storage_id: ShardId, committed: SnapshotMeta, now_ms: float) -> ReplayStatus:
        """Apply the next entry of the copy with this storage ID, if `committed` includes it. Call at most once per turn."""
        record = dict(self._aside.retired_copies())[storage_id]
        progress = self._progress.get(storage_id)
        if progress is None or progress.labels != record.labels:
            progress = self._progress[storage_id] = _Progress(record.labels or ())

        status = self._apply_next(storage_id, record, progress, committed, now_ms)
        if status is ReplayStatus.RUNNING:
            return status

        replay = progress.replay
        progress.replay = None
        progress.stalls += 1
        if status is ReplayStatus.STALLED and progress.stalls < STALLS_MAX:
            return status

        del self._progress[storage_id]
        if replay is not None:
            self._aside.update(
                storage_id, replace(record, labels=labels_after_replay(progress.labels, record.shard, replay.applied))
            )
        return ReplayStatus.ENDED

    def _apply_next(
        self, storage_id: ShardId, record: ReplicaRecord, progress: _Progress, committed: SnapshotMeta, now_ms: float
    ) -> ReplayStatus:
        if self._aside.lacks_room or self._aside.is_moving(storage_id):
            return ReplayStatus.STALLED

        try:
            if progress.replay is None:
                salvage = self._read_salvage(storage_id, record.first)
                if not isinstance(salvage, Salvage):
                    return ReplayStatus.ENDED
                progress.replay = self._open_replay(record.shard, storage_id, salvage, committed)
            replay = progress.replay
            if replay.applied >= replay.last or replay.applied + 1 == record.halted_at:
                return ReplayStatus.ENDED
            replay.apply_next(now_ms, self._turn)
        except DocumentNotReady:
            return ReplayStatus.STALLED
        except (ApplyHalted, StorageDamaged):
            return ReplayStatus.ENDED  # the copy stays uncovered, and is reported
        return ReplayStatus.RUNNING

    def forget_destroyed(self) -> None:
        """Drop the replays of copies that no longer exist. Called by housekeeping."""
        if self._progress:
            self._progress = {
                storage_id: self._progress[storage_id]
                for storage_id, _ in self._aside.retired_copies()
                if storage_id in self._progress
            }
