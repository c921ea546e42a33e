"""Tests for whole clusters under random crashes, partitions, message loss, delays, pauses and slow disks.

Acknowledged writes must appear once and in order, reads and watches must be monotonic, and replicas must agree. After all
faults are healed, every operation must succeed.
"""

from __future__ import annotations

import pytest

from cluster.shard.reads.viewers import DEFAULT_GROUP_LIMITS, WatchGroupLimits
from tests.node.core.actors import Actor, FreshReader, Racer, ReaderOf, Recreator, Watcher, Writer, settle
from tests.node.core.storm import MESSAGES, Storm, check_healthy, check_survived
from tests.node.core.world import SHORT_LOGS, World
from tests.seeds import seeds, share

ROUNDS = 8
RACES = 12
STORM_STEPS = 1_200
SEEDS = 12


@pytest.mark.parametrize("seed", seeds(share(range(SEEDS), 1)))
def test_acknowledged_writes_survive_random_faults(seed: int) -> None:
    cache_bytes_max = 1 << 24 if seed % 3 else 16_000
    watch_group_limits = WatchGroupLimits(1, 1, 1) if seed % 2 else DEFAULT_GROUP_LIMITS
    world = World(
        shards=2,
        seed=seed,
        compaction=SHORT_LOGS,
        cache_bytes_max=cache_bytes_max,
        checkpoints=seed % 5 != 4,
        watch_group_limits=watch_group_limits,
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
