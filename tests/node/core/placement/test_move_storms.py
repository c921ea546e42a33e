"""Tests for replica moves under random faults.

Acknowledged writes must appear once and in order, replicas must agree, every move must be able to complete, and no node may
keep the data of a removed replica.

`FOUND` lists the regression seeds, each with the bug that it found.
"""

from __future__ import annotations

import pytest

from cluster.errors import InvalidRequest, RetryableError
from cluster.ids import NodeId, ShardId
from cluster.shard.placement.move import Action, ConfigurationStatus
from tests.node.core.actors import Actor, ReaderOf, Watcher, Writer, settle
from tests.node.core.test_storms import MESSAGES, Storm, check_healthy, check_survived
from tests.node.core.world import SHORT_LOGS, World, tallies
from tests.seeds import seeds, share

pytestmark = pytest.mark.slow

NODES, COPIES, SHARDS = 5, 3, 2
KEYS = ("a", "e")
"""One document a shard."""
STORM_STEPS = 4_000
SEEDS = 8
FOUND: dict[int, str] = {}


class Mover(Actor):
    """Moves the replicas of one shard. Now and then it stops in the middle, and another one begins a different move. With odd
    seeds, two of them work on the same shard.
    """

    def __init__(self, world: World, shard: ShardId, *, tidies: bool) -> None:
        super().__init__(world)
        self.shard = shard
        self.tidies = tidies
        """Whether it is this one that cleans up in the end."""
        self.move: tuple[NodeId | None, NodeId | None] | None = None
        self.completed = 0
        self.ends = False
        self.tidy = False

    @property
    def done(self) -> bool:
        return self.ends and self.tidy

    def step(self) -> None:
        random = self.world.random
        if random.random() > 0.2:
            return
        leaders = [node for node in self.world.holders(self.shard) if node.core.replicas[self.shard].leads]
        if not leaders:
            return
        core = random.choice(leaders).core
        status = core.changes.status(self.shard)
        assert status is not None
        if self.move is None:
            self.begin(status)
        elif random.random() < 0.03 and not self.ends:
            self.move = None
        if self.move is not None:
            try:
                if core.changes.move_step(self.shard, *self.move, self.world.now_ms).action is Action.DONE:
                    self.completed += 1
                    self.move = None
            except RetryableError:
                pass
            except InvalidRequest:
                self.move = None  # somebody else moves the same shard, and it has become pointless

    def begin(self, status: ConfigurationStatus) -> None:
        """Begin a new move, but first complete one that was left unfinished."""
        random = self.world.random
        voters = [member.node for member in status.members if member.replica in status.voters]
        learners = [member.node for member in status.members if member.replica in status.learners]
        outside = [name for name in self.world.names if name not in voters + learners]
        settled = not learners and not status.outgoing and status.committed and len(voters) == COPIES
        self.tidy = self.ends and (settled or not self.tidies)
        if self.tidy:
            return
        if len(voters) > COPIES:
            self.move = random.choice(voters), None
        elif len(voters) < COPIES and not learners:
            self.move = None, random.choice(outside)
        elif learners:
            self.move = (None, learners[0]) if len(voters) < COPIES else (learners[0], None)
        elif not self.ends:
            self.move = random.choice(voters), random.choice(outside)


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
        {(shard.shard, place.node, place.replica) for shard in node.core.router.map.shards for place in shard.replicas} == here
        for node in world.nodes.values()
    )


@pytest.mark.parametrize("seed", seeds([*share(range(SEEDS), 2), *FOUND]))
def test_acknowledged_writes_survive_random_replica_moves(seed: int) -> None:
    world, client = tallies(nodes=NODES, shards=SHARDS, seed=seed, compaction=SHORT_LOGS, checkpoints=seed % 5 != 4)
    assert {client.node.core.router.shard_of("tally", key) for key in KEYS} == {1, 2}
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
