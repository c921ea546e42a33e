"""Tests for client redirects, which a gateway sends when it cannot reach a document's leader."""

from __future__ import annotations

import asyncio

from cluster.client import Settings, connect
from tests.client.cluster_of_gateways import HOST, gateways
from tests.client.connection.servers import nodes
from tests.router.serving import eventually

ALICE = "alice@acme"
QUICK = Settings(backoff_min_ms=1, backoff_max_ms=20)


async def test_a_client_moves_to_a_gateway_that_the_cluster_names_and_loses_nothing() -> None:
    async with nodes(2) as (backends, addresses), connect(addresses[0], principal=ALICE, settings=QUICK) as client:
        await client.create("text", "a")
        await client.create("text", "b")
        async with client.watch("text", "a") as watch:
            await anext(watch)
            pending = [client.send_nowait("text", "a", "echo", b"%d" % number) for number in range(50)]
            others = [client.send_nowait("text", "b", "echo", b"%d" % number) for number in range(50)]
            backends[0].away["a"] = addresses[1]
            answers = [await each for each in pending]
            assert client.address == addresses[1]
            assert [answer.position.index for answer in answers] == list(range(2, 52))
            assert [(await each).position.index for each in others] == list(range(2, 52))
            while watch.position is None or watch.position.index < 51:
                await anext(watch)
        assert watch.view == {"count": 50, "last": 49}


async def test_a_client_leaves_a_router_that_names_no_gateway() -> None:
    async with nodes(2) as (backends, addresses), connect(*addresses, principal=ALICE, settings=QUICK) as client:
        await client.create("text", "a")
        first = addresses.index(client.address)
        backends[first].away["a"] = ""
        assert (await client.send("text", "a", "echo", b"1")).position.index == 2
        assert client.address == addresses[1 - first]


async def test_a_client_stays_if_the_named_gateways_cannot_be_reached() -> None:
    """The cluster may name addresses of a network that the client is not in."""
    async with nodes(1) as (backends, addresses), connect(addresses[0], principal=ALICE, settings=QUICK) as client:
        await client.create("text", "a")
        await client.create("text", "b")
        backends[0].away["a"] = f"{HOST}:1"
        waiting = client.send_nowait("text", "a", "echo", b"1")
        await eventually(lambda: backends[0].refused > 5)
        assert (await client.send("text", "b", "echo", b"1")).position.index == 2
        backends[0].away.clear()
        assert (await asyncio.wait_for(waiting, 10)).position.index == 2


async def test_documents_without_a_common_gateway_are_all_served() -> None:
    async with nodes(2) as (backends, addresses), connect(addresses[0], principal=ALICE, settings=QUICK) as client:
        await client.create("text", "a")
        await client.create("text", "b")
        backends[0].away["b"] = addresses[1]
        backends[1].away["a"] = addresses[0]
        for _ in range(2):
            both = asyncio.gather(client.send("text", "a", "echo", b"1"), client.send("text", "b", "echo", b"1"))
            await asyncio.wait_for(both, 15)
        assert backends[0].documents["text", "a"].count == backends[0].documents["text", "b"].count == 2


async def test_calls_outlive_the_connection_that_their_client_gives_up() -> None:
    """Without this they would raise CancelledError, although nobody has cancelled them."""
    async with gateways(2) as cluster, connect(cluster.addresses[0], principal=ALICE, settings=QUICK) as client:
        await client.create("text", "a")
        cluster.backend.mute = True
        before = cluster.backend.submitted
        listing = asyncio.ensure_future(anext(client.list("text")))
        await eventually(lambda: cluster.backend.submitted > before)
        (session,) = cluster.running[0].clients
        session.send_on(cluster.addresses[1])
        await eventually(lambda: client.address == cluster.addresses[1])
        cluster.backend.mute = False
        assert (await listing)[0] == "a"


async def test_a_listing_continues_at_another_gateway() -> None:
    async with nodes(2) as (backends, addresses), connect(addresses[0], principal=ALICE, settings=QUICK) as client:
        await client.create("text", "a")
        backends[0].away[""] = addresses[1]  # a listing is of no document
        assert [key async for key, _ in client.list("text")] == ["a"]
        assert client.address == addresses[1]
