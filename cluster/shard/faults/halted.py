"""Inspects a command that has halted its shard, and builds the entry that isolates it."""

from __future__ import annotations

from typing import TYPE_CHECKING

from cluster.documents.seeds import SEED_BYTES
from cluster.errors import StorageDamaged
from cluster.ids import DocumentId, LogIndex, NodeId, ReplicaId
from cluster.shard.health import HealthEvent
from cluster.shard.messages.halts import HaltQuery, Progress
from cluster.shard.messages.ready import ReadyBuilder
from cluster.shard.model.document import LiveDocument, decode_head
from cluster.shard.model.entries import (
    SPLIT_MARK,
    Abort,
    ExtendedEntry,
    Isolation,
    LogCommand,
    decode_entry,
    encode_entry,
    entry_time_ms,
    row_index,
)
from cluster.shard.model.parked import CommandLocation

if TYPE_CHECKING:
    from cluster.shard.replica import ShardReplica

UNSAFE_ISOLATION_EPOCHS = 10_000
"""The epoch increase of an unsafe isolation.

It exceeds the epochs that a replica can have started after running the command.
"""


def halted_document(replica: ShardReplica) -> DocumentId | None:
    """Return the document whose command halted the replica, or None if no command did. Raises StorageDamaged."""
    offset = replica.health.suspected_offset
    if offset is None:
        return None
    command = command_at(replica, CommandLocation(replica.next_index, offset))
    return DocumentId(command.space, command.key)


def command_at(replica: ShardReplica, location: CommandLocation) -> LogCommand:
    """Read one command from the replica's log. Raises StorageDamaged."""
    return decode_entry(_payload(replica, location.entry)).commands[location.offset]


def members_since(replica: ShardReplica, index: LogIndex) -> dict[ReplicaId, NodeId]:
    """Return the replicas that may have applied a committed entry: the members at that entry or at any later one.

    This visits each configuration once and reads no entries.
    """
    members: dict[ReplicaId, NodeId] = {}
    at = replica.raft.last_index
    while at >= index:
        meta = replica.raft.snapshot_at(at)
        members.update(meta.configuration.places)
        at = LogIndex(meta.configured - 1)
    return members


def progress_of(replica: ShardReplica, query: HaltQuery) -> Progress:
    """Return whether the replica has applied the queried command, has promised not to run it, or neither."""
    health = replica.health
    if not _has_applied(replica, query.index, DocumentId(query.space, query.key)):
        promised = (query.index, query.term, query.offset) in [
            (each.index, each.term, each.offset) for each in replica.isolations.promises
        ]
        if promised:
            return Progress.PROMISED
        forgotten = replica.amnesia is not None and replica.amnesia.may_have_applied(query.index)
        # Lost replicas may have acknowledged a command from before a fork, and a restored log does not even list them.
        inherited = query.index < replica.raft.configuration.lineage.fork
        return Progress.UNUSABLE if forgotten or inherited else Progress.NOT_APPLIED
    # A replica that has halted at a later command can lead again once that command is isolated.
    halted_later = health.suspected_offset is not None and health.may_replay and replica.next_index > query.index
    votes = replica.replica in replica.raft.configuration.voters
    return Progress.APPLIED if votes and (health.may_lead or halted_later) else Progress.UNUSABLE


def _has_applied(replica: ShardReplica, index: LogIndex, document: DocumentId) -> bool:
    """Whether the replica has applied an entry, possibly before a restart. Unreadable storage counts as yes."""
    passed = replica.raft.applied_index >= index and not _lags_behind(replica, document, index)
    if passed or not replica.cache.owns(document.space, document.key):
        return True
    try:
        record = replica.cache.read_checkpoint(document)
        row = replica.stored.history.last(document)
        in_record = record is not None and decode_head(record).applied_through >= index
        return in_record or (row is not None and row_index(row.body) >= index)
    except StorageDamaged:
        return True


def _lags_behind(replica: ShardReplica, document: DocumentId, index: LogIndex) -> bool:
    """Whether apply may have passed an entry without running a document's commands.

    This happens if the document is parked before the entry, or if the replica halted while it was parked.
    """
    assert replica.cache.is_readable(document), "a paused command can be neither promised nor reported as applied"
    parked = replica.cache.unready.parked.get(document)
    return replica.applied < index or (parked is not None and parked.next_index <= index)


def isolating_entry(
    replica: ShardReplica, live: LiveDocument, query: HaltQuery, reason: str, *, unsafe: bool, abort: Abort | None = None
) -> bytes:
    """Encode the entry that isolates or aborts a command. Raises StorageDamaged.

    live: the command's document, with all earlier entries applied.
    unsafe: whether some replica may have applied the command.
    """
    epoch = live.next_epoch + UNSAFE_ISOLATION_EPOCHS if unsafe else 0
    isolation = Isolation(query.index, query.offset, query.space, query.key, reason, (live.epoch, live.index), epoch, abort)
    # The shard's time must not go backward, and this leader has not applied the latest entries.
    payloads = (_payload(replica, LogIndex(index)) for index in range(replica.raft.last_index, query.index - 1, -1))
    now_ms = next(entry_time_ms(payload) for payload in payloads if payload and payload[0] != SPLIT_MARK)
    version = replica.services.metadata.log_version
    return encode_entry(ExtendedEntry(version, now_ms, bytes(SEED_BYTES), [], isolations=(isolation,)))


def may_be_overruled(replica: ShardReplica, isolation: Isolation) -> bool:
    """Whether `discard_if_overruled` has to examine the isolated command's document, which may be busy during this call."""
    if len(replica.raft.configuration.voters) == 1 and replica.replica in replica.raft.configuration.voters:
        return False  # no other replica can supply a state
    if not isolation.epoch or not replica.cache.owns(isolation.space, isolation.key):
        return False
    live = replica.cache.peek_metadata(isolation.space, isolation.key)
    return live is None or live.epoch < isolation.epoch


def discard_if_overruled(replica: ShardReplica, isolation: Isolation, turn: ReadyBuilder) -> None:
    """Mark the replica for rebuilding if it ran a command that was isolated without its promise.

    Its document is still in the old epoch in that case. It must not be busy. Raises StorageDamaged.
    """
    document = DocumentId(isolation.space, isolation.key)
    if not may_be_overruled(replica, isolation):
        return
    if _lags_behind(replica, document, isolation.index):
        return  # the document will apply the isolation when it catches up

    record = replica.cache.record(document)
    if record is None or not (head := decode_head(record)).applied_through:
        return  # a purge has removed any effect of the command

    if head.epoch < isolation.epoch:
        replica.note_health(HealthEvent.STATE_WRONG, "the replica applied a command that has since been isolated")
        replica.stored.replace_history(document, isolation, replica.applied, turn.batch)
        replica.request_tracker.answer_all(turn)


def _payload(replica: ShardReplica, index: LogIndex) -> bytes:
    return replica.raft.entries(index, index, 0)[0].payloads[0]
