"""Maintenance mode: for a limited time, a node leads no shards and its replicas are not rebuilt elsewhere.

The leader of shard 0 serves these calls, because shard leaders report to it which replicas have caught up. A lock in the system
document ensures that only one node is in maintenance at a time.

Invariant: maintenance begins only if every shard that has a quorum keeps a quorum of live, caught-up voters without the node.
"""

from __future__ import annotations

from typing import Final

import msgspec

from cluster.core.node_core import NodeCore
from cluster.errors import InvalidRequest, NodeRemoved, Unavailable
from cluster.gossip.messages import State
from cluster.ids import SYSTEM_SHARD, NodeId
from cluster.node.admin.context import AdminContext, Row, serving_replica, to_row
from cluster.node.admin.leader_messages import SET_MAINTENANCE, Blocker, SetMaintenanceRequest, SetMaintenanceResponse
from cluster.node.admin.status import current_maintenance, voters_by_shard
from cluster.placement.drain import Lack
from cluster.placement.move import CATCH_UP_ENTRIES
from cluster.placement.tolerance import Tolerance
from cluster.placement.view import ShardReport

DURATION_MS_MAX: Final = 86_400_000
"""One day. A node that will be offline for longer must be drained or decommissioned, so that its replicas are rebuilt."""
RETRY_AFTER_MS: Final = 1_000


async def set_maintenance(context: AdminContext, request: Row) -> Row:
    """AdminService.SetMaintenance. Raises ClusterError, with nothing changed unless it is OutcomeUnknown."""
    if not 0 <= request["duration_ms"] <= DURATION_MS_MAX:
        raise InvalidRequest("maintenance can last at most one day; for a longer outage, drain or decommission the node")
    typed = msgspec.convert(request, SetMaintenanceRequest)
    response = await context.leaders.call(SET_MAINTENANCE, SYSTEM_SHARD, typed)
    return to_row(response)


async def set_maintenance_as_leader(context: AdminContext, request: SetMaintenanceRequest) -> SetMaintenanceResponse:
    """Serve SetMaintenance on the leader of shard 0. Raises ClusterError."""
    core = context.core
    serving_replica(core, SYSTEM_SHARD)
    node = context.system_document.registered_node(request.node_id)
    if not node.belongs:
        raise NodeRemoved(f"node {node.node} was permanently removed from the cluster", node=node.node)
    now_ms = context.wall_ms()
    settings = core.metadata.current.placement
    ends = request.duration_ms == 0
    if ends and settings.maintained(now_ms) != node.node:
        return SetMaintenanceResponse(current_maintenance(context))
    settings.check_maintenance(node.node, now_ms)
    blockers = () if ends else _blockers(context, node.node)
    if blockers or request.dry_run:
        return SetMaintenanceResponse(current_maintenance(context), blockers=blockers)
    until_ms = 0 if ends else now_ms + request.duration_ms
    change = {"maintenance": node.node, "maintenance_until_ms": until_ms}
    answer = await context.system_document.decide("placement", change)
    return SetMaintenanceResponse(current_maintenance(context), changed=answer["changed"])


def _blockers(context: AdminContext, node: NodeId) -> tuple[Blocker, ...]:
    """Return the shards that would lose their quorum without the node.

    Raises Unavailable while that is unknown, or while a required voter is catching up.
    """
    core = context.core
    alive = {each.node for each in context.nodes() if each.state is State.ALIVE}
    lost = Tolerance(voters_by_shard(core), alive).without([node])
    if not lost and core.placement.automatic:
        for report in _reports(core):
            _check_caught_up(report, node, alive)
    return tuple([Blocker(shard, f"SHARD_LACK_{Lack.QUORUM.name}", why) for shard, why in lost.items()])


def _reports(core: NodeCore) -> list[ShardReport]:
    """Return the latest report from each shard's leader. Raises Unavailable if any is missing."""
    view = core.placement.controller.view
    reports = [] if view is None else [report for report in view.shards.values() if report is not None]
    if view is None or len(reports) < len(view.shards):
        raise Unavailable("not all shards have reported their replication progress yet", retry_after_ms=RETRY_AFTER_MS)
    return reports


def _check_caught_up(report: ShardReport, node: NodeId, alive: set[NodeId]) -> None:
    status = report.status
    if status.on(node) is None:
        return
    voters = [member for member in status.members if member.replica in status.voters]
    others = [member for member in voters if member.node in alive and member.node != node]
    behind = [member for member in others if member.lag > CATCH_UP_ENTRIES]
    if behind and 2 * (len(others) - len(behind)) <= len(voters):
        lacks = ", ".join(f"{member.node} is {member.lag} entries behind" for member in behind)
        raise Unavailable(f"shard {status.shard} is catching up: {lacks}", retry_after_ms=RETRY_AFTER_MS)
