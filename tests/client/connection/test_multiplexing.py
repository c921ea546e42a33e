"""Tests how a stream that several users share ends, and when it blocks their writes."""

import asyncio
from types import SimpleNamespace

from cluster.client.connection import multiplexing
from cluster.client.connection.multiplexing import SharedStream
from cluster.v1 import documents_pb2 as wire


class Call:
    """A gRPC call whose responses the test provides, and whose writes complete only once it is writable."""

    def __init__(self):
        self.responses = asyncio.Queue()
        self.read = self.responses.get
        self.writable = asyncio.Event()
        self.shared = SharedStream(SimpleNamespace(stream=lambda *_: self))

    async def write(self, data):
        await self.writable.wait()

    def cancel(self):
        self.responses.put_nowait(None)


async def test_a_stream_that_ends_without_a_response_ends_for_its_users():
    call = Call()
    users = [call.shared.join(()) for _ in range(2)]
    call.cancel()
    assert [await user.read() for user in users] == [None, None]
    assert call.shared.is_over


async def test_a_stream_that_has_responded_is_monitored_once_and_ends_normally(monkeypatch):
    monitored = []

    async def monitor(call, probe):
        monitored.append(call)

    monkeypatch.setattr(multiplexing, "monitor", monitor)
    call = Call()
    user = call.shared.join(())
    for _ in range(3):
        call.responses.put_nowait(wire.SessionsResponse(users=[{"user": 1, "response": {}}]))
        assert await user.read() == wire.SessionResponse()
        assert monitored == [call]
    call.cancel()
    assert await user.read() is None


async def test_a_write_blocks_while_the_send_queue_is_full(monkeypatch):
    monkeypatch.setattr(multiplexing, "WAITING_BYTES_MAX", 0)
    call = Call()
    writing = asyncio.ensure_future(call.shared.join(()).write(wire.SessionRequest()))
    for _ in range(3):
        await asyncio.sleep(0)
    assert not writing.done()
    call.writable.set()
    await writing
    call.shared.leave(1)
