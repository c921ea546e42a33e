"""Tests for recovery from quorum loss under random faults.

The recovered cluster must contain exactly what a survivor had, once and in order. The lost nodes may return at any time and
must have no effect. The expected content of every document comes from the survivors' newest log, which is read before the
recovery.
"""

from __future__ import annotations

from collections import defaultdict

import msgspec
import pytest

from cluster.foundation.session.operations import Kind
from cluster.ids import LogIndex, NodeId, ShardId
from cluster.shard.model.entries import decode_entry
from tests.node.core.actors import Actor, Watcher, Writer, settle
from tests.node.core.recoveries import names, recover, recovered_epoch, survivors
from tests.node.core.storm import Storm
from tests.node.core.world import SimulatedNode, World, tallies
from tests.seeds import seeds, share

pytestmark = pytest.mark.slow

NODES, SHARDS = 5, 3
KEYS = "abcdef"
MESSAGES = 400
STORM_STEPS = 1_500
SEEDS = 10
LOST_MAX = 3


def burn(world: World) -> frozenset[NodeId]:
    """Lose two or three nodes at once, so that some shard lacks its quorum and every shard has a survivor. All other faults
    end.
    """
    places = [[place.node for place in shard.replicas] for shard in world.nodes[world.names[0]].core.routing.map.shards[1:]]
    while True:
        lost = frozenset(world.random.sample(world.names, world.random.randint(2, LOST_MAX)))
        left = [sum(node not in lost for node in nodes) for nodes in places]
        if 0 < min(left) <= len(places[0]) // 2:
            break
    for name in lost:
        if world.nodes[name].up:
            world.nodes[name].crash(refused=world.random.random() < 0.5)
    world.cut, world.loss, world.duplicated, world.refusing = set(), 0.0, 0.0, set()
    for node in world.nodes.values():
        node.paused_until_ms = 0.0
        if not node.up and node.name not in lost:
            node.boot()
    world.mend()
    world.run(3_000)
    return lost


def newest_logs(world: World, lost: frozenset[NodeId]) -> dict[str, list[int]]:
    """The expected content of each document, from the newest log that a survivor has of its shard: each session's numbers in
    order.
    """
    numbers: dict[str, list[int]] = defaultdict(lambda: [0])
    for shard in range(1, SHARDS + 1):
        held = [node.core.replicas.get(ShardId(shard)) for node in survivors(world, lost)]
        raft = max(
            (replica.raft for replica in held if replica is not None),
            key=lambda raft: (raft.term_of(raft.last_index), raft.last_index),
        )
        taken: dict[tuple[str, bytes], int] = {}
        first = LogIndex(1)
        while first <= raft.last_index:
            for run in raft.entries(first, raft.last_index, 1 << 20):
                for payload in filter(None, run.payloads):
                    for command in decode_entry(payload).commands:
                        session = (command.key, command.session)
                        if command.channel == "add" and command.sequence == taken.get(session, 0) + 1:
                            taken[session] = command.sequence
                            numbers[command.key].append(msgspec.json.decode(command.payload)["amount"])
                first = LogIndex(run.last_index + 1)
    return numbers


class Returning(Actor):
    """Starts the lost nodes again now and then, with all their data. They stop when they hear that they were declared lost."""

    def __init__(self, world: World, lost: frozenset[NodeId]) -> None:
        super().__init__(world)
        self.lost: list[SimulatedNode] = [world.nodes[name] for name in sorted(lost)]
        self.told = 0

    def step(self) -> None:
        for node in self.lost:
            if node.up and node.core.fenced:
                self.told += 1
                node.crash(lose_unsynced=False)
        if self.world.random.random() < 0.005 and not any(node.up for node in self.lost):
            for node in self.lost:
                node.boot()


@pytest.mark.parametrize("seed", seeds(share(range(SEEDS), 1)))
def test_the_recovered_state_is_exactly_what_a_survivor_had(seed: int) -> None:
    copies = 5 if seed % 2 else 3  # with five there are two survivors, and their logs differ
    world, _ = tallies(
        *KEYS, nodes=NODES, shards=SHARDS, seed=seed, registry=True, checkpoints=seed % 5 != 4, replication_factor=copies
    )
    writers = [Writer(world, key, number, MESSAGES) for number, key in enumerate(KEYS + KEYS)]
    watchers = [Watcher(world, key) for key in KEYS]
    actors: list[Actor] = [*writers, *watchers]
    storm = Storm(world)
    storm.rage(actors, STORM_STEPS)
    storm.slow = storm.far = 0.0
    lost = burn(world)
    expected = newest_logs(world, lost)
    recover(world, *lost, steps=world.random.randint(0, 8))  # and the operator's machine burns down too
    plan = recover(world, *lost)
    assert plan.lost == tuple(sorted(lost))
    there = survivors(world, names(*lost))[0].name
    for key in KEYS:
        found = world.client(there).insist(Kind.READ, key)
        assert msgspec.json.decode(found.payload)["numbers"] == expected[key]
    returning = Returning(world, lost)
    later = [Writer(world, key, number + 100, 20) for number, key in enumerate(KEYS)]
    settle(world, [*later, *watchers, returning], lambda: all(writer.done for writer in later) and returning.told >= len(lost))
    for node in returning.lost:
        if node.up:
            node.crash()
    for key, writer, watcher in zip(KEYS, later, watchers, strict=True):
        found = world.client(there).insist(Kind.READ, key)
        view = msgspec.json.decode(found.payload)["numbers"]
        assert view == expected[key] + [writer.base + number for number in range(1, 21)], "once and in order"
        settle(world, [watcher], lambda at=(found.epoch, found.index), watcher=watcher: watcher.at == at)
        assert watcher.numbers == view
    recovered = {row.shard for each in world.nodes[there].core.metadata.current.recoveries for row in each.shards}
    routing = world.nodes[there].core.routing
    epochs = {key: recovered_epoch(world, key) if routing.shard_of("tally", key) in recovered else 1 for key in KEYS}
    assert {watcher.key: watcher.at[0] for watcher in watchers} == epochs
