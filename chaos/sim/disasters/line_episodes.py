"""Episodes in which the source of a recovery is lost while it ships its log again. `episodes.py` registers them."""

from __future__ import annotations

from typing import TYPE_CHECKING

from chaos.sim.disasters.strikes import until
from cluster.archive.names import BASES, LOGS
from cluster.ids import SYSTEM_SHARD, NodeId, ShardId
from cluster.restore.catalog import read_catalog
from cluster.shardmap.hashing import HASH_SPACE

if TYPE_CHECKING:
    from chaos.sim.disasters.stage import Stage

N1, N2, N3, N4 = (NodeId(f"n{number}") for number in range(1, 5))
FIRST = ShardId(1)


async def lost_before_fork(stage: Stage) -> None:
    """Everything is destroyed when the new line has only its first entries in the archive."""
    await _archive_all(stage)
    await _recover_until_shipped(stage, FIRST, N2, N3)
    stage.destroy_all()


async def system_lost_before_fork(stage: Stage) -> None:
    """The same for the system shard, whose last entries are a deployment."""
    await stage.complete_archive()
    stage.stall_uploads(N1, N2, N3, prefix=BASES)
    await stage.traffic.deploy()
    await _archive_all(stage)
    await _recover_until_shipped(stage, SYSTEM_SHARD, N2, N3)
    stage.destroy_all()


async def base_before_fork(stage: Stage) -> None:
    """Everything is destroyed when the new line has a base in the archive, but only its first entries."""
    await _archive_all(stage)
    source = await _recover_until_shipped(stage, FIRST, N2, N3)
    stage.stall_uploads(source, prefix=LOGS)
    archive = stage.world.stores.archive_of(stage.world.machines.cluster)
    await until(lambda: any(number and line.bases for number, line in read_catalog(archive).lines.of(FIRST).items()))
    stage.destroy_all()


async def reserve_before_fork(stage: Stage) -> None:
    """Two learners outlive their only voter. The source is destroyed when the new line has only its first entries."""
    await stage.elect(FIRST, N3)
    await stage.complete_archive()
    stage.stall_uploads(N1, N2, N3, prefix=BASES)
    await stage.demote_followers(FIRST)
    await _archive_all(stage)
    source = await _recover_until_shipped(stage, FIRST, N3)
    stage.destroy(source)
    stage.resume_uploads(*stage.world.names)


async def child_lost_before_fork(stage: Stage) -> None:
    """A child without a base is loaded from its parent's past. Everything is destroyed while it ships that again."""
    await stage.complete_archive()
    stage.stall_uploads(*stage.world.names, prefix=BASES)
    await stage.write()
    child = await stage.split(FIRST, HASH_SPACE // 2)
    await stage.move(child, N1, N4)
    await _archive_all(stage)
    await _recover_until_shipped(stage, child, N2, N3, N4)
    stage.destroy_all()


async def _archive_all(stage: Stage) -> None:
    await stage.complete_archive()
    await stage.write(times=2)
    stage.expect_no_loss()
    await stage.ship()


async def _recover_until_shipped(stage: Stage, shard: ShardId, *lost: NodeId) -> NodeId:
    """Destroy nodes and recover, until the archive has one object of a shard's new line. Returns the node that has shipped it.
    All further uploads hang.
    """
    world = stage.world
    stage.stall_uploads(*world.names, prefix=BASES)
    stage.destroy(*lost)
    command = world.loop.begin(stage.try_recovery(*lost))
    await until(lambda: any(each == shard for each, _ in world.growth.forked), every_s=0.0002)
    command.cancel()
    stage.stall_uploads(*world.names)
    return (await stage.leader(shard)).name
