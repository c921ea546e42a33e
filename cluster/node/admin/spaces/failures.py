"""Lists, repeats and dismisses the failed commands that nobody retries (`cluster.shard.apply.repeats`).

Shard leaders find the documents in an index, so the cost depends on the number of failures and shards, but not of documents.
"""

from __future__ import annotations

import asyncio
from contextlib import suppress
from typing import Final

import msgspec

from cluster.errors import InvalidRequest, StorageDamaged, Unavailable, UnknownDocument
from cluster.foundation.session.operations import Kind
from cluster.ids import SYSTEM_SHARD, DocumentId, ShardId, check_key
from cluster.node.admin.context import AdminContext, Row, in_pieces, serving_replica
from cluster.node.admin.leader_messages import FIND_FAILURES, FindFailuresRequest, FindFailuresResponse, ListedFailure
from cluster.node.admin.spaces.documents import document_to_change, send_order
from cluster.node.core.node_core import NodeCore
from cluster.shard.apply.repeats import FailureOrder
from cluster.shard.model.failed_commands import FailedCommands
from cluster.shard.persistence import failing_documents
from cluster.shard.persistence.cache import DocumentCache

DOCUMENTS_PER_PAGE: Final = 16
FAILURES_PER_PAGE: Final = 1_000
"""A page ends with the document that reaches this number."""
SHARDS_PER_PAGE: Final = 64
"""Most shards have no failures. A page covers many of them, but not so many that the call times out."""
SPACES_SHOWN_MAX: Final = 100
KEYS_SHOWN_MAX: Final = 5


async def failing_spaces(core: NodeCore, *, sees_names: bool) -> list[Row]:
    """Return the `failing_spaces` of GetStatus."""
    found: dict[str, list[str]] = {}
    async for replica in in_pieces(list(core.replicas.values())):
        if replica.leads and replica.health.may_read:
            with suppress(StorageDamaged):  # the status must succeed despite corruption
                for space in failing_documents.spaces(replica.cache, SPACES_SHOWN_MAX):
                    keys = found.setdefault(space, [])
                    if sees_names and len(keys) < KEYS_SHOWN_MAX:
                        keys += failing_documents.keys(replica.cache, space, "", KEYS_SHOWN_MAX - len(keys))
    spaces = found.keys() - core.metadata.deleted
    return [{"space": space, "keys": found[space], "kept": True} for space in sorted(spaces)[:SPACES_SHOWN_MAX]]


async def list_failures(context: AdminContext, request: Row) -> Row:
    """AdminService.ListFailures. Raises ClusterError."""
    space = request["space"]
    key = request["key"]
    context.core.metadata.space(space)
    if key:
        check_key(key)
        shard_id = context.core.routing.shard_of(space, key)
        found = await context.leaders.call(FIND_FAILURES, shard_id, FindFailuresRequest(shard_id, space, key))
        return _page(found, "")

    start, after = _parse_token(request["page_token"])
    shards = [each for each in context.core.routing.map.shards if each.shard != SYSTEM_SHARD and each.end > start]
    shards.sort(key=lambda each: each.end)
    found = FindFailuresResponse()
    for shard in shards[:SHARDS_PER_PAGE]:
        query = FindFailuresRequest(shard.shard, space, "", shard.end, after)
        found = await context.leaders.call(FIND_FAILURES, shard.shard, query)
        after = found.after
        if not after:
            start = shard.end
        if after or found.failures:
            break

    if shards and start < shards[-1].end:
        return _page(found, f"{start}:{after}")
    return _page(found, "")


def _parse_token(token: str) -> tuple[int, str]:
    """Return the hash at which the next shard starts, and the last key that was listed there. Raises InvalidRequest."""
    start, _, after = (token or "0").partition(":")
    try:
        return int(start), after
    except ValueError:
        raise InvalidRequest("the page token is not from ListFailures") from None


def _page(found: FindFailuresResponse, token: str) -> Row:
    return {"failures": [msgspec.to_builtins(each) for each in found.failures], "next_page_token": token}


async def find_failures_as_leader(context: AdminContext, request: FindFailuresRequest) -> FindFailuresResponse:
    """Serve FindFailures. Raises NotLeader, Unavailable, StaleRoute, UnknownDocument or StorageDamaged."""
    keys = [request.key]
    if not request.key:
        keys = failing_documents.keys(_cache_for(context.core, request), request.space, request.after, DOCUMENTS_PER_PAGE)

    failures: list[ListedFailure] = []
    for key in keys:
        cache = _cache_for(context.core, request)
        cache.check_owned(request.space, key)
        document = DocumentId(request.space, key)
        if (failed := failing_documents.record(cache, document)) is not None:
            failures += _listed(key, failed)
        elif request.key:
            raise UnknownDocument(f"{document} was never created")
        await asyncio.sleep(0)  # a checkpoint may be large
        if len(failures) >= FAILURES_PER_PAGE:
            return FindFailuresResponse(tuple(failures), key)

    after = ""
    if len(keys) == DOCUMENTS_PER_PAGE:
        after = keys[-1]
    return FindFailuresResponse(tuple(failures), after)


def _cache_for(core: NodeCore, request: FindFailuresRequest) -> DocumentCache:
    """Return the documents to search. Raises NotLeader, or Unavailable if a split moved some that the caller would miss."""
    replica = serving_replica(core, ShardId(request.shard_id))
    if replica.shard.end < request.end:
        raise Unavailable(f"shard {request.shard_id} was just split", retry_after_ms=200)
    return replica.cache


def _listed(key: str, failed: FailedCommands) -> list[ListedFailure]:
    rows = [
        ListedFailure(
            key, _position(each.position), each.time_ms, each.call.kind, each.call.channel, each.call.peer, each.error_id
        )
        for each in failed.kept
    ]
    if (dropped := failed.dropped) is not None:
        rows.append(ListedFailure(key, _position(dropped.position), dropped.time_ms, dropped=dropped.count))
    return rows


def _position(position: tuple[int, int]) -> dict[str, int]:
    return {"epoch": position[0], "index": position[1]}


async def resolve_failure(context: AdminContext, request: Row, principal: str) -> Row:
    """AdminService.ResolveFailure. Raises ClusterError."""
    document = document_to_change(request)
    position = request["position"]
    if position is None:
        raise InvalidRequest("the request must specify the position of a failed command")
    not_run = request.get("not_run", False)  # a gateway of release 0.8 omits this field and `result`
    result = request.get("result", "")
    if request["dismiss"] + not_run + bool(result) > 1:
        raise InvalidRequest("`dismiss`, `not_run` and `result` are mutually exclusive")
    order = FailureOrder((position["epoch"], position["index"]), not_run, result)
    kind = Kind.DISMISS if request["dismiss"] else Kind.REPEAT
    return await send_order(context, kind, document, principal, order)
