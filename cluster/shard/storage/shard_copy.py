"""Copying of all of a shard's stored data to another shard ID in the same engine.

Invariant: a corrupt value stays corrupt. Every other value gets a new checksum for its new key.
"""

from __future__ import annotations

from bisect import bisect_left
from collections.abc import Generator, Iterator
from contextlib import suppress
from functools import partial

from cluster.errors import StorageDamaged
from cluster.foundation.session.failures import error_of, failure_of
from cluster.ids import ShardId
from cluster.shard.storage import keys
from cluster.shard.storage.checkpoints import CheckpointStore
from cluster.shard.storage.engine import Batch, Engine, Family, scan_bytes
from cluster.shard.storage.log import ShardLog

SLICE_BYTES = 512 * 1024

Pairs = list[tuple[bytes, bytes]]


def copy_shard(engine: Engine, source: ShardId, target: ShardId) -> Iterator[Batch]:
    """Lazily yield the copy in batches. The source must not change meanwhile.

    If a block is unreadable, the rest is copied from both ends toward it. Missing history is noted, and a hole in the log
    counts as corrupt entries. A hole in an unused generation only discards the progress of a snapshot transfer. In any other
    case the copy is marked as damaged, and StorageDamaged is raised after the last batch.
    """
    lacks_history = False
    damage = None
    for (family, old), (_, new) in zip(keys.shard_prefixes(source), keys.shard_prefixes(target), strict=True):
        try:
            for pairs in _slices(engine, source, family, old, keys.after_prefix(old)):
                yield _move_to_prefix(family, pairs, new)
        except StorageDamaged as error:
            if family is Family.HISTORY:
                lacks_history = True
            elif family in (Family.RECORDS, Family.WAITS) and (yield from _copy_current(engine, family, source, target)):
                yield _forget_transfer(target)
            elif family is not Family.LOG or not _ends_intact(engine, old):
                damage = failure_of(error)

    if lacks_history:
        yield _mark_history_missing(target)
    if damage is not None:
        yield mark_damaged(target, damage.message)
        raise error_of(damage)


def _move_to_prefix(family: Family, pairs: Pairs, prefix: bytes) -> Batch:
    """Return a batch that stores pairs under another prefix of the same length."""
    batch = Batch()
    for key, value in pairs:
        moved = prefix + key[len(prefix) :]
        batch.put(family, moved, _reseal(family, key, value, moved))
    return batch


def _copy_current(engine: Engine, family: Family, source: ShardId, target: ShardId) -> Generator[Batch, None, bool]:
    """Copy only the current generation, which may lie between unreadable blocks. Returns whether all of it is readable."""
    with suppress(StorageDamaged):
        generation = CheckpointStore(engine, source).generation
        # WAITS has the same.
        old = keys.checkpoints_prefix(source, generation)
        new = keys.checkpoints_prefix(target, generation)
        for pairs in _slices(engine, source, family, old, keys.after_prefix(old)):
            yield _move_to_prefix(family, pairs, new)
        return True
    return False


def _forget_transfer(shard: ShardId) -> Batch:
    """Return a batch that keeps a snapshot transfer from resuming, because received checkpoints may be missing."""
    batch = Batch()
    batch.delete(Family.META, keys.shard_meta(shard, keys.SHARD_PARTIAL))
    return batch


def _slices(engine: Engine, shard: ShardId, family: Family, start: bytes, end: bytes) -> Iterator[Pairs]:
    """Yield the pairs in a range. At an unreadable block, read backward from the end, and then raise StorageDamaged."""
    try:
        while pairs := scan_bytes(engine, family, start, end, SLICE_BYTES):
            yield pairs
            start = pairs[-1][0] + b"\0"
    except StorageDamaged:
        with suppress(StorageDamaged):  # the failed slice may begin before the block
            while pairs := list(engine.scan(family, start, end, limit=1)):
                yield pairs
                start = pairs[0][0] + b"\0"
        with suppress(StorageDamaged):
            while pairs := list(engine.scan(family, start, end, limit=1, reverse=True)):
                yield pairs
                end = pairs[-1][0]
        if family is Family.LOG:
            yield from _entries_within(engine, shard, start, end)
        raise


def _entries_within(engine: Engine, shard: ShardId, start: bytes, end: bytes) -> Iterator[Pairs]:
    """Yield the readable log entries in a range. Each is sought by its index, so an unreadable block hides no others."""
    log, _ = ShardLog.open_damaged(engine, shard)
    indexes = range(log.first_index, log.last_index + 1)
    key_of = partial(keys.log_entry, shard)
    for key in map(key_of, indexes[bisect_left(indexes, start, key=key_of) : bisect_left(indexes, end, key=key_of)]):
        try:
            yield list(engine.scan(Family.LOG, key, key + b"\0", limit=1))
        except StorageDamaged:
            yield []  # lets the caller end its turn within a long damaged range


def _ends_intact(engine: Engine, prefix: bytes) -> bool:
    """Whether a log's last entry is readable. Otherwise its copy would pass for an intact, shorter log."""
    with suppress(StorageDamaged):
        return bool(list(engine.scan(Family.LOG, prefix, keys.after_prefix(prefix), limit=1, reverse=True)))
    return False


def mark_damaged(shard: ShardId, why: str) -> Batch:
    """Return a batch that marks a copy as damaged, so that it cannot be salvaged."""
    batch = Batch()
    key = keys.shard_meta(shard, keys.SHARD_DAMAGED)
    batch.put(Family.META, key, keys.seal(Family.META, key, why.encode()))
    return batch


def _mark_history_missing(shard: ShardId) -> Batch:
    """Return a batch that invalidates the note of missing history. Readers of an invalid note distrust the whole history."""
    batch = Batch()
    batch.put(Family.META, keys.shard_meta(shard, keys.SHARD_LACKING), b"")
    return batch


def _reseal(family: Family, key: bytes, value: bytes, moved: bytes) -> bytes:
    with suppress(StorageDamaged):
        return keys.seal(family, moved, keys.unseal(family, key, value))
    return b""  # too short to hold a checksum, so it is invalid under any key
