"""Helpers for sockets that the event loop does not create or close by itself."""

from __future__ import annotations

import asyncio
import socket


def disable_nagle(opened: socket.socket) -> socket.socket:
    """Make a socket send small writes at once, and return it. The connections that a listener accepts inherit this.

    asyncio does so only for sockets that were created with IPPROTO_TCP. On others, a write that follows an unacknowledged one
    waits for a round trip, or for a delayed ACK.
    """
    if opened.family in (socket.AF_INET, socket.AF_INET6):
        opened.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
    return opened


async def stop_listening(server: asyncio.Server) -> None:
    """Close a server's listening sockets once every accepted connection has a protocol that can close it.

    asyncio creates a connection's transport one loop iteration after the accept. If the server is closed in between, that step
    fails, and the connection stays open until it is garbage collected.
    """
    loop = asyncio.get_running_loop()
    for listener in server.sockets:
        loop.remove_reader(listener.fileno())
    try:
        await asyncio.sleep(0)
    finally:
        server.close()
