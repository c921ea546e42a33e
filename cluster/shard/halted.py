"""What a replica can tell about a command that has halted its shard, and the entry that isolates such a command."""

from __future__ import annotations

from typing import TYPE_CHECKING

from cluster.errors import StorageDamaged
from cluster.ids import DocumentId, LogIndex, NodeId, ReplicaId
from cluster.shard.health import HealthEvent
from cluster.shard.messages.halts import HaltQuery, Progress
from cluster.shard.messages.ready import ReadyBuilder
from cluster.shard.model.document import LiveDocument, decode_head
from cluster.shard.model.entries import (
    SEED_BYTES,
    SPLIT_MARK,
    Abort,
    IsolatingEntry,
    Isolation,
    LogCommand,
    decode_entry,
    encode_entry,
    entry_time_ms,
    row_index,
)
from cluster.shard.model.parked import CommandPlace

if TYPE_CHECKING:
    from cluster.shard.replica import ShardReplica

EPOCHS_SKIPPED = 10_000
"""More epochs of the document than a replica that ran the command can have begun behind it."""


def halted_document(replica: ShardReplica) -> DocumentId | None:
    """The document of the command at which a replica has halted; None if it has not. Raises StorageDamaged."""
    offset = replica.health.suspected_offset
    if offset is None:
        return None
    command = command_at(replica, CommandPlace(replica.next_index, offset))
    return DocumentId(command.space, command.key)


def command_at(replica: ShardReplica, place: CommandPlace) -> LogCommand:
    """A command in a replica's log. Raises StorageDamaged."""
    return decode_entry(_payload(replica, place.entry)).commands[place.offset]


def members_since(replica: ShardReplica, index: LogIndex) -> dict[ReplicaId, NodeId]:
    """The replicas that may have applied a committed entry: the members at that entry and at any later one.

    It visits each configuration since then once, and reads no entries.
    """
    members: dict[ReplicaId, NodeId] = {}
    at = replica.raft.last_index
    while at >= index:
        meta = replica.raft.snapshot_at(at)
        members.update(meta.configuration.places)
        at = LogIndex(meta.configured - 1)
    return members


def progress_of(replica: ShardReplica, query: HaltQuery) -> Progress:
    """How far a replica is with the entry of a command."""
    health = replica.health
    if not _has_applied(replica, query.index, DocumentId(query.space, query.key)):
        promised = (query.index, query.term, query.offset) in [
            (each.index, each.term, each.offset) for each in replica.isolations.promises
        ]
        if promised:
            return Progress.PROMISED
        forgotten = replica.amnesia is not None and replica.amnesia.may_have_applied(query.index)
        # Before a fork, lost replicas may have acknowledged the command, and a restored log does not even name them.
        inherited = query.index < replica.raft.configuration.lineage.fork
        return Progress.UNUSABLE if forgotten or inherited else Progress.NOT_APPLIED
    # A replica that has halted at a later command leads again once that one is isolated.
    halted_later = health.suspected_offset is not None and health.may_replay and replica.next_index > query.index
    votes = replica.replica in replica.raft.configuration.voters
    return Progress.APPLIED if votes and (health.may_lead or halted_later) else Progress.UNUSABLE


def _has_applied(replica: ShardReplica, index: LogIndex, document: DocumentId) -> bool:
    """Whether a replica has applied an entry, now or before a restart. True if its storage cannot tell."""
    passed = replica.raft.applied_index >= index and not _lags_behind(replica, document, index)
    if passed or not replica.cache.owns(document.space, document.key):
        return True
    try:
        record, row = replica.cache.stored(document), replica.stored.history.last(document)
        in_record = record is not None and decode_head(record).applied_through >= index
        return in_record or (row is not None and row_index(row.body) >= index)
    except StorageDamaged:
        return True


def _lags_behind(replica: ShardReplica, document: DocumentId, index: LogIndex) -> bool:
    """Whether apply may have passed an entry without running the commands of a document: it is parked before the entry, or the
    replica has halted while it was.
    """
    parked = replica.cache.parked.get(document)
    return replica.applied < index or (parked is not None and parked.next_index <= index)


def isolating_entry(
    replica: ShardReplica, live: LiveDocument, query: HaltQuery, reason: str, *, unsafe: bool, abort: Abort | None = None
) -> bytes:
    """The entry that isolates or aborts a command. live: its document, which has all earlier entries.

    unsafe: a replica may have applied the command. Raises StorageDamaged.
    """
    epoch = live.next_epoch + EPOCHS_SKIPPED if unsafe else 0
    isolation = Isolation(query.index, query.offset, query.space, query.key, reason, (live.epoch, live.index), epoch, abort)
    # The shard's time must not fall, and this leader has not applied the newest entries.
    payloads = (_payload(replica, LogIndex(index)) for index in range(replica.raft.last_index, query.index - 1, -1))
    now_ms = next(entry_time_ms(payload) for payload in payloads if payload and payload[0] != SPLIT_MARK)
    semantics = replica.metadata.semantics
    return encode_entry(IsolatingEntry(semantics, now_ms, bytes(SEED_BYTES), [], isolations=(isolation,)))


def discard_if_overruled(replica: ShardReplica, isolation: Isolation, turn: ReadyBuilder) -> None:
    """Have a replica rebuilt if it ran a command that was isolated without it. Its document is in the old epoch then.

    Raises StorageDamaged.
    """
    document = DocumentId(isolation.space, isolation.key)
    if len(replica.raft.configuration.voters) == 1 and replica.replica in replica.raft.configuration.voters:
        return  # there is no other state
    if not isolation.epoch or not replica.cache.owns(isolation.space, isolation.key):
        return
    if _lags_behind(replica, document, isolation.index):
        return  # it applies the isolation when it catches up
    record = replica.cache.record(document)
    if record is not None and decode_head(record).epoch < isolation.epoch:
        replica.health = replica.health.after(HealthEvent.STATE_WRONG, "it had applied a command that is isolated now")
        replica.stored.replace_history(document, isolation, replica.applied, turn.batch)
        replica.request_tracker.answer_all(turn)


def _payload(replica: ShardReplica, index: LogIndex) -> bytes:
    return replica.raft.entries(index, index, 0)[0].payloads[0]
