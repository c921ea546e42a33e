"""Raises the replication factor of a running cluster.

The factor is a placement setting in the cluster metadata, which every release applies in the same way. Storing it moves
nothing: the placement controller then adds the missing voters, as it does after the loss of a node.

The serving node validates the request against the latest metadata. With log version 9, the system document compares the factors
again, so that the later of two concurrent requests cannot lower the factor.
"""

from __future__ import annotations

from cluster.errors import InvalidRequest, TooFewNodes
from cluster.foundation.config import REPLICATION_FACTORS
from cluster.foundation.humanize import counted
from cluster.gossip.messages import State
from cluster.node.admin.context import AdminContext, Row
from cluster.node.admin.plans import precondition
from cluster.shard.map.nodes import MembershipState
from cluster.shard.placement.draft import awaits_hosts


async def raise_replication_factor(context: AdminContext, request: Row) -> Row:
    """AdminService.RaiseReplicationFactor. Raises InvalidRequest or TooFewNodes, or OutcomeUnknown if it may have applied."""
    factor = request["replication_factor"]
    if factor not in REPLICATION_FACTORS:
        raise InvalidRequest(f"the replication factor must be one of {', '.join(map(str, REPLICATION_FACTORS))}, not {factor}")

    await context.system_document.catch_up()
    previous = context.core.metadata.current.placement.replication_factor
    if factor < previous:
        raise InvalidRequest(f"the replication factor is {previous}, and cannot be lowered to {factor}")
    if factor == previous:
        return {"replication_factor": factor, "previous": previous, "changed": False}

    _check_nodes(context, factor)
    answer = await context.system_document.decide(
        "placement", {"replication_factor": factor, **precondition(context, only_raises=True)}
    )
    return {"replication_factor": factor, "previous": previous, "changed": answer["changed"]}


def _check_nodes(context: AdminContext, factor: int) -> None:
    """Raise TooFewNodes unless the cluster can reach the factor. A mistake could not be undone, and would block restarts."""
    alive = {each.node for each in context.nodes() if each.state is State.ALIVE}
    members = [each for each in context.core.metadata.current.nodes if each.belongs]
    unfit = {}
    for member in members:
        if member.node not in alive:
            unfit[member.node] = "not alive"
        elif member.standing is not MembershipState.ACTIVE:
            unfit[member.node] = member.standing.name.lower()

    count = len(members) - len(unfit)
    if count < factor:
        reasons = "".join(f"; {node} is {why}" for node, why in unfit.items())
        message = f"{factor} replicas need {factor} nodes, but the cluster has {counted(count, 'active node')}{reasons}"
        raise TooFewNodes(message, nodes=count)


def is_awaiting_hosts(context: AdminContext) -> bool:
    """Return `GetStatusResponse.awaits_hosts`."""
    metadata = context.core.metadata.current
    running = {each.node for each in context.nodes() if each.state in (State.ALIVE, State.SUSPECT)}
    hosts = {each.host_label for each in metadata.nodes if each.belongs and each.node in running}
    return awaits_hosts(hosts, metadata.placement, expects_hosts=metadata.expects_hosts)
