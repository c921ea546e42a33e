"""Tests for maintenance mode: a rolling restart of all nodes while clients write."""

from __future__ import annotations

import asyncio
from pathlib import Path

import pytest

from chaos.live.load import LEDGER, Load
from chaos.live.processes import LiveCluster, until
from cluster.foundation.command_errors import Exit
from tests.end_to_end.clusters import moot_tells, run_moot

KEYS = [f"rolled-{number}" for number in range(2)]
DEAD_AFTER_MS = 6_000
"""The first node is stopped for longer: without maintenance its replicas would be rebuilt elsewhere. No node stands still for
so long by chance."""


async def holders(live: LiveCluster) -> dict[int, set[str]]:
    listed = await live.ask(live.running()[0], "ListShards")
    return {shard.shard_id: {replica.node_id for replica in shard.replicas} for shard in listed.shards}


async def one_is_missing(live: LiveCluster) -> bool:
    """Whether every running node knows that one is missing: any of them may decide what follows."""
    answers = [await live.ask(node, "GetStatus") for node in live.running()]
    return all(answer.nodes_alive < answer.nodes_total for answer in answers)


@pytest.mark.extended
async def test_every_node_is_restarted_in_turn_and_nothing_is_lost_or_moved(tmp_path: Path) -> None:
    settings: dict[str, str | int] = {"placement_dead_after_ms": DEAD_AFTER_MS, "placement_warm_up_ms": 2_000}
    async with LiveCluster(tmp_path / "cluster", 4, shards=4, settings=settings) as live:
        await live.deploy("ledger", LEDGER)
        assert (await run_moot(live, "status", "--wait-healthy")).code == Exit.DONE
        before = await holders(live)
        async with Load(live, KEYS) as load:
            for node in live.nodes:
                taken = await run_moot(live, "node", "maintenance", node.node_id, "--for", "10m")
                assert taken.code == Exit.DONE, taken.out + taken.err
                assert taken.json["shards_led"] == []
                other = next(each for each in live.nodes if each is not node)
                second = await run_moot(live, "node", "maintenance", other.node_id)
                assert (second.code, second.json["error"]["reason"]) == (Exit.REFUSED, "UNDER_MAINTENANCE")
                assert await asyncio.to_thread(live.local.stop, node)
                await load.flows()
                if node is live.nodes[0]:
                    await until(lambda: one_is_missing(live), "the others notice")
                    await asyncio.sleep(DEAD_AFTER_MS / 1000 + 2)  # no replica may move in this time
                    shown = await moot_tells(live, "status", that=lambda told: told["maintenance"] and told["placement"])
                    assert shown.json["maintenance"]["node_id"] == node.node_id
                    assert (shown.code, shown.json["placement"]["moves_running"]) == (Exit.NO, 0)
                live.local.start(node)
                well = await run_moot(live, "status", "--wait-healthy", "--timeout", "60")
                assert well.code == Exit.DONE, well.out
                ended = await run_moot(live, "node", "maintenance", node.node_id, "--end")
                assert (ended.code, ended.json["maintenance"]) == (Exit.DONE, None), ended.out
            await load.flows()
            await load.settle()
            assert await load.verify() > 0
        assert await holders(live) == before


async def test_maintenance_is_refused_for_a_node_that_a_shard_needs(tmp_path: Path) -> None:
    async with LiveCluster(tmp_path / "cluster", 3, shards=1, settings={"placement": "off"}) as live:
        first, second, third = live.nodes
        assert (await run_moot(live, "node", "maintenance", first.node_id, "--dry-run")).code == Exit.DONE
        await live.kill(third)

        await until(lambda: one_is_missing(live), "the others notice")
        refused = await run_moot(live, "node", "maintenance", second.node_id)
        assert (refused.code, {each["lacks"] for each in refused.json["blockers"]}) == (Exit.REFUSED, {"quorum"}), refused.out
        assert refused.json["maintenance"] is None
        of_the_dead = ("node", "maintenance", third.node_id)
        for length in ("5m", "10m"):  # the second time extends it
            taken = await run_moot(live, *of_the_dead, "--for", length)
            assert (taken.code, taken.json["maintenance"]["node_id"]) == (Exit.DONE, third.node_id), taken.out
        for last in (["--end"], ["--for", "2s"]):
            assert (await run_moot(live, *of_the_dead, *last)).code == Exit.DONE

        async def over() -> bool:
            answer = await live.ask(first, "GetStatus")
            return not answer.HasField("maintenance")

        await until(over, "it ends by itself")
