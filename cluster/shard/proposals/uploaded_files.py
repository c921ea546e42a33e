"""What the leader of a shard does with uploaded files: it takes them, and lets commands name them.

Invariant: a command that names a file is proposed only when a majority of the voters has the bytes on its disks, and keeps them
until that command was applied (`Hold`). Apply never reads them, so no replica waits for a file.
"""

from __future__ import annotations

from collections.abc import Mapping
from hashlib import blake2b
from typing import Final, Protocol

import msgspec

from cluster.documents.state.blob import UPLOAD_DIGITS
from cluster.errors import FileGone, InvalidPayload, InvalidRequest, Overloaded, StorageDamaged, Unavailable, UploadLost
from cluster.session.operations import Operation
from cluster.shard.messages.files import Hold
from cluster.shard.messages.ready import ReadyBuilder
from cluster.shard.model.document import LiveDocument
from cluster.shard.model.files import Files, Name, Upload
from cluster.shard.model.settings import KnownSettings
from cluster.shard.model.uploads import Uploads
from cluster.shard.model.usage import Usage
from cluster.storage.files import part_count

SOON_MS: Final = 10
"""Other nodes have a file some milliseconds after its leader."""
FROM_ARCHIVE_MS: Final = 200

BYTES_PER_STEP: Final = 512
"""An uploaded file costs its space as much as a message of its size."""


class Voters(Protocol):
    """What the voters of the shard have."""

    def hold(self, upload: str) -> bool:
        """Whether a majority has the bytes of an upload."""
        ...

    def do_not_know(self, upload: Upload) -> bool:
        """Whether a majority does not have an upload. If its uploader was told that it is safe, a majority does."""
        ...


class UploadedFiles:
    """Those of one shard. Made when it is needed, because most shards have none."""

    __slots__ = ("_files", "_settings", "_uploads", "_usage", "_voters")

    def __init__(self, files: Files, uploads: Uploads, usage: Usage, settings: KnownSettings, voters: Voters) -> None:
        self._files = files
        self._uploads = uploads
        self._usage = usage
        self._settings = settings
        self._voters = voters

    def take(self, live: LiveDocument, operation: Operation, turn: ReadyBuilder, now_ms: float) -> bytes:
        """Take a part of a file, or say whether it may come. The answer is {"upload": id}; that to the part after the
        last one has {"hash", "size"}, too.

        Raises what `Uploads` raises, InvalidRequest if the document takes no files, and Unavailable until a majority has the
        file.
        """
        assert live.instance is not None, "it is alive"
        if operation.offset < 0:
            blobs = live.instance.blobs
            if blobs is None or not blobs.takes_files:
                raise InvalidRequest(
                    "no message of this document takes a file, or its code is older than release 0.3: deploy it again"
                )
            self._usage.check(operation.space)
            settings = self._settings.by_space.get(operation.space)
            self._uploads.begin(operation, blobs.files, settings, turn.batch, now_ms)
            return b'{"upload":"%b"}' % operation.upload.encode()
        if operation.payload:
            self._usage.charge_read(*live.id, operation.principal, len(operation.payload) // BYTES_PER_STEP)
        hold = self._uploads.take(operation, turn.batch, now_ms)
        if hold is None:
            return b'{"upload":"%b"}' % operation.upload.encode()
        if operation.payload:
            if self._files.has(hold.hash):  # a new leader may get a part again, and have only promised the file
                turn.files_kept.append(hold.upload)
            self._files.want(((hold.space, hold.key), hold.upload))
            return b'{"upload":"%b"}' % operation.upload.encode()
        if self._voters.do_not_know(((hold.space, hold.key), hold.upload)):  # its bytes went with the last leader
            self._files.release(hold, turn.batch)
            raise UploadLost
        self._await_majority(hold)
        return msgspec.json.encode({"hash": hold.hash, "size": hold.size, "upload": hold.upload})

    def check(self, name: Name, named: list[tuple[str, int, str]], time_ms: int) -> None:
        """Whether a message for a document may name these uploaded files: hash, size and upload of each.

        Raises UploadLost for one that is no longer good, InvalidPayload for another file than was uploaded, and Unavailable
        until it is known that a majority has the file.
        """
        for hash, size, upload in named:
            hold = self._files.find(name, upload)
            if hold is None:
                if self._voters.do_not_know((name, upload)):
                    raise UploadLost
                self._ask((name, upload))
            elif time_ms >= hold.until_ms:
                raise UploadLost
            elif (hold.hash, hold.size) != (hash, size):
                raise InvalidPayload("an uploaded file is sent as its upload has answered")
            elif self._voters.do_not_know((name, upload)):
                raise UploadLost
            else:
                self._await_majority(hold)

    def copy(self, name: Name, who: str, files: Mapping[str, int], time_ms: int) -> None:
        """Whether a document may begin as a copy that names these files. The voters of this shard may lack them, and fetch them
        from those of the other. Raises Unavailable until a majority has them, or FileGone if nobody has one.
        """
        for hash, size in files.items():
            if hash in self._files.gone:
                raise FileGone
            upload = blake2b(f"{name[0]}/{name[1]} {hash}".encode(), digest_size=UPLOAD_DIGITS // 2).hexdigest()
            hold = self._files.find(name, upload)
            if hold is None or time_ms >= hold.until_ms:
                self._files.promise(Hold(upload, *name, who, hash, size, time_ms + self._files.hold_ms))
                self._ask((name, upload))
            else:
                self._await_majority(hold)

    def part(self, hash: str, number: int) -> bytes:
        """A part of a file, from 1 on. Raises Unavailable until it is here, FileGone if nobody has it, or InvalidRequest."""
        try:
            return self._part(hash, number)
        except StorageDamaged as error:  # it is no part of the replica, whose records are as good as before
            self._files.note_damaged(hash)
            raise Unavailable("this node fetches the file again", retry_after_ms=SOON_MS) from error

    def _part(self, hash: str, number: int) -> bytes:
        files = self._files
        file = files.store.find(hash)
        if file is None:
            if hash in files.gone:
                raise FileGone
            if hash in files.away:
                files.read[hash] = None
                raise Unavailable("the file is on its way from the archive", retry_after_ms=FROM_ARCHIVE_MS)
            raise Unavailable("this node does not have the file yet", retry_after_ms=SOON_MS)
        if not 1 <= number <= part_count(file.size):
            raise InvalidRequest(f"the file has {part_count(file.size)} parts")
        return files.store.part(file, number - 1)

    def _await_majority(self, hold: Hold) -> None:
        if not self._voters.hold(hold.upload):
            self._ask(((hold.space, hold.key), hold.upload))

    def _ask(self, upload: Upload) -> None:
        if not self._files.want(upload):
            raise Overloaded("too many uploads wait for other nodes", retry_after_ms=100)
        raise Unavailable("the file is on its way to a majority of the nodes", retry_after_ms=SOON_MS)
