"""Tests that the client coalesces many tally increments into a few messages."""

from __future__ import annotations

import asyncio

import pytest

from cluster.client import connect
from cluster.documents.state.values.tally import ADDED_MAX
from cluster.errors import HandlerFailed, InvalidPayload, Unavailable
from tests.client.cluster_of_gateways import gateways

ALICE = "alice@acme"


async def test_increments_during_an_in_flight_batch_form_the_next_batch() -> None:
    async with gateways() as cluster, connect(cluster.addresses[0], principal=ALICE) as client:
        await client.create("text", "a")
        cluster.backend.batches.clear()
        first = [client.document("text", "a").add("echo") for _ in range(100)]
        await asyncio.sleep(0)
        second = [client.document("text", "a").add("echo", 3) for _ in range(100)]
        assert [(await answer).value for answer in first] == [{"by": 100}] * 100
        assert {(await answer).value["by"] for answer in second} == {300}
        assert list(cluster.backend.batches) == [1, 1]
        assert (await client.document("text", "a").add("echo")).value == {"by": 1}, "and it begins anew"


async def test_a_sum_too_large_for_one_message_is_split() -> None:
    async with gateways() as cluster, connect(cluster.addresses[0], principal=ALICE) as client:
        document = client.document("text", "a")
        await document.create()
        amounts = [(await answer).value["by"] for answer in [document.add("echo", ADDED_MAX - 1) for _ in range(3)]]
        assert amounts == [ADDED_MAX - 1] * 3


async def test_a_failed_batch_fails_each_of_its_increments() -> None:
    async with gateways() as cluster, connect(cluster.addresses[0], principal=ALICE) as client:
        document = client.document("text", "a")
        await document.create()
        for answer in [document.add("fail"), document.add("fail")]:
            with pytest.raises(HandlerFailed):
                await answer


@pytest.mark.parametrize("amount", [0, -1, ADDED_MAX + 1, 1.5, True, "3"])
async def test_an_invalid_increment_is_rejected_immediately_without_affecting_the_batch(amount: object) -> None:
    async with gateways() as cluster, connect(cluster.addresses[0], principal=ALICE) as client:
        document = client.document("text", "a")
        await document.create()
        good = document.add("echo", 5)
        with pytest.raises(InvalidPayload):
            document.add("echo", amount)
        assert (await good).value == {"by": 5}


async def test_a_closed_client_refuses_at_once() -> None:
    async with gateways() as cluster:
        async with connect(cluster.addresses[0], principal=ALICE) as client:
            await client.create("text", "a")
        with pytest.raises(Unavailable):
            await client.document("text", "a").add("echo")
        with pytest.raises(Unavailable):
            await client.send("text", "a", "echo")
