"""Raises the epochs of a shard's documents after a recovery from quorum loss, in which one survivor continues alone.

Data that only the lost replicas had is gone, including acknowledged commands, creations and deletions. Every document of the
shard therefore moves to a later epoch. A client with an older position receives PositionRewound or a full view, and never
mistakes the new history for the old one. This costs one entry regardless of the number of documents, and the shard's
configuration records its index. A document in memory changes its epoch at that entry, and any other document when it is next
loaded.

Invariant: the epoch depends only on the document's checkpoint and the shard's lineage (`cluster.raft.lineage`). A checkpoint
that includes an entry at or after a recovery has already passed it. All replicas therefore agree, whether they had the document
in memory, loaded it later or received it in a snapshot. Commands that are replayed after a crash run in the same epoch as
before.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

import msgspec

from cluster.documents.runtime import Item
from cluster.raft.lineage import Lineage

if TYPE_CHECKING:
    from cluster.shard.model.document import DocumentCheckpoint, LiveDocument

EPOCHS_SKIPPED: Final = 1_000_000
"""The epoch increase per recovery, which exceeds the epochs that lost replicas can have started unknown to the survivor.

An epoch divided by this number is the timeline in which the epoch started.
"""


def first_epoch(lineage: Lineage) -> int:
    """Return the epoch that is above those of all earlier timelines, and below that of every document in the current one."""
    return EPOCHS_SKIPPED * lineage.timeline


def raise_epoch(live: LiveDocument, lineage: Lineage) -> None:
    """Move a document into the current timeline, unless it is already in it.

    A document that never existed keeps epoch 0. If it is created, it starts above any epoch that a lost document of the same
    name may have had.
    """
    live.epoch_floor = first_epoch(lineage)
    epoch = epoch_after(live, lineage)
    if epoch != live.epoch:
        assert epoch > live.epoch, "a recovery only raises epochs"
        live.epoch = epoch
        live.applied_through = lineage.fork
        live.upgraded_index = 0
        live.parting = as_cut(live.parting)
        live.clear_ring()


def epoch_after(current: LiveDocument | DocumentCheckpoint, lineage: Lineage) -> int:
    """Return the epoch that a document or checkpoint has in the current timeline."""
    passes = sum(index > current.applied_through for index in lineage.forks)
    if not passes or not current.epoch:
        return current.epoch
    # The second term is larger only for a document that has used more than a million epochs in one timeline.
    return max(first_epoch(lineage) + current.epoch % EPOCHS_SKIPPED, current.epoch + EPOCHS_SKIPPED * passes)


def as_cut(parting: tuple[Item, ...]) -> tuple[Item, ...]:
    """Flag a deleted document's outgoing messages as `cut`, because commands may have been lost since they were sent."""
    return tuple(msgspec.structs.replace(item, cut=True) for item in parting)


def reach(live: LiveDocument, epoch: int) -> None:
    """Move a document into the timeline of `epoch` while replaying its history, where recoveries and purges leave no rows."""
    floor = epoch // EPOCHS_SKIPPED * EPOCHS_SKIPPED
    if live.epoch and floor > live.epoch:
        live.epoch += floor - live.epoch // EPOCHS_SKIPPED * EPOCHS_SKIPPED
        live.upgraded_index = 0
    live.epoch_floor = max(live.epoch_floor, floor)
    if not live.epoch:
        live.purged_epoch = max(0, epoch - 1)
