"""Records a recovery from quorum loss: permanently removes the lost nodes and writes the new placements to the shard map.

The record is committed before the shards resume, so every recovery is recorded. The exception is the system shard, which must
be recovered first because it commits the record. The operator decides whether a node is lost.
"""

from __future__ import annotations

from typing import Annotated

from msgspec import UNSET, Meta, Struct, UnsetType
from msgspec.structs import replace

from cluster.errors import InvalidPayload
from cluster.foundation.config import SHARDS_MAX
from cluster.ids import SHARD_ID_MAX, SYSTEM_SHARD, LogIndex, NodeId, ReplicaId, ShardId, check_node
from cluster.raft.lineage import TIMELINES_PROTOCOL_VERSION
from cluster.shard.map import nodes as registry
from cluster.shard.map.map import MapState, Placement
from cluster.shard.map.recoveries import RECOVERIES_KEPT_MAX, RecoveredShard, Recovery, recorded_system_fork
from cluster.shard.model.cluster_metadata import ClusterMetadata, IsolatedCommand
from cluster.shard.system.known_access import KnownAccess, adopt

REASON_CHARACTERS_MAX = 1_000
VERSIONS_SKIPPED = 1_000_000
"""An upper bound on the versions that a lost majority of the system shard can have committed without the survivor. Skipping
this many makes every node accept the recovered shard's next version as newer.
"""
SYSTEM_RECORD_SEMANTICS = 4
"""The first log version that never drops the record of the system shard's last recovery."""

Number = Annotated[int, Meta(ge=0, le=(1 << 53) - 1)]


class Row(Struct, forbid_unknown_fields=True, frozen=True):
    """The surviving replica from which one shard is recovered: the request form of `RecoveredShard`."""

    shard: Annotated[int, Meta(ge=0, le=SHARD_ID_MAX)]
    source: str
    replica: Number
    last_index: Number
    commit_index: Number

    def to_stored(self) -> RecoveredShard:
        return RecoveredShard(
            ShardId(self.shard),
            NodeId(self.source),
            ReplicaId(self.replica),
            LogIndex(self.last_index),
            LogIndex(self.commit_index),
        )


class Recover(Struct, forbid_unknown_fields=True, frozen=True):
    """A request to record a recovery from quorum loss. See `Recovery` for its fields.

    next_shard, version: see `RecoveryPlan`. These two fields are sent only if all surviving nodes support them.
    known: what the survivors know about access. It is sent only with peer version 9, if the system shard was recovered.
    """

    by: Annotated[str, Meta(max_length=REASON_CHARACTERS_MAX)]
    reason: Annotated[str, Meta(min_length=1, max_length=REASON_CHARACTERS_MAX)]
    lost: Annotated[tuple[str, ...], Meta(max_length=registry.NODES_MAX)]
    shards: Annotated[tuple[Row, ...], Meta(max_length=SHARDS_MAX + 1)] = ()
    dead: Annotated[tuple[ShardId, ...], Meta(max_length=SHARDS_MAX + 1)] = ()
    next_shard: Annotated[int, Meta(ge=0, le=SHARD_ID_MAX)] = 0
    version: Number = 0
    known: KnownAccess | UnsetType = UNSET


def check(request: Recover) -> None:
    """Validate a request before it is logged. Raises InvalidName or InvalidPayload."""
    for node in (*request.lost, *[row.source for row in request.shards]):
        check_node(node)
    if set(request.lost).intersection(row.source for row in request.shards):
        raise InvalidPayload("a shard does not go on from a node that is lost")


def decide(request: Recover, now: ClusterMetadata, now_ms: int) -> ClusterMetadata:
    """Return the metadata after a recovery. Propagates errors from `cluster.shard.map.nodes.without`."""
    lost = tuple([NodeId(node) for node in sorted(set(request.lost))])
    rows = tuple([row.to_stored() for row in request.shards])
    skipped = VERSIONS_SKIPPED if any(row.shard == SYSTEM_SHARD for row in rows) else 1
    registered = lost
    if request.version:
        now = _above(now, request)
        # The recovered registry may predate a lost node. The record still names that node, which completes the recovery.
        registered = tuple([node for node in lost if registry.find(now.nodes, node) is not None or not now.nodes]) or lost
    if request.known is not UNSET:
        now = adopt(request.known, now, now_ms)
    kept = Recovery(now_ms, request.by, request.reason, lost, rows, request.dead)
    return replace(
        now,
        version=now.version + skipped,
        members_epoch=now.members_epoch + skipped,
        nodes=registry.without(now.nodes, registered, now_ms),
        shard_map=_move_to_survivors(now.shard_map, rows, skipped) if now.shard_map is not None else None,
        isolated=_still_there(now.isolated, rows),
        recoveries=_trim_log((*now.recoveries, kept), now.semantics),
    )


def _trim_log(recoveries: tuple[Recovery, ...], semantics: int) -> tuple[Recovery, ...]:
    """Drop the oldest record of a full log. The system shard's last recovery stays, or it would count as unfinished."""
    newest = recoveries[-RECOVERIES_KEPT_MAX:]
    if semantics >= SYSTEM_RECORD_SEMANTICS and recorded_system_fork(recoveries) and not recorded_system_fork(newest):
        return recoveries[0], *newest[1:]
    return newest


def _above(now: ClusterMetadata, request: Recover) -> ClusterMetadata:
    """Advance the metadata's versions past the copy of every survivor, which may stem from a history that is now lost."""
    shard_map = now.shard_map
    behind = max(0, request.version - 1 - now.version)
    return replace(
        now,
        version=now.version + behind,
        members_epoch=now.members_epoch + behind,
        shard_map=None if shard_map is None else replace(shard_map, version=shard_map.version + behind),
        next_shard=max(now.next_shard, request.next_shard),
        protocol=max(now.protocol, TIMELINES_PROTOCOL_VERSION),
    )


def _move_to_survivors(before: MapState, rows: tuple[RecoveredShard, ...], skipped: int) -> MapState:
    """Return the shard map with each survivor as its shard's only replica, regardless of what the lost majorities reported."""
    found = {row.shard: row for row in rows if row.replica}
    shards = []
    for shard in before.shards:
        row = found.get(shard.shard)
        if row is not None:
            placements = (Placement(row.replica, row.source),)
            configured = LogIndex(row.last_index + 1)
            shard = replace(shard, epoch=shard.epoch + 1, replicas=placements, configured=configured)
        shards.append(shard)
    next_replica = max(before.next_replica, *[row.replica + 1 for row in found.values()], 0)
    return replace(before, version=before.version + skipped, next_replica=next_replica, shards=tuple(shards))


def _still_there(isolated: tuple[IsolatedCommand, ...], rows: tuple[RecoveredShard, ...]) -> tuple[IsolatedCommand, ...]:
    """Drop the isolated commands that lie beyond the end of a survivor's log, because new entries will reuse those indexes."""
    ends = {row.shard: row.last_index for row in rows}
    return tuple([item for item in isolated if item.index <= ends.get(ShardId(item.shard), item.index)])
