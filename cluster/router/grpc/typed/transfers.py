"""Serves typed uploads and downloads. Neither holds a whole file in memory.

An upload is the body of an HTTP upload, with its checks and budgets. A download is a series of `ReadBlob` operations.
"""

from __future__ import annotations

from copy import copy
from typing import Any

from cluster.documents.state.values.blob import BLOB_BYTES_MAX
from cluster.documents.state.values.media_types import normalize_media_type
from cluster.errors import InvalidRequest
from cluster.foundation.http2.server.call import Call
from cluster.foundation.http2.server.request_budget import Client
from cluster.foundation.session.operations import Consistency, Failure, Operation, Reply
from cluster.ids import DocumentId, check_key
from cluster.router.auth.identity import Caller, host_of
from cluster.router.calls import has_account
from cluster.router.grpc.typed.methods import Rpc
from cluster.router.grpc.typed.translator import Translator
from cluster.router.grpc_errors import FailedCall
from cluster.router.http.files import HttpFiles
from cluster.router.http.upload_body import UploadBody
from cluster.router.port_state import PortState
from cluster.router.sessions import codec


class Transfers:
    """The typed uploads and downloads of a gateway."""

    def __init__(self, port: PortState) -> None:
        self._port = port
        self._files = HttpFiles(port.unary, port.unfinished)

    async def upload(self, translator: Translator, rpc: Rpc, space: str, first: Any, caller: Caller, call: Call) -> None:
        """Receive a file, and respond with its `Blob`. first: the first message. Raises ClusterError or FailedCall."""
        check_key(first.key)
        try:
            media_type = normalize_media_type(first.media_type)
        except ValueError as error:
            raise InvalidRequest(f"media_type: {error}") from None

        size = first.size or None
        body = UploadBody({"content-length": str(size)} if size else {}, _Parts(translator, rpc, first, call).receive)
        stranger = None if has_account(self._port.identity, caller) else _client_of(call)
        blob = await self._files.upload(DocumentId(space, first.key), caller.principal, size, body, stranger)
        await call.write(translator.uploaded(rpc, blob | {"media_type": media_type}))

    async def download(self, translator: Translator, rpc: Rpc, operation: Operation, call: Call) -> None:
        """Send the blob that an operation reads. Raises ClusterError or FailedCall."""
        response = translator.classes[rpc.response.name]
        reply = await self._run(copy(operation), call)
        blob = codec.shown_blob(reply.payload)
        if isinstance(blob, codec.BlobReply):
            await call.write(response(media_type=blob.media_type, size=len(blob.data), data=blob.data).SerializeToString())
            return

        if operation.consistency != Consistency.LINEARIZABLE:  # a replica that lags behind the first may lack the file
            operation.consistency = Consistency.AT_LEAST.value
            operation.epoch = reply.epoch
            operation.index = reply.index
        for number, _ in enumerate(range(0, blob.size, BLOB_BYTES_MAX), 1):
            part = copy(operation)
            part.channel = f"{operation.channel}/{number}"
            data, _ = codec.blob_of((await self._run(part, call)).payload)
            await call.write(response(media_type=blob.media_type, size=blob.size, data=data).SerializeToString())

    async def _run(self, operation: Operation, call: Call) -> Reply:
        unary = self._port.unary
        result = await unary.run(operation, call.remaining_ms, parent=unary.traceparent_of(call.headers.items()))
        if isinstance(result, Failure):
            raise FailedCall(result)
        return result


class _Parts:
    """The messages of an upload, as the ASGI events that `UploadBody` reads."""

    def __init__(self, translator: Translator, rpc: Rpc, first: Any, call: Call) -> None:
        self._translator = translator
        self._rpc = rpc
        self._call = call
        self._first = first
        self._size = first.size
        self._received = 0

    async def receive(self) -> dict[str, Any]:
        message = self._first
        self._first = None
        if message is None:
            if (encoded := await self._call.read()) is None:
                return {"type": "http.request"}
            message = self._translator.frame(self._rpc, encoded)

        data = message.data
        self._received += len(data)
        if self._size and self._received > self._size:
            raise InvalidRequest(f"the file is larger than its `size` of {self._size} bytes")
        return {"type": "http.request", "body": data, "more_body": True}


def _client_of(call: Call) -> Client:
    port = call.peer().rpartition(":")[2]
    return host_of(call.peer()), int(port) if port.isdecimal() else 0
