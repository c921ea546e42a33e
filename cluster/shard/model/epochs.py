"""Raises the epochs of documents when their shard is recovered: a majority of its replicas is lost, and one survivor continues.

What only the lost replicas had is lost: commands that were answered, documents that were created or deleted. So every document
of the shard continues in a later epoch. A client that holds an older position gets PositionRewound or a whole view, and never
takes the new history for the old one. This costs one entry, however many documents there are. The shard's configuration
remembers the index of that entry. A document in memory changes its epoch at the entry, any other when it is loaded next.

Invariant: the epoch depends only on the document's record and on the shard's lineage (`cluster.raft.lineage`). A record with an
entry at or after a recovery has passed it. So all replicas agree, whether they had the document in memory, loaded it later, or
got it with a snapshot. Commands that are replayed after a crash run in the same epoch as before.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

import msgspec

from cluster.documents.runtime import Item
from cluster.raft.lineage import Lineage

if TYPE_CHECKING:
    from cluster.shard.model.document import DocumentCheckpoint, LiveDocument

EPOCHS_SKIPPED: Final = 1_000_000
"""More epochs than the lost replicas can have begun without the survivor knowing. So an epoch divided by a million is the
line in which it began."""


def first_epoch(lineage: Lineage) -> int:
    """The epoch that is above those of all earlier lines, and below that of every document in the present one."""
    return EPOCHS_SKIPPED * lineage.line


def raise_epoch(live: LiveDocument, lineage: Lineage) -> None:
    """Move a document into the present line, unless it is there. A document that never existed keeps epoch 0. If it is created,
    it begins after all epochs that a lost document of that name may have had.
    """
    live.epoch_floor = first_epoch(lineage)
    epoch = epoch_after(live, lineage)
    if epoch != live.epoch:
        live.epoch = epoch
        live.applied_through = lineage.fork
        live.upgraded_index = 0
        live.parting = as_cut(live.parting)
        live.clear_ring()


def epoch_after(stands: LiveDocument | DocumentCheckpoint, lineage: Lineage) -> int:
    """The epoch of a document, or of one that is loaded from this record, in the present line."""
    passes = sum(index > stands.applied_through for index in lineage.forks)
    if not passes or not stands.epoch:
        return stands.epoch
    # The second term is larger only for a document that has used more than a million epochs in one line.
    return max(first_epoch(lineage) + stands.epoch % EPOCHS_SKIPPED, stands.epoch + EPOCHS_SKIPPED * passes)


def as_cut(parting: tuple[Item, ...]) -> tuple[Item, ...]:
    """Items of a deleted document whose history is cut now."""
    return tuple(msgspec.structs.replace(item, cut=True) for item in parting)


def reach(live: LiveDocument, epoch: int) -> None:
    """Raise the epoch of a document that is replayed from its history, where recoveries leave no rows, to that of `epoch`."""
    floor = epoch // EPOCHS_SKIPPED * EPOCHS_SKIPPED
    if live.epoch and floor > live.epoch:
        live.epoch += floor - live.epoch // EPOCHS_SKIPPED * EPOCHS_SKIPPED
        live.upgraded_index = 0
    live.epoch_floor = max(live.epoch_floor, floor)
