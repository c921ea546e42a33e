"""Tests that a second snapshot takes no document back, although its sender has applied less than the first one."""

import pytest

from cluster.foundation.session.operations import Kind
from cluster.node.core.snapshot import merging
from cluster.shard.health import HealthEvent
from cluster.shard.model.document import decode_head
from tests.node.core.snapshot.laggards import KEYS, SHARD, Tap, leader_replica, with_laggard, write

pytestmark = pytest.mark.slow
CREATED = [f"new-{number}" for number in range(12)]


def positions(replica):
    return {
        name: decode_head(body).applied_through for name, body in replica.stored.read(replica.cache.generation, b"", 1 << 30)
    }


def ahead_of_the_next_leader():
    """Return a cluster that has lost its leader, and a follower with entries that the other survivor has not applied.

    The follower has them only in checkpoints. The survivor cannot commit them until the follower has installed its snapshot.
    """
    world, late = with_laggard()
    first, tap = world.leader(KEYS[0]), Tap(world)
    (second,) = [node for node in world.others(late) if node is not first]
    tap.deaf, tap.loses = late.name, lambda chunk: True
    late.boot()
    follower = late.core.replicas[SHARD]
    world.run_until(lambda: follower.stored.partial)
    write(world, 30)
    world.run(200)

    survivor = second.core.replicas[SHARD]
    survivor.health = survivor.health.after(HealthEvent.APPLY_FAILED, "a test")
    for key in CREATED:
        world.client(first.name).result(Kind.CREATE, key, "", {})
    write(world, 10, first=5)
    leader_replica(world).checkpoint(first.core.replica_set.custody._context.turn)
    tap.loses = lambda chunk: False
    world.run_until(lambda: follower.cache.generation == 1)

    first.crash()
    second.crash(lose_unsynced=False)
    second.boot()
    tap.deaf = None
    return world, follower


@pytest.mark.parametrize("read_bytes", [1, merging.READ_BYTES])
def test_a_follower_keeps_its_newer_checkpoints_and_catches_up(read_bytes, monkeypatch):
    monkeypatch.setattr(merging, "READ_BYTES", read_bytes)
    world, follower = ahead_of_the_next_leader()
    before = positions(follower)
    assert len(before) == len(KEYS + CREATED)

    world.run_until(lambda: follower.cache.generation == 2)
    assert follower.log.snapshot.index < max(before.values()), "the second snapshot is older than some checkpoints"
    assert positions(follower) == before

    world.run(1_000)
    write(world, 20)
    world.run_until(lambda: follower.stored.lacking is None)
    world.run_until(lambda: all(len(set(world.records(key))) == 1 for key in KEYS + CREATED))
