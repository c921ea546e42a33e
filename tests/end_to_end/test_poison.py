"""Tests for poison commands on real nodes.

A command that crashes every node is aborted automatically. One that halts every replica is isolated by an operator while other
shards continue.

The test hooks `poison_hook` and `halt_hook` simulate bugs in Moot.
"""

from __future__ import annotations

import asyncio
from collections import Counter
from contextlib import suppress
from pathlib import Path
from typing import Any

import pytest

from chaos.live.processes import LiveCluster, until
from chaos.live.tasks import meanwhile
from cluster.errors import BudgetExceeded, ClusterError, DocumentFrozen, OutcomeUnknown, Unavailable
from cluster.foundation.session.client_events import Settings
from cluster.ids import DocumentId
from cluster.node.watchdogs.poison import ENDINGS_TO_SUSPECT, HOOK_EXIT_CODE
from cluster.replay.verify import replay
from cluster.shard.faults.halted import UNSAFE_ISOLATION_EPOCHS
from cluster.tools.admin.history import exported_history
from cluster.tools.local.examples import example
from cluster.tools.rpc.calls import ClusterAccess
from cluster.tools.status.status import overview_data
from tests.cli.terminal import called

MARKER = "the-poison"
SHARDS = 4
EPOCH = 2 + UNSAFE_ISOLATION_EPOCHS
"""Of the document after its command was isolated while a node was down."""
SEND_TIMEOUT_MS = 3_000


async def test_a_command_that_crashes_every_node_is_aborted(folder: Path) -> None:
    async with LiveCluster(folder, shards=1, settings={"poison_hook": MARKER}) as live:
        await live.deploy("counter", example("counter"))
        deaths = Counter[str]()
        async with meanwhile(_supervise(live, deaths)), live.client(settings=Settings(operation_timeout_ms=120_000)) as client:
            await client.create("counter", "victim")
            with pytest.raises(BudgetExceeded) as aborted:
                await client.send("counter", "victim", "put", {"value": MARKER})
            assert aborted.value.details["limit"] == "crash"
            assert (await client.send("counter", "victim", "add", {"amount": 1})).value == 1
            await live.converged("counter", "victim", 3)
        assert max(deaths.values()) == ENDINGS_TO_SUSPECT, "no node dies a third time"


@pytest.mark.extended
async def test_a_command_halts_its_shard_until_an_operator_isolates_it(folder: Path) -> None:
    async with LiveCluster(folder, shards=SHARDS, settings={"halt_hook": MARKER}) as live:
        await live.deploy("counter", example("counter"))
        async with live.client() as client:
            await asyncio.gather(*(client.create("counter", f"k{number}") for number in range(12)))
        victim, neighbour, elsewhere = await _three_documents(live)
        async with meanwhile(_poison(live, victim)):
            place = await until(lambda: _halted_everywhere(live), "the shard is halted on every node, with its place")

        async with live.client() as client:
            assert (await client.send("counter", elsewhere, "add", b'{"amount":2}')).value == 2, "other shards serve"
        with pytest.raises((Unavailable, OutcomeUnknown)):
            await _send_briefly(live, neighbour)

        assert place is not None
        away = live.nodes[-1]
        live.local.kill(away)
        await _isolate(live, *place)
        live.local.start(away)
        await until(lambda: _nothing_halted(live), "no shard is halted any more")
        async with live.client() as client:
            assert (await client.send("counter", neighbour, "add", b'{"amount":3}')).value >= 3, (
                "other documents of the shard continue"
            )
            with pytest.raises(DocumentFrozen):
                await client.send("counter", victim, "add", b'{"amount":1}')
            assert (await client.read("counter", victim)).value["value"] == "", "the poisoned command wrote nothing"
            await live.converged("counter", victim, 2)  # any replica may answer
            log: Any = await client.admin("ReadHistory", document={"space": "counter", "key": victim})
            assert ([command.code for command in log.commands], list(log.epochs)) == (["POISONED"], [1, EPOCH])
        inspected = await live.converged("counter", victim, 2)
        assert len({each.record_hash for each in inspected.values()}) == 1
        assert all(each.frozen for each in inspected.values())
        assert (await overview_data([live.place(node) for node in live.nodes]))["frozen"] == [f"counter/{victim}"]
        await _repair(live, victim)
        async with live.client() as client:
            assert (await client.send("counter", victim, "add", b'{"amount":1}')).value == 8, "repaired and thawed"
        verdict = replay(
            await exported_history(
                ClusterAccess(live.addresses, lambda who: {"principal": "ops@local"}).routes, DocumentId("counter", victim)
            )
        )
        assert (verdict.commands, verdict.differences, verdict.chain) == (4, [], "verified")


async def _three_documents(live: LiveCluster) -> tuple[str, str, str]:
    """The keys of two documents in one shard, and of one in another."""
    by_shard: dict[int, list[str]] = {}
    for number in range(12):
        key = f"k{number}"
        answer = await live.ask(live.nodes[0], "Where", document={"space": "counter", "key": key})
        by_shard.setdefault(answer.shard.shard_id, []).append(key)
    together = next(keys for keys in by_shard.values() if len(keys) >= 2)
    other = next(keys for keys in by_shard.values() if keys is not together)
    return together[0], together[1], other[0]


async def _poison(live: LiveCluster, key: str) -> None:
    with suppress(ClusterError):
        async with live.client() as client:
            await client.send("counter", key, "put", {"value": MARKER})


async def _supervise(live: LiveCluster, deaths: Counter[str]) -> None:
    """Restart nodes like a service manager, and count how often each died of the command."""
    while True:
        for node in live.nodes:
            if live.local.exit_code(node) == HOOK_EXIT_CODE:
                deaths[node.node_id] += 1
                live.local.start(node)
        await asyncio.sleep(0.1)


async def _halted_everywhere(live: LiveCluster) -> tuple[int, int, int] | None:
    places = set()
    for node in live.nodes:
        try:
            listed = await live.ask(node, "ListHalted")
        except ClusterError:
            return None
        halted = [each for each in listed.halted if each.HasField("document")]
        if not halted:
            return None
        places |= {(each.shard_id, each.raft_index, each.offset) for each in halted}
    assert len(places) == 1, f"all nodes name the same command: {places}"
    return places.pop()


async def _send_briefly(live: LiveCluster, key: str) -> None:
    async with live.client(settings=Settings(operation_timeout_ms=SEND_TIMEOUT_MS)) as client:
        await client.send("counter", key, "add", b'{"amount":1}')


async def _isolate(live: LiveCluster, shard: int, index: int, offset: int) -> None:
    command = ["shards", "isolate", str(shard), str(index), str(offset), "--reason", "test"]
    command += ["--address", live.addresses[0]]
    refused = await asyncio.to_thread(called, *command, cwd=live.local.folder)
    assert (refused.code, "--unsafe" in refused.err) == (4, True), refused.err
    done = await asyncio.to_thread(called, *command, "--unsafe", cwd=live.local.folder)
    assert done.code == 0, done.err


async def _repair(live: LiveCluster, key: str) -> None:
    patch = '[{"op": "replace", "path": "/total", "value": 7}]'
    command = [
        "doc",
        "repair",
        f"counter/{key}",
        "--patch",
        patch,
        "--reason",
        "test",
        "--thaw",
        "--expect-position",
        f"{EPOCH}.2",
    ]
    done = await asyncio.to_thread(called, *command, "--address", live.addresses[0], cwd=live.local.folder)
    assert done.code == 0, done.err


async def _nothing_halted(live: LiveCluster) -> bool:
    for node in live.nodes:
        try:
            listed = await live.ask(node, "ListHalted")
        except ClusterError:
            return False
        if listed.halted:
            return False
    return True
