"""Episodes in which nodes are lost while the archive has only a part of a line. `episodes.py` registers them."""

from __future__ import annotations

from functools import partial
from typing import TYPE_CHECKING

from chaos.sim.disasters.strikes import until
from chaos.sim.disasters.traffic import KEYS, SPACE
from cluster.archive.names import BASES, LOGS
from cluster.ids import SYSTEM_SHARD, NodeId, ShardId
from cluster.restore.catalog import read_catalog
from cluster.shardmap.hashing import HASH_SPACE, key_hash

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


async def base_beyond_log(stage: Stage) -> None:
    """A recovery abandons a split of which the archive has only the bases of parent and child. Everything is destroyed when
    the new line has only a base, from after another split.
    """
    await _abandon_split(stage, has_parent_base=True)


async def abandoned_child_needed(stage: Stage) -> None:
    """The same, but only the base of the abandoned child has the commands from before its split."""
    await _abandon_split(stage, has_parent_base=False)


async def split_after_gap(stage: Stage) -> None:
    """A child has a base in the archive. Then its split arrives, after a gap of the parent, and everything is destroyed."""
    world = stage.world
    await stage.elect(SYSTEM_SHARD, N3)
    await stage.elect(FIRST, N1)
    await stage.complete_archive()
    stage.stall_uploads(N1)
    await stage.cut_log(FIRST)
    await stage.write()
    child = await stage.split(FIRST, HASH_SPACE // 2)
    await stage.elect(child, N2)
    await _until_base(stage, child, HASH_SPACE)
    stage.stall_uploads(N1, prefix=BASES)
    archive = world.stores.archive_of(world.machines.cluster)
    await stage.let_operator_work(lambda: world.archives.has_gap and child in read_catalog(archive).divisions)
    stage.destroy_all()


async def _abandon_split(stage: Stage, *, has_parent_base: bool) -> None:
    world = stage.world
    await stage.elect(SYSTEM_SHARD, N2)
    await stage.elect(FIRST, N2)
    await stage.complete_archive()
    stage.stall_uploads(N1, N2, N3, prefix=LOGS)
    await stage.write([KEYS[0], max(KEYS, key=partial(key_hash, SPACE))])
    await stage.housekeep()  # N1 has these entries
    stage.partition(N1)
    child = await stage.split(FIRST, HASH_SPACE // 2)
    await _until_base(stage, child, HASH_SPACE)
    if has_parent_base:
        await stage.write(stage.keys_in(FIRST)[:1], times=8)
        await _until_base(stage, FIRST, HASH_SPACE // 2)
    stage.stall_uploads(*world.names)
    stage.destroy(N2, N3)
    await stage.recover()
    await stage.split(FIRST, HASH_SPACE // 4)
    stage.stall_uploads(*world.names, prefix=LOGS)
    await _until_base(stage, FIRST, HASH_SPACE // 4)
    stage.destroy_all()


async def _until_base(stage: Stage, shard: ShardId, end: int) -> None:
    """Wait until the archive has a base of a shard whose range ends at this hash."""
    archive = stage.world.stores.archive_of(stage.world.machines.cluster)
    await until(
        lambda: any(base.end.end == end for line in read_catalog(archive).lines.of(shard).values() for base in line.bases)
    )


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
