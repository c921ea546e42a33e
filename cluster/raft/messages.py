"""The messages that replicas exchange, and the values that they persist.

All are msgspec structs encoded as arrays. One C call encodes or validates a whole frame, so no Python code runs per entry. The
shard and the sender are in the frame, not in the message.

Entries are sent in runs: consecutive entries of one term. The leader encodes a payload once, and the same bytes go to its log,
to the followers and to their logs. An empty payload is a new leader's no-op, and a payload that begins with 0xC1 is a
configuration.
"""

from __future__ import annotations

from msgspec import Struct

from cluster.ids import LogIndex, NodeId, ReplicaId, Term
from cluster.raft.lineage import UNFORKED, Lineage

ReplicaNodes = tuple[tuple[ReplicaId, NodeId], ...]
"""The node of each replica, sorted by replica."""


class Run(Struct, frozen=True, array_like=True, gc=False):
    """A non-empty sequence of consecutive log entries of one term, starting at `first_index`."""

    first_index: LogIndex
    term: Term
    payloads: list[bytes]

    @property
    def last_index(self) -> LogIndex:
        return LogIndex(self.first_index + len(self.payloads) - 1)


class HardState(Struct, frozen=True, array_like=True, gc=False):
    """A replica's current term and vote, which are persisted together before any message that depends on them is sent.

    vote: the candidate voted for, or 0.
    configured: the indexes of the configuration entries, so that a restart finds them without scanning the log. The field may
        still list entries that a snapshot has replaced.
    """

    term: Term
    vote: ReplicaId
    configured: tuple[LogIndex, ...] = ()


class Configuration(Struct, frozen=True, array_like=True):
    """The membership of a Raft group: its voters and learners, each sorted. `cluster.raft.configuration` defines the rules.

    outgoing: the old voters, in a joint configuration only (thesis 4.3). Every quorum then needs a majority of the old voters
        as well as of the new ones. A voter that is being demoted is already listed in `learners`.
    highest: the highest replica ID ever used. IDs up to it are never given to new members (trap 12 in
        docs/internals/raft-traps.md).
    places: the node of each member, with at most one member per node. Raft does not use this field, but it lets the log and
        snapshots record the group's placement. Empty if the placement is stored elsewhere.
    recovered: the indexes at which the group continued from one survivor after a quorum loss. All later configurations keep
        these indexes, because entries may have been lost at those points.
    lines: the numbers of the timelines that began at those indexes. Read `recovered` and `lines` through `lineage`.
    inherited: the log index up to which the previous timeline's entries are valid for this timeline, or 0 if it is unknown.
        Replaying the previous timeline up to this index, and then the rest of this log, yields the group's state. Raft uses
        neither this field nor `loaded`.
    loaded: whether a recovery synthesized this configuration for a replica that it loaded from the archive.
    """

    voters: tuple[ReplicaId, ...]
    learners: tuple[ReplicaId, ...] = ()
    outgoing: tuple[ReplicaId, ...] = ()
    highest: ReplicaId = ReplicaId(0)
    places: ReplicaNodes = ()
    recovered: tuple[LogIndex, ...] = ()
    lines: tuple[int, ...] = ()
    inherited: LogIndex = LogIndex(0)
    loaded: bool = False

    @property
    def lineage(self) -> Lineage:
        """The forks of the group's log up to this configuration."""
        return Lineage(self.recovered, self.lines) if self.recovered or self.lines else UNFORKED


class SnapshotMeta(Struct, frozen=True, array_like=True):
    """The metadata of a snapshot: its last log entry, and the configuration in effect at that entry.

    index: the index of the last entry, or 0 if there is no snapshot.
    configured: the index of the configuration's entry, or 0 for the group's initial configuration.
    term_ends: the index and term of the last entry in each of the most recent earlier terms, newest first. They tell a follower
    which of its entries are committed, although the leader has compacted them.
    """

    index: LogIndex
    term: Term
    configuration: Configuration
    configured: LogIndex = LogIndex(0)
    term_ends: tuple[tuple[LogIndex, Term], ...] = ()


class RequestVote(Struct, frozen=True, array_like=True, gc=False, tag=1):
    """A candidate's request for a vote (paper 5.2 and 5.4.1).

    pre: whether this is a pre-vote (thesis 9.6). If so, `term` is the term that the candidate would enter.
    transfer: whether the leader requested this campaign, in which case voters ignore leader stickiness (thesis 3.10, 4.2.3).
    """

    term: Term
    last_index: LogIndex
    last_term: Term
    pre: bool
    transfer: bool = False


class RequestVoteReply(Struct, frozen=True, array_like=True, gc=False, tag=2):
    """A voter's response to RequestVote.

    term: the request's term if the vote is granted, or the voter's own term if it is rejected (trap 17 in
    docs/internals/raft-traps.md).
    pre: copied from the request.
    """

    term: Term
    granted: bool
    pre: bool


class AppendEntries(Struct, frozen=True, array_like=True, tag=3):
    """A leader's request to append entries to a follower's log (paper 5.3).

    `runs` holds the entries, which directly follow `previous_index`. Without entries, the message is a probe or a commit
    notice. A probe has commit index 0 and is always answered. A commit notice carries the leader's new commit index. The
    follower answers a notice only if its log does not match at `previous_index`, or if it already knew that commit index.
    """

    term: Term
    previous_index: LogIndex
    previous_term: Term
    commit: LogIndex
    runs: list[Run]


class AppendEntriesReply(Struct, frozen=True, array_like=True, gc=False, tag=5):
    """A follower's response to AppendEntries: the follower's log either is durable up to `index` or does not match there.

    index: if the request was accepted, the last entry that it verified. If it was rejected, the request's `previous_index`.
    hint_index, hint_term: in a rejection, the follower's last entry that may match the leader's log. Otherwise the follower's
    commit index and current term.
    """

    term: Term
    index: LogIndex
    rejected: bool
    hint_index: LogIndex
    hint_term: Term


class SnapshotOffer(Struct, frozen=True, array_like=True, tag=6):
    """A leader's announcement of a snapshot to a follower that needs compacted entries (InstallSnapshot, paper section 7).

    The follower responds with AppendEntriesReply if it does not need the snapshot. The data itself is transferred outside of
    Raft.
    """

    term: Term
    meta: SnapshotMeta


class TimeoutNow(Struct, frozen=True, array_like=True, gc=False, tag=7):
    """A leader's request that the target of a leadership transfer campaign immediately (thesis 3.10).

    The receiver ignores the request unless its current term is `term` and its log ends at `last_index` (trap 38 in
    docs/internals/raft-traps.md).
    """

    term: Term
    last_index: LogIndex


Message = RequestVote | RequestVoteReply | AppendEntries | AppendEntriesReply | SnapshotOffer | TimeoutNow
