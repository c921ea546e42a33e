"""Reports the replicas of this node that are still replaying their log, as after a restart, an election or a split."""

from __future__ import annotations

import math

from cluster.errors import StorageDamaged
from cluster.ids import LogIndex
from cluster.node.admin.context import AdminContext, Row, progress_row
from cluster.node.core.readiness import applies_unaided
from cluster.shard.model.entries import SPLIT_MARK, entry_time_ms
from cluster.shard.replica import ShardReplica
from cluster.shard.split import is_copying


def replaying_replicas(context: AdminContext) -> list[Row]:
    """Return `GetStatusResponse.replicas_replaying`."""
    uptime_ms = context.monotonic_ms() - context.started_ms
    started_ms = context.wall_ms() - uptime_ms
    rows = []
    for replica in filter(_has_backlog, context.core.replicas.values()):
        term, time_ms = _next_entry(replica)
        commit = replica.raft.commit_index
        row: Row = {"shard_id": replica.id, "applied_index": replica.applied, "commit_index": commit, "leads": replica.leads}
        if time_ms < started_ms:
            first = min(replica.stored.opened_at, replica.applied)
            rows.append(row | {"progress": progress_row(replica.applied - first, commit - first, uptime_ms)})
        elif term < replica.raft.term or is_copying(replica):  # any other backlog is load, which admission control bounds
            rows.append(row)
    return rows


def _has_backlog(replica: ShardReplica) -> bool:
    """Return whether a replica has committed entries that it will apply without an operator's help.

    A replay alternates between applying and waiting for compilations. ListHalted reports such a wait too, but a replica that
    resumes between the two calls would be in neither response.
    """
    return replica.applied < replica.raft.commit_index and applies_unaided(replica)


def _next_entry(replica: ShardReplica) -> tuple[float, float]:
    """Return the term and the timestamp of the entry that a replica applies next. Each is infinite if it is unknown."""
    index = LogIndex(replica.applied + 1)
    try:
        run = replica.raft.entries(index, index, 0)[0]
        payload = run.payloads[0]
        if not payload or payload[0] == SPLIT_MARK:
            return run.term, math.inf
        return run.term, entry_time_ms(payload)
    except StorageDamaged:  # apply finds this too, and halts
        return math.inf, math.inf
