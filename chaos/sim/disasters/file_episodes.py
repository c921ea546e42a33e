"""Episodes in which a survivor could erase a large file, or a leader fail to archive one. `episodes.py` registers them."""

from __future__ import annotations

import asyncio
import hashlib
from functools import partial
from itertools import count
from typing import TYPE_CHECKING

import msgspec

from chaos.checkers.violation import Violation
from chaos.plans.journal import CLIENT
from chaos.sim import uploading
from chaos.sim.disasters.archive_episodes import KEY, PICTURE, hang_picture
from chaos.sim.disasters.injector import LOOK_S, until
from chaos.sim.world import SPACES
from cluster.foundation.session.operations import Kind, Operation
from cluster.ids import SYSTEM_SHARD, NodeId, ShardId
from cluster.shard.archive.files import FileName
from cluster.shard.archive.names import DAY_MS, FILES, day_of
from cluster.shard.health import HealthEvent
from cluster.shard.map.hashing import key_hash
from cluster.shard.storage import keys
from cluster.shard.storage.engine import Batch, Family

if TYPE_CHECKING:
    from chaos.sim.disasters.episode_context import EpisodeContext
    from cluster.node.core.node_core import NodeCore

N1, N2, N3 = (NodeId(f"n{number}") for number in range(1, 4))
FIRST = ShardId(1)
HASH = hashlib.sha256(PICTURE).hexdigest()


async def file_of_lost_log(stage: EpisodeContext) -> None:
    """The survivor loses its log, so its replica is stopped. The recovery runs more than an hour later."""
    await _name_file(stage)
    stage.destroy(N2, N3)

    def lose_log(core: NodeCore, now_ms: float) -> None:
        replica = core.replicas[FIRST]
        replica.note_health(HealthEvent.LOG_LOST, "asked for by the simulation")
        core.replica_changed(replica, now_ms)

    node = stage.world.nodes[N1]
    node.ask(lose_log)
    await until(lambda: FIRST not in node.core.replicas)
    await _wait_an_hour(stage)


async def file_after_loaded_base(stage: EpisodeContext) -> None:
    """A base that predates the file replaces the survivor. The recovery is interrupted, and resumed more than an hour later."""
    node = stage.world.nodes[N1]
    await stage.complete_archive()
    await _name_file(stage)
    await stage.ship()
    stage.destroy(N2, N3)
    stage.break_code(FIRST, N1)
    command = stage.world.loop.begin(stage.try_recovery(N2, N3))

    def is_loaded() -> bool:
        return FIRST in node.core.replicas and node.core.replicas[FIRST].raft.configuration.loaded

    await until(lambda: command.done() or is_loaded(), every_s=0.001)
    command.cancel()
    await _wait_an_hour(stage)
    await stage.try_recovery(N2, N3)


async def file_with_stale_map(stage: EpisodeContext) -> None:
    """A new leader of a child shard applies its predecessor's reference to a file before its shard map has the split."""
    await stage.elect(SYSTEM_SHARD, N2)
    await stage.elect(FIRST, N2)
    await stage.traffic.deploy_space(uploading.SPACE, SPACES[uploading.SPACE])
    await stage.complete_archive()
    node = stage.world.nodes[N1]
    stage.ignore_metadata(N1)
    stage.traffic.avoided.add(N1)
    child = await stage.split(FIRST, key_hash(uploading.SPACE, KEY))
    await stage.elect(child, N2)
    await stage.housekeep()
    stage.restart(N1)
    stage.ignore_metadata(N1)
    await stage.housekeep()
    core = node.core
    setattr(core, "_apply_waiting", lambda _: list(core._schedule.take_to_apply()))  # noqa: B010 (as behind a long backlog)
    stage.stall_uploads(N2, prefix=FILES)
    await hang_picture(stage)
    stage.traffic.avoided.clear()
    await stage.elect(child, N1)
    await stage.ship()
    delattr(core, "_apply_waiting")
    core._schedule.to_apply.update(dict.fromkeys(core.replicas))
    await until(lambda: core.replicas[child].stored.names_file(HASH))
    await stage.housekeep()
    _check_file_is_not_forgotten(stage, child)
    delattr(core.metadata_sync, "take")
    stage.resume_uploads(N2)


async def file_with_corrupt_index(stage: EpisodeContext) -> None:
    """A new leader cannot read its index of file references, and its predecessor has not archived a file."""
    await stage.elect(FIRST, N2)
    await stage.traffic.deploy_space(uploading.SPACE, SPACES[uploading.SPACE])
    await stage.complete_archive()
    stage.stall_uploads(N2, prefix=FILES)
    await hang_picture(stage)
    node = stage.world.nodes[N1]
    await until(lambda: node.core.replicas[FIRST].stored.names_file(HASH))
    await stage.housekeep()
    prefix = keys.waits_files(FIRST, node.core.replicas[FIRST].cache.generation)
    ((key, intact),) = node.disk.scan(Family.WAITS, prefix, keys.after_prefix(prefix), limit=1)

    def put(value: bytes) -> None:
        batch = Batch()
        batch.put(Family.WAITS, key, value)
        node.disk.write(batch)

    put(intact[:-1])
    await stage.elect(FIRST, N1)
    await stage.housekeep()
    _check_file_is_not_forgotten(stage, FIRST)
    put(intact)
    await until(lambda: _is_archived(stage))
    stage.resume_uploads(N2)


async def file_with_corrupt_copy(stage: EpisodeContext) -> None:
    """No node has a file, as after a restore. The archive has two copies, and the newer one is corrupt."""
    world, objects = stage.world, stage.world.stores.bucket.objects
    nodes = world.machines.existing
    await _name_file(stage)
    await until(lambda: _is_archived(stage) and all(node.core.files.has(HASH) for node in nodes))
    newer = f"{world.machines.cluster.hex()}/{FileName(HASH, 0, day_of(world.true_wall_ms + DAY_MS))}"
    objects[newer] = b"damaged"
    for node in nodes:
        node.ask(lambda core, now_ms: core.files.found_damaged(HASH, core._turn.batch))
    await stage.housekeep()
    files = world.nodes[N1].core.files
    await until(lambda: files.has(HASH) or HASH in files.gone)
    if not files.has(HASH):
        raise Violation("losses", "a large file is reported as lost, although the archive has an intact copy")
    del objects[newer]


async def file_in_previous_archive(stage: EpisodeContext) -> None:
    """During a rolling change of the archive, two leaders have a file to ship. The one with the previous archive is first.

    Its document then drops the file, so nothing verifies the file in the new archive.
    """
    await _ship_to_previous_archive(stage)
    await _finish_move(stage)


async def file_flagged_before_election(stage: EpisodeContext) -> None:
    """Like `file_in_previous_archive`, but the leader that has the file queued hands over its shard, as before a restart."""
    await stage.elect(await _ship_to_previous_archive(stage), N3)
    await _finish_move(stage)


async def file_flagged_by_next_leader(stage: EpisodeContext) -> None:
    """Like `file_in_previous_archive`, but the node that uploaded the file moves to the new archive and leads both shards."""
    await _finish_move(stage, handed_over=await _ship_to_previous_archive(stage))


async def file_flagged_by_download(stage: EpisodeContext) -> None:
    """Like `file_in_previous_archive`, but the queued file is corrupt, and is fetched from the node that uploaded it."""
    await _ship_to_previous_archive(stage)
    nodes = [stage.world.nodes[name] for name in (N1, N3)]
    for node in nodes:
        node.ask(lambda core, now_ms: core.files.found_damaged(HASH, core._turn.batch))
    await until(lambda: all((file := node.core.files.store.find(HASH)) is not None and file.archived for node in nodes))
    await _finish_move(stage)


async def _ship_to_previous_archive(stage: EpisodeContext) -> ShardId:
    """Make N2 upload a file to the previous archive. Return another shard that references it, for which N1 has it queued."""
    world = stage.world
    await stage.traffic.deploy_space(uploading.SPACE, SPACES[uploading.SPACE])
    await stage.complete_archive()
    shard_of = partial(world.nodes[N1].core.routing.map.shard_of, uploading.SPACE)
    kept, moved = shard_of(KEY), next(key for key in map(str, count()) if shard_of(key) != shard_of(KEY))
    await stage.elect(shard_of(moved), N2)
    world.stores.replace()
    world.archives.exchanging = True
    stage.restart(N1, N3)
    await stage.elect(shard_of(moved), N2)
    await stage.elect(kept, N1)
    core = world.nodes[N1].core
    hold = core.replicas[kept].archive
    assert core.archiver is not None, "the episode has an archive"
    assert hold is not None, "the episode has an archive"
    identity = core.archiver.identity
    await until(lambda: hold.archived.archive == identity.id and hold.archived.base > 0 and hold.archived.files_checked)
    stage.stall_uploads(N1, N2, prefix=FILES)
    await hang_picture(stage, name="earlier", content=PICTURE + b"!")  # the next file waits behind this one
    await hang_picture(stage)
    await hang_picture(stage, key=moved)
    await until(lambda: core.replicas[shard_of(moved)].stored.names_file(HASH))  # a later reference would clear the flag
    await stage.ship()
    stage.resume_uploads(N2)
    await until(lambda: (file := world.nodes[N2].core.files.store.find(HASH)) is not None and file.archived)
    await stage.ship()  # its peers have received the notice
    _audit_no_files(stage, N1, N3)
    take_down = msgspec.json.encode({"name": "picture"})
    await stage.traffic.insist(Operation(0, Kind.SEND, uploading.SPACE, moved, CLIENT, "take_down", take_down))

    def save(core: NodeCore, now_ms: float) -> None:
        for replica in core.replicas.values():  # a replayed reference would clear the flag
            replica.save_some(replica.applied, core._turn)

    for node in world.machines.existing:  # a reference stays indexed until its checkpoint is replaced
        while node.core.replicas[shard_of(moved)].stored.names_file(HASH) or node.core.replicas[kept].cache.unsaved:
            node.ask(save)
            await asyncio.sleep(LOOK_S)
    await stage.housekeep()
    return kept


async def _finish_move(stage: EpisodeContext, handed_over: ShardId | None = None) -> None:
    """Restart N2 with the new archive, and check that this archive has the file once it counts as complete.

    handed_over: a shard that N2 takes over before N1 can upload files again.
    """
    stage.restart(N2)
    _audit_no_files(stage, N2)
    if handed_over is not None:
        await stage.elect(handed_over, N2)
    stage.resume_uploads(N1)
    stage.world.archives.exchanged(emptied=False)
    await stage.complete_archive()
    if not _is_archived(stage):
        raise Violation("archives", "`moot status` has no finding, but only the previous archive has a referenced file")


def _audit_no_files(stage: EpisodeContext, *names: NodeId) -> None:
    """Keep these nodes' audits from sampling the file, as if it were one of thousands."""
    for name in names:
        archiver = stage.world.nodes[name].core.archiver
        assert archiver is not None, "the episode has an archive"
        setattr(archiver._auditor, "_sample_files", lambda *_: None)  # noqa: B010


def _is_archived(stage: EpisodeContext) -> bool:
    return any(f"/{FILES}{HASH}/" in path for path in stage.world.stores.bucket.objects)


def _check_file_is_not_forgotten(stage: EpisodeContext, shard: ShardId) -> None:
    """Check that N1, if it leads the shard, has either archived the file or reports it to `moot status`."""
    core = stage.world.nodes[N1].core
    assert core.archiver is not None, "the episode has an archive"
    if core.replicas[shard].serves and not (_is_archived(stage) or core.archiver.files.behind):
        raise Violation("archives", "a leader neither archives a large file nor reports that it is missing")


async def _name_file(stage: EpisodeContext) -> None:
    """Upload a file, and wait until a checkpoint on N1 references it."""
    await stage.elect(FIRST, N1)
    await stage.traffic.deploy_space(uploading.SPACE, SPACES[uploading.SPACE])
    await hang_picture(stage)
    node = stage.world.nodes[N1]
    await until(lambda: node.core.files.has(HASH) and node.core.replicas[FIRST].stored.names_file(HASH))
    await stage.housekeep()


async def _wait_an_hour(stage: EpisodeContext) -> None:
    """Make N1 garbage-collect its files, as it does an hour after a replica stops, and check that the file survives.

    The hold that protects a new upload would have expired by then, so all holds are released first.
    """

    def look(core: NodeCore, now_ms: float) -> None:
        files = core.files
        for hold in list(files.holds.values()):
            files.release(hold, core._turn.batch, doubted=False)
        files.replica_left, files.has_news = False, True
        core.replica_set.files.reconciler._all_ms = core.replica_set.files.reconciler._spared_ms = now_ms

    node = stage.world.nodes[N1]
    node.ask(look)
    await asyncio.sleep(LOOK_S)
    if not node.core.files.has(HASH):
        raise Violation("losses", "a survivor has erased a large file that its documents need after the recovery")
