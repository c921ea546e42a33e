"""A test proxy between a browser and a node, which adds headers to each request and can serve its own files."""

from __future__ import annotations

import asyncio
import contextlib
import ssl
from collections.abc import AsyncIterator, Mapping
from contextlib import asynccontextmanager

from cluster.documents.http.static_files import media_type_of
from tests.listening import listening


@asynccontextmanager
async def proxy(
    port: int,
    headers: Mapping[str, str],
    *,
    files: Mapping[str, bytes] | None = None,
    tls: ssl.SSLContext | None = None,
    trusting: ssl.SSLContext | None = None,
) -> AsyncIterator[int]:
    """Its port. port: of the node. headers: replace those of the browser. files: what it answers itself, by path. tls: of the
    proxy. trusting: for the way to the node, if that has TLS.
    """

    async def serve(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        first, *lines = (await reader.readuntil(b"\r\n\r\n")).decode().strip().split("\r\n")
        path = first.split()[1].partition("?")[0]
        if (content := (files or {}).get(path)) is not None:
            head = f"HTTP/1.1 200 OK\r\ncontent-type: {media_type_of(path) if '.' in path else 'text/html'}\r\n"
            writer.write(f"{head}content-length: {len(content)}\r\nconnection: close\r\n\r\n".encode() + content)
            return
        given = dict(line.split(": ", 1) for line in lines)
        if not any(name.lower() == "upgrade" for name in given):
            headers_here = {"connection": "close", **headers}
        else:
            headers_here = dict(headers)
        given = {name: value for name, value in given.items() if name.lower() not in headers_here} | headers_here
        there, back = await asyncio.open_connection("127.0.0.1", port, ssl=trusting)
        back.write("\r\n".join([first, *(f"{name}: {value}" for name, value in given.items()), "", ""]).encode())
        ways = [asyncio.create_task(pass_on(*ends)) for ends in ((reader, back), (there, writer))]
        await asyncio.wait(ways, return_when=asyncio.FIRST_COMPLETED)
        for way in ways:
            way.cancel()
        back.transport.abort()

    async with listening(serve, tls) as own:
        yield own


async def pass_on(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
    """Until one of them ends."""
    with contextlib.suppress(OSError):
        while data := await reader.read(1 << 16):
            writer.write(data)
            await writer.drain()
