"""Requests that fail and connections that are reset, on every port of a live cluster. A server must keep nothing of them.

The soak test and `moot bench failures` share this workload. Each request checks that it fails in the intended way.
"""

from __future__ import annotations

import asyncio
import json
import os
import socket
import ssl
import struct
import time
from collections.abc import Awaitable, Callable, Iterator, Sequence
from contextlib import suppress
from functools import partial
from pathlib import Path
from typing import Final

from websockets.asyncio.client import connect as connect_websocket
from websockets.typing import Subprotocol

from chaos.live.processes import PRINCIPAL, LiveCluster, NotReached
from chaos.live.soak import refuser
from chaos.live.workload import LiveWorkload
from cluster.client import Client
from cluster.errors import (
    ClusterError,
    DocumentExists,
    HandlerFailed,
    HandlerRefused,
    InvalidPayload,
    Unavailable,
    UnknownBlob,
    UnknownDocument,
    UnknownSpace,
)
from cluster.foundation.http2 import frames
from cluster.foundation.http2.headers import literal
from cluster.foundation.session.identity import RANDOM_BYTES, new_identity
from cluster.tools.local.cluster_secrets import LocalClusterSecrets
from cluster.tools.local.local_cluster import LocalNode
from cluster.tools.local.ports import HOST, choose_ports

SPACE: Final = "refuser"
KEY: Final = "one"
PAGE: Final = f"/{SPACE}/{KEY}/"
GARBAGE: Final = b"this is no protocol\r\n\r\n" * 4
LINGER_S: Final = 0.05
"""How long a connection stays open. It outlives a young collection, after which a reference cycle is a leak."""

_Failure = Callable[[], Awaitable[None]]


def open_metrics_ports(live: LiveCluster) -> dict[str, int]:
    """Give each node a metrics port before it starts, and return the ports by node."""
    taken = {port for node in live.nodes for port, _ in node.ports}
    (ports,) = choose_ports(1, len(live.nodes), 0, kept=taken)
    for node, port in zip(live.nodes, ports, strict=True):
        live.local.configure(node, metrics_port=port)
    return {node.node_id: port for node, port in zip(live.nodes, ports, strict=True)}


class Failures(LiveWorkload):
    """Clients that cause each kind of failure in turn, at each of some servers. The cluster must have HTTP ports."""

    def __init__(self, live: LiveCluster, servers: Sequence[LocalNode], metrics_ports: dict[str, int]) -> None:
        super().__init__(live)
        self._servers = servers
        self._metrics_ports = metrics_ports
        self._secrets = LocalClusterSecrets(live.local) if live.local.secure else None
        self._tls, self._tls_http2 = self._build_tls("http/1.1"), self._build_tls("h2")
        self._failures: list[_Failure] = []

    async def cause(self, number: int) -> None:
        """Cause one failure. Raises NotReached if a request succeeds, and any error other than the intended one."""
        await self._failures[number % len(self._failures)]()

    async def read_metrics(self, server: LocalNode) -> dict[str, float]:
        """Return the metrics of a server in a secure cluster."""
        reader, writer = await asyncio.open_connection(HOST, server.client_port, ssl=self._tls)
        try:
            writer.write(self._encode_request(server.client_port, "GET /-/metrics", connection="close"))
            lines = (await reader.read()).decode().splitlines()
        finally:
            writer.close()
        return {name: float(value) for name, value in (line.rsplit(" ", 1) for line in lines if line.startswith("moot_"))}

    async def _begin(self) -> None:
        await self._live.deploy(SPACE, Path(refuser.__file__))
        async with self._live.client() as client:
            await client.create(SPACE, KEY)

        for server in self._servers:
            client = await self._stack.enter_async_context(self._live.client(server))
            self._failures += [*_failing_calls(client), *self._broken_connections(server)]

    def _broken_connections(self, server: LocalNode) -> Iterator[_Failure]:
        yield partial(self._abandon_worker, server)
        yield partial(self._reset_http2, server.client_port)
        for port, tls in ((server.client_port, self._tls), (server.http_port, None)):
            request = partial(self._request, port, tls)
            yield partial(request, f"GET {PAGE}unrouted", 404)
            yield partial(request, f"GET {PAGE}-watch", 200)
            yield partial(request, "GET /missing/one/", 404)
            yield partial(request, f"POST {PAGE}reject", 400)
            yield partial(self._interrupt_body, port, tls)
            yield partial(self._reset_websocket, port, tls, "{}")
            yield partial(self._reset_websocket, port, tls, "not JSON")

        ports = [server.client_port, server.http_port, server.peer_port]
        if not server.is_router:
            ports += [server.gossip_port, metrics := self._metrics_ports[server.node_id]]
            yield partial(self._request, metrics, None, "GET /metrics", 200)
            yield partial(_send_datagram, server.gossip_port)
        for port in ports:
            yield partial(_send_and_reset, port, None, b"")
            yield partial(_send_and_reset, port, None, GARBAGE)

    def _build_tls(self, protocol: str) -> ssl.SSLContext | None:
        if self._secrets is None:
            return None
        context = ssl.create_default_context(cadata=self._secrets.authority)
        context.set_alpn_protocols([protocol])
        return context

    def _credentials(self) -> dict[str, str]:
        return {"authorization": f"Bearer {self._secrets.token('')()}"} if self._secrets else {"moot-principal": PRINCIPAL}

    def _encode_request(self, port: int, line: str, length: int = 0, connection: str = "keep-alive") -> bytes:
        headers = {"host": f"{HOST}:{port}", "content-length": length, "connection": connection, **self._credentials()}
        return "\r\n".join([f"{line} HTTP/1.1", *(f"{name}: {value}" for name, value in headers.items()), "", ""]).encode()

    async def _request(self, port: int, tls: ssl.SSLContext | None, line: str, expected: int) -> None:
        """Reset an HTTP/1.1 connection after the head of a response."""
        reader, writer = await asyncio.open_connection(HOST, port, ssl=tls)
        try:
            writer.write(self._encode_request(port, line))
            status = (await reader.readline()).decode()
            if f" {expected} " not in status:
                is_transient = not status or status.split()[1] in ("429", "503", "504")
                raise (Unavailable if is_transient else NotReached)(f"{line} on port {port} returned {status!r}")
            await asyncio.sleep(LINGER_S)
        finally:
            _reset(writer.transport)

    async def _interrupt_body(self, port: int, tls: ssl.SSLContext | None) -> None:
        await _send_and_reset(port, tls, self._encode_request(port, f"POST {PAGE}reject", 20_000) + bytes(10_000))

    async def _reset_http2(self, port: int) -> None:
        """Reset an HTTP/2 connection during a watch."""
        scheme = "https" if self._tls else "http"
        headers = {":method": "GET", ":scheme": scheme, ":path": f"{PAGE}-watch", ":authority": f"{HOST}:{port}"}
        block = b"".join(literal(name.encode(), value.encode()) for name, value in (headers | self._credentials()).items())
        request = frames.frame(frames.HEADERS, frames.END_HEADERS | frames.END_STREAM, 1, block)
        await _send_and_reset(port, self._tls_http2, frames.PREFACE + frames.frame(frames.SETTINGS, 0, 0, b"") + request)

    async def _reset_websocket(self, port: int, tls: ssl.SSLContext | None, last_message: str) -> None:
        """Reset a session that watches a document, and has failed to watch another."""
        request = {
            "open": {"session": new_identity(int(time.time() * 1000), os.urandom(RANDOM_BYTES)).hex()},
            "metadata": self._credentials(),
            "operations": [
                {"id": id, "document": {"space": SPACE, "key": key}, "watch": {"credit_bytes": 65_536}}
                for id, key in enumerate((KEY, "missing"), 1)
            ],
        }
        url = f"{'wss' if tls else 'ws'}://{HOST}:{port}/-/session"
        connection = await connect_websocket(url, subprotocols=[Subprotocol("moot.v1")], proxy=None, ssl=tls)
        try:
            await connection.send(json.dumps(request))
            while "events" not in json.loads(await connection.recv()):
                pass
            await asyncio.sleep(LINGER_S)
            await connection.send(last_message)
            await asyncio.sleep(LINGER_S)
        finally:
            _reset(connection.transport)

    async def _abandon_worker(self, server: LocalNode) -> None:
        async with self._live.client(server) as client:
            with suppress(TimeoutError):
                async with asyncio.timeout(2 * LINGER_S):
                    async for ask in client.asks(SPACE):
                        raise NotReached(f"a worker received {ask}, which no document has asked")


def _failing_calls(client: Client) -> Iterator[_Failure]:
    async def watch_missing() -> None:
        async with client.watch(SPACE, "missing") as watch:
            await anext(watch)

    send = partial(client.send, SPACE, KEY)
    yield partial(_expect, InvalidPayload, lambda: send("refuse", {"number": "none"}))
    yield partial(_expect, InvalidPayload, lambda: send("refuse", {"number": os.urandom(4_000).hex()}))
    yield partial(_expect, HandlerRefused, lambda: send("refuse", {"number": 1}))
    yield partial(_expect, HandlerFailed, lambda: send("crash"))
    yield partial(_expect, DocumentExists, lambda: client.create(SPACE, KEY))
    yield partial(_expect, UnknownDocument, lambda: client.read(SPACE, os.urandom(8).hex()))
    yield partial(_expect, UnknownDocument, watch_missing)
    yield partial(_expect, UnknownBlob, lambda: client.blob(SPACE, KEY, os.urandom(32).hex()))
    yield partial(_expect, UnknownSpace, lambda: client.aggregate("missing", "Totals"))


async def _expect(error: type[ClusterError], call: Callable[[], Awaitable[object]]) -> None:
    with suppress(error):
        raise NotReached(f"a call returned {await call()!r} instead of raising {error.__name__}")


async def _send_and_reset(port: int, tls: ssl.SSLContext | None, data: bytes) -> None:
    _, writer = await asyncio.open_connection(HOST, port, ssl=tls)
    try:
        await asyncio.sleep(LINGER_S)
        writer.write(data)
        await asyncio.sleep(LINGER_S)
    finally:
        _reset(writer.transport)


async def _send_datagram(port: int) -> None:
    with socket.socket(type=socket.SOCK_DGRAM) as sender:
        sender.sendto(GARBAGE, (HOST, port))


def _reset(transport: asyncio.WriteTransport) -> None:
    """End a connection with a TCP reset, unless the server has already closed it."""
    if not transport.is_closing() and (raw := transport.get_extra_info("socket")) is not None:
        with suppress(OSError):
            raw.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))
    transport.abort()
