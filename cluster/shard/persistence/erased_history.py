"""Keeps erased history, and old history that was deleted, away from replicas that get history from others.

Rows come without the log after a snapshot or a split, and when a replica was wrong. So a replica can get what it has erased
already, from one that has not, and it can still have what the others have erased. The first row that is left of a document
tells: it is the erasure, or says that old rows were deleted.
"""

from __future__ import annotations

from contextlib import suppress

from cluster.documents.runtime import ERASE_CHANNEL, Code
from cluster.errors import StorageDamaged
from cluster.ids import DocumentId, LogIndex
from cluster.shard.model.entries import CommandKind, decode_row, is_cut, row_index
from cluster.storage import keys
from cluster.storage.engine import Batch
from cluster.storage.history import HistoryStore

_MARK = ERASE_CHANNEL.encode()


def erases(body: bytes) -> bool:
    """Whether a row says that nothing is left from before it."""
    return is_cut(body) or is_erasure(body)


def is_erasure(body: bytes) -> bool:
    """Whether a row is an operator's erasure. Searching for its channel first is much faster than decoding every row."""
    if _MARK not in body:
        return False
    row = decode_row(body)
    return row.commands[0].kind == CommandKind.ERASE and row.codes[0] == Code.OK


def erased_through(history: HistoryStore, document: DocumentId) -> LogIndex:
    """The entry from which on this replica keeps history, if it has erased or deleted anything of the document; else 0."""
    first = history.first(document)
    return row_index(first.body) if first is not None and erases(first.body) else LogIndex(0)


def erase_ahead(history: HistoryStore, batch: Batch, document: DocumentId, position: tuple[int, int], entry: LogIndex) -> None:
    """Delete the rows from the position of an erasure on that are older than its entry. There are some if the erasure comes
    from a replica that froze the document early, and so has run fewer commands.
    """
    end = (keys.EPOCH_MAX, keys.INDEX_MAX)
    with suppress(StorageDamaged):  # whoever reads that history is told
        while (rows := history.between(document, position, end, 1)) and row_index(rows[0].body) < entry:
            history.remove(batch, document, rows[0])
            position = (rows[0].epoch, rows[0].last[1] + 1)


def put(history: HistoryStore, batch: Batch, document: DocumentId, epoch: int, row: tuple[int, int, bytes]) -> None:
    """Store a row as (first_index, count, body). If it is an erasure, everything before it goes."""
    if erases(row[2]):
        history.erase_before(batch, document, epoch, row[0])
    history.append(batch, document, epoch, *row)
