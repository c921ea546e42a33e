"""What a leader knows while it compares the replicas of a shard. It is dropped when the leader's term ends.

Per shard, one range of entries is compared at a time, and one document is examined at a time. Everything else waits.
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
    """The newest sum that a follower sent: `total` over the entries (origin, index]."""

    origin: LogIndex
    index: LogIndex
    total: int


@dataclass(slots=True)
class Comparison:
    """Asks all replicas which documents of the entries (since, through] differ. waits_for: replicas that did not answer."""

    number: int
    since: LogIndex
    through: LogIndex
    waits_for: set[ReplicaId]
    until_ms: float


@dataclass(slots=True)
class Examination:
    """The state of one document is collected from all replicas. The leader takes no commands for it meanwhile.

    settled: the last entry that may have commands for the document.
    began_ms: when it was first examined, if it still waits for a voter that is away.
    asked: the replicas that were asked, this one included; empty until this leader has applied `settled`.
    outvoted: the replicas that answered and are not of the majority; None until the leader has found itself in the majority.
        If it then proposes a heal, `settled` is that entry, and `superseded` the document's chain before it.
    healing: the replicas that were sent the majority's record, each with the chain that it must have then.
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
        """Whether the next step follows when the leader has applied `settled`."""
        return not self.asked or (self.outvoted is not None and not self.healing)


@dataclass(slots=True)
class ShardComparison:
    """What a leader knows about the replicas of one shard, in one term.

    told: the newest sum of each follower. ahead: sums beyond what this leader has applied, to be checked later.
    postponed: a range of entries to compare next. unanswered: comparisons in a row that some replica did not answer.
    suspected: documents to examine.
    waiting: documents that take no commands until a voter is back whose answer decides, or until their epoch can be raised, and
        since when.
    retries: for documents with an open report, the pause after their next examination, and when that is due.
    """

    term: Term
    told: dict[ReplicaId, FollowerProgress] = field(default_factory=dict)
    ahead: dict[ReplicaId, AppliedItem] = field(default_factory=dict)
    comparison: Comparison | None = None
    postponed: tuple[LogIndex, LogIndex] | None = None
    unanswered: int = 0
    suspected: dict[Name, None] = field(default_factory=dict)
    waiting: dict[Name, float] = field(default_factory=dict)
    retries: dict[Name, tuple[float, float]] = field(default_factory=dict)
    examined: Examination | None = None

    def since(self, item: AppliedItem) -> LogIndex:
        """The entry after which a follower's sum has something new."""
        told = self.told.get(item.sender)
        return told.index if told is not None and told.origin == item.origin else item.origin

    def differs_since(self, item: AppliedItem, digest: AppliedDigest) -> LogIndex | None:
        """Store a follower's sum. If it differs from this leader's over the new entries, return the entry before them; else
        None.
        """
        told = self.told.get(item.sender)
        if told is None or told.origin != item.origin:
            told = self.told[item.sender] = FollowerProgress(item.origin, item.origin, 0)
        if item.index <= told.index:
            return None
        since = told.index
        before = told.total
        told.index = item.index
        told.total = item.total
        earlier = digest.through(since)
        later = digest.through(item.index)
        if earlier is None or later is None:
            return None  # too old to compare: a difference shows again with the document's next command
        return since if difference(later, earlier) != difference(item.total, before) else None

    def postpone(self, since: LogIndex, through: LogIndex) -> None:
        """Add a range to the one that is compared next."""
        first, last = self.postponed or (since, through)
        self.postponed = min(first, since), max(last, through)

    def set_aside(self, examined: Examination) -> None:
        """End an examination without a result. Its document stays held until the next one, and others are examined."""
        self.waiting[examined.name] = examined.began_ms
        self.examined = None

    def retry_soon(self) -> None:
        """A replica may be back that did not answer: examine all documents with an open report as soon as possible."""
        self.retries.clear()

    @property
    def busy(self) -> bool:
        return bool(self.comparison or self.postponed or self.examined or self.suspected)


def ask_to_recount(replica: ShardReplica, state: ShardComparison, item: AppliedItem, turn: ReadyBuilder) -> bool:
    """Called by a leader. If a follower's sum contains entries from before the leader's own sums begin, tell the follower where
    they begin, so that it counts from there too. Else the later entries of this sum would never be compared, and they may be
    the last ones that change a document. Returns whether the follower was told.
    """
    first = replica.digest.first
    node = replica.members.node_of(item.sender)
    if node is None or not state.since(item) < first < item.index:
        return False
    turn.send_now(node, AppliedItem(replica.id, replica.replica, item.sender, first, first, 0))
    return True


def recount(replica: ShardReplica, item: AppliedItem, turn: ReadyBuilder) -> None:
    """Called by a follower whose leader's sums begin at `item.index`: count again from there, and send the new sum."""
    leader = replica.raft.leader
    node = replica.leader_node
    if leader is not None and node is not None and item.sender == leader and replica.digest.begin_behind(item.index):
        turn.send_now(node, replica.tell_applied(leader))
