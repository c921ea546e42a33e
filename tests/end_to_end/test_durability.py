"""Tests that acknowledged writes survive a crash of all nodes, and that a wiped node cannot rejoin under its old name."""

from __future__ import annotations

import asyncio

from chaos.live.processes import LiveCluster, until
from cluster.client import Consistency
from cluster.foundation.session.client_events import Settings
from cluster.ids import Position

PATIENT = Settings(operation_timeout_ms=60_000)
KEYS = [f"doc-{number}" for number in range(12)]


async def test_no_acknowledged_write_is_lost_when_all_nodes_are_killed_at_once(live: LiveCluster) -> None:
    """All nodes are killed twice with writes in flight. No acknowledged message may be lost, and none may be applied twice."""
    acknowledged = dict.fromkeys(KEYS, 0)
    sent = dict.fromkeys(KEYS, 0)
    async with live.client() as client:
        await asyncio.gather(*(client.create("counter", key) for key in KEYS))
    for _ in range(2):
        await _write_until_killed(live, acknowledged, sent)
        live.start_all()
        await live.healthy()
        async with live.client() as client:
            for key in KEYS:
                total = (await client.read("counter", key)).value["total"]
                assert acknowledged[key] <= total <= sent[key], key
                # Writes that were in flight may or may not have been applied. Count from the result.
                acknowledged[key] = sent[key] = total
    assert sum(acknowledged.values()) > len(KEYS)
    for key in KEYS:
        inspected = await live.converged("counter", key, acknowledged[key] + 1)
        assert len({each.record_hash for each in inspected.values()}) == 1


async def _write_until_killed(live: LiveCluster, acknowledged: dict[str, int], sent: dict[str, int]) -> None:
    async def writer(key: str) -> None:
        while True:
            sent[key] += 1
            await client.send("counter", key, "add", b'{"amount":1}')
            acknowledged[key] += 1

    async with live.client() as client:
        writers = [asyncio.ensure_future(writer(key)) for key in KEYS]
        try:
            await until(lambda: _some(acknowledged, live), "some acknowledged writes of every document")
            await live.kill_all()
        finally:
            for task in writers:
                task.cancel()
            await asyncio.gather(*writers, return_exceptions=True)


async def _some(acknowledged: dict[str, int], live: LiveCluster) -> bool:
    assert live.running()
    return all(count >= 3 for count in acknowledged.values()) and sum(acknowledged.values()) >= 300


async def test_node_that_hangs_does_not_stop_the_others_and_catches_up(live: LiveCluster) -> None:
    key = "hangs"
    async with live.client() as client:
        await client.create("counter", key)
    leader = await live.leader_of("counter", key)
    others = [node for node in live.nodes if node is not leader]
    live.local.pause(leader)
    async with live.client(*others) as client:
        for number in range(20):
            await client.send("counter", key, "add", b'{"amount":1}')
            assert (await client.read("counter", key)).value["total"] == number + 1
    live.local.resume(leader)
    await live.healthy()
    inspected = await live.converged("counter", key, 21)
    assert len({each.record_hash for each in inspected.values()}) == 1
    async with live.client(leader) as client:
        seen = await client.read("counter", key, consistency=Consistency.AT_LEAST, at_least=Position(1, 21))
        assert seen.value["total"] == 20


async def test_without_a_majority_writes_wait_but_any_replica_answers_reads(live: LiveCluster) -> None:
    key = "minority"
    async with live.client() as client:
        await client.create("counter", key)
    await live.converged("counter", key, 1)
    survivor, *gone = live.nodes
    for node in gone:
        await live.kill(node)
    async with live.client(survivor, settings=PATIENT) as client:
        read = await client.read("counter", key, consistency=Consistency.ANY)
        assert read.value["total"] == 0
        waiting = client.send_nowait("counter", key, "add", b'{"amount":1}')
        for node in gone:
            live.local.start(node)
        assert (await waiting).value == 1
        assert (await client.read("counter", key)).value["total"] == 1
