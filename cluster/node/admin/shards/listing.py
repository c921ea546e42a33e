"""Reports this node's view of the shards: their hash ranges, leaders, replicas and configurations."""

from __future__ import annotations

from cluster.gossip.messages import State
from cluster.ids import ShardId
from cluster.node.admin.context import AdminContext, Row, find_shard, in_pieces, named_document, no_replica
from cluster.node.core.node_core import NodeCore
from cluster.shard.map.hashing import key_hash
from cluster.shard.map.map import Shard
from cluster.shard.placement.move import ConfigurationStatus, Member


async def list_shards(context: AdminContext, request: Row) -> Row:
    """AdminService.ListShards."""
    known = context.core.routing.map
    by_number = sorted(known.shards, key=lambda shard: shard.shard)
    rows = [_shard_row(context.core, shard) async for shard in in_pieces(by_number)]
    return {"shards": rows, "shard_map_version": known.version}


async def where(context: AdminContext, request: Row) -> Row:
    """AdminService.Where: return a document's shard, whether or not the document exists."""
    document = named_document(request)
    routing = context.core.routing
    shard = routing.map.shard(routing.shard_of(document.space, document.key))
    return {
        "hash": key_hash(document.space, document.key),
        "shard": _shard_row(context.core, shard),
        "leader_gateway_address": context.gateway_address(context.core.clients.routes.leader(shard.shard) or ""),
    }


async def get_shard_configuration(context: AdminContext, request: Row) -> Row:
    """AdminService.GetShardConfiguration, from this node's replica. Raises UnknownShard or NoReplica."""
    core = context.core
    shard = find_shard(core.routing.map, request["shard_id"]).shard
    status = core.replica_set.changes.status(shard)
    if status is None:
        raise no_replica(core, shard)

    replica = core.replicas[shard]
    known = core.routing.map.get(shard)
    states = {node.node: node.state for node in context.nodes()}
    nodes = {member.replica: member.node for member in status.members}
    leader = status.leader or ""
    return {
        "shard_id": shard,
        "node_id": core.node,
        "leader": leader,
        "leader_gateway_address": context.gateway_address(leader),
        "term": replica.raft.term,
        "members": [_member_row(status, member, states.get(member.node)) for member in status.members],
        "configuration_index": status.index,
        "committed": status.committed,
        "joint": bool(status.outgoing),
        "transferring_to": nodes.get(status.transferring_to, "") if status.transferring_to is not None else "",
        "last_index": status.last_index,
        "commit_index": replica.raft.commit_index,
        "hash_begin": known.start if known is not None else 0,
        "hash_end": known.end if known is not None else 0,
        "split": _planned_split(core, shard),
    }


def shards_changing(core: NodeCore) -> list[ShardId]:
    """Return the shards that this node leads whose configuration has learners or is joint."""
    led = [(shard, replica.raft.configuration) for shard, replica in core.replicas.items() if replica.leads]
    return sorted(shard for shard, configuration in led if configuration.learners or configuration.outgoing)


def _shard_row(core: NodeCore, shard: Shard) -> Row:
    replica = core.replicas.get(shard.shard)
    leader = core.clients.routes.leader(shard.shard) or ""
    return {
        "shard_id": shard.shard,
        "hash_begin": shard.start,
        "hash_end": shard.end,
        "leader": leader,
        "term": replica.raft.term if replica else 0,
        "replicas": _replica_rows(core, shard, leader),
        "commit_index": replica.raft.commit_index if replica else 0,
        "applied_index": replica.applied if replica else 0,
        "split": _planned_split(core, shard.shard),
    }


def _planned_split(core: NodeCore, shard: ShardId) -> Row | None:
    split = core.routing.map.planned_split(shard)
    return None if split is None else {"at": split.at, "child_shard_id": split.child}


def _replica_rows(core: NodeCore, shard: Shard, leader: str) -> list[Row]:
    """List a shard's replicas from its Raft configuration if this node has a replica, and otherwise from the shard map."""
    status = core.replica_set.changes.status(shard.shard)
    if status is None or not status.members:
        return [
            {
                "replica_id": placement.replica,
                "node_id": placement.node,
                "role": _role(leads=placement.node == leader, votes=True),
                "match_index": 0,
            }
            for placement in shard.replicas
        ]

    return [
        {
            "replica_id": member.replica,
            "node_id": member.node,
            "role": _role(leads=member.node == leader, votes=_votes(status, member)),
            "match_index": member.match,
        }
        for member in status.members
    ]


def _member_row(status: ConfigurationStatus, member: Member, state: State | None) -> Row:
    """Describe one member of a configuration. Only the leader knows the replication progress."""
    return {
        "replica_id": member.replica,
        "node_id": member.node,
        "role": _role(leads=member.node == status.leader, votes=_votes(status, member)),
        "outgoing": member.replica in status.outgoing and member.replica not in status.voters,
        "match_index": member.match if status.leads else None,
        "lag_entries": member.lag if status.leads else None,
        "state": f"NODE_STATE_{state.name}" if state is not None else "NODE_STATE_UNSPECIFIED",
    }


def _votes(status: ConfigurationStatus, member: Member) -> bool:
    return member.replica in status.voters or member.replica in status.outgoing


def _role(*, leads: bool, votes: bool) -> str:
    return "REPLICA_ROLE_LEADER" if leads else "REPLICA_ROLE_VOTER" if votes else "REPLICA_ROLE_LEARNER"
