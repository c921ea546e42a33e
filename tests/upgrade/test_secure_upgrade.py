"""Tests that an operator can upgrade a secure cluster with routers, roll it back, and finish the upgrade, under load."""

from __future__ import annotations

import json
from functools import partial
from itertools import product
from pathlib import Path

import pytest

import cluster
from chaos.live.load import LEDGER, SPACE, Load
from chaos.live.processes import until
from cluster.errors import PermissionDenied, Unauthenticated
from cluster.tools.local.local_cluster import LocalNode
from tests.end_to_end.clusters import soon
from tests.upgrade.operated_cluster import KEY, OperatedCluster, operated_cluster
from tests.upgrade.release import peer_releases

pytestmark = [pytest.mark.slow, pytest.mark.extended]

EARLIER = peer_releases()[0].version
PAGE_USERS = {"ben@acme": "n1", "cem@acme": "r1"}
"""The users for whom the delegate requests tokens, and the servers that issue them."""
ROOM = """
from cluster import Document, anyone, field

class Room(Document, on_missing="create"):
    gate = anyone
    topic: str = field.public("")
"""


async def test_a_secure_cluster_with_routers_is_upgraded_rolled_back_and_upgraded_for_good(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    async with operated_cluster(EARLIER, tmp_path, monkeypatch, "shop@acme") as live:
        await live.deploy_source("room", ROOM)
        async with Load(live, [KEY], clients=2, in_flight=1) as load:
            await live.switch(load, "n1", "r1")
            await live.moot("access", "grant", "shop@acme", "delegate:acme", "--reason", "the web shop")
            await check_mixed(live, load)
            await live.switch(load, "n2")
            await live.moot("node", "finish-upgrade", code=4)
            await check_mixed(live, load)
            await live.switch(load, "n3", "r2")
            await live.check(cluster.__version__)

            assert not json.loads(await live.moot("shards", "retired", "list", "--json"))["retired_copies"]
            await live.switch(load, "n1", "r1", "n2", "n3", "r2")
            await live.check(EARLIER)
            await check_page_tokens(live)

            await live.switch(load, "r1", "n1", "n2", "n3")
            await check_earlier_router(live)
            await live.switch(load, "r2")
            await live.moot("node", "finish-upgrade")
            await load.flows()
            await check_page_tokens(live)
            await load.settle()
            print(f"{await load.verify()} writes acknowledged, longest pause {load.longest_pause_ms:.0f} ms")
        await live.check(cluster.__version__)


async def check_mixed(live: OperatedCluster, load: Load) -> None:
    """Check a cluster in which n1 and r1 are upgraded, and n3 and r2 are not."""
    new, old = live.nodes[0], live.nodes[2]

    async def issue(server: LocalNode, user: str) -> str:
        async with live.client(server, principal="shop@acme") as shop:
            return str((await shop.admin("CreateToken", principal=user, duration_ms=3_600_000, spaces=["room"])).token)

    for user, name in PAGE_USERS.items():
        live.tokens[user] = await until(partial(issue, live.local.find(name), user), f"{name} knows the delegate")
    await check_page_tokens(live)
    for leader in (new, old):
        await live.lead(leader)
        await live.kill(leader)
        await load.flows()
        await load.watches_advance()
        await live.start(leader)
        await live.healthy()


async def check_earlier_router(live: OperatedCluster) -> None:
    """While only r2 is not upgraded, neither `finish-upgrade` nor a deployment makes the cluster reject it."""

    async def is_listed() -> None:
        routers = json.loads(await live.moot("nodes", "--json"))["routers"]
        assert [each["version"] for each in routers] == [cluster.__version__, EARLIER]

    await soon(is_listed)
    await live.moot("node", "finish-upgrade", code=4)
    await live.moot("node", "finish-upgrade", "--only-nodes", code=4)
    await live.moot("space", "deploy", "hall", str(LEDGER), code=4)
    async with live.client(live.local.find("r2")) as client:
        await until(lambda: client.read("room", KEY), "the earlier router serves")


async def check_page_tokens(live: OperatedCluster) -> None:
    """A delegate's token works only for its space. One from a router works only at routers."""
    assert "delegate" in await live.moot("access", "list")
    for (user, issuer), server in product(PAGE_USERS.items(), live.local.servers):
        if server.is_router or not live.local.find(issuer).is_router:
            async with live.client(server, principal=user) as page:
                await page.read("room", KEY)
                with pytest.raises(PermissionDenied):
                    await page.read(SPACE, KEY)
                with pytest.raises(PermissionDenied):
                    await page.admin("CreateToken", principal=user, duration_ms=60_000, spaces=["room"])
        else:
            with pytest.raises(Unauthenticated):
                await live.client(server, principal=user).__aenter__()
