"""Reads the pages of document listings, from checkpoints. Exports page through the same rows."""

from __future__ import annotations

import base64

import msgspec

from cluster.errors import InvalidRequest
from cluster.foundation.payloads import Stateless
from cluster.foundation.session.operations import Operation, Reply
from cluster.ids import check_key
from cluster.shard.model.document import decode_record
from cluster.shard.model.epochs import epoch_after
from cluster.shard.persistence.cache import DocumentCache

LIST_PAGE_MAX = 1000
LIST_ROWS_MAX = 4096
"""The maximum number of checkpoints scanned for one page. If many belong to deleted documents, the page is short and the next
one continues the scan.
"""
LIST_BYTES_MAX = 4 * 1024 * 1024
"""The maximum total size of those checkpoints, which the last one may exceed."""


def answer(cache: DocumentCache, operation: Operation) -> Reply:
    """Return a page of this shard's existing documents that match a key prefix, in key order."""
    limit = operation.page_size or 100
    if not 1 <= limit <= LIST_PAGE_MAX:
        raise InvalidRequest(f"the page size must be between 1 and {LIST_PAGE_MAX}, not {limit}")

    after = page_start(cache, operation)
    documents: list[dict[str, str | int]] = []
    more = ""
    looked_at = size = 0
    whole = False

    while len(documents) < limit and not whole:
        if looked_at >= LIST_ROWS_MAX or size >= LIST_BYTES_MAX:
            more = base64.urlsafe_b64encode(after.encode()).decode()
            break
        pairs, whole = rows_after(cache, operation.space, operation.prefix, after, limit + 1, LIST_BYTES_MAX - size)
        looked_at += len(pairs)
        for key, body in pairs:
            after = key
            size += len(body)
            current = cache.peek_with_stubs(operation.space, key) or decode_record(body)
            if current.alive:
                epoch = epoch_after(current, cache.lineage)
                documents.append({"key": key, "epoch": epoch, "index": current.index})
                if len(documents) == limit:
                    more = base64.urlsafe_b64encode(key.encode()).decode()
                    break

    return Reply(operation.id, 0, 0, Stateless(msgspec.json.encode({"documents": documents, "next_page_token": more})))


def page_start(cache: DocumentCache, operation: Operation) -> str:
    """Validate a request for a page, and return the key after which it starts."""
    try:
        after = base64.b64decode(operation.page_token, altchars=b"-_", validate=True).decode()
    except ValueError as error:
        raise InvalidRequest("invalid page token") from error
    if operation.prefix:
        check_key(operation.prefix)
    if operation.shard_end not in (-1, cache.interval[1]):  # otherwise a partial listing would look complete
        raise cache.moved_away(f"shard with hashes up to {operation.shard_end - 1:08x}")
    return after


def rows_after(
    cache: DocumentCache, space: str, prefix: str, after: str, count: int, bytes_max: int
) -> tuple[list[tuple[str, bytes]], bool]:
    """Return the next checkpoints in key order, up to `bytes_max`, and whether they are the last ones.

    Documents created in this turn are included with an empty body: they are in memory, and their checkpoints cannot be read
    until the turn's write.
    """
    rows: list[tuple[str, bytes]] = []
    size = 0
    for row in cache.records.scan(cache.generation, space, prefix, after, count):
        rows.append(row)
        size += len(row[1])
        if size >= bytes_max:
            break
    whole = len(rows) < count and size < bytes_max
    if cache.fresh:
        stored = {key for key, _ in rows}
        names = [key for within, key in cache.fresh if within == space and key.startswith(prefix)]
        new = [key for key in names if key > after and key not in stored and (whole or key < rows[-1][0])]
        rows = sorted(rows + [(key, b"") for key in new])
    return rows[:count], whole and len(rows) <= count
