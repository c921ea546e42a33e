"""Tests that clients spread over all gateways initially, and are transparently rebalanced if they accumulate at one."""

from __future__ import annotations

import asyncio
from collections import Counter
from contextlib import AsyncExitStack

import pytest

from cluster.client import Client, connect
from cluster.foundation.session.spreading import SpreadRules
from cluster.foundation.session.steering import Steering
from cluster.router.grpc import session
from cluster.router.server import Gateway
from tests.client.cluster_of_gateways import Gateways, Relay, gateways
from tests.foundation.session.leaders import Leaders
from tests.router.serving import eventually

ALICE = "alice@acme"
AT_ONCE = SpreadRules(surplus_min=0, asked_max=2, stays_ms=0)


async def spread(cluster: Gateways, number: int) -> int:
    """Let a gateway ask its clients. Returns how many it should have after that."""
    served = {address: len(each.clients) for address, each in zip(cluster.addresses, cluster.running, strict=True)}
    own = served.pop(cluster.addresses[number])
    await cluster.running[number].spread(list(served.items()), Steering(AT_ONCE), Leaders())
    share = (own + sum(served.values())) // len(cluster.running)
    return max(share, own - AT_ONCE.asked_max)


async def use(client: Client, key: str, done: asyncio.Event) -> int:
    """Write and watch until everybody has moved. Returns how many writes there were."""
    await client.create("text", key)
    async with client.watch("text", key) as watch:
        await anext(watch)
        count = 0
        while not (count and done.is_set()):
            pending = [client.send_nowait("text", key, "echo", b"%d" % (count + more)) for more in range(5)]
            assert [(await each).position.index for each in pending] == [count + 2 + more for more in range(5)]
            count += 5
            while watch.position is None or watch.position.index <= count:
                assert not (await anext(watch)).reset, "it goes on where it was"
        assert watch.view == {"count": count, "last": count - 1}
    return count


@pytest.mark.slow
async def test_clients_with_the_same_address_list_spread_over_all_gateways() -> None:
    async with gateways(3) as cluster, AsyncExitStack() as stack:
        for in_order, begin_at in ((False, set(cluster.addresses)), (True, {cluster.addresses[0]})):
            opened = await asyncio.gather(
                *(stack.enter_async_context(connect(*cluster.addresses, principal=ALICE, in_order=in_order)) for _ in range(60))
            )
            assert Counter(client.address for client in opened).keys() == begin_at


@pytest.mark.slow
async def test_clients_move_to_idle_gateways_while_they_write_and_watch() -> None:
    """They were given only the address of the one where they are."""
    async with gateways(3) as cluster, AsyncExitStack() as stack:
        clients = [await stack.enter_async_context(connect(cluster.addresses[0], principal=ALICE)) for _ in range(9)]
        crowded: Gateway = cluster.running[0]
        done = asyncio.Event()
        async with asyncio.TaskGroup() as group:
            using = [group.create_task(use(client, f"k{number}", done)) for number, client in enumerate(clients)]
            while len(crowded.clients) > 3:
                left = await spread(cluster, 0)
                await eventually(lambda left=left: len(crowded.clients) == left)  # type: ignore[misc]
                await eventually(lambda: sum(len(each.clients) for each in cluster.running) == 9)
            done.set()
        assert sum(task.result() for task in using) == sum(each.count for each in cluster.backend.documents.values())
        assert {client.address for client in clients} <= set(cluster.addresses)
        assert len({client.address for client in clients}) > 1


async def test_workers_are_not_rebalanced() -> None:
    async with gateways(2) as cluster, AsyncExitStack() as stack:
        clients = [await stack.enter_async_context(connect(cluster.addresses[0], principal=ALICE)) for _ in range(4)]
        working = [asyncio.ensure_future(anext(aiter(client.asks("shop")))) for client in clients[:3]]
        crowded = cluster.running[0]
        await eventually(lambda: len(crowded._documents.workers) == 3)
        await crowded.spread([(cluster.addresses[1], 0)], Steering(AT_ONCE), Leaders())
        await eventually(lambda: clients[3].address == cluster.addresses[1])
        assert len(crowded.clients) == 3
        for work in working:
            work.cancel()


async def test_a_client_of_a_load_balancer_reconnects_through_it(monkeypatch: pytest.MonkeyPatch) -> None:
    """All nodes have that address, and the next connection may lead to another one."""
    monkeypatch.setattr(session, "MOVING_S", 0.05)
    async with (
        gateways() as cluster,
        Relay(cluster.addresses[0]) as balancer,
        connect(balancer.address, principal=ALICE) as client,
    ):
        await client.create("text", "a")
        (asked,) = cluster.running[0].clients
        asked.send_on(balancer.address)
        await eventually(lambda: asked not in cluster.running[0].clients)
        assert (await client.send("text", "a", "echo")).position.index == 2
        assert balancer.connections == 2
