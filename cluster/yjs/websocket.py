"""Serves a `YDocument` to unchanged y-websocket clients. Connections share no state, so any process can serve any document."""

from __future__ import annotations

import asyncio
from collections import deque
from collections.abc import Mapping
from contextlib import suppress
from typing import Any, Final

import msgspec
from pycrdt import Doc, write_message, write_var_uint
from starlette.websockets import WebSocket, WebSocketDisconnect, WebSocketState

from cluster import errors
from cluster.client import Document, PendingAnswer, Refusal, Watch
from cluster.yjs.encoding import EMPTY_UPDATE, Reader
from cluster.yjs.log import message_for, read_merged, updates_after
from cluster.yjs.merging import merge

STEP_1, STEP_2, UPDATE, AWARENESS, DENIED = b"\0\0", b"\0\1", b"\0\2", b"\1", b"\2\0"
"""The prefixes of y-protocols' messages."""
PENDING_MAX: Final = 32
"""A socket is not read while this many of its updates await their commit."""
AWARENESS_BYTES_MAX: Final = 64 * 1024
KEYSTROKE_BYTES_MAX: Final = 1024
SEND_TIMEOUT_S: Final = 30.0
LOG_FULL_ATTEMPTS: Final = 120
LOG_FULL_DELAY_S: Final = 0.25
TRY_AGAIN: Final = 1013
DENIALS: Final[Mapping[type, int]] = {errors.Unauthenticated: 4401, errors.PermissionDenied: 4403, errors.UnknownDocument: 4403}
"""The close codes of denials, including a gate's. y-websocket does not reconnect after a code from 4400 to 4499."""


class _Close(Exception):
    """Ends a connection. The arguments are the close code and the reason."""


async def serve_websocket(socket: WebSocket, document: Document) -> None:
    """Accept a Starlette or FastAPI WebSocket, and serve it until it closes. `document` must act as the socket's user."""
    await _accept(socket)
    try:
        await _Connection(socket, document).serve()
    except errors.ClusterError as error:
        await _close(socket, *_close_frame(error))
    except _Close as close:
        await _close(socket, *close.args)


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


def _close_frame(error: errors.ClusterError) -> tuple[int, str]:
    is_transient = isinstance(error, errors.PositionRewound | errors.UploadLost)
    is_final = isinstance(error, errors.RejectedError | errors.AnsweredError) and not is_transient
    return DENIALS.get(type(error), 4400) if is_final else TRY_AGAIN, error.reason


class _Connection:
    """One socket. y-websocket has no acknowledgments, but a client that reconnects resends whatever the document lacks, so
    every failure to store an update closes the socket.
    """

    def __init__(self, socket: WebSocket, document: Document) -> None:
        self._socket, self._document = socket, document
        self._pending: asyncio.Queue[tuple[PendingAnswer, str, Any] | None] = asyncio.Queue(PENDING_MAX)
        self._stored: bytes | None = None  # the content at the start, until the client has sent what it adds to it
        self._keystrokes: deque[bytes] = deque(maxlen=PENDING_MAX)  # the client's latest small updates, which need no echo
        self._editable = False
        self._discarded = False
        self._stalled = False
        self._client: int | None = None
        self._peers: dict[int, tuple[int, str]] = {}

    async def serve(self) -> None:
        epoch, last = await self._greet()
        async with self._document.watch() as watch:
            try:
                async with asyncio.TaskGroup() as tasks:
                    forwarding = tasks.create_task(self._forward(watch, epoch, last))
                    tasks.create_task(self._confirm())
                    await self._receive(watch)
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
            raise _Close(TRY_AGAIN, "the client reads too slowly") from None

    async def _greet(self) -> tuple[int, int]:
        """Send the content, and ask what the client adds to it. Returns the epoch and the number of the last update."""
        read, self._stored = await read_merged(self._document)
        view, doc = read.value, Doc[Any]()
        self._editable = "editable" in view
        doc.apply_update(self._stored)
        await self._send(STEP_2, self._stored)
        await self._send(STEP_1, doc.get_state())
        return read.position.epoch, view["last"]

    async def _receive(self, watch: Watch) -> None:
        while (message := await self._socket.receive())["type"] == "websocket.receive":
            frame = message.get("bytes") or b""
            try:
                if frame.startswith(AWARENESS) and len(frame) <= AWARENESS_BYTES_MAX:
                    self._present(watch, Reader(Reader(frame[1:]).chunk()))
                elif frame.startswith((STEP_2, UPDATE)):
                    await self._store(Reader(frame[2:]).chunk(), is_reply=frame.startswith(STEP_2))
                elif frame.startswith(STEP_1):
                    await self._send(STEP_2, EMPTY_UPDATE)  # the client is sent everything without asking
            except ValueError:
                raise _Close(4400, "a message is malformed") from None

    async def _store(self, update: bytes, *, is_reply: bool) -> None:
        if is_reply and (stored := self._stored) is not None:
            self._stored = None
            # The reply repeats all deletions, even if it has nothing new.
            if update != EMPTY_UPDATE and await merge(stored, [update]) == await merge(stored, [EMPTY_UPDATE]):
                return
        if update == EMPTY_UPDATE:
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
            except errors.PermissionDenied:
                raise _Close(TRY_AGAIN, "the user's permissions have changed") from None
            except Refusal as refusal:
                if refusal.name != "LogFull":
                    raise
            await asyncio.sleep(LOG_FULL_DELAY_S)
            answer = self._document.send_nowait(channel, payload)
        raise _Close(TRY_AGAIN, "the document awaits its compaction")

    def _present(self, watch: Watch, entries: Reader) -> None:
        for _ in range(entries.number()):
            client, clock, state = entries.number(), entries.number(), entries.string()
            # A client also echoes its peers, but only after it has replied to the greeting.
            if self._client is None and state != "null" and (self._stored is not None or client not in self._peers):
                self._client = client
            if client == self._client:
                watch.present(None if state == "null" else {"client": client, "clock": clock, "state": state})

    async def _forward(self, watch: Watch, epoch: int, seen: int) -> None:
        while True:
            # InvalidPayload reports a rejected awareness state, and UnknownBlob a view that the next one replaces.
            with suppress(errors.InvalidPayload, errors.UnknownBlob):
                change = await anext(watch)
                self._editable = "editable" in change.view
                if change.position.epoch != epoch or (self._editable and self._discarded):
                    raise _Close(TRY_AGAIN, "the client must resend its edits")
                snapshot, updates = await updates_after(self._document, change.view, seen)
                seen = max(seen, change.view["last"])
                for update in (snapshot, *updates):
                    if update != EMPTY_UPDATE and update not in self._keystrokes:
                        await self._send(UPDATE, update)
                await self._show(change.view["awareness"])

    async def _show(self, awareness: Mapping[str, Any]) -> None:
        peers = {each["client"]: (each["clock"], each["state"]) for each in awareness.values()}
        if peers == self._peers:
            return
        changed = {client: (clock, "null") for client, (clock, _) in self._peers.items() if client not in peers}
        changed |= {client: peer for client, peer in peers.items() if self._peers.get(client) != peer}
        self._peers, entries = peers, []
        for client, (clock, state) in changed.items():
            with suppress(TypeError, ValueError, RecursionError, msgspec.DecodeError):  # a peer's entry is untrusted
                msgspec.json.decode(state)
                if min(client, clock) >= 0:
                    entries.append(write_var_uint(client) + write_var_uint(clock) + write_message(state.encode()))
        if entries:
            await self._send(AWARENESS, write_var_uint(len(entries)) + b"".join(entries))
