"""Tests for a server that stops in the event-loop iteration in which it accepted a connection."""

from __future__ import annotations

import asyncio
import socket

from cluster.foundation.http2.listening import stop_listening
from tests.listening import TIMEOUT_S
from tests.node.transport.recorder import HOST


class Closes(asyncio.Protocol):
    """Closes each connection at once."""

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        transport.close()


async def test_a_connection_that_was_just_accepted_gets_its_protocol() -> None:
    loop = asyncio.get_running_loop()
    server = await loop.create_server(Closes, HOST, 0)
    with socket.create_connection(server.sockets[0].getsockname()) as client:
        client.settimeout(TIMEOUT_S)
        for _ in range(2):  # asyncio has accepted the connection now, and makes its transport in the next turn
            await asyncio.sleep(0)
        await stop_listening(server)
        assert await asyncio.to_thread(client.recv, 1) == b""
