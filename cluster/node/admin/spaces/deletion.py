"""Deletes a space, and reports whether its shards have purged its documents."""

from __future__ import annotations

from functools import partial

from cluster.errors import ClusterError, InvalidRequest
from cluster.foundation.consent import NO_CHANGE, Effect, EffectKind
from cluster.ids import SYSTEM_SHARD, SYSTEM_SPACE, ShardId, check_space
from cluster.node.admin.context import AdminContext, Row, serving_replica
from cluster.node.admin.leader_messages import FIND_PURGED, FindPurgedRequest, FindPurgedResponse
from cluster.node.admin.plans import Prepared, plan_of
from cluster.node.admin.spaces.archived_removals import archive_expiry, await_archived
from cluster.node.admin.spaces.commits import wait_until_known
from cluster.shard.model.usage import ACCOUNTS
from cluster.shard.purging import holds_documents
from cluster.shard.system.program import DELETE_SPACE_CHANNEL


async def prepare_deletion(context: AdminContext, request: Row) -> Prepared:
    """AdminService.DeleteSpace. Repeating the call only reports the progress."""
    name = request["space"]
    metadata = context.core.metadata
    check_space(name)
    if name in (SYSTEM_SPACE, ACCOUNTS):
        raise InvalidRequest(f"the built-in space {name} cannot be deleted")

    if name not in metadata.deleted:
        await context.system_document.catch_up()
    if name in metadata.deleted:
        return Prepared(NO_CHANGE, partial(_progress, context, name, changed=False))
    metadata.space(name)

    async def describe() -> Row:
        return {"changed": True}

    async def execute() -> Row:
        answer = await context.system_document.decide(DELETE_SPACE_CHANNEL, {"space": name})
        await wait_until_known(context, answer["version"])
        return await _progress(context, name, changed=answer["changed"])

    if request["check_only"]:
        return Prepared(NO_CHANGE, describe)
    # No other space ever gets this name, so the plan cannot become stale.
    loss = Effect(EffectKind.DATA, f"this permanently deletes all documents of {name}, and the name cannot be reused")
    return Prepared(plan_of(context, "DeleteSpace", name, [loss]), execute)


async def _progress(context: AdminContext, name: str, *, changed: bool) -> Row:
    await await_archived(context, SYSTEM_SHARD, f"space {name} is deleted")
    expiry = await archive_expiry(context, context.wall_ms())
    return {"changed": changed, "waiting_for": await _waiting_for(context, name), **expiry}


async def _waiting_for(context: AdminContext, space: str) -> str:
    """Describe the first shard that may still have documents of a space, or return an empty string."""
    for shard in context.core.routing.map.shards:
        if shard.shard == SYSTEM_SHARD:
            continue
        try:
            response = await context.leaders.call(FIND_PURGED, shard.shard, FindPurgedRequest(shard.shard, space, shard.end))
        except ClusterError as error:
            return f"shard {shard.shard} is unavailable: {error.message}"
        if not response.purged:
            return f"shard {shard.shard} is still deleting documents"
    return ""


async def find_purged_as_leader(context: AdminContext, request: FindPurgedRequest) -> FindPurgedResponse:
    """Serve FindPurged. Raises NotLeader."""
    replica = serving_replica(context.core, ShardId(request.shard_id))
    informed = replica.request_tracker.led_term is not None and replica.shard.end >= request.end
    if not informed or holds_documents(replica, request.space):
        return FindPurgedResponse()
    if request.space in context.core.metadata.deleted:
        return FindPurgedResponse(purged=True)
    used = [*[live.id for live in replica.cache.living()], *replica.cache.unreadable_names()]
    return FindPurgedResponse(unused=all(space != request.space for space, _ in used))
