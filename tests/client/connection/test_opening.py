"""Tests for the sockets of a client, and for its timeouts while it connects."""

import asyncio
import socket
from unittest.mock import AsyncMock

import pytest

from cluster.cli.local.play import _listen
from cluster.cli.status.dashboard import listening_at
from cluster.client import connect
from cluster.client.connection.driver import Connection
from cluster.client.connection.opening import timeout_without
from cluster.errors import Unavailable
from cluster.foundation.http2.client.dialling import Dialer, DialProgress
from cluster.router.http_server import listen


class Connected(asyncio.Protocol):
    def __init__(self):
        self.made = asyncio.get_running_loop().create_future()

    def connection_made(self, transport):
        self.made.set_result(transport)


@pytest.mark.parametrize("listener", [listen, listening_at, lambda port: _listen("127.0.0.1", port)])
async def test_both_ends_of_a_connection_disable_nagles_algorithm(listener):
    listening, client, server = listener(0), Connected(), Connected()
    async with await asyncio.get_running_loop().create_server(lambda: server, sock=listening):
        await Dialer(f"127.0.0.1:{listening.getsockname()[1]}")(lambda: client)
        transports = [await client.made, await server.made]
        options = [each.get_extra_info("socket").getsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY) for each in transports]
        for each in transports:
            each.close()
    assert all(options)


@pytest.mark.parametrize("addresses", ["slow.invalid:7400", "slow.invalid:7400,slow.invalid:7401"])
async def test_a_slow_lookup_is_not_blamed_on_the_gateway(monkeypatch, addresses):
    monkeypatch.setattr(asyncio.get_running_loop(), "getaddrinfo", lambda *given, **options: asyncio.Event().wait())
    with pytest.raises(Unavailable, match=r"the DNS lookup of slow\.invalid timed out"):
        async with connect(*addresses.split(","), principal="ann@acme", open_timeout_ms=50):
            pass


async def test_each_completed_step_restarts_the_timeout():
    progress, steps = DialProgress(), 0

    async def dial():
        nonlocal steps
        async with timeout_without(progress, 0.03):
            for delay_s in (0.02, 0.02, 0.02, 0.05):
                await asyncio.sleep(delay_s)
                progress.note_step()
                steps += 1

    with pytest.raises(TimeoutError):
        await dial()
    assert steps == 3


async def test_a_timeout_that_was_met_does_not_fire_later(caplog):
    async with timeout_without(DialProgress(), 0):
        pass
    for _ in range(3):
        await asyncio.sleep(0)
    assert caplog.messages == []


async def test_a_silent_gateway_is_named_in_the_error():
    with socket.create_server(("127.0.0.1", 0)) as first, socket.create_server(("127.0.0.1", 0)) as second:
        addresses = [f"127.0.0.1:{each.getsockname()[1]}" for each in (first, second)]
        with pytest.raises(Unavailable, match=r"within 30 ms: 127\.0\.0\.1:\d+ did not respond within 15 ms"):
            async with connect(*addresses, principal="ann@acme", open_timeout_ms=30):
                pass


async def test_a_crash_of_the_connecting_task_reaches_the_caller(monkeypatch):
    monkeypatch.setattr(Connection, "_serve", AsyncMock(side_effect=ZeroDivisionError))
    with socket.create_server(("127.0.0.1", 0)) as gateway, pytest.raises(ZeroDivisionError):
        async with connect(f"127.0.0.1:{gateway.getsockname()[1]}", principal="ann@acme", open_timeout_ms=50):
            pass
