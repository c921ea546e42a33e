"""Tests that connect and disconnect handlers run once per connection on real nodes, even if leader and gateway are killed."""

from __future__ import annotations

import asyncio
from typing import Any

import pytest

from chaos.live.processes import WITHIN_S, LiveCluster
from cluster.client import Watch, connect
from cluster.examples.lobby import Full
from cluster.foundation.session.client_events import Settings
from cluster.tools.local.examples import example
from tests.end_to_end.clusters import moot_tells

PATIENT = Settings(operation_timeout_ms=60_000, reply_timeout_ms=50_000)
"""A client does not leave a gateway that stands still for a moment. That would be one more connection."""


async def until_here(watch: Watch, *wanted: str) -> Any:
    """Wait for a view in which exactly these principals have seats."""
    async with asyncio.timeout(WITHIN_S):
        while watch.view is None or sorted(seat["who"] for seat in watch.view["seats"].values()) != sorted(wanted):
            await anext(watch)
    return watch.view


def connection_of(watch: Watch, who: str) -> str:
    (connection,) = [seat["connection"] for seat in watch.view["seats"].values() if seat["who"] == who]
    return str(connection)


@pytest.mark.extended
async def test_each_connection_is_reported_once_although_the_leader_is_killed(live: LiveCluster) -> None:
    await live.deploy("lobby", example("lobby"))
    async with live.client(principal="host@acme", settings=PATIENT) as host:
        await host.create("lobby", "door", {"size": 3})
    leader = await live.leader_of("lobby", "door")
    others = [node for node in live.nodes if node is not leader]
    async with (
        live.client(others[0], principal="bob@acme", settings=PATIENT) as bob,
        live.client(leader, *others, principal="eve@acme", settings=PATIENT) as eve,
        connect(
            *[node.address for node in others], principal="late@acme", settings=PATIENT, refusals=[Full], open_timeout_ms=20_000
        ) as late,
    ):
        his = bob.watch("lobby", "door")
        await until_here(his, "bob@acme")
        hers = eve.watch("lobby", "door")
        await until_here(his, "bob@acme", "eve@acme")
        (bobs, eves) = (connection_of(his, who) for who in ("bob@acme", "eve@acme"))

        await live.kill(leader)  # it is also eve's gateway, so eve gets a new connection at another one
        async with asyncio.timeout(WITHIN_S):
            while eves in his.view["seats"]:
                await anext(his)
        await until_here(his, "bob@acme", "eve@acme")
        assert connection_of(his, "bob@acme") == bobs, "bob kept his connection"

        third = late.watch("lobby", "door")
        await until_here(third, "bob@acme", "eve@acme", "late@acme")
        fourth = late.watch("lobby", "door")
        with pytest.raises(Full):
            await anext(fourth)
        third.close()
        await until_here(his, "bob@acme", "eve@acme")
        hers.close()
        await until_here(his, "bob@acme")

        log = await moot_tells(live, "doc", "log", "lobby/door", that=lambda log: len(log["commands"]) >= 9)
        logged = [(row["kind"], row["sender"].partition("@")[0]) for row in log.json["commands"]]
        assert [logged.count(("connect", who)) for who in ("bob", "eve", "late")] == [1, 2, 2], "one of them was refused"
        assert [logged.count(("disconnect", who)) for who in ("bob", "eve", "late")] == [0, 2, 1]
