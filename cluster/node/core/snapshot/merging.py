"""Merges a replica's own checkpoints into an incoming snapshot, so that the snapshot takes no document back.

After a fuzzy snapshot, checkpoints are ahead of the log, and the next sender may not have applied their entries. The receiver
cannot wait for a later snapshot, because a new leader may need this replica to commit those entries. It keeps the newer
checkpoint of each document instead, which is as safe as resuming a transfer from another sender.

Invariant: the result is a valid chunk of the same snapshot. Every checkpoint in it includes the snapshot's log index.
"""

from __future__ import annotations

import heapq
from typing import NamedTuple

from cluster.errors import StorageDamaged
from cluster.node.core.snapshot.sender import CHUNK_BYTES
from cluster.shard.messages.ready import ReadyBuilder
from cluster.shard.model.document import decode_head
from cluster.shard.persistence.snapshot import PartialSnapshot, Piece
from cluster.shard.replica import ShardReplica

READ_BYTES = 2 * CHUNK_BYTES
"""How much of its own state a replica reads for one chunk. It is enough that a chunk rarely has to be cut."""


class MergedChunk(NamedTuple):
    """The checkpoints to store for one chunk.

    cut_at: if the replica could not read all its own checkpoints in the chunk's range, the name after which to continue.
    """

    records: list[Piece]
    cut_at: bytes = b""


def merge_newer(replica: ShardReplica, partial: PartialSnapshot, records: list[Piece], turn: ReadyBuilder) -> MergedChunk:
    """Merge a replica's newer checkpoints into the next chunk. An empty chunk covers all remaining names.

    A damaged replica keeps nothing, because its checkpoints may be wrong.
    """
    if replica.health.damaged or replica.stored.newest_entry <= partial.point:
        return MergedChunk(records)

    last = records[-1][0] if records else None
    try:
        own, cut_at = _read_own(replica, partial.after, last)
    except StorageDamaged as error:
        replica.found_unreadable(error.message, turn)
        return MergedChunk(records)

    offered = {name: _last_entry(body) for name, body in records}
    newer = {name: body for name, body in own if _last_entry(body) > max(partial.point, offered.get(name, 0))}
    accepted = [(name, body) for name, body in records if name not in newer and (not cut_at or name <= cut_at)]
    return MergedChunk(list(heapq.merge(accepted, newer.items())), cut_at)


def _read_own(replica: ShardReplica, after: bytes, last: bytes | None) -> tuple[list[Piece], bytes]:
    """Return the replica's first checkpoints in (after, last], and the name of the final one if more may follow."""
    stored = replica.stored
    generation = replica.cache.generation
    own = stored.read(generation, after, READ_BYTES)
    if own and (last is None or own[-1][0] < last) and stored.read(generation, own[-1][0], 1):
        return own, own[-1][0]
    return [(name, body) for name, body in own if last is None or name <= last], b""


def _last_entry(checkpoint: bytes) -> int:
    """Return the last entry that a checkpoint includes, or 0 if it is corrupt."""
    try:
        return decode_head(checkpoint).applied_through
    except StorageDamaged:
        return 0
