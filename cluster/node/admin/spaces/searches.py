"""Searches a space's documents for the handlers and fields that a deployment would remove.

The deploying node asks the leader of every shard. A leader scans a limited number of slices per call, and replies with the key
at which to continue, so the size of a shard does not make a call time out.
"""

from __future__ import annotations

import asyncio
from typing import Final

from msgspec import UNSET, UnsetType

from cluster.errors import Unavailable
from cluster.ids import SYSTEM_SHARD, ShardId
from cluster.node.admin.context import AdminContext, serving_replica
from cluster.node.admin.leader_messages import (
    FIND_HELD,
    FIND_PENDING,
    FindHeldRequest,
    FindHeldResponse,
    FindPendingRequest,
    FindPendingResponse,
)
from cluster.node.core.node_core import NodeCore
from cluster.shard.model.code.deployments import Plan, Space
from cluster.shard.pending_handlers import HandlerScan
from cluster.shard.persistence.space_scan import SpaceScan
from cluster.shard.removed_fields import FieldValueScan
from cluster.shard.replica import ShardReplica

SLICES_PER_CALL: Final = 32
"""Even with a busy turn after each slice, this takes a fraction of `leader_calls.LEADER_TIMEOUT_MS`."""


async def find_pending(context: AdminContext, space: str, handlers: frozenset[str]) -> frozenset[str]:
    """Return the `handlers` that the pending work of any document needs. Raises ClusterError if a shard cannot be searched."""
    found: set[str] = set()
    for shard in context.core.routing.map.shards:
        if shard.shard == SYSTEM_SHARD:
            continue
        after: str | UnsetType = ""
        while after is not UNSET and not found.issuperset(handlers):
            wanted = tuple(sorted(handlers - found))
            request = FindPendingRequest(shard.shard, space, wanted, shard.end, after)
            response = await context.leaders.call(FIND_PENDING, shard.shard, request)
            found.update(response.handlers)
            after = response.after
    return frozenset(found)


async def find_held(context: AdminContext, space: Space, fields: list[str], plan: Plan) -> list[str]:
    """Return the `fields` that hold a value in any document in the plan. Raises ClusterError if a shard cannot be searched."""
    found: set[str] = set()
    for shard in context.core.routing.map.shards:
        if shard.shard == SYSTEM_SHARD:
            continue
        after: str | UnsetType = ""
        while after is not UNSET and not found.issuperset(fields):
            wanted = tuple(sorted({*fields} - found))
            request = FindHeldRequest(
                shard.shard, space.name, wanted, plan.keys, plan.prefix, plan.percent, shard.end, space.deployments, after
            )
            response = await context.leaders.call(FIND_HELD, shard.shard, request)
            found.update(response.fields)
            after = response.after
    return [name for name in fields if name in found]


async def find_pending_as_leader(context: AdminContext, request: FindPendingRequest) -> FindPendingResponse:
    """Serve FindPending. Raises NotLeader, Unavailable or StorageDamaged."""
    cache = _whole_replica(context.core, request).cache
    scan = HandlerScan(cache, request.space, frozenset(request.handlers), request.after)
    after = await _advance(context, request, scan)
    return FindPendingResponse(tuple(sorted(scan.found)), after)


async def find_held_as_leader(context: AdminContext, request: FindHeldRequest) -> FindHeldResponse:
    """Serve FindHeld. Raises NotLeader, Unavailable, StorageDamaged, or like `ProgramCache.get`."""
    space = context.core.metadata.find_space(request.space)
    if space is None or space.deployments < request.deployments:
        raise Unavailable(f"this node does not know the latest deployment of {request.space} yet", retry_after_ms=200)

    plan = Plan(request.keys, request.prefix, request.percent)
    scan = FieldValueScan(space, frozenset(request.fields), plan, context.core.programs, request.after)
    after = await _advance(context, request, scan)
    while scan.has_upgrades:
        await context.code.run_long(scan.check_upgrade)
        await asyncio.sleep(0)
    return FindHeldResponse(tuple(sorted(scan.found)), after)


async def _advance(context: AdminContext, request: FindPendingRequest | FindHeldRequest, scan: SpaceScan) -> str | UnsetType:
    """Run one call's slices of a scan. Return the key at which to continue, or UNSET if the scan is complete."""
    for _ in range(SLICES_PER_CALL):
        await context.code.run_long(lambda: scan.advance(_whole_replica(context.core, request).cache))
        await asyncio.sleep(0)
        if scan.complete:
            return UNSET
    return scan.after


def _whole_replica(core: NodeCore, request: FindPendingRequest | FindHeldRequest) -> ShardReplica:
    """Return the replica to scan. Raises NotLeader, or Unavailable if a split moved documents that the caller would miss."""
    replica = serving_replica(core, ShardId(request.shard_id))
    if replica.shard.end < request.end:
        raise Unavailable(f"shard {request.shard_id} was just split", retry_after_ms=200)
    return replica
