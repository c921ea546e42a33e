"""The uploads in progress at this node, which receives them as the leader of their documents' shards.

All admission checks run before the first byte is accepted: `Reader` evaluates the document's gate, and this module checks the
limits of the space and the uploader. If the size is not known in advance, the limits are checked again whenever it grows. A
stalled upload is dropped along with its data.

Invariant: at most UPLOADS_MAX uploads are in progress, and no principal has more than UNNAMED_BYTES_MAX of unreferenced data on
the node, so an unauthenticated client cannot fill a disk. A principal's additional uploads never take a node's last slots or
the last of a document's quota. An owner's import is exempt from the quotas, because it uploads all of a document's files
before it references any.
"""

from __future__ import annotations

import hashlib
from collections.abc import Mapping
from typing import Final

from cluster.documents.state.values.blob import BLOB_BYTES_MAX
from cluster.errors import InvalidRequest, Overloaded, StorageFull, TooLarge, UploadLost
from cluster.foundation.guests import quota_holder
from cluster.foundation.session.operations import Operation
from cluster.shard.files.state import Files, Name
from cluster.shard.messages.files import Hold
from cluster.shard.model.entries import importer_of
from cluster.shard.model.settings import FILE_BYTES, FILES_BYTES, SpaceSettings
from cluster.shard.storage.engine import Batch
from cluster.shard.storage.files import StoredFile, part_bytes

UNNAMED_BYTES_MAX: Final = 256 * 1024 * 1024
"""The limit on unreferenced uploaded bytes per `quota_holder` and node. All anonymous clients count as one principal."""
REPLACED_QUOTAS: Final = 3
"""The allowance for a document's replaced files, as a multiple of `files_bytes_max`. They stay on disk for the rest of their
hour, but must not block a document that keeps rewriting one file, such as a snapshot.
"""
UPLOADS_MAX: Final = 64
UPLOADS_OF_ONE_MAX: Final = 8
RESERVED_SLOTS: Final = 32
"""The number of upload slots that are reserved for principals with no other upload in progress."""
STALLED_MS: Final = 10_000.0
"""An upload that has been idle for this long loses its slot if another upload needs it."""
PAUSE_MS_MAX: Final = 30_000.0
"""An upload that has been idle for this long is dropped."""
RETRY_MS: Final = 500


class _Upload:
    """The progress of one file that a client is uploading."""

    __slots__ = ("last_chunk_ms", "receipt", "received", "sha", "size", "who")

    def __init__(self, who: str, size: int, receipt: bytes, now_ms: float) -> None:
        self.who = who
        self.size = size
        self.receipt = receipt
        self.received = 0
        self.sha = hashlib.sha256()
        self.last_chunk_ms = now_ms


class Uploads:
    """The file uploads in progress at one node, and their admission control.

    files: the node's state for large files.
    """

    def __init__(self, files: Files) -> None:
        self._files = files
        self._open: dict[tuple[Name, str], _Upload] = {}

    def __len__(self) -> int:
        return len(self._open)

    def begin(
        self, operation: Operation, referenced: Mapping[str, int], settings: SpaceSettings | None, batch: Batch, now_ms: float
    ) -> None:
        """Start an upload for a principal that the document's gate admits. Raises TooLarge, Overloaded or StorageFull.

        referenced: the files that the document already references.
        """
        name = (operation.space, operation.key)
        size = operation.size
        who = operation.principal
        if (name, operation.upload) in self._open or self._files.find(name, operation.upload) is not None:
            return  # a retry after a lost response
        if operation.upload in self._files.holds:
            raise UploadLost

        if size <= BLOB_BYTES_MAX:
            raise InvalidRequest(f"a file of at most {BLOB_BYTES_MAX} bytes must be sent inline with its message")
        if self._files.no_room:
            raise StorageFull(self._files.no_room, retry_after_ms=1000)

        own = self._in_progress(quota_holder(who, operation.space))
        if who != importer_of(operation.space):
            self._check_quotas(operation, referenced, settings)
        if len(own) >= UPLOADS_OF_ONE_MAX or not self._find_slot(batch, now_ms, is_first=not own):
            raise Overloaded("too many files are being uploaded", retry_after_ms=RETRY_MS, bound="uploads_max")

        receipt = self._files.new_receipt()
        self._files.store.begin(batch, receipt)
        self._open[(name, operation.upload)] = _Upload(who, size, receipt, now_ms)

    def is_open(self, name: Name, upload: str) -> bool:
        """Whether an upload to a document has started on this node, and still lacks chunks."""
        return (name, upload) in self._open

    def is_growing(self, operation: Operation) -> bool:
        """Whether a chunk declares a larger file than its upload was admitted for."""
        upload = self._open.get(((operation.space, operation.key), operation.upload))
        return upload is not None and upload.who == operation.principal and operation.size > upload.size

    def grow(self, operation: Operation, referenced: Mapping[str, int], settings: SpaceSettings | None, batch: Batch) -> None:
        """Admit the new size of an upload that `is_growing`, or drop the upload and raise TooLarge."""
        key = ((operation.space, operation.key), operation.upload)
        upload = self._open.pop(key)  # so that its previous size does not count
        try:
            self._check_quotas(operation, referenced, settings)
        except TooLarge:
            self._files.store.give_up(batch, upload.receipt)
            raise
        upload.size = operation.size
        self._open[key] = upload

    def _in_progress(self, holder: str) -> list[tuple[Name, int]]:
        """Return the document and size of each open upload of a `quota_holder`."""
        return [(name, upload.size) for (name, _), upload in self._open.items() if quota_holder(upload.who, name[0]) == holder]

    def _check_quotas(self, operation: Operation, referenced: Mapping[str, int], settings: SpaceSettings | None) -> None:
        """Raise TooLarge if an upload would exceed a quota."""
        name = (operation.space, operation.key)
        size = operation.size
        who = operation.principal
        file_max = FILE_BYTES if settings is None or settings.file_bytes_max is None else settings.file_bytes_max
        if size > file_max:
            raise TooLarge(f"the file exceeds the space's limit of {file_max} bytes", limit="file_bytes_max")

        files_max = FILES_BYTES if settings is None or settings.files_bytes_max is None else settings.files_bytes_max
        promised = self._files.promised_files(name)
        arriving = sum(upload.size for (document, _), upload in self._open.items() if document == name)
        exempt = min(self._files.replaced_bytes(name, referenced), REPLACED_QUOTAS * files_max)
        free = files_max + exempt - sum({**referenced, **promised}.values()) - arriving - size
        if free < 0:
            raise TooLarge(f"a document's files must not exceed {files_max} bytes in total", limit="files_bytes_max")

        holder = quota_holder(who, operation.space)
        own = self._in_progress(holder)
        unnamed = self._files.unnamed_in(name, holder) + sum(each for document, each in own if document == name)
        if unnamed and unnamed + size > free:
            raise TooLarge(
                f"{holder} has uploaded {unnamed} bytes that this document does not reference yet; send those files in a "
                "message before uploading more",
                limit="unnamed_bytes_max",
            )
        if self._files.unnamed[holder] + sum(each for _, each in own) + size > UNNAMED_BYTES_MAX:
            raise TooLarge(
                f"{holder} recently uploaded {self._files.unnamed[holder]} bytes that no document references; send those "
                "files in a message before uploading more",
                limit="unnamed_bytes_max",
            )

    def _find_slot(self, batch: Batch, now_ms: float, *, is_first: bool) -> bool:
        """Whether another upload may start, if necessary by evicting a stalled one. `is_first` means that its principal has no
        other.
        """
        if len(self._open) < (UPLOADS_MAX if is_first else UPLOADS_MAX - RESERVED_SLOTS):
            return True
        key = min(self._open, key=lambda each: self._open[each].last_chunk_ms)
        if not is_first or now_ms < self._open[key].last_chunk_ms + STALLED_MS:
            return False
        self._files.store.give_up(batch, self._open.pop(key).receipt)
        return True

    def take(self, operation: Operation, batch: Batch, now_ms: float) -> Hold | None:
        """Accept the next chunk, or ignore a duplicate. Once the file is complete, return the promise to retain it.

        Raises UploadLost if the client must start over, or InvalidRequest.
        """
        name = (operation.space, operation.key)
        hold = self._files.find(name, operation.upload)
        if hold is not None:
            return hold

        upload = self._open.get((name, operation.upload))
        if upload is None or upload.who != operation.principal or operation.offset > upload.received:
            raise UploadLost
        if operation.offset < upload.received:
            return None

        data = operation.payload
        number = operation.offset // part_bytes(upload.size, 0)
        if len(data) != part_bytes(upload.size, number):
            raise InvalidRequest(
                f"chunk {number} of this file must have {part_bytes(upload.size, number)} bytes, not {len(data)}"
            )

        upload.last_chunk_ms = now_ms
        upload.sha.update(data)
        upload.received += len(data)
        self._files.store.put_part(batch, upload.receipt, number, data)
        if upload.received < upload.size:
            return None

        del self._open[(name, operation.upload)]
        hash = upload.sha.hexdigest()
        self._files.complete(hash, StoredFile(upload.receipt, upload.size), batch)
        hold = Hold(operation.upload, *name, upload.who, hash, upload.size, operation.arrived_ms + self._files.hold_ms)
        self._files.keep(hold, batch)
        return hold

    @property
    def deadline_ms(self) -> float:
        """The time at which the next idle upload expires."""
        return min([upload.last_chunk_ms for upload in self._open.values()], default=float("inf")) + PAUSE_MS_MAX

    def expire_idle(self, batch: Batch, now_ms: float) -> None:
        """Drop the uploads that have been idle for too long."""
        for key, upload in list(self._open.items()):
            if now_ms >= upload.last_chunk_ms + PAUSE_MS_MAX:
                del self._open[key]
                self._files.store.give_up(batch, upload.receipt)
