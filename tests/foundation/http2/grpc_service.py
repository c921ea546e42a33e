"""A gRPC service for the tests of the HTTP/2 server."""

from __future__ import annotations

import asyncio
import ssl
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from typing import Any

from grpc import aio

from cluster.foundation.http2.server.call import BidiStreamingMethod, Call, Method, UnaryRequestMethod
from cluster.foundation.http2.server.server import Http2Server
from cluster.foundation.http2.status import StatusCode

ABORTED = ("100 % änders\n", (("reason-bin", b"\0\xff"), ("plain", "text")))
"""The text and the trailers of a call that fails."""


class Service:
    """What the tests call, and what became of it."""

    def __init__(self) -> None:
        self.hanging = asyncio.Semaphore(0)
        """Released by each call that hangs."""
        self.cancelled = asyncio.Event()
        self.metadata: dict[str, Any] = {}

    async def echo(self, request: bytes, call: Call) -> None:
        self.metadata = dict(call.metadata)
        call.answer(request)

    async def fail(self, request: bytes, call: Call) -> None:
        if request == b"give up":
            raise asyncio.CancelledError
        if request != b"abort":
            raise ValueError("a secret")
        call.finish(StatusCode.NOT_FOUND, *ABORTED)

    async def hang(self, request: bytes, call: Call) -> None:
        self.hanging.release()
        try:
            await asyncio.Event().wait()
        finally:
            self.cancelled.set()

    async def count(self, request: bytes, call: Call) -> None:
        for number in range(int(request)):
            await call.write(b"%d" % number * 1000)

    async def talk(self, call: Call) -> None:
        while (request := await call.read()) is not None:
            await call.write(request.upper())

    def methods(self) -> dict[str, Method]:
        return {
            "/test.Service/Echo": UnaryRequestMethod(self.echo),
            "/test.Service/Fail": UnaryRequestMethod(self.fail),
            "/test.Service/Hang": UnaryRequestMethod(self.hang),
            "/test.Service/Count": UnaryRequestMethod(self.count),
            "/test.Service/Talk": BidiStreamingMethod(self.talk),
        }


@asynccontextmanager
async def serving(
    channel_options: Any = (), tls: ssl.SSLContext | None = None, **options: Any
) -> AsyncIterator[tuple[Service, aio.Channel, Http2Server, int]]:
    service = Service()
    server = Http2Server(service.methods(), **options)
    port = await server.listen("127.0.0.1", 0, tls)
    try:
        async with aio.insecure_channel(f"127.0.0.1:{port}", options=channel_options, compression=None) as channel:
            yield service, channel, server, port
    finally:
        await server.stop(0.05)


def unary(channel: aio.Channel, method: str) -> Any:
    return channel.unary_unary(f"/test.Service/{method}", None, None)
