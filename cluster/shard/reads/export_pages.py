"""Builds the pages of a space export: the complete states of a shard's documents, in key order.

Documents are not loaded, so an export neither runs their code nor evicts the working set from the cache.

Invariant: a page lists every existing document in its key range, either with a state, with a pack or with a problem. It
also lists the retired keys (`cluster.shard.system.deciders`) with the state `RETIRED`, unless they were erased.
"""

from __future__ import annotations

import base64
from typing import Final

from msgspec import Struct

from cluster.shard.apply.imports import RETIRED
from cluster.shard.model.document import FREEZE_AFTER_DIVERGENCE, DocumentCheckpoint, decode_record
from cluster.shard.model.epochs import epoch_after
from cluster.shard.model.failed_commands import NO_FAILURES, FailedCommands
from cluster.shard.persistence.cache import DocumentCache

PAGE_DOCUMENTS: Final = 256
PAGE_BYTES: Final = 512 * 1024
"""The size of a page's states, which the last one may exceed. A full page takes a few milliseconds."""
PAGE_PACKS: Final = 8
"""The number of archive packs that a page may refer to, which bounds the size of its cold documents."""


class ExportedDocument(Struct, omit_defaults=True):
    """One document in a page of an export.

    pack: the archive object that holds the state of a cold document.
    problem: why the document cannot be exported.
    """

    key: str
    epoch: int = 0
    index: int = 0
    code_hash: bytes = b""
    state: bytes = b""
    frozen: bool = False
    pack: str = ""
    problem: str = ""
    failed: FailedCommands = NO_FAILURES


class ExportPage(Struct):
    """A leader's reply to EXPORT. It has the shape of a listing's page, so the same page tokens traverse the shards."""

    documents: list[ExportedDocument]
    next_page_token: str = ""


def page_of(cache: DocumentCache, space: str, rows: list[tuple[str, bytes]], *, last: bool, retires: bool) -> ExportPage:
    """Build a page from the first of these keys and stored checkpoints.

    last: whether the shard has no further rows.
    retires: whether the space retires the keys of deleted documents.
    """
    documents: list[ExportedDocument] = []
    packs: set[str] = set()
    size = 0
    for count, (key, body) in enumerate(rows, 1):
        if (document := export_document(cache, space, key, body, retires=retires)) is not None:
            documents.append(document)
            size += len(document.state) + document.failed.size_bytes
            if document.pack:
                packs.add(document.pack)
        if size >= PAGE_BYTES or len(packs) >= PAGE_PACKS or (count == len(rows) and not last):
            return ExportPage(documents, base64.urlsafe_b64encode(key.encode()).decode())
    return ExportPage(documents)


def export_document(cache: DocumentCache, space: str, key: str, body: bytes, *, retires: bool) -> ExportedDocument | None:
    """Return a document's current state, or None if there is nothing to export. `body` is its checkpoint, maybe stale."""
    if (space, key) in cache.held:
        return ExportedDocument(key, problem="it is parked, or its replicas are being compared; see `moot status`")
    cache.check_idle((space, key))
    current = cache.peek_with_stubs(space, key) or (decode_record(body) if body else None)
    if current is None or not current.epoch:
        return None
    if not current.alive:
        return ExportedDocument(key, state=RETIRED) if retires and not current.erased_ms else None
    if current.frozen == FREEZE_AFTER_DIVERGENCE:
        return ExportedDocument(key, problem="its replicas have diverged; choose one with `moot doc thaw`")

    if isinstance(current, DocumentCheckpoint):
        state = current.state
    else:
        assert current.instance is not None, "the document exists"
        state = current.instance.dump()
    epoch = epoch_after(current, cache.lineage)
    frozen = bool(current.frozen)
    failed = current.failed or NO_FAILURES  # only the default itself is omitted
    return ExportedDocument(key, epoch, current.index, current.code_hash, state, frozen, current.pack, failed=failed)
