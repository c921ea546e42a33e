"""Removes the last history row of a cold document from the disk, because its pack has a copy, and restores it on reload.

An idle document keeps only its last row (`cluster.shard.persistence.history_truncation`), or never had another. That row can be
as large as the checkpoint. The stub records where the row starts, and the row is reloaded together with the checkpoint.

Each replica deletes the row independently, like old history, so only some replicas may have it.

Invariant: a row is deleted only if it will be restored unchanged: either as the start of its document, or as the first row of a
truncated history, with the checkpoint that follows it.
"""

from __future__ import annotations

import dataclasses
from contextlib import suppress

from cluster.errors import StorageDamaged
from cluster.ids import DocumentId
from cluster.shard.model.document import STUB_FORMAT, decode_head, decode_record
from cluster.shard.model.entries import (
    CHAIN_MARK_BYTES,
    CommandKind,
    HistoryRow,
    as_first_row,
    decode_row,
    encode_row,
    is_cut,
    plain_row,
)
from cluster.shard.persistence.cache import DocumentCache
from cluster.shard.persistence.erased_history import erases
from cluster.shard.persistence.history_truncation import stands_at
from cluster.shard.storage.engine import Batch
from cluster.shard.storage.history import HistoryStore, StoredCommands

_BEGINNINGS = frozenset((CommandKind.CREATE, CommandKind.FORK, CommandKind.IMPORT))


def last_row(history: HistoryStore, document: DocumentId, chain: bytes) -> StoredCommands | None:
    """Return the last history row if it produced this chain, or None if this replica does not have it.

    Raises StorageDamaged.
    """
    last = history.last(document)
    if last is None or decode_row(last.body).after != chain[:CHAIN_MARK_BYTES]:
        return None
    return dataclasses.replace(last, body=plain_row(last.body))


def drop_packed(cache: DocumentCache, history: HistoryStore, document: DocumentId, batch: Batch) -> bool:
    """Delete a cold document's history if it consists of only the last row and that row will be restored unchanged.

    A history that ends before the last row is deleted too, because the replica was offline when its peers truncated or erased
    those rows. Return whether the history was deleted. Raises StorageDamaged.
    """
    name = (document.space, document.key)
    if not cache.owns(*name) or name in cache.unready.held or cache.peek_metadata(*name) is not None:
        return False

    first = history.first(document)
    last = history.last(document)
    packed = cache.packed_row(document)
    if first is None or last is None or packed is None:
        return False

    if last.first < packed:
        history.delete(batch, document)
        return True

    if first != last or packed != first.first:
        return False
    is_same = is_cut(first.body) != _begins(decode_row(first.body)) or first.first == (1, 1)  # no row can precede (1, 1)
    if is_same:
        history.remove(batch, document, first)
    return is_same


def put_back(
    cache: DocumentCache, history: HistoryStore, document: DocumentId, row: StoredCommands, record: bytes, batch: Batch
) -> None:
    """Restore the last history row of a reloaded document, if this replica had deleted it.

    If the stub is not on disk yet, the document was offloaded in this same turn, and nothing has been deleted.

    record: the checkpoint from the pack.
    """
    with suppress(StorageDamaged):  # a later read of that history reports the corruption
        stored = cache.read_checkpoint(document)
        last = history.last(document)
        if stored is None or decode_head(stored).format != STUB_FORMAT or (last is not None and last.first >= row.first):
            return
        if decode_record(stored).chain != decode_record(record).chain:
            return
        is_first = not cache.awaits_history or erases(row.body)
        if is_first:  # the other replicas have deleted all earlier rows
            history.cut_before(batch, document, row)
        body = encode_restored_row(row, record, is_first=is_first)
        history.append(batch, document, row.epoch, row.first_index, row.count, body)


def encode_restored_row(row: StoredCommands, record: bytes, *, is_first: bool = True) -> bytes:
    """Return the stored form of a restored row. `is_first` means that no older rows are expected from other replicas."""
    plain = decode_row(row.body)
    if _begins(plain):
        return row.body
    behind = record if stands_at(record, row) else b""
    if is_first:
        return encode_row(as_first_row(plain, record=behind))
    return encode_row(as_first_row(plain, later=behind))


def as_first(body: bytes) -> bytes:
    """Mark a peer's row as the first.

    The peer restored it while this replica, which has deleted the earlier rows, was offline.
    """
    row = decode_row(body)
    if is_cut(body) or _begins(row):
        return body
    return encode_row(as_first_row(row, record=b""))


def _begins(row: HistoryRow) -> bool:
    return row.commands[0].kind in _BEGINNINGS
