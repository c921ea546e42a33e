"""Tests for whole clusters under random crashes, partitions, message loss, delays, pauses and slow disks.

Acknowledged writes must appear once and in order, reads and watches must be monotonic, and replicas must agree. After all
faults are healed, every operation must succeed.

`FOUND` lists the regression seeds, each with the bug that it found.
"""

from __future__ import annotations

from collections.abc import Sequence

import pytest

from cluster.shard.reads.viewers import USUAL_CROWDS, WatchGroupLimits
from tests.node.core.actors import Actor, FreshReader, Racer, ReaderOf, Recreator, Watcher, Writer, go_on, settle, written_once
from tests.node.core.world import SHORT_LOGS, World
from tests.seeds import seeds, share

MESSAGES = 60
ROUNDS = 8
RACES = 12
STORM_STEPS = 1_200
SEEDS = 12
FOUND: dict[int, str] = {}


class Storm:
    """One random event at a time. At most one node is down, so a majority always has what was acknowledged."""

    def __init__(self, world: World) -> None:
        self.world = world
        self.slow = 0.0
        world.sync_ms = lambda: world.random.random() * self.slow
        self.far = 0.0
        world.delay_ms = lambda sender, receiver, lane: world.random.random() * self.far

    def step(self) -> None:
        world, chance = self.world, self.world.random.random()
        down = [node for node in world.nodes.values() if not node.up]
        nodes = list(world.nodes.values())
        if chance < 0.008 and not down:
            victim = world.random.choice(nodes)
            victim.crash(keep_batches=world.random.randint(0, victim.unsynced_batches), refused=world.random.random() < 0.5)
        elif chance < 0.030 and down:
            down[0].boot()
        elif chance < 0.035:
            world.cut = {(one, other) for one in world.names for other in world.names if world.random.random() < 0.3}
        elif chance < 0.055:
            world.reconnect()
        elif chance < 0.060:
            world.loss = world.random.choice([0.0, 0.05, 0.3])
        elif chance < 0.065:
            self.slow = world.random.choice([0.0, 5.0, 300.0])
        elif chance < 0.070:
            self.far = world.random.choice([0.0, 3.0, 40.0])
        elif chance < 0.075:
            world.random.choice(nodes).paused_until_ms = world.now_ms + world.random.random() * 2_500
        elif chance < 0.080:
            world.duplicated = world.random.choice([0.0, 0.05])
        elif chance < 0.084:
            world.refusing = {(one, other) for one in world.names for other in world.names if world.random.random() < 0.2}
        elif chance < 0.095:
            world.refusing = set()

    def heal(self) -> None:
        world = self.world
        world.cut, world.loss, world.duplicated, world.refusing = set(), 0.0, 0.0, set()
        self.slow = self.far = 0.0
        for node in world.nodes.values():
            node.paused_until_ms = 0.0
            if not node.up:
                node.boot()
        world.mend()

    def rage(self, actors: Sequence[Actor], steps: int) -> None:
        for _ in range(steps):
            self.step()
            go_on(self.world, actors, 1)

    def passes(self, actors: Sequence[Actor], steps: int) -> None:
        """It rages while the actors work. Then all faults are repaired."""
        self.rage(actors, steps)
        self.heal()


def check_survived(world: World, actors: list[Actor], writers: list[Writer], watchers: list[Watcher]) -> None:
    """Each watched document has the numbers of its two writers and no others, and its watcher comes to see them."""
    for watcher in watchers:
        numbers = written_once(world, writers, watcher.key)
        assert len(numbers) == 1 + 2 * MESSAGES
        settle(world, actors, lambda watcher=watcher: watcher.at == (1, 1 + 2 * MESSAGES))
        assert watcher.numbers == numbers


def check_healthy(world: World) -> None:
    for node in world.nodes.values():
        for replica in node.core.replicas.values():
            assert (replica.health.damaged, replica.health.halted) == ("", "")


@pytest.mark.parametrize("seed", seeds([*share(range(SEEDS), 4), *FOUND]))
def test_acknowledged_writes_survive_random_faults(seed: int) -> None:
    cache_bytes_max = 1 << 24 if seed % 3 else 16_000
    crowds = WatchGroupLimits(1, 1, 1) if seed % 2 else USUAL_CROWDS
    world = World(
        shards=2, seed=seed, compaction=SHORT_LOGS, cache_bytes_max=cache_bytes_max, checkpoints=seed % 5 != 4, crowds=crowds
    )
    world.start("a", "b")
    won: dict[str, int] = {}
    writers = [Writer(world, key, number, MESSAGES) for number, key in enumerate("aabb")]
    recreator = Recreator(world, "c", 0, ROUNDS)
    racers = [Racer(world, number, RACES, won) for number in range(2)]
    watchers = [Watcher(world, key) for key in "abc"]
    readers = [ReaderOf(world, "a", writers[:2]), ReaderOf(world, "b", writers[2:]), FreshReader(world, "a", writers[0])]
    finite: list[Writer | Recreator | Racer] = [*writers, recreator, *racers]
    actors: list[Actor] = [*finite, *watchers, *readers]
    Storm(world).passes(actors, STORM_STEPS)
    settle(world, actors, lambda: all(actor.done for actor in finite))
    assert set(won) == {f"race-{number}" for number in range(RACES)}
    check_survived(world, actors, writers, watchers[:2])
    for key in ("a", "b", "c", "race-0"):
        world.run_until(lambda key=key: len(set(world.records(key))) == 1)
    check_healthy(world)
