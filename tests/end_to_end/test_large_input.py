"""Tests for real nodes with large inputs that are within the limits. The simulator measures what such inputs cost."""

from __future__ import annotations

import asyncio
from contextlib import AsyncExitStack
from pathlib import Path

import pytest

from chaos.documents import club
from chaos.live.processes import LiveCluster
from cluster.documents.deploy.bundle import from_source
from cluster.errors import InvalidBundle, InvalidPayload, PermissionDenied
from cluster.router.limits import Limits
from tests.documents.deploy.generated_classes import document

MEMBER = "ann@sim"


async def test_an_unauthorized_client_is_rejected_before_a_large_message_is_decoded(live: LiveCluster) -> None:
    await live.deploy("club", Path(club.__file__))
    unfit = {"number": [0] * 400_000}
    async with live.client(principal=MEMBER) as member, live.client(principal="eve@elsewhere") as stranger:
        await member.create("club", "gated")
        with pytest.raises(PermissionDenied):
            await stranger.send("club", "gated", "write", unfit)
        with pytest.raises(InvalidPayload):
            await member.send("club", "gated", "write", unfit)


@pytest.mark.extended
async def test_windows_and_pages_of_history_show_their_part_of_a_long_document(live: LiveCluster) -> None:
    await live.deploy("club", Path(club.__file__))
    async with live.client(principal=MEMBER) as member:
        await member.create("club", "long")
        rows = [{"number": number, "open": number % 2 == 0, "text": ""} for number in range(2_000)]
        await asyncio.gather(*[member.send_nowait("club", "long", "write", row) for row in rows])
        await member.read("club", "long")
        await member.send("club", "long", "write", {"number": 1_998, "open": False, "text": ""})
        window = (await member.read("club", "long")).value["rows"]
        assert (list(window["rows"]), window["total"]) == (["1992", "1994", "1996"], 999)
    leader = await live.leader_of("club", "long")
    page = await live.ask(leader, "ReadHistory", document={"space": "club", "key": "long"}, from_index=901)
    assert [command.position.index for command in page.commands] == list(range(901, 1_001))


async def test_a_class_with_too_many_fields_is_refused_with_the_limit(live: LiveCluster) -> None:
    with pytest.raises(InvalidBundle, match="at most 1,000"):
        await live.deploy_bundle("wide", from_source(document(1_001)).encode())


@pytest.mark.extended
async def test_a_fast_reader_can_receive_a_burst_above_the_slow_reader_limit(live: LiveCluster) -> None:
    value = "v" * 1_000_000
    keys = [f"large{number}" for number in range(Limits().outgoing_bytes_max // len(value) + 2)]
    async with live.client() as client, AsyncExitStack() as stack:
        for key in keys:
            await client.create("counter", key)
            await client.send("counter", key, "put", {"value": value})
        watches = [await stack.enter_async_context(client.watch("counter", key)) for key in keys]
        changes = await asyncio.gather(*[anext(watch) for watch in watches])
    assert [len(change.view["value"]) for change in changes] == [len(value)] * len(keys)
