"""Tests for automatic placement on real nodes under load: replicas leave dead nodes, and leadership leaves full disks."""

from __future__ import annotations

import asyncio
import shutil
from pathlib import Path
from typing import Any

import pytest

from chaos.live.load import LEDGER, Load
from chaos.live.processes import LiveCluster, until
from cluster.errors import ClusterError
from cluster.foundation.command_errors import Exit
from cluster.foundation.session.client_events import Settings
from tests.end_to_end.clusters import moot_tells, run_moot, soon

DEAD_AFTER_MS = 3_000
SETTINGS: dict[str, str | int] = {"placement_dead_after_ms": DEAD_AFTER_MS, "placement_balance_after_ms": 3_000}


async def placement(live: LiveCluster) -> Any:
    """What the leader of shard 0 says about placement; None if there is no leader."""
    for node in live.running():
        try:
            return await live.ask(node, "ExplainPlacement")
        except ClusterError:
            continue
    return None


async def settled(live: LiveCluster) -> bool:
    answer = await placement(live)
    return answer is not None and answer.settled


@pytest.mark.extended
async def test_replicas_of_a_dead_node_are_rebuilt_while_clients_write(tmp_path: Path) -> None:
    """`tests/node/core/placement` checks, in simulated time, that the rebuild does not start early."""
    async with LiveCluster(tmp_path / "cluster", 5, shards=4, settings=SETTINGS) as live:
        await live.deploy("ledger", LEDGER)
        async with Load(live, [f"rebuilt-{number}" for number in range(3)]) as load:
            await until(lambda: settled(live), "the replicas are where they should be")
            answer = await until(lambda: placement(live), "a controller")
            dead = next(node for node in live.nodes if node.node_id != answer.node_id)
            await live.kill(dead)
            await until(lambda: _left(live, dead.node_id), f"nothing is on {dead.node_id} any more", 90)
            await until(lambda: settled(live), "the replicas are where they should be", 60)
            await load.flows()
            await load.settle()
            assert await load.verify() > 0

        async def commands_show_it() -> None:
            listed = await moot_tells(live, "shards", "list", that=bool)
            for row in listed.json["shards"]:
                assert dead.node_id not in row["replicas"]
                assert len(row["replicas"]) == (3 if row["shard"] else 4)
                assert set(row["roles"].values()) == {"leader", "voter"}

        await soon(commands_show_it)
        await moot_tells(live, "status", that=lambda told: told["failures_tolerated"] and not told["shards_under_replicated"])

        live.local.start(dead)
        waited = await run_moot(live, "status", "--wait-healthy", "--timeout", "90")
        assert waited.code == Exit.DONE, waited.out
        assert waited.json["placement"]["settled"]
        await until(lambda: _evened_out(live), "the node that came back holds its share", 90)


async def _left(live: LiveCluster, name: str) -> bool:
    answer = await live.ask(live.running()[0], "ListShards")
    return all(replica.node_id != name for shard in answer.shards for replica in shard.replicas)


async def _evened_out(live: LiveCluster) -> bool:
    answer = await placement(live)
    counts = [node.replicas for node in answer.nodes] if answer is not None else []
    return len(counts) == 5 and max(counts) - min(counts) <= 2 and min(counts) > 0


@pytest.mark.extended
async def test_frozen_shards_do_not_move_and_shards_why_says_so(tmp_path: Path) -> None:
    async with LiveCluster(tmp_path / "cluster", 4, shards=2, settings=SETTINGS) as live:
        await until(lambda: settled(live), "the replicas are where they should be")
        await until(lambda: _says_settled(live), "`moot shards why` says that too")
        frozen = await run_moot(live, "shards", "freeze")
        assert frozen.json == {"frozen": True, "frozen_shards": [], "changed": True}
        assert not (await run_moot(live, "shards", "freeze")).json["changed"]
        answer = await until(lambda: placement(live), "a controller")
        listed = await live.ask(live.nodes[0], "ListShards")
        held = {replica.node_id for shard in listed.shards if shard.shard_id == 1 for replica in shard.replicas}
        dead = next(node for node in live.nodes if node.node_id != answer.node_id and node.node_id in held)
        await live.kill(dead)
        await until(lambda: _says(live, "placement is frozen"), "why says that placement is frozen")
        await asyncio.sleep(2 * DEAD_AFTER_MS / 1000)
        assert not await _left(live, dead.node_id)
        one = await run_moot(live, "shards", "freeze", "1")
        assert one.json["frozen_shards"] == [1]
        thawed = await run_moot(live, "shards", "thaw")
        assert thawed.json == {"frozen": False, "frozen_shards": [1], "changed": True}
        await until(lambda: _holds_only(live, dead.node_id, 1), "all but the frozen shard have left", 60)
        why = await moot_tells(
            live, "shards", "why", "1", that=lambda told: [row["state"] for row in told["shards"]] == ["frozen"]
        )
        assert why.code == Exit.NO
        unknown = await run_moot(live, "shards", "freeze", "99")
        assert (unknown.code, unknown.json["error"]["reason"]) == (Exit.REFUSED, "UNKNOWN_SHARD")


async def _says_settled(live: LiveCluster) -> bool:
    return (await run_moot(live, "shards", "why")).code == Exit.DONE


async def _says(live: LiveCluster, text: str) -> bool:
    answer = await placement(live)
    return answer is not None and text in answer.standstill


async def _holds_only(live: LiveCluster, name: str, shard: int) -> bool:
    answer = await live.ask(live.running()[0], "ListShards")
    held = [each.shard_id for each in answer.shards if any(replica.node_id == name for replica in each.replicas)]
    return held == [shard]


async def test_a_node_with_free_space_leads_when_the_disk_of_the_leader_is_full(tmp_path: Path) -> None:
    async with LiveCluster(tmp_path / "cluster", 3, shards=1) as live:
        await live.deploy("ledger", LEDGER)
        async with live.client(settings=Settings(operation_timeout_ms=60_000)) as client:
            await client.create("ledger", "a")
            full = live.nodes[0]
            await asyncio.to_thread(live.local.stop, full)
            # More than there is, but not twice as much: then the storage engine would not open.
            live.local.configure(full, disk_free_bytes_min=shutil.disk_usage(tmp_path).free * 3 // 2)
            live.local.start(full)

            async def leads() -> bool:
                return (await run_moot(live, "shards", "transfer", "1", "--to", full.node_id)).code == Exit.DONE

            await until(leads, "the full node leads")
            await client.send("ledger", "a", "append", {"number": 1})
            assert await live.leader_of("ledger", "a") != full
