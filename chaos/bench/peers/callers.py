"""Minimal clients for the protocols of the compared systems.

Each caller has one request in flight and returns the raw response. Parsing is deferred, so that it does not add to the latency
of other callers.
"""

from __future__ import annotations

import asyncio
import re
from asyncio import StreamReader, StreamWriter
from collections.abc import AsyncIterator, Awaitable, Callable, Sequence
from contextlib import AbstractAsyncContextManager, AsyncExitStack, asynccontextmanager
from functools import partial
from typing import Any

from grpc import aio

from cluster.tools.local.ports import HOST

Call = Callable[[], Awaitable[Any]]
"""Sends a request and returns its response."""
Open = Callable[[int], AbstractAsyncContextManager[Sequence[Call]]]
"""Opens the given number of callers for the duration of an `async with` block."""
Exchange = Callable[[StreamReader, StreamWriter], Awaitable[Any]]
"""Sends a request over a connection and returns its response."""


class CallFailed(Exception):
    """An error or unexpected response from a benchmarked system. The message quotes the start of the response."""


def by_grpc(port: int, method: str, request: bytes, metadata: tuple[tuple[str, str], ...] = ()) -> Open:
    """Return callers that share one grpcio connection. `method` has the form "package.Service/Method"."""

    @asynccontextmanager
    async def opened(count: int) -> AsyncIterator[Sequence[Call]]:
        async with aio.insecure_channel(f"{HOST}:{port}") as channel:
            yield [partial(channel.unary_unary(f"/{method}", None, None), request, metadata=metadata)] * count

    return opened


def by_connections(port: int, exchange: Exchange, greet: Callable[[StreamWriter], None] = lambda writer: None) -> Open:
    """Callers with a connection each."""

    @asynccontextmanager
    async def opened(count: int) -> AsyncIterator[Sequence[Call]]:
        async with AsyncExitStack() as stack:
            callers = []
            for _ in range(count):
                reader, writer = await asyncio.open_connection(HOST, port)
                stack.callback(writer.close)
                greet(writer)
                callers.append(partial(exchange, reader, writer))
            yield callers

    return opened


async def post(path: str, body: bytes, reader: StreamReader, writer: StreamWriter) -> bytes:
    """Send an HTTP/1.1 POST and return the response body. Raises CallFailed."""
    kind = "content-type: application/json\r\n" if body else ""
    writer.write(f"POST {path} HTTP/1.1\r\nhost: {HOST}\r\n{kind}content-length: {len(body)}\r\n\r\n".encode() + body)
    head = await reader.readuntil(b"\r\n\r\n")
    length = re.search(rb"\r\ncontent-length: *(\d+)", head, re.IGNORECASE)
    answer = await reader.readexactly(int(length[1]) if length else 0)
    if not re.match(rb"HTTP/1.1 20\d ", head):
        raise CallFailed(f"{path}: {head.splitlines()[0]!r} {answer[:200]!r}")
    return answer


async def increase(reader: StreamReader, writer: StreamWriter) -> bytes:
    """Send INCR to Redis and return the response."""
    writer.write(b"INCR bench\r\n")
    return await reader.readline()


def subscribe(writer: StreamWriter) -> None:
    """Subscribe to this connection's NATS inbox."""
    writer.write(f'CONNECT {{"verbose":false}}\r\nSUB {_inbox(writer)} 1\r\n'.encode())


async def publish(subject: str, body: bytes, reader: StreamReader, writer: StreamWriter) -> bytes:
    """Publish a NATS message and return the reply. Raises CallFailed."""
    writer.write(f"PUB {subject} {_inbox(writer)} {len(body)}\r\n".encode() + body + b"\r\n")
    while not (line := await reader.readline()).startswith(b"MSG "):
        if line.startswith(b"PING"):
            writer.write(b"PONG\r\n")
        elif not line.startswith((b"INFO", b"PONG")):
            raise CallFailed(f"{subject}: {line[:200]!r}")
    return await reader.readexactly(int(line.split()[-1]) + len(b"\r\n"))


def _inbox(writer: StreamWriter) -> str:
    return f"_INBOX.{writer.get_extra_info('sockname')[1]}"
