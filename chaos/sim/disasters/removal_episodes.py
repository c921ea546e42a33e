"""Episodes in which a node fails to keep or to stop a replica that was replaced. `episodes.py` registers them."""

from __future__ import annotations

from collections.abc import Callable
from contextlib import suppress
from typing import TYPE_CHECKING

from chaos.checkers.violation import Violation
from chaos.plans.journal import SPACE
from chaos.sim.disasters.injector import until
from chaos.sim.disasters.plan_episodes import replace_by_newcomers
from chaos.sim.disasters.survivor_episodes import damage_entry, damage_value, restart_after, save_one_record_ahead
from chaos.sim.disasters.traffic import KEYS
from cluster.errors import ClusterError, NothingSurvives
from cluster.ids import SYSTEM_SHARD, DocumentId, LogIndex, NodeId, ShardId
from cluster.node.core.node_core import NodeCore
from cluster.shard.map.hashing import HASH_SPACE
from cluster.shard.storage import keys
from cluster.shard.storage.engine import Family

if TYPE_CHECKING:
    from chaos.sim.disasters.episode_context import EpisodeContext
    from cluster.shard.replica import ShardReplica

N1, N2, N3, N4, N5 = (NodeId(f"n{number}") for number in range(1, 6))
FIRST = ShardId(1)
MIDDLE = HASH_SPACE // 2


async def interrupt_recovery(
    stage: EpisodeContext, name: NodeId, is_due: Callable[[ShardReplica], bool], *lost: NodeId
) -> None:
    """Run a recovery until a node's replica of the first shard meets a condition."""
    command, replicas = stage.world.loop.begin(stage.try_recovery(*lost)), stage.world.nodes[name].core.replicas
    await until(lambda: command.done() or (FIRST in replicas and is_due(replicas[FIRST])), 0.0005)
    command.cancel()


async def check_outlasts_notice(stage: EpisodeContext, name: NodeId, *, as_reserve: bool = False) -> None:
    """Check that a restarting node keeps its copy of the first shard. `as_reserve`: a running replica is not that copy."""
    node = stage.world.nodes[name]
    await until(lambda: node.up)
    for _ in range(4):
        await stage.housekeep()
    if FIRST not in node.core.replica_set.recovery.reserved and (as_reserve or FIRST not in node.core.replicas):
        raise Violation("losses", f"{name} has erased a copy of shard {FIRST} that may be the only intact one")


async def replaced_voter_meets_corrupt_voter(stage: EpisodeContext) -> None:
    """N1 is replaced while it is down. It restarts when the only other survivor has a corrupt document."""
    await _replace_stopped_voter(stage)
    stage.destroy(N2, N3)
    stage.corrupt(FIRST, N4)
    await stage.housekeep()
    stage.world.nodes[N1].restart()
    await check_outlasts_notice(stage, N1)


async def lost_log_of_lost_child(stage: EpisodeContext) -> None:
    """N1 has lost its log and missed a split. It restarts when the child is lost, and the parent gives it a new replica."""
    await _fill_first(stage, N2)
    await stage.housekeep()  # N1 has synced all commands
    stage.partition(N1)
    stage.lose_log(FIRST, N1)
    await stage.housekeep()
    await _lose_child(stage)
    await until(lambda: FIRST in stage.world.nodes[N1].core.replicas)
    await check_outlasts_notice(stage, N1, as_reserve=True)


async def snapshot_over_lost_child(stage: EpisodeContext) -> None:
    """N1 misses a split, but stays a member. It restarts when the child is lost, and the parent sends it a snapshot."""
    node = stage.world.nodes[N1]
    await _fill_first(stage, N2)
    await stage.housekeep()  # N1 has synced all commands
    stage.partition(N1)
    behind = node.core.replicas[FIRST].raft.last_index
    await _lose_child(stage, stopped=N1)
    while (await stage.leader(FIRST)).core.replicas[FIRST].raft.snapshot.index <= behind:
        await stage.write(stage.keys_in(FIRST))
        (await stage.leader(FIRST)).ask(lambda core, now_ms: core.replicas[FIRST].compactor.cut_old_log(now_ms, core._turn))
    node.restart()
    await until(lambda: node.up and FIRST in node.core.replicas and node.core.replicas[FIRST].cache.interval[1] == MIDDLE)
    await check_outlasts_notice(stage, N1, as_reserve=True)
    if (await stage.dry_run(N5, only=frozenset())).dead:
        raise Violation("losses", f"a recovery does not use the reserve on {N1}")


async def _fill_first(stage: EpisodeContext, leader: NodeId) -> None:
    for shard in (SYSTEM_SHARD, FIRST):
        await stage.elect(shard, leader)
    await stage.write()


async def _replace_stopped_voter(stage: EpisodeContext) -> None:
    """Move the first shard from N1 to N4 without N1's knowledge, and leave N1 down."""
    await _fill_first(stage, N2)
    await stage.housekeep()  # N1 has synced all commands
    stage.partition(N1)
    await stage.move(FIRST, N1, N4)
    await stage.housekeep()
    stage.world.nodes[N1].kill(1.0)


async def _lose_child(stage: EpisodeContext, stopped: NodeId | None = None) -> None:
    """Split the first shard, make N5 the only node of the child, and destroy that node. `stopped` is killed just before."""
    child = await stage.split(FIRST, MIDDLE)
    await stage.move(child, N3, N5)
    await stage.elect(child, N5)
    await stage.demote_followers(child)

    def shrink(core: NodeCore, now_ms: float) -> None:
        replica = core.replicas[child]
        with suppress(ClusterError):
            core.replica_set.changes.change(child, replica.raft.configured_index, (replica.replica,), (), (), now_ms)

    node = stage.world.nodes[N5]
    while node.core.replicas[child].raft.committed_configuration.learners:
        node.ask(shrink)
        await stage.housekeep()
    await stage.give_up(child, N1, N2, N3)
    await stage.housekeep()
    if stopped is not None:
        stage.world.nodes[stopped].kill(1.0)
    stage.destroy(N5)


async def survivor_beside_loaded_base(stage: EpisodeContext) -> None:
    """A base replaces a voter beside a learner, and the recovery is interrupted. Then the voter and the archive are lost."""
    world, lost = stage.world, (N2, N3)
    await _fall_behind_gap(stage)
    command = world.loop.begin(stage.try_recovery(*lost))
    await until(lambda: bool(_loaded(stage)), every_s=0.0005)
    command.cancel()
    (source,) = _loaded(stage)
    await stage.housekeep()  # the learner asks whether it was removed
    stage.destroy(source)
    world.stores.bucket.objects.clear()
    world.archives.exchanged(emptied=True)
    if FIRST in (await stage.dry_run(*lost, source, only=frozenset())).dead:
        raise Violation("losses", f"the base on {source} has made the other survivor erase shard {FIRST} without a reserve")


async def unknown_node_meets_loaded_base(stage: EpisodeContext) -> None:
    """A base replaces the corrupt survivor, and the recovery is interrupted. Then a voter that it did not know returns."""
    world = stage.world
    await _fill_first(stage, N3)
    await stage.complete_archive()
    await stage.ship()
    stage.stall_uploads(*world.names)
    (name,) = await replace_by_newcomers(stage, N2)
    await stage.housekeep()  # the new voter has synced the commands that N1 and the archive lack
    node = world.nodes[name]
    node.kill(1.0)
    stage.corrupt(FIRST, N1)
    stage.destroy(N2, N3)
    command = world.loop.begin(stage.try_recovery(N2, N3))
    await until(lambda: bool(_loaded(stage)), every_s=0.0005)
    command.cancel()
    node.restart()
    await until(lambda: node.up)
    await stage.traffic.read(KEYS[0])  # an unused shard holds no elections
    await stage.housekeep()
    if node.up and FIRST not in node.core.replicas and FIRST not in node.core.replica_set.recovery.reserved:
        raise Violation("losses", f"{name} has erased the last copy of acknowledged commands, although no plan reported that")
    stage.resume_uploads(*world.names)


async def _fall_behind_gap(stage: EpisodeContext) -> None:
    """Destroy N2 and N3. The logs of N1 and of the learner N4 end before a gap in the archive. A base follows the gap."""
    await _fill_first(stage, N3)
    await stage.complete_archive()
    stage.world.nodes[N3].core.replica_set.changes.has_files = lambda *_: False  # keeps N4 a learner
    move = stage.world.loop.begin(stage.move(FIRST, N2, N4))
    await until(lambda: (joined := stage.world.nodes[N4].core.replicas.get(FIRST)) is not None and joined.applied > 0)
    move.cancel()
    await stage.housekeep()  # N1 and N4 have received these entries
    for name in (N1, N4):
        stage.partition(name)
    stage.stall_uploads(N2, N3)
    await stage.cut_log(FIRST)
    stage.resume_uploads(N2, N3)
    for _ in range(3):  # the leader writes a base
        await stage.housekeep()
    stage.destroy(N2, N3)


def _loaded(stage: EpisodeContext) -> list[NodeId]:
    nodes = [node for node in stage.world.machines.existing if node.up and FIRST in node.core.replicas]
    return [node.name for node in nodes if node.core.replicas[FIRST].raft.configuration.loaded]


async def later_line_readable_again(stage: EpisodeContext) -> None:
    """A recovered only voter is given up for a reserve of the earlier timeline. Then its read errors disappear."""
    world, node = stage.world, stage.world.nodes[N1]
    await stage.elect(FIRST, N3)
    await stage.demote_followers(FIRST)
    await stage.write()
    await stage.housekeep()
    stage.partition(N2)
    await stage.write(KEYS[:1])
    await stage.housekeep()  # N1 has the longest log
    stage.destroy(N3)
    stage.ignore_invitations(N2, FIRST)
    await stage.try_recovery(N3)
    await until(lambda: FIRST in world.nodes[N2].core.replica_set.recovery.reserved)
    await stage.elect(SYSTEM_SHARD, N2)
    await stage.write()
    needed = await save_one_record_ahead(stage)
    prefix = keys.checkpoints_prefix(FIRST, node.core.replicas[FIRST].cache.generation)
    places = (Family.LOG, keys.log_entry(FIRST, needed)), (Family.RECORDS, keys.checkpoint(prefix, DocumentId(SPACE, KEYS[2])))
    intact = {place: node.disk.get(*place) for place in places}

    def damage() -> None:
        damage_entry(stage, LogIndex(needed - 1))
        for place in places:
            damage_value(stage, *place)

    def repair() -> None:
        for place, value in intact.items():
            assert value is not None, "the log is not truncated"
            node.disk.corrupt(*place, value)

    await restart_after(stage, damage)
    await stage.housekeep()
    command = world.loop.begin(stage.try_recovery(N3, only=[FIRST]))
    replicas = world.nodes[N2].core.replicas
    await until(lambda: command.done() or (FIRST in replicas and replicas[FIRST].raft.configuration.lineage.fork > 0), 0.0005)
    command.cancel()
    stage.partition(N1)
    await restart_after(stage, repair)
    await stage.housekeep()
    if FIRST in node.core.replicas and node.core.replicas[FIRST].serves and replicas[FIRST].serves:
        stage.traffic.avoided = {N2}
        await stage.write(KEYS[:1])
        raise Violation(
            "losses", f"split brain: {N1} acknowledges commands of shard {FIRST} while its recovered replica runs on {N2}"
        )
    stage.end_partitions()


async def lost_log_meets_corrupt_voters(stage: EpisodeContext) -> None:
    """N1 loses its log, but has the only intact documents: both other voters know that they are corrupt."""
    child = await _idle_child(stage)
    stage.partition(N1)
    stage.lose_log(child, N1)
    for name in (N2, N3):
        stage.corrupt(child, name)
    await stage.housekeep()
    stage.end_partitions()
    for _ in range(6):
        await stage.housekeep()
    _check_has_copy(stage, N1, child)


async def lost_log_awaits_snapshot(stage: EpisodeContext) -> None:
    """N1 loses its log. Both other voters are destroyed before its new replica has received a snapshot."""
    child = await _idle_child(stage)
    lost = stage.world.nodes[N1].core.replicas[child].replica
    stage.lose_log(child, N1)
    replicas = stage.world.nodes[N1].core.replicas
    await until(lambda: child in replicas and replicas[child].replica != lost, 0.0001)
    stage.destroy(N2, N3)
    if child in (await stage.dry_run(N2, N3, only=frozenset())).dead:
        raise Violation("losses", f"{N1} has erased shard {child} before its replacement had any data")


async def _idle_child(stage: EpisodeContext) -> ShardId:
    """Return a shard that N2 leads, and whose new replicas need a snapshot."""
    await _fill_first(stage, N2)
    child = await stage.split(FIRST, MIDDLE)
    await stage.elect(child, N2)
    await stage.write()
    await stage.housekeep()
    return child


def _check_has_copy(stage: EpisodeContext, name: NodeId, shard: ShardId) -> None:
    survey = stage.world.nodes[name].core.replica_set.recovery.survey(frozenset())
    if not any(each.shard == shard and not each.is_corrupt for each in (*survey.replicas, *survey.other_copies)):
        raise Violation("losses", f"{name} has erased the only intact copy of shard {shard}")


async def learner_splits_off_lost_child(stage: EpisodeContext) -> None:
    """N4 is the learner of an unfinished move, and misses a split. It applies the split when the child is lost."""
    node = stage.world.nodes[N4]
    await _fill_first(stage, N2)
    stage.world.nodes[N2].core.replica_set.changes.has_files = lambda _, name, __: name != N4  # keeps N4 a learner
    written = stage.world.nodes[N2].core.replicas[FIRST].applied
    move = stage.world.loop.begin(stage.move(FIRST, N1, N4))
    await until(lambda: FIRST in node.core.replicas and node.core.replicas[FIRST].applied >= written)
    move.cancel()
    await stage.housekeep()  # N4 has synced all commands
    stage.partition(N4)
    await _lose_child(stage, stopped=N4)
    node.restart()
    while not (node.up and FIRST in node.core.replicas and node.core.replicas[FIRST].cache.interval[1] == MIDDLE):
        await stage.write(stage.keys_in(FIRST))  # a quiescent leader does not tell a reopened learner what is committed
        await stage.housekeep()
    if dead := (await stage.dry_run(N5, only=frozenset())).dead:
        raise Violation("losses", f"{N4} has deleted the last copy of shard {dead[0]} by applying its split")


async def unreadable_log_awaits_snapshot(stage: EpisodeContext) -> None:
    """Like `lost_log_awaits_snapshot`, but a block of N1's log is unreadable. Its checkpoints include that entry."""
    node = stage.world.nodes[N1]
    child = await _idle_child(stage)
    lost, replicas = node.core.replicas[child].replica, node.core.replicas
    stage.partition(N1)
    await _make_applied_entry_unreadable(stage, N1, child)
    stage.lose_log(child, N1)
    await stage.housekeep()
    _check_has_copy(stage, N1, child)
    stage.ignore_snapshots(N1)
    stage.end_partitions()
    await until(lambda: child in replicas and replicas[child].replica != lost, 0.0001)
    node.disk.unreadable = None  # the block was erased with the original
    stage.destroy(N2, N3)
    await _check_recoverable(stage, N1, child, N2, N3)
    stage.restart(N1)


async def unreadable_log_of_lost_child(stage: EpisodeContext) -> None:
    """Like `lost_log_of_lost_child`, but a block of N1's log is unreadable. Its checkpoints include that entry."""
    node = stage.world.nodes[N1]
    await _fill_first(stage, N2)
    await stage.housekeep()  # N1 has synced all commands
    stage.partition(N1)
    await _make_applied_entry_unreadable(stage, N1, FIRST)
    stage.lose_log(FIRST, N1)
    await stage.housekeep()
    _check_has_copy(stage, N1, FIRST)
    await _lose_child(stage)
    await until(lambda: FIRST in node.core.replicas)
    node.disk.unreadable = None  # the block was erased with the original
    await check_outlasts_notice(stage, N1, as_reserve=True)
    (child,) = (await stage.leader(FIRST)).core.routing.map.starting_in(MIDDLE, HASH_SPACE)
    await _check_recoverable(stage, N1, child.shard, N5)


async def _make_applied_entry_unreadable(stage: EpisodeContext, name: NodeId, shard: ShardId) -> None:
    """Corrupt the block with the oldest entry of a replica's log, once its checkpoints include that entry."""
    node = stage.world.nodes[name]
    replica = node.core.replicas[shard]
    oldest = LogIndex(replica.raft.snapshot.index + 1)
    node.ask(lambda core, _: replica.checkpoint(core._turn))
    await until(lambda: replica.cache.written_through >= oldest, 0.0001)
    node.disk.unreadable = Family.LOG, keys.log_entry(shard, oldest)


async def _check_recoverable(stage: EpisodeContext, name: NodeId, shard: ShardId, *lost: NodeId) -> None:
    try:
        why = "the plan starts it empty" if shard in (await stage.dry_run(*lost, only=frozenset())).dead else ""
    except NothingSurvives as error:
        why = error.message
    if why:
        raise Violation("losses", f"{name} has replaced the last usable copy of shard {shard} with an unusable one: {why}")
