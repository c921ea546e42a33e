"""A fake HTTP/2 reverse proxy, which answers pings itself and can replace or drop responses.

It needs no HPACK state, because both ends encode their headers as literals.
"""

from __future__ import annotations

import asyncio
from collections import deque
from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager, closing

from cluster.foundation.http2 import frames
from cluster.foundation.http2.headers import literal
from cluster.foundation.http2.messages import RESPONSE_HEAD, trailers
from tests.listening import listening

Response = Callable[[int], bytes]
"""Returns the frames of a response, given its stream ID."""


def page(status: int, media_type: bytes = b"text/html", body: bytes = b"<html>Sorry</html>") -> Response:
    head = literal(b":status", b"%d" % status) + literal(b"content-type", media_type)
    return lambda stream: (
        frames.frame(frames.HEADERS, frames.END_HEADERS, stream, head)
        + frames.frame(frames.DATA, frames.END_STREAM, stream, body)
    )


def grpc_status(code: int) -> Response:
    head = RESPONSE_HEAD + trailers(code, "made up", ())
    return lambda stream: frames.frame(frames.HEADERS, frames.END_HEADERS | frames.END_STREAM, stream, head)


def reset(code: int) -> Response:
    return lambda stream: frames.frame(frames.RST_STREAM, 0, stream, code.to_bytes(4))


class FakeProxy:
    """A proxy in front of one gateway.

    replacements: what to send instead of the gateway's next responses, which must belong to new calls.
    """

    def __init__(self, target: str) -> None:
        self._target = target
        self._requests: dict[tuple[asyncio.StreamWriter, int], bytes] = {}
        self._dropped: set[tuple[asyncio.StreamWriter, int]] = set()
        self.replacements: deque[Response] = deque()
        self.address = ""

    def calls(self, method: str) -> list[tuple[asyncio.StreamWriter, int]]:
        """The connection and stream ID of every call to a method so far."""
        path = literal(b":path", f"/cluster.v1.DocumentService/{method}".encode())
        return [call for call, head in self._requests.items() if path in head]

    def silence(self, method: str) -> None:
        """Drop all further frames of the current calls to a method, as if their node had died."""
        self._dropped.update(self.calls(method))

    def cut(self, method: str) -> None:
        """Reset the latest call to a method, without telling the gateway."""
        self.silence(method)
        client, stream = self.calls(method)[-1]
        client.write(reset(frames.ErrorCode.INTERNAL_ERROR)(stream))

    async def serve(self, requests: asyncio.StreamReader, client: asyncio.StreamWriter) -> None:
        async def forward(source: asyncio.StreamReader, back: asyncio.StreamWriter, sink: asyncio.StreamWriter) -> None:
            with closing(sink):
                while True:
                    word, flags, stream = frames.HEAD.unpack(await source.readexactly(frames.HEAD_BYTES))
                    length, kind = divmod(word, 256)
                    payload = await source.readexactly(length)
                    if kind == frames.PING:
                        back.write(frames.frame(kind, frames.ACK, 0, payload))
                    elif (client, stream) in self._dropped:
                        pass
                    elif kind == frames.HEADERS and sink is client and self.replacements:
                        self._dropped.add((client, stream))
                        client.write(self.replacements.popleft()(stream))
                    else:
                        self._requests.setdefault((client, stream), payload)
                        sink.write(frames.frame(kind, flags, stream, payload))

        preface = await requests.readexactly(len(frames.PREFACE))
        responses, node = await asyncio.open_connection(*self._target.split(":"))
        node.write(preface)
        await asyncio.gather(forward(requests, client, node), forward(responses, node, client), return_exceptions=True)


@asynccontextmanager
async def fake_proxy(target: str) -> AsyncIterator[FakeProxy]:
    proxy = FakeProxy(target)
    async with listening(proxy.serve) as port:
        proxy.address = f"127.0.0.1:{port}"
        yield proxy
