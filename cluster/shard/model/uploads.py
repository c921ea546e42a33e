"""Files that clients are uploading at this node, because it leads the shard of their document.

Everything that can refuse a file is asked before the first byte is taken: the gate of the document by `Reader`, the limits of
its space and of the uploader here. A client that stops is forgotten, and so are its bytes.

Invariant: at most UPLOADS_MAX files arrive at a time, and nobody has more than UNNAMED_BYTES_MAX of bytes here that no document
names. So a stranger cannot fill a disk. Nobody's second file takes the last places of a node, or the last room of a document.
"""

from __future__ import annotations

import hashlib
from collections.abc import Mapping
from typing import Final

from cluster.documents.state.blob import BLOB_BYTES_MAX
from cluster.errors import InvalidRequest, Overloaded, StorageFull, TooLarge, UploadLost
from cluster.session.operations import Operation
from cluster.shard.messages.files import Hold
from cluster.shard.model.files import Files, Name
from cluster.shard.model.settings import FILE_BYTES, FILES_BYTES, SpaceSettings
from cluster.storage.engine import Batch
from cluster.storage.files import StoredFile, part_bytes

UNNAMED_BYTES_MAX: Final = 256 * 1024 * 1024
"""Of one principal, at one node. Without a token all strangers are one."""
UPLOADS_MAX: Final = 64
UPLOADS_OF_ONE_MAX: Final = 8
FIRST_PLACES: Final = 32
"""The last so many are for principals who have no other."""
STALLED_MS: Final = 10_000.0
"""An upload of which nothing came for so long gives its place to one that finds none."""
PAUSE_MS_MAX: Final = 30_000.0
"""An upload of which nothing came for so long has ended."""
RETRY_MS: Final = 500


class _Upload:
    """One file that arrives."""

    __slots__ = ("heard_ms", "receipt", "received", "sha", "size", "who")

    def __init__(self, who: str, size: int, receipt: bytes, now_ms: float) -> None:
        self.who = who
        self.size = size
        self.receipt = receipt
        self.received = 0
        self.sha = hashlib.sha256()
        self.heard_ms = now_ms


class Uploads:
    """All of them. files: what this node has of others."""

    def __init__(self, files: Files) -> None:
        self._files = files
        self._open: dict[tuple[Name, str], _Upload] = {}

    def __len__(self) -> int:
        return len(self._open)

    def begin(
        self, operation: Operation, named: Mapping[str, int], set_by: SpaceSettings | None, batch: Batch, now_ms: float
    ) -> None:
        """Somebody whom the document admits wants to upload a file. named: the files that the document names already. Raises
        TooLarge, Overloaded or StorageFull.
        """
        name, size, who = (operation.space, operation.key), operation.size, operation.principal
        if (name, operation.upload) in self._open or self._files.find(name, operation.upload) is not None:
            return  # the answer was lost
        if operation.upload in self._files.holds:
            raise UploadLost
        if size <= BLOB_BYTES_MAX:
            raise InvalidRequest(f"a file of at most {BLOB_BYTES_MAX} bytes is sent with its message")
        if self._files.no_room:
            raise StorageFull(self._files.no_room, retry_after_ms=1000)
        file_max = FILE_BYTES if set_by is None or set_by.file_bytes_max is None else set_by.file_bytes_max
        if size > file_max:
            raise TooLarge(f"the space takes files of at most {file_max} bytes, not {size}", limit="file_bytes_max")
        files_max = FILES_BYTES if set_by is None or set_by.files_bytes_max is None else set_by.files_bytes_max
        promised = self._files.promised(name)
        arriving = sum(upload.size for (document, _), upload in self._open.items() if document == name)
        free = files_max - sum({**named, **promised}.values()) - arriving - size
        if free < 0:
            raise TooLarge(f"the files of a document have at most {files_max} bytes together", limit="files_bytes_max")
        own = [upload.size for upload in self._open.values() if upload.who == who]
        unnamed = self._files.unnamed_in(name, who)
        unnamed += sum(upload.size for (document, _), upload in self._open.items() if document == name and upload.who == who)
        if unnamed and unnamed + size > free:
            raise TooLarge(
                f"the document does not name {unnamed} bytes that {who} has uploaded for it: use them first",
                limit="unnamed_bytes_max",
            )
        if self._files.unnamed[who] + sum(own) + size > UNNAMED_BYTES_MAX:
            raise TooLarge(
                f"no document names {self._files.unnamed[who]} bytes that {who} has uploaded in the last hour: use them first",
                limit="unnamed_bytes_max",
            )
        if len(own) >= UPLOADS_OF_ONE_MAX or not self._find_place(batch, now_ms, is_first=not own):
            raise Overloaded("too many files are being uploaded", retry_after_ms=RETRY_MS, bound="uploads_max")
        receipt = self._files.new_receipt()
        self._files.store.begin(batch, receipt)
        self._open[(name, operation.upload)] = _Upload(who, size, receipt, now_ms)

    def _find_place(self, batch: Batch, now_ms: float, *, is_first: bool) -> bool:
        """Whether one more upload may begin. is_first: whether its principal has no other."""
        if len(self._open) < (UPLOADS_MAX if is_first else UPLOADS_MAX - FIRST_PLACES):
            return True
        key = min(self._open, key=lambda each: self._open[each].heard_ms)
        if not is_first or now_ms < self._open[key].heard_ms + STALLED_MS:
            return False
        self._files.store.give_up(batch, self._open.pop(key).receipt)
        return True

    def take(self, operation: Operation, batch: Batch, now_ms: float) -> Hold | None:
        """Take the next part, or a repeated one. Returns the promise once the file is whole. Raises
        UploadLost if the client must begin again, or InvalidRequest.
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
        data, number = operation.payload, operation.offset // part_bytes(upload.size, 0)
        if len(data) != part_bytes(upload.size, number):
            raise InvalidRequest(f"part {number} of this file has {part_bytes(upload.size, number)} bytes, not {len(data)}")
        upload.heard_ms = now_ms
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
        """When the next one has paused for too long."""
        return min([upload.heard_ms for upload in self._open.values()], default=float("inf")) + PAUSE_MS_MAX

    def end_silent(self, batch: Batch, now_ms: float) -> None:
        """Forget the uploads that have paused for too long."""
        for key, upload in list(self._open.items()):
            if now_ms >= upload.heard_ms + PAUSE_MS_MAX:
                del self._open[key]
                self._files.store.give_up(batch, upload.receipt)
