"""Tracks the entries that a replica may have applied before a power loss, even though its storage has no trace of them.

A replica responds to a command before its history is synced, and may even apply entries that are not yet on its own disk.
However, it applies only committed entries. After a power loss, it therefore assumes that it may have applied any entry, until a
leader provides an upper bound on the entries that were committed before. The bound is stored with the next log write. It needs
no sync, because a replica that loses it waits for a new one.

Invariant: `may_have_applied` is true for every entry that the replica responded to before the node's last power loss.
"""

from __future__ import annotations

import msgspec
from msgspec import Struct

from cluster.errors import StorageDamaged
from cluster.ids import LogIndex
from cluster.raft.core import Raft
from cluster.raft.messages import AppendEntries
from cluster.shard.model.decoders import of_msgpack
from cluster.shard.storage import keys
from cluster.shard.storage.checkpoints import CheckpointStore
from cluster.shard.storage.engine import Batch


class AppliedBoundRecord(Struct, frozen=True, array_like=True):
    """The stored upper bound on the index of the entries that a replica applied before a power loss.

    generation: the node's first boot generation after the power loss.
    bound: a log index. Before that boot, the replica applied no entry after this index.
    """

    generation: int
    bound: LogIndex


_decode_note = of_msgpack(AppliedBoundRecord, StorageDamaged, "cannot decode the stored power loss bound")


class AppliedBound:
    """One replica's upper bound on the index of the entries that it applied before the node's last power loss.

    It exists only on nodes that have lost power. The constructor raises StorageDamaged if the stored bound is unreadable.

    generation: the node's first boot generation after that power loss.
    """

    __slots__ = ("_bound", "_generation", "_records", "_stored")

    def __init__(self, records: CheckpointStore, generation: int) -> None:
        self._records = records
        self._generation = generation
        body = records.transfer_note(keys.SHARD_AMNESIA)
        note = None if body is None else _decode_note(body)
        self._bound = note.bound if note is not None and note.generation == generation else None
        self._stored = self._bound is not None

    def may_have_applied(self, index: LogIndex) -> bool:
        """Whether the replica may have applied this entry before the power loss."""
        return self._bound is None or index <= self._bound

    def note_election(self, raft: Raft) -> None:
        """Use the last log index as the bound, because a newly elected leader has all committed entries."""
        if self._bound is None:
            self._bound = raft.last_index

    def note_leader_commit(self, raft: Raft, message: AppendEntries) -> None:
        """Use a leader's commit index as the bound, after Raft has processed the message.

        The commit index covers all earlier terms only if the entry at that index is from the leader's own term.
        """
        if self._bound is not None or message.commit != raft.commit_index:
            return
        if message.term == raft.term == raft.term_of(message.commit):
            self._bound = message.commit

    def log_changed(self, batch: Batch) -> None:
        """Add the bound to a batch of log writes, unless it is already stored."""
        if not self._stored and self._bound is not None:
            self._stored = True
            body = msgspec.msgpack.encode(AppliedBoundRecord(self._generation, self._bound))
            self._records.put_transfer_note(batch, keys.SHARD_AMNESIA, body)
