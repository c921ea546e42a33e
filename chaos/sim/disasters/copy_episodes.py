"""Episodes in which the last copy of a child shard's range is in a replica of its parent. `episodes.py` registers them.

In each episode, N1 misses a split, a recovery leaves the child with a single replica, and that replica is destroyed.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from chaos.sim.disasters.strikes import until
from cluster.ids import SYSTEM_SHARD, NodeId, ShardId
from cluster.shardmap.hashing import HASH_SPACE

if TYPE_CHECKING:
    from chaos.sim.disasters.stage import Stage

N1, N2, N3, N4, N5, N6 = (NodeId(f"n{number}") for number in range(1, 7))
FIRST = ShardId(1)


async def reserve_of_live_parent(stage: Stage) -> None:
    """The child is lost after the parent has regained its quorum. N1 has a reserve of the parent from before the split."""
    child = await _miss_split(stage)
    await stage.move(child, N2, N6)
    await stage.housekeep()
    await _lose_child(stage, (N3, N4, N5), N6)


async def reserve_ahead_of_archive(stage: Stage) -> None:
    """Like `reserve_of_live_parent`, but the archive also has the child's range, in an older state than the reserve."""
    await stage.write()
    await stage.complete_archive()
    await stage.ship()
    stage.stall_uploads(*stage.world.names)
    await reserve_of_live_parent(stage)
    stage.resume_uploads(*stage.world.names)


async def reserve_set_aside(stage: Stage) -> None:
    """The child is lost after N1 has moved its reserve aside and rebuilt its replica of the parent."""
    await _lose_child_of_two_voters(stage, rebuilds=True)


async def reserve_not_invited(stage: Stage) -> None:
    """Like `reserve_set_aside`, but N1 has not been invited to rejoin the parent, so its reserve has not been moved."""
    await _lose_child_of_two_voters(stage, rebuilds=False)
    stage.restart(N1)


async def ceded_range_lost(stage: Stage) -> None:
    """The parent is recovered from N1, which gives up the child's range. No client writes afterwards, so the parent is idle."""
    child = await _miss_split(stage)
    await stage.move(child, N1, N4)
    stage.destroy(N2, N3)
    stage.restart(N1)
    await stage.try_recovery(N2, N3)
    stage.destroy(N4)
    await stage.try_recovery(N2, N3, N4)


async def ceded_range_ahead_of_archive(stage: Stage) -> None:
    """Like `ceded_range_lost`, but the archive ends before the split. The map changes while N1 is reopening the child."""
    await stage.write()
    await stage.complete_archive()
    await stage.ship()
    stage.stall_uploads(*stage.world.names)
    await ceded_range_lost(stage)
    stage.resume_uploads(*stage.world.names)
    await stage.write()  # before new nodes join, because any change of the metadata would correct the map


async def _miss_split(stage: Stage) -> ShardId:
    """Replicate all commands to N1, then partition it and split the shard. Return the child."""
    await stage.elect(FIRST, N3)
    await stage.write()
    stage.expect_no_loss()
    await stage.housekeep()  # N1 has received these entries
    stage.partition(N1)
    return await stage.split(FIRST, HASH_SPACE // 2)


async def _lose_child_of_two_voters(stage: Stage, *, rebuilds: bool) -> None:
    await stage.elect(SYSTEM_SHARD, N2)
    child = await _miss_split(stage)
    await stage.move(child, N2, N4)
    await stage.elect(FIRST, N3)
    await stage.demote_followers(FIRST, spared=N2)
    await stage.housekeep()
    await _lose_child(stage, (N3,), N4, ignored=(child,) if rebuilds else (child, FIRST))


async def _lose_child(stage: Stage, lost: tuple[NodeId, ...], source: NodeId, ignored: tuple[ShardId, ...] = ()) -> None:
    """Destroy the `lost` nodes and recover. Then destroy `source`, from which the child was recovered, and recover again.

    ignored: the shards whose invitations N1 drops.
    """
    stage.destroy(*lost)
    stage.restart(N1)
    for shard in ignored:
        stage.ignore_invitations(N1, shard)
    await stage.try_recovery(*lost)
    await until(lambda: FIRST in stage.world.nodes[N1].core.recovery.reserved)
    stage.destroy(source)
    await stage.try_recovery(*lost, source)
