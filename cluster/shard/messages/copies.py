"""The messages with which a node learns whether others have the data of its retired copies, and sends them its history."""

from __future__ import annotations

from msgspec import Struct

from cluster.ids import LogIndex, ReplicaId, ShardId, Term
from cluster.raft.messages import SnapshotMeta


class Label(Struct, frozen=True, array_like=True):
    """A description of what a copy holds of one hash range. Only `history_through` can change, when the copy replays its log.

    start, end: the range. Both are 0 for the system shard.
    log_start: the first hash of the shard from whose log the data came.
    line, index: the timeline and the last entry of that log that can affect the range.
    term: the term of that entry. 0 if it is unknown, in which case the entry counts as committed.
    history_through: the copy has the command history of all entries up to this one, except for `history_gap`.
    history_gap: the entries whose history it is missing: those after the first index, up to and including the second.
    is_intact: whether it is free of corrupt and diverged documents.
    """

    start: int
    end: int
    log_start: int
    line: int
    index: LogIndex
    term: Term
    history_through: LogIndex
    history_gap: tuple[int, int]
    is_intact: bool


class CopyQuery(Struct, frozen=True, array_like=True, tag=84):
    """A query to a voter about its copy of a shard.

    replica, end: the voter and the end of the shard's hash range, according to the sender's shard map. Unused.
    label: the data that the sender would like to destroy. A query without one gets no response.
    """

    shard: ShardId
    replica: ReplicaId
    end: int
    label: Label | None = None


class CopyReply(Struct, frozen=True, array_like=True, tag=85):
    """The response to a `CopyQuery`. A replica sends none while it is damaged or still expects data.

    has_history: whether it has the whole command history. Unused.
    covers: whether it has everything that the query's label describes.
    """

    query: CopyQuery
    has_history: bool
    covers: bool = False


class RetiredHistoryPull(Struct, frozen=True, array_like=True, tag=86):
    """A replica's request for the history rows of the entries in (first, last] from the retired copy that has `label`.

    after: the stored name after which the rows start.
    committed: the replica's commit position, if the copy should first apply the entries that this proves to be committed.
    """

    shard: ShardId
    label: Label
    first: LogIndex
    last: LogIndex
    after: bytes
    committed: SnapshotMeta | None = None


class RetiredHistoryChunk(Struct, frozen=True, array_like=True, tag=87):
    """The response to a `RetiredHistoryPull`.

    through: the last name that the sender has read, or empty if no rows follow.
    """

    shard: ShardId
    pull: RetiredHistoryPull
    rows: list[tuple[bytes, bytes]]
    through: bytes
