"""Serves the chunks of large files. An operation names one as `HASH/NUMBER`, counting from 1."""

from __future__ import annotations

import base64

import msgspec

from cluster.errors import UnknownBlob
from cluster.foundation.payloads import Unredacted
from cluster.foundation.session.operations import Operation, Reply
from cluster.shard.files.references import UploadedFiles
from cluster.shard.model.document import LiveDocument


def answer(files: UploadedFiles, operation: Operation) -> Reply:
    """Serve one chunk of a file to a caller that is already authorized."""
    hash, _, part = operation.channel.partition("/")
    return Reply(operation.id, payload=Unredacted(files.part(hash, int(part))))


def check_referenced(live: LiveDocument | None, operation: Operation) -> None:
    """Raise UnknownBlob unless a document references the file of a chunk. All spaces share one file store."""
    hash, _, part = operation.channel.partition("/")
    if live is None or hash not in dict(live.waiting.files) or not part.isdecimal():
        raise UnknownBlob


def add_to_blob(files: UploadedFiles, shown: bytes, operation: Operation) -> bytes:
    """Add the requested chunk of the file to a blob, unless the blob's contents are stored inline in the state."""
    blob = msgspec.json.decode(shown)
    if "data" in blob:
        return shown
    part = answer(files, operation).payload
    return msgspec.json.encode({**blob, "data": base64.b64encode(part).decode("ascii")})
