"""Finds a shard's documents that have failed commands, without loading any document.

An on-disk index lists them as of their checkpoints. For a document with unsaved changes, its state in memory decides. Every
function raises StorageDamaged.
"""

from __future__ import annotations

from cluster.ids import DocumentId
from cluster.shard.model.document import decode_record
from cluster.shard.model.failed_commands import FailedCommands
from cluster.shard.persistence.cache import DocumentCache
from cluster.shard.storage.keys import checkpoint_name, document_of


def spaces(cache: DocumentCache, limit: int) -> list[str]:
    """Return the first spaces that have such documents."""
    found: list[str] = []
    after = b""
    while len(found) < limit:
        document = _next_saved(cache, after)
        if document is None:
            break
        found.append(document.space)
        after = checkpoint_name(DocumentId(document.space, "")) + b"\xff"  # no key contains this byte
    return sorted({*found, *[each.space for each in _unsaved(cache)]})[:limit]


def keys(cache: DocumentCache, space: str, after_key: str, limit: int) -> list[str]:
    """Return the first keys of such documents in a space that follow `after_key`."""
    found: list[str] = []
    after = checkpoint_name(DocumentId(space, after_key))
    while len(found) < limit:
        document = _next_saved(cache, after)
        if document is None or document.space != space:
            break
        found.append(document.key)
        after = checkpoint_name(document)
    unsaved = [each.key for each in _unsaved(cache) if each.space == space and each.key > after_key]
    return sorted([*found, *unsaved])[:limit]


def record(cache: DocumentCache, document: DocumentId) -> FailedCommands | None:
    """Return a document's failed commands, or None if it was never created."""
    if (live := cache.peek_metadata(*document)) is not None:
        return live.failed if live.epoch else None
    body = cache.read_checkpoint(document)
    if body is None:
        return None
    return decode_record(body).failed


def _unsaved(cache: DocumentCache) -> list[DocumentId]:
    return [live.id for live in cache.ahead_of_checkpoints() if live.failed]


def _next_saved(cache: DocumentCache, after: bytes) -> DocumentId | None:
    """Return the next document in the index that has no unsaved changes."""
    while names := cache.list_failing(after, 1):
        after = names[0]
        document = document_of(after)
        if document not in cache.unsaved and cache.is_readable(document):
            return document
    return None
