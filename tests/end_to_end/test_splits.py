"""Tests for shard splits while clients write: manual splits while the leader is killed, and automatic splits."""

from __future__ import annotations

import asyncio
from pathlib import Path
from typing import Any

import pytest

from chaos.live.load import LEDGER, SPACE, Load
from chaos.live.processes import LiveCluster, until
from cluster.errors import ClusterError
from cluster.foundation.command_errors import Exit
from tests.end_to_end.clusters import moot_tells, run_moot, soon

KEYS = [f"ledger-{number}" for number in range(6)]
DOCUMENTS = 150


async def where(live: LiveCluster, key: str) -> Any:
    return await live.ask(live.running()[0], "Where", document={"space": SPACE, "key": key})


async def settled(live: LiveCluster) -> bool:
    """Whether placement has nothing left to do."""
    for node in live.running():
        try:
            answer = await live.ask(node, "ExplainPlacement")
        except ClusterError:
            continue
        return bool(answer.settled)
    return False


@pytest.mark.extended
async def test_an_operator_splits_a_shard_while_clients_write_and_its_leader_is_killed(tmp_path: Path) -> None:
    async with LiveCluster(tmp_path / "cluster", 3, shards=1, settings={"placement": "off"}) as live:
        await live.deploy(SPACE, LEDGER)
        async with Load(live, KEYS, clients=2) as load:
            first = await run_moot(live, "shards", "split", "1", "--timeout", "60")
            assert first.code == Exit.DONE, first.out
            assert (first.json["child"], first.json["divided"], first.json["changed"]) == (2, True, True)

            async def the_map_has_it() -> None:
                for key in KEYS:
                    found = await where(live, key)
                    assert found.shard.shard_id == (2 if found.hash >= first.json["at"] else 1)

            await soon(the_map_has_it)
            await load.flows()
            print(f"\n  split in {first.json['took_ms']:.0f} ms; longest pause of a ledger {load.longest_pause_ms:.0f} ms")
            again = await run_moot(live, "shards", "split", "1", "--at", f"{first.json['at']:08x}")
            assert (again.json["child"], again.json["changed"]) == (2, False), "repeating the command changes nothing"

            planned = await run_moot(live, "shards", "split", "2", "--no-wait")
            assert planned.json["child"] == 3, planned.out
            leader = next(node for node in live.nodes if node.node_id == planned.json["leader"])
            await live.kill(leader)
            second = await run_moot(live, "shards", "split", "2", "--at", f"{planned.json['at']:08x}", "--timeout", "60")
            assert second.code == Exit.DONE, second.out
            live.local.start(leader)
            await load.flows()
            await load.settle()
            assert await load.verify() > 0
        for key in KEYS:
            inspected = await live.converged(SPACE, key, 1)
            assert len({each.record_hash for each in inspected.values()}) == 1
        listed = await moot_tells(live, "shards", "list", that=lambda told: len(told["shards"]) == 4)
        ends = sorted((row["hash_begin"], row["hash_end"]) for row in listed.json["shards"] if row["shard"])
        assert [begin for begin, _ in ends] == [0, *(end for _, end in ends[:-1])], "every hash has one owner"


@pytest.mark.extended
async def test_a_large_shard_is_split_and_balanced_automatically(tmp_path: Path) -> None:
    settings: dict[str, str | int] = {"placement_split_documents": 100, "placement_balance_after_ms": 2_000}
    async with LiveCluster(tmp_path / "cluster", 4, shards=1, settings=settings) as live:
        await live.deploy(SPACE, LEDGER)
        async with live.client(*live.nodes) as client:
            await asyncio.gather(*(client.create(SPACE, f"grown-{number}") for number in range(DOCUMENTS)))

            async def is_split() -> bool:
                return len((await live.ask(live.running()[0], "ListShards")).shards) > 2

            async def is_transferred() -> bool:
                return bool((await live.ask(live.running()[0], "TransferLeader", shard_id=1)).done)

            # A leader that counted the documents halfway through would not count them again for a minute.
            await until(is_transferred, "the shard has a new leader")
            await until(is_split, "the shard is split", 60)
            await until(lambda: halves_are_spread(live), "both halves are where they should be", 60)
            for number in range(DOCUMENTS):
                assert (await client.read(SPACE, f"grown-{number}")).value["entries"] == [0]


async def halves_are_spread(live: LiveCluster) -> bool:
    """Whether placement has nothing left to do, and every node has a part of the two shards. A node that was slow for a moment
    gets its part later."""
    if not await settled(live):
        return False
    listed = await moot_tells(live, "shards", "list", that=lambda told: len(told["shards"]) > 2)
    halves = [row for row in listed.json["shards"] if row["shard"]]
    assert len(halves) == 2
    held = [sum(node.node_id in row["replicas"] for row in halves) for node in live.nodes]
    return max(held) - min(held) <= 1 and len({row["leader"] for row in halves}) == 2
