"""Tests for task cancellation at any point, including during cleanup. Each test tries several event-loop iterations."""

from __future__ import annotations

import asyncio

import pytest

from cluster.client import Client, Watch, connect
from cluster.errors import Unavailable
from tests.client.cluster_of_gateways import gateways
from tests.client.connection.servers import SHOP, shop
from tests.router.serving import eventually


async def turns(count: int) -> None:
    for _ in range(count):
        await asyncio.sleep(0)


@pytest.mark.parametrize("later", range(5))
async def test_a_user_that_goes_idle_while_its_stream_breaks_continues(later: int) -> None:
    async with shop() as (_, _, client):
        ann = client.acting_as("ann@acme")
        await ann.send("text", "a", "echo")
        user = ann._connection
        user._leave(user.address)
        await turns(later)
        user._look(user._uses)
        await eventually(lambda: user._serving is None)
        assert (await ann.send("text", "a", "echo")).position.index == 3
        assert [line.streams for line in user.lines._lines] == [2]


@pytest.mark.parametrize("later", range(5))
@pytest.mark.parametrize("has_user", [False, True])
async def test_a_client_ends_although_its_task_is_cancelled_while_it_closes(later: int, has_user: bool) -> None:
    async with gateways() as cluster:
        watches: dict[Client, Watch] = {}
        leaves = asyncio.Event()

        async def use() -> None:
            async with connect(cluster.addresses[0], principal=SHOP) as client:
                await client.create("text", "a")
                for each in [client, *([client.acting_as("ann@acme")] if has_user else [])]:
                    watches[each] = each.watch("text", "a")
                    await anext(watches[each])
                leaves.set()

        using = asyncio.ensure_future(use())
        await leaves.wait()
        await turns(later)
        using.cancel()
        await asyncio.gather(using, return_exceptions=True)
        for client, watch in watches.items():
            assert watch.arrivals.closed, "whoever reads it would wait for good"
            with pytest.raises(Unavailable, match="the client was closed"):
                await client.send("text", "a", "echo")
        await eventually(lambda: not cluster.running[0].clients and not client._connection.lines._lines)
