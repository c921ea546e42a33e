"""Episodes in which the archive keeps its ID, but is missing data that a restore needs. `episodes.py` registers them."""

from __future__ import annotations

import asyncio
import hashlib
import math
from collections.abc import Mapping
from contextlib import suppress
from typing import TYPE_CHECKING, Any
from unittest.mock import patch

import msgspec

from chaos.checkers.disasters.archives import NOTICE_MS, restored_in_memory
from chaos.checkers.disasters.restores import known_history
from chaos.checkers.violation import Violation
from chaos.plans.disasters import BACKLOG_COMMANDS
from chaos.plans.journal import CLIENT, SPACE
from chaos.sim import divergence, uploading
from chaos.sim.disasters.injector import until
from chaos.sim.world import SPACES
from cluster.errors import ArchiveDamaged
from cluster.foundation.session.operations import Kind, Operation
from cluster.ids import SYSTEM_SHARD, DocumentId, NodeId, ShardId
from cluster.node.archive.object_store import ObjectStore
from cluster.node.archive.retention import judge_objects
from cluster.node.core.archiving.audit import LOGS_MAX
from cluster.node.divergence_hook import LeakingLoader
from cluster.node.restore.catalog.catalog import read_catalog
from cluster.node.restore.restore import draft_restore, plan_restore
from cluster.node.restore.verify import verify
from cluster.raft.configuration import voters_of
from cluster.shard.archive.files import parse_file_name
from cluster.shard.archive.logs import encode_log
from cluster.shard.archive.names import BASES, CODE, DAY_MS, ERASED, FILES, LOGS, NODES, PACKS, code_name, day_of, node_name
from cluster.shard.archive.packs import Pack, encode_pack
from cluster.shard.map.hashing import HASH_SPACE
from cluster.shard.messages.divergence import Resolution
from cluster.shard.storage.bundles import BundleStore, bundle_hash
from cluster.shard.storage.files import PART_BYTES
from cluster.shard.storage.memory import MemoryEngine
from cluster.tools.admin.recovery import Recovery
from cluster.tools.rpc.calls import NodeRoute

if TYPE_CHECKING:
    from chaos.sim.disasters.episode_context import EpisodeContext
    from cluster.node.restore.catalog.source import Base

N1, N2, N3 = (NodeId(f"n{number}") for number in range(1, 4))
FIRST = ShardId(1)
KEY = "a"
PICTURE = bytes(PART_BYTES + 1)
SCRUB_MS = 7_000.0
"""Long enough for a node to scrub every archive object of its shards."""
INSTANT_S = 0.0001
"""Shorter than the latency of any message."""


async def archive_copied(stage: EpisodeContext) -> None:
    """The nodes restart with an outdated copy of the archive, taken while they were running. Then all nodes are destroyed."""
    stores = stage.world.stores
    await stage.write()
    await stage.complete_archive()
    copy = dict(stores.bucket.objects)
    await stage.write()
    stage.expect_no_loss()
    await stage.ship()
    stores.replace()
    stores.bucket.objects |= copy
    stage.restart(N1, N2, N3)
    stage.world.archives.exchanged(emptied=False)
    await stage.complete_archive()
    stage.destroy_all()


async def archive_used_again(stage: EpisodeContext) -> None:
    """The nodes switch to another archive, erase a history, truncate their logs, and return to the first archive."""
    world, stores = stage.world, stage.world.stores
    await stage.write()
    await stage.complete_archive()
    first = dict(stores.bucket.objects)
    stores.replace()
    stage.restart(N1, N2, N3)
    await stage.erase_history(KEY)
    erased = (await stage.leader(FIRST)).core.replicas[FIRST].applied
    while any(world.nodes[name].core.replicas[FIRST].raft.snapshot.index < erased for name in (N1, N2, N3)):
        await stage.write(times=4)
        await stage.ship()
    stores.replace()
    stores.bucket.objects |= first
    stage.stall_uploads(N1, N2, N3, prefix=BASES)
    stage.restart(N1, N2, N3)
    world.archives.exchanged(emptied=False)
    until_ms = world.now_ms + NOTICE_MS
    await stage.let_operator_work(lambda: world.archives.has_gap or world.now_ms >= until_ms)
    if not world.archives.has_gap:
        raise Violation("archives", "the archive has missed an erasure, but `moot status` reports no gap")
    stage.resume_uploads(N1, N2, N3)
    await stage.complete_archive()


async def rollback_before_restart(stage: EpisodeContext) -> None:
    """The object store loses its newest objects. The leader uploads another, and the nodes restart before they check the
    archive.
    """
    await stage.write()
    await stage.complete_archive()
    archiver = (await stage.leader(FIRST)).core.archiver
    assert archiver is not None, "the episode has an archive"
    due_ms = archiver.identity.deadline_ms
    await until(lambda: due_ms != archiver.identity.deadline_ms < math.inf)
    await stage.write([KEY])
    await stage.ship()
    await _roll_back_and_restart(stage)


async def rollback_while_unreadable(stage: EpisodeContext) -> None:
    """Like `rollback_before_restart`, but log objects are unreadable while the leader uploads more than a shard tracks."""
    await stage.write()
    await stage.complete_archive()
    stage.world.stores.unreadable = (LOGS,)
    for _ in range(LOGS_MAX):
        await stage.write([KEY])
        await stage.ship()
    await _roll_back_and_restart(stage)


async def _roll_back_and_restart(stage: EpisodeContext) -> None:
    objects = stage.world.stores.bucket.objects
    before = set(objects)
    await stage.write([KEY])
    await stage.ship()
    for path in objects.keys() - before:
        del objects[path]
    await stage.write([KEY])
    await stage.ship()
    stage.restart(N1, N2, N3)
    stage.world.stores.unreadable = ()
    stage.world.archives.exchanged(emptied=False)
    await stage.complete_archive()


async def base_ahead_of_log(stage: EpisodeContext) -> None:
    """Commands keep running during a base backup, but their log entries are not archived. Then all nodes are destroyed."""
    world = stage.world
    await stage.write()
    await stage.complete_archive()
    stage.stall_uploads(N1, N2, N3, prefix=LOGS)
    for _ in range(3):
        await stage.write(times=4)
        await stage.housekeep()
    source = plan_restore(world.stores.archive_of(world.machines.cluster), latest=True).sources[FIRST]
    if source.last > max([source.point, *[each.last for each in source.entries]]):
        raise Violation(
            "archives", "a base has checkpoints from different times, and the archive is missing the entries between them"
        )
    stage.destroy_all()


async def time_after_unlogged_base(stage: EpisodeContext) -> None:
    """A base arrives before the log entries that it contains. A restore targets a time after that base."""
    world = stage.world
    await stage.write()
    await stage.complete_archive()
    stage.stall_uploads(N1, N2, N3, prefix=LOGS)
    archive = world.stores.archive_of(world.machines.cluster)
    while not plan_restore(archive).left_out:
        await stage.write()
        await stage.housekeep()
    newest = plan_restore(archive, latest=True)
    for latest in (True, False):
        plan = plan_restore(archive, newest.newest_ms + 1, latest=latest)
        if plan.sources[FIRST].last < newest.sources[FIRST].last and (latest or not plan.left_out):
            raise Violation("losses", f"a restore omits a base from before its target time, and reports {plan.left_out}")
    stage.resume_uploads(N1, N2, N3)


async def packs_deleted(stage: EpisodeContext) -> None:
    """The packs of cold documents are missing from the archive while the operator plans a restore. They are then put back."""
    world = stage.world
    objects = world.stores.bucket.objects
    await _archive_packs(stage)
    archive = world.stores.archive_of(world.machines.cluster)
    copy = dict(objects)
    _delete(stage, PACKS)
    with suppress(ArchiveDamaged):
        if (chosen := plan_restore(archive).sources[FIRST].base) is not None and chosen.end.packs:
            raise Violation("archives", "the dry run of a restore accepts a base whose packs are missing from the archive")
    objects |= copy


async def packs_torn(stage: EpisodeContext) -> None:
    """The nodes switch to another archive, into which the packs were copied incompletely.

    The operator then copies them again.
    """
    stores = stage.world.stores
    await _archive_packs(stage)
    packs = {path: body for path, body in stores.bucket.objects.items() if path.partition("/")[2].startswith(PACKS)}
    stores.replace()
    stores.bucket.objects |= packs
    _tear(stage, PACKS)
    stage.restart(N1, N2, N3)
    stage.world.archives.exchanged(emptied=False)
    until_ms = stage.world.now_ms + NOTICE_MS
    await stage.let_operator_work(lambda: stage.world.now_ms >= until_ms)
    stores.bucket.objects |= packs
    await stage.complete_archive()


async def packs_of_another_history(stage: EpisodeContext) -> None:
    """The packs are overwritten by valid packs with different contents.

    Retention runs, and the operator restores the cluster.
    """
    world, store = stage.world, _store(stage)
    await _archive_packs(stage)
    copy, cluster = dict(world.stores.bucket.objects), world.machines.cluster.hex()
    for name in store.names(PACKS):
        world.stores.bucket.overwrite(cluster, name, encode_pack(cluster, 1, name, Pack([], [])))
    run_retention_days_later(stage)
    try:
        _restored(stage)
    except ArchiveDamaged as error:
        raise Violation("archives", f"a pack of another history has counted as a copy: {error.message}") from error
    world.stores.bucket.objects |= copy


async def code_in_parts_damaged(stage: EpisodeContext) -> None:
    """Code is deployed in parts, and then the system shard gets a new base. The archived code is damaged before a restore."""
    world, whole = stage.world, divergence.BUNDLE
    await stage.complete_archive()
    await stage.traffic.deploy_parts(divergence.SPACE, [whole[:100], whole[100:]])
    await stage.ship()
    _delete(stage, BASES)
    world.archives.exchanged(emptied=True)
    await stage.complete_archive()
    copy = dict(world.stores.bucket.objects)
    _tear(stage, code_name(bundle_hash(whole)))
    if BundleStore(_restored(stage)).get(bundle_hash(whole)) != whole:
        raise Violation("archives", f"the restored cluster lacks the code of {divergence.SPACE}")
    world.stores.bucket.objects |= copy


async def erasure_without_note(stage: EpisodeContext) -> None:
    """The archive has the log entry of an erasure, but not its marker object.

    The operator plans a restore to an earlier time.
    """
    world = stage.world
    await stage.write()
    await stage.complete_archive()
    await stage.ship()
    before_ms = world.true_wall_ms
    await stage.housekeep()
    await stage.erase_history(KEY)
    await until(lambda: bool(_store(stage).names(ERASED)))
    _delete(stage, ERASED)
    if not plan_restore(world.stores.archive_of(world.machines.cluster), before_ms).omits(DocumentId(SPACE, KEY)):
        raise Violation("archives", f"a restore brings back the erased history of {SPACE}/{KEY}")


def _restored(stage: EpisodeContext) -> MemoryEngine:
    """Return the data that a restore would write now. Raises ArchiveDamaged if the archive cannot be restored."""
    archive = stage.world.stores.archive_of(stage.world.machines.cluster)
    return restored_in_memory(archive, plan_restore(archive), stage.world.true_wall_ms)


async def _archive_packs(stage: EpisodeContext) -> None:
    """Write until the newest base references packs."""
    await stage.write()
    await stage.complete_archive()
    archive = stage.world.stores.archive_of(stage.world.machines.cluster)
    while (base := draft_restore(archive).sources[FIRST].base) is None or not base.end.packs:
        await stage.write([KEY])
        await stage.housekeep()


async def idle_base_damaged(stage: EpisodeContext) -> None:
    """The base of an idle shard is damaged. The operator deletes it once the shard has uploaded a replacement."""
    world, store = stage.world, _store(stage)
    await stage.write()
    await stage.complete_archive()
    _delete(stage, BASES)  # the first base has no checkpoints
    world.archives.exchanged(emptied=True)
    await stage.complete_archive()
    archive = world.stores.archive_of(world.machines.cluster)
    base = draft_restore(archive).sources[FIRST].base
    assert base is not None, "the archive is complete"
    _tear(stage, base.name.records(0))
    until_ms = world.now_ms + SCRUB_MS
    await until(lambda: world.now_ms >= until_ms or len(store.folders(base.name.folder.rsplit("/", 2)[0] + "/")) > 1)
    if world.now_ms >= until_ms:
        raise Violation("archives", f"{base.name.records(0)} is corrupt, but its shard gets no new base")
    _delete(stage, base.name.folder)
    world.archives.exchanged(emptied=False)
    await stage.complete_archive()


async def oldest_logs_deleted(stage: EpisodeContext) -> None:
    """The object store loses the oldest log objects that follow a base, after audits have already seen them."""
    world, store = stage.world, _store(stage)
    await stage.complete_archive()
    await stage.write()
    await stage.ship()
    oldest = store.names(LOGS)
    await stage.write()
    for _ in range(2):
        await stage.housekeep()
    _delete(stage, *oldest)
    world.archives.exchanged(emptied=True)
    await stage.complete_archive()


async def archive_emptied_slowly(stage: EpisodeContext) -> None:
    """The archive is deleted slowly: first its ID and logs, and then, after the nodes have refilled it, its bases and code."""
    await stage.write([KEY], times=BACKLOG_COMMANDS)
    await stage.housekeep()  # after the log is truncated, a restore needs a base
    await stage.complete_archive()
    _delete(stage, NODES, LOGS)
    await until(lambda: all(_has_introduced(stage, name) for name in (N1, N2, N3)))
    stage.world.archives.exchanged(emptied=False)
    await stage.complete_archive()
    _delete(stage, BASES, CODE)
    stage.world.archives.exchanged(emptied=True)
    await stage.complete_archive()


async def file_named_again(stage: EpisodeContext) -> None:
    """The archive loses a large file while no document references it. Then a client uploads the same bytes again."""
    world = stage.world
    await stage.traffic.deploy_space(uploading.SPACE, SPACES[uploading.SPACE])
    await hang_picture(stage)
    await stage.complete_archive()
    await _send(stage, uploading.SPACE, "take_down", name="picture")
    _delete(stage, FILES)
    await hang_picture(stage)
    await stage.ship()
    world.archives.exchanged(emptied=False)
    await stage.complete_archive()
    if not verify(world.stores.archive_of(world.machines.cluster)).files:
        raise Violation("archives", "`moot status` reports a complete archive, although a referenced file is missing from it")


async def old_file_named_again(stage: EpisodeContext) -> None:
    """A command references a large file that was archived long ago. Retention runs while the shard gets no base for days."""
    world, store = stage.world, _store(stage)
    await stage.traffic.deploy_space(uploading.SPACE, SPACES[uploading.SPACE])
    await stage.complete_archive()
    await hang_picture(stage)
    await until(lambda: bool(store.names(FILES)))
    await stage.ship()
    await _send(stage, uploading.SPACE, "take_down", name="picture")
    _backdate_files(stage)
    await hang_picture(stage)
    world.archives.exchanged(emptied=False)
    await stage.complete_archive()
    await stage.ship()
    run_retention_days_later(stage)
    if not verify(world.stores.archive_of(world.machines.cluster)).files:
        raise Violation("archives", "retention has deleted a file that a document references")


async def file_ahead_of_log(stage: EpisodeContext) -> None:
    """A large file is archived, but the command that references it is delayed until retention has deleted the file."""
    await _ship_only_file(stage)
    hold = (await stage.leader(FIRST)).core.replicas[FIRST].archive
    assert hold is not None, "the episode has an archive"
    hold.since_ms -= 3 * DAY_MS
    run_retention_days_later(stage)
    await _resume_and_check_file(stage)


async def file_in_covered_gap(stage: EpisodeContext) -> None:
    """Like `file_ahead_of_log`, but the command is truncated. After a restart, a base arrives before the log does."""
    await _ship_only_file(stage)
    await _expire_file_in_covered_gap(stage)


async def file_before_first_log(stage: EpisodeContext) -> None:
    """Like `file_in_covered_gap`, but the shard has shipped no log since its leader started over."""
    await _ship_only_file(stage, refills_log=False)
    await _expire_file_in_covered_gap(stage)


async def _expire_file_in_covered_gap(stage: EpisodeContext) -> None:
    _flag_file_as_archived(stage)
    run_retention_days_later(stage, confirmed={SYSTEM_SHARD: 0, FIRST: 0})  # as if it had run before the store failed
    named = (await stage.leader(FIRST)).core.replicas[FIRST].applied
    while any(stage.world.nodes[name].core.replicas[FIRST].raft.snapshot.index < named for name in (N1, N2, N3)):
        await stage.cut_log(FIRST)
    stage.restart(N1, N2, N3)  # the next leader cannot tell how old the truncated entries were
    _audit_no_files(stage)
    await stage.write([KEY])
    leader = await stage.leader(FIRST)
    replica = leader.core.replicas[FIRST]
    hold = replica.archive
    assert hold is not None, "the episode has an archive"
    hold.commands_based -= 1_000_000  # a base is due
    leader.ask(lambda core, now_ms: core.replica_changed(replica, now_ms))
    await until(lambda: hold.archived.base >= replica.raft.snapshot.index)
    await _resume_and_check_file(stage)


async def file_of_unreadable_log(stage: EpisodeContext) -> None:
    """Only the log references a large file, and is unreadable while retention runs. The operator then replaces the objects."""
    world, objects = stage.world, stage.world.stores.bucket.objects
    await _ship_only_file(stage)
    before = set(objects)
    await _resume_and_check_file(stage)
    logs = {path: body for path, body in objects.items() if path not in before and path.partition("/")[2].startswith(LOGS)}
    objects |= dict.fromkeys(logs, b"damaged")
    run_retention_days_later(stage)
    objects |= logs
    if not verify(world.stores.archive_of(world.machines.cluster)).files:
        raise Violation("archives", "retention has kept an unreadable log object, but deleted the file that it references")


async def file_of_unreadable_base(stage: EpisodeContext) -> None:
    """A large file is archived days before its command. Retention runs while the bases that list it have a corrupt `end`."""
    world, store = stage.world, _store(stage)
    await _ship_only_file(stage)
    before = store.names(BASES)
    _backdate_files(stage)
    hold = (await stage.leader(FIRST)).core.replicas[FIRST].archive
    assert hold is not None, "the episode has an archive"
    hold.since_ms -= 10 * DAY_MS
    await _resume_and_check_file(stage)
    copy = dict(world.stores.bucket.objects)
    for name in store.names(BASES):
        if name not in before and name.endswith("/end"):
            _tear(stage, name)
    run_retention_days_later(stage)
    if not store.names(FILES):
        raise Violation("archives", "retention has kept a base with a corrupt manifest, but deleted the file that it lists")
    world.stores.bucket.objects |= copy


def _backdate_files(stage: EpisodeContext) -> None:
    """Make the archived files ten days old."""
    store = _store(stage)
    for piece in filter(None, map(parse_file_name, store.names(FILES))):
        store.create(str(piece._replace(day=day_of(stage.world.true_wall_ms - 10 * DAY_MS))), store.read(str(piece)))
        store.delete(str(piece))


async def _ship_only_file(stage: EpisodeContext, *, refills_log: bool = True) -> None:
    """Make an idle shard reference a large file, and archive the file but not the command.

    refills_log: whether the leaders, which first start over, may ship their earlier entries again.
    """
    await stage.traffic.deploy_space(uploading.SPACE, SPACES[uploading.SPACE])
    await stage.write()
    await stage.complete_archive()
    _delete(stage, BASES)  # so that no log follows the new bases
    stage.world.archives.exchanged(emptied=True)
    if refills_log:
        await stage.complete_archive()
    stage.stall_uploads(N1, N2, N3, prefix=LOGS)
    await until(lambda: sum(name.endswith("/end") for name in _store(stage).names(BASES)) >= 2)
    await hang_picture(stage)
    await until(lambda: bool(_store(stage).names(FILES)))
    await stage.ship()
    _audit_no_files(stage)


def _flag_file_as_archived(stage: EpisodeContext) -> None:
    """Make every node record that the file is archived, so that the next leader does not upload it again.

    A follower clears the flag if the leader's notice arrives before it applies the command that references the file.
    """
    hash = hashlib.sha256(PICTURE).hexdigest()
    for name in (N1, N2, N3):
        stage.world.nodes[name].ask(lambda core, now_ms: core.files.note_archived(hash, core._turn.batch))


def _audit_no_files(stage: EpisodeContext) -> None:
    """Keep audits from sampling the file until the nodes restart, as if it were one of thousands."""
    for name in (N1, N2, N3):
        archiver = stage.world.nodes[name].core.archiver
        assert archiver is not None, "the episode has an archive"
        setattr(archiver._auditor, "_sample_files", lambda *_: None)  # noqa: B010


async def _resume_and_check_file(stage: EpisodeContext) -> None:
    world = stage.world
    stage.resume_uploads(N1, N2, N3)
    await stage.ship()
    world.archives.exchanged(emptied=False)
    await stage.complete_archive()
    if not verify(world.stores.archive_of(world.machines.cluster)).files:
        raise Violation("archives", "`moot status` reports a complete archive, but retention has deleted a file that it needs")


async def abandoned_base_retained(stage: EpisodeContext) -> None:
    """A leader archives a base that includes a command, and is destroyed. The other replicas isolate that command.

    Retention then runs before another base is old enough. The episode withholds that base, which the leader would confirm.
    """
    world = stage.world
    await stage.elect(FIRST, N1)
    await stage.write()
    await stage.complete_archive()
    stage.postpone_rebuilds(N2, N3)
    await stage.halt(FIRST, [N2, N3])
    archive, halted_at = world.stores.archive_of(world.machines.cluster), world.nodes[N2].core.replicas[FIRST].next_index
    while draft_restore(archive).sources[FIRST].point < halted_at:
        await stage.write([KEY], times=4)
        await stage.ship()
    stage.stall_uploads(N2, N3, prefix=BASES)
    stage.destroy(N1)
    await stage.isolate(FIRST, on=N2)
    await until(lambda: bool(read_catalog(archive).abandoned))
    await stage.ship()
    run_retention_days_later(stage, confirmed={SYSTEM_SHARD: 0, FIRST: 0})
    try:
        plan_restore(archive)
    except ArchiveDamaged as error:
        raise Violation("archives", f"retention has deleted what a restore needs: {error.message}") from error
    stage.resume_uploads(N2, N3)


async def line_without_base_retained(stage: EpisodeContext) -> None:
    """A recovery abandons a base, and retention runs before the new timeline has one. The survivor has truncated its log."""
    world = stage.world
    await stage.elect(SYSTEM_SHARD, N2)
    await stage.elect(FIRST, N2)
    await stage.complete_archive()
    while not world.nodes[N1].core.replicas[FIRST].raft.snapshot.index:
        await stage.write([KEY], times=8)
        await stage.ship()
    stage.partition(N1)
    archive, behind = world.stores.archive_of(world.machines.cluster), world.nodes[N1].core.replicas[FIRST].raft.last_index
    while sum(base.name.point > behind for base in read_catalog(archive).timelines[FIRST, 0].bases) < 2:
        await stage.write([KEY], times=4)
        await stage.ship()
    stage.stall_uploads(N1, prefix=BASES)
    stage.destroy(N2, N3)
    await stage.try_recovery(N2, N3)
    await _retain_without_base(stage)


async def repeated_fork_retained(stage: EpisodeContext) -> None:
    """Like `line_without_base_retained`, but the abandoned bases are from an earlier recovery that forked at the same entry."""
    world = stage.world
    await stage.elect(SYSTEM_SHARD, N2)
    await stage.elect(FIRST, N3)
    await stage.complete_archive()
    while not world.nodes[N1].core.replicas[FIRST].raft.snapshot.index:
        await stage.write([KEY], times=8)
        await stage.ship()
    await stage.demote_followers(FIRST)
    await stage.ship()
    stage.ignore_invitations(N1, FIRST)
    stage.destroy(N3)
    await stage.try_recovery(N3)
    archive = world.stores.archive_of(world.machines.cluster)
    while sum(len(timeline.bases) for number, timeline in read_catalog(archive).timelines.of(FIRST).items() if number) < 2:
        await stage.write([KEY], times=4)
        await stage.ship()
    stage.stall_uploads(N1, prefix=f"{BASES}{FIRST:05}")
    stage.destroy(N2)
    await stage.try_recovery(N2, N3)
    await stage.housekeep()  # the system shard gets a base
    await _retain_without_base(stage)


async def abandoned_child_retained(stage: EpisodeContext) -> None:
    """A recovery abandons a child that has a base, and the split is repeated. Retention runs before the new child has one."""
    await archive_on_n2(stage)
    stage.partition(N1)
    abandoned = await stage.split(FIRST, HASH_SPACE // 2)
    await until(lambda: bool(bases_of(stage, abandoned)))
    stage.destroy(N2, N3)
    await stage.recover()
    await stage.let_operator_work(lambda: voters_on_n1(stage, FIRST) == 3)
    await stage.elect(FIRST, N1)
    await stage.write()
    await stage.complete_archive()
    stage.stall_uploads(N1, prefix=BASES)
    await _retain_after_base_of_parent(stage, await stage.split(FIRST, HASH_SPACE // 2))


async def repeated_child_retained(stage: EpisodeContext) -> None:
    """Like `abandoned_child_retained`, but the survivor has the plan of the split, so the new child gets the same ID."""
    child = await lose_archived_child(stage)
    stage.stall_uploads(*stage.world.names, prefix=f"{BASES}{child:05d}")
    stage.restart(N1)
    await stage.recover()
    await stage.let_operator_work(lambda: voters_on_n1(stage, FIRST) == 3)
    assert await stage.split(FIRST, HASH_SPACE // 2) == child, "the plan has survived"
    await _retain_after_base_of_parent(stage, child)
    stage.resume_uploads(*stage.world.names)


async def lose_archived_child(stage: EpisodeContext) -> ShardId:
    """Destroy N2 and N3 once a child has a base, and return its ID. N1 has the plan of the split, but not the split."""
    core = stage.world.nodes[N1].core
    await archive_on_n2(stage)
    while any(stage.world.nodes[name].core.replicas[FIRST].raft.snapshot.index < 2 for name in (N1, N2, N3)):
        await stage.write(times=4)  # a log from its first entry would need no base
        await stage.ship()
    stage.ignore_entries(N1, FIRST, after=core.replicas[FIRST].raft.last_index)
    for name in (N2, N3):  # the split is not reported yet
        setattr(stage.world.nodes[name].core.replica_set.placement.map_sync, "look_at", lambda *_: False)  # noqa: B010
    await stage.begin_split(FIRST, HASH_SPACE // 2)
    await until(lambda: bool(core.routing.map.state.splits))
    child = core.routing.map.state.splits[0].child
    await until(lambda: bool(bases_of(stage, child)))
    stage.destroy(N2, N3)
    return child


async def archive_on_n2(stage: EpisodeContext) -> None:
    await stage.elect(SYSTEM_SHARD, N2)
    await stage.elect(FIRST, N2)
    await stage.write()
    await stage.complete_archive()


def bases_of(stage: EpisodeContext, shard: ShardId) -> list[Base]:
    archive = stage.world.stores.archive_of(stage.world.machines.cluster)
    return [base for timeline in read_catalog(archive).timelines.of(shard).values() for base in timeline.bases]


def voters_on_n1(stage: EpisodeContext, shard: ShardId) -> int:
    return len(voters_of(stage.world.nodes[N1].core.replicas[shard].raft.configuration))


async def _retain_after_base_of_parent(stage: EpisodeContext, child: ShardId) -> None:
    """Run retention once a recovered parent has a base from after its split, and check that the child can be restored."""
    world = stage.world
    archive = world.stores.archive_of(world.machines.cluster)
    other = next(node for _, node in world.nodes[N1].core.replicas[FIRST].raft.configuration.places if node != N1)
    await stage.elect(FIRST, other)
    while all(base.end.end == HASH_SPACE for base in bases_of(stage, FIRST) if base.name.timeline):
        await stage.write()
        await stage.ship()
    await stage.write()
    await stage.ship()
    assert not any(base.name.timeline for base in bases_of(stage, child)), "its leader cannot upload bases"
    before = plan_restore(archive).sources[child].last
    run_retention_days_later(stage)
    try:
        source = plan_restore(archive).sources.get(child)
    except ArchiveDamaged as error:
        raise Violation("archives", f"retention has deleted what shard {child} needs: {error.message}") from error
    if source is None or source.last < before:
        raise Violation("archives", f"retention has deleted what shard {child} needs, and a restore omits its commands")
    stage.resume_uploads(N1)


async def _retain_without_base(stage: EpisodeContext) -> None:
    await stage.write([KEY])
    await stage.ship()
    run_retention_days_later(stage)
    try:
        plan_restore(stage.world.stores.archive_of(stage.world.machines.cluster))
    except ArchiveDamaged as error:
        raise Violation("archives", f"retention has deleted what the new timeline needs: {error.message}") from error
    stage.resume_uploads(N1)


async def damaged_base_retained(stage: EpisodeContext) -> None:
    """Retention runs while a shard's newest base is damaged. The operator deletes that base and plans a restore."""
    world, store = stage.world, _store(stage)
    await stage.write()
    await stage.complete_archive()
    archive = world.stores.archive_of(world.machines.cluster)
    first = draft_restore(archive).sources[FIRST].point
    while (base := draft_restore(archive).sources[FIRST].base) is None or base.name.point <= first:
        await stage.write([KEY], times=4)
        await stage.ship()
    copy = dict(world.stores.bucket.objects)
    _tear(stage, base.name.records(0))
    run_retention_days_later(stage)
    store.delete(base.name.end)
    try:
        plan_restore(archive)
    except ArchiveDamaged as error:
        raise Violation("archives", f"retention has deleted what a corrupt base cannot replace: {error.message}") from error
    world.stores.bucket.objects |= copy


async def restore_after_heal(stage: EpisodeContext) -> None:
    """A replica diverges and is healed. Then all nodes are destroyed, and the replacement machine diverges in the same way."""
    world = stage.world
    await _diverge(stage, N3, *world.names[len(world.first_names) :])
    await until(
        lambda: any(each.remedy is Resolution.HEALED for each in world.nodes[N3].core.replica_set.divergences.reports.all())
    )
    await stage.ship()
    world.archives.exchanged(emptied=False)
    await stage.complete_archive()
    stage.destroy_all()
    await _check_healed(stage)


async def outvoted_survivor(stage: EpisodeContext) -> None:
    """A replica diverges from the majority, and is partitioned before it is healed. Then the majority is destroyed."""
    await _diverge(stage, N3)
    leader = stage.world.nodes[N1].core
    while not leader.replica_set.divergences.reports.all():  # noqa: ASYNC110
        await asyncio.sleep(INSTANT_S)
    await _leave_outvoted(stage)


async def uninformed_survivor(stage: EpisodeContext) -> None:
    """A diverged replica rejects the heal command and receives no divergence report. Then the majority is destroyed."""
    await _diverge(stage, N3, informed=False)
    leader = stage.world.nodes[N1].core
    await until(lambda: any(each.next_epoch for each in leader.replica_set.divergences.reports.all()))
    await stage.write()
    await stage.ship()
    await _leave_outvoted(stage)


async def outvoted_beside_intact(stage: EpisodeContext) -> None:
    """Two survivors have the same log, and one of them was outvoted."""
    await _leave_two_survivors(stage, without_log=N2)
    await _check_healed(stage)


async def outvoted_second_source(stage: EpisodeContext) -> None:
    """The source becomes corrupt during a recovery. The other survivor has the same log, but was outvoted."""
    await _leave_two_survivors(stage, without_log=N3)
    stage.lose_log(SYSTEM_SHARD, N3)  # so that the data shard waits for a second round
    step = Recovery._step

    async def corrupt_source(work: Recovery, address: NodeRoute, method: str, what: str, **fields: Any) -> None:
        await step(work, address, method, what, **fields)
        if method == "RecoverShard" and fields["recovery"]["shard_id"] == SYSTEM_SHARD:
            stage.corrupt(FIRST, N2)

    with (
        patch.object(Recovery, "_step", corrupt_source),
        patch.object(Recovery, "carry_out", autospec=True, side_effect=Recovery.carry_out) as runs,
    ):
        await stage.try_recovery(N1)
    if not any("outvoted" in order.caution for each in runs.call_args_list for order in each.args[1].shards):
        raise Violation("losses", f"a recovery has switched to the outvoted replica on {N3} without reporting the document")


async def _leave_two_survivors(stage: EpisodeContext, *, without_log: NodeId) -> None:
    """End the data shard's quorum after N3 has rejected a heal that no base includes."""
    await _diverge(stage, N3, informed=False)
    stage.stall_uploads(N1, N2, N3, prefix=BASES)
    await until(
        lambda: any(each.outvoted for each in stage.world.nodes[N3].core.replica_set.recovery.survey(frozenset()).replicas)
    )
    await stage.housekeep()
    stage.destroy(N1)
    stage.lose_log(FIRST, without_log)
    stage.resume_uploads(N2, N3)


async def _leave_outvoted(stage: EpisodeContext) -> None:
    """Destroy the majority once the archive has all of N3's entries and a base taken after the heal.

    If the archive had less, a recovery would keep N3's diverged state and only report the affected document.
    """
    archive = stage.world.stores.archive_of(stage.world.machines.cluster)

    def has_base_after_heal() -> bool:
        plan = plan_restore(archive)
        return any(plan.catalog.heals.values()) and not plan.healed

    stage.partition(N3)
    await stage.write()
    await stage.ship()
    await until(has_base_after_heal)
    stage.destroy(N1, N2)
    await _check_healed(stage)


async def _diverge(stage: EpisodeContext, *odd: NodeId, informed: bool = True) -> None:
    """Send a command whose handler produces a different result on the machines in `odd`. N1 is the leader.

    informed: whether N3 receives divergence reports.
    """
    world, traffic, space = stage.world, stage.traffic, divergence.SPACE
    for name in odd:
        world.nodes[name]._loader = LeakingLoader(divergence.MARKER, lambda: "another host", world.settings)
    stage.restart(N3)
    await stage.elect(FIRST, N1)
    await traffic.deploy_space(space, divergence.BUNDLE)
    await traffic.insist(Operation(0, Kind.CREATE, space, KEY, CLIENT, "", b"{}"))
    await stage.complete_archive()
    if not informed:
        stage.ignore_verdicts(N3)
    await _send(stage, space, "note", number=traffic.next_number(), seen=divergence.MARKER)


async def _check_healed(stage: EpisodeContext) -> None:
    """Let the operator repair the cluster, and check that the document has the state of the majority."""
    read = asyncio.ensure_future(stage.traffic.insist(Operation(0, Kind.READ, divergence.SPACE, KEY, CLIENT)))
    await stage.let_operator_work(read.done)
    if "another host" in msgspec.json.decode(read.result().payload)["sights"]:
        raise Violation("archives", f"{divergence.SPACE}/{KEY} continues with the state that its replicas outvoted")


def _has_introduced(stage: EpisodeContext, name: NodeId) -> bool:
    return any(path.endswith(node_name(name)) for path in stage.world.stores.bucket.objects)


def _store(stage: EpisodeContext) -> ObjectStore:
    return stage.world.stores.store.of(stage.world.machines.cluster.hex())


def run_retention_days_later(stage: EpisodeContext, confirmed: Mapping[ShardId, int] | None = None) -> None:
    """Run retention as if `archive_days` plus three days had passed. No run lasts that long, so the cutoff is in the future.

    Expired log objects are emptied instead of deleted. Real retention never deletes such recent objects, so a restore would
    treat a gap in their sequence numbers as data loss.

    confirmed: replaces the timelines that the leaders confirm.
    """
    world, store = stage.world, _store(stage)
    cores = [node.core for node in world.machines.existing if node.up]
    known = known_history(world, max(cores, key=lambda core: (core.metadata.current.version, len(core.connected))))
    known = known._replace(timelines=confirmed or known.timelines)
    for name, is_outdated in judge_objects(store, world.machines.cluster.hex(), -3, world.true_wall_ms, known):
        if is_outdated and name.startswith(LOGS):
            cluster = world.machines.cluster.hex()
            world.stores.bucket.overwrite(cluster, name, encode_log(cluster, 1, []))
        elif is_outdated:
            store.delete(name)


def _delete(stage: EpisodeContext, *folders: str) -> None:
    objects = stage.world.stores.bucket.objects
    for path in [path for path in objects if path.partition("/")[2].startswith(folders)]:
        del objects[path]


def _tear(stage: EpisodeContext, prefix: str) -> None:
    objects = stage.world.stores.bucket.objects
    objects |= {path: body[:-1] for path, body in objects.items() if path.partition("/")[2].startswith(prefix)}


async def _send(stage: EpisodeContext, space: str, channel: str, key: str = KEY, **arguments: object) -> None:
    await stage.traffic.insist(Operation(0, Kind.SEND, space, key, CLIENT, channel, msgspec.json.encode(arguments)))


async def hang_picture(stage: EpisodeContext, key: str = KEY, name: str = "picture", content: bytes = PICTURE) -> None:
    """Upload a large file, and make a document reference it."""
    upload = f"{stage.traffic.next_number():032x}"
    for offset in (-1, 0, PART_BYTES, len(content)):
        part = content[offset : offset + PART_BYTES] if offset >= 0 else b""
        operation = Operation(0, Kind.UPLOAD, uploading.SPACE, key, CLIENT, upload, part)
        operation.size, operation.offset = len(content), offset
        await stage.traffic.insist(operation)
    picture = {"hash": hashlib.sha256(content).hexdigest(), "size": len(content), "upload": upload, "media_type": "image/png"}
    await _send(stage, uploading.SPACE, "hang", key, name=name, picture=picture)
