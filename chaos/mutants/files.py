"""Mutants in the storage and replication of large files."""

from __future__ import annotations

from chaos.mutants.mutant import Patch, collector
from chaos.mutants.seed_filters import ARCHIVED_UPLOADS, DAMAGED_FILES, RESTORED_UPLOADS, UPLOADS, UPLOADS_AND_MOVES
from cluster.node.core.archiving.file_fetcher import ArchivedFileFetcher
from cluster.node.core.archiving.files import FileShipper, _Shipment
from cluster.node.core.files.catch_up import FileCatchUpTracker
from cluster.node.core.files.fetcher import FileFetcher
from cluster.node.core.files.reconciler import FileReconciler
from cluster.shard.assembly import _Voters
from cluster.shard.files.state import Files
from cluster.shard.files.uploads import Uploads
from cluster.shard.persistence.snapshot import StoredShard
from cluster.shard.replica import ShardReplica
from cluster.shard.request_tracker import RequestTracker
from cluster.shard.storage.files import FileStore

MUTANTS, mutant = collector()


@mutant("a command references a file before a majority has it", UPLOADS)
def named_before_a_majority_has_it(patch: Patch) -> None:
    patch.set(_Voters, "hold", lambda voters, upload: True)


@mutant("a leader takes the first size of a streamed upload as final", UPLOADS)
def streamed_upload_never_grows(patch: Patch) -> None:
    patch.set(Uploads, "is_growing", lambda uploads, operation: False)


@mutant("a file is deleted with its last reference in memory, although the stored checkpoint still references it", UPLOADS)
def erased_before_the_record_is_replaced(patch: Patch) -> None:
    def names_file(stored: StoredShard, hash: str) -> bool:
        documents = [live.instance.blobs for live in stored._cache.living() if live.instance is not None]
        return any(blobs is not None and hash in blobs.files for blobs in documents)

    patch.set(StoredShard, "names_file", names_file)


@mutant("a hold on a file never expires in an idle shard", UPLOADS)
def promise_waits_for_a_command(patch: Patch) -> None:
    patch.set(RequestTracker, "propose_time", lambda request_tracker, now_ms, wall_ms, turn: None)


@mutant("a large file counts as archived once its first chunk is", ARCHIVED_UPLOADS)
def archived_after_one_piece(patch: Patch) -> None:
    def stored(shipper: FileShipper, shipment: _Shipment, now_ms: float) -> None:
        original(shipper, shipment, now_ms)
        if shipper._shipment is shipment:
            shipper._shipment = None
            shipper._tell(shipment)

    original = patch.set(FileShipper, "_stored", stored)


@mutant("a new leader does not archive the files that its predecessor left unarchived", ARCHIVED_UPLOADS)
def files_of_the_last_leader_forgotten(patch: Patch) -> None:
    def look_at(shipper: FileShipper, replica: ShardReplica) -> None:
        return None

    patch.set(FileShipper, "look_at", look_at)


@mutant("a restored cluster looks for files in its own archive only", RESTORED_UPLOADS)
def files_of_the_lost_cluster_forgotten(patch: Patch) -> None:
    def ask(lost: ArchivedFileFetcher, fetch: object, now_ms: float) -> None:
        fetch.places[1:] = []  # type: ignore[attr-defined]
        original(lost, fetch, now_ms)

    original = patch.set(ArchivedFileFetcher, "_ask", ask)


@mutant("a file that a reader has found corrupt is not fetched again", DAMAGED_FILES)
def damaged_file_kept(patch: Patch) -> None:
    patch.set(Files, "note_damaged", lambda files, hash: None)


@mutant("the parts of a file stay on the disk if its metadata is corrupt", DAMAGED_FILES)
def orphaned_parts_kept(patch: Patch) -> None:
    patch.set(FileStore, "erase_orphans", lambda store, batch, receipts: None)


@mutant("a node downloads only the files for which a leader is waiting", UPLOADS)
def only_awaited_files_fetched(patch: Patch) -> None:
    def begin(fetcher: FileFetcher, hash: str, now_ms: float) -> None:
        if hash in fetcher._promised:
            original(fetcher, hash, now_ms)
        else:
            fetcher._files.lacks_no_more(hash)

    original = patch.set(FileFetcher, "_begin", begin)


@mutant("garbage collection never deletes an unreferenced file", UPLOADS)
def unreferenced_files_kept(patch: Patch) -> None:
    patch.set(FileReconciler, "_look_at", lambda reconciler, hashes, sparing_ms=None: iter(()))


@mutant("a leader ignores a learner's confirmation that it has all files, so the move never ends", UPLOADS_AND_MOVES)
def file_catch_up_never_confirmed(patch: Patch) -> None:
    patch.set(FileCatchUpTracker, "on_reply", lambda tracker, node, item, now_ms: None)
