"""A document as Server-Sent Events, `GET /SPACE/KEY/-watch`: for `curl`, and for programs that have only HTTP.

    id: 1.7
    event: view                 the whole view: the first event, and whenever the changes since the last one are not kept
    data: {"total": 3}

    id: 1.8
    event: patch                a JSON Patch of it
    data: [{"op": "replace", "path": "/total", "value": 4}]

    event: event                what the document emitted
    data: {"name": "Rolled", "payload": {"face": 6}}

`GET /SPACE/KEY/-aggregate/NAME` is followed in the same way if the request accepts only such events: browsers' `EventSource`
does.

Ids are positions. So a client that comes back with `Last-Event-ID`, as browsers do by themselves, gets what it has missed. If
the id is no position of the document, the stream begins with the view, because a browser would send that id for ever.

Invariant: the status is sent after the document has admitted the caller.
"""

from __future__ import annotations

import asyncio
import contextlib
import re
from collections.abc import Callable
from typing import Final

import msgspec

from cluster.documents.http.routes import AGGREGATE, WATCH
from cluster.errors import ClusterError, HistoryTrimmed, Overloaded, PositionRewound, Unavailable
from cluster.gateway import codec
from cluster.gateway.backend import Backend
from cluster.gateway.following import follow
from cluster.gateway.grpc_errors import FailedCall
from cluster.gateway.guard import Receive, Scope, Send, crowded
from cluster.gateway.http_errors import EVENT_HEADERS, EVENTS
from cluster.gateway.limits import NUMBER_MAX, Limits
from cluster.gateway.stream_token import Lost, StreamToken
from cluster.http2.unfinished import Client, Unfinished
from cluster.http2.untaken import HELD
from cluster.session.operations import Delta, Operation
from cluster.v1 import documents_pb2 as wire

PATH: Final = f"/{WATCH}"
AGGREGATE_PATH: Final = f"/{AGGREGATE}/"
STREAMS_MAX: Final = 512
"""Of callers with an account. Each is a request in progress, and these are bounded too."""
KEEP_ALIVE_S: Final = 15.0
"""After so long without a change a comment is sent: proxies close silent connections."""
PART_BYTES: Final = 64 * 1024
"""Written at a time. Each part has the whole time limit, so that a large view reaches a client that reads slowly."""

BEGINS_ANEW: Final = frozenset((PositionRewound.reason, HistoryTrimmed.reason))
"""Reasons for which a document does not go on after a position."""

_ID: Final = re.compile(r"([0-9]{1,16})\.([0-9]{1,16})\Z")

_encode = msgspec.json.encode


def asks_to_follow(scope: Scope) -> bool:
    """Whether a request may want a stream of events: that is certain when its path is taken apart."""
    path: str = scope["path"]
    return path.endswith(PATH) or (AGGREGATE_PATH in path and (b"accept", EVENTS) in scope["headers"])


class Watches:
    """The open streams of one server. unfinished: has a part for callers without an account."""

    def __init__(self, backend: Backend, limits: Limits, unfinished: Unfinished | None = None) -> None:
        self._backend = backend
        self._limits = limits
        self._unfinished = unfinished or Unfinished()
        self._known = 0
        """Streams of callers with an account."""
        self._open: set[asyncio.Future[None]] = set()
        """For each stream what ends it."""

    def operation(self, space: str, key: str, principal: str, last_event_id: str, arguments: str) -> Operation:
        """What begins a stream. Raises RejectedError."""
        resume = _position(last_event_id)
        document = wire.Document(space=space, key=key)
        return codec.watch_operation(document, resume, 0, principal, self._limits, arguments.encode())

    def query(self, question: Operation) -> Operation:
        """What begins a stream of the answers to a question for an aggregate. Raises RejectedError."""
        space = wire.Document(space=question.space)
        return codec.watch_operation(space, None, 0, question.principal, self._limits, question.page, query=question.aggregate)

    async def serve(
        self,
        operation: Operation,
        receive: Receive,
        send: Send,
        prove: Callable[[Lost], StreamToken] | None,
        stranger: Client | None = None,
    ) -> None:
        """Answer with the events of a watch until its client or this server leaves. Raises ClusterError or FailedCall before
        anything was sent. A client may leave before that too, while a document has no leader.

        prove: in a secure cluster, who watches. The stream ends when that does not count any more. stranger: see `Unfinished`.
        """
        if stranger is None and self._known >= STREAMS_MAX:
            raise Overloaded(f"this node has {STREAMS_MAX} such streams", retry_after_ms=1_000, limit="event_streams_max")
        if not self._unfinished.enter(stranger):
            raise crowded()
        self._known += stranger is None
        try:
            await self._serve(operation, receive, send, prove)
        finally:
            self._known -= stranger is None
            self._unfinished.leave(stranger)

    async def _serve(
        self, operation: Operation, receive: Receive, send: Send, prove: Callable[[Lost], StreamToken] | None
    ) -> None:
        loop = asyncio.get_running_loop()
        over: asyncio.Future[None] = loop.create_future()
        proof = prove(lambda why: _end(over)) if prove is not None else None
        self._open.add(over)
        leaving = asyncio.ensure_future(_gone(receive, over))
        deltas = follow(self._backend, operation)
        following = asyncio.ensure_future(anext(deltas))
        begun = False
        try:
            while True:
                await asyncio.wait((following, over), timeout=KEEP_ALIVE_S, return_when=asyncio.FIRST_COMPLETED)
                if over.done():
                    break
                arrived = following.done()
                delta = following.result() if arrived else None
                if arrived and not begun:
                    begun = True
                    await send({"type": "http.response.start", "status": 200, "headers": EVENT_HEADERS})
                if begun:
                    await self._send([b":\n\n"] if delta is None else encoded(delta), send)
                del delta  # or a whole view would stay until the next change
                if arrived:
                    following = asyncio.ensure_future(anext(deltas))
        except FailedCall:
            if not begun:
                raise
            # The client comes back, and is told why.
        except TimeoutError:
            return  # it does not read; the server closes the connection of an answer without an end
        finally:
            self._open.discard(over)
            if proof is not None:
                proof.close()
            for task in (leaving, following):
                task.cancel()
                with contextlib.suppress(asyncio.CancelledError, ClusterError, FailedCall):
                    await task
            await deltas.aclose()
        if not begun:
            raise Unavailable("this stream ended before it began")
        await send({"type": "http.response.body", "body": b""})

    async def _send(self, texts: list[bytes], send: Send) -> None:
        """Raises TimeoutError if the client does not read."""
        held = sum(map(len, texts))
        for text in texts if held > PART_BYTES else [b"".join(texts)]:
            for start in range(0, len(text), PART_BYTES):
                async with asyncio.timeout(self._limits.write_timeout_ms / 1000):
                    part = text[start : start + PART_BYTES]
                    await send({"type": "http.response.body", "body": part, "more_body": True, HELD: held})

    def leave(self) -> None:
        """End all streams. Their clients come back elsewhere."""
        for over in self._open:
            _end(over)


def _end(over: asyncio.Future[None]) -> None:
    if not over.done():
        over.set_result(None)


async def _gone(receive: Receive, over: asyncio.Future[None]) -> None:
    """End the stream when its client is gone. Over HTTP/2 the whole request is cancelled then, and nothing is told here."""
    if (await receive())["type"] == "http.disconnect":
        _end(over)


def _position(text: str) -> wire.Position | None:
    """The position that an id names, if it is one."""
    found = _ID.match(text)
    if found is None:
        return None
    epoch, index = int(found[1]), int(found[2])
    return wire.Position(epoch=epoch, index=index) if max(epoch, index) <= NUMBER_MAX else None


def encoded(delta: Delta) -> list[bytes]:
    """The events of a delta, in pieces, so that its body is not copied. One that changed nothing for this viewer only moves
    its position.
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
