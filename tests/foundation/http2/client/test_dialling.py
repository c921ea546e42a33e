"""Tests for how the client connects: host names with several addresses, Unix sockets, and proxies."""

from __future__ import annotations

import asyncio
import socket
import ssl
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import asynccontextmanager
from pathlib import Path
from typing import Any

import pytest
import uvloop

from cluster.foundation.http2.client import dialling
from cluster.foundation.http2.client.dialling import Dialer, Proxy, reason_of

HOST = "127.0.0.1"

Serve = Callable[[asyncio.StreamReader, asyncio.StreamWriter], Awaitable[None]]


class Heard(asyncio.Protocol):
    """Collects what arrives."""

    def __init__(self) -> None:
        self.data = b""
        self.ended = asyncio.get_running_loop().create_future()

    def data_received(self, data: bytes) -> None:
        self.data += data

    def connection_lost(self, exc: Exception | None) -> None:
        self.ended.set_result(None)


async def heard(dial: Dialer) -> bytes:
    """All that a server says."""
    protocol = Heard()
    await asyncio.wait_for(dial(lambda: protocol), 10)
    await asyncio.wait_for(protocol.ended, 10)
    return protocol.data


def saying(text: bytes) -> Serve:
    async def serve(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        writer.write(text)
        writer.close()

    return serve


def loopback(port: int) -> Any:
    """A result of `getaddrinfo`."""
    return socket.AF_INET, socket.SOCK_STREAM, 0, "", (HOST, port)


@asynccontextmanager
async def server(serve: Serve) -> AsyncIterator[int]:
    async with await asyncio.start_server(serve, HOST, 0) as listening:
        yield listening.sockets[0].getsockname()[1]


@pytest.mark.parametrize("first", ["refuses", "is silent"])
@pytest.mark.parametrize("run", [asyncio.run, uvloop.run])
def test_the_next_address_of_a_name_is_tried_when_one_does_not_answer(
    monkeypatch: pytest.MonkeyPatch, first: str, run: Callable[[Any], Any]
) -> None:
    async def resolved(host: str, port: int) -> list[Any]:
        assert host == "db.example"
        return [loopback(1), loopback(port), loopback(2)]

    monkeypatch.setattr(dialling, "_resolve", resolved)
    monkeypatch.setattr(dialling, "NEXT_ADDRESS_S", 0.01)

    async def dial() -> bytes:
        loop = asyncio.get_running_loop()
        connect = loop.sock_connect

        async def connected(opened: socket.socket, address: Any) -> None:
            if address[1] == port:
                await connect(opened, address)
            elif first == "refuses":
                raise ConnectionRefusedError(111, "")
            else:
                await loop.create_future()

        monkeypatch.setattr(loop, "sock_connect", connected)
        async with server(saying(b"here")) as port:
            return await heard(Dialer(f"db.example:{port}"))

    assert run(dial()) == b"here"


async def test_when_all_addresses_fail_the_first_error_counts(monkeypatch: pytest.MonkeyPatch) -> None:
    async def resolved(host: str, port: int) -> list[Any]:
        return [loopback(1), loopback(2)]

    async def connected(opened: socket.socket, address: Any) -> None:
        raise OSError(110 + address[1], "")

    monkeypatch.setattr(dialling, "_resolve", resolved)
    monkeypatch.setattr(asyncio.get_running_loop(), "sock_connect", connected)
    with pytest.raises(OSError) as raised:  # noqa: PT011
        await Dialer("db.example:7400")(Heard)
    assert reason_of(raised.value) == "Connection refused"


@pytest.mark.parametrize("spelt", ["unix:{}", "unix://{}"])
@pytest.mark.parametrize("run", [asyncio.run, uvloop.run])
def test_the_address_may_be_a_unix_socket(tmp_path: Path, spelt: str, run: Callable[[Any], Any]) -> None:
    path = tmp_path / "s"

    async def dial() -> bytes:
        async with await asyncio.start_unix_server(saying(b"here"), path):
            return await heard(Dialer(spelt.format(path)))

    assert run(dial()) == b"here"


@pytest.mark.parametrize("user", ["", "ann:secret"])
async def test_a_proxy_opens_a_tunnel(user: str) -> None:
    asked = b""

    async def tunnel(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        nonlocal asked
        asked = await reader.readuntil(b"\r\n\r\n")
        writer.write(b"HTTP/1.1 200 Connection established\r\nX: y\r\n\r\nthrough it")
        writer.close()

    async with server(tunnel) as port:
        assert await heard(Dialer("[2001:db8::1]:7400", proxy=Proxy(HOST, port, user))) == b"through it"
    lines = asked.decode().splitlines()
    assert lines[:2] == ["CONNECT [2001:db8::1]:7400 HTTP/1.1", "Host: [2001:db8::1]:7400"]
    assert lines[2:-1] == (["Proxy-Authorization: Basic YW5uOnNlY3JldA=="] if user else [])


@pytest.mark.parametrize(
    ("said", "told"),
    [
        (b"HTTP/1.1 407 Proxy Authentication Required\r\n\r\n", "407 Proxy Authentication Required"),
        (b"SSH-2.0\r\n", "not valid HTTP"),
        (b"x" * 100_000, "not valid HTTP"),
        (b"\r\n\r\n", "not valid HTTP"),
    ],
)
async def test_a_proxy_that_opens_no_tunnel_is_named_in_the_error(said: bytes, told: str) -> None:
    async def refuse(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        await reader.readuntil(b"\r\n\r\n")
        await saying(said)(reader, writer)

    async with server(refuse) as port:
        with pytest.raises(OSError, match=told) as raised:
            await asyncio.wait_for(Dialer("db.example:7400", proxy=Proxy(HOST, port))(Heard), 10)
        assert f"{HOST}:{port}" in str(raised.value)


async def test_an_invalid_host_name_is_rejected() -> None:
    with pytest.raises(OSError, match=r"'db\.\.example' is not a valid host name"):
        await Dialer("db..example:7400")(Heard)
    async with server(saying(b"")) as port:
        with pytest.raises(OSError, match=r"'\.example' is not a valid host name"):
            await Dialer(f"{HOST}:{port}", ssl.create_default_context(), ".example")(Heard)


@pytest.mark.slow
async def test_a_server_without_http2_is_refused_by_alpn(certificate: tuple[Path, bytes]) -> None:
    offered = ssl.create_default_context(ssl.Purpose.CLIENT_AUTH)
    offered.load_cert_chain(certificate[0])
    offered.set_alpn_protocols(["http/1.1"])
    trusted = ssl.create_default_context(cadata=certificate[1].decode())
    trusted.set_alpn_protocols(["h2"])
    async with await asyncio.start_server(saying(b""), HOST, 0, ssl=offered) as listening:
        port = listening.sockets[0].getsockname()[1]
        with pytest.raises(OSError, match="does not offer HTTP/2"):
            await Dialer(f"{HOST}:{port}", trusted, "localhost")(Heard)


async def test_only_a_lookup_that_has_not_returned_is_blamed_for_a_timeout(monkeypatch: pytest.MonkeyPatch) -> None:
    blamed = []

    async def resolve(host: str, port: int) -> list[Any]:
        blamed.append(dial.progress.slow_lookup)
        if host == "unknown.example":
            raise socket.gaierror("no such name")
        return [loopback(port)]

    async def connect(*arguments: Any) -> None:
        blamed.append(dial.progress.slow_lookup)
        raise ConnectionRefusedError("refused")

    monkeypatch.setattr(dialling, "_resolve", resolve)
    monkeypatch.setattr(asyncio.get_running_loop(), "sock_connect", connect)
    for host in ("known.example", "unknown.example"):
        dial = Dialer(f"{host}:1")
        with pytest.raises(OSError, match=r"refused|no such name"):
            await dial(Heard)
        assert dial.progress.slow_lookup == ""
    assert blamed == ["the DNS lookup of known.example timed out", "", "the DNS lookup of unknown.example timed out"]


async def test_the_lookup_the_connection_and_the_handshake_each_count_as_progress(monkeypatch: pytest.MonkeyPatch) -> None:
    steps = []
    note_step = dialling.DialProgress.note_step

    def record(progress: dialling.DialProgress) -> None:
        began_s = asyncio.get_running_loop().time()
        note_step(progress)
        steps.append(progress.stepped_s >= began_s)

    monkeypatch.setattr(dialling.DialProgress, "note_step", record)
    async with server(saying(b"hello")) as port:
        assert await heard(Dialer(f"{HOST}:{port}")) == b"hello"
    assert steps == [True] * 3
