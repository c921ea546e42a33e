"""Serves typed uploads and downloads. Neither holds a whole file in memory.

An upload has the checks and budgets of one over HTTP. A download is a series of `ReadBlob` operations.
"""

from __future__ import annotations

from copy import copy
from typing import Any

from cluster.documents.state.values.blob import BLOB_BYTES_MAX
from cluster.documents.state.values.media_types import normalize_media_type
from cluster.errors import InvalidRequest
from cluster.foundation.http2.server.call import Call
from cluster.foundation.session.operations import Consistency, Failure, Operation, Reply
from cluster.ids import DocumentId, check_key
from cluster.router.auth.identity import Caller, split_peer
from cluster.router.calls import has_account
from cluster.router.grpc.typed.methods import Rpc
from cluster.router.grpc.typed.translator import Translator
from cluster.router.grpc_errors import FailedCall
from cluster.router.port_state import PortState
from cluster.router.sessions import codec
from cluster.router.sessions.transfers import FileTransfers, UploadSource
from cluster.router.sessions.unary import UnaryCalls


class Upload(UploadSource):
    """One `Upload` call. first: its first message, which has been read. Raises RejectedError."""

    def __init__(self, port: PortState, translator: Translator, rpc: Rpc, space: str, call: Call, first: Any) -> None:
        check_key(first.key)
        try:
            self._media_type = normalize_media_type(first.media_type)
        except ValueError as error:
            raise InvalidRequest(f"media_type: {error}") from None

        super().__init__()
        self._port = port
        self._translator = translator
        self._rpc = rpc
        self._call = call
        self._document = DocumentId(space, first.key)
        self._size: int | None = first.size or None
        self._first: bytes | None = first.data

    def declared_size(self) -> int | None:
        """See `UploadSource`."""
        return self._size

    async def run(self, files: FileTransfers, caller: Caller) -> None:
        """Receive the file, and respond with its `Blob`. Raises ClusterError or FailedCall."""
        stranger = None if has_account(self._port.identity, caller) else split_peer(self._call.peer())
        blob = await files.upload(self._document, caller.principal, self, stranger)
        await self._call.write(self._translator.uploaded(self._rpc, blob | {"media_type": self._media_type}))

    async def _receive(self) -> tuple[bytes, bool]:
        data = self._first
        self._first = None
        if data is None:
            if (encoded := await self._call.read()) is None:
                return b"", True
            data = self._translator.frame(self._rpc, encoded).data

        if len(data) > (bytes_max := self._port.limits.payload_bytes_max):
            raise codec.payload_too_large(data, bytes_max)
        if self._size and self.received + len(data) > self._size:
            raise InvalidRequest(f"the file is larger than its `size` of {self._size} bytes")
        return data, False


async def download(unary: UnaryCalls, translator: Translator, rpc: Rpc, operation: Operation, call: Call) -> None:
    """Send the blob that an operation reads. Raises ClusterError or FailedCall."""

    async def read(name: str) -> Reply:
        part = copy(operation)
        part.channel = name
        result = await unary.run(part, call.remaining_ms, parent=unary.traceparent_of(call.headers.items()))
        if isinstance(result, Failure):
            raise FailedCall(result)
        return result

    response = translator.classes[rpc.response.name]
    reply = await read(operation.channel)
    blob = codec.shown_blob(reply.payload)
    if isinstance(blob, codec.BlobReply):
        await call.write(response(media_type=blob.media_type, size=len(blob.data), data=blob.data).SerializeToString())
        return

    if operation.consistency != Consistency.LINEARIZABLE:  # a replica that lags behind the first may lack the file
        operation.consistency = Consistency.AT_LEAST.value
        operation.epoch = reply.epoch
        operation.index = reply.index
    for number, _ in enumerate(range(0, blob.size, BLOB_BYTES_MAX), 1):
        data, _ = codec.blob_of((await read(f"{operation.channel}/{number}")).payload)
        await call.write(response(media_type=blob.media_type, size=blob.size, data=data).SerializeToString())
