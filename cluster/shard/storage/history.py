"""Storage for each document's history: its commands, in order.

Each row holds one document's commands from one log entry, in an encoding that the shard defines.

Unlike checkpoints, history has no generations. All replicas apply the same entries, so the command at a position (epoch, index)
is the same everywhere, and history stays valid when a snapshot replaces the checkpoints. A snapshot only leaves a gap before
its position. Reads in that gap fail until a background transfer fills it with `put_named`.

Invariant: `read` returns consecutive commands of one epoch. A gap raises HistoryTrimmed and is never skipped.
"""

from __future__ import annotations

import struct
from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass

from cluster.errors import HistoryTrimmed, StorageDamaged
from cluster.ids import DocumentId, ShardId
from cluster.shard.storage import keys
from cluster.shard.storage.engine import Batch, Engine, Family, scan_bytes, scan_lazily
from cluster.shard.storage.history_cursor import HistoryCursor
from cluster.shard.storage.scan_budget import ScanBudget

_HISTORY = Family.HISTORY
_COUNT = struct.Struct(">I")
assert _COUNT.size == keys.HISTORY_COUNT_BYTES

ONE_BY_ONE_BYTES = 256 * 1024
"""Up to this many bytes of a history are deleted row by row, because range deletions slow down reads."""

SHORT_ROWS = 32
"""The most rows that `delete_written` deletes one by one. It is called for many documents at once."""


@dataclass(frozen=True, slots=True)
class StoredCommands:
    """One row of a document's history: `count` consecutive encoded commands, starting at (epoch, first_index)."""

    epoch: int
    first_index: int
    count: int
    body: bytes

    @property
    def first(self) -> tuple[int, int]:
        """The position of the first command."""
        return self.epoch, self.first_index

    @property
    def last(self) -> tuple[int, int]:
        """The position of the last command."""
        return self.epoch, self.first_index + self.count - 1


class HistoryStore:
    """The store of the command histories of one shard's documents."""

    __slots__ = ("_engine", "_shard")

    def __init__(self, engine: Engine, shard: ShardId) -> None:
        assert 0 <= shard <= keys.SHARD_MAX
        self._engine = engine
        self._shard = shard

    def append(self, batch: Batch, document: DocumentId, epoch: int, first_index: int, count: int, body: bytes) -> None:
        """Store the commands first_index .. first_index + count - 1. Replay may store the same commands again."""
        assert count >= 1
        self.append_all(batch, [(document, epoch, first_index, count, body)])

    def append_all(self, batch: Batch, rows: Sequence[tuple[DocumentId, int, int, int, bytes]]) -> None:
        """Like `append`, for one or more rows."""
        for document, epoch, first_index, count, body in rows:
            key = keys.history_entry(keys.history_document(self._shard, document), epoch, first_index)
            batch.put(_HISTORY, key, keys.seal(_HISTORY, key, _COUNT.pack(count) + body))

    def read(self, document: DocumentId, epoch: int, from_index: int, limit: int) -> Iterator[tuple[int, int, bytes]]:
        """Yield the rows that hold the next `limit` commands, as (first_index, count, body).

        The first row contains `from_index`, where 0 and 1 both mean the beginning. Yields nothing if there are no commands from
        that index on. Raises HistoryTrimmed, with the next stored index, at a gap, and StorageDamaged at a corrupt row.
        """
        prefix = keys.history_document(self._shard, document)
        expected = max(from_index, 1)
        behind = expected + limit

        start = keys.history_entry(prefix, epoch, expected)
        covering = self._one(
            keys.history_entry(prefix, epoch, 0), keys.history_entry(prefix, epoch, expected + 1), reverse=True
        )
        if covering is not None and covering.last[1] >= expected:
            expected = covering.first_index
            start = keys.history_entry(prefix, epoch, expected)

        end = keys.history_entry(prefix, epoch, keys.INDEX_MAX)
        for key, value in self._engine.scan(_HISTORY, start, end, limit=limit):
            row = stored_commands(key, keys.unseal(_HISTORY, key, value))
            if row.first_index != expected:
                raise HistoryTrimmed(
                    f"this node has no history of {document} at {epoch}.{expected}; it resumes at {epoch}.{row.first_index}",
                    earliest=row.first_index,
                    epoch=epoch,
                )
            yield row.first_index, row.count, row.body
            expected += row.count
            if expected >= behind:
                return

    def epochs(self, document: DocumentId) -> list[int]:
        """Return the epochs that have stored commands, in order. Reads one key per epoch."""
        prefix = keys.history_document(self._shard, document)
        found: list[int] = []
        start = prefix
        end = keys.after_prefix(prefix)
        while pairs := list(self._engine.scan(_HISTORY, start, end, limit=1)):
            found.append(keys.history_position(pairs[0][0])[0])
            start = keys.history_entry(prefix, found[-1] + 1, 0)
        return found

    def earliest_index(self, document: DocumentId, epoch: int) -> int | None:
        """Return the first stored index of an epoch, or None. Reads only the key."""
        prefix = keys.history_document(self._shard, document)
        start = keys.history_entry(prefix, epoch, 0)
        end = keys.history_entry(prefix, epoch, keys.INDEX_MAX)
        for key, _ in self._engine.scan(_HISTORY, start, end, limit=1):
            return keys.history_position(key)[1]
        return None

    def bounds(self, document: DocumentId) -> tuple[tuple[int, int], tuple[int, int]] | None:
        """Return the starting positions of the oldest and the newest row, or None. Reads only the keys."""
        prefix = keys.history_document(self._shard, document)
        end = keys.after_prefix(prefix)
        found = [keys.history_position(key) for key, _ in self._engine.scan(_HISTORY, prefix, end, limit=1)]
        found += [keys.history_position(key) for key, _ in self._engine.scan(_HISTORY, prefix, end, limit=1, reverse=True)]
        return (found[0], found[-1]) if found else None

    def beside(self, shard: ShardId) -> HistoryStore:
        """Return the history store of another shard on this node."""
        return HistoryStore(self._engine, shard)

    def erase_before(self, batch: Batch, document: DocumentId, epoch: int, index: int) -> None:
        """Delete all rows that start before a position, including those of earlier epochs."""
        prefix = keys.history_document(self._shard, document)
        batch.delete_range(_HISTORY, prefix, keys.history_entry(prefix, epoch, index))

    def first(self, document: DocumentId, start: tuple[int, int] = (0, 0)) -> StoredCommands | None:
        """Return a document's oldest row from the position `start` on. Raises StorageDamaged."""
        prefix = keys.history_document(self._shard, document)
        return self._one(keys.history_entry(prefix, *start), keys.after_prefix(prefix))

    def last(self, document: DocumentId) -> StoredCommands | None:
        """Return a document's newest row. Raises StorageDamaged."""
        prefix = keys.history_document(self._shard, document)
        return self._one(prefix, keys.after_prefix(prefix), reverse=True)

    def ending_at(self, document: DocumentId, position: tuple[int, int]) -> StoredCommands | None:
        """Return the row whose last command is at this position, if any. Raises StorageDamaged."""
        prefix = keys.history_document(self._shard, document)
        (epoch, index) = position
        start = keys.history_entry(prefix, epoch, 0)
        end = keys.history_entry(prefix, epoch, index + 1)
        found = self._one(start, end, reverse=True)
        return found if found is not None and found.last == position else None

    def between(
        self, document: DocumentId, start: tuple[int, int], until: tuple[int, int], limit_bytes: int
    ) -> list[StoredCommands]:
        """Return the rows from `start` up to but excluding `until` that fit in `limit_bytes`, and at least one if any exists.

        Raises StorageDamaged.
        """
        prefix = keys.history_document(self._shard, document)
        first = keys.history_entry(prefix, *start)
        end = keys.history_entry(prefix, *until)
        pairs = scan_bytes(self._engine, _HISTORY, first, end, limit_bytes)
        return [stored_commands(key, keys.unseal(_HISTORY, key, value)) for key, value in pairs]

    def has_more_before(self, document: DocumentId, value: StoredCommands, limit_bytes: int) -> bool:
        """Whether the rows before this one exceed `limit_bytes`. Reads little more than that limit."""
        return not self._keys_before(document, value, limit_bytes)[1]

    def remove(self, batch: Batch, document: DocumentId, value: StoredCommands) -> None:
        """Delete one row."""
        batch.delete(_HISTORY, keys.history_entry(keys.history_document(self._shard, document), *value.first))

    def cut_before(self, batch: Batch, document: DocumentId, value: StoredCommands) -> None:
        """Delete all rows before this one."""
        found, all_found = self._keys_before(document, value, ONE_BY_ONE_BYTES)
        if all_found:
            for key in found:
                batch.delete(_HISTORY, key)
        else:
            prefix = keys.history_document(self._shard, document)
            batch.delete_range(_HISTORY, prefix, keys.history_entry(prefix, value.epoch, value.first_index))

    def _keys_before(self, document: DocumentId, value: StoredCommands, limit_bytes: int) -> tuple[list[bytes], bool]:
        """Return the keys of the earlier rows that fit in `limit_bytes`, and whether those are all of them."""
        prefix = keys.history_document(self._shard, document)
        end = keys.history_entry(prefix, value.epoch, value.first_index)
        found = [key for key, _ in scan_bytes(self._engine, _HISTORY, prefix, end, limit_bytes)]
        return found, not found or next(self._engine.scan(_HISTORY, found[-1] + b"\0", end, limit=1), None) is None

    def cut(self, batch: Batch, document: DocumentId, epoch: int, from_index: int) -> None:
        """Delete the rows that start at (epoch, from_index) or later, so that the correct ones can replace them."""
        prefix = keys.history_document(self._shard, document)
        batch.delete_range(_HISTORY, keys.history_entry(prefix, epoch, from_index), keys.after_prefix(prefix))

    def walk(self, after_name: bytes, documents: Sequence[bytes] | None = None) -> Iterator[tuple[bytes, bytes]]:
        """Yield the stored keys and values after a name, reading them only as they are consumed. See `unseal`.

        documents: the checkpoint names of the only documents to visit, in order.
        """
        prefix = keys.history_shard(self._shard)
        ranges = [(b"", b"\xff")]
        if documents is not None:
            ranges = [(each, end_of_rows(each)) for each in documents]
        for start, end in ranges:
            if after_name < end:
                yield from scan_lazily(self._engine, _HISTORY, prefix + max(start, after_name) + b"\0", prefix + end)

    def unseal(self, key: bytes, value: bytes) -> tuple[bytes, bytes]:
        """Return the name and body of a pair from `walk`. Raises StorageDamaged."""
        return key.removeprefix(keys.history_shard(self._shard)), keys.unseal(_HISTORY, key, value)

    def name_at(self, document: DocumentId, epoch: int, index: int) -> bytes:
        """Return the name that a row starting at this position has."""
        key = keys.history_entry(keys.history_document(self._shard, document), epoch, index)
        return key.removeprefix(keys.history_shard(self._shard))

    def last_within(self, document: DocumentId, after: tuple[int, int], through: tuple[int, int]) -> StoredCommands | None:
        """Return the newest row that starts in (after, through], if any. Raises StorageDamaged."""
        prefix = keys.history_document(self._shard, document)
        return self._one(keys.history_entry(prefix, *after) + b"\0", keys.history_entry(prefix, *through) + b"\0", reverse=True)

    def next_name(self, after_name: bytes) -> bytes:
        """Return the name of the next row, even if its value is corrupt, or b"" at the end."""
        prefix = keys.history_shard(self._shard)
        for key, _ in self._engine.scan(_HISTORY, prefix + after_name + b"\0", prefix + b"\xff", limit=1):
            return key[len(prefix) :]
        return b""

    def put_named(self, batch: Batch, name: bytes, body: bytes) -> None:
        """Store a pair that `scan_all` returned on another node. Raises InvalidName, leaving the batch unchanged."""
        keys.check_history_name(name)
        key = keys.history_shard(self._shard) + name
        batch.put(_HISTORY, key, keys.seal(_HISTORY, key, body))

    def next_document(self, after: DocumentId | None) -> DocumentId | None:
        """Return the next document with stored history in name order, or None at the end. Reads one key."""
        shard = keys.history_shard(self._shard)
        start = shard if after is None else keys.after_prefix(keys.history_document(self._shard, after))
        for key, _ in self._engine.scan(_HISTORY, start, shard + b"\xff", limit=1):
            return keys.history_document_of(key[len(shard) :])
        return None

    def cursor(self, start: bytes, budget: ScanBudget) -> HistoryCursor:
        """Return a cursor at the `start` of an earlier one, or at the shard's first row for b""."""
        return HistoryCursor(self._engine, self._shard, start, budget)

    def delete(self, batch: Batch, document: DocumentId) -> None:
        """Delete a document's whole history."""
        prefix = keys.history_document(self._shard, document)
        batch.delete_range(_HISTORY, prefix, keys.after_prefix(prefix))

    def delete_written(self, batch: Batch, document: DocumentId) -> None:
        """Like `delete`, for a history with no rows in `batch`. A short one then needs no range deletion."""
        prefix = keys.history_document(self._shard, document)
        size = 0
        for count, (key, value) in enumerate(self._engine.scan(_HISTORY, prefix, keys.after_prefix(prefix))):
            size += len(value)
            if count == SHORT_ROWS or size > ONE_BY_ONE_BYTES:
                self.delete(batch, document)
                return
            batch.delete(_HISTORY, key)

    def delete_epoch(self, batch: Batch, document: DocumentId, epoch: int) -> None:
        """Delete one epoch of a document's history."""
        prefix = keys.history_document(self._shard, document)
        batch.delete_range(_HISTORY, keys.history_entry(prefix, epoch, 0), keys.history_entry(prefix, epoch, keys.INDEX_MAX))

    def delete_space(self, batch: Batch, space: str) -> None:
        """Delete the histories of all documents of a space."""
        prefix = keys.history_space(self._shard, space)
        batch.delete_range(_HISTORY, prefix, keys.after_prefix(prefix))

    def delete_except(
        self, batch: Batch, keeps: Callable[[DocumentId], bool], after: DocumentId | None, limit: int
    ) -> DocumentId | None:
        """Delete the next `limit` histories in name order, except the stored ones that `keeps` selects. Reads one key of each.

        Returns the `after` of the next call, or None at the end. Raises StorageDamaged.
        """
        shard = keys.history_shard(self._shard)
        start = end = shard if after is None else keys.after_prefix(keys.history_document(self._shard, after))
        for _ in range(limit):
            if (after := self.next_document(after)) is None:
                end = shard + b"\xff"
                break
            prefix = keys.history_document(self._shard, after)
            end = keys.after_prefix(prefix)
            if keeps(after):
                batch.delete_range(_HISTORY, start, prefix)
                start = end
        if start < end:
            batch.delete_range(_HISTORY, start, end)
        return after

    def _one(self, start: bytes, end: bytes, *, reverse: bool = False) -> StoredCommands | None:
        for key, value in self._engine.scan(_HISTORY, start, end, limit=1, reverse=reverse):
            return stored_commands(key, keys.unseal(_HISTORY, key, value))
        return None


def stored_commands(key: bytes, body: bytes) -> StoredCommands:
    """Decode a row, given its key with or without the shard prefix. Raises StorageDamaged."""
    if len(body) < _COUNT.size:
        raise StorageDamaged(f"the history row at {key.hex()} has no command count", family=_HISTORY.value)
    return StoredCommands(*keys.history_position(key), _COUNT.unpack_from(body)[0], body[_COUNT.size :])


def end_of_rows(checkpoint_name: bytes) -> bytes:
    """Return a name that sorts after all rows of a document, and before those of the next one."""
    return checkpoint_name + b"\x01"


def erase_history(shard: ShardId, batch: Batch) -> None:
    """Delete the history of a whole shard, when its replica is removed from this node."""
    prefix = keys.history_shard(shard)
    batch.delete_range(_HISTORY, prefix, prefix + b"\xff")
