"""Tests the flow control of the y-websocket endpoint, with a socket and a document that the test controls."""

import asyncio
from contextlib import asynccontextmanager
from types import SimpleNamespace

import pytest
from pycrdt import write_message

from cluster.documents.refusal import refusal_of
from cluster.errors import DocumentFrozen, OutcomeUnknown, PermissionDenied
from cluster.ids import Position
from cluster.yjs import serve_websocket, websocket

LOG_FULL = refusal_of("", 0, {"name": "LogFull"})


class Socket:
    """A client that sends a number of updates as fast as they are read, and then leaves."""

    application_state = None

    def __init__(self, updates, reads=True):
        self.unread, self.reads, self.code = updates, reads, None

    async def receive(self):
        if not self.unread:
            return {"type": "websocket.disconnect"}
        self.unread -= 1
        return {"type": "websocket.receive", "bytes": websocket.UPDATE + write_message(b"update")}

    async def send_bytes(self, _):
        if not self.reads:
            await asyncio.Future()

    async def close(self, code, _):
        self.code = code


class Document:
    """An empty document, whose watch is silent, and whose messages the test answers."""

    def __init__(self):
        self.sent = asyncio.Queue()

    async def read(self):
        return SimpleNamespace(value={"through": 0, "last": 0, "editable": True}, position=Position(1, 1))

    @asynccontextmanager
    async def watch(self):
        yield self

    def __anext__(self):
        return asyncio.Future()

    def send_nowait(self, *_):
        self.sent.put_nowait(answer := asyncio.Future())
        return answer


async def test_a_socket_is_read_no_faster_than_its_updates_are_committed():
    socket, document = Socket(500), Document()
    serving = asyncio.create_task(serve_websocket(socket, document))
    for committed in range(500):
        answer = await document.sent.get()
        assert 500 - socket.unread - committed <= websocket.PENDING_MAX + 2
        assert not serving.done()
        answer.set_result(None)
    await serving


async def test_a_client_that_does_not_read_is_disconnected(monkeypatch):
    monkeypatch.setattr(websocket, "SEND_TIMEOUT_S", 0.001)
    await serve_websocket(socket := Socket(0, reads=False), Document())
    assert socket.code == websocket.TRY_AGAIN


@pytest.mark.parametrize(
    ("failures", "code"),
    [
        ([LOG_FULL, LOG_FULL, None], None),
        ([LOG_FULL] * websocket.LOG_FULL_ATTEMPTS, websocket.TRY_AGAIN),
        ([OutcomeUnknown("")], websocket.TRY_AGAIN),
        ([PermissionDenied("")], websocket.TRY_AGAIN),
        ([DocumentFrozen("")], 4400),
    ],
)
async def test_an_update_is_stored_or_else_the_socket_is_closed(monkeypatch, failures, code):
    monkeypatch.setattr(websocket, "LOG_FULL_DELAY_S", 0)
    socket, document = Socket(1), Document()
    serving = asyncio.create_task(serve_websocket(socket, document))
    for failure in failures:
        answer = await document.sent.get()
        answer.set_exception(failure) if failure else answer.set_result(None)
    await serving
    assert socket.code == code
