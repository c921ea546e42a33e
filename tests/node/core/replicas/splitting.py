"""Splits a shard in a simulated cluster."""

from __future__ import annotations

from cluster.foundation.session.operations import Kind
from cluster.ids import ShardId
from cluster.shard.map.hashing import key_hash
from tests.node.core.actors import Actor, ReaderOf, Watcher, Writer, go_on, settle, written_once
from tests.node.core.world import Client, SimulatedNode, World, tallies

PARENT, CHILD = ShardId(1), ShardId(2)
KEYS = [f"k{number}" for number in range(12)]
AT = sorted(key_hash("tally", key) for key in KEYS)[6]
"""Half of the documents leave."""
STAYS = next(key for key in KEYS if key_hash("tally", key) < AT)
LEAVES = next(key for key in KEYS if key_hash("tally", key) >= AT)


def started(**more: object) -> tuple[World, Client]:
    return tallies(*KEYS, nodes=3, shards=1, **more)


def divided(world: World) -> bool:
    """Whether every node knows the new shard, has its replica, and has erased the documents that moved."""
    for node in world.nodes.values():
        if not node.up:
            continue
        shard_map = node.core.metadata.current.shard_map
        if shard_map is None or shard_map.splits or CHILD not in [shard.shard for shard in shard_map.shards]:
            return False
        if CHILD not in node.core.replicas or PARENT not in node.core.replicas:
            return False
        if node.core.replicas[PARENT].stored.leaving is not None or node.core.replicas[CHILD].stored.lacking is not None:
            return False
    return True


def finish(world: World, writers: list[Writer], watchers: list[Watcher]) -> None:
    """With everything up: all is written once and in order, shown as it is, and equal everywhere."""
    world.boot_all()
    world.mend()
    world.run_until(lambda: divided(world), 60_000)
    settle(world, writers, lambda: all(writer.done for writer in writers), 20_000)
    for watcher in watchers:
        numbers = written_once(world, writers, watcher.key)
        for _ in range(2_000):
            go_on(world, [watcher], 1)
            if watcher.numbers == numbers:
                break
        assert watcher.numbers == numbers
    for key in KEYS:
        world.run_until(lambda key=key: len(set(world.records(key))) == 1)


def load(world: World) -> tuple[list[Writer], list[Watcher], list[Actor]]:
    writers = [Writer(world, key, number, 60) for number, key in enumerate((STAYS, LEAVES))]
    watchers = [Watcher(world, STAYS), Watcher(world, LEAVES)]
    readers = [ReaderOf(world, writer.key, [writer]) for writer in writers]
    return writers, watchers, [*writers, *watchers, *readers]


def split_at_one_node(world: World, leader: SimulatedNode, acking: SimulatedNode) -> object:
    """The third voter is down, and will need a snapshot. `acking` has the entry of the split, and crashes before it applies it.
    Returns what a document that left has.
    """
    client = world.client(leader.name)
    for _ in range(60):
        client.result(Kind.SEND, LEAVES, "add", {"amount": 1})
    written = client.result(Kind.READ, LEAVES)
    world.tell_system_at(leader.name, "split", {"shard": PARENT, "at": AT})
    world.delay_ms = lambda sender, receiver, lane: 5.0 * (receiver == acking.name)
    world.run_until(lambda: CHILD in leader.core.replicas)
    assert CHILD not in acking.core.replicas
    acking.crash(lose_unsynced=False)
    return written
