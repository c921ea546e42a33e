"""The messages about a command that has halted a replica or parked a document. They require peer protocol 4."""

from __future__ import annotations

import enum

from msgspec import Struct

from cluster.ids import LogIndex, ReplicaId, ShardId, Term
from cluster.shard.model.entries import Abort


class Progress(enum.IntEnum):
    """A replica's status with respect to a command that, on another replica, has caused a halt or parked a document.

    The numbers are part of the peer protocol.

    NOT_APPLIED: it has never applied the command's entry.
    PROMISED: it has not applied the entry, and has durably promised not to run the command.
    APPLIED: it has applied the entry, and can lead and rebuild the halted replicas.
    UNUSABLE: it has or may have applied the entry, but cannot rebuild the halted replicas.
    """

    NOT_APPLIED = 0
    PROMISED = 1
    APPLIED = 2
    UNUSABLE = 3


class HaltQuery(Struct, frozen=True, array_like=True, tag=80):
    """A halted replica's query whether another replica has applied a command.

    index, term, offset: the command's location in the log.
    space, key: the command's document.
    wants_promise: whether the receiver should promise not to run the command.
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
    """The response to a `HaltQuery`, which reports whether the sender has applied the command."""

    shard: ShardId
    sender: ReplicaId
    index: LogIndex
    offset: int
    progress: Progress


class AbortQuery(Struct, frozen=True, array_like=True, tag=82):
    """A query that asks whether the receiver has applied an interrupted command. The sender has parked the command's document.

    command: the query itself. If the sender is the leader, it sets `wants_promise`.
    cause: why the command was interrupted.
    """

    command: HaltQuery
    cause: Abort


class AbortReply(Struct, frozen=True, array_like=True, tag=83):
    """The response to an `AbortQuery`, which reports whether the sender has applied the interrupted command.

    term: the sender's term. A leader counts a promise not to run the command only if the promise was made in the leader's own
    term.
    final_at: the sender's commit index, if the sender is the leader and has applied the command's entry. No entry after this
    index aborts the command.
    """

    command: HaltReply
    term: Term
    final_at: LogIndex
