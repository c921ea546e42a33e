"""What happens to the cluster while words are planted and erased."""

from __future__ import annotations

from contextlib import suppress

from cluster.errors import RetryableError
from cluster.ids import SYSTEM_SHARD
from cluster.shard.archive.names import DAY_MS
from cluster.shard.placement.move import Action


def restart(random, world):
    node = random.choice(world.running)
    node.crash(lose_unsynced=False)
    world.boot_all()


def stop(random, world):
    """Stop a node, which then lags behind, and may need snapshots."""
    if len(world.running) == len(world.nodes) and len(world.first) > 1:
        random.choice(world.running).crash(lose_unsynced=False)
        world.run_until(world.settled)


def flush(random, world):
    random.choice(world.running).engine.flush()


def split(random, world):
    world.boot_all()
    widest = max(_shards(world), key=lambda shard: shard.end - shard.start)
    world.tell_system("split", {"shard": widest.shard, "at": (widest.start + widest.end) // 2})
    world.shards += 1
    world.run_until(world.settled)


def move(random, world):
    """Move a replica to a new node, which leaves a retired copy behind."""
    world.boot_all()
    shard = random.choice(_shards(world)).shard
    leaving = random.choice(world.holders(shard))
    joining = world.join(f"n{len(world.nodes) + 1}", world.client())

    world.run(500)

    def has_moved():
        for node in world.holders(shard):
            with suppress(RetryableError):
                if node.core.replicas[shard].leads:
                    step = node.core.replica_set.changes.move_step(shard, leaving.name, joining.name, world.now_ms)
                    return step.action is Action.DONE
        return False

    world.run_until(has_moved)


def pass_a_day(random, world):
    """Let the archive get bases, and the logs be truncated."""
    world.boot_all()
    world.skip(DAY_MS)


def _shards(world):
    return [each for each in world.running[0].core.routing.map.shards if each.shard != SYSTEM_SHARD]


BRIEF_EVENTS = (restart, stop, flush, split, move)
