"""Copying of all of a shard's stored data to another shard ID in the same engine.

Invariant: a corrupt value stays corrupt. Every other value gets a new checksum for its new key.
"""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import suppress

from cluster.errors import StorageDamaged
from cluster.ids import ShardId
from cluster.storage import keys
from cluster.storage.engine import Batch, Engine, Family, scan_bytes

SLICE_BYTES = 512 * 1024


def copy_shard(engine: Engine, source: ShardId, target: ShardId) -> Iterator[Batch]:
    """Lazily yield the copy in batches. The source must not change meanwhile.

    If a block is unreadable, the rest is copied from both ends toward it. Missing history is noted, and a hole in the log
    counts as corrupt entries. In any other case the copy is marked as damaged, and StorageDamaged is raised after the last
    batch.
    """
    lacks_history, damage = False, None
    for (family, old), (_, new) in zip(keys.shard_prefixes(source), keys.shard_prefixes(target), strict=True):
        try:
            for pairs in _slices(engine, family, old, keys.after_prefix(old)):
                batch = Batch()
                for key, value in pairs:
                    moved = new + key[len(old) :]
                    batch.put(family, moved, _resealed(family, key, value, moved))
                yield batch
        except StorageDamaged as error:
            if family is Family.HISTORY:
                lacks_history = True
            elif family is not Family.LOG or not _ends_intact(engine, old):
                damage = error
    if lacks_history:
        yield _mark_history_missing(target)
    if damage is not None:
        yield mark_damaged(target, damage.message)
        raise damage


def _slices(engine: Engine, family: Family, start: bytes, end: bytes) -> Iterator[list[tuple[bytes, bytes]]]:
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
        while pairs := list(engine.scan(family, start, end, limit=1, reverse=True)):
            yield pairs
            end = pairs[-1][0]
        raise


def _ends_intact(engine: Engine, prefix: bytes) -> bool:
    """Whether a log's last entry is readable. Otherwise its copy would pass for an intact, shorter log."""
    with suppress(StorageDamaged):
        return bool(list(engine.scan(Family.LOG, prefix, keys.after_prefix(prefix), limit=1, reverse=True)))
    return False


def mark_damaged(shard: ShardId, why: str) -> Batch:
    """Return a batch that marks a copy as damaged, so that it cannot be salvaged."""
    batch, key = Batch(), keys.shard_meta(shard, keys.SHARD_DAMAGED)
    batch.put(Family.META, key, keys.seal(Family.META, key, why.encode()))
    return batch


def _mark_history_missing(shard: ShardId) -> Batch:
    """Return a batch that invalidates the note of missing history. Readers of an invalid note distrust the whole history."""
    batch = Batch()
    batch.put(Family.META, keys.shard_meta(shard, keys.SHARD_LACKING), b"")
    return batch


def _resealed(family: Family, key: bytes, value: bytes, moved: bytes) -> bytes:
    with suppress(StorageDamaged):
        return keys.seal(family, moved, keys.unseal(family, key, value))
    return b""  # too short to hold a checksum, so it is invalid under any key
