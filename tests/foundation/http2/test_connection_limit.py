"""Tests for the server's connection limit: silent connections are evicted, and active ones are kept."""

from __future__ import annotations

import asyncio
import contextlib
import os
import socket
import ssl
from collections.abc import AsyncIterator

import grpc
import pytest
from grpc import aio

from cluster.foundation.http2.limits import Http2Limits
from cluster.foundation.http2.server import descriptor_reserve
from cluster.foundation.security.tls import gateway_context
from tests.foundation.http2.grpc_service import serving, unary
from tests.router.secure import AUTHORITY, CLUSTER, NAMES

AT_ONCE = Http2Limits(silence_ms=0)
NEVER = Http2Limits(silence_ms=10**9)


def tls() -> ssl.SSLContext:
    return gateway_context(AUTHORITY.sign_gateway(CLUSTER, "n1", NAMES))


@contextlib.asynccontextmanager
async def silent(port: int, count: int) -> AsyncIterator[list[asyncio.StreamReader]]:
    """Connections on which nobody speaks."""
    opened = [await asyncio.open_connection("127.0.0.1", port) for _ in range(count)]
    try:
        yield [reader for reader, _ in opened]
    finally:
        for _, writer in opened:
            writer.close()


async def test_a_connection_accepted_during_shutdown_is_closed() -> None:
    async with serving() as (_, _, server, port):
        with socket.create_connection(("127.0.0.1", port)) as client:
            client.settimeout(5)
            for _ in range(2):  # asyncio has accepted the connection now, and makes its transport in the next turn
                await asyncio.sleep(0)
            await server.stop(0)
            with contextlib.suppress(ConnectionResetError):
                assert await asyncio.to_thread(client.recv, 1) == b""


@pytest.mark.parametrize("secure", [False, True])
async def test_connections_cannot_use_reserved_file_descriptors(monkeypatch: pytest.MonkeyPatch, secure: bool) -> None:
    async with serving(tls=tls() if secure else None) as (_, _, server, port):
        usual = descriptor_reserve.limit()
        lowest = os.dup(0)  # all files with lower numbers are open
        os.close(lowest)
        monkeypatch.setattr(descriptor_reserve, "limit", lambda: lowest + descriptor_reserve.KEPT_MIN)
        assert descriptor_reserve.are_short()
        async with silent(port, 3) as readers, asyncio.timeout(10):
            for reader in readers:
                with contextlib.suppress(ConnectionResetError):
                    assert await reader.read(1) == b""
        assert not server.connections
        monkeypatch.setattr(descriptor_reserve, "limit", lambda: usual)
        assert not descriptor_reserve.are_short()


@pytest.mark.parametrize("secure", [False, True])
async def test_silent_sockets_do_not_keep_clients_out(secure: bool) -> None:
    async with (
        serving(tls=tls() if secure else None, limits=AT_ONCE, connections_max=3) as (_, plain, server, port),
        silent(port, 10) as readers,
    ):
        trusted = grpc.ssl_channel_credentials(AUTHORITY.certificate_pem)
        async with aio.secure_channel(f"127.0.0.1:{port}", trusted) if secure else plain as channel:
            assert await unary(channel, "Echo")(b"here") == b"here"
        assert len(server.connections) <= 3
        async with asyncio.timeout(10):
            assert [await reader.read() for reader in readers[:7]] == [b""] * 7, "the oldest gave way"


async def test_a_new_connection_is_not_treated_as_silent() -> None:
    async with serving(limits=NEVER, connections_max=2) as (_, _, server, port), silent(port, 2):
        async with silent(port, 1) as (refused,), asyncio.timeout(10):
            assert await refused.read() == b""
        assert len(server.connections) == len(server.silent) == 2
