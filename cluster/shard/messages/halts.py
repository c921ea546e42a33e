"""Messages between a replica that has halted at a command and the other replicas of its shard. Peer protocol 4."""

from __future__ import annotations

import enum

from msgspec import Struct

from cluster.ids import LogIndex, ReplicaId, ShardId, Term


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
