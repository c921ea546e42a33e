"""Tests for unsafe recovery after two of three nodes are permanently lost.

The operator continues from the survivor, and the archive supplies the entries that it missed.
"""

from __future__ import annotations

import shutil
import time
from pathlib import Path

import pytest

from chaos.live.processes import LiveCluster, until
from cluster.foundation.command_errors import Exit
from cluster.foundation.session.client_events import Settings
from cluster.shard.model.epochs import EPOCHS_SKIPPED
from cluster.tools.local.examples import example
from cluster.tools.local.local_cluster import LocalNode
from tests.end_to_end.clusters import moot_tells, run_moot

SETTINGS: dict[str, str | int] = {"placement_dead_after_ms": 3_000, "placement_balance_after_ms": 3_000}
LOST = ("--lost", "n2,n3", "--reason", "two disks died")


async def ends(live: LiveCluster, node: LocalNode) -> str:
    """Wait until a node ends by itself. Returns the end of its log."""

    async def ended() -> bool:
        return live.local.state(node) == "stopped"

    await until(ended, f"{node.node_id} ends")
    return live.local.log_path(node).read_text()[-3_000:]


async def dead(live: LiveCluster, *nodes: LocalNode) -> None:
    """Wait until the other nodes have declared these nodes dead."""

    names = {node.node_id for node in nodes}
    await moot_tells(
        live, "nodes", that=lambda told: {row["node_id"] for row in told["nodes"] if row["state"] == "dead"} == names
    )


async def lose_all_but(live: LiveCluster, survivor: LocalNode, keys: list[str]) -> None:
    """Let each document take a message that the survivor does not hear of. When these are archived, kill the others."""
    await live.kill(survivor)
    others = [node for node in live.nodes if node is not survivor]
    async with live.client(others[0], settings=Settings(operation_timeout_ms=60_000)) as client:
        for key in keys:
            await client.send("counter", key, "add", {"amount": 10})

    async def archived() -> bool:
        return not any([(await live.ask(node, "GetStatus")).archive.lag_ms for node in others])

    await until(archived, "the archive has everything")
    for node in others:
        await live.kill(node)
    live.local.start(survivor)
    await until(lambda: live.ask(survivor, "GetStatus"), "the survivor serves")


@pytest.mark.slow
async def test_a_recovery_without_further_options_keeps_the_writes_that_only_the_archive_has(tmp_path):
    (archive := tmp_path / "archive").mkdir()
    async with LiveCluster(tmp_path / "cluster", 3, shards=1, settings={"archive": str(archive)}) as live:
        await live.deploy("counter", example("counter"))
        n1, n2, n3 = live.nodes
        async with live.client(n1, settings=Settings(operation_timeout_ms=60_000)) as client:
            await client.create("counter", "a")
            await client.send("counter", "a", "add", {"amount": 10})
            await live.converged("counter", "a", 2)
            await lose_all_but(live, n1, ["a"] * 9)
            await dead(live, n2, n3)

            done = await run_moot(live, "shards", "recover", "--unsafe", *LOST)
            assert done.code == Exit.DONE, done.out
            assert (await client.send("counter", "a", "add", {"amount": 1})).payload == b"101"


@pytest.mark.extended
async def test_one_of_three_nodes_recovers_all_shards_and_gets_new_replicas(tmp_path: Path) -> None:
    archive = tmp_path / "archive"
    archive.mkdir()
    settings = {**SETTINGS, "archive": str(archive), "archive_every_ms": 100}
    async with LiveCluster(tmp_path / "cluster", 3, shards=3, settings=settings) as live:
        await live.deploy("counter", example("counter"))
        n1, n2, n3 = live.nodes
        async with live.client(n1, settings=Settings(operation_timeout_ms=60_000)) as client:
            keys = [f"kept-{number}" for number in range(6)]
            for key in keys:
                await client.create("counter", key)
                assert (await client.send("counter", key, "add", {"amount": 5})).payload == b"5"
                await live.converged("counter", key, 2)
            await lose_all_but(live, n1, keys)
            await dead(live, n2, n3)
            stuck = [{"shard": shard, "missing": ["n2", "n3"]} for shard in range(4)]
            await moot_tells(live, "shards", "list", that=lambda told: told["without_quorum"] == stuck)
            refused = await run_moot(live, "shards", "recover", "--unsafe", "--lost", "n2", "--reason", "one disk died")
            assert (refused.code, refused.json["error"]["reason"]) == (Exit.REFUSED, "LOSS_INCOMPLETE")
            planned = await run_moot(live, "shards", "recover", *LOST, "--dry-run")
            assert (planned.code, planned.json["done"]) == (Exit.DONE, False)
            began_s = int(time.time())
            done = await run_moot(live, "shards", "recover", "--unsafe", *LOST, "--consent", planned.json["digest"])
            assert done.code == Exit.DONE, done.out
            assert {each["shard"]: each["source"] for each in done.json["shards"]} == dict.fromkeys(range(4), "n1")
            for key in keys:  # the client continues its old session
                assert (await client.send("counter", key, "add", {"amount": 1})).payload == b"16"
        (kept,) = (await run_moot(live, "shards", "recover", "--list")).json["recoveries"]
        assert (kept["lost"], kept["reason"]) == (["n2", "n3"], "two disks died")
        await restart_lost_nodes(live, n2, n3)
        await replace_lost_nodes(live, n2, n3)
        for key in keys:
            held = await live.converged("counter", key, 3)
            assert len(held) == 3
            (epoch,) = {each.position.epoch for each in held.values()}
            timeline, within = divmod(epoch, EPOCHS_SKIPPED)
            assert (timeline >= began_s, within) == (True, 1), "the clock numbers the new timeline"


async def restart_lost_nodes(live: LiveCluster, *lost: LocalNode) -> None:
    """Start the lost nodes with their old data. They must stop by themselves. Then delete their data."""
    for node in lost:
        live.local.start(node)
    for node in lost:
        assert "NODE_REMOVED" in await ends(live, node)
    for node in lost:
        shutil.rmtree(live.local.directory(node) / "data", ignore_errors=True)


async def replace_lost_nodes(live: LiveCluster, *gone: LocalNode) -> None:
    """Add two new nodes, and wait until every shard has three replicas again."""
    for node in gone:
        live.local.forget(node)
    for node in (live.local.add(), live.local.add()):
        live.local.start(node)

    async def settled() -> bool:
        rows = (await moot_tells(live, "shards", "list", that=bool)).json["shards"]
        return all(sorted(row["roles"].values()) == ["leader", "voter", "voter"] for row in rows)

    await until(settled, "three replicas of everything", 90)
