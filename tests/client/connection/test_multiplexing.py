"""Tests how a stream that several users share ends, and when it blocks their writes."""

import asyncio
from types import SimpleNamespace

import pytest

from cluster.client.connection import multiplexing
from cluster.client.connection.multiplexing import SharedStream
from cluster.errors import Applied, Unavailable
from cluster.v1 import documents_pb2 as wire


class Call:
    """A gRPC call whose responses the test provides, and whose writes complete only once it is writable."""

    def __init__(self):
        self.responses = asyncio.Queue()
        self.read = self.responses.get
        self.writable = asyncio.Event()
        self.refusals = 0
        self.shared = SharedStream(SimpleNamespace(stream=lambda *_: self), self.refuse)

    def refuse(self):
        self.refusals += 1

    async def write(self, data):
        await self.writable.wait()

    def cancel(self):
        self.responses.put_nowait(None)


async def test_a_stream_that_ends_without_a_response_was_refused():
    call = Call()
    user = call.shared.join(())
    call.cancel()
    with pytest.raises(Unavailable, match="did not accept the multiplexed stream") as raised:
        await user.read()
    assert (raised.value.applied, call.refusals) == (Applied.UNKNOWN, 1)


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
    assert (await user.read(), call.refusals) == (None, 0)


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
