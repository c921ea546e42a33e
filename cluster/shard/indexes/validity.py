"""Deletes the indexes of a store that may not match its checkpoints. Each replica then rebuilds its own."""

from __future__ import annotations

from cluster.shard.storage import keys
from cluster.shard.storage.engine import Batch, Engine, Family


def drop_indexes(engine: Engine) -> None:
    """Delete the indexes of every shard and generation, including retired copies. No replica may be running."""
    batch, start = Batch(), b""
    while found := list(engine.scan(Family.WAITS, start, b"\xff" * 8, limit=1)):
        prefix = keys.waits_indexes(*keys.generation_of(found[0][0]))
        batch.delete_range(Family.WAITS, prefix, keys.after_prefix(prefix))
        start = keys.after_prefix(prefix[:-1])
    engine.write(batch)
