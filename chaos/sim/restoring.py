"""The final phase of some runs: all machines are lost, and a new cluster is restored from the archive.

Every document must be unchanged except for its epoch. No alarm may fire until an operator releases the missed alarms, and all
of them must fire before the cluster admits users. An earlier point in time is restored too, where each document must match what
the replicas had at its position.

In half of these runs, one machine outlives the others. An operator recovers it from quorum loss, and it continues to archive a
new timeline for each shard (`cluster.shard.archive.logs`). If it was down for a while, it catches up from the archive.
"""

from __future__ import annotations

import math
from collections.abc import Iterator
from typing import TYPE_CHECKING

import msgspec
from msgspec.structs import asdict, replace

from chaos.checkers.history import Name
from chaos.checkers.violation import Violation
from chaos.sim import divergence
from chaos.sim.bare_admin import places_of, run_command
from chaos.sim.lone_node import LoneNode
from cluster.errors import ArchiveDamaged, ClusterError, StorageDamaged
from cluster.errors.obstacles import DocumentNotReady
from cluster.foundation.session.operations import Kind, Operation
from cluster.foundation.session.table import StoredTable
from cluster.ids import SYSTEM_KEY, SYSTEM_SHARD, SYSTEM_SPACE, NodeId
from cluster.node.core.node_core import NodeCore
from cluster.node.restore.catalog.catalog import Archive
from cluster.node.restore.restore import Restore, plan_restore
from cluster.shard.map.nodes import MembershipState, RegisteredNode
from cluster.shard.model.document import DocumentCheckpoint, decode_record
from cluster.shard.model.epochs import EPOCHS_SKIPPED, as_cut
from cluster.shard.recovery.plan import RecoveryPlan
from cluster.shard.replica import ShardReplica
from cluster.shard.storage.memory import MemoryEngine
from cluster.shard.system.held_alarms import Release
from cluster.shard.system.program import OPERATOR, RELEASE_CHANNEL
from cluster.tools.admin.recovery import Recovery, RecoveryInterrupted

if TYPE_CHECKING:
    from chaos.sim.world import World

PLACE = b'{"shard":'
TURNS_HELD = 20
"""The number of turns to observe that no alarm fires without an operator."""
RELEASED_PER_SECOND = 50
SKEW_MS_MAX = 2_000.0
"""The most that a wall clock can be ahead before the first fault."""
_OWNER = RegisteredNode(NodeId("restored"), MembershipState.ACTIVE, b"", "0.0.0.0", 7401, 7402, 7400)


def restore_archive(world: World) -> None:
    """Restore the archive of a run. Raises Violation if a document has changed."""
    assert world.scenario.archive is not None
    if any(replica.cache.unready.doubts.documents for node in world.running() for replica in node.core.replicas.values()):
        return  # no base is written of such a shard, so there may be a gap
    before = _documents(world, *[node.core for node in world.running()])
    survivor = _survivor(world) if world.scenario.archive.recovers else None
    if survivor is not None:
        after = _documents(world, survivor.core)
        if world.old_disks:
            _check_none_lost(before, after)
        before = after
    after = _restored(world, math.inf)
    for name, record in before.items():
        if name not in after:
            raise Violation("restore", f"{'/'.join(name)} is missing after the restore")
        if after[name] != record:
            raise Violation("restore", f"{'/'.join(name)} differs after the restore: {_difference(record, after[name])}")
    world.marks["archives_restored"] += 1
    if not world.archive.gaps and not (survivor is not None and survivor.given_up):
        _restore_earlier(world)


def _documents(world: World, *cores: NodeCore) -> dict[Name, DocumentCheckpoint]:
    return {name: record for core in cores for replica in core.replicas.values() for name, record in _records(world, replica)}


def _check_none_lost(before: dict[Name, DocumentCheckpoint], after: dict[Name, DocumentCheckpoint]) -> None:
    """Raise Violation if a document on the surviving node is at an earlier index than before."""
    for name in before.keys() & after.keys():
        was, now = before[name].index, after[name].index
        if now < was:
            raise Violation("restore", f"{'/'.join(name)} went back from index {was} to {now} on the surviving node")


def _restore_earlier(world: World) -> None:
    """Restore a random point in time at which the cluster metadata already existed according to every clock."""
    ago_ms = world.streams.named("archive/moment").uniform(0, world.now_ms - world.began_ms - SKEW_MS_MAX)
    for name, record in _restored(world, world.true_wall_ms - ago_ms).items():
        chain = world.replicas.chain_at(name, (record.epoch, record.index))
        if chain is not None and record.chain:
            world.marks["moments_compared"] += 1
            if chain != record.chain:
                raise Violation(
                    "restore", f"{'/'.join(name)} was restored to a state that it did not have {ago_ms:.0f} ms ago: {record}"
                )


def _restored(world: World, at_ms: float) -> dict[Name, DocumentCheckpoint]:
    """Restore the archive to the time `at_ms`, and return the new cluster's documents."""
    archive, engine = Archive(world.archiving.store, ""), MemoryEngine()
    try:
        plan = plan_restore(archive, at_ms)
        for _ in Restore(archive, plan, 1, engine, _OWNER).run(world.true_wall_ms):
            pass
    except ArchiveDamaged as error:
        raise Violation("restore", f"the archive cannot be restored: {error.message}") from error
    node = LoneNode(world, _OWNER.node, engine, 1, lost=[])
    found = _replayed(world, node)
    world.erased.restored(found, engine)
    if not plan.unverified and not world.archive.recovered:
        world.sends.restored({each.shard: plan.sources[each.shard].last for each in plan.others}, found)
    if world.scenario.uploads:
        _fetch_files(world, node, all_there=at_ms == math.inf)
    _release_alarms(world, node)
    return found


def _release_alarms(world: World, node: LoneNode) -> None:
    """Release the missed alarms and ask timeouts, and check those of `clock` when users return. Others may need a payment."""
    replicas = node.core.replicas.values()
    clocks = [(replica, name) for replica in replicas for name in world.documents_of(replica.id) if name[0] == "clock"]

    def missed() -> bool:
        due = (replica.cache.get(*name).due_ms for replica, name in clocks)
        return any(due_ms is not None and due_ms <= world.true_wall_ms for due_ms in due)

    if missed():
        _order(node, RELEASE_CHANNEL, Release(RELEASED_PER_SECOND))
        node.run_until("released alarms have not fired", lambda: not (missed() and node.core.metadata.current.closed))
        if missed():
            raise Violation("restore", "the restored cluster admits users before its overdue alarms have fired")
        world.marks["alarms_released"] += 1


def _order(node: LoneNode, channel: str, request: object) -> None:
    """Send an operator's command to the system document."""
    operation = Operation(1, Kind.SEND, SYSTEM_SPACE, SYSTEM_KEY, str(OPERATOR), channel, msgspec.json.encode(request))
    node.driver.submit(node.driver.open_stream(lambda events: None), [operation], [])


def _fetch_files(world: World, node: LoneNode, *, all_there: bool) -> None:
    """Wait until a restored node has fetched the large files that it references.

    all_there: whether the archive has them all.
    """
    files = node.core.files
    node.run_until(
        "the restored node still fetches files",
        lambda: not (files.unread or files.away or files.lacking.keys() - files.not_archived),
    )
    world.files.restored(node.core, all_there=all_there)
    world.marks["files_restored"] += any(files.store.hashes())


def _replayed(world: World, node: LoneNode) -> dict[Name, DocumentCheckpoint]:
    """The documents of each shard just after log replay, before any alarm or other command has run."""
    found: dict[Name, DocumentCheckpoint] = {}
    waiting = dict(node.core.replicas)

    def look() -> bool:
        for shard in list(waiting):
            if node.serves(shard):
                found.update(_records(world, waiting.pop(shard)))
        return not waiting

    node.run_until("the restored node does not serve", look)
    rung = node.rung
    node.run(TURNS_HELD)
    if node.rung != rung:
        raise Violation("restore", "an alarm fired before the operator released it")
    return found


def _survivor(world: World) -> LoneNode | None:
    """Recover the last machine from quorum loss, and return it once it and the archive have both caught up.

    Returns None if no machine can be recovered, or if the archive has a gap, which prevents a restore until the new lineages
    have bases.
    """
    sound = [node for node in world.running() if SYSTEM_SHARD in node.core.replicas and not node.disk.rotten]
    if not sound or world.archive.gaps:
        return None
    last = sound[0]
    disk, shards = world.old_disks.get(last.name, (last.disk, 0))
    if disk.rotten or disk.torn or shards != len(last.core.routing.map.shards):
        disk = last.disk  # a shard is not split while one of its voters is down
    disk = disk.after_crash(disk.unsynced_batches)
    disk.seen = lambda disk, batch: None
    others = [name for name in world.names if name != last.name]
    node = LoneNode(world, last.name, disk, last.generation + 1, others)
    world.archive.recovered = True
    core = node.core
    lost = core.replica_set.recovery.survey(frozenset(others)).known
    plan = _recover(world, node, lost)
    world.marks["archive_survivors"] += any(each.archived for each in plan.shards)

    def shipped() -> bool:
        return all(map(node.has_shipped, core.replicas))

    node.run_until("the archive is incomplete", shipped)
    world.marks["archive_lines_begun"] += 1
    return node


def _recover(world: World, node: LoneNode, lost: frozenset[NodeId]) -> RecoveryPlan:
    """Run `moot shards recover --archive`."""
    places = places_of({node.core.node: node}, lambda: node.now_ms, lambda: world.true_wall_ms)
    work = Recovery(places, lost, open_archive=lambda cluster: Archive(world.archiving.store, cluster))
    try:
        plan = run_command(work.plan(), node.run_for)
        run_command(work.carry_out(plan, "the others burnt down", lambda step: None), node.run_for)
    except (ClusterError, RecoveryInterrupted) as error:
        raise Violation("restore", f"the last node cannot be recovered on its own: {error.message}") from error
    return plan


def _records(world: World, replica: ShardReplica) -> Iterator[tuple[Name, DocumentCheckpoint]]:
    """The checkpoints of all documents that this replica leads, without the fields that recoveries and restores change."""
    if replica.id != SYSTEM_SHARD and replica.serves:
        for name in world.documents_of(replica.id):
            record = _record(replica, name)
            if record is not None and name[0] != divergence.SPACE:
                epoch, sessions = record.epoch % EPOCHS_SKIPPED, _without_places(record.sessions)
                yield (
                    name,
                    replace(
                        record,
                        epoch=epoch,
                        applied_through=0,
                        upgraded_index=0,
                        parting=as_cut(record.parting),
                        sessions=sessions,
                        chain=record.chain if sessions == record.sessions else b"",
                    ),
                )


def _without_places(table: StoredTable) -> StoredTable:
    """Blank the stored responses of erasures, which contain a log location that may be in another shard after a restore.

    The hash chain of such a document then differs too.
    """
    sessions = [
        replace(
            session,
            answers=[replace(answer, body=b"") if answer.body.startswith(PLACE) else answer for answer in session.answers],
        )
        for session in table.sessions
    ]
    return replace(table, sessions=sessions)


def _record(replica: ShardReplica, name: Name) -> DocumentCheckpoint | None:
    try:
        return decode_record(replica.cache.get(*name).record())
    except (StorageDamaged, DocumentNotReady):
        return None  # latent corruption, or code that a new leader has not fetched yet


def _difference(before: DocumentCheckpoint, after: DocumentCheckpoint) -> str:
    was, now = asdict(before), asdict(after)
    return "; ".join([f"{field} was {was[field]!r}, is {now[field]!r}" for field in was if was[field] != now[field]])
