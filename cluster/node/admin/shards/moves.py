"""Manual replica moves and leadership transfers. Other nodes forward these calls to the shard's leader.

`MoveReplica` performs one step of a move, and is called repeatedly until the move is done. Each step is computed from the Raft
configuration alone (`cluster.shard.placement.move`), so a move survives a failure of the leader or of the CLI.
"""

from __future__ import annotations

import asyncio

import msgspec

from cluster.errors import InvalidMove, NodeDown, NotLeader, OutcomeUnknown, Unavailable, UnknownNode
from cluster.gossip.messages import State
from cluster.ids import NodeId, ShardId
from cluster.node.admin.context import AdminContext, Row, find_shard, to_row
from cluster.node.admin.leader_messages import (
    MOVE_REPLICA,
    TRANSFER_LEADER,
    MoveReplicaRequest,
    MoveReplicaResponse,
    TransferLeaderRequest,
    TransferLeaderResponse,
)
from cluster.node.core.node_core import NodeCore
from cluster.node.leader_transfer import best_successor
from cluster.shard.map.nodes import MembershipState, not_to_lead
from cluster.shard.placement.move import Action, ConfigurationStatus, Stage, Step, check_move, stage_of

TRANSFER_POLL_MS = 5
TRANSFER_WAIT_MS = 10_000.0
"""After this time, the call returns the state of the transfer even if it has not finished."""
COMMIT_POLL_MS = 20
SLOW_POLL_MS = 100


# -- moving a replica ----------------------------------------------------------------------------------------------------


async def move_replica(context: AdminContext, request: Row) -> Row:
    """AdminService.MoveReplica."""
    shard = find_shard(context.core.routing.map, request["shard_id"]).shard
    response = await context.leaders.call(MOVE_REPLICA, shard, msgspec.convert(request, MoveReplicaRequest))
    return to_row(response)


async def move_replica_as_leader(context: AdminContext, request: MoveReplicaRequest) -> MoveReplicaResponse:
    """Perform the next step of the move. Raises ClusterError."""
    core = context.core
    shard = find_shard(core.routing.map, request.shard_id).shard
    status = _status_as_leader(context, shard)
    leaving = NodeId(request.from_node)
    joining = NodeId(request.to_node)
    _check_known(context, status, leaving)
    _check_known(context, status, joining)
    check_move(status, leaving, joining)
    if status.on(joining) is None:
        _check_active(context, joining)
        if not request.force:
            _check_alive(context, joining)
    step = core.replica_set.changes.move_step(shard, leaving, joining, context.monotonic_ms(), _not_to_lead(context))
    context.loop.wake()
    return _progress(context, status, step, leaving, joining)


def _progress(
    context: AdminContext, before: ConfigurationStatus, step: Step, leaving: NodeId, joining: NodeId
) -> MoveReplicaResponse:
    """Describe the progress of a move. before: the status from which `step` was computed."""
    stage = _stage(context.core, before, step, leaving, joining)
    now = context.core.replica_set.changes.status(before.shard) or before
    joined = now.on(joining)
    waiting_for = step.why if step.action is Action.WAIT else ""
    state = _state_of(context, joining)
    if waiting_for and state is not State.ALIVE:
        waiting_for += f"; the state of {joining} is {state.name.lower() if state is not None else 'unknown'}"

    return MoveReplicaResponse(
        stage=f"MOVE_STAGE_{stage.name}",
        done=stage is Stage.DONE,
        changed=step.action not in (Action.DONE, Action.WAIT),
        waiting_for=waiting_for,
        lag_entries=joined.lag if joined is not None and now.leads else None,
        configuration_index=now.index,
        retry_after_ms=SLOW_POLL_MS if stage in (Stage.CATCHING_UP, Stage.RECORDING) else COMMIT_POLL_MS,
        leader=context.core.node,
    )


def _stage(core: NodeCore, status: ConfigurationStatus, step: Step, leaving: NodeId, joining: NodeId) -> Stage:
    if step.action is Action.DONE:
        return Stage.DONE if _map_names_voters(core, status) else Stage.RECORDING
    if step.action is Action.TRANSFER:
        return Stage.HANDING_OVER
    stage = stage_of(status, leaving, joining)
    if stage is Stage.EXCHANGING and step.action is Action.WAIT and status.committed and not status.outgoing:
        return Stage.CATCHING_UP  # Raft's catch-up condition is stricter than that of `stage_of`
    return stage


def _map_names_voters(core: NodeCore, status: ConfigurationStatus) -> bool:
    """Whether the shard map lists the voters of this configuration. The leader updates the map periodically."""
    nodes = {member.replica: member.node for member in status.members}
    named = [(placement.replica, placement.node) for placement in core.routing.map.shard(status.shard).replicas]
    return named == [(voter, nodes[voter]) for voter in status.voters]


# -- transferring leadership ---------------------------------------------------------------------------------------------


async def transfer_leader(context: AdminContext, request: Row) -> Row:
    """AdminService.TransferLeader."""
    core = context.core
    shard = find_shard(core.routing.map, request["shard_id"]).shard
    before = core.clients.routes.leader(shard) or ""
    try:
        response = await context.leaders.call(TRANSFER_LEADER, shard, msgspec.convert(request, TransferLeaderRequest))
    except (Unavailable, OutcomeUnknown):
        # A node abandons calls to the old leader when it learns of a new one, so the transfer may have succeeded.
        await _wait_for_transfer(context, shard)
        leader = core.clients.routes.leader(shard) or ""
        if not before or not leader or leader == before:
            raise
        response = _transfer_result(core, shard, before, request["to_node"] or leader)
    return to_row(response)


async def transfer_leader_as_leader(context: AdminContext, request: TransferLeaderRequest) -> TransferLeaderResponse:
    """Transfer leadership, and wait for the transfer to finish. Raises ClusterError."""
    core = context.core
    shard = find_shard(core.routing.map, request.shard_id).shard
    status = _status_as_leader(context, shard)

    successor = NodeId(request.to_node) or _best_successor(context, status)
    _check_known(context, status, successor)
    member = status.on(successor)
    if member is None or member.replica not in status.voters:
        what = "is only a learner in" if member is not None else "has no replica of"
        raise InvalidMove(f"cannot transfer leadership: {successor} {what} shard {shard}")

    if successor != core.node:
        _check_alive(context, successor)
        core.replica_set.changes.transfer(shard, successor, context.monotonic_ms())
        context.loop.wake()
        await _wait_for_transfer(context, shard)
    return _transfer_result(core, shard, core.node, successor)


def _transfer_result(core: NodeCore, shard: ShardId, before: str, successor: str) -> TransferLeaderResponse:
    leader = core.clients.routes.leader(shard) or ""
    replica = core.replicas.get(shard)
    term = replica.raft.term if replica is not None else 0
    return TransferLeaderResponse(from_node=before, to_node=successor, leader=leader, term=term, done=leader == successor)


def _best_successor(context: AdminContext, status: ConfigurationStatus) -> NodeId:
    """Choose the new leader if the operator did not name one. Raises InvalidMove."""
    successor = best_successor(context.core, status, _not_to_lead(context), context.monotonic_ms())
    if successor is None:
        raise InvalidMove(
            f"shard {status.shard} has no other reachable voter that is eligible to lead; choose one with --to NODE"
        )
    return successor


def _not_to_lead(context: AdminContext) -> frozenset[NodeId]:
    metadata = context.core.metadata.current
    return not_to_lead(metadata.nodes, metadata.placement.maintenance_holder(context.wall_ms()))


async def _wait_for_transfer(context: AdminContext, shard: ShardId) -> None:
    """Wait at most TRANSFER_WAIT_MS until a leader is known and no transfer is in progress."""
    deadline_ms = context.monotonic_ms() + TRANSFER_WAIT_MS
    while context.monotonic_ms() < deadline_ms:
        await asyncio.sleep(TRANSFER_POLL_MS / 1000)
        status = context.core.replica_set.changes.status(shard)
        if status is None or (status.leader is not None and status.transferring_to is None):
            return


# -- checks --------------------------------------------------------------------------------------------------------------


def _status_as_leader(context: AdminContext, shard: ShardId) -> ConfigurationStatus:
    """Return the configuration status of a shard that this node leads. Raises NotLeader."""
    core = context.core
    status = core.replica_set.changes.status(shard)
    if status is None or not status.leads:
        leader = core.clients.routes.leader(shard) or ""
        address = context.gateway_address(leader)
        what = f"node {core.node} does not lead shard {shard}"
        raise NotLeader(what, leader=leader, leader_gateway_address=address, shard=shard)
    return status


def _check_known(context: AdminContext, status: ConfigurationStatus, node: NodeId) -> None:
    """Raise UnknownNode if the node is neither a cluster member nor the host of a replica of the shard."""
    names = sorted(each.node for each in context.nodes())
    if node not in names and status.on(node) is None:
        raise UnknownNode(f"there is no node {node!r}; the nodes are {', '.join(names)}")


def _check_active(context: AdminContext, node: NodeId) -> None:
    """Raise InvalidMove if the node may not receive new replicas."""
    registered = next((each.registered for each in context.nodes() if each.node == node), None)
    if registered is not None and registered.standing is not MembershipState.ACTIVE:
        raise InvalidMove(f"{node} is {registered.standing.name.lower()} and cannot receive replicas")


def _check_alive(context: AdminContext, node: NodeId) -> None:
    """Raise NodeDown if gossip reports that the node is dead or has left."""
    state = _state_of(context, node)
    if state in (State.DEAD, State.LEFT):
        raise NodeDown(f"the state of {node} is {state.name.lower()} according to {context.core.node}")


def _state_of(context: AdminContext, node: NodeId) -> State | None:
    return next((each.state for each in context.nodes() if each.node == node), None)
