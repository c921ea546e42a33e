"""Ships what the shards led here have to the archive, and keeps every log until that has arrived.

The leader tells the other replicas how far the archive is, because each cuts its own log. If the store is away for so long that
a node keeps more than it may, logs are cut all the same. Then the archive has a gap, and a new base is written behind it.
Commands never wait for the store.

`Archived` names the archive that it is about. A leader that finds another one in the store starts over with its shard. So does
one whose audit finds that the store has lost or damaged an object.

Invariant: `Archived.base` is only ever the point of a base behind which all entries up to `Archived.through` have arrived.
"""

from __future__ import annotations

import math
from collections.abc import Callable
from contextlib import suppress
from functools import partial
from typing import Final

from msgspec.structs import replace

from cluster.archive.names import node_name
from cluster.archive.objects import Download, Upload, seal
from cluster.core.archiving.audit import Auditor, first_of_days
from cluster.core.archiving.bases import Base, BaseWriter
from cluster.core.archiving.code import CodeShipper
from cluster.core.archiving.config import ArchiveConfig
from cluster.core.archiving.downloads import Downloads
from cluster.core.archiving.fetching import Fetcher
from cluster.core.archiving.files import FileShipper
from cluster.core.archiving.history import HistoryShipper
from cluster.core.archiving.identity import ArchiveIdentity
from cluster.core.archiving.logs import LogObject, LogShipper
from cluster.core.archiving.lost_files import LostFiles
from cluster.core.archiving.lost_packs import LostPacks
from cluster.core.archiving.metadata import NeededMetadata
from cluster.core.archiving.ownership import Ownership
from cluster.core.archiving.packing import Packer
from cluster.core.archiving.scrub import Scrubber
from cluster.core.archiving.uploads import Uploads
from cluster.core.context import CoreContext
from cluster.errors import StorageDamaged
from cluster.ids import SYSTEM_SHARD, LogIndex, NodeId, ShardId
from cluster.placement.recovery_sources import has_quorum
from cluster.shard.archived import Archived, Backlog, LogHold, marked
from cluster.shard.messages.ready import ArchivedItem
from cluster.shard.model.entries import SPLIT_MARK, entry_time_ms
from cluster.shard.model.files import Files
from cluster.shard.replica import ShardReplica

FIRST_BYTES: Final = 4 * 1024
"""Read to find the time of an entry. A new leader's own entries have none."""


class Archiver:
    """bundle: a bundle of code by its hash, if this node has it. entropy: n random bytes.

    knows_archive: whether a node understands what it is told here. Older releases do not. gaps: how often the archive lacks
    entries between others, of shards that this node has led since it started.
    """

    def __init__(
        self,
        context: CoreContext,
        files: Files,
        config: ArchiveConfig,
        boot: int,
        bundle: Callable[[bytes], bytes | None],
        entropy: Callable[[int], bytes],
    ) -> None:
        self._files = files
        self._context = context
        self._config = config
        self._backlog = Backlog()
        self.knows_archive: Callable[[NodeId], bool] = lambda node: True
        self.gaps = 0
        cluster = context.cluster_id.hex()
        self.uploads = Uploads()
        self.downloads = Downloads()
        own = Upload(node_name(context.node), partial(seal, cluster, 0, context.liveness.store_id, []))
        self._ownership = Ownership(context, self.uploads, self.downloads, self._identify_by, self._refuted)
        admits = self._ownership.admits
        self.identity = ArchiveIdentity(
            cluster, config.address, own, self.uploads, self.downloads, entropy, config.check_every_ms, admits, self._confirmed
        )
        self._unseen: list[ShardId] = []
        """Shards that have not been looked at since the archive was identified."""
        self._lost_packs = LostPacks(cluster, self.downloads)
        self._metadata = NeededMetadata(context.metadata)
        code = self._code = CodeShipper(cluster, bundle, context.programs.missing, self.uploads, self.downloads)
        self._auditor = Auditor(context, files, self.downloads, self._intact, self._lost)
        self._scrubber = Scrubber(context, self.downloads, self._lost)
        self._logs = LogShipper(
            context.node,
            boot,
            context.metadata,
            context.cluster_id,
            context.replicas,
            self.uploads,
            self._arrived,
            self._unreadable,
            config.every_ms,
            config.object_bytes,
            context.clocks.stamp,
            code.ship,
        )
        self._bases = BaseWriter(
            context, config, boot, code, self.uploads, self._lost_packs, self._written, self._lost, self._logs.hurry
        )
        self.history = HistoryShipper(context.metadata, context.cluster_id, context.node, boot, self.uploads, config.kept_ms)
        self.files = FileShipper(
            context, files, self.uploads, self.downloads, config.file_bytes_per_second, config.kept_ms, self._files_checked
        )
        self._lost_files = LostFiles(context, files, self.downloads, config.file_bytes_per_second)
        self._archiving: dict[NodeId, bytes] = {}
        """The id of the archive that each other node has last reported, since it connected."""
        self._fetcher = Fetcher(context, self.downloads, self._pack_lost)
        self._packer = Packer(context, config, boot, self.uploads, self.downloads, self._shares_archive, self.tell)

    # -- the turn ----------------------------------------------------------------------------------------------------

    def look_at(self, replica: ShardReplica, now_ms: float) -> None:
        """A replica was opened or changed."""
        hold = replica.archive
        if hold is None:
            archived = replica.stored.archived()
            hold = replica.archive = LogHold(archived, self._backlog)
            hold.commands_based = replica.commands_run - max(0, replica.applied - archived.base)  # one an entry, or more
        lineage, before = replica.raft.configuration.lineage, hold.archived
        hold.fork = lineage.fork
        if before.line < lineage.line:
            anew = Archived(lineage.line, archive=before.archive, files_checked=before.files_checked, gap=before.gap)
            hold.arrived(replace(anew, foreign=before.foreign), replica.applied, now_ms)
        self._ownership.look_at(replica, now_ms)
        if 0 < hold.archived.base < replica.isolations.unsafe_at:
            self._note(replica, hold, hold.archived, math.inf)
        if not replica.health.may_propose:
            self._fetcher.give_up(replica)
        if replica.cache.wanted:
            self._fetcher.look_at(replica, now_ms)
        if replica.serves:
            if self.identity.id and hold.archived.archive != self.identity.id:
                self._start_over(replica, hold, now_ms)
            if self.identity.id:
                self._auditor.look_at(replica)
            if hold.since_ms == math.inf and hold.archived.through < replica.applied:
                hold.since_ms = self._oldest_ms(replica, hold, now_ms)
            if replica.id == SYSTEM_SHARD:
                self._metadata.look_at(replica)
            self._logs.look_at(replica, now_ms)
            self._bases.look_at(replica, now_ms)
            self.files.look_at(replica)

    def _start_over(self, replica: ShardReplica, hold: LogHold, now_ms: float) -> None:
        """What is known of a shard is not true of this store. The marks stay: they are about the log."""
        has_files = True
        with suppress(StorageDamaged):
            has_files = bool(replica.stored.named_files(b"", 1)[0]) or any(self._files.store.hashes())
        before = hold.archived
        anew = Archived(before.line, marks=before.marks, archive=self.identity.id, files_checked=not has_files)
        # Entries that this archive has lost cannot be shipped again if the log is cut. Erasures may be among them.
        gap = before.archive == self.identity.id and (before.gap or replica.raft.snapshot.index > 0)
        self._note(replica, hold, replace(anew, refills=before.refills + 1, gap=gap), math.inf)
        self.files.look_again(replica.id)

    def _lost(self, replica: ShardReplica, now_ms: float) -> None:
        """The store has lost an object of a shard. While its id is unknown, the next id decides what follows."""
        if self.identity.id and replica.archive is not None and replica.serves:
            self._bases.abandon(replica.id)
            self._packer.start_over(now_ms)
            self._start_over(replica, replica.archive, now_ms)
            self.look_at(replica, now_ms)
            self.tell([replica])

    def _pack_lost(self, replica: ShardReplica, pack: str, now_ms: float) -> None:
        """A document cannot come back from its pack. After starting over, the shard's next base reads all its packs."""
        if self.identity.id and replica.serves and replica.id not in self._lost_packs.missing:
            self._lost_packs.missing[replica.id] = pack
            self._lost(replica, now_ms)

    def _intact(self, replica: ShardReplica, audited: Archived) -> None:
        """An audit has found a shard's objects. The next one begins with the newest of its logs."""
        assert replica.archive is not None, "archiving is on"
        archived = replica.archive.archived
        logs = tuple([name for name in archived.logs if name not in audited.logs[:-1]])
        if logs != archived.logs:
            self._note(replica, replica.archive, replace(archived, logs=logs), math.inf)

    def _identify_by(self, at_ms: float) -> None:
        self.identity.read_by(at_ms)

    def _refuted(self, replica: ShardReplica, archive: bytes) -> None:
        """The archive with this id holds another history of a shard."""
        assert replica.archive is not None, "archiving is on"
        self._note(replica, replica.archive, replace(replica.archive.archived, foreign=archive), math.inf)
        if replica.serves:
            self.tell([replica])

    def _confirmed(self, is_new: bool, now_ms: float) -> None:
        """The id of the archive was read. is_new: nothing that this process has stored so far is known to be there."""
        if is_new:
            self._code.start_over()
            self._auditor.start_over()
            self._bases.start_over()
            self._packer.start_over(now_ms)
            self.files.start_over()
            self.history.start_over()
            self._unseen = list(self._context.replicas)
        self._code.ship(self._logs.overdue)
        self._code.audit(self._context.metadata.codes)
        self._auditor.begin_round()
        if not is_new:  # `Archived` may still be about another archive
            self._scrubber.begin_round(now_ms)
        self._bases.look_for_packs()

    def _oldest_ms(self, replica: ShardReplica, hold: LogHold, now_ms: float) -> float:
        """When the first entry was logged that the archive lacks. Its own time says so: another node may have led then, or this
        one was restarted.
        """
        first = LogIndex(max(hold.archived.through, replica.raft.snapshot.index) + 1)
        with suppress(StorageDamaged):
            for run in replica.raft.entries(first, replica.applied, FIRST_BYTES) if first <= replica.applied else ():
                for payload in run.payloads:
                    if payload and payload[0] != SPLIT_MARK:
                        return now_ms - max(0.0, self._context.clocks.wall_ms(now_ms) - entry_time_ms(payload))
        return now_ms

    def tick(self, now_ms: float) -> None:
        """Ship what is due, for one slice of time."""
        expired = self._context.slice()
        if self._backlog.bytes > self._config.backlog_bytes:
            self._release()
        self._fetcher.tick(now_ms)
        self._lost_files.tick(now_ms, expired)
        if self.uploads.ended:
            self.files.forget()
            return
        self.uploads.tick(now_ms)
        self._ownership.tick(now_ms)
        self.identity.tick(now_ms)
        if not self.identity.id:
            return
        while self._unseen:
            replica = self._context.replicas.get(self._unseen.pop())
            if replica is not None:
                self.look_at(replica, now_ms)
            if expired():
                return
        self._auditor.tick(now_ms)
        self._logs.tick(now_ms, self._context.clocks.read_ms(now_ms), expired)
        self._bases.tick(now_ms, expired)
        self._packer.tick(now_ms, expired)
        self.files.tick(now_ms, expired)

    @property
    def deadline_ms(self) -> float:
        """When `tick` has something to do."""
        fetching_ms = min(self._fetcher.deadline_ms, self._lost_files.deadline_ms)
        if self.uploads.ended:
            return fetching_ms
        waiting_ms = min(fetching_ms, self.uploads.deadline_ms, self.identity.deadline_ms, self._ownership.deadline_ms)
        if not self.identity.id:
            return waiting_ms
        shipping_ms = min(self._logs.deadline_ms, self._bases.deadline_ms, self.files.deadline_ms, self._packer.deadline_ms)
        return -math.inf if self._unseen else min(shipping_ms, waiting_ms, self._auditor.deadline_ms)

    @property
    def busy(self) -> bool:
        """Whether the next turn goes on with something, or has something to hand out."""
        return self._logs.busy and bool(self.identity.id)

    def _release(self) -> None:
        """Let the longest logs be cut, until a quarter of the room is free."""
        holds = [replica.archive for replica in self._context.replicas.values() if replica.archive is not None]
        for hold in sorted(holds, key=lambda hold: -hold.bytes):
            if self._backlog.bytes <= self._config.backlog_bytes * 3 // 4:
                return
            hold.release()

    # -- the owner and other nodes -----------------------------------------------------------------------------------

    def take_uploads(self) -> list[Upload]:
        """The objects that are to be stored now. Each is answered by a method of `uploads`."""
        return self.uploads.take() if self.uploads.outgoing else []

    def take_downloads(self) -> list[Download]:
        """The objects that are to be read now. Each is answered by `downloads.answered`."""
        return self.downloads.take() if self.downloads.outgoing else []

    def disconnected(self, node: NodeId) -> None:
        """A node may come back without an archive."""
        self._archiving.pop(node, None)

    def _shares_archive(self, node: NodeId) -> bool:
        """Whether another node has reported the same archive as this one's."""
        return bool(self.identity.id) and self._archiving.get(node) == self.identity.id

    def on_item(self, node: NodeId, item: ArchivedItem, now_ms: float) -> None:
        """The leader of some shards tells how far the archive is.

        Where documents may leave the disks, it gets an answer. So it knows that this node could bring them back.
        """
        self._archiving[node] = item.archive
        if self._config.cold_after_ms and any(self._is_led_by(node, shard) for shard, _ in item.shards):
            self._context.turn.send_now(node, ArchivedItem([], self.identity.id))
        for shard, archived in item.shards:
            replica = self._context.replicas.get(shard)
            if replica is None or replica.archive is None or replica.leader_node != node:
                continue
            if archived.archive not in (b"", self.identity.id):
                self.identity.doubt(now_ms)
            if archived.supersedes(replica.archive.archived):
                self._note(replica, replica.archive, archived, math.inf)

    def _is_led_by(self, node: NodeId, shard: ShardId) -> bool:
        replica = self._context.replicas.get(shard)
        return replica is not None and replica.leader_node == node

    def lag_ms(self, now_ms: float) -> float:
        """The age of the oldest entry that shards led here have and the archive lacks."""
        replicas = self._context.replicas.values()
        since = [replica.archive.since_ms for replica in replicas if replica.serves and replica.archive is not None]
        return now_ms - min([now_ms, *since])

    @property
    def cut(self) -> list[ShardId]:
        """Shards whose log may be cut here although the archive lacks some of it, and those led here that need a base after
        a gap.
        """
        replicas = self._context.replicas.values()
        return [each.id for each in replicas if each.archive and (each.archive.released or self._has_gap(each, each.archive))]

    @property
    def without_base(self) -> list[ShardId]:
        """Shards led here that have no base in this archive yet, or none after a gap."""
        return [replica.id for replica in self._context.replicas.values() if replica.serves and not self._has_base(replica)]

    @property
    def without_packs(self) -> list[ShardId]:
        """Shards led here with shelved documents whose packs the archive lacks or has damaged."""
        return [shard for shard in self.without_base if shard in self._lost_packs.missing]

    @property
    def restorable(self) -> list[ShardReplica]:
        """Shards led here that are known to be restorable from this archive.

        A new leader knows that only when it has shipped an entry of its own term: the last one may have left a gap unreported.
        """
        if not self.owns_archive or not self._code.intact or not self._code.has(self._logs.overdue):
            return []
        replicas, metadata = self._context.replicas.values(), self._metadata
        shipped = [each for each in replicas if each.serves and self._has_base(each) and _has_shipped(each)]
        audited = list(filter(self._auditor.has_passed, shipped))
        return [each for each in metadata.mapped(audited) if each.id != SYSTEM_SHARD or metadata.are_archived(each)]

    @property
    def trouble(self) -> str:
        """Why the store did not take or give the last object; empty if it did."""
        return self.uploads.trouble or self.identity.trouble or self._ownership.trouble or self._auditor.trouble

    @property
    def ended(self) -> str:
        """Why this node ships nothing until an operator acts; empty if there is no such reason."""
        return self.uploads.ended or self._ownership.objection

    @property
    def owns_archive(self) -> bool:
        """Whether the store is known to hold this cluster's history. Only then may this node delete from it."""
        return bool(self.identity.id) and not self.ended

    def _has_gap(self, replica: ShardReplica, hold: LogHold) -> bool:
        """Whether a shard is led here, and has a gap in this archive or will get one with its next entries."""
        archived = hold.archived
        is_cut = 0 < max(archived.through, archived.base) < replica.raft.snapshot.index
        return replica.serves and archived.archive == self.identity.id and (archived.gap or is_cut)

    def _has_base(self, replica: ShardReplica) -> bool:
        """Whether a shard has a base in this archive, and its log still has all entries that are to follow there."""
        if replica.archive is None:
            return False
        archived = replica.archive.archived
        is_here = archived.archive == self.identity.id or not self.identity.id
        return is_here and archived.base > 0 and replica.raft.snapshot.index <= max(archived.through, archived.base)

    def _arrived(self, shipped: LogObject, now_ms: float) -> None:
        """An object with log entries has arrived."""
        self._auditor.log_stored(shipped.name)
        told = []
        for part in shipped.parts:
            replica = self._context.replicas.get(part.shard)
            if replica is None or replica.archive is None or replica.archive.archived.line != part.line:
                continue
            told.append(replica)
            before = replica.archive.archived
            if part.first > part.last and part.last <= before.through:  # the shard is idle
                continue
            self.gaps += 0 < before.through < part.first - 1
            base, gap = before.base, before.gap
            if part.first > max(before.through, base) + 1:
                # The log in a new archive begins anywhere. That of a new line continues the parent line up to the fork.
                gap |= bool(before.through or base) or (not before.refills and part.first > replica.archive.fork)
                base = LogIndex(0)
                self._bases.gap(part.shard, part.first)
            self._bases.log_arrived(shipped.name, part)
            has_entries = part.last >= max(part.first, base + 1)
            audited = self._auditor.with_log(before, shipped.name) if has_entries else before
            healed = max(before.healed, shipped.healed.get(part.shard, before.healed))
            archived = replace(audited, through=max(before.through, part.last), base=base, healed=healed, gap=gap)
            self._note(replica, replica.archive, archived, shipped.began_ms)
            self.look_at(replica, now_ms)
        self.tell(told)

    def _unreadable(self, replica: ShardReplica, error: StorageDamaged, now_ms: float) -> None:
        """An entry that the archive lacks cannot be read here. If the other voters can go on alone, they replace this replica:
        they have the entry. If there are too few for that, the log may be cut: the archive gets a gap, and a new base behind
        it. Otherwise this replica goes on until enough of the others are back.
        """
        configuration = replica.raft.configuration
        nodes = dict(configuration.places)
        voters, outgoing = ([nodes[voter] for voter in half] for half in (configuration.voters, configuration.outgoing))
        if has_quorum(frozenset(self._context.connected - self._context.liveness.silent), voters, outgoing):
            replica.silence(error, self._context.turn)
            self._context.replica_changed(replica, now_ms)
        elif len(voters) <= 2 and replica.archive is not None:
            replica.archive.release()

    def _written(self, base: Base, now_ms: float) -> None:
        """A base is complete."""
        replica, point = base.replica, base.name.point
        assert replica.archive is not None, "archiving is on"
        marks, cold_ms = replica.archive.archived.marks, self._config.cold_after_ms
        marks = marked(marks, base.began_ms, point, cold_ms) if cold_ms else ()
        before = replica.archive.archived
        logs = tuple(filter(base.logs.__contains__, before.logs))  # retention may delete the others
        archived = replace(before, base=point, based_ms=base.began_ms, marks=marks, base_folder=base.name.folder, logs=logs)
        self._note(replica, replica.archive, replace(archived, gap=False, days=first_of_days(base.logs)), now_ms)
        replica.archive.commands_based = base.commands
        if not archived.files_checked:
            self.files.look_again(replica.id)
            self.files.look_at(replica)
        self.tell([replica])

    def _files_checked(self, replica: ShardReplica) -> None:
        """The archive has all large files of a shard."""
        assert replica.archive is not None, "archiving is on"
        self._note(replica, replica.archive, replace(replica.archive.archived, files_checked=True), math.inf)
        self.tell([replica])

    def tell(self, replicas: list[ShardReplica]) -> None:
        """Tell the other replicas of these shards how far the archive is: when that has changed, one got a snapshot, or one may
        have missed it.
        """
        told: dict[NodeId, list[tuple[ShardId, Archived]]] = {}
        for replica in replicas:
            assert replica.archive is not None, "archiving is on"
            for _, node in replica.raft.configuration.places:
                if node != self._context.node and node in self._context.connected and self.knows_archive(node):
                    told.setdefault(node, []).append((replica.id, replica.archive.archived))
        for node, shards in told.items():
            self._context.turn.send_now(node, ArchivedItem(shards, self.identity.id))

    def _note(self, replica: ShardReplica, hold: LogHold, archived: Archived, at_ms: float) -> None:
        # An earlier base may contain an abandoned run (`cluster.restore.abandoned`). Or it may contain the state that a heal
        # has outvoted, or be replayed to it: a heal carries no record.
        if archived.base < max(replica.isolations.unsafe_at, archived.healed):
            archived = replace(archived, base=LogIndex(0))
        if hold.archived.foreign and not archived.foreign:
            archived = replace(archived, foreign=hold.archived.foreign)
        if archived.base != hold.archived.base:
            hold.commands_based = replica.commands_run
        hold.arrived(archived, replica.applied, at_ms)
        replica.stored.note_archived(archived, self._context.turn.batch)


def _has_shipped(replica: ShardReplica) -> bool:
    """Whether the archive has an entry of a leader's own term."""
    assert replica.archive is not None, "archiving is on"
    raft, through = replica.raft, replica.archive.archived.through
    return raft.snapshot.index <= through <= raft.last_index and raft.term_of(through) == raft.term
