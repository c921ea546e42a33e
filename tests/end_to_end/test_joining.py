"""Tests for real nodes that join, change addresses, are drained and leave while clients write.

Most tests share one cluster, which starts with three nodes. They run in order: each continues with the cluster as the one
before left it.
"""

from __future__ import annotations

import asyncio
import contextlib
import shutil
import tomllib
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest
import tomli_w

from chaos.live.load import LEDGER, Load
from chaos.live.processes import LiveCluster, until
from cluster.errors import ClusterError
from cluster.foundation.command_errors import Exit
from cluster.tools.local.local_cluster import LocalNode
from tests.cli.terminal import called
from tests.end_to_end.clusters import kept_running, moot_tells, run_moot, soon

SHARDS = 2


def three_nodes(folder: Path) -> Iterator[LiveCluster]:
    """Three healthy nodes; two shards and the system shard, with three replicas each."""
    live = LiveCluster(folder / "cluster", 3, shards=SHARDS, settings={"placement": "off"})
    yield from kept_running(live, {"ledger": LEDGER})


@pytest.fixture(scope="module")
def live(tmp_path_factory: pytest.TempPathFactory) -> Iterator[LiveCluster]:
    yield from three_nodes(tmp_path_factory.mktemp("joining"))


@pytest.fixture
def own_cluster(tmp_path: Path) -> Iterator[LiveCluster]:
    yield from three_nodes(tmp_path)


async def shards_of(live: LiveCluster, node: LocalNode) -> list[int]:
    """The shards of which a node has a replica, by the shard map."""
    listed = await live.ask(live.running()[0], "ListShards")
    return [shard.shard_id for shard in listed.shards if node.node_id in {each.node_id for each in shard.replicas}]


async def move(live: LiveCluster, shard: int, leaving: LocalNode, joining: LocalNode) -> None:
    """Move a replica, and wait until the move is done."""

    async def done() -> bool:
        names = {"from_node": leaving.node_id, "to_node": joining.node_id}
        with contextlib.suppress(ClusterError):
            await live.ask(live.running()[0], "MoveReplica", shard_id=shard, **names)  # type: ignore[arg-type]
        return shard not in await shards_of(live, leaving)

    await until(done, f"shard {shard} from {leaving.node_id} to {joining.node_id}")


async def evacuate(live: LiveCluster, node: LocalNode, to: list[LocalNode]) -> None:
    """Move all replicas of a node to nodes that do not have one of the same shard."""
    for shard in await shards_of(live, node):
        for joining in to:
            if shard not in await shards_of(live, joining):
                await move(live, shard, node, joining)
                break


async def stands(live: LiveCluster, node: str, standing: str | None) -> None:
    """Wait until `moot nodes` shows a node so. None: not at all."""
    await moot_tells(
        live, "nodes", that=lambda told: {row["node_id"]: row["standing"] for row in told["nodes"]}.get(node) == standing
    )


async def ends(live: LiveCluster, node: LocalNode) -> tuple[int, str]:
    """Wait until a node ends by itself. Returns its exit code and the end of its log."""

    async def code() -> Any:
        return live.local.state(node) == "stopped" and [live.local.exit_code(node)]

    found = await until(code, f"{node.node_id} ends")
    return found[0], live.local.log_path(node).read_text()[-3_000:]


@pytest.mark.extended
async def test_scaling_from_three_nodes_to_five_and_back_loses_nothing(own_cluster: LiveCluster) -> None:
    """Two nodes are added, and then the first two are removed. The system shard moves too. Clients write all the time."""
    live = own_cluster
    n1, n2, n3 = live.nodes
    keys = [f"grown-{number}" for number in range(3)]
    async with Load(live, keys, clients=2) as load:
        n4, n5 = await live.add(), await live.add()
        for node in live.nodes:
            await stands(live, node.node_id, "active")
        for shard in range(1, SHARDS + 1):
            await move(live, shard, n1, n4)
        await load.flows()
        blocked = await run_moot(live, "node", "decommission", "n9", "--dry-run")
        assert blocked.code == Exit.REFUSED
        for node, others in ((n1, [n4, n5]), (n2, [n5, n4])):
            dry = await run_moot(live, "node", "decommission", node.node_id, "--dry-run")
            assert dry.code == Exit.DONE, dry.out
            await stands(live, node.node_id, "active")
            begun = await run_moot(live, "node", "decommission", node.node_id, "--timeout", "0")
            assert (begun.code, begun.json["standing"]) == (Exit.NO, "decommissioning"), begun.out
            await evacuate(live, node, others)
            await load.flows()
            gone = await run_moot(live, "node", "decommission", node.node_id, "--timeout", "60")
            assert (gone.code, gone.json["standing"]) == (Exit.DONE, "removed"), gone.out + gone.err
            code, words = await ends(live, node)
            assert code == Exit.OPERATOR
            assert "NODE_REMOVED" in words
            await stands(live, node.node_id, None)
            live.local.forget(node)
        assert [node.node_id for node in live.nodes] == ["n3", "n4", "n5"]
        await load.flows()
        await load.settle()
        assert await load.verify() > 0
    await live.healthy()
    refused = await run_moot(live, "node", "decommission", "n3")
    assert refused.code == Exit.REFUSED
    assert {each["lacks"] for each in refused.json["blockers"]} == {"replicas"}
    live.local.start(n1)
    code, words = await ends(live, n1)
    assert code == Exit.OPERATOR
    assert "permanently removed" in words
    assert n2.node_id not in {each.node_id for each in (await live.ask(n3, "ListNodes")).nodes}
    await live.deploy("late", LEDGER)
    async with live.client(n5) as client:
        await client.create("late", "a")
    assert {node.node_id for node in await live.holders("late", "a")} == {"n3", "n4", "n5"}


async def test_code_that_is_deployed_after_a_join_works_through_every_node(live: LiveCluster) -> None:
    """A new node without replicas forwards requests and watches to the leader."""
    newcomer = await live.add()
    await live.deploy("late", LEDGER)
    assert await shards_of(live, newcomer) == []
    async with live.client(newcomer) as client:
        await client.create("late", "a")
        async with client.watch("late", "a") as watch, asyncio.timeout(30):
            await client.send("late", "a", "append", {"number": 7})
            async for change in watch:
                if 7 in change.view["entries"]:
                    break
    holders = {node.node_id for node in await live.holders("late", "a")}
    assert holders == {"n1", "n2", "n3"}


async def test_a_node_restarts_with_a_new_address_and_without_join_addresses(live: LiveCluster) -> None:
    node = next(node for node in live.nodes if node.node_id == "n4")
    for shard in range(1, SHARDS + 1):
        await move(live, shard, live.nodes[0], node)
    assert await asyncio.to_thread(live.local.stop, node)
    before = node.address
    live.local.readdress(node)
    config = live.local.directory(node) / "moot.toml"
    settings = tomllib.loads(config.read_text())
    del settings["join"]
    config.write_text(tomli_w.dumps(settings))
    live.local.start(node)
    await live.healthy()
    assert node.address != before

    async def all_know_it() -> None:
        for other in live.running():
            listed = await live.ask(other, "ListNodes")
            assert {each.gateway_address for each in listed.nodes if each.node_id == "n4"} == {node.address}

    await soon(all_know_it)
    async with Load(live, ["readdressed"]) as load:
        await load.flows()
        await load.settle()
        assert await load.verify() > 0
    inspected = await live.converged("ledger", "readdressed", 1)
    assert "n4" in inspected, "it still has its replica at the new address"


async def test_a_drained_node_leads_nothing_until_the_drain_is_undone(live: LiveCluster) -> None:
    node = next(node for node in live.nodes if node.node_id == "n3")
    drained = await run_moot(live, "node", "drain", "n3")
    assert (drained.code, drained.json["shards_led"]) == (Exit.DONE, []), drained.out
    await stands(live, "n3", "draining")
    held = await shards_of(live, node)
    assert held, "a drained node keeps its replicas"
    undone = await run_moot(live, "node", "drain", "n3", "--undo")
    assert (undone.code, undone.json["standing"]) == (Exit.DONE, "active")


async def test_a_node_transfers_its_leaderships_before_it_stops(live: LiveCluster) -> None:
    """So a rolling restart causes no election timeout: there is a new leader before the old one stops."""
    async with Load(live, ["rolled"]) as load:
        leader = await live.leader_of("ledger", "rolled")
        assert await asyncio.to_thread(live.local.stop, leader)
        words = live.local.log_path(leader).read_text()
        assert "transferred leadership" in words
        await load.flows()
        live.local.start(leader)
        await live.healthy()
        await load.settle()
        assert await load.verify() > 0


async def test_a_wiped_node_cannot_rejoin_under_its_old_name(live: LiveCluster) -> None:
    node = await live.add()
    await stands(live, node.node_id, "active")
    await live.kill(node)
    live.local.configure(node)
    shutil.rmtree(live.local.data_path(node))
    live.local.start(node)
    code, words = await ends(live, node)
    assert code == Exit.OPERATOR
    assert "IDENTITY_FENCED" in words
    assert f"moot node decommission {node.node_id}" in words
    assert "Traceback" not in words
    gone = await run_moot(live, "node", "decommission", node.node_id, "--timeout", "60")
    assert gone.code == Exit.DONE, gone.out + gone.err
    live.local.forget(node)
    again = await live.add()
    assert again.node_id != node.node_id
    await stands(live, again.node_id, "active")


async def test_a_node_of_another_cluster_is_refused_and_nothing_changes_on_either_side(live: LiveCluster) -> None:
    nodes = [node.node_id for node in (await live.ask(live.running()[0], "ListNodes")).nodes]
    foreign = LiveCluster(live.local.folder.with_name("foreign"), 1, shards=1)
    async with foreign:
        pass
    (stranger,) = foreign.nodes
    config = foreign.local.directory(stranger) / "moot.toml"
    lines = config.read_text().splitlines(keepends=True)
    begins = next(place for place, line in enumerate(lines) if line.startswith("initial_nodes"))
    rest = [*lines[:begins], f'join = ["127.0.0.1:{live.running()[0].peer_port}"]\n']
    config.write_text("".join(rest))
    log = foreign.local.log_path(stranger)

    async def is_refused() -> bool:
        """Start it anew if its last start has succeeded, as one does while the node that it names is silent."""
        if "serves on" in log.read_text():
            await foreign.kill(stranger)
            log.write_text("")
            foreign.local.start(stranger)
        return foreign.local.state(stranger) == "stopped"

    await until(is_refused, "the stranger ends by itself")
    assert foreign.local.exit_code(stranger) == Exit.OPERATOR
    assert "WRONG_CLUSTER" in log.read_text()
    assert [node.node_id for node in (await live.ask(live.running()[0], "ListNodes")).nodes] == nodes
    foreign.local.configure(stranger)
    foreign.local.start(stranger)
    try:
        await foreign.healthy()
    finally:
        foreign.local.kill_all()


async def test_a_decommission_moves_everything_automatically(tmp_path: Path) -> None:
    """One command decommissions a node that leads shards and has the system shard. The placement controller does the rest."""
    live = LiveCluster(tmp_path / "cluster", 3, shards=SHARDS, settings={"placement_warm_up_ms": 2_000})
    async with live:
        await live.deploy("ledger", LEDGER)
        n1 = live.nodes[0]
        newcomer = await live.add()
        async with Load(live, ["moved"]) as load:
            command = ("node", "decommission", "n1", "--timeout", "80", "--data", str(live.local.folder), "--json")
            gone = await asyncio.to_thread(called, *command, cwd=tmp_path)
            assert (gone.code, gone.json["standing"]) == (Exit.DONE, "removed"), gone.out + gone.err
            code, _ = await ends(live, n1)
            assert code == Exit.OPERATOR
            live.local.refresh()
            assert n1 not in live.nodes, "otherwise `moot up` would start the removed node again"
            live.local.start(n1, ["--removed-exit-code", "78"])
            assert (await ends(live, n1))[0] == 78
            await load.flows()
            await load.settle()
            assert await load.verify() > 0
        await live.healthy()
        assert await shards_of(live, newcomer) == [0, 1, 2]
