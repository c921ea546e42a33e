"""The leader's handling of uploaded files: it accepts uploads, and validates the commands that reference them.

Invariant: a command that references a file is proposed only once a majority of the voters has the file on disk and will retain
it until the command is applied (`Hold`). Apply never reads a file's contents, so no replica has to wait for a file.
"""

from __future__ import annotations

from collections.abc import Mapping
from hashlib import blake2b
from typing import Final, Protocol

import msgspec

from cluster.documents.state.values.blob import UPLOAD_DIGITS
from cluster.errors import FileGone, InvalidPayload, InvalidRequest, Overloaded, StorageDamaged, Unavailable, UploadLost
from cluster.foundation.session.operations import Operation
from cluster.shard.files.state import Files, Name, Upload
from cluster.shard.files.uploads import Uploads
from cluster.shard.messages.files import Hold
from cluster.shard.messages.ready import ReadyBuilder
from cluster.shard.model.document import LiveDocument
from cluster.shard.model.settings import SettingsIndex
from cluster.shard.model.usage import Usage
from cluster.shard.storage.files import part_count

SOON_MS: Final = 10
"""A short retry delay: other nodes receive a file a few milliseconds after the leader."""
FROM_ARCHIVE_MS: Final = 200

BYTES_PER_STEP: Final = 512
"""An uploaded file costs its space as many steps as a message of the same size."""


class Voters(Protocol):
    """An interface that reports which uploads the voters of a shard have stored."""

    def hold(self, upload: str) -> bool:
        """Return whether a majority has the contents of an upload."""
        ...

    def do_not_know(self, upload: Upload) -> bool:
        """Return whether a majority is known not to have an upload. An acknowledged upload is always on a majority."""
        ...


class UploadedFiles:
    """The upload, validation and download operations for the files of one shard.

    It is created on demand, because most shards have no files.
    """

    __slots__ = ("_files", "_settings", "_uploads", "_usage", "_voters")

    def __init__(self, files: Files, uploads: Uploads, usage: Usage, settings: SettingsIndex, voters: Voters) -> None:
        self._files = files
        self._uploads = uploads
        self._usage = usage
        self._settings = settings
        self._voters = voters

    def knows(self, operation: Operation) -> bool:
        """Return whether this node is receiving the upload of a chunk, or has promised to keep its file."""
        name = (operation.space, operation.key)
        return self._uploads.is_open(name, operation.upload) or self._files.find(name, operation.upload) is not None

    def take(self, live: LiveDocument, operation: Operation, turn: ReadyBuilder, now_ms: float) -> bytes:
        """Start an upload, or accept one chunk of it.

        The response is {"upload": id}. The response to the empty chunk that ends the upload also has "hash" and "size".

        Raises InvalidRequest if the document accepts no files, and Unavailable until a majority has the file. Propagates errors
        from `Uploads`.
        """
        assert live.instance is not None, "the document exists"
        blobs = live.instance.blobs
        settings = self._settings.by_space.get(operation.space)
        if operation.offset < 0:
            if blobs is None or not blobs.takes_files:
                raise InvalidRequest(
                    "this document accepts no files: it needs a message that takes a Blob, or an @on.answer handler that does"
                )
            self._usage.check(operation.space)
            self._uploads.begin(operation, blobs.files, settings, turn.batch, now_ms)
            return b'{"upload":"%b"}' % operation.upload.encode()
        if self._uploads.is_growing(operation):
            self._uploads.grow(operation, {} if blobs is None else blobs.files, settings, turn.batch)
        return self._take_chunk(operation, turn, now_ms)

    def take_imported(self, operation: Operation, turn: ReadyBuilder, now_ms: float) -> bytes:
        """Like `take`, for a document that is about to be imported."""
        if operation.offset >= 0:
            return self._take_chunk(operation, turn, now_ms)
        self._usage.check(operation.space)
        self._uploads.begin(operation, {}, None, turn.batch, now_ms)
        return b'{"upload":"%b"}' % operation.upload.encode()

    def _take_chunk(self, operation: Operation, turn: ReadyBuilder, now_ms: float) -> bytes:
        if operation.payload:
            steps = len(operation.payload) // BYTES_PER_STEP
            self._usage.charge_read(operation.space, operation.key, operation.principal, steps)

        hold = self._uploads.take(operation, turn.batch, now_ms)
        if hold is None:
            return b'{"upload":"%b"}' % operation.upload.encode()

        if operation.payload:
            if self._files.has(hold.hash):  # a new leader may receive a chunk again while it has a hold but not the file
                turn.files_kept.append(hold.upload)
            self._files.want(((hold.space, hold.key), hold.upload))
            return b'{"upload":"%b"}' % operation.upload.encode()

        if self._voters.do_not_know(((hold.space, hold.key), hold.upload)):  # the contents were lost with the previous leader
            self._files.release(hold, turn.batch)
            raise UploadLost
        self._await_majority(hold)
        return msgspec.json.encode({"hash": hold.hash, "size": hold.size, "upload": hold.upload})

    def check(self, name: Name, named: list[tuple[str, int, str]], time_ms: int) -> None:
        """Check that a message to a document may reference these uploaded files, each given as (hash, size, upload ID).

        Raises UploadLost if an upload has expired or is lost, InvalidPayload if a reference does not match its upload, and
        Unavailable until a majority is known to have the file.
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
                raise InvalidPayload("the hash and size of the file do not match its upload")
            elif self._voters.do_not_know((name, upload)):
                raise UploadLost
            else:
                self._await_majority(hold)

    def copy(self, name: Name, who: str, files: Mapping[str, int], time_ms: int) -> None:
        """Check that a document may receive a copied state that references these files.

        This shard's voters fetch any missing files from the source shard's voters. Raises Unavailable until a majority has the
        files, or FileGone if no node has one of them.
        """
        for hash, size in files.items():
            if hash in self._files.gone:
                raise FileGone(f"the file {hash} of {size} bytes is not on any node or in the archive")
            upload = blake2b(f"{name[0]}/{name[1]} {hash}".encode(), digest_size=UPLOAD_DIGITS // 2).hexdigest()
            hold = self._files.find(name, upload)
            if hold is None or time_ms >= hold.until_ms:
                self._files.promise(Hold(upload, *name, who, hash, size, time_ms + self._files.hold_ms))
                self._ask((name, upload))
            else:
                self._await_majority(hold)

    def part(self, hash: str, number: int) -> bytes:
        """Return one chunk of a file, counting from 1.

        Raises Unavailable until this node has the file, FileGone if no node has it, or InvalidRequest.
        """
        try:
            return self._part(hash, number)
        except StorageDamaged as error:  # files are stored apart from the replica, whose checkpoints are unaffected
            self._files.note_damaged(hash)
            raise Unavailable(
                "this node's copy of the file is corrupt and is being fetched again", retry_after_ms=SOON_MS
            ) from error

    def _part(self, hash: str, number: int) -> bytes:
        files = self._files
        file = files.store.find(hash)
        if file is None:
            if hash in files.gone:
                raise FileGone
            if hash in files.away:
                files.read[hash] = None
                raise Unavailable("the file is being fetched from the archive", retry_after_ms=FROM_ARCHIVE_MS)
            raise Unavailable("this node does not have the file yet", retry_after_ms=SOON_MS)
        if not 1 <= number <= part_count(file.size):
            raise InvalidRequest(f"the part number must be between 1 and {part_count(file.size)}")
        return files.store.part(file, number - 1)

    def _await_majority(self, hold: Hold) -> None:
        if not self._voters.hold(hold.upload):
            self._ask(((hold.space, hold.key), hold.upload))

    def _ask(self, upload: Upload) -> None:
        if not self._files.want(upload):
            raise Overloaded("too many uploads are waiting for replication", retry_after_ms=100)
        raise Unavailable("the file is not yet replicated to a majority of the nodes", retry_after_ms=SOON_MS)
