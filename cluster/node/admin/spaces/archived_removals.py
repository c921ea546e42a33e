"""Confirms erasures, revocations and deletions of spaces once the archive has them, and predicts when removed data leaves it.

Invariant: a call that removes data or access succeeds only if the cluster could be lost at that moment without a restore
undoing the removal.
"""

from __future__ import annotations

import asyncio
from contextlib import suppress
from typing import Final

import msgspec
from msgspec.structs import replace

from cluster.errors import Applied, ClusterError, InvalidRequest, StorageDamaged, Unavailable
from cluster.ids import SYSTEM_SHARD, DocumentId, LogIndex, Position, ShardId
from cluster.node.admin.context import AdminContext, Row, serving_replica
from cluster.node.admin.leader_messages import (
    FIND_ARCHIVED,
    FIND_EXPIRY,
    FIND_REPEATED,
    FindArchivedRequest,
    FindArchivedResponse,
    FindExpiryRequest,
    FindExpiryResponse,
    FindRepeatedRequest,
    FindRepeatedResponse,
    LoggedErasure,
)
from cluster.node.core.archiving.confirmations import Confirmation
from cluster.shard.apply.erasures import EraseOrder, EraseResult, order_of
from cluster.shard.archive.names import DAY_MS
from cluster.shard.archive.retention import CLEAR_AFTER_DAYS
from cluster.shard.model.entries import decode_row
from cluster.shard.persistence.erased_history import is_erasure
from cluster.shard.replica import ShardReplica

ARCHIVE_WAIT_S: Final = 6.0
EXPIRY_WAIT_S: Final = 2.0
"""Together, the two waits are shorter than the timeouts of a client's call and of a forwarded call."""
POLL_S: Final = 0.02
REPEATED_WITHIN_MS: Final = DAY_MS
"""How long after an erasure that the archive has a request with the same reason may be its repetition."""


# -- the node that serves the call -----------------------------------------------------------------------------------------


async def find_repeated(context: AdminContext, document: DocumentId, order: EraseOrder) -> LoggedErasure | None:
    """Return the unconfirmed erasure that a request repeats, or None if it asks for a new one.

    Raises Unavailable, or InvalidRequest if the request may be either and would erase a document that has reused the key.
    """
    shard = context.core.routing.shard_of(*document)
    try:
        found = await context.leaders.call(FIND_REPEATED, shard, FindRepeatedRequest(shard, *document, order))
    except InvalidRequest:  # the leader runs release 0.8
        return None
    except ClusterError as error:  # clients retry only Unavailable
        raise Unavailable(error.message, retry_after_ms=error.retry_after_ms) from error

    if found.erasure is not None and found.is_unclear:
        position = Position(found.erasure.epoch, found.erasure.index)
        raise InvalidRequest(
            f"{document} was already erased for this reason at {position}, and its key has been reused since; "
            "to erase the new document too, give a different reason"
        )
    return found.erasure


async def await_archived(context: AdminContext, shard: ShardId, done: str, erasure: LogIndex | None = None) -> None:
    """Wait until the archive, if there is one, has a shard's log. Raises Unavailable, which reports the change as applied.

    done: describes the change that the caller has made.
    erasure: the entry to wait for, which erased a document. By default, the wait covers all of the shard's current entries.
    """
    if context.core.archiver is None:
        return
    request = FindArchivedRequest(shard, erasure or 0, is_erasure=erasure is not None)
    obstacle = f"the leader of shard {shard} does not respond"
    with suppress(TimeoutError):
        async with asyncio.timeout(ARCHIVE_WAIT_S):
            while True:
                try:
                    found = await context.leaders.call(FIND_ARCHIVED, shard, request)
                except InvalidRequest:
                    obstacle = f"the leader of shard {shard} must be upgraded before it can confirm that"
                    break
                except ClusterError as error:
                    found = FindArchivedResponse(request.entry, obstacle=error.message)
                if found.is_archived:
                    return
                obstacle = found.obstacle
                request = replace(request, entry=found.entry)
                await asyncio.sleep(POLL_S)
    raise Unavailable(f"{done}, but not yet archived, so a restore could undo it: {obstacle}", applied=Applied.YES)


async def archive_expiry(context: AdminContext, last_ms: int) -> Row:
    """Return the response fields that say when removed data leaves the archive. last_ms: the last time at which it is logged.

    The leader of the system shard deletes expired objects, so only that node knows whether a date can be kept.
    """
    days = context.archive_days
    if not days:
        return {"archive_keeps": days == 0}
    found = FindExpiryResponse()
    with suppress(ClusterError, TimeoutError):
        async with asyncio.timeout(EXPIRY_WAIT_S):
            found = await context.leaders.call(FIND_EXPIRY, SYSTEM_SHARD, FindExpiryRequest())
    if found.deletes and not found.keeps_versions:
        return {"archive_clear_ms": last_ms + (days + CLEAR_AFTER_DAYS) * DAY_MS}
    return {"archive_keeps_versions": found.keeps_versions, "archive_clear_unknown": not found.deletes}


# -- leaders ---------------------------------------------------------------------------------------------------------------


async def find_repeated_as_leader(context: AdminContext, request: FindRepeatedRequest) -> FindRepeatedResponse:
    """Serve FindRepeated. Raises NotLeader."""
    replica = serving_replica(context.core, ShardId(request.shard_id))
    archiver = context.core.archiver
    erasure = _last_erasure(replica, DocumentId(request.space, request.key), request.order)
    if archiver is None or erasure is None:
        return FindRepeatedResponse()

    entry = LogIndex(erasure.entry)
    state = archiver.confirmations.get(ShardId(erasure.shard_id), entry)
    is_missing = erasure.shard_id == replica.id and not archiver.has_entry(replica, entry)
    is_recent = context.wall_ms() < erasure.time_ms + REPEATED_WITHIN_MS
    if state is Confirmation.GIVEN or not (is_missing or is_recent):
        return FindRepeatedResponse()
    if not erasure.is_key_reused and state is not Confirmation.PENDING:
        return FindRepeatedResponse()  # a second erasure does no harm, and replaces one that fell into a gap
    return FindRepeatedResponse(erasure, is_unclear=state is None and not is_missing)


def _last_erasure(replica: ShardReplica, document: DocumentId, order: EraseOrder) -> LoggedErasure | None:
    """Return a document's last erasure, if it had this order. An erasure is always the first row of the history."""
    with suppress(StorageDamaged):  # a corrupt history must remain erasable
        first = replica.stored.history.first(document)
        last = replica.stored.history.last(document)
        if first is None or last is None or not is_erasure(first.body):
            return None
        row = decode_row(first.body)
        if order_of(row.commands[0].payload) == order:
            result = msgspec.json.decode(row.answers[0], type=EraseResult)
            return LoggedErasure(
                *first.first,
                result.shard,
                result.entry,
                row.now_ms,
                changed_since=last.last != first.first,
                is_key_reused=last.epoch != first.epoch,
            )
    return None


async def find_archived_as_leader(context: AdminContext, request: FindArchivedRequest) -> FindArchivedResponse:
    """Serve FindArchived, and upload the entry without waiting for the interval. Raises NotLeader."""
    core = context.core
    replica = serving_replica(core, ShardId(request.shard_id))
    entry = LogIndex(request.entry or replica.raft.last_index)
    archiver = core.archiver
    if archiver is None:
        return FindArchivedResponse(entry, obstacle=f"{core.node} has no archive configured")

    is_archived = archiver.has_entry(replica, entry)
    if request.is_erasure:
        state = archiver.confirmations.advance(replica.id, entry, is_archived=is_archived)
        if state is Confirmation.IMPOSSIBLE:
            return FindArchivedResponse(entry, obstacle="the log was truncated while the archive was unavailable")
    if is_archived:
        return FindArchivedResponse(entry, is_archived=True)

    archiver.hurry(core.now_ms)
    context.loop.wake()
    if archiver.trouble or archiver.ended:
        return FindArchivedResponse(entry, obstacle=f"{core.node} cannot write to the archive (see moot status)")
    return FindArchivedResponse(entry, obstacle=f"{core.node} is still uploading")


async def find_expiry_as_leader(context: AdminContext, request: FindExpiryRequest) -> FindExpiryResponse:
    """Serve FindExpiry. Raises NotLeader."""
    serving_replica(context.core, SYSTEM_SHARD)
    archiver = context.core.archiver
    if archiver is None:
        return FindExpiryResponse()
    health = archiver.deletions
    deletes = health.is_probed and not health.is_failing and archiver.owns_archive
    return FindExpiryResponse(deletes, health.keeps_versions)
