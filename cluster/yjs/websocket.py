"""Serves a `YDocument` to unchanged y-websocket clients. Connections share no state, so any process can serve any document."""

from __future__ import annotations

import asyncio
from collections import deque
from collections.abc import Mapping
from contextlib import suppress
from typing import Any, Final

from pycrdt import write_message, write_var_uint
from starlette.websockets import WebSocket, WebSocketDisconnect, WebSocketState

from cluster import errors
from cluster.client import Change, Document, PendingAnswer, Refusal, Watch
from cluster.yjs.awareness import Awareness
from cluster.yjs.encoding import EMPTY_UPDATE, Outline, Range, Reader, covers, merge_ranges
from cluster.yjs.log import message_for, updates_after

# The prefixes of y-protocols' messages.
STEP_1 = b"\0\0"
STEP_2 = b"\0\1"
UPDATE = b"\0\2"
AWARENESS = b"\1"
DENIED = b"\2\0"

PENDING_MAX: Final = 32
"""A socket is not read while this many of its updates await their commit."""
KEYSTROKE_BYTES_MAX: Final = 1024
SEND_TIMEOUT_S: Final = 30.0
LOG_FULL_ATTEMPTS: Final = 120
LOG_FULL_DELAY_S: Final = 0.25
INTRODUCTION_S: Final = 1.0
"""How long cursors wait for the client's own ID, under which it must not be sent a peer's state."""
REFUSAL_DELAY_S: Final = 2.5
"""y-websocket reconnects at once if it has synced, and would send a refused update again."""
TRY_AGAIN: Final = 1013
REFUSED: Final = 4400
DENIALS: Final[Mapping[type, int]] = {errors.Unauthenticated: 4401, errors.PermissionDenied: 4403, errors.UnknownDocument: 4403}
"""The close codes of denials, including a gate's. y-websocket does not reconnect after a code from 4400 to 4499."""


class _Retry(Exception):
    """Ends a connection so that the client reconnects. The argument is the reason."""


async def serve_websocket(socket: WebSocket, document: Document) -> None:
    """Accept a Starlette or FastAPI WebSocket, and serve it until it closes. `document` must act as the socket's user."""
    await _accept(socket)
    connection = None
    try:
        async with document.watch() as watch:
            connection = _Connection(socket, document, watch)
            await connection.serve()
    except _Retry as retry:
        await _close(socket, TRY_AGAIN, *retry.args)
    except errors.ClusterError as error:
        code = _code_of(error)
        if connection and connection.has_synced:  # the client may have unsaved edits, so only its next handshake may be final
            await asyncio.sleep(REFUSAL_DELAY_S if code == REFUSED else 0)
            code = TRY_AGAIN
        await _close(socket, code, error.reason)


async def deny_websocket(socket: WebSocket) -> None:
    """Turn away a client that has no valid login, so that it does not reconnect."""
    await _accept(socket)
    await _close(socket, DENIALS[errors.Unauthenticated], errors.Unauthenticated.reason)


async def _accept(socket: WebSocket) -> None:
    if socket.application_state is WebSocketState.CONNECTING:
        await socket.accept()


async def _close(socket: WebSocket, code: int, reason: str) -> None:
    with suppress(WebSocketDisconnect, RuntimeError, TimeoutError):
        async with asyncio.timeout(SEND_TIMEOUT_S):
            if code in DENIALS.values():
                await socket.send_bytes(DENIED + write_message(reason.encode()))
            await socket.close(code, reason)


def _code_of(error: errors.ClusterError) -> int:
    is_transient = isinstance(error, errors.PositionRewound | errors.UploadLost) or error.details.get("cause") in errors.PASSING
    is_final = isinstance(error, errors.RejectedError | errors.AnsweredError) and not is_transient
    return DENIALS.get(type(error), REFUSED) if is_final else TRY_AGAIN


def _ids_of(updates: list[bytes]) -> tuple[list[Range], list[Range]]:
    """Return the IDs that the updates insert, and those that they delete."""
    inserted = []
    deleted = []
    for update in updates:
        with suppress(ValueError, RecursionError):
            outline = Outline(update)
            inserted += outline.inserted
            deleted += outline.deleted
    return merge_ranges(inserted), merge_ranges(deleted)


class _Connection:
    """One socket. y-websocket has no acknowledgments, but a client that reconnects resends whatever the document lacks, so
    every failure to store an update closes the socket.
    """

    def __init__(self, socket: WebSocket, document: Document, watch: Watch) -> None:
        self.has_synced = False
        self._socket = socket
        self._document = document
        self._watch = watch
        self._awareness = Awareness(watch)
        self._pending: asyncio.Queue[tuple[PendingAnswer, str, Any] | None] = asyncio.Queue(PENDING_MAX)
        self._inserted: list[Range] = []  # the IDs that the document had at the handshake
        self._deleted: list[Range] = []
        self._replied = asyncio.Event()
        self._keystrokes: deque[bytes] = deque(maxlen=PENDING_MAX)  # the client's latest small updates, which need no echo
        self._editable = False
        self._discarded = False
        self._stalled = False

    async def serve(self) -> None:
        first = await self._greet()
        try:
            async with asyncio.TaskGroup() as tasks:
                forwarding = tasks.create_task(self._forward(first))
                tasks.create_task(self._confirm())
                await self._receive()
                forwarding.cancel()
                await self._pending.put(None)
        except ExceptionGroup as group:
            raise group.exceptions[0] from None

    async def _send(self, prefix: bytes, data: bytes) -> None:
        """Send a message. A closed socket is not an error, because updates that it received may still be unread."""
        try:
            if not self._stalled:
                async with asyncio.timeout(SEND_TIMEOUT_S):
                    await self._socket.send_bytes(prefix + write_message(data))
        except (WebSocketDisconnect, RuntimeError):
            self._stalled = True
        except TimeoutError:
            self._stalled = True
            raise _Retry("the client reads too slowly") from None

    async def _next(self, seen: int) -> tuple[Change, list[bytes]]:
        """Wait for a view, and return it with the stored bytes that follow the number `seen`."""
        while True:
            try:
                change = await anext(self._watch)
            except (errors.InvalidPayload, errors.TooLarge):
                if self._watch.arrivals.failure:  # otherwise, only an awareness state was rejected
                    raise
            else:
                self._editable = "editable" in change.view
                with suppress(errors.UnknownBlob):  # the next view names the new snapshot
                    return change, await updates_after(self._document, change.view, seen)

    async def _greet(self) -> Change:
        """Ask what the client adds to the content, and send the content. Returns the view that was sent."""
        try:
            async with asyncio.timeout(SEND_TIMEOUT_S):
                change, updates = await self._next(0)
        except TimeoutError:
            raise _Retry("the cluster does not answer") from None
        self._inserted, self._deleted = await asyncio.to_thread(_ids_of, updates)
        # The question comes first, so that a client that has no content yet has nothing to reply.
        clocks = [write_var_uint(client) + write_var_uint(end) for client, start, end in self._inserted if start == 0]
        await self._send(STEP_1, write_var_uint(len(clocks)) + b"".join(clocks))
        for update in updates[:-1]:
            await self._send(UPDATE, update)
        await self._send(STEP_2, updates[-1])
        self.has_synced = True
        return change

    async def _receive(self) -> None:
        while (message := await self._socket.receive())["type"] == "websocket.receive":
            frame = message.get("bytes") or b""
            try:
                if frame.startswith(AWARENESS):
                    if self._awareness.publish(frame[1:], may_echo=self._replied.is_set()):
                        await self._send(AWARENESS, b"\0")  # an idle client reconnects unless its heartbeat is answered
                elif frame.startswith(STEP_2):
                    self._replied.set()
                    await self._store(Reader(frame[2:]).chunk(), is_reply=True)
                elif frame.startswith(UPDATE):
                    await self._store(Reader(frame[2:]).chunk(), is_reply=False)
                elif frame.startswith(STEP_1):
                    await self._send(STEP_2, EMPTY_UPDATE)  # the client is sent everything without asking
            except ValueError:
                raise _Retry("a message is malformed") from None

    def _is_known(self, update: bytes) -> bool:
        with suppress(ValueError, RecursionError):
            outline = Outline(update)
            return covers(self._inserted, outline.inserted) and covers(self._deleted, outline.deleted)
        return False

    async def _store(self, update: bytes, *, is_reply: bool) -> None:
        # A reply repeats all deletions, and Yjs deletes redundant formats again while it receives the log.
        if (is_reply or update.startswith(b"\0")) and await asyncio.to_thread(self._is_known, update):
            return
        if self._editable:
            if len(update) <= KEYSTROKE_BYTES_MAX:
                self._keystrokes.append(update)
            request = await message_for(self._document, update)
            await self._pending.put((self._document.send_nowait(*request), *request))
        elif not self._discarded:
            self._discarded = True
            await self._send(DENIED, b"the document is read-only")

    async def _confirm(self) -> None:
        while pending := await self._pending.get():
            await self._commit(*pending)

    async def _commit(self, answer: PendingAnswer, channel: str, payload: Any) -> None:
        for _ in range(LOG_FULL_ATTEMPTS):
            try:
                await answer
                return
            except Refusal as refusal:
                if refusal.name != "LogFull":
                    raise
            await asyncio.sleep(LOG_FULL_DELAY_S)
            answer = self._document.send_nowait(channel, payload)
        raise _Retry("the document awaits its compaction")

    async def _forward(self, change: Change) -> None:
        with suppress(TimeoutError):
            async with asyncio.timeout(INTRODUCTION_S):  # `wait_for` can swallow a cancellation in Python 3.11
                await self._replied.wait()
        while True:
            if cursors := self._awareness.changes(change.view["awareness"]):
                await self._send(AWARENESS, cursors)
            epoch = change.position.epoch
            before = change.view
            change, updates = await self._next(before["last"])
            # Before log version 6, a restore does not start a new epoch.
            is_rewound = change.view["last"] < before["last"] or before["content_id"] not in ("", change.view["content_id"])
            if change.position.epoch != epoch or is_rewound or (self._editable and self._discarded):
                raise _Retry("the client must resend its edits")
            for update in updates:
                if update != EMPTY_UPDATE and update not in self._keystrokes:
                    await self._send(UPDATE, update)
