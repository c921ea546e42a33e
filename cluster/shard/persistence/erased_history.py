"""Ensures that erased or truncated history does not return when a replica receives history from its peers.

History rows arrive outside the log after a snapshot, a split or a repair. A replica can therefore receive rows that it has
already erased from a peer that has not, or still hold rows that its peers have erased. A document's first remaining row
resolves this, because it is either the erasure itself or is marked as truncated.
"""

from __future__ import annotations

from contextlib import suppress

from cluster.documents.runtime import ERASE_CHANNEL, Code
from cluster.errors import StorageDamaged
from cluster.ids import DocumentId, LogIndex
from cluster.shard.model.entries import CommandKind, decode_row, is_cut, row_index
from cluster.shard.storage import keys
from cluster.shard.storage.engine import Batch
from cluster.shard.storage.history import HistoryStore

_MARK = ERASE_CHANNEL.encode()


def erases(body: bytes) -> bool:
    """Whether a row marks all earlier rows as deleted."""
    return is_cut(body) or is_erasure(body)


def is_erasure(body: bytes) -> bool:
    """Whether a row is an operator's erasure. Searching for its channel first is much faster than decoding every row."""
    if _MARK not in body:
        return False
    row = decode_row(body)
    return row.commands[0].kind == CommandKind.ERASE and row.codes[0] == Code.OK


def erased_through(history: HistoryStore, document: DocumentId) -> LogIndex:
    """Return the log index of a document's first history row if earlier rows were erased or truncated, and 0 otherwise."""
    first = history.first(document)
    return row_index(first.body) if first is not None and erases(first.body) else LogIndex(0)


def erase_ahead(history: HistoryStore, batch: Batch, document: DocumentId, position: tuple[int, int], entry: LogIndex) -> None:
    """Delete the rows at or after an erasure's position that come from earlier log entries than the erasure.

    Such rows exist if the erasure comes from a replica that froze the document early, and so has run fewer commands.
    """
    end = (keys.EPOCH_MAX, keys.INDEX_MAX)
    with suppress(StorageDamaged):  # a later read of that history reports the corruption
        while (rows := history.between(document, position, end, 1)) and row_index(rows[0].body) < entry:
            history.remove(batch, document, rows[0])
            position = (rows[0].epoch, rows[0].last[1] + 1)


def put(history: HistoryStore, batch: Batch, document: DocumentId, epoch: int, row: tuple[int, int, bytes]) -> None:
    """Store a row, given as (first_index, count, body). If it marks earlier rows as deleted, delete them."""
    if erases(row[2]):
        history.erase_before(batch, document, epoch, row[0])
    history.append(batch, document, epoch, *row)
