"""The events that `Raft.step` accepts, and the interfaces through which Raft reads node liveness and the stored log.

All times are in milliseconds on one monotonic clock. Raft never reads the clock itself.
"""

from __future__ import annotations

import math
from typing import Final, Protocol

from msgspec import Struct

from cluster.ids import LogIndex, ReplicaId, Term
from cluster.raft.messages import Message, ReplicaNodes, Run, SnapshotMeta

NEVER: Final = -math.inf
"""A time before all others. It is shared because `-math.inf` would allocate a float for each of thousands of groups."""


class Deadline(Struct, frozen=True):
    """The timer event, which the caller passes to `Raft.step` when `Raft.deadline_ms` is reached."""


class Receive(Struct, frozen=True):
    """A message from another replica of this group."""

    sender: ReplicaId
    message: Message


class Propose(Struct, frozen=True):
    """A request to append one log entry per payload, in order.

    Payloads must not be empty. The result is either the term and indexes of the new entries (`Ticket`) or an error.
    """

    payloads: list[bytes]


class Read(Struct, frozen=True):
    """A request for a linearizable read, or for a batch of them.

    context: the caller's ID for the read, which `Raft.step` returns in its `Effects`.
    by_lease: whether a lease may confirm the read instead of a quorum. If a lease confirms it, the caller must check
        `Raft.lease_holds` before responding.
    """

    context: int
    by_lease: bool = True


class PeerAcked(Struct, frozen=True):
    """A peer's acknowledgement of a heartbeat round, which confirms leadership for pending reads.

    The round was sent at `sent_at_ms`, and listed this replica as the leader in `term`. The peer's node acknowledged the round
    without excluding this group. Only groups with pending reads receive this event.
    """

    peer: ReplicaId
    term: Term
    sent_at_ms: float


class LeaderLost(Struct, frozen=True):
    """Evidence that the leader's process has died: its node refuses connections or has a newer boot generation.

    Each follower campaigns after a short delay instead of a full election timeout. The delays are staggered to avoid split
    votes. Leaders ignore this event.
    """


class LivenessChanged(Struct, frozen=True):
    """A notification that node liveness has changed in a way that affects this group.

    The replica rechecks liveness as it would at a deadline. Quiesced replicas have no deadline and rely on this event. The
    caller passes the event to `Raft.step` when:

    - the leader's node has been silent for an election timeout, or a follower's node has not acknowledged for that long;
    - the leader's heartbeats stop listing the group, or a follower's node excludes the group from its acknowledgements;
    - a member's node restarts or becomes reachable again.

    Followers that are not quiesced also receive the event when the leader's node goes silent, so that they need not wait for
    their randomized election timeout.
    """


class PeerUnreachable(Struct, frozen=True):
    """A report that messages to `peer` may have been lost, or that the peer's node restarted.

    The leader probes the peer's log again.
    """

    peer: ReplicaId


class Persisted(Struct, frozen=True):
    """A report that the write (term, sequence) and all earlier writes are durable.

    Stale reports are ignored (trap 6 in docs/internals/raft-traps.md).
    """

    term: Term
    sequence: int


class Compact(Struct, frozen=True):
    """A request to compact the log up to `index`, which must already be applied."""

    index: LogIndex


class Committed(Struct, frozen=True):
    """A reminder of an entry that this follower knew to be committed before it was reopened.

    The leader repeats its commit index only if the follower's process restarts.
    """

    index: LogIndex
    term: Term


class SnapshotInstalled(Struct, frozen=True):
    """A report that the caller has installed a snapshot, in one atomic, durable write that also reset the stored log.

    Before the installation, and in the same turn, the caller must call `Raft.needs_snapshot`. If that returns False, the
    transfer ends with SnapshotFailed.
    """

    leader: ReplicaId
    meta: SnapshotMeta


class SnapshotFailed(Struct, frozen=True):
    """A report that the snapshot transfer to `peer` failed. The leader probes the peer's log again after a delay."""

    peer: ReplicaId


class Campaign(Struct, frozen=True):
    """A request to start an election immediately, used for new groups, in tests and by operators."""


class Transfer(Struct, frozen=True):
    """A request to transfer leadership to the voter `to` (thesis 3.10).

    `Raft.step` returns an error if the request is rejected, and no result otherwise. During the transfer, proposals fail with
    Transferring. The transfer is aborted if it has not completed within the minimum election timeout.
    """

    to: ReplicaId


class ChangeConfiguration(Struct, frozen=True):
    """A request to change the group's voters and learners (paper section 6).

    The result is an error or the term and index (`Ticket`) of the change's first entry. The change is complete when the target
    configuration, without outgoing voters, is committed. A new replica starts as a learner, a learner can be promoted once it
    has nearly caught up, and a voter must be demoted before it is removed.

    voters, learners: the voters and learners of the target configuration, each sorted.
    places: the nodes of new replicas.
    """

    voters: tuple[ReplicaId, ...]
    learners: tuple[ReplicaId, ...] = ()
    places: ReplicaNodes = ()


Event = (
    Deadline
    | Receive
    | Propose
    | Read
    | PeerAcked
    | LeaderLost
    | LivenessChanged
    | PeerUnreachable
    | Persisted
    | Compact
    | Committed
    | SnapshotInstalled
    | SnapshotFailed
    | Campaign
    | Transfer
    | ChangeConfiguration
)


class Liveness(Protocol):
    """One Raft group's view of the node-level heartbeats. Raft queries it on demand, so an idle group costs nothing.

    Each heartbeat round lists the groups that its sender leads. A time of minus infinity means "never".
    """

    def leader_heard_ms(self, leader: ReplicaId, term: Term) -> float:
        """Return when the current process of the leader's node last listed this group in `term`."""
        ...

    def acked_sent_ms(self, peer: ReplicaId, term: Term) -> float:
        """Return the send time of the latest round that listed this group in `term` and that the peer acknowledged for it.

        The time is advanced by any later stall of either node, so it is suitable for failure detection but not for confirming
        reads.
        """
        ...

    def promised_until_ms(self, peer: ReplicaId, term: Term) -> float:
        """Return when the peer's lease promise to this leader expires, counted from the send time of the acknowledged round.

        A node with leases disabled promises nothing.
        """
        ...

    def promised_at_ms(self, leader: ReplicaId, term: Term) -> float:
        """Return when this node last made a lease promise to the leader, even if the connection has been lost since.

        It makes one by acknowledging a round in which the current process of the leader's node lists this group in `term`.
        """
        ...

    def heard_ms(self, peer: ReplicaId) -> float:
        """Return when any message last arrived from the peer's node, advanced by any later stall of this node."""
        ...

    def is_blocked(self, peer: ReplicaId) -> bool:
        """Return whether the link to the peer's node fails to carry data, even if small messages pass.

        While it does, `acked_sent_ms` and `heard_ms` return "never".
        """
        ...

    def round_trip_ms(self, peer: ReplicaId) -> float:
        """Return the network's round trip to the peer's node, or 0 if it is unknown. It affects timing, but never safety."""
        ...


class LogStorage(Protocol):
    """Read access to a replica's stored Raft log.

    An entry is readable as soon as it has been written, even before it is durable. Raft caches recent entries and reads only
    older ones through this interface.

    Invariant: the first entry follows the snapshot, indexes are contiguous, and terms never decrease.
    """

    @property
    def snapshot(self) -> SnapshotMeta: ...

    @property
    def last_index(self) -> LogIndex: ...

    def term(self, index: LogIndex) -> Term:
        """Return the term of an entry or of the snapshot's last entry. Raises KeyError for any other index."""
        ...

    def runs(self, first: LogIndex, last: LogIndex, bytes_max: int) -> list[Run]:
        """Return the entries from `first` up to `last` that fit in `bytes_max`, and at least one."""
        ...
