"""What went wrong on this node: halted shards, diverged documents, failures of authors' code."""

from __future__ import annotations

from collections.abc import Iterator

from cluster.access import Role
from cluster.errors import ClusterError, CommandApplied, InvalidRequest, IsolationUnsafe, LogLost
from cluster.ids import SYSTEM_SHARD, LogIndex, NodeId, Principal, ShardId
from cluster.node.admin.context import AdminContext, Row, list_limit
from cluster.node.admin.node_calls import call_node
from cluster.node.admin.status import lagging_replicas
from cluster.shard.apply.applier import HandlerFailure
from cluster.shard.messages.divergence import Divergence
from cluster.shard.model.entries import decode_entry
from cluster.shard.replica import ShardReplica
from cluster.shard.system.program import OPERATOR


async def list_halted(context: AdminContext, request: Row) -> Row:
    """AdminService.ListHalted: replicas here that do not apply or do not take part, and those whose log was lost. Also replicas
    elsewhere that do not take entries from their leader here: their own nodes may not know.
    """
    pump = context.pump
    rows = [
        {
            "shard_id": replica.id,
            "raft_index": replica.applied + 1,
            "offset": replica.health.suspected_offset or 0,
            "document": _halted_at(replica),
            "cause": replica.health.cause,
            "node_id": pump.node,
        }
        for replica in pump.replicas.values()
        if replica.health.cause
    ]
    rows += [
        {
            "shard_id": shard,
            "raft_index": 0,
            "offset": 0,
            "document": None,
            "cause": f"{LogLost.reason}: {lost.why}; {_replacement_of(pump.replicas.get(shard))}",
            "node_id": pump.node,
        }
        for shard, lost in pump.lost.items()
    ]
    return {"halted": [*rows, *_lagging(context)]}


def _halted_at(replica: ShardReplica) -> Row | None:
    """The document of the command at which a replica has halted; None if it halted for another reason."""
    offset = replica.health.suspected_offset
    if offset is None:
        return None
    index = LogIndex(replica.applied + 1)
    command = decode_entry(replica.raft.entries(index, index, 0)[0].payloads[0]).commands[offset]
    return {"space": command.space, "key": command.key}


def _lagging(context: AdminContext) -> Iterator[Row]:
    """Replicas of shards that are led here which lack entries and do not take them, although their nodes are alive."""
    for each in lagging_replicas(context):
        yield {
            "shard_id": each.shard,
            "raft_index": each.last + 1,
            "offset": 0,
            "document": None,
            "cause": f"it lacks entries and does not take them from its leader on {context.pump.node}",
            "node_id": each.node,
        }


def _replacement_of(replica: ShardReplica | None) -> str:
    """How far the replacement of a lost replica is."""
    if replica is None:
        return "its shard's leader replaces it once a majority of the other voters is there"
    return f"replica {replica.replica} learns in its place"


async def poison_command(context: AdminContext, request: Row) -> Row:
    """AdminService.PoisonCommand: isolate the command at which a shard has halted on this node.

    Raises InvalidRequest, CommandApplied or IsolationUnsafe.
    """
    pump = context.pump
    shard = ShardId(request["shard_id"])
    if shard == SYSTEM_SHARD or pump.router.map.get(shard) is None:
        raise InvalidRequest(f"shard {shard} has no commands that can be isolated")
    replica = pump.replicas.get(shard)
    index, offset = request["raft_index"], request["offset"]
    if (
        replica is None
        or not replica.health.halted
        or (replica.applied + 1, replica.health.suspected_offset) != (index, offset)
    ):
        raise InvalidRequest(
            f"shard {shard} has not halted at command {offset} of entry {index} on node {pump.node}; "
            "ask a node where it has (`moot status` says which)"
        )
    document = _halted_at(replica)
    await _check_all_halted(context, replica, index)
    payload = {"shard": shard, "index": index, "offset": offset, "reason": request["cause"]}
    await context.system_document.send("isolate", payload)
    return {"document": document}


async def _check_all_halted(context: AdminContext, replica: ShardReplica, index: int) -> None:
    """Raise CommandApplied or IsolationUnsafe unless every other replica has halted at this entry or an earlier one."""
    leader = context.pump.routes.leader(replica.id)
    if leader not in (None, replica.node):
        raise CommandApplied(f"{leader} leads shard {replica.id} and has not halted at entry {index}")
    for node in [node for _, node in replica.raft.configuration.places if node != replica.node]:
        try:
            listed = await call_node(context.ask_node, node, "ListHalted", {}, str(OPERATOR))
        except ClusterError as error:
            raise IsolationUnsafe(f"{node} does not answer, and may have acknowledged entry {index}", nodes=node) from error
        rows = [row for row in listed["halted"] if (row["shard_id"], row["node_id"]) == (replica.id, node)]
        if not any(row["document"] is not None and row["raft_index"] <= index for row in rows):
            raise CommandApplied(f"the replica of shard {replica.id} on {node} has not halted at entry {index}")


async def list_divergences(context: AdminContext, request: Row, principal: str) -> Row:
    """AdminService.ListDivergences. Observers get only the name of a field: the path in it has keys of what the field holds."""
    pump, who = context.pump, Principal.parse(principal)
    access = pump.directory.decisions.access
    rows = []
    for each in pump.divergences.reports.all():
        sees_contents = not access.secure or access.allows(who, Role.OWNER, each.space)
        rows.append(_divergence_row(each, each.field if sees_contents else each.field.partition("/")[0], pump.node))
    return {"divergences": rows}


def _divergence_row(report: Divergence, field: str, node: NodeId) -> Row:
    return {
        "document": {"space": report.space, "key": report.key},
        "shard_id": report.shard,
        "position": {"epoch": report.epoch, "index": report.index},
        "raft_index": report.log_index,
        "offset": report.offset,
        "channel": report.channel,
        "differs": list(report.differs),
        "field": field,
        "sides": [{"chain": side.chain, "nodes": list(side.nodes)} for side in report.sides],
        "right": list(report.right),
        "leader": report.leader,
        "misled": report.misled,
        "remedy": f"REMEDY_{report.remedy.name}",
        "found_at_ms": report.found_ms,
        "node_id": node,
    }


async def list_space_errors(context: AdminContext, request: Row) -> Row:
    """AdminService.ListSpaceErrors: newest first. Clients see only the ids of these errors."""
    limit = list_limit(request)
    wanted = [
        failure
        for failure in reversed(context.handler_failures)
        if failure.document.space == request["space"] and request["error_id"] in ("", failure.error_id)
    ]
    return {"errors": [_failure_row(failure) for failure in wanted[:limit]]}


def _failure_row(failure: HandlerFailure) -> Row:
    return {
        "error_id": failure.error_id,
        "document": {"space": failure.document.space, "key": failure.document.key},
        "position": {"epoch": failure.epoch, "index": failure.index},
        "channel": failure.channel,
        "sender": failure.sender,
        "time_ms": failure.time_ms,
        "traceback": failure.traceback,
    }
