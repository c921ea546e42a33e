"""Tests that a real cluster recovers without losing acknowledged writes when disks lose data, corrupt it or hang."""

from __future__ import annotations

import asyncio
import shutil
import subprocess
import sys
from collections.abc import Callable, Iterator
from pathlib import Path

import pytest

from chaos.live.processes import LiveCluster, until
from cluster.foundation.session.client_events import Settings
from cluster.tools.local import local_cluster
from cluster.tools.local.examples import example
from cluster.tools.local.launcher import Launcher
from cluster.tools.local.local_cluster import LocalNode
from tests.end_to_end.clusters import kept_running
from tests.preloading import preload_library
from tests.seeds import extended

PATIENT = Settings(operation_timeout_ms=60_000)
SHARDS = 2


def logs(live: LiveCluster, node: LocalNode) -> list[Path]:
    return sorted((live.local.data_path(node) / "store").glob("*.log"))


def flip_a_bit(live: LiveCluster, node: LocalNode) -> None:
    """Flip a bit in the middle of the newest write-ahead log."""
    log = logs(live, node)[-1]
    data = bytearray(log.read_bytes())
    data[len(data) // 2] ^= 0x10
    log.write_bytes(data)


def cut_the_end(live: LiveCluster, node: LocalNode) -> None:
    """Remove the newer half of the log, as if the disk had not really synced it."""
    log = logs(live, node)[-1]
    data = log.read_bytes()
    log.write_bytes(data[: len(data) // 2])


def lose_the_store(live: LiveCluster, node: LocalNode) -> None:
    shutil.rmtree(live.local.data_path(node) / "store")


async def replicas_of(live: LiveCluster, node: LocalNode) -> dict[int, int]:
    """The replica ids of a node by shard, from the shard map."""
    listed = await live.ask(live.running()[0], "ListShards")
    return {
        shard.shard_id: place.replica_id for shard in listed.shards for place in shard.replicas if place.node_id == node.node_id
    }


async def replicas_replaced(live: LiveCluster, node: LocalNode, before: dict[int, int]) -> None:
    """Wait until a node has a new replica of each shard, and none of them is halted. before: its old replica ids by shard."""

    async def probe() -> bool:
        now = await replicas_of(live, node)
        halted = await live.ask(node, "ListHalted")
        return set(now) == set(before) and all(now[shard] > before[shard] for shard in before) and not halted.halted

    await until(probe, f"all replicas of {node.node_id} are replaced")


async def add(live: LiveCluster, totals: dict[str, int], rounds: int, *nodes: LocalNode) -> None:
    async with live.client(*nodes, settings=PATIENT) as client:
        for _ in range(rounds):
            await asyncio.gather(*(client.send("counter", key, "add", b'{"amount":1}') for key in totals))
            for key in totals:
                totals[key] += 1


async def begun(live: LiveCluster, test: str, rounds: int = 40) -> dict[str, int]:
    """Documents of a test, with their totals."""
    totals = {f"{test}-{number}": 0 for number in range(6)}
    async with live.client() as client:
        await asyncio.gather(*(client.create("counter", key) for key in totals))
    await add(live, totals, rounds)
    return totals


async def check_whole(live: LiveCluster, totals: dict[str, int]) -> None:
    """Check that every acknowledged message was applied once, and that three replicas are equal."""
    async with live.client() as client:
        for key in totals:
            assert (await client.read("counter", key)).value["total"] == totals[key]
    for key in totals:
        inspected = await live.converged("counter", key, totals[key] + 1)
        assert len(inspected) == 3
        assert len({each.record_hash for each in inspected.values()}) == 1


@pytest.fixture(scope="module", name="live")
def three_nodes(tmp_path_factory: pytest.TempPathFactory) -> Iterator[LiveCluster]:
    """Three nodes whose stores the tests damage. Each test leaves it with three good replicas of everything."""
    live = LiveCluster(tmp_path_factory.mktemp("damage") / "cluster", shards=SHARDS)
    yield from kept_running(live, {"counter": example("counter")})


# A child, because a process cannot abandon an open RocksDB. The deletion changes nothing and is synced, the rest never is.
WRITE_WITHOUT_SYNC = """
import os, sys
from pathlib import Path
from cluster.shard.storage.engine import Batch, Family
from cluster.shard.storage.rocks import RocksEngine
engines = [RocksEngine.open(Path(store)) for store in sys.argv[1:]]
for engine in engines:
    batch = Batch()
    batch.delete(Family.META, b"unknown")
    engine.write(batch)
    engine.sync()
    for number in range(5):
        batch = Batch()
        batch.put(Family.META, b"unsynced %d" % number, os.urandom(6000))
        engine.write(batch)
os._exit(0)
"""


def lose_power(live: LiveCluster) -> None:
    """Leave writes that were never synced, of which one page is missing. The file SYNCED is lost too, as it may be."""
    stores = [live.local.data_path(node) / "store" for node in live.nodes]
    subprocess.run([sys.executable, "-c", WRITE_WITHOUT_SYNC, *map(str, stores)], check=True, timeout=60)
    for node, store in zip(live.nodes, stores, strict=True):
        (store / "SYNCED").unlink()
        log = logs(live, node)[-1]
        data = bytearray(log.read_bytes())
        assert len(data) > 30_000
        data[4096:8192] = bytes(4096)
        log.write_bytes(data)


async def test_no_node_loses_its_store_in_a_power_cut_of_all_nodes(live: LiveCluster) -> None:
    """A missing page before others that are there is no damage if it was never synced. This test comes before those that damage
    stores.
    """
    totals = await begun(live, "power")
    before = [await replicas_of(live, node) for node in live.nodes]
    await live.kill_all()
    lose_power(live)
    live.start_all()
    await live.healthy()
    await check_whole(live, totals)
    assert [await replicas_of(live, node) for node in live.nodes] == before
    assert not [node for node in live.nodes if (live.local.data_path(node) / "store.damaged").exists()]


@pytest.mark.parametrize(("damage", "place"), [(flip_a_bit, 0), extended((cut_the_end, 1))])
async def test_a_node_with_a_damaged_store_gets_new_replicas(
    live: LiveCluster, damage: Callable[[LiveCluster, LocalNode], None], place: int
) -> None:
    """Traps 10 and 11: the old replicas never vote again. The node gets new replicas, which catch up from the
    others. Each damage has its own node, because a node sets only one store aside.
    """
    totals = await begun(live, damage.__name__)
    victim, *others = [*live.nodes[place:], *live.nodes[:place]]
    before = await replicas_of(live, victim)
    assert set(before) == set(range(SHARDS + 1))
    await live.kill(victim)
    damage(live, victim)
    await add(live, totals, 5, *others)
    live.local.start(victim)

    await replicas_replaced(live, victim, before)
    await live.healthy()
    await add(live, totals, 5)
    await check_whole(live, totals)
    # The node is a full member: the cluster works with it and without another node.
    await live.kill(others[0])
    await add(live, totals, 5, victim, others[1])
    live.local.start(others[0])
    await live.healthy()
    await check_whole(live, totals)


@pytest.mark.extended
async def test_every_node_loses_its_store_in_turn(live: LiveCluster) -> None:
    totals = await begun(live, "lost", 5)
    for victim in live.nodes:
        before = await replicas_of(live, victim)
        await live.kill(victim)
        lose_the_store(live, victim)
        live.local.start(victim)
        await replicas_replaced(live, victim, before)
        await live.healthy()
        await add(live, totals, 2)
    await check_whole(live, totals)


# disks that hang

HANG = r"""
#define _GNU_SOURCE
#include <dlfcn.h>
#include <libgen.h>
#include <stdio.h>
#include <string.h>
#include <unistd.h>
static void wait_while_told(int descriptor) {
    char link[64], name[4096];
    snprintf(link, sizeof link, "/proc/self/fd/%d", descriptor);
    ssize_t size = readlink(link, name, sizeof name - 16);
    if (size < 4) return;
    name[size] = 0;
    if (strcmp(name + size - 4, ".log") != 0) return;
    char *folder = dirname(name);
    strcat(folder, "/HANG");
    while (access(folder, F_OK) == 0) usleep(5000);
}
int fdatasync(int descriptor) {
    wait_while_told(descriptor);
    return ((int (*)(int))dlsym(RTLD_NEXT, "fdatasync"))(descriptor);
}
int fsync(int descriptor) {
    wait_while_told(descriptor);
    return ((int (*)(int))dlsym(RTLD_NEXT, "fsync"))(descriptor);
}
"""


@pytest.fixture(scope="module")
def hanging_disks(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """A library for LD_PRELOAD that lets syncs of a write-ahead log wait while there is a file HANG in its folder."""
    return preload_library(tmp_path_factory.mktemp("hang"), HANG)


@pytest.mark.parametrize("fsync_mode", ["thread", "inline"])
@pytest.mark.extended
async def test_a_leader_whose_disk_hangs_is_replaced_and_rejoins(
    folder: Path, hanging_disks: Path, monkeypatch: pytest.MonkeyPatch, request: pytest.FixtureRequest, fsync_mode: str
) -> None:
    """Trap 21. If fsync runs in a thread, the leader notices the hang and steps down. If it runs in the event loop,
    the whole node stops, and the others elect a new leader because they do not hear it.

    The disk hangs until the others have acknowledged writes, so they cannot have waited for it.
    """
    monkeypatch.setenv("LD_PRELOAD", str(hanging_disks))
    own = Launcher()  # the usual one began without that library
    request.addfinalizer(own.close)
    monkeypatch.setattr(local_cluster, "LAUNCHER", own)
    async with LiveCluster(folder, shards=1, settings={"fsync_mode": fsync_mode}) as live:
        await live.deploy("counter", example("counter"))
        totals = await begun(live, "hang", 5)
        leader = await live.leader_of("counter", next(iter(totals)))
        others = [node for node in live.nodes if node is not leader]
        switch = live.local.data_path(leader) / "store" / "HANG"
        switch.touch()
        try:
            await add(live, totals, 1, *others)

            async def led_elsewhere() -> bool:
                answer = await live.ask(others[0], "Where", document={"space": "counter", "key": next(iter(totals))})
                return answer.shard.leader in [node.node_id for node in others]

            await until(led_elsewhere, "another leader")
            await add(live, totals, 5, *others)
        finally:
            switch.unlink()
        await live.healthy()
        await add(live, totals, 2, leader)
        await check_whole(live, totals)
