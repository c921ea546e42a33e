"""Spreads the encoding of a large document's checkpoint over many turns (`cluster.documents.state.sliced_dump`).

The document keeps running commands, and counts as unsaved until the encoding has caught up with them. Its checkpoint is then
written like any other: as one value, at the document's current position. A crash before that loses only the encoding.

A shard encodes its queued documents one after another, and the cache's budget includes their partial encodings.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from cluster.documents.state.sliced_dump import SlicedDump
from cluster.shard.model.document import LiveDocument
from cluster.shard.persistence.budget import SLICE_BYTES
from cluster.shard.storage.engine import Batch

if TYPE_CHECKING:
    from cluster.shard.persistence.cache import DocumentCache


def is_worth_saving(live: LiveDocument, log_bytes: float) -> bool:
    """Whether truncating a log of this size justifies the document's checkpoint."""
    return (tree := live.tree) is None or tree.size_bytes() <= max(SLICE_BYTES, log_bytes)


def holds_log(cache: DocumentCache, index: int) -> bool:
    """Whether a queued document has unsaved entries up to `index`."""
    return any(cache.unsaved[name].first_unsaved <= index for name in cache.slicing if name in cache.unsaved)


def is_memory_short(cache: DocumentCache, live: LiveDocument) -> bool:
    """Whether the caches have grown so far that the eviction of this document cannot wait for its slices."""
    own_bytes = 0 if live.sliced_dump is None else live.sliced_dump.memory_bytes
    return cache.budget.used_bytes - own_bytes - cache.budget.loaded_bytes > cache.budget.overrun_bytes


def postpone(cache: DocumentCache, live: LiveDocument) -> bool:
    """Queue an unsaved document if it has too much left to encode for one turn. Return whether it is queued."""
    tree = live.tree
    dump = live.sliced_dump
    if tree is None or tree.size_bytes() <= cache.budget.slice_bytes or (dump and dump.root is tree and dump.is_ready):
        return False
    cache.queue_slicing(live.id)
    return True


def prepare(cache: DocumentCache, live: LiveDocument) -> bool:
    """Return whether an unsaved document can be saved now. Otherwise, encode its next slice."""
    if not postpone(cache, live):
        return True
    tree = live.tree
    assert tree is not None, "only trees are encoded in slices"
    if live.sliced_dump is None or live.sliced_dump.root is not tree:  # an upgrade replaces the tree
        live.sliced_dump = SlicedDump(tree, cache.budget.slice_bytes)
    live.sliced_dump.advance()
    cache.weigh(live)
    return False


def advance(cache: DocumentCache, batch: Batch) -> None:
    """Encode a slice of the first queued document, or save it."""
    name = next(iter(cache.slicing))
    if (live := cache.unsaved.get(name)) is not None:
        if not prepare(cache, live):
            return
        cache.save_soon(live, batch)
    cache.end_slicing([name])
