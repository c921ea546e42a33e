"""Messages about a command at which a replica has halted, or has parked a document. Peer protocol 4."""

from __future__ import annotations

import enum

from msgspec import Struct

from cluster.ids import LogIndex, ReplicaId, ShardId, Term
from cluster.shard.model.entries import Abort


class Progress(enum.IntEnum):
    """How far a replica is with an entry. The numbers are part of the peer protocol.

    NOT_APPLIED: it has never applied the entry. PROMISED: likewise, and it has durably promised not to run the command.
    APPLIED: it has applied the entry, and can lead and rebuild the halted replicas. UNUSABLE: it has or may have applied the
    entry, but cannot rebuild them.
    """

    NOT_APPLIED = 0
    PROMISED = 1
    APPLIED = 2
    UNUSABLE = 3


class HaltQuery(Struct, frozen=True, array_like=True, tag=80):
    """A halted replica asks another one whether it has applied a command.

    index, term, offset: the command. space, key: its document. wants_promise: the receiver is to promise not to run it.
    """

    shard: ShardId
    receiver: ReplicaId
    index: LogIndex
    term: Term
    offset: int
    space: str
    key: str
    wants_promise: bool = False


class HaltReply(Struct, frozen=True, array_like=True, tag=81):
    """The answer to a HaltQuery."""

    shard: ShardId
    sender: ReplicaId
    index: LogIndex
    offset: int
    progress: Progress


class AbortQuery(Struct, frozen=True, array_like=True, tag=82):
    """A replica that has parked a document asks another one whether it has applied the interrupted command.

    cause: why it was interrupted. The leader sends it with `command.wants_promise`.
    """

    command: HaltQuery
    cause: Abort


class AbortReply(Struct, frozen=True, array_like=True, tag=83):
    """The answer to an AbortQuery.

    term: the sender's. A leader counts only promises from its own term.
    final_at: the sender's commit index, if it leads and has applied the command's entry. No abort follows behind that index.
    """

    command: HaltReply
    term: Term
    final_at: LogIndex
