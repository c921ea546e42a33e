"""Records that shards are recovered without a majority: removes the lost nodes for ever, and puts the new places into the map.

This is decided before the shards continue, so every recovery is on record. Only the system shard itself must be recovered
first, because it decides. The operator decides whether a node is lost.
"""

from __future__ import annotations

from typing import Annotated

from msgspec import Meta, Struct
from msgspec.structs import replace

from cluster.config import SHARDS_MAX
from cluster.errors import InvalidPayload
from cluster.ids import SHARD_ID_MAX, SYSTEM_SHARD, LogIndex, NodeId, ReplicaId, ShardId, check_node
from cluster.raft.lineage import LINES_PROTOCOL_VERSION
from cluster.shard.model.cluster_metadata import ClusterMetadata, Isolated
from cluster.shardmap import nodes as registry
from cluster.shardmap.map import MapState, Placement
from cluster.shardmap.recoveries import RECOVERIES_KEPT_MAX, RecoveredShard, Recovery

REASON_CHARACTERS_MAX = 1_000
VERSIONS_SKIPPED = 1_000_000
"""More versions than a lost majority of the system shard can have decided without the survivor knowing. So every node takes the
next version of the recovered shard as newer."""

Number = Annotated[int, Meta(ge=0, le=(1 << 53) - 1)]


class Row(Struct, forbid_unknown_fields=True, frozen=True):
    """One shard: see RecoveredShard."""

    shard: Annotated[int, Meta(ge=0, le=SHARD_ID_MAX)]
    source: str
    replica: Number
    last_index: Number
    commit_index: Number

    def kept(self) -> RecoveredShard:
        """The shard as it is stored."""
        return RecoveredShard(
            ShardId(self.shard),
            NodeId(self.source),
            ReplicaId(self.replica),
            LogIndex(self.last_index),
            LogIndex(self.commit_index),
        )


class Recover(Struct, forbid_unknown_fields=True, frozen=True):
    """See Recovery. next_shard, version: see `RecoveryPlan`. They are sent only while all surviving nodes know them."""

    by: Annotated[str, Meta(max_length=REASON_CHARACTERS_MAX)]
    reason: Annotated[str, Meta(min_length=1, max_length=REASON_CHARACTERS_MAX)]
    lost: Annotated[tuple[str, ...], Meta(max_length=registry.NODES_MAX)]
    shards: Annotated[tuple[Row, ...], Meta(max_length=SHARDS_MAX + 1)] = ()
    dead: Annotated[tuple[ShardId, ...], Meta(max_length=SHARDS_MAX + 1)] = ()
    next_shard: Annotated[int, Meta(ge=0, le=SHARD_ID_MAX)] = 0
    version: Number = 0


def check(request: Recover) -> None:
    """Check a request before it is logged. Raises InvalidName or InvalidPayload."""
    for node in (*request.lost, *[row.source for row in request.shards]):
        check_node(node)
    if set(request.lost).intersection(row.source for row in request.shards):
        raise InvalidPayload("a shard does not go on from a node that is lost")


def decide(request: Recover, now: ClusterMetadata, now_ms: int) -> ClusterMetadata:
    """The decisions after a recovery. Raises what `cluster.shardmap.nodes.without` raises."""
    lost = tuple([NodeId(node) for node in sorted(set(request.lost))])
    rows = tuple([row.kept() for row in request.shards])
    skipped = VERSIONS_SKIPPED if any(row.shard == SYSTEM_SHARD for row in rows) else 1
    if request.version:
        now = _above(now, request)
        lost = tuple([node for node in lost if registry.find(now.nodes, node) is not None or not now.nodes]) or lost
    kept = Recovery(now_ms, request.by, request.reason, lost, rows, request.dead)
    return replace(
        now,
        version=now.version + skipped,
        members_epoch=now.members_epoch + skipped,
        nodes=registry.without(now.nodes, lost, now_ms),
        shard_map=_moved(now.shard_map, rows, skipped) if now.shard_map is not None else None,
        isolated=_still_there(now.isolated, rows),
        recoveries=(*now.recoveries, kept)[-RECOVERIES_KEPT_MAX:],
    )


def _above(now: ClusterMetadata, request: Recover) -> ClusterMetadata:
    """Decisions that every survivor takes for newer than its copy, which may be from a history that is lost now."""
    shard_map, behind = now.shard_map, max(0, request.version - 1 - now.version)
    return replace(
        now,
        version=now.version + behind,
        members_epoch=now.members_epoch + behind,
        shard_map=None if shard_map is None else replace(shard_map, version=shard_map.version + behind),
        next_shard=max(now.next_shard, request.next_shard),
        protocol=max(now.protocol, LINES_PROTOCOL_VERSION),
    )


def _moved(before: MapState, rows: tuple[RecoveredShard, ...], skipped: int) -> MapState:
    """The map with the survivors as the only replicas, whatever the lost majorities had reported."""
    found = {row.shard: row for row in rows if row.replica}
    shards = []
    for shard in before.shards:
        row = found.get(shard.shard)
        if row is not None:
            places, configured = (Placement(row.replica, row.source),), LogIndex(row.last_index + 1)
            shard = replace(shard, epoch=shard.epoch + 1, replicas=places, configured=configured)
        shards.append(shard)
    next_replica = max(before.next_replica, *[row.replica + 1 for row in found.values()], 0)
    return replace(before, version=before.version + skipped, next_replica=next_replica, shards=tuple(shards))


def _still_there(isolated: tuple[Isolated, ...], rows: tuple[RecoveredShard, ...]) -> tuple[Isolated, ...]:
    """The isolated commands without those after the end of a survivor's log. There will be other entries at these indexes."""
    ends = {row.shard: row.last_index for row in rows}
    return tuple([item for item in isolated if item.index <= ends.get(ShardId(item.shard), item.index)])
