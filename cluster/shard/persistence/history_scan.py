"""A scan of a shard's history that skips the rows from before a log entry.

A document's rows are in log order, so its last row shows whether it has changed since, and a binary search finds where.

Invariant: of each document, the scan returns at least the first row, the last old row, and all later rows.
"""

from __future__ import annotations

from collections.abc import Sequence
from contextlib import suppress

from cluster.errors import StorageDamaged
from cluster.ids import DocumentId, LogIndex
from cluster.shard.model.entries import row_index
from cluster.shard.storage import keys
from cluster.shard.storage.history import HistoryStore, end_of_rows

PAGE_ROWS = 256
"""Bounds the turn in which a peer stores a page. That takes two seeks per document, however small its rows are."""
SEEK_ROWS = 8
SEEK_BYTES = 4096
"""A seek costs about as much as reading this many rows or bytes in order, so shorter histories are not worth skipping."""

Position = tuple[int, int]


def scan_since(
    history: HistoryStore, since: LogIndex, after: bytes, bytes_max: int, documents: Sequence[bytes] | None = None
) -> tuple[list[tuple[bytes, bytes]], bytes, int]:
    """Read a page of (name, body) pairs that omits most rows of the entries up to `since`. Raises StorageDamaged.

    Return the page, the name after which the next page starts (empty at the end), and the number of bytes read. The page has as
    many rows as fit in `bytes_max`, but at least one and at most `PAGE_ROWS`.

    documents: the next documents to visit, if the caller knows which have changed. The scan ends with an empty list.
    """
    page: list[tuple[bytes, bytes]] = []
    read_bytes = 0
    old_rows = 0
    old_bytes = 0
    previous: DocumentId | None = None
    rows = history.walk(after, documents)
    room = bytes_max

    while (room > 0 and len(page) < PAGE_ROWS) or not page:
        if (row := next(rows, None)) is None:
            if documents:
                return page, end_of_rows(documents[-1]), read_bytes
            break
        room -= sum(map(len, row))
        if page and room < 0:
            break
        name, body = history.unseal(*row)
        page.append((name, body))
        after = name
        read_bytes += len(name) + len(body)
        if row_index(body[keys.HISTORY_COUNT_BYTES :]) > since:
            continue

        document = keys.history_document_of(name)
        if document != previous:
            previous = document
            old_rows = 0
            old_bytes = 0
        old_rows += 1
        old_bytes += len(body)
        if old_rows >= SEEK_ROWS or old_bytes >= SEEK_BYTES:
            (epoch, index), searched_bytes = _find_last_old(history, document, keys.history_position(name), since)
            previous = None
            read_bytes += searched_bytes
            room -= searched_bytes
            after = max(name, history.name_at(document, epoch, max(0, index - 1)))
            rows = history.walk(after, documents)

    if not page:
        after = b""
    return page, after, read_bytes


def _find_last_old(history: HistoryStore, document: DocumentId, old: Position, since: LogIndex) -> tuple[Position, int]:
    """Return the position of the last old row, starting from the one at `old`, and the number of bytes read."""
    read_bytes = 0
    # The rows up to `low` are old, and those after `high` are not.
    low = old
    high = (keys.EPOCH_MAX, keys.INDEX_MAX - 1)
    middle = high
    with suppress(StorageDamaged):  # the scan reports the corrupt row if it needs it
        while low < high:
            row = history.last_within(document, low, middle)
            if row is not None:
                read_bytes += len(row.body)

            if row is None:
                low = middle
            elif row_index(row.body) <= since:
                low = middle
                old = row.first
            elif row.first_index:
                high = (row.epoch, row.first_index - 1)
            else:
                high = (row.epoch - 1, keys.INDEX_MAX - 1)
            middle = _between(low, high)
    return old, read_bytes


def _between(low: Position, high: Position) -> Position:
    """Return a position in (low, high] that halves the epochs between them or, within one epoch, the indexes."""
    if low[0] == high[0]:
        return low[0], (low[1] + high[1] + 1) // 2
    return (low[0] + high[0] + 1) // 2, 0
