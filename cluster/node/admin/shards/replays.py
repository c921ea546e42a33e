"""Reports the replicas of this node that are still replaying their log, as after a restart, an election or a split."""

from __future__ import annotations

from contextlib import suppress

from cluster.errors import StorageDamaged
from cluster.ids import LogIndex
from cluster.node.admin.context import AdminContext, Row
from cluster.shard.faults.parking import PURGE_WAITS, SPLIT_WAITS
from cluster.shard.health import HealthEvent
from cluster.shard.model.entries import SPLIT_MARK, entry_time_ms
from cluster.shard.replica import ShardReplica
from cluster.shard.split import is_copying


def replaying_replicas(context: AdminContext) -> list[Row]:
    """Return `GetStatusResponse.replicas_replaying`."""
    started_ms = context.wall_ms() - (context.monotonic_ms() - context.started_ms)
    return [
        {"shard_id": each.id, "applied_index": each.applied, "commit_index": each.raft.commit_index, "leads": each.leads}
        for each in context.core.replicas.values()
        if _has_backlog(each) and (is_copying(each) or _is_old(each, LogIndex(each.applied + 1), started_ms))
    ]


def _has_backlog(replica: ShardReplica) -> bool:
    """Return whether a replica has committed entries that it will apply without an operator's help.

    A replay alternates between applying and waiting for compilations. ListHalted reports such a wait too, but a replica that
    resumes between the two calls would be in neither response.
    """
    health = replica.health
    if replica.applied >= replica.raft.commit_index or health.stalled in (SPLIT_WAITS, PURGE_WAITS):
        return False
    return health.may_apply or health.after(HealthEvent.RETRY).may_apply


def _is_old(replica: ShardReplica, index: LogIndex, started_ms: float) -> bool:
    """Return whether an entry was logged before the current term, or before this process started.

    A backlog of later entries is ordinary load, which admission control bounds.
    """
    with suppress(StorageDamaged):  # apply finds this too, and halts
        run = replica.raft.entries(index, index, 0)[0]
        payload = run.payloads[0]
        if run.term < replica.raft.term:
            return True
        return bool(payload) and payload[0] != SPLIT_MARK and entry_time_ms(payload) < started_ms
    return False
