"""Mutants in log compaction, history truncation, and the transfer and installation of snapshots."""

from __future__ import annotations

from typing import Any

import msgspec

from chaos.mutants.mutant import Patch, collector
from chaos.mutants.seed_filters import OLD_HISTORY, SMALL_LOGS
from cluster.foundation.session.table import StoredTable
from cluster.ids import DocumentId, LogIndex, ReplicaId
from cluster.node.core.snapshot import sender as snapshot_sender
from cluster.node.core.snapshot.receiver import SnapshotReceiver
from cluster.node.core.snapshot.sender import SnapshotSender
from cluster.raft import follower, replication
from cluster.raft.lineage import Lineage
from cluster.raft.progress import Progress, ProgressState
from cluster.raft.state import State
from cluster.shard.log_size import LogSize
from cluster.shard.model.document import decode_record
from cluster.shard.persistence.cache import DocumentCache
from cluster.shard.persistence.history_truncation import HistoryTruncator
from cluster.shard.persistence.snapshot import StoredShard
from cluster.shard.replica import ShardReplica
from cluster.shard.storage.checkpoints import CheckpointStore
from cluster.shard.storage.engine import Batch

MUTANTS, mutant = collector()


@mutant("the log is compacted although documents changed by it were not saved")
def log_cut_past_unsaved_records(patch: Patch) -> None:
    patch.set(DocumentCache, "save_older_than", lambda cache, index, batch: None)
    patch.set(DocumentCache, "oldest_unsaved", lambda cache: None)


@mutant("the log budget counts entries and not their bytes", SMALL_LOGS, checker="log bytes")
def log_budget_counts_entries(patch: Patch) -> None:
    def add(size: LogSize, index: LogIndex, payload_bytes: int) -> int:
        counted: int = original(size, index, 0)
        return counted

    original = patch.set(LogSize, "add", add)


@mutant("an installed snapshot discards the acknowledged entries after it (trap 48)")
def snapshot_over_acknowledged_entries(patch: Patch) -> None:
    patch.set(follower, "needs_snapshot", lambda state, meta: meta.term <= state.term)


@mutant("snapshots do not carry the session tables")
def snapshot_without_sessions(patch: Patch) -> None:
    def read(stored: StoredShard, generation: int, after: Any, bytes_max: int) -> list[tuple[bytes, bytes]]:
        stripped = []
        for name, body in original(stored, generation, after, bytes_max):
            fields = list(msgspec.structs.astuple(decode_record(body)))
            fields[8] = StoredTable()
            stripped.append((name, msgspec.msgpack.encode(fields)))
        return stripped

    original = patch.set(StoredShard, "read", read)


@mutant("a snapshot claims a later index than its checkpoints have")
def snapshot_of_unsaved_records(patch: Patch) -> None:
    patch.set(ShardReplica, "save_some", lambda replica, through, turn: True)


@mutant("a snapshot omits the checkpoints that were written while it was read")
def snapshot_misses_what_is_written_meanwhile(patch: Patch) -> None:
    def send_opening(transfer: Any, node: Any, turn: Any) -> None:
        transfer.point = LogIndex(max(transfer.point, transfer.replica.raft.commit_index))
        original(transfer, node, turn)

    original = patch.set(snapshot_sender, "_send_opening", send_opening)


@mutant("an installed snapshot keeps the old documents in memory")
def install_keeps_memory(patch: Patch) -> None:
    def switch(cache: DocumentCache, generation: int, lineage: Lineage) -> None:
        cache.generation = generation

    patch.set(DocumentCache, "switch_generation", switch)


@mutant("an installed snapshot does not reset the log (gap between snapshot and log)")
def install_keeps_the_log(patch: Patch) -> None:
    def switch(stored: StoredShard, meta: Any, metadata: Any, *, applied: Any, resets_log: bool, turn: Any) -> None:
        original(stored, meta, metadata, applied=applied, resets_log=False, turn=turn)

    original = patch.set(StoredShard, "switch", switch)


@mutant("the switch to another generation of checkpoints is not written to disk")
def switch_not_written(patch: Patch) -> None:
    def set_generation(store: CheckpointStore, batch: Any, generation: int) -> None:
        store._generation = generation

    patch.set(CheckpointStore, "set_generation", set_generation)


@mutant("a replica switches to a snapshot before all of it has arrived")
def switched_to_half_a_snapshot(patch: Patch) -> None:
    def read(stored: StoredShard, generation: int, after: Any, bytes_max: int) -> list[tuple[bytes, bytes]]:
        found: list[tuple[bytes, bytes]] = original(stored, generation, after, 1)
        return [] if after else found

    original = patch.set(StoredShard, "read", read)


@mutant("a snapshot transfer that makes no progress is never aborted")
def stuck_transfer_never_given_up(patch: Patch) -> None:
    def tick(sender: SnapshotSender, now_ms: float, *more: Any) -> None:
        for transfer in sender._outgoing.values():
            transfer.heard_ms = now_ms
        original(sender, now_ms, *more)

    patch.set(SnapshotReceiver, "tick", lambda receiver, *more: None)
    original = patch.set(SnapshotSender, "tick", tick)


@mutant("a failed snapshot transfer is never started again")
def failed_snapshot_not_offered_again(patch: Patch) -> None:
    def ask_again(state: State, peer: ReplicaId, progress: Progress, now_ms: float) -> None:
        if progress.state is ProgressState.SNAPSHOT:
            progress.retry_at_ms = now_ms + state.config.election_timeout_ms_min
        else:
            original(state, peer, progress, now_ms)

    patch.set(ShardReplica, "snapshot_failed", lambda replica, peer, now_ms, turn: None)
    original = patch.set(replication, "_ask_again", ask_again)


@mutant("a document whose history was deleted is used again without a checkpoint of its earlier state", OLD_HISTORY)
def no_record_before_the_first_command(patch: Patch) -> None:
    patch.set(HistoryTruncator, "_wake", lambda history, document, batch: None)


@mutant("the history of a document in use begins with its newest commands", OLD_HISTORY)
def young_history_deleted(patch: Patch) -> None:
    def later(history: HistoryTruncator, document: DocumentId, first: Any, row: Any, before_ms: int, batch: Batch) -> Any:
        return original(history, document, first, row, 1 << 60, batch)

    original = patch.set(HistoryTruncator, "_later", later)
