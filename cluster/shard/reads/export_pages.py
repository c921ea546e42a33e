"""Builds the pages of a space export: the complete states of a shard's documents, or the statuses of its keys, in key order.

Documents are not loaded, so an export neither runs their code nor evicts the working set from the cache.

Invariant: a page lists every existing document in its key range, either with a state, with a pack or with a problem. It
also lists the retired keys (`cluster.shard.system.deciders`) and the tombstones that count failures, unless they were erased.
Of an erased key, the pages have only the marker (`cluster.shard.model.purge_summary`).
"""

from __future__ import annotations

import base64
import enum
from hashlib import blake2b
from typing import Final

from msgspec import Struct

from cluster.errors import InvalidRequest
from cluster.foundation.session.operations import Operation
from cluster.ids import DocumentId
from cluster.shard.model.decoders import of_json
from cluster.shard.model.document import FREEZE_AFTER_DIVERGENCE, DocumentCheckpoint, LiveDocument, decode_record
from cluster.shard.model.entries import DELETED, RETIRED, CommandKind, decode_row
from cluster.shard.model.epochs import epoch_after
from cluster.shard.model.failed_commands import NO_FAILURES, FailedCommands
from cluster.shard.model.purge_summary import Markers, marker_of
from cluster.shard.persistence.cache import DocumentCache
from cluster.shard.persistence.erased_history import is_erasure
from cluster.shard.reads.listings import page_start, rows_after
from cluster.shard.refusals import held_error
from cluster.shard.storage.history import HistoryStore

PAGE_DOCUMENTS: Final = 256
PAGE_BYTES: Final = 512 * 1024
"""The size of a page's states, which the last one may exceed. A full page takes a few milliseconds."""
PAGE_PACKS: Final = 8
"""The number of archive packs that a page may refer to, which bounds the size of its cold documents."""
PAGE_STATUSES: Final = 64
"""The number of full statuses in one request. That of an existing document takes two scans of its history."""

_keys_in: Final = of_json(list[str], InvalidRequest, "invalid list of keys")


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
    """A leader's reply to EXPORT. It has the shape of a listing's page, so the same page tokens traverse the shards.

    erased: the markers of erased keys, by origin.
    """

    documents: list[ExportedDocument]
    next_page_token: str = ""
    erased: Markers = {}


class Status(enum.Enum):
    """What a shard stores under a key."""

    UNKNOWN = ""
    """The leader has release 0.8, and has replied with a page of states."""
    UNUSED = "unused"
    EXISTS = "exists"
    DELETED = "deleted"
    ERASED = "erased"
    REFUSED = "refused"
    """Only the history of refused creations."""


class KeyStatus(Struct, omit_defaults=True):
    """The status of a key, with the position of its last command. The other fields are set only if a request names the key.

    may_be_purged: whether the key has no document or tombstone, and the shard has purged some of its space.
    may_be_erased: whether the key has none, and the shard lacks the markers of some erasures in its space.
    erased_at: the position of the erasure with which its history begins.
    arguments: the digest of the arguments that created the document, if its history has them.
    """

    key: str
    status: Status = Status.UNKNOWN
    epoch: int = 0
    index: int = 0
    may_be_purged: bool = False
    may_be_erased: bool = False
    erased_at: tuple[int, int] | None = None
    arguments: bytes = b""


class StatusPage(Struct):
    """A leader's reply to EXPORT with `wants_status`."""

    documents: list[KeyStatus]
    next_page_token: str = ""


def read_page(cache: DocumentCache, operation: Operation, *, retires: bool) -> ExportPage:
    """Return the page of complete documents that an operation requests."""
    rows, last = _requested_rows(cache, operation)
    return page_of(cache, operation.space, rows, last=last, retires=retires)


def read_statuses(cache: DocumentCache, operation: Operation) -> StatusPage:
    """Return the page of statuses that an operation requests."""
    rows, last = _requested_rows(cache, operation)
    return status_page_of(cache, operation.space, rows, last=last)


def read_status(cache: DocumentCache, history: HistoryStore, operation: Operation) -> StatusPage:
    """Return the full status of the key that an operation names, and then of its further keys that are quick to serve."""
    space = operation.space
    ((key, body),), _ = _requested_rows(cache, operation)
    statuses = [full_status_of(cache, history, DocumentId(space, key), body)]
    size = len(body)
    for key in _keys_in(operation.more_keys or b"[]")[:PAGE_STATUSES]:
        if size >= PAGE_BYTES:
            break
        document = DocumentId(space, key)
        if cache.owns(space, key) and document not in cache.unready.held:
            body = cache.read_checkpoint(document) or b""
            statuses.append(full_status_of(cache, history, document, body))
            size += len(body)
    return StatusPage(statuses)


def _requested_rows(cache: DocumentCache, operation: Operation) -> tuple[list[tuple[str, bytes]], bool]:
    """Like `rows_after`, for the page or the one key that an export names."""
    space = operation.space
    key = operation.key
    if key:
        cache.check_owned(space, key)
        return [(key, cache.read_checkpoint(DocumentId(space, key)) or b"")], True
    most = PAGE_DOCUMENTS
    limit = operation.page_size if 0 < operation.page_size < most else most
    return rows_after(cache, space, "", page_start(cache, operation), limit, PAGE_BYTES)


def page_of(cache: DocumentCache, space: str, rows: list[tuple[str, bytes]], *, last: bool, retires: bool) -> ExportPage:
    """Build a page from the first of these keys and stored checkpoints.

    last: whether the shard has no further rows.
    retires: whether the space retires the keys of deleted documents.
    """
    documents: list[ExportedDocument] = []
    packs: set[str] = set()
    erased: Markers = {}
    size = 0
    for count, (key, body) in enumerate(rows, 1):
        document = export_document(cache, space, key, body, retires=retires)
        if document is None:
            if _has_erased_tombstone(cache, space, key, body):
                erased[space] = erased.get(space, b"") + marker_of(DocumentId(space, key))
        else:
            documents.append(document)
            size += len(document.state) + document.failed.size_bytes
            if document.pack:
                packs.add(document.pack)
        if size >= PAGE_BYTES or len(packs) >= PAGE_PACKS or (count == len(rows) and not last):
            return ExportPage(documents, base64.urlsafe_b64encode(key.encode()).decode(), erased)

    for origin, markers in cache.purged.markers_of(space):  # on the last page, because tombstones are purged meanwhile
        erased[origin] = markers + erased.get(origin, b"")
    return ExportPage(documents, erased=erased)


def _has_erased_tombstone(cache: DocumentCache, space: str, key: str, body: bytes) -> bool:
    current = cache.peek_with_stubs(space, key) or (decode_record(body) if body else None)
    return current is not None and bool(current.erased_ms and current.epoch)


def export_document(cache: DocumentCache, space: str, key: str, body: bytes, *, retires: bool) -> ExportedDocument | None:
    """Return a document's current state, or None if there is nothing to export. `body` is its checkpoint, maybe stale."""
    if (space, key) in cache.unready.held:
        return ExportedDocument(key, problem="it is parked, or its replicas are being compared; see `moot status`")
    cache.check_readable((space, key))
    current = cache.peek_with_stubs(space, key) or (decode_record(body) if body else None)
    if current is None or not current.epoch:
        return None
    failed = current.failed or NO_FAILURES  # only the default itself is omitted
    if not current.alive:
        if current.erased_ms or not (retires or failed):
            return None
        return ExportedDocument(key, state=RETIRED if retires else DELETED, failed=failed)
    if current.frozen == FREEZE_AFTER_DIVERGENCE:
        return ExportedDocument(key, problem="its replicas have diverged; choose one with `moot doc thaw`")

    if isinstance(current, DocumentCheckpoint):
        state = current.state
    else:
        assert current.instance is not None, "the document exists"
        state = current.instance.dump()
    epoch = epoch_after(current, cache.lineage)
    frozen = bool(current.frozen)
    return ExportedDocument(key, epoch, current.index, current.code_hash, state, frozen, current.pack, failed=failed)


def status_page_of(cache: DocumentCache, space: str, rows: list[tuple[str, bytes]], *, last: bool) -> StatusPage:
    """Like `page_of`, with the status of each key."""
    statuses = [_status_of(key, cache.peek_with_stubs(space, key) or decode_record(body)) for key, body in rows]
    return StatusPage(statuses, "" if last else base64.urlsafe_b64encode(rows[-1][0].encode()).decode())


def full_status_of(cache: DocumentCache, history: HistoryStore, document: DocumentId, body: bytes) -> KeyStatus:
    """Return all that is known about a key. `body` is its checkpoint, maybe stale. Raises StorageDamaged or Unavailable."""
    if document in cache.unready.held:
        raise held_error()
    current = cache.peek_with_stubs(*document) or (decode_record(body) if body else None)
    status = _status_of(document.key, current)
    if not status.epoch:
        status.may_be_purged = document.space in cache.purged.floors
        status.may_be_erased = cache.purged.may_have_forgotten(document.space)
        if cache.purged.was_erased(document):
            status.status = Status.ERASED
    if current is None:
        return status

    first = history.first(document)
    if first is not None and is_erasure(first.body):
        status.erased_at = first.first
    beginning = (current.created_epoch or 1, 1)
    row = history.first(document, beginning)
    if row is not None and row.first == beginning and (command := decode_row(row.body).commands[0]).kind == CommandKind.CREATE:
        status.arguments = digest_of(command.payload)
    return status


def digest_of(payload: bytes) -> bytes:
    """Return the digest by which an import is compared with the creation of its document."""
    return blake2b(payload, digest_size=16).digest()


def _status_of(key: str, current: LiveDocument | DocumentCheckpoint | None) -> KeyStatus:
    if current is None or not (current.epoch or current.index):
        return KeyStatus(key, Status.UNUSED)
    if current.alive:
        status = Status.EXISTS
    elif current.erased_ms:
        status = Status.ERASED
    else:
        status = Status.DELETED if current.epoch else Status.REFUSED
    return KeyStatus(key, status, current.epoch, current.index)
