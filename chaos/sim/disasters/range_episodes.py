"""Episodes in which a recovery has two copies of a hash range, and must always keep one. `episodes.py` registers them."""

from __future__ import annotations

from collections.abc import Callable
from typing import TYPE_CHECKING
from unittest.mock import patch

from chaos.plans.journal import SPACE
from chaos.sim.disasters.injector import until
from chaos.sim.disasters.split_episodes import base_of, elect_and_archive
from chaos.sim.disasters.traffic import KEYS
from cluster.ids import SYSTEM_SHARD, NodeId, ShardId
from cluster.node.core.replicas.splits import SplitExecutor
from cluster.shard.map.hashing import HASH_SPACE, key_hash

if TYPE_CHECKING:
    from chaos.sim.disasters.episode_context import EpisodeContext
    from cluster.node.core.node_core import NodeCore

N1, N2, N3, N4 = (NodeId(f"n{number}") for number in range(1, 5))
PARENT, CHILD = ShardId(1), ShardId(2)
MIDDLE = HASH_SPACE // 2


async def archive_lost_after_cession(stage: EpisodeContext) -> None:
    """The archive is lost as soon as a survivor has given up a range for which the archive had a newer copy."""
    await _miss_split(stage, system=N3)
    stage.destroy(N2, N3)
    replicas = stage.world.nodes[N1].core.replicas
    await _lose_archive_when(stage, lambda: PARENT in replicas and replicas[PARENT].cache.interval[1] == MIDDLE)


async def cession_beside_heir(stage: EpisodeContext) -> None:
    """Like `archive_lost_after_cession`, but the survivor also has unapplied entries and the only copy of another range."""
    *_, lower, upper = sorted([key_hash(SPACE, key) for key in KEYS])
    await elect_and_archive(stage, system=N3)
    stage.expect_no_loss()
    stage.partition(N1)
    stage.stall_uploads(N2)
    await stage.elect(await stage.split(PARENT, upper), N2)
    await _archive_child(stage, await stage.split(PARENT, lower))
    stage.destroy(N2, N3)
    stage.restart(N1)
    await until(lambda: stage.world.nodes[N1].up)
    replicas = stage.world.nodes[N1].core.replicas
    await _lose_archive_when(stage, lambda: PARENT in replicas and replicas[PARENT].cache.interval[1] <= lower)


async def archive_lost_after_base(stage: EpisodeContext) -> None:
    """The archive is lost as soon as one of its bases has replaced a survivor that had more entries than the base."""
    await elect_and_archive(stage, system=N2)
    await _replace_survivor(stage)


async def learner_of_only_voter(stage: EpisodeContext) -> None:
    """Like `archive_lost_after_base`, but the survivor is a learner, and the shard had only one voter."""
    await elect_and_archive(stage, system=N2)
    await stage.demote_followers(PARENT)
    await _replace_survivor(stage)


async def named_parent(stage: EpisodeContext) -> None:
    """The operator recovers a parent with `--shard`, and only the archive has a record of its child.

    Then the archive is lost.
    """
    await _miss_split(stage, system=N3)
    stage.destroy(N2, N3)
    await stage.try_recovery(N2, N3, only=[SYSTEM_SHARD, PARENT])
    _lose_archive(stage)


async def orphaned_child(stage: EpisodeContext) -> None:
    """The archive has a child shard, but the split entry is in neither the survivor's log nor any archived log."""
    await _miss_split(stage, system=N2)
    stage.destroy(N2, N3)


async def base_over_empty_parent(stage: EpisodeContext) -> None:
    """The survivor has a new, empty replica of a parent, whose split is in neither the archive nor the shard map."""
    await _archive_documents(stage)
    await _invite_after_split(stage, PARENT)


async def base_beside_empty_child(stage: EpisodeContext) -> None:
    """Like `base_over_empty_parent`, but the empty replica is the child's."""
    await _archive_documents(stage)
    await _invite_after_split(stage, CHILD)


async def reserve_of_abandoned_child(stage: EpisodeContext) -> None:
    """N4 has a corrupt reserve of a child that a second recovery abandons. N4 then joins the parent, and becomes its leader."""
    nodes = stage.world.nodes
    for shard in (SYSTEM_SHARD, PARENT):
        await stage.elect(shard, N3)
        await stage.demote_followers(shard, spared=N2)
    await stage.write()
    stage.expect_no_loss()
    await stage.housekeep()  # N1 has received these entries
    stage.partition(N1)
    with patch.object(SplitExecutor, "_report_done"):
        splitting = stage.world.loop.begin(stage.begin_split(PARENT, MIDDLE))
        await stage.leader(CHILD)
        splitting.cancel()
        for name in (N2, N3):
            nodes[name].core.replica_set.changes.has_files = lambda *_: False  # keeps N4 a learner
        adding = stage.world.loop.begin(stage.add_voter(CHILD, N4))
        await until(lambda: CHILD in nodes[N4].core.replicas and nodes[N4].core.replicas[CHILD].applied > 0)
        adding.cancel()
        stage.destroy(N3)

    def corrupt(core: NodeCore, now_ms: float) -> None:
        for replica in core.replicas.values():  # an intact shard 0 would repeat the split
            replica.found_unreadable("asked for by the simulation", core._turn)

    nodes[N4].ask(corrupt)
    for name in (N1, N4):
        for shard in (SYSTEM_SHARD, PARENT, CHILD):
            stage.ignore_invitations(name, shard)
    await stage.try_recovery(N3)
    await until(lambda: CHILD in nodes[N4].core.replica_set.recovery.reserved)
    await stage.housekeep()  # the reserve is durable
    stage.destroy(N2)
    stage.restart(N1, N4)
    await stage.try_recovery(N2, N3)
    await stage.write(times=30)
    await stage.add_voter(PARENT, N4)
    await stage.elect(PARENT, N4)


async def _archive_documents(stage: EpisodeContext) -> None:
    """Archive a base that has all documents, and stall all later uploads."""
    await elect_and_archive(stage, system=N2)
    await stage.write(times=4)
    stage.expect_no_loss()
    await stage.housekeep()
    await stage.ship()
    stage.stall_uploads(N1, N2, N3)


async def _invite_after_split(stage: EpisodeContext, shard: ShardId) -> None:
    """Split the parent. Destroy its voters as soon as N4 has an empty replica of `shard`, before the split is reported."""
    with patch.object(SplitExecutor, "_report_done"):
        splitting = stage.world.loop.begin(stage.begin_split(PARENT, MIDDLE))
        await stage.leader(CHILD)
        splitting.cancel()
        adding = stage.world.loop.begin(stage.add_voter(shard, N4))
        await until(lambda: shard in stage.world.nodes[N4].core.replicas, every_s=0.0001)
        adding.cancel()
        stage.destroy(N1, N2, N3)


async def _replace_survivor(stage: EpisodeContext) -> None:
    await stage.write()
    stage.expect_no_loss()
    await stage.ship()
    stage.break_code(PARENT, N1)
    await stage.write()
    await stage.ship()
    stage.destroy(N2, N3)
    replicas = stage.world.nodes[N1].core.replicas
    survivor = replicas[PARENT]
    await _lose_archive_when(stage, lambda: replicas.get(PARENT) is not survivor)


async def _miss_split(stage: EpisodeContext, system: NodeId) -> None:
    """Split the parent while N1 is partitioned and the uploads of its leader, N2, hang. Archive all commands of the child."""
    await elect_and_archive(stage, system)
    stage.expect_no_loss()
    await stage.ship()
    stage.partition(N1)
    stage.stall_uploads(N2)
    await _archive_child(stage, await stage.split(PARENT, MIDDLE))


async def _archive_child(stage: EpisodeContext, child: ShardId) -> None:
    await stage.elect(child, N3)
    await base_of(stage, child)
    await stage.write([stage.key_in(child)])
    stage.expect_no_loss(stage.keys_in(child))  # only N2 and N3 have the parent's commands since the partition
    await stage.ship()


async def _lose_archive_when(stage: EpisodeContext, reached: Callable[[], bool]) -> None:
    """Start a recovery, interrupt it as soon as `reached` returns true, and empty the archive.

    Under load the condition may never hold, because a survivor with more entries than the archive is restarted, not replaced.
    """
    command = stage.world.loop.begin(stage.try_recovery(N2, N3))
    await until(lambda: reached() or command.done(), every_s=0.0005)
    command.cancel()
    _lose_archive(stage)


def _lose_archive(stage: EpisodeContext) -> None:
    stage.world.stores.bucket.objects.clear()
    stage.world.archives.exchanged(emptied=True)
