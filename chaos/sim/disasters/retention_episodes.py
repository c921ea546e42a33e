"""Episodes in which an outdated base seems to cover the range of a shard that has none. `episodes.py` registers them."""

from __future__ import annotations

import math
from functools import partial
from typing import TYPE_CHECKING
from unittest.mock import patch

from chaos.checkers.violation import Violation
from chaos.sim.disasters.archive_episodes import (
    FIRST,
    N1,
    N2,
    N3,
    bases_of,
    lose_archived_child,
    run_retention_days_later,
    voters_on_n1,
)
from chaos.sim.disasters.injector import until
from cluster.errors import ArchiveDamaged
from cluster.ids import SYSTEM_SHARD, NodeId, ShardId
from cluster.node.core.replicas.splits import SplitExecutor
from cluster.node.restore.restore import plan_restore
from cluster.shard.map.hashing import HASH_SPACE

if TYPE_CHECKING:
    from chaos.sim.disasters.episode_context import EpisodeContext


async def silent_child_retained(stage: EpisodeContext) -> None:
    """Like `repeated_child_retained`, but the new child's leader cannot upload its log either. Then the cluster is lost."""
    world = stage.world
    child = await lose_archived_child(stage)
    stage.stall_uploads(*world.names)
    stage.restart(N1)
    with patch.object(SplitExecutor, "_copy_slice"):  # as if the shard were large
        await stage.recover()
        await stage.write(times=4)
    stage.expect_no_loss()
    await stage.let_operator_work(lambda: voters_on_n1(stage, FIRST) == voters_on_n1(stage, SYSTEM_SHARD) == 3)
    assert await stage.split(FIRST, HASH_SPACE // 2) == child, "the plan has survived"
    other = next(node for _, node in world.nodes[N1].core.replicas[FIRST].raft.configuration.places if node != N1)
    await stage.elect(child, N1)
    await stage.elect(FIRST, other)
    await stage.elect(SYSTEM_SHARD, other)
    stage.resume_uploads(other)
    while all(base.end.end == HASH_SPACE for base in bases_of(stage, FIRST) if base.name.timeline):
        await stage.write(stage.keys_in(FIRST))
        await stage.ship()
    await until(lambda: any(base.name.timeline for base in bases_of(stage, SYSTEM_SHARD)))
    await stage.ship()
    archive = world.stores.archive_of(world.machines.cluster)
    before = plan_restore(archive).sources[child].last
    run_retention_days_later(stage)
    if plan_restore(archive).sources[child].last < before:
        raise Violation("archives", f"retention has deleted what shard {child} needs, and a restore omits its commands")
    stage.destroy_all()


async def unrecorded_fork_retained(stage: EpisodeContext) -> None:
    """A recovery abandons a shard's newest bases, and a recovery of the system shard loses the record of that.

    Retention runs before the shard has a base in its new timeline.
    """
    world = stage.world
    await stage.complete_archive()
    while not world.nodes[N1].core.replicas[FIRST].raft.snapshot.index:
        await stage.write(times=4)  # a log from its first entry would need no base
        await stage.ship()
    for shard, name in ((FIRST, N3), (SYSTEM_SHARD, N2)):
        await stage.elect(shard, name)
        await stage.demote_followers(shard)
    for name in (N2, N1):  # N1 gets further than N2
        await stage.write()
        await stage.ship()
        await until(partial(_has_caught_up, stage, name))
        stage.ignore_snapshots(name)
        last = world.nodes[name].core.replicas[FIRST].raft.last_index
        stage.ignore_entries(name, FIRST, after=last)
    while sum(base.name.point > last for base in bases_of(stage, FIRST)) < 2:
        await stage.write(times=2)
        await stage.ship()
    stage.ignore_entries(N1, SYSTEM_SHARD, after=world.nodes[N1].core.replicas[SYSTEM_SHARD].raft.last_index)
    stage.ignore_invitations(N2, FIRST)
    _postpone_bases(stage, N1, FIRST)
    stage.destroy(N3)
    assert await stage.try_recovery(N3) is None
    stage.destroy(N2)
    assert await stage.try_recovery(N2, N3) is None
    await stage.write()
    await stage.ship()
    await until(lambda: any(base.name.timeline for base in bases_of(stage, SYSTEM_SHARD)))
    archive = world.stores.archive_of(world.machines.cluster)
    before = plan_restore(archive).sources[FIRST].last
    run_retention_days_later(stage)
    try:
        after = plan_restore(archive).sources[FIRST].last
    except ArchiveDamaged as error:
        raise Violation("archives", f"retention has deleted what the new timeline needs: {error.message}") from error
    if after != before:
        raise Violation("archives", f"after retention, a restore of shard {FIRST} ends at entry {after} instead of {before}")
    stage.restart(N1)


def _has_caught_up(stage: EpisodeContext, name: NodeId) -> bool:
    own, leader = (stage.world.nodes[each].core.replicas[FIRST].raft for each in (name, N3))
    return own.last_index == leader.last_index


def _postpone_bases(stage: EpisodeContext, name: NodeId, shard: ShardId) -> None:
    """Make a node begin no base of a shard until it restarts. A stalled upload would block the other shards' bases too."""
    archiver = stage.world.nodes[name].core.archiver
    assert archiver is not None, "the episode has an archive"
    archiver._bases._queue._postponed[shard] = math.inf
