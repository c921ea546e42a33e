"""Tests that the leak check finds and names planted leaks."""

import asyncio

import pytest

from cluster.errors import Unavailable
from cluster.node.core.containment import NodeWide
from tests.leaks import check
from tests.listening import reset
from tests.router.serving import eventually, serving


async def serve_with_a_cycle():
    async with serving():
        await asyncio.sleep(0)  # collections begin with the next iteration
        holder = NodeWide()
        holder.error = Unavailable()
        holder.error.holder = holder
        await asyncio.sleep(0)
        del holder


async def test_a_cycle_that_outlives_an_iteration_is_named():
    with pytest.raises(AssertionError, match="1 x dead cycle: NodeWide Unavailable"):
        await serve_with_a_cycle()


async def test_the_holder_of_a_closed_connection_is_named(monkeypatch):
    monkeypatch.setattr(check, "RELEASE_DELAYS_S", (0,))
    monkeypatch.setattr("cluster.router.http_server.Connection._unset_keepalive_if_required", lambda self: None)
    with pytest.raises(AssertionError, match=r"closed connection: TimerHandle -> .*keep_alive_handler -> Connection"):
        await reset_an_idle_connection()


async def test_a_reset_connection_is_freed():
    await reset_an_idle_connection()


async def reset_an_idle_connection():
    async with serving() as caller:
        reader, writer = await asyncio.open_connection("127.0.0.1", caller.port)
        writer.write(b"GET /-/live HTTP/1.1\r\nhost: 127.0.0.1:%d\r\n\r\n" % caller.port)
        await reader.readuntil(b"ok\n")
        reset(writer)
        await eventually(lambda: not caller.gateway._server.connections)
