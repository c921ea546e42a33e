"""Surveys of shards that have lost their quorum."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import replace
from typing import Any

from cluster.ids import SYSTEM_SHARD, LogIndex, NodeId, ReplicaId, ShardId, Term
from cluster.shard.map.hashing import HASH_SPACE
from cluster.shard.recovery.plan import ShardRecovery
from cluster.shard.recovery.planner import plan_recovery
from cluster.shard.recovery.surveys import NOWHERE, ArchivedHistory, Ceilings, ShardStart, Survey, SurvivingReplica

LOST = (NodeId("lost1"), NodeId("lost2"), NodeId("lost3"), NodeId("lost4"), NodeId("lost5"))
CURRENT = (NodeId("current1"), NodeId("current2"))
"""The nodes with the shards that still have their quorum."""
Layout = dict[ShardId, tuple[int, int]]


def survey(
    node: NodeId, history: list[Layout], age: int, map_age: int, held: list[ShardId], voters: tuple[NodeId, ...]
) -> Survey:
    def replica(shard: ShardId, index: int, end: int, nodes: tuple[NodeId, ...]) -> SurvivingReplica:
        last = LogIndex(index + 1)
        return SurvivingReplica(shard, Term(1), Term(1), last, last, nodes, (), ReplicaId(9), "", NOWHERE, end)

    replicas = [replica(SYSTEM_SHARD, map_age, 0, (node, *LOST))]
    replicas += [replica(shard, age, history[age][shard][1], voters) for shard in held]
    mapped = {SYSTEM_SHARD: (0, 0), **history[map_age]}
    starts = tuple(ShardStart(shard, (history[age] | mapped)[shard][0], shard in mapped) for shard in {*mapped, *held})
    nobody, holders, ceilings = frozenset[NodeId](), dict.fromkeys(mapped, LOST[:3]), Ceilings(ReplicaId(9), Term(1), map_age)
    return Survey(node, nobody, nobody, frozenset(LOST), tuple(replicas), map_age, holders, nobody, NOWHERE, starts, ceilings)


PARENT, CHILD, MIDDLE = ShardId(1), ShardId(2), HASH_SPACE // 2
ONE_SPLIT: list[Layout] = [{PARENT: (0, HASH_SPACE)}, {PARENT: (0, MIDDLE), CHILD: (MIDDLE, HASH_SPACE)}]


def unsplit(node: str, last_index: int, **fields: Any) -> Survey:
    """A node that knows of the split, and has a replica of the parent that has not applied it."""
    found = survey(NodeId(node), ONE_SPLIT, 0, 1, [PARENT], (NodeId(node), *LOST[:2]))
    system, parent = found.replicas
    return replace(found, replicas=(system, replace(parent, last_index=LogIndex(last_index), **fields)))


def reserve(node: str, last_index: int, **fields: Any) -> Survey:
    return unsplit(node, last_index, detached=True, stopped=True, **fields)


def lost_child(surveys: list[Survey], archived: Sequence[ArchivedHistory] = ()) -> ShardRecovery:
    return next(each for each in plan_recovery(surveys, frozenset(LOST), archived=archived).shards if each.shard == CHILD)


def live_parent() -> list[Survey]:
    """The nodes on which the parent has regained its quorum, in a later timeline than that of the reserves."""
    found = [survey(node, ONE_SPLIT, 1, 1, [PARENT], (*CURRENT, LOST[0])) for node in CURRENT]
    return [replace(each, replicas=(each.replicas[0], replace(each.replicas[1], timeline=1))) for each in found]
