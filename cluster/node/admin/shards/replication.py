"""Changes the replication factor of a running cluster.

The factor is a placement setting in the cluster metadata, which every release applies in the same way. Storing it moves
nothing: the placement controller then adds or removes voters, one at a time.

The serving node validates the request against the latest metadata. With log version 9, the system document rejects it if the
factor has changed since, so that no request lowers the factor without consent. Lowering therefore needs that version.
"""

from __future__ import annotations

from cluster.errors import InvalidRequest, TooFewNodes
from cluster.foundation.config import REPLICATION_FACTORS
from cluster.foundation.consent import NO_CHANGE, Effect, EffectKind
from cluster.foundation.humanize import counted
from cluster.gossip.messages import State
from cluster.node.admin.context import AdminContext, Row
from cluster.node.admin.plans import PRECONDITIONS_LOG_VERSION, Prepared, plan_of, precondition
from cluster.shard.map.nodes import MembershipState
from cluster.shard.placement.draft import awaits_hosts


async def prepare_factor(context: AdminContext, request: Row) -> Prepared:
    """AdminService.RaiseReplicationFactor. Raises InvalidRequest or TooFewNodes."""
    factor = request["replication_factor"]
    if factor not in REPLICATION_FACTORS:
        raise InvalidRequest(f"the replication factor must be one of {', '.join(map(str, REPLICATION_FACTORS))}, not {factor}")

    await context.system_document.catch_up()
    previous = context.core.metadata.current.placement.replication_factor
    effects = []
    if factor > previous:
        _check_nodes(context, factor)
    elif factor < previous:
        if context.core.metadata.current.log_version < PRECONDITIONS_LOG_VERSION:
            raise InvalidRequest("cannot lower the replication factor during an upgrade; run: moot node finish-upgrade")
        effects.append(_loss_of_copies(previous, factor))

    async def execute() -> Row:
        changed = False
        if factor != previous:
            command = {"replication_factor": factor, **precondition(context, expected_factor=previous)}
            changed = (await context.system_document.decide("placement", command))["changed"]
        return {"replication_factor": factor, "previous": previous, "changed": changed}

    plan = NO_CHANGE if factor == previous else plan_of(context, "RaiseReplicationFactor", [previous, factor], effects)
    return Prepared(plan, execute)


def _loss_of_copies(previous: int, factor: int) -> Effect:
    risk = f"tolerates the failure of {counted(factor // 2, 'node')} instead of {previous // 2}"
    if factor == 1:
        risk = "stops while its node is down, and loses its data with that node's disk"
    return Effect(EffectKind.DATA, f"each shard keeps {factor} of its {previous} replicas, so it {risk}")


def _check_nodes(context: AdminContext, factor: int) -> None:
    """Raise TooFewNodes unless the cluster can reach the factor. Shards that lack replicas would block restarts."""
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
