"""Small test servers that close all their connections, because a leak warning would fail an unrelated test."""

from __future__ import annotations

import asyncio
import contextlib
import socket
import ssl
import struct
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import asynccontextmanager
from typing import Any

TIMEOUT_S = 60.0
"""A guard against hangs. It is far longer than any wait on a busy machine."""

Serve = Callable[[asyncio.StreamReader, asyncio.StreamWriter], Awaitable[None]]


class Listening(socket.socket):
    """A socket that listens on a local port and tracks the connections that it accepts."""

    def __init__(self) -> None:
        super().__init__(fileno=socket.create_server(("127.0.0.1", 0)).detach())
        self._accepted: list[socket.socket] = []

    def accept(self) -> tuple[socket.socket, Any]:
        connection, address = super().accept()
        self._accepted.append(connection)
        return connection, address

    def hang_up(self) -> None:
        """End all connections, also those in the middle of a handshake. The server reads their end."""
        for each in self._accepted:
            with contextlib.suppress(OSError):  # it has ended already
                each.shutdown(socket.SHUT_RDWR)

    async def all_gone(self) -> None:
        """Wait until the server has closed what its clients have left. Those of a killed browser end a moment after it."""
        async with asyncio.timeout(TIMEOUT_S):
            while any(each.fileno() >= 0 for each in self._accepted):  # noqa: ASYNC110 - a closed socket tells nobody
                await asyncio.sleep(0.01)


@asynccontextmanager
async def listening(serve: Serve, tls: ssl.SSLContext | None = None) -> AsyncIterator[int]:
    """A server, by its port. A connection is closed when `serve` returns, or fails because the client has left: browsers open
    connections that they never use. At the end `serve` reads the end of those that are still open.
    """

    async def serve_and_close(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        with contextlib.closing(writer), contextlib.suppress(asyncio.IncompleteReadError, ConnectionError, ssl.SSLError):
            await serve(reader, writer)

    own = Listening()
    async with await asyncio.start_server(serve_and_close, sock=own, ssl=tls):
        try:
            yield own.getsockname()[1]
        finally:
            asyncio.get_running_loop().remove_reader(own)  # nobody else is let in
            own.hang_up()
            await own.all_gone()


def reset(writer: asyncio.StreamWriter) -> None:
    """End a connection with a TCP reset."""
    writer.get_extra_info("socket").setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))
    writer.transport.abort()
