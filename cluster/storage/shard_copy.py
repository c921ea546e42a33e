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
    """Lazily yield the copy in batches. The source must not change meanwhile. Raises StorageDamaged if it is unreadable."""
    for (family, old), (_, new) in zip(keys.shard_prefixes(source), keys.shard_prefixes(target), strict=True):
        start, end = old, keys.after_prefix(old)
        while pairs := scan_bytes(engine, family, start, end, SLICE_BYTES):
            batch = Batch()
            for key, value in pairs:
                moved = new + key[len(old) :]
                batch.put(family, moved, _resealed(family, key, value, moved))
            yield batch
            start = pairs[-1][0] + b"\0"


def _resealed(family: Family, key: bytes, value: bytes, moved: bytes) -> bytes:
    with suppress(StorageDamaged):
        return keys.seal(family, moved, keys.unseal(family, key, value))
    return b""  # too short to hold a checksum, so it is invalid under any key
