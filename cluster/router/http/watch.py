"""Watches as Server-Sent Events at `GET /SPACE/KEY/-watch`, for `curl` and for clients that support only HTTP.

    id: 1.7
    event: view                 the full view: sent first, and whenever the intervening changes are no longer available
    data: {"total": 3}

    id: 1.8
    event: patch                a JSON Patch to the view
    data: [{"op": "replace", "path": "/total", "value": 4}]

    event: event                an event that the document emitted
    data: {"name": "Rolled", "payload": {"face": 6}}

`GET /SPACE/KEY/-aggregate/NAME` is streamed in the same way if the request accepts only `text/event-stream`, as a browser's
`EventSource` does.

Event IDs are positions, so a client that reconnects with `Last-Event-ID`, as browsers do automatically, gets the changes that
it missed. If the ID is not a valid position, the stream starts with the full view, because a browser would resend that ID
indefinitely.

Invariant: the status is sent only after the document has admitted the caller.
"""

from __future__ import annotations

import asyncio
import contextlib
import re
from collections.abc import Callable
from typing import Final

import msgspec

from cluster.documents.declaration.routes import AGGREGATE, WATCH
from cluster.errors import ClusterError, HistoryTrimmed, Overloaded, PositionRewound, Unavailable
from cluster.foundation.http2.server.request_budget import Client, RequestBudget
from cluster.foundation.http2.server.response_budget import HELD
from cluster.foundation.session.operations import Delta, Operation
from cluster.router.auth.stream_token import OnInvalidated, StreamToken
from cluster.router.backend import Backend
from cluster.router.grpc_errors import FailedCall
from cluster.router.http.guard import Receive, Scope, Send
from cluster.router.http.responses.errors import EVENT_HEADERS, EVENTS
from cluster.router.limits import NUMBER_MAX, Limits, too_many_incomplete_requests
from cluster.router.sessions import codec
from cluster.router.sessions.delta_stream import follow
from cluster.v1 import documents_pb2 as wire

PATH: Final = f"/{WATCH}"
AGGREGATE_PATH: Final = f"/{AGGREGATE}/"
STREAMS_MAX: Final = 512
"""The limit for callers with an account. Each stream also counts toward the limit on concurrent requests."""
KEEP_ALIVE_S: Final = 15.0
"""A comment is sent after this long without a change, because proxies close idle connections."""
PART_BYTES: Final = 64 * 1024
"""The size of one write. The timeout applies per write, so a slow client can still receive a large view."""

BEGINS_ANEW: Final = frozenset((PositionRewound.reason, HistoryTrimmed.reason))
"""The reasons for which a watch cannot resume from a position and must restart with a full view."""

_ID: Final = re.compile(r"([0-9]{1,16})\.([0-9]{1,16})\Z")

_encode = msgspec.json.encode


def asks_to_follow(scope: Scope) -> bool:
    """A cheap check of whether a request may be for an event stream. Only parsing the path decides it."""
    path: str = scope["path"]
    return path.endswith(PATH) or (AGGREGATE_PATH in path and (b"accept", EVENTS) in scope["headers"])


class SseWatches:
    """The handler for Server-Sent Events, which tracks one server's open event streams.

    unfinished: the budget that limits the streams of unauthenticated and anonymous callers.
    """

    def __init__(self, backend: Backend, limits: Limits, unfinished: RequestBudget | None = None) -> None:
        self._backend = backend
        self._limits = limits
        self._unfinished = unfinished or RequestBudget()
        self._known = 0
        """The number of streams of callers with an account."""
        self._open: set[asyncio.Future[None]] = set()
        """For each open stream, the future that ends it."""

    def operation(self, space: str, key: str, principal: str, last_event_id: str, arguments: str) -> Operation:
        """Build the watch operation for a document. Raises RejectedError."""
        resume = _position(last_event_id)
        document = wire.Document(space=space, key=key)
        return codec.watch_operation(document, resume, 0, principal, self._limits, arguments.encode())

    def query(self, question: Operation) -> Operation:
        """Build the watch operation for an aggregate query. Raises RejectedError."""
        space = wire.Document(space=question.space)
        return codec.watch_operation(space, None, 0, question.principal, self._limits, question.page, query=question.aggregate)

    async def serve(
        self,
        operation: Operation,
        receive: Receive,
        send: Send,
        prove: Callable[[OnInvalidated], StreamToken] | None,
        anonymous_client: Client | None = None,
    ) -> None:
        """Stream the events of a watch until the client disconnects or the server stops.

        Raises ClusterError or FailedCall, but only before the response has started. The client may also disconnect before then,
        for example while the document has no leader.

        prove: in a secure cluster, creates the stream's token. The stream ends when the token becomes invalid.
        anonymous_client: the client's connection if the caller has no account, and otherwise None.
        """
        if anonymous_client is None and self._known >= STREAMS_MAX:
            raise Overloaded(
                f"this node is at its limit of {STREAMS_MAX} event streams", retry_after_ms=1_000, limit="event_streams_max"
            )
        if not self._unfinished.enter(anonymous_client):
            raise too_many_incomplete_requests()
        self._known += anonymous_client is None
        try:
            await self._serve(operation, receive, send, prove)
        finally:
            self._known -= anonymous_client is None
            self._unfinished.leave(anonymous_client)

    async def _serve(
        self, operation: Operation, receive: Receive, send: Send, prove: Callable[[OnInvalidated], StreamToken] | None
    ) -> None:
        loop = asyncio.get_running_loop()
        finished: asyncio.Future[None] = loop.create_future()
        proof = prove(lambda why: _end(finished)) if prove is not None else None
        self._open.add(finished)
        leaving = asyncio.ensure_future(_end_on_disconnect(receive, finished))
        deltas = follow(self._backend, operation)
        following = asyncio.ensure_future(anext(deltas))

        begun = False
        try:
            while True:
                await asyncio.wait((following, finished), timeout=KEEP_ALIVE_S, return_when=asyncio.FIRST_COMPLETED)
                if finished.done():
                    break
                arrived = following.done()
                delta = following.result() if arrived else None
                if arrived and not begun:
                    begun = True
                    await send({"type": "http.response.start", "status": 200, "headers": EVENT_HEADERS})
                if begun:
                    await self._send([b":\n\n"] if delta is None else encode_delta(delta), send)
                del delta  # otherwise a full view stays in memory until the next change
                if arrived:
                    following = asyncio.ensure_future(anext(deltas))
        except FailedCall:
            if not begun:
                raise
            # The client reconnects, and gets the error then.
        except TimeoutError:
            return  # the client stopped reading; the server closes the connection of an incomplete response
        finally:
            self._open.discard(finished)
            if proof is not None:
                proof.close()
            for task in (leaving, following):
                task.cancel()
                with contextlib.suppress(asyncio.CancelledError, ClusterError, FailedCall):
                    await task
            del task, following  # the task's error refers to this frame
            await deltas.aclose()

        if not begun:
            raise Unavailable("the stream was closed before its first event")
        await send({"type": "http.response.body", "body": b""})

    async def _send(self, texts: list[bytes], send: Send) -> None:
        """Write events in chunks. Raises TimeoutError if the client stops reading."""
        held_bytes = sum(map(len, texts))
        if held_bytes <= PART_BYTES:
            texts = [b"".join(texts)]
        for text in texts:
            for start in range(0, len(text), PART_BYTES):
                async with asyncio.timeout(self._limits.write_timeout_ms / 1000):
                    part = text[start : start + PART_BYTES]
                    await send({"type": "http.response.body", "body": part, "more_body": True, HELD: held_bytes})

    def leave(self) -> None:
        """End all streams, so that their clients reconnect to other gateways."""
        for finished in self._open:
            _end(finished)


def _end(finished: asyncio.Future[None]) -> None:
    if not finished.done():
        finished.set_result(None)


async def _end_on_disconnect(receive: Receive, finished: asyncio.Future[None]) -> None:
    """End the stream when its client disconnects. Over HTTP/2, the whole request is cancelled instead."""
    if (await receive())["type"] == "http.disconnect":
        _end(finished)


def _position(text: str) -> wire.Position | None:
    """Parse an event ID as a position. Returns None if it is invalid."""
    found = _ID.match(text)
    if found is None:
        return None
    epoch = int(found[1])
    index = int(found[2])
    return wire.Position(epoch=epoch, index=index) if max(epoch, index) <= NUMBER_MAX else None


def encode_delta(delta: Delta) -> list[bytes]:
    """Encode a delta as events, in pieces to avoid copying its body.

    A delta that changes nothing for this viewer only advances the event ID.
    """
    position = b"id: %d.%d\n" % (delta.epoch, delta.index)
    if delta.reset:
        texts = [position, b"event: view\ndata: ", delta.body, b"\n\n"]
    elif delta.body != b"[]":
        texts = [position, b"event: patch\ndata: ", delta.body, b"\n\n"]
    else:
        texts = [position, b"\n"]
    for event in delta.emitted or ():
        texts.append(b'event: event\ndata: {"name":%b,"payload":%b}\n\n' % (_encode(event.name), event.payload))
    return texts
