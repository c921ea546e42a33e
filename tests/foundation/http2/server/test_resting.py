"""Tests for connections whose calls expect silence, which the server neither ticks nor pings often."""

from __future__ import annotations

import asyncio

import pytest

from cluster.foundation.http2 import frames
from cluster.foundation.http2.endpoint import KEEPALIVE_PING
from cluster.foundation.http2.server.call import BidiStreamingMethod
from cluster.foundation.http2.server.protocol import Http2Protocol
from cluster.foundation.http2.server.server import Http2Server
from tests.router.scripted import Transport, advance

PING = frames.frame(frames.PING, 0, 0, KEEPALIVE_PING)
HEADERS = {
    b":method": b"POST",
    b":scheme": b"http",
    b":path": b"/s/m",
    b"content-type": b"application/grpc",
    b"te": b"trailers",
}


class Peer:
    """A client with one call that expects silence."""

    async def connect(self):
        self.calls, self.transport, self.ticks = [], Transport(), 0
        self.server = Http2Server({"/s/m": BidiStreamingMethod(self.converse)})
        self.server.loop = asyncio.get_running_loop()
        await advance()
        self.protocol = Http2Protocol(self.server)
        self.protocol.connection_made(self.transport)
        self.protocol.data_received(b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n" + frames.frame(frames.SETTINGS, 0, 0, b""))
        await self.call()
        self.calls[0].expect_silence()
        tick = self.protocol.tick
        self.protocol.tick = lambda: (tick(), setattr(self, "ticks", self.ticks + 1))
        self.server._tick()
        return self

    async def converse(self, call):
        await call.read()
        self.calls.append(call)
        await asyncio.Event().wait()

    async def call(self):
        stream = 2 * len(self.calls) + 1
        block = b"".join(bytes((0, len(name), *name, len(value), *value)) for name, value in HEADERS.items())
        self.protocol.data_received(frames.frame(frames.HEADERS, 4, stream, block) + frames.frame(0, 0, stream, bytes(5)))
        await advance()

    async def run(self, seconds, *, responds=True):
        """Return the number of pings."""
        pings = 0
        for _ in range(seconds):
            self.transport.written.clear()
            await advance(1_000)
            if PING in b"".join(self.transport.written):
                pings += 1
                if responds:
                    self.protocol.data_received(frames.frame(frames.PING, 1, 0, KEEPALIVE_PING))
        return pings


async def test_a_quiet_connection_gets_one_ping_and_a_few_ticks_a_minute():
    peer = await Peer().connect()
    await peer.run(10)
    peer.ticks = 0
    assert await peer.run(600) == 9
    assert peer.ticks <= 30
    assert peer.transport.state == "open"


@pytest.mark.parametrize(("event", "within_s"), [("nothing", 68), ("message", 8), ("other call", 13)])
async def test_a_vanished_peer_is_noticed_soon_once_it_matters(event, within_s):
    peer = await Peer().connect()
    await peer.run(20)
    assert peer.server.resting
    if event == "message":
        await peer.calls[0].write(b"ask")
    elif event == "other call":
        await peer.call()
    await peer.run(within_s, responds=False)
    assert peer.transport.is_closing()
