"""Large files over HTTP, part by part: nobody holds a whole one in memory.

    POST, PUT /SPACE/KEY/-upload    takes a file, and answers with what a message names it by
    GET /SPACE/KEY/-blob/HASH       sends one whose reference the caller's view shows, or a range of its bytes

The leader of the document is asked before the first byte of a file is read. What of it is in memory counts as unfinished.
"""

from __future__ import annotations

import asyncio
import base64
import secrets
from collections.abc import AsyncGenerator, Mapping
from typing import Any, Final, Protocol

import msgspec

from cluster.documents.http.routes import UPLOAD
from cluster.documents.state.blob import BLOB_BYTES_MAX, DEFAULT_MEDIA_TYPE, UPLOAD_DIGITS, check_media_type
from cluster.errors import InvalidRequest
from cluster.gateway.grpc_errors import FailedCall
from cluster.gateway.guard import Receive, Send, crowded
from cluster.gateway.http_errors import Answer, Headers
from cluster.http2.unfinished import Client, Unfinished
from cluster.http2.untaken import HELD
from cluster.ids import DocumentId
from cluster.session.operations import Consistency, Failure, Kind, Operation, Reply
from cluster.session.trace_context import Fields
from cluster.shard.model.entries import FILES
from cluster.storage.files import PART_BYTES

Outcome = Reply | Failure


class Calls(Protocol):
    """Runs single operations: `unary.UnaryCalls`, or the backend of the development server."""

    def traced(self, metadata: Fields) -> str:
        """The caller's `traceparent`, for `run`; empty if it has none, or nobody wants it."""
        ...

    async def run(self, operation: Operation, remaining_ms: float | None, *, parent: str = "") -> Outcome:
        """The operation's reply, or its failure."""
        ...


PATH: Final = f"/{UPLOAD}"
PART_TIMEOUT_S: Final = 30.0
"""How long a client may take to send a part, or to read some of one."""
HERE_MS: Final = 200.0
"""So long a part is looked for on this node, which may just be fetching it."""
SENT_BYTES: Final = 64 * 1024


class HttpFiles:
    """calls: runs single operations. unfinished: has a part for callers without an account."""

    def __init__(self, calls: Calls, unfinished: Unfinished) -> None:
        self._calls = calls
        self._unfinished = unfinished

    async def take(
        self, document: DocumentId, principal: str, headers: Mapping[str, str], receive: Receive, stranger: Client | None
    ) -> Answer:
        """Take a file. Raises ClusterError or FailedCall."""
        length = headers.get("content-length", "")
        if not length.isdecimal() or len(length) > 15:
            raise InvalidRequest("a file is sent with its Content-Length")
        size, media_type = int(length), headers.get("content-type", "").lower() or DEFAULT_MEDIA_TYPE
        if media_type.startswith("multipart/form-data"):  # the file would be stored with the lines of the form around it
            raise InvalidRequest("the body is the file itself, and no form: curl -T FILE, not curl -F")
        try:
            check_media_type(media_type)
        except ValueError as error:
            raise InvalidRequest(f"Content-Type: {error}") from None
        if not self._unfinished.enter(stranger):
            raise crowded()
        try:
            if size <= BLOB_BYTES_MAX:
                data = await self._body(receive, stranger, bytearray(), size)
                return _named({"data": base64.b64encode(data).decode(), "media_type": media_type})
            return _named(await self._upload(document, principal, size, receive, stranger) | {"media_type": media_type})
        finally:
            self._unfinished.leave(stranger)

    async def _upload(
        self, document: DocumentId, principal: str, size: int, receive: Receive, stranger: Client | None
    ) -> dict[str, Any]:
        upload, early = secrets.token_hex(UPLOAD_DIGITS // 2), bytearray()

        async def bring(offset: int, data: bytes = b"") -> Reply:
            operation = Operation(0, Kind.UPLOAD.value, *document, principal, upload, data)
            operation.size, operation.offset = size, offset
            return await self._run(operation)

        await bring(-1)
        for offset in range(0, size, PART_BYTES):
            await bring(offset, await self._body(receive, stranger, early, min(PART_BYTES, size - offset)))
        told: dict[str, Any] = msgspec.json.decode((await bring(size)).payload)
        return told

    async def _body(self, receive: Receive, stranger: Client | None, early: bytearray, size: int) -> bytes:
        """The next bytes of a body. early: what has come of it before; what comes too early stays there. Raises InvalidRequest
        if the body ends or pauses.
        """
        if not self._unfinished.hold(stranger, size):
            raise crowded()
        try:
            async with asyncio.timeout(PART_TIMEOUT_S):
                while len(early) < size:
                    message = await receive()
                    early += message.get("body", b"")
                    if len(early) < size and not message.get("more_body", False):
                        raise InvalidRequest("the request ended before its body did")
        except TimeoutError:
            raise InvalidRequest("the body did not come in time") from None
        finally:
            self._unfinished.release(stranger, size)
        data = bytes(early[:size])
        del early[:size]
        return data

    async def send(
        self, document: DocumentId, hash: str, answer: tuple[int, Headers], extent: range, send: Send, stranger: Client | None
    ) -> None:
        """Send a range of a file. answer: status and headers. Raises ClusterError or FailedCall before anything was sent."""
        if not self._unfinished.enter(stranger):
            raise crowded()
        parts = self._parts(document, hash, extent)
        begun = False
        try:
            first = await anext(parts, b"")
            begun = True
            await send({"type": "http.response.start", "status": answer[0], "headers": answer[1]})
            await _send_on(first, send)
            del first
            async for part in parts:
                await _send_on(part, send)
            await send({"type": "http.response.body", "body": b""})
        except FailedCall:
            if not begun:
                raise
            # It is too late for another status. The answer has no end, and the client may ask for the rest.
        except TimeoutError:
            return  # it does not read; the server closes the connection of an answer without an end
        finally:
            await parts.aclose()
            self._unfinished.leave(stranger)

    async def _parts(self, document: DocumentId, hash: str, extent: range) -> AsyncGenerator[bytes]:
        """The bytes of a range, as this node's replica has them, or else the leader."""
        for number in range(extent.start // PART_BYTES, -(-extent.stop // PART_BYTES)):
            operation = Operation(
                0, Kind.READ.value, *document, FILES, f"{hash}/{number + 1}", consistency=Consistency.ANY.value
            )
            found = await self._calls.run(operation, HERE_MS)
            if isinstance(found, Failure):
                operation.consistency = Consistency.LINEARIZABLE.value
                found = await self._run(operation)
            start = number * PART_BYTES
            yield found.payload[max(0, extent.start - start) : extent.stop - start]

    async def _run(self, operation: Operation) -> Reply:
        outcome = await self._calls.run(operation, None)
        if isinstance(outcome, Failure):
            raise FailedCall(outcome)
        return outcome


async def _send_on(data: bytes, send: Send) -> None:
    for start in range(0, len(data), SENT_BYTES):
        async with asyncio.timeout(PART_TIMEOUT_S):
            piece = data[start : start + SENT_BYTES]
            await send({"type": "http.response.body", "body": piece, "more_body": True, HELD: len(data)})


def _named(value: dict[str, Any]) -> Answer:
    body = msgspec.json.encode(value)
    headers = [(b"content-type", b"application/json"), (b"cache-control", b"no-store"), (b"content-length", b"%d" % len(body))]
    return 200, headers, body
