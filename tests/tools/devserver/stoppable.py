"""A development server that a test can stop and start again at one address, while browsers are connected to it."""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import AsyncIterator
from pathlib import Path

from tests.listening import listening
from tests.tools.devserver.proxy import pass_on
from tests.tools.devserver.serving import Page, serving


class StoppableServer:
    """A relay to the current server. While there is none, it closes each connection."""

    url: str

    def __init__(self, path: Path) -> None:
        self.path = path
        self.page: Page | None = None
        self._running = contextlib.AsyncExitStack()
        self._writers: set[asyncio.StreamWriter] = set()

    async def start(self) -> None:
        self.page = await self._running.enter_async_context(serving(self.path))

    async def stop(self) -> None:
        self.page = None
        for writer in self._writers:
            writer.transport.abort()
        await self._running.aclose()

    async def relay(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        if self.page is None:
            return
        self._writers.add(writer)
        there, back = await asyncio.open_connection("127.0.0.1", self.page.port)
        ways = [asyncio.create_task(pass_on(*ends)) for ends in ((reader, back), (there, writer))]
        await asyncio.wait(ways, return_when=asyncio.FIRST_COMPLETED)
        for way in ways:
            way.cancel()
        back.transport.abort()
        self._writers.remove(writer)


@contextlib.asynccontextmanager
async def stoppable(path: Path) -> AsyncIterator[StoppableServer]:
    """Run a server for a file."""
    server = StoppableServer(path)
    async with listening(server.relay) as port:
        server.url = f"http://127.0.0.1:{port}"
        await server.start()
        try:
            yield server
        finally:
            await server.stop()
