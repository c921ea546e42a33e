"""Closes a listener without leaking a connection that was just accepted."""

from __future__ import annotations

import asyncio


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
