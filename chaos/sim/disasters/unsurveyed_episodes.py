"""Episodes in which a node erases a copy that no plan has given up. `episodes.py` registers them."""

from __future__ import annotations

from collections.abc import Callable
from typing import TYPE_CHECKING

from chaos.checkers.violation import Violation
from chaos.sim.disasters.injector import until
from chaos.sim.disasters.plan_episodes import replace_by_newcomers
from chaos.sim.disasters.removal_episodes import check_outlasts_notice, interrupt_recovery
from cluster.ids import SYSTEM_SHARD, NodeId, ShardId

if TYPE_CHECKING:
    from chaos.sim.disasters.episode_context import EpisodeContext
    from cluster.shard.replica import ShardReplica

N1, N2, N3, N4, N5 = (NodeId(f"n{number}") for number in range(1, 6))
FIRST = ShardId(1)
ROUNDS = 15


async def unknown_node_with_earlier_fence(stage: EpisodeContext) -> None:
    """Like `unknown_node_returns`, but the node has taken part in a recovery while the survivor was partitioned."""
    await _check_keeps(stage, await _miss_fencing_node(stage))


async def _miss_fencing_node(stage: EpisodeContext) -> NodeId:
    """Recover without a stopped node that N1 does not know and that has fenced another. Return its name."""
    world = stage.world
    for shard in (SYSTEM_SHARD, FIRST):
        await stage.elect(shard, N2)
    (name,) = await replace_by_newcomers(stage, N1)
    await world.machines.add()
    spare = world.machines.existing[-1]
    await stage.move(FIRST, N2, spare.name)
    await stage.elect(FIRST, spare.name)
    await stage.demote_followers(FIRST)
    await stage.housekeep()
    world.machines.destroy([spare])
    command = world.loop.begin(stage.try_recovery(spare.name))
    await until(lambda: all(node.core.context.barred for node in world.machines.existing))
    command.cancel()
    await stage.housekeep()  # the fences are durable
    world.nodes[name].kill(1.0)
    stage.destroy(N2, N3)
    await stage.try_recovery(N2, N3)
    return name


async def unknown_node_with_lost_logs(stage: EpisodeContext) -> None:
    """Like `unknown_node_returns`, but the node's logs count as lost, so that it runs no replica."""
    (name,) = await replace_by_newcomers(stage, N1)
    node = stage.world.nodes[name]
    await stage.housekeep()
    stage.destroy(N2, N3)
    stage.partition(name)
    for shard in list(node.core.replicas):
        stage.lose_log(shard, name)
    await stage.housekeep()
    node.kill(1.0)
    stage.end_partitions()
    await stage.try_recovery(N2, N3)
    await _check_keeps(stage, name)


async def _check_keeps(stage: EpisodeContext, name: NodeId) -> None:
    """Start a node that a recovery has missed, and check that it keeps its copy. Then destroy it."""
    node = stage.world.nodes[name]
    stage.world.story.leaving.add(name)
    node.restart()
    await until(lambda: node.up)
    record = node.core.replica_set.registry.records[FIRST]
    own = record.replica or record.lost
    for _ in range(ROUNDS):
        await stage.housekeep()
        if not node.up:
            break
        record = node.core.replica_set.registry.records[FIRST]
        if own not in (record.replica, record.lost) and FIRST not in node.core.replica_set.recovery.reserved:
            raise Violation(
                "losses", f"{name} has erased the last copy of acknowledged commands, although no plan reported that"
            )
    stage.destroy(name)


async def loaded_base_meets_corrupt_voter(stage: EpisodeContext) -> None:
    """A base replaces a reserve beside a corrupt voter. After an interruption, the node restarts and the archive is lost."""
    await _keep_reserve_beside_corrupt_voter(stage, ships=True, extends=False)
    await interrupt_recovery(stage, N1, lambda replica: replica.raft.configuration.loaded, N2, N3)
    await stage.housekeep()
    stage.restart(N1)
    await check_outlasts_notice(stage, N1)
    stage.world.stores.bucket.objects.clear()
    stage.world.archives.exchanged(emptied=True)


async def revived_reserve_awaits_base(stage: EpisodeContext) -> None:
    """Like `loaded_base_meets_corrupt_voter`, but the node crashes before the base is complete."""
    await _keep_reserve_beside_corrupt_voter(stage, ships=True)
    await _crash_during_recovery(stage, lambda replica: True)


async def extended_reserve_meets_corrupt_voter(stage: EpisodeContext) -> None:
    """Archived entries extend a reserve beside a corrupt voter. The node crashes before the recovery is recorded."""
    await _keep_reserve_beside_corrupt_voter(stage, ships=False)
    last = stage.world.nodes[N1].core.replica_set.recovery.salvages()[FIRST].last_index
    await _crash_during_recovery(stage, lambda replica: replica.raft.last_index > last)


async def _keep_reserve_beside_corrupt_voter(stage: EpisodeContext, *, ships: bool, extends: bool = True) -> None:
    """Recover on N2, and destroy it. N1 has a reserve, and the second voter N4 has a corrupt document and no history.

    ships: whether the new timeline reaches the archive.
    extends: whether to wait until the archive has the entries that N1 has missed.
    """
    await stage.elect(FIRST, N3)
    await stage.demote_followers(FIRST)
    await stage.write()
    await stage.complete_archive()
    await stage.housekeep()
    stage.partition(N1)
    await stage.write()
    if extends:
        await stage.ship()
    await stage.housekeep()  # N2 has the longest log
    if not ships:
        stage.stall_uploads(N2, N4)
    await _recover_beside_reserve(stage, N3, reserve=N1, corrupt=N4)
    stage.destroy(N2)
    stage.resume_uploads(N2, N4)


async def _recover_beside_reserve(stage: EpisodeContext, *lost: NodeId, reserve: NodeId, corrupt: NodeId) -> None:
    """Destroy and recover from `lost`. One node keeps a reserve, and another becomes a corrupt voter without history."""
    stage.ignore_invitations(reserve, FIRST)
    stage.ignore_history(corrupt)
    stage.destroy(*lost)
    await stage.try_recovery(*lost)
    await until(lambda: FIRST in stage.world.nodes[reserve].core.replica_set.recovery.reserved)
    stage.postpone_release(reserve)
    await stage.add_voter(FIRST, corrupt)
    await stage.write()
    await stage.ship()
    await stage.housekeep()
    stage.corrupt(FIRST, corrupt)


async def _crash_during_recovery(stage: EpisodeContext, is_due: Callable[[ShardReplica], bool]) -> None:
    """Restart N1 once its revived reserve meets a condition, and check that the node keeps that copy."""
    await interrupt_recovery(stage, N1, is_due, N2, N3)
    stage.restart(N1)
    await check_outlasts_notice(stage, N1)


async def revived_learner_meets_corrupt_voter(stage: EpisodeContext) -> None:
    """Like `revived_reserve_awaits_base`, but the reserve is a learner that has all commands and no configuration."""
    world, node = stage.world, stage.world.nodes[N4]
    await stage.elect(FIRST, N2)
    await stage.write()
    await stage.complete_archive()
    leader = world.nodes[N2].core
    last = leader.replicas[FIRST].raft.last_index
    stage.ignore_entries(N4, FIRST, after=last)
    leader.replica_set.changes.has_files = lambda *_: False  # keeps N4 a learner
    move = world.loop.begin(stage.move(FIRST, N3, N4))
    await until(lambda: (joined := node.core.replicas.get(FIRST)) is not None and joined.raft.last_index >= last)
    move.cancel()
    await stage.housekeep()  # N1 has received the configuration
    await _recover_beside_reserve(stage, N2, N3, reserve=N4, corrupt=N5)
    stage.destroy(N1)
    await interrupt_recovery(stage, N4, lambda replica: True, N1, N2, N3)
    stage.restart(N4)
    await check_outlasts_notice(stage, N4)
