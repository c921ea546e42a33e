"""Episodes in which a recovery or restore is planned from incomplete information. `episodes.py` registers them.

The cause is an unresponsive node, a damaged archive object, or a lost split.
"""

from __future__ import annotations

import asyncio
from collections.abc import Iterable
from contextlib import suppress
from typing import TYPE_CHECKING, Any
from unittest.mock import patch

from chaos.checkers.disasters.archive_copy import ArchiveCopy
from chaos.checkers.violation import Violation
from chaos.sim.disasters.injector import links_of, until
from chaos.sim.disasters.split_episodes import base_of
from chaos.sim.disasters.traffic import KEYS, PATIENCE_MS
from cluster.errors import ArchiveDamaged
from cluster.ids import SYSTEM_SHARD, NodeId, ShardId, Term
from cluster.node.restore.catalog.catalog import Archive, read_catalog, sound
from cluster.node.restore.restore import plan_restore
from cluster.raft.events import Propose
from cluster.raft.messages import Run
from cluster.shard.archive.logs import encode_log
from cluster.shard.archive.names import BASES, DAY_MS, LOGS, PACKS, parse_base_name
from cluster.shard.map.hashing import HASH_SPACE
from cluster.shard.model.document import packs_of
from cluster.tools.admin.recovery import Recovery
from cluster.tools.rpc.calls import NodeRoute

if TYPE_CHECKING:
    from chaos.sim.disasters.episode_context import EpisodeContext
    from cluster.node.core.node_core import NodeCore

N1, N2, N3, N4, N5, N6 = (NodeId(f"n{number}") for number in range(1, 7))
FIRST, SECOND = ShardId(1), ShardId(2)
BURST_ENTRIES = 8
OFFLOAD_ROUNDS = 5
"""Bounds the wait for a pack, because busy clients may keep every document from becoming cold."""


async def silent_newer_replica(stage: EpisodeContext) -> None:
    """The survivor's replica was moved to a node that is down during the recovery, but is not declared lost."""
    await stage.world.machines.add()  # N6 joins late, so it is not a voter of the system shard
    await until(lambda: N6 in stage.world.nodes[N1].core.peers)
    stage.partition(N1)
    await stage.move(FIRST, N1, N6)
    await stage.write()
    stage.expect_no_loss()
    await stage.housekeep()  # N6 has received these entries
    stage.world.nodes[N6].kill(1.0)
    stage.destroy(N2, N3, N4, N5)
    await stage.try_recovery(N2, N3, N4, N5)
    stage.world.nodes[N6].restart()


async def unknown_node_returns(stage: EpisodeContext) -> None:
    """The survivor's replica was moved to a node that is unknown to the survivor. That node returns after the recovery."""
    (name,) = await replace_by_newcomers(stage, N1)
    node = stage.world.nodes[name]
    node.kill(1.0)
    stage.destroy(N2, N3)
    await stage.try_recovery(N2, N3)
    node.restart()
    await _check_stops(stage, name)


async def unknown_node_between_rounds(stage: EpisodeContext) -> None:
    """Like `unknown_node_returns`, but the command reaches the node as soon as it has recovered shard 0."""
    (name,) = await replace_by_newcomers(stage, N1)
    await stage.move(SYSTEM_SHARD, N1, name)
    await stage.housekeep()
    stage.expect_no_loss()
    with patch.object(Recovery, "carry_out", autospec=True, side_effect=Recovery.carry_out) as runs:
        await _return_during_recovery(stage, name, "RecoverShard")
    if not any((name, SYSTEM_SHARD) in each.args[1].superseded for each in runs.call_args_list):
        raise Violation("losses", f"a recovery replaces the newer replica of shard 0 on {name} without reporting it")


async def unknown_node_within_round(stage: EpisodeContext) -> None:
    """Like `unknown_node_returns`, but the command reaches the node just before it recovers the data shard."""
    (name,) = await replace_by_newcomers(stage, N1)
    await stage.housekeep()
    stage.expect_no_loss()
    await _return_during_recovery(stage, name, "RecordRecovery")


async def unknown_node_in_next_recovery(stage: EpisodeContext) -> None:
    """Like `unknown_node_returns`, but the node first responds to the survey of a second recovery."""
    world = stage.world
    (name,) = await replace_by_newcomers(stage, N1)
    node = world.nodes[name]
    node.kill(1.0)
    stage.destroy(N2, N3)
    stage.partition(name)
    await stage.try_recovery(N2, N3)
    await world.machines.add()
    (added,) = {each.name for each in world.machines.existing} - {N1, name}
    await stage.add_voter(SYSTEM_SHARD, added)
    await until(lambda: len(world.nodes[N1].core.replicas[SYSTEM_SHARD].raft.configuration.voters) > 1)
    world.machines.destroy([world.nodes[added]])
    node.restart()
    await until(lambda: node.up)
    plan = await stage.dry_run(added, only=frozenset())
    await stage.try_recovery(added)
    if node.core.context.barred and (name, FIRST) not in plan.superseded:
        raise Violation("losses", f"a recovery replaces the newer replica of shard {FIRST} on {name} without reporting it")
    stage.end_partitions()


async def _return_during_recovery(stage: EpisodeContext, name: NodeId, after: str) -> None:
    """Recover without N2 and N3, and start a node after the call `after`. At first, only the operator can reach it."""
    node, step = stage.world.nodes[name], Recovery._step
    node.kill(1.0)
    stage.destroy(N2, N3)
    stage.partition(name)

    async def start_node(work: Recovery, address: NodeRoute, method: str, what: str, **fields: Any) -> None:
        await step(work, address, method, what, **fields)
        if method == after and not node.up:
            node.restart()
            await until(lambda: node.up)

    with patch.object(Recovery, "_step", start_node):
        await stage.try_recovery(N2, N3)
    stage.end_partitions()


async def node_known_by_gossip(stage: EpisodeContext) -> None:
    """A node joins and is destroyed with the majority. The survivor has learned of it only through gossip."""
    world, survivor = stage.world, stage.world.nodes[N1]
    await stage.elect(SYSTEM_SHARD, N2)
    membership = survivor.membership
    assert membership is not None, "the node is running"
    with (
        patch.object(survivor.core.network, "on_frame"),
        patch.object(membership.join_server, "answer", lambda *_: asyncio.Event().wait()),
    ):
        await world.machines.add()
        await until(lambda: N4 in [each.node for each in membership.members.node_statuses()])
        stage.destroy(N2, N3, N4)
        await stage.housekeep()  # the frames in flight are dropped too
    await stage.recover()
    plan = await stage.dry_run(N2, N3, N4, only=frozenset())
    if not plan.done:
        raise Violation("repairs", f"the recovery never finishes, because its record omits {N4}")


async def unknown_majority(stage: EpisodeContext) -> None:
    """Two nodes that are unknown to the survivor form a majority behind a partition, which heals after the recovery."""
    world = stage.world
    names = await replace_by_newcomers(stage, N1, N2)
    world.machines.destroy([world.nodes[N2], world.nodes[N3]])
    world.machines.destroyed.update(names)  # they keep running, but neither the operator nor the clients can reach them
    stage.traffic.avoided.clear()
    await asyncio.sleep(PATIENCE_MS / 1000)  # wait for calls that may still reach them to time out
    await stage.try_recovery(N2, N3)
    for link in links_of(N1, world.names):
        world.network.mend(link)
    await _check_stops(stage, *names)


async def damaged_pack(stage: EpisodeContext) -> None:
    """A removed replica survives with documents that were later offloaded to packs.

    The packs are damaged, and then restored.
    """
    objects = stage.world.stores.bucket.objects
    await stage.elect(FIRST, N2)
    stage.partition(N1)
    await stage.move(FIRST, N1, N4)  # a leader offloads nothing while a replica of its shard is unreachable
    intact = await _offload(stage)
    stage.destroy(N2, N3, N4)
    objects |= {path: body[:-5] for path, body in intact.items()}
    await stage.try_recovery(N2, N3, N4)
    await stage.ship()
    replica = stage.world.nodes[N1].core.replicas[FIRST]
    needed = packs_of([body for _, body in replica.stored.read(replica.cache.generation, b"", 1 << 30)])
    if damaged := needed.intersection(path.partition("/")[2] for path in intact):
        raise Violation("losses", f"{N1} has replaced the last copy of a document by a stub, and {min(damaged)} is damaged")
    objects |= intact


async def damaged_newest_bases(stage: EpisodeContext) -> None:
    """All nodes are destroyed, and the newest base of each shard is damaged. The archived log covers the contents of those
    bases.
    """
    objects = stage.world.stores.bucket.objects
    await stage.complete_archive()
    await stage.write(times=BURST_ENTRIES)
    await stage.housekeep()
    await _lose_everything(stage)
    bases = sorted((base, path) for path in objects if (base := parse_base_name(path.partition("/")[2])))
    newest = {base.shard: path for base, path in bases if path.endswith(base.records(0))}
    objects |= {path: objects[path][:-5] for path in newest.values()}


async def damaged_pack_of_base(stage: EpisodeContext) -> None:
    """All nodes are destroyed, and the packs that the newest bases need are damaged. Older objects have the same documents."""
    world, objects = stage.world, stage.world.stores.bucket.objects
    await stage.complete_archive()
    await stage.write()
    await _offload(stage)
    for _ in range(OFFLOAD_ROUNDS):
        await stage.write(KEYS[:1])
        await stage.housekeep()
        newest = max(read_catalog(world.stores.archive_of(world.machines.cluster)).timelines[FIRST, 0].bases)
        if newest.end.packs:
            break
    await _lose_everything(stage, ())
    objects |= {path: body[:-5] for path, body in objects.items() if f"/{PACKS}" in path}


async def reloaded_only_in_parent(stage: EpisodeContext) -> None:
    """A parent reloads its cold documents and splits. The child is recovered from a reserve in which they are still cold.

    Their packs are damaged while the operator plans a restore.
    """
    world, objects = stage.world, stage.world.stores.bucket.objects
    await stage.elect(FIRST, N3)
    await stage.complete_archive()
    await _offload(stage)
    stage.stall_uploads(N2, N3, N4, N5, N6, prefix=BASES)
    stage.partition(N1)
    await stage.write()
    child = await stage.split(FIRST, HASH_SPACE // 2)
    await stage.move(child, N2, N6)
    await stage.give_up(child, N2)
    await stage.housekeep()
    stage.destroy(N3, N4, N5)
    stage.restart(N1)
    await stage.try_recovery(N3, N4, N5)
    await until(lambda: FIRST in world.nodes[N1].core.replica_set.recovery.reserved)
    stage.destroy(N6)
    await stage.try_recovery(N3, N4, N5, N6)
    await base_of(stage, child)
    await stage.ship()
    archive = world.stores.archive_of(world.machines.cluster)
    damaged = {path: body[:-5] for path, body in objects.items() if f"/{PACKS}" in path}
    with patch.dict(objects, damaged), suppress(ArchiveDamaged):
        if (base := plan_restore(archive).sources[child].base) is not None and base.end.packs:
            raise Violation("losses", f"a restore loses the cold documents of shard {child} without --skip-unreadable")
    stage.resume_uploads(N2)


async def disputed_end_of_log(stage: EpisodeContext) -> None:
    """A new leader's only log object of a shard disagrees with another node's object. The two agree on a second shard."""
    world, objects = stage.world, stage.world.stores.bucket.objects
    for shard in (SYSTEM_SHARD, FIRST, SECOND):
        await stage.elect(shard, N1)
    await stage.complete_archive()
    stage.stall_uploads(N2)
    for shard in (SECOND, FIRST):
        await stage.elect(shard, N2)
        await stage.ship()
    await stage.write()
    stage.resume_uploads(N2)
    await stage.ship()
    archive = world.stores.archive_of(world.machines.cluster)
    ((name, pieces),) = sound(archive.logs([stage.archived_logs(N2)[-1].partition("/")[2]]))
    differing = [
        (part, [Run(run.first_index, Term(run.term + 1), run.payloads) for run in runs] if part.shard == FIRST else runs)
        for part, runs in pieces
    ]
    with patch.dict(objects), suppress(ArchiveDamaged):
        world.stores.store.of(archive.cluster).create(name.replace(N2, N6), encode_log(archive.cluster, 1, differing))
        if plan_restore(archive).sources[FIRST].last < world.nodes[N2].core.replicas[FIRST].applied:
            raise Violation("losses", "a restore omits the commands on which log objects disagree without --skip-unreadable")


async def damaged_end_of_log(stage: EpisodeContext) -> None:
    """All nodes are destroyed, and the newest log objects are damaged. If the restore fails, the operator puts intact ones
    back.
    """
    world, objects = stage.world, stage.world.stores.bucket.objects
    await stage.complete_archive()
    older = set(objects)
    await _lose_everything(stage)
    intact = {path: body for path, body in objects.items() if f"/{LOGS}" in path and path not in older}
    objects |= {path: body[:-5] for path, body in intact.items()}
    try:
        plan_restore(world.stores.archive_of(world.archives.complete_cluster))
    except ArchiveDamaged:
        objects |= intact


async def damaged_log_shipped_again(stage: EpisodeContext) -> None:
    """A leader finds its newest log object damaged, and starts over. A restore is planned after each new log object."""
    world, objects = stage.world, stage.world.stores.bucket.objects
    await stage.elect(SYSTEM_SHARD, N1)
    await stage.elect(FIRST, N1)
    await stage.complete_archive()
    archiver = world.nodes[N1].core.archiver
    assert archiver is not None, "the episode has an archive"
    setattr(archiver._logs, "_call", lambda _: None)  # noqa: B010 (outside the simulator, roll calls are hours apart)
    await stage.write(KEYS[:1], times=3)
    await stage.housekeep()
    damaged, last = stage.archived_logs(N1)[-1], world.nodes[N1].core.replicas[FIRST].applied
    await stage.traffic.retry_upgrades()  # shows that the damaged object is not the system shard's last
    await stage.ship()
    older = set(objects)
    with patch.dict(objects, {damaged: objects[damaged][:-5]}):
        await until(lambda: stage.archived_logs(N1)[-1] not in older)
        await stage.ship()
        logs = [path for path in stage.archived_logs(N1) if path not in older]
        newer = {path: objects.pop(path) for path in list(objects) if path not in older}
        for path in logs:
            objects[path] = newer[path]
            _check_restores(world.stores.archive_of(world.machines.cluster), last)
    objects |= newer
    delattr(archiver._logs, "_call")


async def listed_log_missing(stage: EpisodeContext) -> None:
    """The store still lists the newest log objects, but reports them as missing when a restore reads them."""
    world = stage.world
    await stage.complete_archive()
    cluster = world.machines.cluster.hex()
    older = ArchiveCopy(world.stores.bucket, cluster)
    await stage.write()
    await stage.ship()
    last = (await stage.leader(FIRST)).core.replicas[FIRST].applied
    with patch.object(older, "names", ArchiveCopy(world.stores.bucket, cluster).names):
        _check_restores(Archive(older, cluster), last)


async def survivor_days_behind(stage: EpisodeContext) -> None:
    """A survivor has shipped no log before its recovery. Its clock is days behind, so its log objects seem the oldest."""
    world = stage.world
    survivor, older = await _recover_days_behind(stage)
    objects, last = world.stores.bucket.objects, world.nodes[survivor].core.replicas[FIRST].applied
    _check_restores(world.stores.archive_of(world.machines.cluster), last)
    damaged = {path: objects[path][:-5] for path in stage.archived_logs(survivor) if path not in older}
    with patch.dict(objects, older | damaged, clear=True):
        _check_restores(world.stores.archive_of(world.machines.cluster), last)
    world.nodes[survivor].wall_jump_ms += 3 * DAY_MS


async def survivor_clock_corrected(stage: EpisodeContext) -> None:
    """A shard halts before its survivor's slow clock is corrected, so only the oldest day has the log of its new timeline.

    A restore must find that log, whether or not a base reveals the timeline.
    """
    world = stage.world
    survivor, older = await _recover_days_behind(stage)
    objects, last = world.stores.bucket.objects, world.nodes[survivor].core.replicas[FIRST].applied
    stage.break_code(FIRST, survivor)
    await stage.ship()
    world.nodes[survivor].wall_jump_ms += 3 * DAY_MS
    world.passed_ms += DAY_MS
    await stage.traffic.retry_upgrades()
    system = world.nodes[survivor].core.replicas[SYSTEM_SHARD]
    hold, applied = system.archive, system.applied
    await until(lambda: hold is not None and hold.archived.base >= applied)  # this shard no longer needs the oldest day
    _check_restores(world.stores.archive_of(world.machines.cluster), last)
    with patch.dict(objects):
        _delete_new_bases(objects, older)
        _check_restores(world.stores.archive_of(world.machines.cluster), last)
    stage.restart(survivor)


async def child_days_behind(stage: EpisodeContext) -> None:
    """Like `survivor_clock_corrected`, but the last misdated log object has only a child that no other node has shipped."""
    world = stage.world
    survivor, older = await _recover_days_behind(stage)
    objects, core = world.stores.bucket.objects, world.nodes[survivor].core
    assert core.archiver is not None, "the episode has an archive"
    setattr(core.archiver._logs, "_call", lambda _: None)  # noqa: B010 (outside the simulator, roll calls are hours apart)
    last = core.replicas[FIRST].applied
    child = await stage.split(FIRST, HASH_SPACE // 2)
    stage.break_code(FIRST, survivor)
    await stage.housekeep()
    await stage.write(stage.keys_in(child))
    await stage.ship()
    world.nodes[survivor].wall_jump_ms += 3 * DAY_MS
    world.passed_ms += DAY_MS
    await stage.traffic.retry_upgrades()
    await stage.write(stage.keys_in(child))
    holds = [(core.replicas[shard].archive, core.replicas[shard].applied) for shard in (SYSTEM_SHARD, child)]
    await until(lambda: all(hold is not None and hold.archived.base >= applied for hold, applied in holds))
    with patch.dict(objects):
        _delete_new_bases(objects, older)
        _check_restores(world.stores.archive_of(world.machines.cluster), last)
    stage.restart(survivor)


def _delete_new_bases(objects: dict[str, bytes], older: dict[str, bytes]) -> None:
    """Delete the bases of the first shard that are not among the older objects."""
    for path in objects.keys() - older.keys():
        if (base := parse_base_name(path.partition("/")[2])) and base.shard == FIRST:
            del objects[path]


async def _recover_days_behind(stage: EpisodeContext) -> tuple[NodeId, dict[str, bytes]]:
    """Recover and write on a node whose clock is three days behind. Return it, and the objects from before the recovery."""
    world = stage.world
    await stage.complete_archive()
    survivor = min((N1, N2, N3), key=lambda name: len(stage.archived_logs(name)))
    world.passed_ms += DAY_MS
    await stage.traffic.retry_upgrades()
    await stage.write()
    await stage.ship()
    stage.destroy(*[name for name in (N1, N2, N3) if name != survivor])
    older = dict(world.stores.bucket.objects)
    world.nodes[survivor].wall_jump_ms -= 3 * DAY_MS
    await stage.try_recovery(*sorted(world.machines.destroyed))
    await stage.housekeep()
    await stage.write()
    await stage.ship()
    return survivor, older


def _check_restores(archive: Archive, last: int) -> None:
    """Check that a restore without options is rejected, or includes this entry of the first shard."""
    with suppress(ArchiveDamaged):
        if (restored := plan_restore(archive).sources[FIRST].last) < last:
            raise Violation("losses", f"a restore without options ends at entry {restored}, although {last} was archived")


async def _lose_everything(stage: EpisodeContext, keys: Iterable[str] = KEYS) -> None:
    """Write to these documents, and destroy the cluster once those commands are archived."""
    await stage.write(keys)
    stage.expect_no_loss()
    await stage.ship()
    stage.destroy_all()


async def overwritten_split(stage: EpisodeContext) -> None:
    """A recovery keeps uncommitted entries at the index of an archived split.

    Those entries are truncated before they are archived. Then all nodes are destroyed.
    """
    world = stage.world
    await stage.elect(SYSTEM_SHARD, N2)
    await stage.elect(FIRST, N1)
    await stage.complete_archive()
    stage.stall_uploads(N1)
    await stage.write()
    await stage.ship()  # so that the stalled upload contains none of the following entries
    stage.partition(N1)
    world.nodes[N1].ask(propose_burst)
    child = await stage.split(FIRST, HASH_SPACE // 2)
    await stage.ship()
    stage.destroy(N2, N3)
    await stage.recover()
    await stage.cut_log(FIRST)
    stage.resume_uploads(N1)
    await stage.write()
    world.archives.exchanged(emptied=False)  # `moot status` must report the archive as complete again
    await stage.complete_archive()
    await stage.ship()
    restored = plan_restore(world.stores.archive_of(world.machines.cluster)).others
    if child in [each.shard for each in restored] and child not in world.nodes[N1].core.replicas:
        raise Violation("losses", f"a restore revives shard {child}, and loses its documents' commands since the recovery")
    stage.destroy_all()


def propose_burst(core: NodeCore, now_ms: float) -> None:
    """Make the leader propose several empty entries in one batch, as it does with real entries under load."""
    replica = core.replicas[FIRST]
    payload, _, _ = replica.proposer.batcher.entry_of([], replica.time_ms)
    replica.handle(Propose([payload] * BURST_ENTRIES), now_ms, core._turn)
    core.replica_changed(replica, now_ms)


async def _offload(stage: EpisodeContext) -> dict[str, bytes]:
    """Wait until idle documents are offloaded and those log entries are archived. Return the new packs, keyed by path."""
    objects, packs = stage.world.stores.bucket.objects, {}
    older = set(objects)
    for _ in range(OFFLOAD_ROUNDS):
        await stage.write(KEYS[:1])  # a document is cold once a later base is old enough
        await stage.housekeep()
        if packs := {path: body for path, body in objects.items() if f"/{PACKS}" in path and path not in older}:
            break
    await stage.ship()
    return packs


async def replace_by_newcomers(stage: EpisodeContext, *leaving: NodeId) -> list[NodeId]:
    """Partition N1, add new nodes, and move the replicas of the `leaving` nodes to them. Return the new nodes' names."""
    machines = stage.world.machines
    stage.partition(N1)
    joined = []
    for name in leaving:
        await machines.add()
        joined.append(machines.existing[-1].name)
        await stage.move(FIRST, name, joined[-1])
    await stage.write()
    return joined


async def _check_stops(stage: EpisodeContext, *names: NodeId) -> None:
    """Check that these nodes shut down without erasing their replicas. Then destroy them."""
    nodes = [stage.world.nodes[name] for name in names]
    stage.world.story.leaving.update(names)
    held = [(node, node.core.replicas[FIRST].replica) for node in nodes]

    def have_stopped() -> bool:
        for node, replica in held:
            if node.up and (FIRST not in node.core.replicas or node.core.replicas[FIRST].replica != replica):
                raise Violation("losses", f"{node.name} has erased the last copy of commands, although no plan reported that")
        return not any(node.up for node in nodes)

    await until(have_stopped)
    stage.destroy(*names)
