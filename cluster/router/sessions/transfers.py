"""Moves large files between a client and a document's leader in chunks, for HTTP and typed gRPC.

The document's leader approves an upload before its first byte is read. Without a declared size, it does so after the first
chunk, and checks the limits again as the file grows. Buffered chunks count toward the `RequestBudget` budget.

An authenticated caller's transfer has a window of chunks in flight to a distant leader. The windows of one protocol share
WINDOWS_BYTES_MAX.
"""

from __future__ import annotations

import asyncio
import base64
import secrets
from abc import ABC, abstractmethod
from collections.abc import AsyncGenerator, Awaitable, Callable
from typing import Any, Final, Protocol, TypeVar

import msgspec

from cluster.documents.state.values.blob import BLOB_BYTES_MAX, UPLOAD_DIGITS
from cluster.errors import InvalidRequest
from cluster.foundation.http2.pipelining import loop_ms, pipelined
from cluster.foundation.http2.server.request_budget import Client, RequestBudget
from cluster.foundation.session.operations import Failure, Kind, Operation, Reply
from cluster.foundation.session.trace_context import Fields
from cluster.ids import DocumentId
from cluster.router.grpc_errors import FailedCall
from cluster.router.limits import too_many_incomplete_requests
from cluster.shard.storage.files import PART_BYTES

PART_TIMEOUT_S: Final = 30.0
"""How long a client may take to send one chunk, or to make progress in reading one."""
WINDOWS_BYTES_MAX: Final = 24 * 1024 * 1024

Outcome = Reply | Failure
T = TypeVar("T")
R = TypeVar("R")


class Calls(Protocol):
    """The interface for running single operations, implemented by `unary.UnaryCalls` and by the development server."""

    def traceparent_of(self, metadata: Fields) -> str:
        """The caller's `traceparent` to pass to `run`. Empty if there is none or tracing is off."""
        ...

    async def run(self, operation: Operation, remaining_ms: float | None, *, parent: str = "") -> Outcome:
        """Run an operation, and return its reply or failure."""
        ...


class UploadSource(ABC):
    """The bytes of one upload, in chunks of the size that nodes store.

    received: the number of bytes that have arrived. It exceeds the bytes that `read` has returned unless the file has ended.
    """

    def __init__(self) -> None:
        self._buffer = bytearray()
        self._ended = False
        self.received = 0

    @abstractmethod
    def declared_size(self) -> int | None:
        """Return the size that the client has announced, if any. Raises InvalidRequest."""

    @abstractmethod
    async def _receive(self) -> tuple[bytes, bool]:
        """Return the client's next bytes, and whether they are its last. Raises ClusterError."""

    async def read(self) -> bytes:
        """Return the next chunk, which is empty after the last one. Raises InvalidRequest if the body is cut off or stalls."""
        try:
            async with asyncio.timeout(PART_TIMEOUT_S):
                while len(self._buffer) <= PART_BYTES and not self._ended:  # one more byte shows that a chunk is not the last
                    data, self._ended = await self._receive()
                    self._buffer += data
                    self.received += len(data)
                    if self._ended and self.received < (self.declared_size() or 0):
                        raise incomplete_body()
        except TimeoutError:
            raise InvalidRequest("timed out waiting for the request body") from None

        chunk = bytes(self._buffer[:PART_BYTES])
        del self._buffer[:PART_BYTES]
        return chunk


def incomplete_body() -> InvalidRequest:
    """The error for an upload that was cut off."""
    return InvalidRequest("the request body is incomplete")


class FileTransfers:
    """The uploads of one protocol, and the windows of its transfers.

    calls: runs single operations.
    unfinished: the budget for incomplete requests, which has a separate quota for unauthenticated and anonymous callers.
    """

    def __init__(self, calls: Calls, unfinished: RequestBudget) -> None:
        self._calls = calls
        self._unfinished = unfinished
        self._transfers = 0

    async def upload(
        self, document: DocumentId, principal: str, body: UploadSource, anonymous_client: Client | None
    ) -> dict[str, Any]:
        """Receive a file, and return its `Blob` as JSON, without a media type. Raises ClusterError or FailedCall."""
        if not self._unfinished.enter(anonymous_client):
            raise too_many_incomplete_requests()
        try:
            return await self._upload(document, principal, body.declared_size(), body, anonymous_client)
        finally:
            self._unfinished.leave(anonymous_client)

    async def _upload(
        self, document: DocumentId, principal: str, size: int | None, body: UploadSource, anonymous_client: Client | None
    ) -> dict[str, Any]:
        """Return a small file's data, or send a large file to the leader and return its reference."""
        upload = secrets.token_hex(UPLOAD_DIGITS // 2)
        offset = 0
        chunk = b""

        async def read() -> bytes:
            return await self._read(body, PART_BYTES if size is None else min(PART_BYTES, size - offset), anonymous_client)

        async def bring(at: int, data: bytes = b"") -> Reply:
            operation = Operation(0, Kind.UPLOAD.value, *document, principal, upload, data)
            operation.size = size or body.received
            operation.offset = at
            return await self._run(operation)

        async def next_chunk() -> tuple[int, bytes] | None:
            nonlocal offset, chunk
            if offset >= (size or body.received):
                return None
            data = chunk or await read()
            chunk = b""
            offset += len(data)
            return offset - len(data), data

        if size is None or size <= BLOB_BYTES_MAX:
            chunk = await read()
            if body.received <= BLOB_BYTES_MAX:
                return {"data": base64.b64encode(chunk).decode()}
        began_ms = loop_ms()
        await bring(-1)
        async for _ in self._pipelined(lambda each: bring(*each), next_chunk, loop_ms() - began_ms, anonymous_client):
            pass
        response: dict[str, Any] = msgspec.json.decode((await bring(offset)).payload)
        return response

    async def _read(self, body: UploadSource, reserved: int, anonymous_client: Client | None) -> bytes:
        """Read the next chunk, with `reserved` bytes of the budget."""
        if not self._unfinished.hold(anonymous_client, reserved):
            raise too_many_incomplete_requests()
        try:
            return await body.read()
        finally:
            self._unfinished.release(anonymous_client, reserved)

    async def _pipelined(
        self,
        call: Callable[[T], Awaitable[R]],
        next_chunk: Callable[[], Awaitable[T | None]],
        round_trip_ms: float,
        anonymous_client: Client | None,
    ) -> AsyncGenerator[R]:
        """Run the calls of one transfer. The budgets of an anonymous client allow only one chunk at a time."""

        def share() -> int:
            if anonymous_client is not None:
                return 0
            return WINDOWS_BYTES_MAX // self._transfers

        calls = pipelined(call, next_chunk, PART_BYTES, round_trip_ms, bytes_max=share, reason_of=_reason_of)
        self._transfers += 1
        try:
            async for result in calls:
                yield result
        finally:
            self._transfers -= 1
            await calls.aclose()

    async def _run(self, operation: Operation) -> Reply:
        outcome = await self._calls.run(operation, None)
        if isinstance(outcome, Failure):
            raise FailedCall(outcome)
        return outcome


def _reason_of(error: Exception) -> str:
    return error.failure.reason if isinstance(error, FailedCall) else ""
