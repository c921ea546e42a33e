"""Mutants in storage: corruption, read errors and crash recovery."""

from __future__ import annotations

import random
from collections.abc import Iterator
from itertools import permutations
from typing import Any
from zlib import crc32

from msgspec.structs import replace

from chaos.mutants.mutant import Patch, collector
from chaos.mutants.reach import CONFLICTS, Reach, only, steady
from chaos.plans import faults
from chaos.sim.focused.tracks import outages
from chaos.sim.scenario import Scenario, node_names
from cluster.documents.runtime import Program
from cluster.errors import StorageDamaged, StorageError, StorageFull
from cluster.foundation.session.failures import failure_of
from cluster.foundation.session.operations import Operation, Reply
from cluster.ids import DocumentId, LogIndex, NodeId, ShardId, Term
from cluster.node.core import driver
from cluster.node.core.clients.routes import Routes
from cluster.node.core.inbox import Inbox
from cluster.node.core.outbox import Ready
from cluster.node.core.snapshot.receiver import SnapshotReceiver
from cluster.node.core.subsystems.disk import DiskPressure
from cluster.raft.effects import Persist
from cluster.raft.messages import AppendEntries, AppendEntriesReply, HardState
from cluster.shard import refusals
from cluster.shard.messages.ready import RaftItem, ReadyBuilder, SnapshotChunk, StreamKey
from cluster.shard.model.code.program_cache import ProgramCache
from cluster.shard.replica import ShardReplica
from cluster.shard.storage import keys
from cluster.shard.storage.checkpoints import CheckpointStore
from cluster.shard.storage.engine import Batch, Engine, Family
from cluster.shard.storage.log import ShardLog, _prefix_and_seed
from cluster.shard.storage.wal import recovery as wal_recovery

MUTANTS, mutant = collector()


def _fails_records(scenario: Scenario) -> bool:
    return any(isinstance(fault, faults.ReadsFail) and fault.family is Family.RECORDS for fault in scenario.faults)


def _damaged(family: Family, *, restarts: bool = True, **limits: Any) -> Reach:
    """Steady writes, during which several values of this family are corrupted on one node."""

    def corruption(scenario: Scenario, source: random.Random) -> Iterator[faults.Fault]:
        node, at_ms = source.choice(node_names(scenario.nodes)), round(source.uniform(500.0, 2_500.0))
        yield from (faults.BitFlip(at_ms, at_ms, node, family) for _ in range(source.randint(2, 6)))
        if restarts:
            yield faults.Crash(at_ms, at_ms + 100.0, node, "anywhere", 1.0, False)

    return steady(corruption, **limits)


DAMAGED_LOGS = _damaged(Family.LOG, tail_bytes_max=0, checkpoints=False)
DAMAGED_RECORDS = _damaged(Family.RECORDS, restarts=False, cache_bytes_max=1, every_entries=10_000)
FULL_DISKS = only("ledger", faults=[faults.NoRoom])

# what a restart finds


@mutant("a node without peers responds before its disk is synced", only("power_cut"), checker="power")
def lone_node_answers_before_its_sync(patch: Patch) -> None:
    def run(*arguments: Any) -> tuple[Ready, bool]:
        held, _ = original(*arguments)
        return held, False

    original = patch.set(driver, "run_alone", run)


@mutant("entries are written to disk before their term (trap 4)", CONFLICTS)
def entries_written_before_their_term(patch: Patch) -> None:
    late: dict[int, HardState] = {}

    def persist(log: ShardLog, batch: Batch, change: Persist) -> None:
        waiting = late.pop(id(log), None)
        if waiting is not None and change.hard_state is None:
            change.hard_state = waiting
        elif change.hard_state is not None and change.runs:
            late[id(log)], change.hard_state = change.hard_state, None
        original(log, batch, change)

    original = patch.set(ShardLog, "persist", persist)


@mutant("when a snapshot resets the log, the old entries stay on disk", steady(outages, every_entries=16, restarted=True))
def reset_leaves_old_entries(patch: Patch) -> None:
    def drop(log: ShardLog, batch: Batch) -> None:
        original(log, Batch())

    original = patch.set(ShardLog, "_drop_entries", drop)


def _unruly_outages(scenario: Scenario, source: random.Random) -> Iterator[faults.Fault]:
    """Outages, with links that lose and reorder frames until after the last one."""
    made = list(outages(scenario, source))
    yield from made
    links = tuple(permutations(node_names(scenario.nodes), 2))
    yield faults.Unruly(
        0.0,
        max(fault.end_ms for fault in made) + 1_000.0,
        links,
        loss=0.05,
        duplicates=0.05,
        reordering=0.1,
        late_ms=20.0,
        breaks=True,
    )


@mutant(
    "a snapshot's receiver stores a chunk that was sent ahead of a lost one",
    steady(_unruly_outages, every_entries=16, lagging_entries=2, snapshot_chunk_bytes=1),
)
def chunk_after_gap_stored(patch: Patch) -> None:
    def on_chunk(receiver: SnapshotReceiver, replica: ShardReplica, chunk: SnapshotChunk, *more: Any) -> None:
        partial = replica.stored.partial
        if partial is not None and chunk.after > partial.after:
            chunk = replace(chunk, after=partial.after)
        original(receiver, replica, chunk, *more)

    original = patch.set(SnapshotReceiver, "on_chunk", on_chunk)


@mutant("compaction does not write the new start of the log (gap between snapshot and log)")
def log_start_not_written(patch: Patch) -> None:
    def set_snapshot(log: ShardLog, batch: Batch, snapshot: Any) -> None:
        log._snapshot = snapshot

    patch.set(ShardLog, "_set_snapshot", set_snapshot)


# power cuts


@mutant(
    "after a power cut, unsynced writes after a lost one are mistaken for corruption (once a bug of Moot)",
    only("ledger", faults=[faults.PowerLoss]),
)
def power_cut_taken_for_damage(patch: Patch) -> None:
    patch.set(wal_recovery, "was_synced", lambda missing, synced: True)


@mutant(
    "a log that is missing a synced write is truncated there (trap 10)",
    only("ledger", faults=[faults.TornCrash]),
    checker="storage",
)
def lost_write_taken_for_the_end(patch: Patch) -> None:
    patch.set(wal_recovery, "was_synced", lambda missing, synced: False)


# full disks


@mutant("a follower with a full disk acknowledges entries that it does not store", FULL_DISKS)
def dropped_entries_acknowledged(patch: Patch) -> None:
    def on_message(inbox: Inbox, node: NodeId, item: RaftItem, now_ms: float) -> None:
        replica, message = inbox._context.replicas.get(item.shard), item.message
        if replica is not None and replica.health.no_room and isinstance(message, AppendEntries) and message.runs:
            last = message.runs[-1].last_index
            reply = AppendEntriesReply(message.term, last, False, replica.raft.commit_index, message.term)
            inbox._context.turn.send_now(node, RaftItem(item.shard, item.receiver, item.sender, reply))
        else:
            original(inbox, node, item, now_ms)

    original = patch.set(Inbox, "_on_message", on_message)


@mutant("a node with a full disk accepts no entries at all, so a new leader serves no reads", FULL_DISKS)
def first_entry_dropped(patch: Patch) -> None:
    patch.set(Inbox, "_has_room", lambda inbox, replica, message: False)


@mutant(
    "a node does not notice that its disk is full, and accepts writes",
    only("ledger", faults=[faults.NoRoom], where=lambda scenario: len(scenario.faults) == scenario.nodes),
)
def full_disk_unnoticed(patch: Patch) -> None:
    patch.set(Routes, "_refuse_commands", lambda routes, stream, operations, full: operations)
    patch.set(DiskPressure, "set_room", lambda disk, no_room, now_ms: None)


@mutant("a node whose disk is full rejects reads too", FULL_DISKS, checker="full disks")
def full_disk_refuses_reads(patch: Patch) -> None:
    def refuse(routes: Routes, stream: StreamKey, operations: list[Operation], full: str) -> list[Operation]:
        for operation in operations:
            routes._turn.reply(stream, Reply(operation.id, failure=failure_of(StorageFull(full, retry_after_ms=1000))))
        return []

    patch.set(Routes, "_refuse_commands", refuse)


@mutant("a node whose disk was full does not notice that it has free space again", FULL_DISKS)
def room_never_comes_back(patch: Patch) -> None:
    def set_room(disk: DiskPressure, no_room: str, now_ms: float) -> None:
        if no_room:
            original(disk, no_room, now_ms)

    original = patch.set(DiskPressure, "set_room", set_room)


# damage


@mutant("a corrupt entry is treated as a torn write at the end of the log, which is truncated there (trap 10)", DAMAGED_LOGS)
def rot_taken_for_the_end_of_the_log(patch: Patch) -> None:
    def open_log(cls: type[ShardLog], engine: Engine, shard: ShardId) -> ShardLog:
        try:
            return original.__func__(cls, engine, shard)  # type: ignore[no-any-return]
        except StorageDamaged as error:
            if "entry" not in error.message:
                raise
        start, end = keys.log_entry(shard, 0), keys.log_entry(shard, keys.INDEX_MAX)
        log = ShardLog(engine, shard)
        last_sound = -1
        for key, value in engine.scan(Family.LOG, start, end):
            body = value[keys.CHECKSUM_BYTES :]
            if value != _sealed_entry(log, key, body):
                break
            last_sound = keys.log_entry_index(key)
        batch = Batch()
        batch.delete_range(Family.LOG, keys.log_entry(shard, last_sound + 1), end)
        batch.delete_range(Family.META, keys.term_start(shard, last_sound + 1), keys.term_start(shard, keys.INDEX_MAX))
        engine.write(batch)
        engine.sync()
        return original.__func__(cls, engine, shard)  # type: ignore[no-any-return]

    original = patch.set(ShardLog, "open", classmethod(open_log))


def _sealed_entry(log: ShardLog, key: bytes, body: bytes) -> bytes:
    """The value that an undamaged entry with this body has on disk."""
    checksum = crc32(body[8:], crc32(key[4:] + body[:8], _prefix_and_seed(log._shard)[1]))
    return checksum.to_bytes(keys.CHECKSUM_BYTES, "big") + body


@mutant("a corrupt entry is skipped, and the next one takes its index", DAMAGED_LOGS)
def rotten_entry_skipped(patch: Patch) -> None:
    def entries(log: ShardLog, first: LogIndex, last: LogIndex) -> Iterator[tuple[LogIndex, Term, bytes]]:
        at = first
        for index in range(first, last + 1):
            try:
                for _, term, payload in original(log, LogIndex(index), LogIndex(index)):
                    yield at, term, payload
                    at = LogIndex(at + 1)
            except StorageDamaged:
                continue

    original = patch.set(ShardLog, "_entries", entries)


@mutant("checksums are not compared", DAMAGED_RECORDS)
def checksum_not_compared(patch: Patch) -> None:
    patch.set(keys, "unseal", lambda family, key, value: value[keys.CHECKSUM_BYTES :])


@mutant("a corrupt checkpoint is treated as a document that never existed", DAMAGED_RECORDS)
def rotten_record_taken_for_none(patch: Patch) -> None:
    def get(store: CheckpointStore, generation: int, document: DocumentId) -> bytes | None:
        try:
            found: bytes | None = original(store, generation, document)
        except StorageDamaged:
            return None
        return found

    original = patch.set(CheckpointStore, "get", get)


@mutant(
    "a failed read is treated as a missing checkpoint",
    only("ledger", faults=[faults.ReadsFail], where=_fails_records, cache_bytes_max=1),
)
def read_error_taken_for_no_record(patch: Patch) -> None:
    def get(store: CheckpointStore, generation: int, document: DocumentId) -> bytes | None:
        try:
            found: bytes | None = original(store, generation, document)
        except StorageDamaged:
            raise
        except StorageError:
            return None
        return found

    original = patch.set(CheckpointStore, "get", get)


@mutant(
    "clients get an error for a corrupt checkpoint instead of being served by another replica (once a bug of Moot)",
    only("ledger", faults=[faults.BitFlip], where=lambda scenario: len(scenario.faults) > 3, cache_bytes_max=1),
)
def rot_told_to_clients(patch: Patch) -> None:
    patch.set(refusals, "UNREADABLE", StorageDamaged("a record does not open"))


@mutant("a replica with corrupt state is not repaired from its peers", DAMAGED_RECORDS)
def damaged_state_never_repaired(patch: Patch) -> None:
    def look_after(receiver: SnapshotReceiver, replica: ShardReplica, turn: ReadyBuilder) -> None:
        if not replica.health.damaged:
            original(receiver, replica, turn)

    original = patch.set(SnapshotReceiver, "look_after", look_after)


@mutant("a replica with corrupt state keeps serving", DAMAGED_RECORDS)
def damaged_replica_serves_on(patch: Patch) -> None:
    def found(replica: ShardReplica, what: str, turn: ReadyBuilder) -> None:
        return None

    patch.set(ShardReplica, "found_unreadable", found)


@mutant("corrupt code counts as corruption of each replica that needs it (once a bug of Moot)", _damaged(Family.BUNDLES))
def damaged_code_harms_replicas(patch: Patch) -> None:
    def get(programs: ProgramCache, code_hash: bytes) -> Program:
        if code_hash not in programs._programs:
            programs._bundles.get(code_hash)
        return original(programs, code_hash)  # type: ignore[no-any-return]

    original = patch.set(ProgramCache, "get", get)
