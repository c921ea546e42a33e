"""The entries that a replica may have applied before a power loss, although its storage does not show it.

A replica answers a command before its history is synced, and may even apply entries that its own disk does not have yet. But
it applies only committed entries. So after a power loss it suspects all entries until a leader gives it a bound on those that
were committed before. The bound is stored with the next write to the log, and never needs a sync: without it, the replica waits
for a new one.

Invariant: `may_have_applied` is true of every entry that the replica answered before the node's last power loss.
"""

from __future__ import annotations

import msgspec
from msgspec import Struct

from cluster.errors import StorageDamaged
from cluster.ids import LogIndex
from cluster.raft.core import Raft
from cluster.raft.messages import AppendEntries
from cluster.shard.model.decoders import of_msgpack
from cluster.storage import keys
from cluster.storage.engine import Batch
from cluster.storage.records import RecordStore


class AmnesiaNote(Struct, frozen=True, array_like=True):
    """Before the boot `generation` of its node, the replica applied no entry after `bound`."""

    generation: int
    bound: LogIndex


_decode_note = of_msgpack(AmnesiaNote, StorageDamaged, "the note of a power loss does not decode")


class Amnesia:
    """Exists only on nodes that have had a power loss. generation: the first boot after the last one.

    Raises StorageDamaged if the stored note cannot be read.
    """

    __slots__ = ("_bound", "_generation", "_records", "_stored")

    def __init__(self, records: RecordStore, generation: int) -> None:
        self._records = records
        self._generation = generation
        body = records.transfer_note(keys.SHARD_AMNESIA)
        note = None if body is None else _decode_note(body)
        self._bound = note.bound if note is not None and note.generation == generation else None
        self._stored = self._bound is not None

    def may_have_applied(self, index: LogIndex) -> bool:
        """Whether the replica may have applied this entry before the power loss."""
        return self._bound is None or index <= self._bound

    def elected(self, raft: Raft) -> None:
        """The replica has become the leader, so its log has all committed entries."""
        if self._bound is None:
            self._bound = raft.last_index

    def followed(self, raft: Raft, message: AppendEntries) -> None:
        """Raft has taken a leader's message. Its commit index covers earlier terms only if that entry is of its own term."""
        if self._bound is not None or message.commit != raft.commit_index:
            return
        if message.term == raft.term == raft.term_of(message.commit):
            self._bound = message.commit

    def log_changed(self, batch: Batch) -> None:
        """Add a new bound to a batch that is written anyway."""
        if not self._stored and self._bound is not None:
            self._stored = True
            body = msgspec.msgpack.encode(AmnesiaNote(self._generation, self._bound))
            self._records.put_transfer_note(batch, keys.SHARD_AMNESIA, body)
