"""Reads the pages of an export from this node's own replicas, whether or not they lead, and whatever the shard map says.

If the nodes have different shard maps, routing cannot reach every document, and replicas of one shard hold different keys.

A page token is `SHARD:TOKEN`, where TOKEN continues within that shard's replica.

Invariant: a replica that may lack commands of its own log is reported as a problem.
"""

from __future__ import annotations

import asyncio
import re
from contextlib import suppress
from typing import Final

from cluster.errors import InvalidRequest, Unavailable
from cluster.foundation.session.operations import Operation
from cluster.ids import ShardId
from cluster.node.admin.context import AdminContext, wait_until
from cluster.shard.reads.export_pages import ExportedDocument, ExportPage
from cluster.shard.replica import ShardReplica

APPLY_WAIT_S: Final = 5.0
"""How long a replica may take to apply its log. It covers an election, and is shorter than the timeout of a forwarded call."""

_TOKEN: Final = re.compile(rb"([0-9]{1,10}):(.*)")


async def read_local_page(context: AdminContext, operation: Operation) -> ExportPage:
    """Return the page that an EXPORT operation names. It covers at most one replica. Raises ClusterError."""
    if operation.key:
        return ExportPage([document for _, document in find_local_copies(context, operation)])
    if not (operation.page_token or context.core.replicas):
        return ExportPage([])

    token = _TOKEN.fullmatch(operation.page_token or b"%d:" % min(context.core.replicas))
    if token is None:
        raise InvalidRequest("invalid page token")
    shard = ShardId(int(token[1]))
    operation.page_token = token[2]
    page = await _read_replica(context, shard, operation)

    if page.next_page_token:
        return ExportPage(page.documents, f"{shard}:{page.next_page_token}", page.erased)
    following = min((each for each in context.core.replicas if each > shard), default=None)
    if following is None:
        return ExportPage(page.documents, "", page.erased)
    return ExportPage(page.documents, f"{following}:", page.erased)


def find_local_copies(context: AdminContext, operation: Operation) -> list[tuple[ShardReplica, ExportedDocument]]:
    """Return the copies of the document that an EXPORT operation names. The ranges of local replicas can overlap."""
    copies = []
    for replica in context.core.replicas.values():
        if _is_intact(replica) and replica.cache.owns(operation.space, operation.key):
            page = replica.read_server.reader.export_page(operation)
            copies += [(replica, document) for document in page.documents]
    return copies


async def _read_replica(context: AdminContext, shard: ShardId, operation: Operation) -> ExportPage:
    """Return a page of one replica, with any problem of the replica as an entry without a key."""

    def problem(text: str) -> ExportedDocument:
        return ExportedDocument("", problem=f"the replica of shard {shard} on {context.core.node} {text}")

    replica = context.core.replicas.get(shard)
    is_behind = replica is not None and not operation.page_token and not await _applies_its_log(replica)
    if replica is None or replica is not context.core.replicas.get(shard):
        return ExportPage([problem("is gone")])
    if not _is_intact(replica):
        return ExportPage([problem(f"is unreadable: {replica.health.cause}")])
    page = replica.read_server.reader.export_page(operation)
    if is_behind:
        page.documents.append(problem("has not applied all of its log, so its documents may be stale"))
    return page


async def _applies_its_log(replica: ShardReplica) -> bool:
    """Wait for a replica to apply the entries that it has now, and return whether it did so in time."""
    last = replica.raft.last_index
    with suppress(TimeoutError, Unavailable):
        async with asyncio.timeout(APPLY_WAIT_S):
            await wait_until(lambda: replica.applied >= last)
    return replica.applied >= last


def _is_intact(replica: ShardReplica) -> bool:
    """Whether a replica's state can be read. A diverged replica counts, because it may have the only copy of a command."""
    return not (replica.health.failed or replica.health.damaged)
