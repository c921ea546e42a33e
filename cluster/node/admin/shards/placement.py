"""Explains the decisions of the placement controller, and freezes the placement of shards.

The controller runs on the leader of shard 0, so other nodes forward `ExplainPlacement` to it. The system document stores which
shards are frozen, so they stay frozen when the controller moves to another node.
"""

from __future__ import annotations

import msgspec
from msgspec import UNSET, UnsetType

from cluster.ids import SYSTEM_SHARD, ShardId
from cluster.node.admin.context import AdminContext, Row, find_shard, serving_replica, to_row
from cluster.node.admin.leader_messages import (
    EXPLAIN_PLACEMENT,
    ExplainPlacementRequest,
    ExplainPlacementResponse,
    NodePlacement,
    ShardPlacement,
)
from cluster.node.core.placement.controller import ControllerRunner
from cluster.shard.placement.latency import Latencies
from cluster.shard.placement.plan import Explanation, Move, Plan, State

NO_PLAN_YET = "the leader of shard 0 has not computed a plan yet"
PLACEMENT_OFF = "replicas are placed manually, because the setting `placement` is off"


async def explain_placement(context: AdminContext, request: Row) -> Row:
    """AdminService.ExplainPlacement. Raises UnknownShard, or NotLeader while shard 0 has no leader."""
    if request["shard_id"] is not None:
        find_shard(context.core.routing.map, request["shard_id"])
    typed = msgspec.convert(request, ExplainPlacementRequest)
    response = await context.leaders.call(EXPLAIN_PLACEMENT, SYSTEM_SHARD, typed)
    return to_row(response)


async def explain_placement_as_leader(context: AdminContext, request: ExplainPlacementRequest) -> ExplainPlacementResponse:
    """Serve ExplainPlacement on the leader of shard 0. Raises NotLeader."""
    core = context.core
    replica = serving_replica(core, SYSTEM_SHARD)
    controller = core.replica_set.placement.controller
    settings = core.metadata.current.placement
    plan = controller.plan

    no_plan = NO_PLAN_YET if core.replica_set.placement.automatic else PLACEMENT_OFF
    response = ExplainPlacementResponse(
        node_id=core.node,
        term=replica.raft.term,
        automatic=core.replica_set.placement.automatic,
        settled=plan is not None and plan.settled,
        standstill=plan.standstill if plan is not None else no_plan,
        frozen=settings.frozen,
        frozen_shards=settings.frozen_shards,
    )
    return response if plan is None else _with_plan(response, plan, controller, request.shard_id, context.monotonic_ms())


def _with_plan(
    response: ExplainPlacementResponse, plan: Plan, controller: ControllerRunner, only: int | None, now_ms: float
) -> ExplainPlacementResponse:
    """Add the controller's plan to the response. only: the shard to explain, or None for all."""
    remaining_ms = controller.move_times.remaining_ms(sum(each.queued for each in plan.shards.values()), now_ms)
    shards = [
        _shard_placement(shard, each, controller, now_ms)
        for shard, each in sorted(plan.shards.items())
        if only is None or shard == only
    ]

    callers: str | UnsetType = UNSET
    if only is not None:
        callers = _callers(controller, ShardId(only))

    return msgspec.structs.replace(
        response,
        shards=tuple(shards),
        nodes=tuple([NodePlacement(node, note.replicas, note.leads, note.why) for node, note in sorted(plan.nodes.items())]),
        moves_running=sum(isinstance(order, Move) for order in plan.orders),
        moves_waiting=sum(each.state is State.WAITING for each in plan.shards.values()),
        moves_finished=controller.move_times.finished,
        remaining_ms=int(remaining_ms) if remaining_ms is not None else UNSET,
        callers=callers,
    )


def _callers(controller: ControllerRunner, shard: ShardId) -> str:
    view = controller.view
    if view is None:
        return ""
    report = view.shards.get(shard)
    if report is None:
        return ""
    return Latencies(view).describe(report)


def _shard_placement(shard: ShardId, explained: Explanation, controller: ControllerRunner, now_ms: float) -> ShardPlacement:
    began_ms = controller.move_times.begun_ms.get(shard)
    report = controller.view.shards.get(shard) if controller.view is not None else None
    lags = [each.lag for each in report.status.members if each.replica in report.status.learners] if report is not None else []
    return ShardPlacement(
        shard,
        explained.state.value,
        explained.why,
        moving_ms=int(now_ms - began_ms) if began_ms is not None else UNSET,
        lag_entries=max(lags, default=UNSET),
    )


async def freeze_placement(context: AdminContext, request: Row) -> Row:
    """AdminService.FreezePlacement: freeze or unfreeze the placement of one shard or of all.

    Raises UnknownShard, or OutcomeUnknown if the change may have been applied.
    """
    core = context.core
    shard = request["shard_id"]
    frozen = request["frozen"]
    change: Row = {"frozen": frozen}
    async with context.freezing:
        if shard is not None:
            find_shard(core.routing.map, shard)
            await _decide(context, {})  # a no-op that catches up on changes made through other nodes
            before = set(core.metadata.current.placement.frozen_shards)
            change = {"frozen_shards": sorted(before | {shard} if frozen else before - {shard})}
        answer = await _decide(context, change)
    now = core.metadata.current.placement
    return {"frozen": now.frozen, "frozen_shards": list(now.frozen_shards), "changed": answer["changed"]}


async def _decide(context: AdminContext, change: Row) -> Row:
    """Change the placement settings, and wait until this node has applied the change."""
    answer = await context.system_document.send("placement", change)
    await context.system_document.wait_for_version(answer["version"])
    return answer
