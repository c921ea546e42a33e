"""Mutants of the code that uploads to the archive, and that retains log entries until they are archived."""

from __future__ import annotations

from collections.abc import Callable
from typing import Any

from msgspec.structs import replace

from chaos.mutants.mutant import Patch, collector
from chaos.mutants.seed_filters import (
    ARCHIVED_ERASURES,
    ARCHIVED_HISTORY,
    ARCHIVES,
    ARCHIVES_AND_CLOCKS,
    ARCHIVES_AND_MOVES,
    LATE_SURVIVORS,
    OUTLIVED_ARCHIVES,
    RESTORED_CLOCKS,
    RESTORED_ERASURES,
)
from cluster.errors import Unavailable
from cluster.ids import DocumentId, LogIndex, NodeId, ReplicaId, Term
from cluster.node.archive.object_store import Created, ObjectStore
from cluster.node.core.archiving import logs
from cluster.node.core.archiving.archiver import Archiver
from cluster.node.core.archiving.history import HistoryShipper
from cluster.node.core.archiving.logs import READ_BYTES, LogShipper
from cluster.node.core.archiving.uploads import Uploads
from cluster.node.core.replicas import archived_replicas
from cluster.node.core.snapshot.sender import SnapshotSender
from cluster.node.restore import restore
from cluster.node.restore.catalog import history as archived_history
from cluster.node.restore.planning import metadata
from cluster.node.restore.planning.erased import ErasedDocuments
from cluster.raft.messages import AppendEntries, Run
from cluster.shard.archive.logs import LogPart, Piece
from cluster.shard.archive.names import LOGS
from cluster.shard.archive.objects import Upload
from cluster.shard.archive_progress import ArchiveProgress, LogHold
from cluster.shard.messages.ready import ReadyBuilder
from cluster.shard.model.cluster_metadata import NOTHING_HELD
from cluster.shard.replica import ShardReplica
from cluster.shard.storage.history import HistoryStore, StoredCommands
from cluster.shard.system import held_alarms

MUTANTS, mutant = collector()

# what is shipped


@mutant("log entries count as archived before the store has responded", ARCHIVES)
def archived_before_it_arrives(patch: Patch) -> None:
    def add(uploads: Uploads, upload: Upload, stored: Callable[[float], None]) -> None:
        if not upload.name.startswith(LOGS):
            return original(uploads, upload, stored)  # type: ignore[no-any-return]
        original(uploads, upload, lambda now_ms: None)
        return stored(uploads._now_ms)

    original = patch.set(Uploads, "add", add)


@mutant("old commands are deleted as soon as their first object is archived", ARCHIVED_HISTORY)
def history_deleted_after_one_object(patch: Patch) -> None:
    def has(
        shipper: HistoryShipper, history: HistoryStore, wall_ms: float, document: DocumentId, place: StoredCommands
    ) -> bool:
        first = history.first(document)
        arrived = shipper._document == document and first is not None and shipper._until > first.first
        return arrived or original(shipper, history, wall_ms, document, place)

    original = patch.set(HistoryShipper, "has", has)


@mutant("an object counts as stored if the store reports that its name is taken", ARCHIVES)
def taken_name_counts_as_stored(patch: Patch) -> None:
    def create(store: ObjectStore, name: str, body: bytes) -> Created:
        try:
            return original(store, name, body)  # type: ignore[no-any-return]
        except Unavailable as error:
            if "reported a conflict" in error.message:
                return Created.THERE
            raise

    original = patch.set(ObjectStore, "create", create)


@mutant("a node mistakes its own object for another node's, because each encryption differs", ARCHIVES)
def compared_while_encrypted(patch: Patch) -> None:
    def compared(store: ObjectStore, name: str, body: bytes) -> Created:
        original(store, name, body)
        return Created.OTHER

    original = patch.set(ObjectStore, "_compared", compared)


@mutant("a restarted node reuses the names of earlier objects, and mistakes those for its own", ARCHIVES)
def names_used_again(patch: Patch) -> None:
    def log_name(at_ms: int, node: NodeId, boot: int, number: int) -> str:
        return name(at_ms, node, 1, number)  # type: ignore[no-any-return]

    def create(store: ObjectStore, name: str, body: bytes) -> Created:
        created = original(store, name, body)
        return Created.THERE if created is Created.OTHER else created

    name = patch.set(logs, "log_name", log_name)
    original = patch.set(ObjectStore, "create", create)


@mutant("a leader ships uncommitted entries", ARCHIVES)
def uncommitted_entries_shipped(patch: Patch) -> None:
    def entries(shipper: LogShipper, replica: ShardReplica | None, begun: Piece | None) -> list[Run]:
        if replica is None or replica.archive is None or not replica.serves:
            return []
        after = replica.archive.archived.through if begun is None else begun[0].last
        first = LogIndex(max(after, replica.raft.snapshot.index) + 1)
        last = replica.raft.last_index
        return replica.raft.entries(first, last, READ_BYTES) if first <= last else []

    patch.set(LogShipper, "_entries", entries)


@mutant("commands are shipped before the code that they reference (once a bug of Moot)", ARCHIVES)
def commands_shipped_before_their_code(patch: Patch) -> None:
    patch.set(logs, "NEED_CODE", frozenset())


@mutant("a shard that was recovered without a majority continues in its old timeline", OUTLIVED_ARCHIVES)
def lines_share_entries(patch: Patch) -> None:
    patch.set(logs, "part_of", lambda shard, lineage, first, last, *_: LogPart(shard, (), first, last))


# what is kept


@mutant("a follower truncates entries that are not archived yet", ARCHIVES)
def follower_cuts_unshipped_log(patch: Patch) -> None:
    def compact(replica: ShardReplica, now_ms: float, turn: ReadyBuilder, old: LogIndex | None = None) -> None:
        hold = replica.archive
        if not replica.leads:
            replica.archive = None
        original(replica, now_ms, turn, old)
        replica.archive = hold

    original = patch.set(ShardReplica, "compact", compact)


@mutant("a joining replica does not get the unarchived part of the log (once a bug of Moot)", ARCHIVES_AND_MOVES)
def joined_without_unshipped_log(patch: Patch) -> None:
    def start(
        sender: SnapshotSender,
        replica: ShardReplica,
        peer: ReplicaId,
        now_ms: float,
        turn: ReadyBuilder,
        *,
        damaged: bool = False,
    ) -> None:
        original(sender, replica, peer, now_ms, turn, damaged=True)

    original = patch.set(SnapshotSender, "open", start)


@mutant("a node that once discarded unarchived entries keeps discarding them", ARCHIVES)
def release_never_ends(patch: Patch) -> None:
    def arrived(hold: LogHold, archived: ArchiveProgress, applied: LogIndex, at_ms: float) -> None:
        released = hold.released
        original(hold, archived, applied, at_ms)
        hold.released = released

    original = patch.set(LogHold, "arrived", arrived)


@mutant("a base still counts as sufficient although the archive has a gap after it", ARCHIVES)
def gap_forgotten(patch: Patch) -> None:
    def arrived(archiver: Archiver, shipped: logs.LogObject, now_ms: float) -> None:
        for part in shipped.parts:
            replica = archiver._context.replicas.get(part.shard)
            if replica is not None and replica.archive is not None:
                archived = replica.archive.archived
                replica.archive.archived = replace(archived, through=max(archived.through, part.first - 1))
        original(archiver, shipped, now_ms)

    original = patch.set(Archiver, "_arrived", arrived)


# what is restored


@mutant("a survivor gets the archive's entries without their commands", LATE_SURVIVORS)
def archived_entries_emptied(patch: Patch) -> None:
    def append(term: Term, previous: LogIndex, previous_term: Term, commit: LogIndex, runs: list[Run]) -> AppendEntries:
        return AppendEntries(
            term, previous, previous_term, commit, [replace(run, payloads=[b""] * len(run.payloads)) for run in runs]
        )

    patch.set(archived_replicas, "AppendEntries", append)


@mutant("alarms of a restored cluster fire before an operator has released them", ARCHIVES_AND_CLOCKS)
def restored_alarms_ring(patch: Patch) -> None:
    patch.set(metadata, "EVERYTHING_HELD", NOTHING_HELD)


@mutant("a point-in-time restore brings back data that was erased later", RESTORED_ERASURES)
def restore_ignores_erasures(patch: Patch) -> None:
    patch.set(restore, "erased_later", lambda archive, *_: ErasedDocuments(archive.cluster))


@mutant("alarms stay held after a restore although an operator has released them", RESTORED_CLOCKS)
def release_forgotten(patch: Patch) -> None:
    patch.set(held_alarms, "decide", lambda request, before, now_ms: before)


@mutant("only the newest archived object of a document's history is read", ARCHIVED_HISTORY)
def older_history_objects_unread(patch: Patch) -> None:
    original: Any = patch.set(archived_history, "joined", lambda names, until: original(names, until)[-1:])


@mutant("an erasure is archived without its marker", ARCHIVED_ERASURES, checker="archive")
def erasure_marker_not_uploaded(patch: Patch) -> None:
    patch.set(logs, "notes_of", lambda cluster, pieces, replicas: ())
