"""Tests that a client discovers the cluster's other gateways and fails over to them when its configured ones fail."""

from __future__ import annotations

import asyncio
from typing import Any

import pytest

from cluster.client import Settings, connect
from cluster.errors import Applied, OutcomeUnknown, Unavailable
from cluster.foundation.session.client_gateways import Gateways
from tests.client.cluster_of_gateways import HOST, Relay, gateways
from tests.router.serving import eventually

ALICE = "alice@acme"
QUICK = Settings(backoff_min_ms=1, backoff_max_ms=20)


async def test_a_client_that_knows_one_address_survives_the_loss_of_that_node() -> None:
    async with gateways(3, "c1") as cluster:
        cluster.advertised = cluster.addresses[1:]
        async with connect(cluster.addresses[0], principal=ALICE, settings=QUICK) as client:
            await client.create("text", "a")
            pending = [client.send_nowait("text", "a", "echo", b"%d" % number) for number in range(50)]
            await cluster.stop(0)
            assert [(await each).position.index for each in pending] == list(range(2, 52))
            assert client.address in cluster.addresses[1:]
            first = client.address
            cluster.advertised = [address for address in cluster.addresses[1:] if address != first]
            await client.send("text", "a", "echo")


async def test_a_client_keeps_its_configured_gateways_if_discovered_ones_are_unreachable() -> None:
    async with gateways(1, "c1") as cluster, Relay(cluster.addresses[0]) as balancer:
        cluster.advertised = [f"{HOST}:1", f"{HOST}:2"]
        async with connect(balancer.address, principal=ALICE, settings=QUICK) as client:
            await client.create("text", "a")
            for number in range(3):
                balancer.cut()
                answer = await asyncio.wait_for(client.send("text", "a", "echo"), 10)
                assert answer.position.index == number + 2
            assert client.address == balancer.address


@pytest.mark.parametrize(
    ("method", "fields", "repeated"),
    [
        ("GetSpace", {"space": "text"}, True),
        ("DeploySpace", {"space": "text", "check_only": True}, True),
        ("DeploySpace", {"space": "text"}, False),
    ],
)
async def test_only_a_read_only_call_is_retried_after_a_lost_connection(
    method: str, fields: dict[str, Any], repeated: bool
) -> None:
    async with gateways(1, "c1") as cluster, Relay(cluster.addresses[0]) as balancer:
        calls = cluster.backend.admin_calls
        first = asyncio.Event()
        answer = cluster.backend.admin

        async def admin(*given: Any) -> dict[str, Any]:
            found = await answer(*given)
            if len(calls) == 1:
                first.set()
                await asyncio.Event().wait()
            return found

        cluster.backend.admin = admin  # type: ignore[method-assign]
        async with connect(balancer.address, principal=ALICE, settings=QUICK) as client:
            call = asyncio.ensure_future(client.admin(method, **fields))
            await first.wait()
            balancer.cut()
            if repeated:
                await call
            else:
                with pytest.raises(Unavailable) as lost:
                    await call
                assert lost.value.applied is Applied.UNKNOWN
        assert len(calls) == 1 + repeated


async def test_a_read_only_call_never_reports_an_unknown_outcome() -> None:
    async with gateways() as cluster, connect(cluster.addresses[0], principal=ALICE, call_timeout_ms=200) as client:
        cluster.backend.admin_answers["GetSpace"] = OutcomeUnknown("the node was asked, and has not answered")
        with pytest.raises(Unavailable, match="has not answered") as silent:
            await client.admin("GetSpace", space="text")
        assert silent.value.applied is Applied.NO


@pytest.mark.parametrize("misspelt", ["db..example:7400", f"{HOST}:74000"])
async def test_a_misspelt_address_does_not_keep_a_client_from_the_others(misspelt: str) -> None:
    async with gateways() as cluster, connect(misspelt, cluster.addresses[0], principal=ALICE) as client:
        assert client.address == cluster.addresses[0]


async def test_an_address_that_resolves_to_another_cluster_is_not_used() -> None:
    """The client is at the end of a tunnel, and at the address of the other node a cluster of this machine listens."""
    async with gateways(1, "c1") as cluster, gateways(1, "c2") as stranger, Relay(cluster.addresses[0]) as tunnel:
        cluster.advertised = list(stranger.addresses)
        async with connect(tunnel.address, principal=ALICE, settings=QUICK) as client:
            await client.create("text", "a")
            await tunnel.__aexit__()
            pending = client.send_nowait("text", "a", "echo")
            await eventually(
                lambda: client._connection._last_error is not None and "another" in client._connection._last_error.message
            )
            assert stranger.backend.documents == {}
            assert not pending.done()


def test_configured_addresses_come_first_and_discovered_ones_are_bounded() -> None:
    known = Gateways(["a:1", "b:1"], lambda: 0.5)
    known.learn(["b:1", "c:1", *(f"d{number}:1" for number in range(100))])
    assert [known.take() for _ in range(4)] == ["a:1", "b:1", "a:1", "b:1"]
    spare = known.spare(0)
    assert (spare[0], "b:1" in spare, len(spare) < 20) == ("c:1", False, True)
    known.avoid("c:1", 0)
    assert "c:1" not in known.spare(0)
    assert "c:1" in known.spare(60_000)
    known.forget("c:1")
    assert "c:1" not in known.spare(60_000)
