"""A development server in the event loop of a test, and a client that sends exactly the given bytes."""

from __future__ import annotations

import asyncio
import contextlib
import json
import socket
import time
from collections.abc import AsyncIterator, Callable, Coroutine
from contextlib import asynccontextmanager
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

from cluster.tools.devserver.development_node import DevelopmentNode
from cluster.tools.devserver.server import DevelopmentServer
from tests.listening import Listening
from tests.router.http_serving import Answered

TIMEOUT_S = 60.0


@dataclass
class Server:
    """A running server, identified by its port."""

    port: int

    async def raw(self, request: bytes) -> Answered:
        """Send bytes, and read the answer to its end."""
        reader, writer = await asyncio.open_connection("127.0.0.1", self.port)
        try:
            writer.write(request)
            head = await asyncio.wait_for(reader.readuntil(b"\r\n\r\n"), TIMEOUT_S)
            lines = head.decode().split("\r\n")
            headers = {name.lower(): value for name, _, value in (line.partition(": ") for line in lines[1:] if line)}
            length = headers.get("content-length")
            body = b"" if length is None else await asyncio.wait_for(reader.readexactly(int(length)), TIMEOUT_S)
            return Answered(int(lines[0].split()[1]), headers, body)
        finally:
            writer.close()
            with contextlib.suppress(ConnectionError):
                await writer.wait_closed()

    async def get(self, path: str, **headers: str) -> Answered:
        return await self.raw(self._head("GET", path, headers))

    async def post(self, path: str, body: object, **headers: str) -> Answered:
        """body: bytes as they are, anything else as JSON."""
        data = body if isinstance(body, bytes) else json.dumps(body).encode()
        given = {"content_type": "application/json", "content_length": str(len(data)), **headers}
        return await self.raw(self._head("POST", path, given) + data)

    def _head(self, method: str, path: str, headers: dict[str, str]) -> bytes:
        given = {"host": f"127.0.0.1:{self.port}", "connection": "close", **headers}
        lines = [f"{name.replace('_', '-')}: {value}" for name, value in given.items() if value]
        return "\r\n".join([f"{method} {path} HTTP/1.1", *lines, "", ""]).encode()


@dataclass
class Page(Server):
    """A running development server.

    reports: the messages that it printed for the terminal.
    """

    node: DevelopmentNode
    reports: list[dict[str, Any]] = field(default_factory=list)

    async def send(self, who: str, channel: str, **parameters: Any) -> Answered:
        """A message to the document `main`."""
        kind = "send" if channel else "create"
        body = {"as": who, "key": "main", "kind": kind, "channel": channel, "parameters": parameters}
        return await self.post("/api/send", body)


class Stream:
    """A stream of Server-Sent Events."""

    def __init__(self, reader: asyncio.StreamReader) -> None:
        self._reader = reader

    async def until(self, name: str, wanted: Any) -> Any:
        """The data of the first event of this name that `wanted` accepts."""

        async def reading() -> Any:
            while True:
                line = (await self._reader.readline()).decode().strip()
                assert line or not self._reader.at_eof(), "the stream ended"
                if line == f"event: {name}":
                    data = json.loads((await self._reader.readline()).decode().removeprefix("data: "))
                    if wanted(data):
                        return data

        return await asyncio.wait_for(reading(), TIMEOUT_S)


@asynccontextmanager
async def streaming(server: Server, path: str) -> AsyncIterator[Stream]:
    """The events at a path."""
    reader, writer = await asyncio.open_connection("127.0.0.1", server.port, limit=1 << 24)
    try:
        writer.write(f"GET {path} HTTP/1.1\r\nhost: localhost:{server.port}\r\n\r\n".encode())
        yield Stream(reader)
    finally:
        writer.close()
        with contextlib.suppress(ConnectionError):
            await writer.wait_closed()


@asynccontextmanager
async def live(page: Page, who: str) -> AsyncIterator[Stream]:
    """The events for `who` about the document `main`."""
    async with streaming(page, f"/api/live?as={who}&key=main") as stream:
        yield stream


@asynccontextmanager
async def served(serve: Callable[[socket.socket], Coroutine[Any, Any, None]]) -> AsyncIterator[int]:
    """Run a server in this event loop, at the port that is yielded, until its clients have left."""
    listening = Listening()
    server = asyncio.create_task(serve(listening))
    try:
        yield listening.getsockname()[1]
    finally:
        await listening.all_gone()
        server.cancel()
        with contextlib.suppress(asyncio.CancelledError):
            await server
        asyncio.get_running_loop().remove_reader(listening)  # the next socket may get its number
        listening.close()


@asynccontextmanager
async def serving(path: Path) -> AsyncIterator[Page]:
    """Run a server for a file, with the clock of the machine."""
    node = DevelopmentNode(path, lambda: time.time_ns() // 1_000_000, seed=1)
    node.look_at_files()
    reports: list[dict[str, Any]] = []
    async with served(DevelopmentServer(node, reports.append).serve) as port:
        yield Page(port, node, reports)
