"""Runs workloads on two real nodes and a router, and prints the reference cycles that they leave in the frozen heap.

    python -m tests.node.garbage.workloads

The nodes freeze the heap after every turn, so that even short-lived cycles are found.
"""

from __future__ import annotations

import asyncio
import json
import os
import tempfile
import time
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from dataclasses import dataclass
from pathlib import Path
from unittest.mock import patch

import uvloop

from cluster.client import Client, connect
from cluster.documents.deploy import bundle
from cluster.documents.deploy.loader import is_loaded
from cluster.errors import ClusterError
from cluster.foundation.session.identity import new_identity
from cluster.node.node import Node
from cluster.node.watchdogs import gc_schedule
from cluster.shard.model.code import program_cache
from cluster.tools.local.ports import choose_ports
from tests.node.garbage.cycles import leaked_cycles
from tests.node.membership.founding import a_cluster, comes, prepared
from tests.node.routers import a_router
from tests.router.http_serving import Browser
from tests.router.live_serving import HELLO, socket

SOURCE = Path(__file__).with_name("board.py").read_text()
ADDED = "    one: int = 0\n"
SPACE = "boards"
CACHE_BYTES = 8 << 20
SETTINGS = {"election_timeout_ms": 1_000, "replication_factor": 1, "cache_bytes_max": CACHE_BYTES}


def code(version: int, added: str) -> bytes:
    return bundle.from_source(SOURCE.replace("version=1", f"version={version}") + added).encode()


@dataclass
class Site:
    """The cluster under test. ports: the client ports of the nodes and the router."""

    nodes: list[Node]
    ports: list[int]
    client: Client
    visitors: list[Client]
    """Closed clients stay referenced, because their garbage is not the nodes'."""

    async def deploy(self, space: str = SPACE, version: int = 1, added: str = "") -> None:
        await self.client.admin("DeploySpace", space=space, bundle=code(version, added))

    async def send(self, key: str, channel: str, **payload: object) -> None:
        await self.client.send(SPACE, key, channel, payload)


@asynccontextmanager
async def failing() -> AsyncIterator[None]:
    """Like `pytest.raises`, which would itself keep the exception in a cycle."""
    try:
        yield
    except ClusterError:
        return
    raise AssertionError("the call succeeded")


def hello() -> object:
    return HELLO | {"open": {"session": new_identity(time.time_ns() // 1_000_000, os.urandom(10)).hex()}}


async def rows(site: Site) -> None:
    for channel in ("fill", "fill", "tangle", "drop"):
        await site.send("rows", channel)


async def failures(site: Site) -> None:
    await site.send("failures", "fill")
    calls = [("drop", {"fails": True}), ("store_twice", {}), ("tangle", {"forever": True}), ("fill", {"x": 1}), ("none", {})]
    for channel, payload in calls:
        async with failing():
            await site.send("failures", channel, **payload)
    async with failing():
        await site.client.read("none", "none")
    async with failing():
        await site.client.admin("GetSpace", space="none")


async def flows(site: Site) -> None:
    await site.send("flows", "fill")
    await site.send("flows", "start", given={"id": 1, "notes": [{"tags": ["a"]}]})
    async with site.client.watch(SPACE, "flows") as watch:
        async for change in watch:
            if change.view["top"] is None:
                break
    await site.send("flows", "burn")


async def grpc_viewers(site: Site) -> None:
    for port in site.ports:
        await site.send("grpc", "fill")
        async with connect(f"127.0.0.1:{port}", principal=f"p{port}@acme") as client, client.watch(SPACE, "grpc") as watch:
            site.visitors.append(client)
            await anext(watch)
            watch.present({"at": [1]})
            file = await client.upload(SPACE, "grpc", bytes(300_000))
            await client.send(SPACE, "grpc", "attach", {"file": file})
            await client.send(SPACE, "grpc", "drop")
            await anext(watch)
            assert [key async for key in client.list(SPACE)]


async def web_viewers(site: Site) -> None:
    for port in site.ports:
        await site.send("web", "fill")
        async with socket(port, first=hello()) as page:
            page.send({"operations": [{"id": 1, "document": {"space": SPACE, "key": "web"}, "watch": {}}]})
            await page.reply(1)
            browser = Browser(port, None)
            for path in ("size", "-watch"):
                assert (await browser.get(f"/{SPACE}/web/{path}")).status == 200
            assert (await browser.post(f"/{SPACE}/web/visit")).status == 204
            await site.send("web", "drop")
            assert (await browser.get(f"/{SPACE}/web/size")).status == 500
            assert (await browser.get("/none/none/none")).status == 404
        async with socket(port, first=hello()) as page:
            page.frame(b"{}", masked=False)
            await page.refusal(1002)


async def evictions(site: Site) -> None:
    for key in "abcdefab":
        await site.send(key, "fill", ballast=CACHE_BYTES // 4)
        await site.client.read(SPACE, key)
    await site.send("a", "burn")


async def inspections(site: Site) -> None:
    for method in ("GetStatus", "ListNodes", "ListShards", "GetCounters", "GetDiagnostics", "Checkpoint"):
        await site.client.admin(method)
    for method in ("InspectDocument", "ReadHistory"):
        await site.client.admin(method, document={"space": SPACE, "key": "rows"})


async def deployments(site: Site) -> None:
    for version in range(2, 6):
        await site.deploy("drafts", version, ADDED)
        await site.client.send("drafts", "a", "fill")
        await site.client.read("drafts", "a")
    for added in ("    one: str = ''\n", "    one: complex = 0\n"):
        async with failing():
            await site.deploy("drafts", 6, added)
    await site.client.admin("DeleteSpace", space="drafts")
    await comes(lambda: not is_loaded(bundle.code_hash(code(2, ADDED))))


async def moves_and_splits(site: Site) -> None:
    shard = site.nodes[0].core.routing.shard_of(SPACE, "rows")
    target, source = sorted(site.nodes, key=lambda node: shard in node.core.replicas)
    async with site.client.watch(SPACE, "rows") as watch:
        await anext(watch)
        await site.client.admin("MoveReplica", shard_id=shard, from_node=source.node, to_node=target.node)
        await comes(lambda: shard not in source.core.replicas)
        before = len(target.core.replicas)
        await site.client.admin("SplitShard", shard_id=shard)
        await comes(lambda: len(target.core.replicas) > before)
        await rows(site)


async def peer_reconnections(site: Site) -> None:
    first, second = site.nodes
    first.transport.disconnect(second.node)
    first.transport.connect(second.node, "127.0.0.1", second.config.peer_port)
    await grpc_viewers(site)


async def unreachable_peers(site: Site) -> None:
    transport = site.nodes[0].transport
    transport.connect("n3", "127.0.0.1", choose_ports(1, 1)[0][0])
    await comes(lambda: transport._links["n3"].reported_dead)
    transport.disconnect("n3")


async def a_planted_leak(site: Site) -> None:
    knot: list[object] = []
    knot.append(knot)
    await rows(site)


WORKLOADS = (
    rows,
    failures,
    flows,
    grpc_viewers,
    web_viewers,
    peer_reconnections,
    unreachable_peers,
    evictions,
    inspections,
    deployments,
    moves_and_splits,
    a_planted_leak,
)


async def run(folder: Path) -> None:
    async with a_cluster(folder, **SETTINGS) as (first, join), a_router(join) as (router, _):
        second = prepared(folder / "n2", join=(join,), **SETTINGS)
        await second.start()
        ports = [each.config.client_port for each in (first, second, router)]
        async with connect(f"127.0.0.1:{ports[0]}", principal="ann@acme") as client:
            site = Site([first, second], ports, client, [])
            await site.deploy()
            leaked_cycles()
            for workload in WORKLOADS:
                async with asyncio.timeout(120):
                    await workload(site)
            print(json.dumps(leaked_cycles()))
        await second.stop()


if __name__ == "__main__":
    with (
        tempfile.TemporaryDirectory() as folder,
        patch.object(gc_schedule, "YOUNG_EVERY_MS", 0),
        patch.object(program_cache, "PROGRAMS_MAX", 2),
    ):
        uvloop.run(run(Path(folder)))
