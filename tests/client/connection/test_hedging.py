"""Tests that the client switches from a gateway that accepts connections but hangs as soon as another one responds."""

from __future__ import annotations

import asyncio
import gc
import weakref

import pytest

from cluster.client import Settings, connect
from cluster.foundation.session import client_liveness
from tests.client.cluster_of_gateways import Relay, gateways
from tests.router.serving import eventually

ALICE = "alice@acme"
QUICK = Settings(backoff_min_ms=1, backoff_max_ms=20, reply_timeout_ms=500)


@pytest.fixture(autouse=True)
def _stay(monkeypatch: pytest.MonkeyPatch) -> None:
    """Clients never leave a gateway without another one."""
    monkeypatch.setattr(client_liveness, "LEFT", 1e9)


async def test_a_client_switches_gateways_when_its_own_hangs() -> None:
    async with gateways(2, "c1") as cluster, Relay(cluster.addresses[0]) as hanging:
        cluster.advertised = [cluster.addresses[1]]
        async with connect(hanging.address, principal=ALICE, settings=QUICK) as client:
            document = client.document("text", "a")
            await document.create()
            async with document.watch() as watch:
                await anext(watch)
                hanging.silent = True
                answers = await asyncio.gather(*(document.send("echo", number) for number in range(20)))
                assert [answer.position.index for answer in answers] == list(range(2, 22))
                while (await anext(watch)).position.index < 21:
                    pass
            assert client.address == cluster.addresses[1]


async def test_behind_a_load_balancer_a_new_connection_leads_to_another_gateway() -> None:
    async with (
        gateways(1, "c1") as cluster,
        Relay(cluster.addresses[0]) as balancer,
        connect(balancer.address, principal=ALICE, settings=QUICK) as client,
    ):
        await client.create("text", "a")
        balancer.hang()
        await client.send("text", "a", "echo")
        assert (client.address, balancer.connections) == (balancer.address, 2)


async def test_a_client_stays_with_a_gateway_that_eventually_responds() -> None:
    """The others are no faster. What was opened there is closed again."""
    async with gateways(2, "c1") as cluster, Relay(cluster.addresses[0]) as busy, Relay(cluster.addresses[1]) as other:
        cluster.advertised = [other.address]
        async with connect(busy.address, principal=ALICE, settings=QUICK) as client:
            await client.create("text", "a")
            other.silent = busy.silent = True
            busy.hang()
            answer = client.send_nowait("text", "a", "echo")
            await eventually(lambda: other.connections > 0)
            busy.silent = False
            busy.go_on()
            await answer
            line = client._connection._line
            await eventually(lambda: client._connection.lines._lines == [line])
            assert client.address == busy.address


async def test_a_client_closed_while_hedging_leaks_no_connection() -> None:
    async with gateways(1, "c1") as cluster, Relay(cluster.addresses[0]) as hanging:
        gc.collect()
        gc.disable()
        try:
            async with connect(hanging.address, principal=ALICE, settings=QUICK) as client:
                await client.create("text", "a")
                channel = weakref.ref(client._connection.channel())
                hanging.silent = True
                client.send_nowait("text", "a", "echo")
                await eventually(lambda: hanging.connections > 1)
            await eventually(lambda: channel() is None)
        finally:
            gc.enable()
