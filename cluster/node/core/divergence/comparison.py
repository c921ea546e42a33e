"""The state that a leader keeps while it compares the replicas of a shard. It is discarded when the leader's term ends.

Each shard compares one range of entries and examines one document at a time. Further work is queued.
"""

from __future__ import annotations

from dataclasses import dataclass, field

from cluster.ids import LogIndex, Name, ReplicaId, Term
from cluster.shard.messages.divergence import AppliedItem, EvidenceReply
from cluster.shard.messages.ready import ReadyBuilder
from cluster.shard.model.digest import AppliedDigest, difference
from cluster.shard.replica import ShardReplica


@dataclass(slots=True)
class FollowerProgress:
    """The latest digest that a follower reported for divergence detection.

    `total` is the sum of the hashes of the entries in (origin, index]. See `cluster.shard.model.digest`.
    """

    origin: LogIndex
    index: LogIndex
    total: int


@dataclass(slots=True)
class Comparison:
    """A leader's pending query that asks all replicas which documents diverged in the log entries in (since, through].

    waits_for: the replicas that have not responded yet.
    """

    number: int
    since: LogIndex
    through: LogIndex
    waits_for: set[ReplicaId]
    until_ms: float


@dataclass(slots=True)
class Examination:
    """The investigation of one diverged document, in which the leader collects the document's state from all replicas.

    The leader accepts no commands for the document in the meantime.

    settled: the last entry that may contain commands for the document.
    began_ms: when the document was first examined. If the examination was suspended to wait for an offline voter, this time is
    earlier than the start of the current attempt.
    asked: the replicas that were queried, including the leader. Empty until the leader has applied `settled`.
    outvoted: the replicas that responded and are not in the majority. None until the leader has established that its own copy
    is in the majority.
    superseded: if the leader has proposed a `heal` command, the document's hash chain before that command. `settled` is then
    the entry that contains the command.
    healing: the replicas that were sent the majority's checkpoint, each with the hash chain that it must confirm.
    """

    number: int
    name: Name
    settled: LogIndex
    began_ms: float
    until_ms: float
    asked: set[ReplicaId] = field(default_factory=set)
    answers: dict[ReplicaId, EvidenceReply] = field(default_factory=dict)
    outvoted: list[ReplicaId] | None = None
    superseded: bytes = b""
    healing: dict[ReplicaId, bytes] = field(default_factory=dict)

    @property
    def awaits_apply(self) -> bool:
        """Whether the next step is waiting for the leader to apply `settled`."""
        return not self.asked or (self.outvoted is not None and not self.healing)


@dataclass(slots=True)
class ShardComparison:
    """A leader's divergence detection state for one shard and term.

    followers: the latest digest from each follower. A digest is a sum of hashes over applied entries.
    ahead: digests that cover entries that the leader has not applied yet. They are checked later.
    postponed: the range of entries to compare next.
    unanswered: the number of consecutive comparisons to which some replica did not respond.
    suspected: the documents that are queued for examination.
    waiting: the documents whose examination is suspended, each with the time at which the examination began. A document waits
    either for an offline voter that is needed to form a majority, or until the document's epoch can be raised.
    retries: for each document with an unresolved divergence, when its next examination is due, and the delay before the
    examination after that.
    """

    term: Term
    followers: dict[ReplicaId, FollowerProgress] = field(default_factory=dict)
    ahead: dict[ReplicaId, AppliedItem] = field(default_factory=dict)
    comparison: Comparison | None = None
    postponed: tuple[LogIndex, LogIndex] | None = None
    unanswered: int = 0
    suspected: dict[Name, None] = field(default_factory=dict)
    waiting: dict[Name, float] = field(default_factory=dict)
    retries: dict[Name, tuple[float, float]] = field(default_factory=dict)
    examined: Examination | None = None

    def since(self, item: AppliedItem) -> LogIndex:
        """Return the index after which a follower's sum covers entries that have not been compared yet."""
        progress = self.followers.get(item.sender)
        return progress.index if progress is not None and progress.origin == item.origin else item.origin

    def differs_since(self, item: AppliedItem, digest: AppliedDigest) -> LogIndex | None:
        """Record a follower's sum. If it differs from the leader's over the new entries, return the index before them."""
        progress = self.followers.get(item.sender)
        if progress is None or progress.origin != item.origin:
            progress = self.followers[item.sender] = FollowerProgress(item.origin, item.origin, 0)
        if item.index <= progress.index:
            return None
        since = progress.index
        before = progress.total
        progress.index = item.index
        progress.total = item.total
        earlier = digest.through(since)
        later = digest.through(item.index)
        if earlier is None or later is None:
            return None  # too old to compare; the document's next command will reveal any divergence
        return since if difference(later, earlier) != difference(item.total, before) else None

    def postpone(self, since: LogIndex, through: LogIndex) -> None:
        """Extend the range to compare next so that it includes (since, through]."""
        first, last = self.postponed or (since, through)
        self.postponed = min(first, since), max(last, through)

    def set_aside(self, examined: Examination) -> None:
        """End an inconclusive examination so that others can proceed. Its document stays held until it is examined again."""
        self.waiting[examined.name] = examined.began_ms
        self.examined = None

    def retry_soon(self) -> None:
        """Reset the backoff of all documents with an open report, because an unresponsive replica may have returned."""
        self.retries.clear()

    @property
    def busy(self) -> bool:
        return bool(self.comparison or self.postponed or self.examined or self.suspected)


def ask_to_recount(replica: ShardReplica, state: ShardComparison, item: AppliedItem, turn: ReadyBuilder) -> bool:
    """On a leader, ask a follower to restart its sum if it includes entries from before the leader's own sums begin.

    Otherwise the later entries in that sum would never be compared, and they may be the last to change a document. Returns
    whether the request was sent.
    """
    first = replica.digest.first
    node = replica.members.node_of(item.sender)
    if node is None or not state.since(item) < first < item.index:
        return False
    turn.send_now(node, AppliedItem(replica.id, replica.replica, item.sender, first, first, 0))
    return True


def recount(replica: ShardReplica, item: AppliedItem, turn: ReadyBuilder) -> None:
    """On a follower, restart the sum at `item.index`, where the leader's sums begin, and send the new sum."""
    leader = replica.raft.leader
    node = replica.leader_node
    if leader is not None and node is not None and item.sender == leader and replica.digest.begin_behind(item.index):
        turn.send_now(node, replica.tell_applied(leader))
