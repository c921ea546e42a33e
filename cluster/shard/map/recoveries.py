"""The audit log of quorum recoveries, in which an operator forced shards to continue without a majority.

It is kept in the system document, so that operators can later determine which data may be missing, and why.
"""

from __future__ import annotations

from collections.abc import Iterable

from msgspec import Struct

from cluster.ids import SYSTEM_SHARD, LogIndex, NodeId, ReplicaId, ShardId

IDS_SKIPPED = 1_000_000
"""The lost majority may have used more replica IDs, so a recovered replica's ID is the next multiple of this."""
RECOVERIES_KEPT_MAX = 100
"""The maximum number of recoveries kept. The oldest are dropped first, except for the last one of the system shard."""
RESTORED_BY = "moot backup restore"
"""The author of the record with which a restored cluster begins."""
RESTORED_FROM = "restored from the archive of cluster "
"""The reason in that record, up to the cluster ID."""


class RecoveredShard(Struct, frozen=True, array_like=True, gc=False):
    """The record of how one shard was recovered from quorum loss.

    source: the node whose replica the shard was recovered from.
    replica: the new ID of that replica.
    last_index: the end of that replica's log. Any later entries of the shard are lost.
    commit_index: the index up to which the replica knew its log to be committed.
    """

    shard: ShardId
    source: NodeId
    replica: ReplicaId
    last_index: LogIndex
    commit_index: LogIndex


class Recovery(Struct, frozen=True, array_like=True):
    """The record of one quorum recovery that an operator requested.

    at_ms: the time in Unix milliseconds.
    lost: the nodes that were declared permanently lost.
    dead: the shards with no surviving replica.
    """

    at_ms: int
    by: str
    reason: str
    lost: tuple[NodeId, ...]
    shards: tuple[RecoveredShard, ...]
    dead: tuple[ShardId, ...] = ()


def recovered_replica(highest: ReplicaId) -> ReplicaId:
    """Return the replica ID that a shard's last recovery assigned, or 0, given the highest ID that the shard has used."""
    return ReplicaId(highest // IDS_SKIPPED * IDS_SKIPPED)


def restored_from(record: Recovery) -> str:
    """Return the ID of the cluster whose archive a recorded restore read, or "" for the record of a recovery."""
    return record.reason.removeprefix(RESTORED_FROM) if record.by == RESTORED_BY else ""


def predecessors(recoveries: Iterable[Recovery]) -> list[str]:
    """Return the IDs of the clusters from which this one descends through restores."""
    return list(filter(None, map(restored_from, recoveries)))


def restored_ends(recoveries: Iterable[Recovery]) -> dict[ShardId, LogIndex]:
    """Return, by shard, the last entry that a restore has copied from an archive."""
    restores = [each for each in recoveries if each.by == RESTORED_BY]
    return {row.shard: row.last_index for restore in restores for row in restore.shards}


def recorded_system_fork(recoveries: Iterable[Recovery]) -> LogIndex:
    """Return the fork point of the system shard's last recorded recovery, or 0 if there is none."""
    forks = [row.last_index + 1 for each in recoveries for row in each.shards if row.shard == SYSTEM_SHARD]
    return LogIndex(forks[-1] if forks else 0)


def recorded_system_replica(recoveries: Iterable[Recovery]) -> ReplicaId:
    """Return the replica ID that the system shard's last recorded recovery assigned, or 0 if there is none."""
    replicas = [row.replica for each in recoveries for row in each.shards if row.shard == SYSTEM_SHARD]
    return ReplicaId(replicas[-1] if replicas else 0)
