"""The output of a step: the writes, messages and results that the owner must handle.

Messages are split into two lists so that none is sent too early by mistake. `send_now` may be sent immediately.
`send_after_persist` must wait until all of the replica's writes, including this step's, are durable. The owner reports durable
writes in order with the `Persisted` event.
"""

from __future__ import annotations

import enum

from msgspec import Struct

from cluster.errors import ClusterError
from cluster.ids import LogIndex, ReplicaId, Term
from cluster.raft.messages import Configuration, HardState, Message, Run, SnapshotMeta


class Role(enum.Enum):
    """The role of a replica in its Raft group."""

    FOLLOWER = "follower"
    PRE_CANDIDATE = "pre_candidate"
    CANDIDATE = "candidate"
    LEADER = "leader"


class LeaderLossReason(enum.Enum):
    """The reason why a replica lost its previous leader. It is used only for logging."""

    NONE = "this node knew no previous leader"
    SILENT = "the previous leader became unreachable"
    HANDED_OVER = "the previous leader transferred leadership"
    LATER_TERM = "another replica started a higher term"
    NO_MAJORITY = "the previous leader lost its quorum"
    DISK_HANGS = "the previous leader's disk stalled"
    NO_VOTE = "the previous leader is no longer a voter"


LEADER = Role.LEADER
"""An alias of `Role.LEADER` for the hot path, where an enum attribute lookup is ten times slower."""


class Persist(Struct):
    """One atomic write for one Raft group, which truncates the log, appends entries and sets the hard state, in that order.

    term, sequence: the write's ID, which the caller reports in `Persisted` once the write is durable. The sequence increases by
    one with each write.
    truncate_from: the first index to delete before the entries in `runs` are appended.
    snapshot: the new start of the log. Entries up to its index may be deleted.
    """

    term: Term
    sequence: int
    hard_state: HardState | None = None
    truncate_from: LogIndex | None = None
    runs: list[Run] = []
    snapshot: SnapshotMeta | None = None


class Ticket(Struct, frozen=True):
    """The term and index range that the leader assigned to an accepted proposal.

    A later leader may still overwrite the entries.
    """

    term: Term
    first: LogIndex
    last: LogIndex


class Effects(Struct):
    """The actions that the caller must take after `Raft.step`. An empty list or None requires no action.

    committed: the new commit index, if it advanced.
    ticket, refusal: the result of a request. Propose and ChangeConfiguration set exactly one of the two. Transfer sets
        `refusal` if the transfer is rejected, and neither field otherwise.
    configuration: the new configuration, if it changed. The caller uses it to map replicas to nodes.
    reads_ready: (context, index) pairs of reads to serve once entry `index` is applied.
    reads_leased: like `reads_ready`, but confirmed by a lease instead of a quorum. Compute the results once entry `index` is
        applied, then read the clock, and respond only if `Raft.lease_holds` at that time. Otherwise submit the read again.
    reads_refused: the contexts of reads that this replica cannot serve.
    round_needed: whether to start a heartbeat round immediately, because a read is waiting for one.
    snapshot_to: followers that need a snapshot. A follower receives no entries until it acknowledges the snapshot or the caller
        reports SnapshotFailed. Until then, the follower is listed here again about once per election timeout. The caller
        ignores these repetitions while a transfer is running.
    role_changed: whether the role, the term or the known leader changed.
    woke: whether the event ended quiescence, so that the replica has a deadline again. Even a refused request does that.
    """

    persist: Persist | None = None
    send_now: list[tuple[ReplicaId, Message]] = []
    send_after_persist: list[tuple[ReplicaId, Message]] = []
    committed: LogIndex | None = None
    ticket: Ticket | None = None
    refusal: ClusterError | None = None
    configuration: Configuration | None = None
    reads_ready: list[tuple[int, LogIndex]] = []
    reads_leased: list[tuple[int, LogIndex]] = []
    reads_refused: list[int] = []
    round_needed: bool = False
    snapshot_to: list[ReplicaId] = []
    role_changed: bool = False
    woke: bool = False
