"""The admin calls that describe, keep and give up this node's retired copies (`cluster.node.core.replicas.custody`)."""

from __future__ import annotations

import logging
from typing import Final

from cluster.errors import InvalidRequest
from cluster.foundation.access import caller_of
from cluster.foundation.consent import EffectKind, effects_of
from cluster.foundation.logs import log_event
from cluster.ids import ShardId
from cluster.node.admin.context import AdminContext, Row, make_durable
from cluster.node.admin.plans import Prepared, plan_of
from cluster.node.core.replicas.custody import KEPT_MS, RetiredCopy

SETTLING_MS: Final = 30_000
"""The healthy time for which a new retired copy may just be waiting for its witnesses to catch up."""
KEEP_DAYS_MAX: Final = 3650
_log = logging.getLogger(__name__)


def describe(copy: RetiredCopy, wall_ms: int, *, with_reason: bool = True) -> Row:
    """Return a RetiredCopy message. with_reason: whether the caller may see the reason, which can name a document."""
    return {
        "shard_id": copy.record.shard.shard,
        "last_index": max((label.index for label in copy.record.labels or ()), default=0),
        "why": copy.record.why if with_reason else "",
        "uncovered": copy.is_healthy and not 0 <= KEPT_MS - copy.left_ms < SETTLING_MS,
        "expires_ms": wall_ms + copy.left_ms,
    }


async def keep_retired_copies(context: AdminContext, request: Row) -> Row:
    """AdminService.KeepRetiredCopies. It never advances an expiry, because that would need consent. Raises InvalidRequest."""
    shard = _own_shard(context, request)
    if not 0 < request["keep_ms"] <= KEEP_DAYS_MAX * 86_400_000:
        raise InvalidRequest(f"a retired copy can be kept for between 1 ms and {KEEP_DAYS_MAX} days")
    context.core.replica_set.custody.keep(
        shard, max([request["keep_ms"], *(each.left_ms for each in _copies_of(context, shard))])
    )
    kept = [describe(each, context.wall_ms()) for each in _copies_of(context, shard)]
    await make_durable(context)
    return {"copies": kept}


async def prepare_giving_up(context: AdminContext, request: Row) -> Prepared:
    """AdminService.GiveUpRetiredCopies. Raises InvalidRequest."""
    shard = _own_shard(context, request)
    node = context.core.node
    copies = [describe(each, context.wall_ms()) for each in _copies_of(context, shard)]
    if not copies:
        raise InvalidRequest(f"{node} has no retired copy of shard {shard}")

    async def execute() -> Row:
        context.core.replica_set.custody.give_up(shard)  # nothing has been awaited since the plan was computed
        _log.warning(
            "%(principal)s gave up this node's retired copies of shard %(shard)d",
            log_event("retired_copies_given_up", principal=caller_of(str(context.system_document.sender)), shard=shard),
        )
        await make_durable(context)
        return {"copies": copies}

    losses = [
        f"this permanently deletes a copy of shard {shard} up to entry {each['last_index']}, whose data may exist only on "
        f"{node}; it was retired because {each['why']}"
        for each in copies
    ]
    plan = plan_of(context, "GiveUpRetiredCopies", [node, shard, len(copies)], effects_of(EffectKind.DATA, losses))
    return Prepared(plan, execute)


def _own_shard(context: AdminContext, request: Row) -> ShardId:
    """Return the shard of a request. Raises InvalidRequest if the request has reached another node, as via a load balancer."""
    if request["node_id"] != context.core.node:
        raise InvalidRequest(f"this is node {context.core.node}, but the request is for {request['node_id']!r}")
    return ShardId(request["shard_id"])


def _copies_of(context: AdminContext, shard: ShardId) -> list[RetiredCopy]:
    return [each for each in context.core.replica_set.custody.copies() if each.record.shard.shard == shard]
