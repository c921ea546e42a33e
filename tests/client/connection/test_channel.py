"""Tests for gRPC channels on machines with proxies and in forked processes."""

from __future__ import annotations

import asyncio
import subprocess
import sys
from contextlib import suppress
from pathlib import Path

import pytest

from cluster.client import connect
from cluster.client.connection.channel import open_channel
from cluster.client.connection.proxies import proxy_for
from cluster.client.credentials import Credentials
from cluster.errors import Unavailable
from cluster.foundation.http2.client.dialling import Proxy
from tests.client import forking
from tests.client.cluster_of_gateways import HOST, gateways

ALICE = "alice@acme"
PROXY = Proxy("proxy", 3128)


async def test_an_http_proxy_is_not_used(monkeypatch: pytest.MonkeyPatch) -> None:
    asked = []

    async def refuse(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        asked.append(await reader.readline())
        writer.write(b"HTTP/1.1 403 Forbidden\r\n\r\n")
        writer.close()

    proxy = await asyncio.start_server(refuse, HOST, 0)
    async with gateways() as cluster, proxy:
        for variable in ("http_proxy", "https_proxy", "grpc_proxy"):
            monkeypatch.setenv(variable, f"http://{HOST}:{proxy.sockets[0].getsockname()[1]}")
        for variable in ("no_proxy", "no_grpc_proxy"):
            monkeypatch.delenv(variable, raising=False)
        async with connect(cluster.addresses[0], principal=ALICE) as client:
            await client.create("text", "a")
    assert asked == []


class Relays:
    """Tunnels to a gateway. They end before the test does: a server does not wait for what it serves."""

    def __init__(self, host: str, port: int) -> None:
        self._place = host, port
        self._running: list[asyncio.Task[None]] = []

    async def relay(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        """Carry bytes both ways until one side ends."""
        self._running.append(asyncio.ensure_future(relay(reader, writer, *self._place)))
        await self._running[-1]

    async def ended(self) -> None:
        """Wait until all have ended."""
        await asyncio.gather(*self._running)


async def relay(reader: asyncio.StreamReader, writer: asyncio.StreamWriter, host: str, port: int) -> None:

    async def copy(source: asyncio.StreamReader, sink: asyncio.StreamWriter) -> None:
        with suppress(OSError):
            while data := await source.read(65_536):
                sink.write(data)
        sink.close()
        with suppress(OSError):
            await sink.wait_closed()

    there, back = await asyncio.open_connection(host, port)
    await asyncio.gather(copy(reader, back), copy(there, writer))


async def test_a_gateway_can_be_reached_over_a_unix_socket(tmp_path: Path) -> None:
    """For example at the end of a tunnel of SSH."""
    async with gateways() as cluster:
        host, _, port = cluster.addresses[0].partition(":")
        relays = Relays(host, int(port))
        async with await asyncio.start_unix_server(relays.relay, tmp_path / "moot"):
            async with connect(f"unix:{tmp_path}/moot", principal=ALICE) as client:
                await client.create("text", "a")
                assert [key async for key, _ in client.list("text")] == ["a"]
            await relays.ended()


async def test_a_session_goes_through_a_proxy_for_grpc(monkeypatch: pytest.MonkeyPatch) -> None:
    async with gateways() as cluster:
        host, _, port = cluster.addresses[0].partition(":")
        asked, relays = [], Relays(host, int(port))

        async def tunnel(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
            asked.append((await reader.readuntil(b"\r\n\r\n")).split()[:2])
            writer.write(b"HTTP/1.1 200 OK\r\n\r\n")
            await relays.relay(reader, writer)

        async with await asyncio.start_server(tunnel, HOST, 0) as proxy:
            monkeypatch.setenv("grpc_proxy", f"http://{HOST}:{proxy.sockets[0].getsockname()[1]}")
            for variable in ("no_proxy", "no_grpc_proxy"):
                monkeypatch.delenv(variable, raising=False)
            async with connect("db.example:7400", principal=ALICE) as client:
                await client.create("text", "a")
                assert [key async for key, _ in client.list("text")] == ["a"]
            await relays.ended()
        assert asked == [[b"CONNECT", b"db.example:7400"]]


@pytest.mark.parametrize(
    ("address", "environment", "proxy"),
    [
        ("db.example:7400", {}, None),
        ("db.example:7400", {"http_proxy": "http://proxy:3128", "https_proxy": "http://proxy:3128"}, None),
        ("db.example:7400", {"grpc_proxy": "http://proxy:3128"}, PROXY),
        ("10.0.0.1:7400", {"grpc_proxy": "http://proxy:3128"}, PROXY),
        ("10.0.0.1:7400", {"grpc_proxy": "http://ann:se%40cret@proxy:3128/"}, Proxy("proxy", 3128, "ann:se@cret")),
        ("10.0.0.1:7400", {"grpc_proxy": "http://proxy"}, Proxy("proxy", 443)),
        ("10.0.0.1:7400", {"grpc_proxy": "socks5://proxy:1080"}, None),
        ("10.0.0.1:7400", {"grpc_proxy": "http://proxy:port"}, None),
        ("10.0.0.1:7400", {"grpc_proxy": "http://[::1:3128"}, None),
        ("10.0.0.1:7400", {"grpc_proxy": "http://proxy:3128", "no_proxy": "db.example, 10.0.0.0/8"}, None),
        ("10.0.0.1:7400", {"grpc_proxy": "http://proxy:3128", "no_proxy": "10.0.0.0/8", "no_grpc_proxy": "x"}, PROXY),
        ("n1.db.example:7400", {"grpc_proxy": "http://proxy:3128", "no_grpc_proxy": "DB.example"}, None),
        ("n1.db.example:7400", {"grpc_proxy": "http://proxy:3128", "no_grpc_proxy": ""}, PROXY),
        ("127.0.0.1:7400", {"grpc_proxy": "http://proxy:3128"}, None),
        ("127.1.2.3:7400", {"grpc_proxy": "http://proxy:3128"}, None),
        ("[::1]:7400", {"grpc_proxy": "http://proxy:3128"}, None),
        ("localhost:7400", {"grpc_proxy": "http://proxy:3128"}, None),
        ("unix:/run/moot", {"grpc_proxy": "http://proxy:3128"}, None),
    ],
)
def test_only_a_grpc_proxy_is_used_and_never_for_localhost(
    address: str, environment: dict[str, str], proxy: Proxy | None
) -> None:
    assert proxy_for(address, environment) == proxy


@pytest.mark.parametrize(
    ("address", "told"), [(f"{HOST}:65536", "at most 65535"), ("db.example:http", "not of the form host:port")]
)
def test_a_malformed_address_is_rejected(address: str, told: str) -> None:
    with pytest.raises(Unavailable, match=told):
        open_channel(address, Credentials(principal=ALICE))


@pytest.mark.slow
def test_a_forked_process_opens_clients_of_its_own_and_those_of_its_parent_are_refused() -> None:
    done = subprocess.run([sys.executable, forking.__file__], capture_output=True, text=True, timeout=50)
    assert done.stdout.splitlines() == [
        "open, without a call: well",
        "open, send: ForkedProcess",
        "open, watch: ForkedProcess",
        "open, next change: ForkedProcess",
        "open, answer: ForkedProcess",
        "open, add: ForkedProcess",
        "open, new client: well",
        "open, send after a new client: ForkedProcess",
        "the old process: well",
        "closed, new client: well",
    ], done.stderr
