"""Tests for the sockets of a client, and for its timeouts while it connects."""

import asyncio
import socket

import pytest

from cluster.cli.local.play import _listen
from cluster.cli.status.dashboard import listening_at
from cluster.client import connect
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
