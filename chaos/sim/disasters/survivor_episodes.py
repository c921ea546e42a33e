"""Episodes in which the only survivor has more than it can serve. `episodes.py` registers them."""

from __future__ import annotations

from typing import TYPE_CHECKING

from chaos.sim.disasters.strikes import until
from cluster.ids import NodeId, ShardId
from cluster.shard.health import HealthEvent
from cluster.shardmap.hashing import HASH_SPACE
from cluster.storage import keys
from cluster.storage.engine import Family

if TYPE_CHECKING:
    from chaos.sim.disasters.stage import Stage

N1, N2, N3 = (NodeId(f"n{number}") for number in range(1, 4))
FIRST = ShardId(1)


async def survivor_without_log(stage: Stage) -> None:
    """The survivor has more than the archive. It cannot read its vote when it restarts, so its log counts as lost."""
    await _outlive_archive(stage)
    node = stage.world.nodes[N1]
    node.kill(1.0)
    _damage(stage, Family.META, keys.shard_meta(FIRST, keys.SHARD_HARD_STATE))
    node.restart()
    await until(lambda: node.up)
    await stage.try_recovery(N2, N3)
    stage.resume_uploads(N1)


async def damage_found_by_recovery(stage: Stage) -> None:
    """The survivor has more than the archive. The recovery itself is the first to read a damaged entry of its log."""
    await _outlive_archive(stage)
    replica = stage.world.nodes[N1].pump.replicas[FIRST]
    if replica.settled >= replica.log.first_index:  # a short log may just have been cut
        _damage(stage, Family.LOG, keys.log_entry(FIRST, replica.settled))
    await stage.try_recovery(N2, N3)
    stage.resume_uploads(N1)


async def halted_before_split(stage: Stage) -> None:
    """The survivor has halted and missed a split. The archive ends after the halt, but before the survivor's log."""
    await stage.elect(FIRST, N2)
    await stage.complete_archive()
    stage.postpone_rebuilds(N1)
    number = await stage.halt(FIRST, [N1])
    await stage.write()
    await stage.ship()
    stage.stall_uploads(N1, N2, N3)
    await stage.write()
    stage.expect_no_loss()
    await stage.housekeep()  # N1 has received these entries
    replica = stage.world.nodes[N1].pump.replicas[FIRST]
    halted, replica.health = replica.health, replica.health.after(HealthEvent.STOPPED)  # as if the next ones were lost
    await stage.split(FIRST, HASH_SPACE // 2)
    await stage.housekeep()  # N1 has received the map
    stage.destroy(N2, N3)
    await stage.housekeep()  # no entry is in flight any more
    replica.health = halted
    await stage.interrupt_recovery(FIRST, N2, N3)
    stage.remove_cause(number)
    stage.restart(N1)
    stage.resume_uploads(N1)


async def _outlive_archive(stage: Stage) -> None:
    """N1 is the only survivor, and has acknowledged commands that the archive lacks."""
    await stage.elect(FIRST, N1)
    await stage.write()
    await stage.complete_archive()
    stage.stall_uploads(N1, N2, N3)
    await stage.write()
    stage.expect_no_loss()
    await stage.housekeep()  # N1 has synced these entries
    stage.destroy(N2, N3)


def _damage(stage: Stage, family: Family, key: bytes) -> None:
    stage.world.nodes[N1].disk.flip_bit(family, stage.world.streams.named("disasters/damage"), [key])
