"""The messages between replicas, and the values that they store.

All are msgspec structs encoded as arrays. One call in C encodes or checks a whole frame, so no Python code runs per entry. The
frame names the shard and the sender, the message does not.

Entries travel in runs: consecutive entries of one term. The leader encodes a payload once; the same bytes go to its log, to
followers and to their logs. An empty payload is the no-op of a new leader, and one that begins with the byte 0xC1 a
configuration.
"""

from __future__ import annotations

from msgspec import Struct

from cluster.ids import LogIndex, NodeId, ReplicaId, Term
from cluster.raft.lineage import UNFORKED, Lineage

Places = tuple[tuple[ReplicaId, NodeId], ...]
"""The node of each replica, sorted by replica."""


class Run(Struct, frozen=True, array_like=True, gc=False):
    """Entries `first_index .. first_index + len(payloads) - 1`, all of `term`. Never empty."""

    first_index: LogIndex
    term: Term
    payloads: list[bytes]

    @property
    def last_index(self) -> LogIndex:
        return LogIndex(self.first_index + len(self.payloads) - 1)


class HardState(Struct, frozen=True, array_like=True, gc=False):
    """The term and the vote, as one durable value. It is written before a message that depends on it leaves.

    vote: 0 for none. configured: the indexes of the configuration entries in the log, so that a restart finds them without
        reading the log. Entries that a snapshot has replaced may still be named.
    """

    term: Term
    vote: ReplicaId
    configured: tuple[LogIndex, ...] = ()


class Configuration(Struct, frozen=True, array_like=True):
    """The voters and learners of a group, each sorted. `cluster.raft.configuration` has the rules.

    outgoing: the old voters, in a joint configuration only (thesis 4.3). Every quorum then needs a majority of them too. One
        that becomes a learner is in `learners` already.
    highest: ids up to this one are never used for a new member (trap 12).
    places: the node of each member; a node has at most one. Raft does not use it. It is here so that the group's log and its
        snapshots say where the group is. Empty if the owner keeps it elsewhere.
    recovered: the entries at which the group went on from one survivor after it had lost its majority. They stay in all later
        configurations, because entries may have been lost there.
    lines: the numbers of the lines that began at those entries. Read both through `lineage`.
    inherited: replaying the parent line up to this entry, and this log from there on, gives the group's state. 0 if no such
        entry is known. Raft uses neither this nor the next field.
    loaded: whether a recovery has made this configuration up, for a replica that it has loaded from the archive.
    """

    voters: tuple[ReplicaId, ...]
    learners: tuple[ReplicaId, ...] = ()
    outgoing: tuple[ReplicaId, ...] = ()
    highest: ReplicaId = ReplicaId(0)
    places: Places = ()
    recovered: tuple[LogIndex, ...] = ()
    lines: tuple[int, ...] = ()
    inherited: LogIndex = LogIndex(0)
    loaded: bool = False

    @property
    def lineage(self) -> Lineage:
        """The forks of the group's log up to this configuration."""
        return Lineage(self.recovered, self.lines) if self.recovered or self.lines else UNFORKED


class SnapshotMeta(Struct, frozen=True, array_like=True):
    """The last entry in a snapshot, and the configuration at that entry. Index 0 means that there is no snapshot.

    configured: the index of that configuration's entry; 0 for the group's first one.
    """

    index: LogIndex
    term: Term
    configuration: Configuration
    configured: LogIndex = LogIndex(0)


class RequestVote(Struct, frozen=True, array_like=True, gc=False, tag=1):
    """A candidate asks a voter for its vote (paper 5.2 and 5.4.1).

    pre: a pre-vote (thesis 9.6); `term` is then the one that the candidate would enter. transfer: the leader has asked for this
        campaign, so voters do not refuse because they hear it (thesis 3.10, 4.2.3).
    """

    term: Term
    last_index: LogIndex
    last_term: Term
    pre: bool
    transfer: bool = False


class RequestVoteReply(Struct, frozen=True, array_like=True, gc=False, tag=2):
    """The voter's answer.

    term: that of the request if granted, the voter's own if refused (trap 17). pre: as in the request.
    """

    term: Term
    granted: bool
    pre: bool


class AppendEntries(Struct, frozen=True, array_like=True, tag=3):
    """Leader to follower: new entries (paper 5.3). `runs` follow the entry `previous_index` without a gap.

    Without runs it is a probe or a commit notice. A probe has commit index 0 and always gets a reply. A notice brings a newer
    commit index and gets one only if the previous entry does not match, or if the index was known.
    """

    term: Term
    previous_index: LogIndex
    previous_term: Term
    commit: LogIndex
    runs: list[Run]


class AppendEntriesReply(Struct, frozen=True, array_like=True, gc=False, tag=5):
    """Follower to leader: its log is durable up to here, or does not match.

    index: if accepted, the last entry that the message has verified; if rejected, its `previous_index`.
    hint_index, hint_term: if rejected, the follower's newest entry that may match; if accepted, its commit index and its term.
    """

    term: Term
    index: LogIndex
    rejected: bool
    hint_index: LogIndex
    hint_term: Term


class SnapshotOffer(Struct, frozen=True, array_like=True, tag=6):
    """Leader to follower: the next entry was compacted, so a snapshot will follow (the paper's InstallSnapshot, section 7).

    The follower replies with AppendEntriesReply if it needs no snapshot. The owner transfers the data.
    """

    term: Term
    meta: SnapshotMeta


class TimeoutNow(Struct, frozen=True, array_like=True, gc=False, tag=7):
    """Leader to its successor: campaign at once (thesis 3.10). Ignored unless the receiver is in `term` and its log ends at
    `last_index` (trap 38)."""

    term: Term
    last_index: LogIndex


Message = RequestVote | RequestVoteReply | AppendEntries | AppendEntriesReply | SnapshotOffer | TimeoutNow
