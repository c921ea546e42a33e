"""Deletes the history of purged documents that a replica still stores.

A replica may have skipped a purge through a snapshot, or received rows from a peer that had not applied it. Unlike an erasure,
a purge leaves no row that would reveal this, so the replica compares its histories with its checkpoints.
"""

from __future__ import annotations

from cluster.ids import DocumentId
from cluster.shard.model.document import NO_CHAIN_MARK
from cluster.shard.model.entries import decode_row, row_index
from cluster.shard.persistence.cache import DocumentCache
from cluster.shard.storage.engine import Batch
from cluster.shard.storage.history import HistoryStore
from cluster.shard.storage.keys import INDEX_MAX


def drop_purged(cache: DocumentCache, history: HistoryStore, document: DocumentId, batch: Batch) -> None:
    """Delete the rows of a document that precede a purge. Raises StorageDamaged.

    Call this before the turn writes anything. Rows that are ahead of the applied index may be deleted too, if the document has
    no checkpoint yet, because applying their entries writes them again.
    """
    if not cache.owns(*document):
        return
    if cache.read_checkpoint(document) is None:
        history.delete(batch, document)
        return
    epochs = history.epochs(document)
    if len(epochs) < 2:
        return
    # The key may have been reused. The newest row that starts a hash chain then separates the two documents.
    firsts = [row for epoch in epochs for row in history.between(document, (epoch, 0), (epoch, INDEX_MAX), 1)]
    began = max([row_index(row.body) for row in firsts if decode_row(row.body).before == NO_CHAIN_MARK], default=0)
    for row in firsts:
        if row_index(row.body) < began:
            history.delete_epoch(batch, document, row.epoch)
