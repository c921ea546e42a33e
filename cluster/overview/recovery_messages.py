"""Converts between the messages of admin.proto and the types of the recovery planner."""

from __future__ import annotations

from collections.abc import Iterable
from typing import Any

from cluster.ids import LogIndex, NodeId, ReplicaId, ShardId, Term
from cluster.placement.recovery import ShardRecovery, ShardStart, Survey, SurvivingReplica


def survey_of(answer: Any) -> Survey:
    """The survey in an answer of AdminService.SurveyReplicas."""
    return Survey(
        NodeId(answer.node_id),
        _names(answer.heard),
        _names(answer.barred),
        _names(answer.known),
        tuple([_replica(each) for each in answer.replicas]),
        answer.shard_map_version,
        {ShardId(each.shard_id): tuple(map(NodeId, each.node_ids)) for each in answer.shards},
        _names(answer.removed),
        LogIndex(answer.recorded),
        tuple([ShardStart(ShardId(each.shard_id), each.start, each.reported) for each in answer.starts]),
    )


def _names(nodes: Iterable[str]) -> frozenset[NodeId]:
    return frozenset(map(NodeId, nodes))


def _replica(each: Any) -> SurvivingReplica:
    return SurvivingReplica(
        ShardId(each.shard_id),
        Term(each.term),
        Term(each.last_term),
        LogIndex(each.last_index),
        LogIndex(each.commit_index),
        tuple(map(NodeId, each.voters)),
        tuple(map(NodeId, each.outgoing)),
        ReplicaId(each.highest_replica_id),
        each.unwell,
        LogIndex(each.recovered),
        each.end,
    )


def fields_of(each: ShardRecovery) -> dict[str, Any]:
    """The message of admin.proto for one recovered shard."""
    return {
        "shard_id": each.shard,
        "source": each.source,
        "replica_id": each.replica,
        "term": each.term,
        "last_term": each.last_term,
        "last_index": each.last_index,
        "commit_index": each.commit_index,
    }
