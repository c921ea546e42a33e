"""Tests for replica moves under random faults.

Acknowledged writes must appear once and in order, replicas must agree, every move must be able to complete, and no node may
keep the data of a removed replica.
"""

from __future__ import annotations

import pytest

from cluster.ids import ShardId
from tests.node.core.actors import Actor, ReaderOf, Watcher, Writer, settle
from tests.node.core.placement.movers import COPIES, NODES, SHARDS, Mover
from tests.node.core.storm import MESSAGES, Storm, check_healthy, check_survived
from tests.node.core.world import SHORT_LOGS, World, tallies
from tests.seeds import seeds, share

pytestmark = pytest.mark.slow

KEYS = ("a", "e")
"""One document a shard."""
STORM_STEPS = 4_000
SEEDS = 8


def leftovers(world: World) -> list[tuple[str, int]]:
    """Nodes that hold a replica which is not a member of its shard."""
    found: list[tuple[str, int]] = []
    for shard in range(1, SHARDS + 1):
        leader = next((node for node in world.holders(ShardId(shard)) if node.core.replicas[ShardId(shard)].serves), None)
        if leader is None:
            return [("nobody", shard)]
        places = leader.core.replicas[ShardId(shard)].raft.configuration.places
        here = [(node.core.replicas[ShardId(shard)].replica, node.name) for node in world.holders(ShardId(shard))]
        found += [(name, shard) for replica, name in here if (replica, name) not in places]
        found += [(name, -shard) for replica, name in places if (replica, name) not in here]
    return found


def mapped(world: World) -> bool:
    """Whether every node's map names exactly the existing replicas."""
    here = {(s, node.name, node.core.replicas[s].replica) for node in world.nodes.values() for s in node.core.replicas}
    return all(
        {(shard.shard, place.node, place.replica) for shard in node.core.routing.map.shards for place in shard.replicas} == here
        for node in world.nodes.values()
    )


@pytest.mark.parametrize("seed", seeds(share(range(SEEDS), 1)))
def test_acknowledged_writes_survive_random_replica_moves(seed: int) -> None:
    world, client = tallies(nodes=NODES, shards=SHARDS, seed=seed, compaction=SHORT_LOGS, checkpoints=seed % 5 != 4)
    assert {client.node.core.routing.shard_of("tally", key) for key in KEYS} == {1, 2}
    client.create(*KEYS)
    one, other = KEYS
    writers = [Writer(world, key, number, MESSAGES) for number, key in enumerate((one, one, other, other))]
    watchers = [Watcher(world, key) for key in KEYS]
    readers = [ReaderOf(world, one, writers[:2]), ReaderOf(world, other, writers[2:])]
    movers = [Mover(world, ShardId(shard), tidies=True) for shard in range(1, SHARDS + 1)]
    movers += [Mover(world, ShardId(1), tidies=False) for _ in range(seed % 2)]
    actors: list[Actor] = [*writers, *watchers, *readers, *movers]
    Storm(world).passes(actors, STORM_STEPS)
    for mover in movers:
        mover.ends = True
    settle(world, actors, lambda: all(writer.done for writer in writers) and all(mover.done for mover in movers))
    assert any(mover.completed for mover in movers), "the storm let nothing through"
    world.run_until(lambda: not leftovers(world))
    check_survived(world, actors, writers, watchers)
    for key in KEYS:
        world.run_until(lambda key=key: len(set(world.records(key))) == 1)
        assert len(world.records(key)) == COPIES
    check_healthy(world)
    world.run_until(lambda: mapped(world))
