"""Takes documents, programs and replicas through their lives on two nodes, and prints the dead cycles that remain.

    python -m tests.leaks.workloads

The nodes freeze the heap after every turn, so that even short-lived cycles are found. Unlike the check of the fixtures, this
one counts the cycles of authors and libraries too.
"""

from __future__ import annotations

import asyncio
import gc
import json
import tempfile
from collections import Counter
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
from cluster.node.node import Node
from cluster.node.watchdogs import gc_schedule
from cluster.shard.model.code import program_cache
from cluster.tools.rpc.consent import consenting
from tests.leaks.cycles import dead_cycles, free_retired, names_of
from tests.node.membership.founding import a_cluster, comes, prepared

SOURCE = Path(__file__).with_name("board.py").read_text()
ADDED = "    one: int = 0\n"
SPACE = "boards"
CACHE_BYTES = 8 << 20
SETTINGS = {"election_timeout_ms": 1_000, "replication_factor": 1, "cache_bytes_max": CACHE_BYTES}


def code(version: int, added: str) -> bytes:
    return bundle.from_source(SOURCE.replace("version=1", f"version={version}") + added).encode()


@dataclass
class Site:
    """The cluster under test."""

    nodes: list[Node]
    client: Client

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
    await consenting(site.client.admin, "DeleteSpace", space="drafts")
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


async def a_planted_leak(site: Site) -> None:
    knot: list[object] = []
    knot.append(knot)
    await rows(site)


WORKLOADS = (
    rows,
    failures,
    flows,
    evictions,
    inspections,
    deployments,
    moves_and_splits,
    a_planted_leak,
)


def leaked_cycles() -> Counter[str]:
    """Count the dead cycles in the whole heap by the names of their members, and free them."""
    free_retired()
    gc.unfreeze()
    found = Counter(map(names_of, dead_cycles()))
    while gc.collect():
        pass
    gc.freeze()
    return found


async def run(folder: Path) -> None:
    async with a_cluster(folder, **SETTINGS) as (first, join):
        second = prepared(folder / "n2", join=(join,), **SETTINGS)
        await second.start()
        async with connect(f"127.0.0.1:{first.config.client_port}", principal="ann@acme") as client:
            site = Site([first, second], client)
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
