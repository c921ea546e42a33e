"""Manual shard splits: finds the midpoint, and records the plan in the system document.

Only the shard's leader can find the midpoint, because that requires reading the shard's data. The shard executes the plan
asynchronously (`cluster.shard.map.split`), and the call does not wait for it.
"""

from __future__ import annotations

import asyncio

from cluster.errors import HandlerRefused, InvalidSplit
from cluster.ids import SYSTEM_SHARD, ShardId
from cluster.node.admin.context import AdminContext, Row, find_shard, serving_replica, to_row
from cluster.node.admin.leader_messages import FIND_MIDDLE, FindMiddleRequest, FindMiddleResponse, ShardContent
from cluster.node.core.node_core import NodeCore
from cluster.shard.map.map import Split
from cluster.shard.map.split import plan_split
from cluster.shard.size_estimate import SizeEstimate
from cluster.shard.system.program import SPLIT_CHANNEL

READ_BYTES = 256 * 1024
"""The bytes of checkpoints read in one step, which blocks the node for a millisecond or two."""
SAMPLE_BYTES_MAX = 16 * 1024 * 1024
"""A sample of this size is enough to find the midpoint of a large shard."""
MAP_POLL_MS = 50
MAP_POLLS_MAX = 20


async def split_shard(context: AdminContext, request: Row) -> Row:
    """AdminService.SplitShard.

    Raises UnknownShard or InvalidSplit with nothing changed, NotLeader if there is no leader to find the midpoint, or
    OutcomeUnknown if the plan may have been recorded.
    """
    core = context.core
    shard = find_shard(core.routing.map, request["shard_id"]).shard
    at = request["at"]
    content: Row | None = None

    if at is None and shard != SYSTEM_SHARD:
        existing = core.routing.map.planned_split(shard)
        if existing is not None:
            return _split_row(core, existing, changed=False)
        middle = await context.leaders.call(FIND_MIDDLE, shard, FindMiddleRequest(shard))
        at = middle.at
        content = to_row(middle.content) if middle.content is not None else None

    if request["dry_run"] or at is None:
        plan_split(core.routing.map.state, shard, at or 0)
        return {**_split_row(core, Split(shard, at, ShardId(0)), changed=False), "content": content}
    split, changed = await _plan_split(context, shard, at)
    return {**_split_row(core, split, changed=changed), "content": content}


async def _plan_split(context: AdminContext, shard: ShardId, at: int) -> tuple[Split, bool]:
    """Return the planned or completed split of `shard` at `at`, and whether this call planned it. Raises InvalidSplit."""
    core = context.core
    known = _known_split(core, shard, at)
    if known is not None:
        return known, False

    plan_split(core.routing.map.state, shard, at)  # validates the split before it is proposed
    try:
        answer = await context.system_document.send(SPLIT_CHANNEL, {"shard": shard, "at": at})
    except HandlerRefused as error:
        for _ in range(MAP_POLLS_MAX):  # another caller may have planned it, and this node's map may be stale
            await asyncio.sleep(MAP_POLL_MS / 1000)
            known = _known_split(core, shard, at)
            if known is not None:
                return known, False
        raise InvalidSplit(error.message) from None

    await context.system_document.wait_for_version(answer["version"])
    return Split(shard, at, ShardId(answer["child"])), answer["changed"]


def _known_split(core: NodeCore, shard: ShardId, at: int) -> Split | None:
    """Return the planned or completed split of `shard` at `at`, if this node's shard map has it."""
    existing = core.routing.map.planned_split(shard)
    if existing is not None:
        return existing if existing.at == at else None
    known = core.routing.map
    child = next((each for each in known.shards if each.start == at and each.start), None)
    return Split(shard, at, child.shard) if child is not None and known.shard(shard).end == at else None


def _split_row(core: NodeCore, split: Split, *, changed: bool) -> Row:
    leader = core.clients.routes.leader
    child = core.routing.map.get(split.child) if split.child else None
    return {
        "shard_id": split.shard,
        "at": split.at,
        "child_shard_id": split.child,
        "changed": changed,
        "divided": child is not None,
        "leader": leader(split.shard) or "",
        "child_leader": (leader(split.child) or "") if child is not None else "",
    }


async def find_middle_as_leader(context: AdminContext, request: FindMiddleRequest) -> FindMiddleResponse:
    """Find the key hash that divides a shard into halves of equal size. Raises NotLeader or InvalidSplit."""
    core = context.core
    shard = find_shard(core.routing.map, request.shard_id)
    estimate = SizeEstimate()
    while not estimate.complete and estimate.bytes < SAMPLE_BYTES_MAX:
        replica = serving_replica(core, shard.shard)
        estimate.take(replica.stored.read(replica.cache.generation, estimate.after, READ_BYTES))
        await asyncio.sleep(0)
    if shard.end - shard.start < 2:
        raise InvalidSplit(f"cannot split shard {shard.shard}: it owns only one key hash")
    middle = estimate.middle(shard.start, shard.end)
    content = ShardContent(estimate.documents, estimate.bytes, estimate.complete, round(middle.below * 1000))
    return FindMiddleResponse(middle.at, content)
