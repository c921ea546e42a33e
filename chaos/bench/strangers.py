"""Measures the memory that unauthenticated clients can tie up in a node, and their effect on others: `moot bench strangers`.

A secure node serves public pages. The unauthenticated clients open ten connections, on which they start ordinary requests but
never finish them, or never read the responses. They try one kind of request at a time, and start more whenever the node rejects
some. Meanwhile, well-behaved visitors from the same address send requests on their own connections: some without a token, some
with one, and a health check.
"""

from __future__ import annotations

import asyncio
import contextlib
import json
import os
import ssl
import struct
import time
from collections.abc import Callable, Sequence
from functools import partial
from http.client import HTTPException, HTTPSConnection
from pathlib import Path
from typing import Any, Final, cast

import psutil
from websockets.frames import Frame, Opcode

from chaos.bench.measuring import ProgressCallback
from chaos.live.processes import LiveCluster
from cluster.foundation.http2 import frames
from cluster.foundation.http2.addresses import split_address
from cluster.foundation.http2.client.connection import ClientConnection
from cluster.foundation.http2.endpoint import DataReceived, Event, Stream
from cluster.foundation.http2.headers import ResponseHead, literal
from cluster.foundation.http2.limits import OF_CLIENTS
from cluster.foundation.http2.link import Link
from cluster.foundation.session.identity import RANDOM_BYTES, new_identity
from cluster.tools.local.cluster_secrets import LocalClusterSecrets
from cluster.tools.local.examples import example

SPACE: Final = "visitors"
PAGE: Final = f"/{SPACE}/book/"
LARGEST_FILE: Final = "/-/moot.min.js.map"
"""The largest file that every node serves without authentication."""
LARGE: Final = "large"
"""A space with a public file of 1 MiB, and a view that is nearly as large."""
LARGE_FILE: Final = f"/{LARGE}/one/static/file.bin"
LARGE_SOURCE: Final = '''"""Gives everybody as much as it may."""
from moot import Command, Document, anyone, field, on


class Large(Document, on_missing="create", page="static/index.html"):
    gate = anyone

    texts: list[str] = field.public([])

    @on.message
    def write(self, ctx: Command, text: str) -> None:
        self.texts.append(text)
'''
HOST: Final = "localhost"
GROWTH_MIB_MAX: Final = 32
"""The maximum memory growth that unauthenticated clients may cause in a node."""
AT_ONCE: Final = 200
LARGE_AT_ONCE: Final = 40
"""The number of large requests that a connection starts in one burst. AT_ONCE is the number of small ones."""
AGAIN_S: Final = 2.0
SAMPLE_S: Final = 0.05
PATIENCE_S: Final = 10.0
"""The clients' timeout for a response."""
BODY: Final = bytes(250_000)
LONG_HEADER: Final = b"y" * 3_000


class UnauthenticatedConnection(Link):
    """An unauthenticated HTTP/2 connection that leaves its requests unfinished or their responses unread. `begun` counts its
    requests.
    """

    connection: ClientConnection

    def __init__(self, port: int) -> None:
        loop = asyncio.get_running_loop()
        super().__init__(ClientConnection(OF_CLIENTS, loop.time() * 1000), loop)
        self.begun = 0
        self._authority = f"{HOST}:{port}".encode()

    def begin(
        self, method: bytes, path: str, body: bytes = b"", more: bytes = b"", *, whole: bool = False
    ) -> Stream[ResponseHead]:
        """Start a request. `more` holds additional encoded headers. With `whole`, the request is sent completely."""
        named = {b":method": method, b":scheme": b"https", b":path": path.encode(), b":authority": self._authority}
        stream = self.connection.request(b"".join(literal(*each) for each in named.items()) + more, body if whole else None)
        if not whole:
            self.connection.send_data(stream, body)
        self.begun += 1
        self.wants_to_write()
        return stream

    def cut_off(self) -> None:
        """Send half of a header block. HTTP/2 then allows only its continuation on this connection."""
        if not self._transport.is_closing():
            self._write()
            self._transport.write(frames.frame(frames.HEADERS, 0, frames.STREAM_ID_MAX, bytes(16_000)))

    def stop_reading(self) -> None:
        """Stop reading responses."""
        self._transport.pause_reading()

    def leave(self) -> None:
        """Close the connection."""
        self._transport.abort()

    def connection_lost(self, exc: Exception | None) -> None:
        """See asyncio.Protocol."""
        self.connection.on_connection_lost()

    def _handle(self, events: list[Event]) -> None:
        for event in events:
            if type(event) is DataReceived:
                self.connection.note_consumed(event.stream, len(event.data))
        self.wants_to_write()


def _nothing(stranger: UnauthenticatedConnection) -> None:
    """Leave the connection idle, as a baseline."""


def _bodies(stranger: UnauthenticatedConnection) -> None:
    for _ in range(LARGE_AT_ONCE):
        stranger.begin(b"POST", f"{PAGE}sign", BODY)


def _requests(stranger: UnauthenticatedConnection) -> None:
    for _ in range(AT_ONCE):
        stranger.begin(b"POST", f"{PAGE}sign")


def _messages(stranger: UnauthenticatedConnection) -> None:
    part = struct.pack(">BL", 0, 8_000_000) + BODY
    for _ in range(LARGE_AT_ONCE):
        stranger.begin(b"POST", "/cluster.v1.DocumentService/Send", part, literal(b"content-type", b"application/grpc"))


def _calls(stranger: UnauthenticatedConnection) -> None:
    for _ in range(AT_ONCE):
        stranger.begin(b"POST", "/cluster.v1.DocumentService/Session", more=literal(b"content-type", b"application/grpc"))


def _headers(stranger: UnauthenticatedConnection) -> None:
    """Add one long header to the node's HPACK table, then refer to it several times in each request."""
    stranger.begin(b"GET", "/-/live", more=b"\x40" + literal(b"x", LONG_HEADER)[1:], whole=True)
    for number in range(AT_ONCE):
        stranger.begin(b"GET", "/-/live", more=literal(b"n", b"%d" % (stranger.begun + number)) + b"\xbe" * 4, whole=True)
    stranger.cut_off()


def _streams(stranger: UnauthenticatedConnection) -> None:
    for _ in range(AT_ONCE):
        stranger.begin(b"GET", f"{PAGE}-watch", whole=True)


def _answers(stranger: UnauthenticatedConnection) -> None:
    stranger.stop_reading()
    for _ in range(AT_ONCE):
        stranger.begin(b"GET", LARGEST_FILE, whole=True)


def _files(stranger: UnauthenticatedConnection) -> None:
    stranger.stop_reading()
    for _ in range(AT_ONCE):
        stranger.begin(b"GET", LARGE_FILE, whole=True)


def _views(stranger: UnauthenticatedConnection) -> None:
    stranger.stop_reading()
    for _ in range(AT_ONCE):
        stranger.begin(b"GET", f"/{LARGE}/one/-watch", whole=True)


def _files_in_a_row(port: int) -> bytes:
    return f"GET {LARGE_FILE} HTTP/1.1\r\nhost: {HOST}:{port}\r\n\r\n".encode() * AT_ONCE


def _views_of_a_session(port: int) -> bytes:
    head = (
        f"GET /-/session HTTP/1.1\r\nhost: {HOST}:{port}\r\nconnection: upgrade\r\nupgrade: websocket\r\n"
        f"sec-websocket-version: 13\r\nsec-websocket-key: {'A' * 22}==\r\nsec-websocket-protocol: moot.v1\r\n\r\n"
    )
    session = new_identity(time.time_ns() // 1_000_000, os.urandom(RANDOM_BYTES))
    reads = [{"id": 1 + each, "document": {"space": LARGE, "key": "one"}, "read": {}} for each in range(AT_ONCE)]
    text = json.dumps({"open": {"session": session.hex()}, "operations": reads}).encode()
    return head.encode() + Frame(Opcode.TEXT, text).serialize(mask=True)


OVER_HTTP1: Final[dict[str, Callable[[int], bytes]]] = {
    "large files, over HTTP/1.1": _files_in_a_row,
    "large views, of sessions": _views_of_a_session,
}
"""Functions that build the complete HTTP/1.1 input of one connection, given the port."""
KINDS: Final[dict[str, Callable[[UnauthenticatedConnection], None]]] = {
    "nothing": _nothing,
    "requests without their body": _requests,
    "bodies": _bodies,
    "calls without a message": _calls,
    "messages": _messages,
    "header blocks": _headers,
    "event streams": _streams,
    "answers": _answers,
    "large files": _files,
    "large views, of event streams": _views,
}


async def bench_strangers(folder: Path, say: ProgressCallback, *, connections: int = 10, seconds: float) -> dict[str, Any]:
    """Run the benchmark in an empty directory. Returns the results for each kind of request."""
    async with LiveCluster(folder, 1, shards=1, secure=True) as live:
        await live.deploy(SPACE, example(SPACE))
        await live.deploy(LARGE, _large_package(folder))
        async with live.client() as operator:
            await operator.admin("AddAuthority", name="public", anonymous=True, spaces=[SPACE, LARGE], reason="a benchmark")
            for letter in "abcde":
                await operator.send(LARGE, "one", "write", {"text": letter * 200_000})
        secrets = LocalClusterSecrets(live.local)
        _, port = split_address(live.addresses[0])
        trusted = ssl.create_default_context(cadata=secrets.authority)
        visitors = WellBehavedClients(port, trusted, secrets.token("")())
        await visitors.come(time.monotonic() + seconds)  # warm up: the node loads its page-serving code
        node = psutil.Process(live.nodes[0].pid)
        before = node.memory_info().rss
        found = {}
        for name in (*KINDS, *OVER_HTTP1):
            say(f"{connections} connections leave unfinished: {name}")
            visitors = WellBehavedClients(port, trusted, secrets.token("")())
            if name in KINDS:
                opened = await asyncio.gather(*(stranger_at(port) for _ in range(connections)))
                strangers = partial(_strangers, KINDS[name], port, opened)
            else:
                streams = await asyncio.gather(*(asyncio.open_connection(HOST, port, ssl=trusted) for _ in range(connections)))
                strangers = partial(_over_http1, OVER_HTTP1[name], port, streams)
            until_s = time.monotonic() + seconds
            grown, begun, _ = await asyncio.gather(_most(node, until_s), strangers(until_s), visitors.come(until_s))
            found[name] = {"begun": begun, "mib": round((grown - before) / 2**20, 1), **visitors.report()}
        return {"connections": connections, "kinds": found}


def _large_package(folder: Path) -> Path:
    package = folder / LARGE
    (package / "static").mkdir(parents=True)
    (package / "__init__.py").write_text(LARGE_SOURCE)
    (package / "static" / "index.html").write_text("<!doctype html>")
    (package / "static" / "file.bin").write_bytes(os.urandom(1024 * 1024))
    return package


async def _over_http1(
    kind: Callable[[int], bytes], port: int, opened: Sequence[tuple[asyncio.StreamReader, asyncio.StreamWriter]], until_s: float
) -> int:
    """Send requests and read only enough to rule out a rejection. Returns the number of requests started."""
    for _, writer in opened:
        writer.write(kind(port))
    for reader, writer in opened:
        await asyncio.wait_for(reader.readexactly(len(BODY)), PATIENCE_S)
        cast("asyncio.Transport", writer.transport).pause_reading()
    await asyncio.sleep(until_s - time.monotonic())
    for _, writer in opened:
        writer.transport.abort()
    return AT_ONCE * len(opened)


async def _most(node: psutil.Process, until_s: float) -> int:
    """Return the node's peak resident memory until `until_s`."""
    most = 0
    while time.monotonic() < until_s:
        most = max(most, node.memory_info().rss)
        await asyncio.sleep(SAMPLE_S)
    return most


async def stranger_at(port: int) -> UnauthenticatedConnection:
    """A new connection to a node. Raises OSError."""
    context = ssl.create_default_context()
    context.check_hostname, context.verify_mode = False, ssl.CERT_NONE
    context.set_alpn_protocols(["h2"])
    _, stranger = await asyncio.get_running_loop().create_connection(
        partial(UnauthenticatedConnection, port), HOST, port, ssl=context
    )
    return stranger


async def _strangers(
    kind: Callable[[UnauthenticatedConnection], None], port: int, opened: Sequence[UnauthenticatedConnection], until_s: float
) -> int:
    """Keep these connections busy, reopening any that the node closes. Returns the number of requests started."""

    async def busy(stranger: UnauthenticatedConnection) -> int:
        while time.monotonic() < until_s and stranger.connection.takes_requests:
            if len(stranger.connection.streams) < AT_ONCE:
                kind(stranger)
            await asyncio.sleep(min(AGAIN_S, until_s - time.monotonic()))
        stranger.leave()
        return stranger.begun

    async def one(stranger: UnauthenticatedConnection) -> int:
        begun = await busy(stranger)
        while time.monotonic() < until_s:
            with contextlib.suppress(OSError):
                begun += await busy(await stranger_at(port))
        return begun

    return sum(await asyncio.gather(*map(one, opened)))


class WellBehavedClients:
    """Well-behaved HTTP clients that send sequential requests and record latencies and failures. Some requests use `token`."""

    def __init__(self, port: int, trusted: ssl.SSLContext, token: str) -> None:
        self._port = port
        self._trusted = trusted
        self._token = {"authorization": f"Bearer {token}"}
        self.waits: list[float] = []
        self.unanswered: list[str] = []

    async def come(self, until_s: float) -> None:
        """Repeatedly load a page, watch it, sign the guest book and so on, until `until_s`."""
        form = {"content-type": "application/x-www-form-urlencoded"}
        asked: list[tuple[str, str, str, dict[str, str]]] = [
            ("GET", PAGE, "", {}),
            ("POST", f"{PAGE}sign", "text=hello", form),
            ("GET", f"{PAGE}-watch", "", {}),
            ("GET", PAGE, "", self._token),
            ("GET", f"{PAGE}-watch", "", self._token),
            ("GET", "/-/live", "", {}),
            ("GET", LARGE_FILE, "", {}),
        ]
        while time.monotonic() < until_s:
            for each in asked:
                await asyncio.to_thread(self._ask, *each)

    def _ask(self, method: str, path: str, body: str, headers: dict[str, str]) -> None:
        began_s = time.monotonic()
        connection = HTTPSConnection(HOST, self._port, context=self._trusted, timeout=PATIENCE_S)
        try:
            connection.request(method, path, body or None, headers)
            answer = connection.getresponse()
            answer.read(None if path == LARGE_FILE else 1)
            if answer.status >= 400:
                self.unanswered.append(f"{method} {path}: {answer.status}")
        except (OSError, HTTPException) as error:
            self.unanswered.append(f"{method} {path}: {type(error).__name__}")
        finally:
            connection.close()
        self.waits.append(time.monotonic() - began_s)

    def report(self) -> dict[str, Any]:
        """Summarize the requests and their failures."""
        return {
            "visits": len(self.waits),
            "unanswered": len(self.unanswered),
            "longest_ms": round(1000 * max(self.waits)),
            "first_unanswered": next(iter(self.unanswered), ""),
        }
