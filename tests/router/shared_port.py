"""A document and an HTTP/2 client for the port that serves both HTTP and gRPC."""

from __future__ import annotations

import asyncio

import h2.config
import h2.connection
import h2.events

SOURCE = '''"""A page."""
from cluster import Command, Document, Principal, Request, Response, anyone, field, on, read


class Page(Document):
    """A page that counts."""

    count: int = field.public(default=0)

    @read.gate
    def enter(self, who: Principal) -> bool:
        return True

    @read.http("/")
    def show(self, who: Principal) -> str:
        return f"{who} sees {self.count}"

    @read.http("/page")
    def page(self, who: Principal) -> Response:
        return Response("<p>here</p>", media_type="text/html")

    @on.http("/add")
    def add(self, ctx: Command, request: Request) -> int:
        self.count += 1
        return self.count
'''


async def over_http2(port: int, path: str, body: bytes = b"", **headers: str) -> tuple[str, bytes]:
    """What `curl --http2-prior-knowledge` does. body: sent when the server wants it."""
    client = h2.connection.H2Connection(h2.config.H2Configuration(client_side=True))
    client.initiate_connection()
    authority = headers.pop("authority", f"127.0.0.1:{port}")
    named = [(":method", "POST" if body else "GET"), (":scheme", "http"), (":path", path), (":authority", authority)]
    client.send_headers(1, [*named, *((name.replace("_", "-"), value) for name, value in headers.items())], end_stream=not body)
    reader, writer = await asyncio.open_connection("127.0.0.1", port)
    writer.write(client.data_to_send())
    status, body = "", b""
    async with asyncio.timeout(20):
        while True:
            for event in client.receive_data(await reader.read(65_536)):
                if isinstance(event, h2.events.InformationalResponseReceived):
                    client.send_data(1, body, end_stream=True)
                elif isinstance(event, h2.events.ResponseReceived):
                    status = dict(event.headers)[b":status"].decode()
                elif isinstance(event, h2.events.DataReceived):
                    body += event.data
                elif isinstance(event, h2.events.StreamEnded):
                    writer.close()
                    return status, body
            writer.write(client.data_to_send())
