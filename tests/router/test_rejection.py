"""Tests for the servers that tell clients why a gateway cannot serve them."""

from __future__ import annotations

import asyncio
from unittest.mock import Mock

import pytest

from cluster.router.http.health import LIVE, READY
from cluster.router.rejection import CONNECTIONS_MAX, LIFE_S, too_many_connections, without_tls
from tests.router.scripted import Call, Exchange, Transport, advance, expect_after


class Connection(Transport):
    ticks = 0

    def tick(self):
        self.ticks += 1


@pytest.mark.parametrize(
    ("server", "status", "reason"), [(without_tls(), 400, "UNAUTHENTICATED"), (too_many_connections(7), 429, "OVERLOADED")]
)
async def test_every_protocol_gets_the_error_and_only_the_liveness_check_succeeds(server, status, reason):
    for path, expected in ((LIVE, 200), (f"{LIVE}x", status), (READY, status)):
        exchange = await Exchange(path).start(server.app)
        assert (exchange.status, exchange.headers["content-length"]) == (expected, str(len(exchange.body)))

        protocol, transport = await server.http1(), Transport()
        protocol.connection_made(transport)
        protocol.data_received(f"GET {path} HTTP/1.1\r\n\r\n".encode())
        head, _, body = b"".join(transport.written).partition(b"\r\n\r\n")
        assert head.startswith(b"HTTP/1.1 %d " % expected)
        assert b"content-length: %d\r\n" % len(body) in head
        assert (body, transport.state) == (exchange.body, "closed")

    call = Call()
    call.go_on(server.method("/any/path").converse(call))
    await advance()
    assert call.outcome is None, "a client that is still writing would miss the status"
    await call.send(b"")
    assert call.outcome == reason


async def test_a_connection_is_closed_when_it_expires_or_is_the_oldest_at_the_limit():
    server, oldest, older = too_many_connections(7), Connection(), Connection()
    server.loop = asyncio.get_running_loop()
    await advance()
    server.connections.add(oldest)
    server._tick()
    server.connections.add(older)
    await advance(1000)

    server.connections.update(Connection() for _ in range(CONNECTIONS_MAX - 3))
    assert (server.admit(), oldest.state) == (server, "open")
    server.connections.add(Connection())
    assert (server.room, server.admit(), oldest.state, older.state) == (CONNECTIONS_MAX, server, "aborted", "open")

    for _ in range(int(LIFE_S) - 1):
        await advance(1000)
    await expect_after(1000, older.is_closing)
    assert older.ticks == LIFE_S + 1

    server.connections.clear()
    await server.stop(0)


async def test_a_connection_is_closed_at_the_tick_that_completes_its_lifetime():
    server = too_many_connections(7)
    server.loop = Mock(time=Mock(return_value=0.0))
    connection = Connection()
    server.connections.add(connection)
    server._tick()
    server.loop.time.return_value = LIFE_S
    server._tick()
    assert connection.is_closing()
