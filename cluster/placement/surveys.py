"""What a recovery is planned from: the replicas that survive, and the histories that the archive has."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass

from cluster.ids import LogIndex, NodeId, ReplicaId, ShardId, Term

NOWHERE = LogIndex(0)
"""Stands for an entry that does not exist, such as the fork of a shard that was never recovered."""
UNKNOWN_TERM = Term(1 << 62)
"""Stands for the last term of an archived history if no object tells it. Such a history counts as the newest of its line."""
Newness = tuple[int, Term, LogIndex]
"""Orders logs: by their line (`cluster.raft.lineage`), and within it as elections do (paper 5.4.1)."""
Recency = tuple[int, int, LogIndex]
"""Orders the sources of one hash that are in the logs of different shards: by line, first hash of the shard, and last index.

Parent and child use the same indexes after a split. But a child has all that its parent ever had of its hashes, and it begins
at a higher hash.
"""


@dataclass(frozen=True, slots=True)
class Extent:
    """How far a copy of a shard reaches: its line, the term of its last entry, and the newest entry in its log or its records.

    Every decision to erase a copy compares extents. What a copy is sure to keep can be less, and only informs the operator.
    """

    line: int
    term: Term
    index: LogIndex


@dataclass(frozen=True, slots=True)
class Continuation:
    """What takes the place of a range's replicas. Each node checks it against its own disk. See `ShardRecovery`."""

    shard: ShardId
    start: int
    end: int
    log_start: int
    extent: Extent
    forfeited: tuple[NodeId, ...]


@dataclass(frozen=True, slots=True)
class LoggedSplit:
    """After entry `index`, a log has no commands for the hashes from `at` on."""

    at: int
    index: LogIndex


@dataclass(frozen=True, slots=True)
class DocumentEntry:
    """An entry that concerns one document, which is named as SPACE/KEY."""

    document: str
    index: LogIndex


@dataclass(frozen=True, slots=True)
class UnsafeIsolation:
    """The isolation of a command that a replica may have run. hash: of its document. logged_at: the entry that isolates it."""

    command: DocumentEntry
    hash: int
    logged_at: LogIndex


@dataclass(frozen=True, slots=True)
class SurvivingReplica:
    """A replica on a node that answers.

    last_term, last_index: of the newest entry in its log. voters, outgoing: the nodes of its newest configuration, committed or
        not.
    highest: the highest replica id that the shard has used, as far as it knows. unwell: why it cannot serve; empty if it can.
    recovered: the entry at which its shard was last recovered; 0 if it never was.
    end: where its range ends; 0 if its node does not report that.
    line: the line that its log is in; 0 if its node does not report that.
    silent: whether it has stopped voting until its node restarts.
    halted_at: the entry with the command that has halted it, if nothing else is wrong with it; otherwise 0.
    electing: whether it is the only voter, and is about to lead.
    splits: those in its log that it has not applied.
    applied: the last entry that its state contains.
    outvoted: the documents in which it is not known to be repaired, each with the entry from which it differs. That
        includes those of which it has run a command that its log isolates.
    saved: an entry that some record contains. If records are ahead of the log, it is the newest such entry.
    detached: whether it is no part of any quorum, because it has lost its log, is a reserve, or has no configuration yet.
    needs_restart: whether it cannot serve for a reason that a restart of its node may remove.
    damaged_through: the last stored entry, if those after `last_index` cannot be used because one is damaged; otherwise 0.
    loaded: whether an unfinished recovery has loaded it from the archive.
    """

    shard: ShardId
    term: Term
    last_term: Term
    last_index: LogIndex
    commit_index: LogIndex
    voters: tuple[NodeId, ...]
    outgoing: tuple[NodeId, ...]
    highest: ReplicaId
    unwell: str
    recovered: LogIndex
    end: int
    line: int = 0
    silent: bool = False
    halted_at: LogIndex = NOWHERE
    electing: bool = False
    splits: tuple[LoggedSplit, ...] = ()
    applied: LogIndex = NOWHERE
    outvoted: tuple[DocumentEntry, ...] = ()
    saved: LogIndex = NOWHERE
    detached: bool = False
    needs_restart: bool = False
    damaged_through: LogIndex = NOWHERE
    loaded: bool = False

    @property
    def newness(self) -> Newness:
        return self.line, self.last_term, self.last_index

    @property
    def extent(self) -> Extent:
        return Extent(self.line, self.last_term, max(self.last_index, self.saved))

    def has_more_than(self, other: Extent) -> bool:
        """Whether it may have a committed entry that another copy lacks: in its log, or only in its records."""
        committed = max(self.commit_index, self.applied, self.saved)
        return self.newness > (other.line, other.term, other.index) or (self.line, committed) > (other.line, other.index)

    def may_have_run(self, isolation: UnsafeIsolation) -> bool:
        """Whether it may have run a command that was isolated in its line. After a restart, records can be newer than
        `applied`. A replica that has applied the isolation has checked itself.
        """
        reached = self.halted_at - 1 if self.halted_at else self.last_index
        return isolation.command.index <= reached and self.applied < isolation.logged_at


@dataclass(frozen=True, slots=True)
class StrandedReserve:
    """The hashes from `start` to `end` that a node has only in a reserve from before a split of `shard`. The node has rebuilt
    that shard, and continues it from the new replica, so no recovery can use them. line, last_index: where the reserve ends.
    """

    shard: ShardId
    start: int
    end: int
    line: int
    last_index: LogIndex


@dataclass(frozen=True, slots=True)
class ShardStart:
    """Where the range of a shard begins. reported: whether the map of the system shard shows it."""

    shard: ShardId
    start: int
    reported: bool = False


@dataclass(frozen=True, slots=True)
class Ceilings:
    """The highest numbers that a node has seen of any shard, also of replicas that it no longer holds. A recovery continues
    above them. version: of the cluster's decisions.
    """

    replica: ReplicaId
    term: Term
    version: int


@dataclass(frozen=True, slots=True)
class Survey:
    """The report of one node about itself and the nodes that are said to be lost.

    heard: those that it believes alive. known: those that it knows. barred: all nodes whose messages it refuses.
    removed: all nodes that the system shard has removed, as far as this node knows.
    holders: the nodes of every shard, by its shard map of `map_version`.
    recorded: the entry at which the system shard was last recovered, according to its own record.
    starts: of the shards that it holds, routes to, or knows a plan for.
    ceilings: None for a node before release 0.4, which can only continue a shard as its replica has it.
    peers: the other nodes that belong to the cluster, as far as it knows; empty before release 0.4.
    agreed: by shard, the last plan that it has accepted since it last barred a node.
    stranded: the parts of its reserves that `replicas` does not show.
    """

    node: NodeId
    heard: frozenset[NodeId]
    barred: frozenset[NodeId]
    known: frozenset[NodeId]
    replicas: tuple[SurvivingReplica, ...]
    map_version: int
    holders: Mapping[ShardId, tuple[NodeId, ...]]
    removed: frozenset[NodeId]
    recorded: LogIndex
    starts: tuple[ShardStart, ...]
    ceilings: Ceilings | None = None
    peers: frozenset[NodeId] = frozenset()
    agreed: tuple[Continuation, ...] = ()
    stranded: tuple[StrandedReserve, ...] = ()


@dataclass(frozen=True, slots=True)
class ArchivedHistory:
    """A history of a shard in the archive, up to some entry of one line.

    start, end: the range of the shard after the last entry. first_index: the archive has every entry from here to `last_index`.
    time_ms: of the last entry, in Unix milliseconds. complete: whether the archive alone can rebuild the shard. Otherwise the
    entries can only continue a survivor's log. splits: those among these entries.
    point: its base contains the entries up to here. heals: those among its entries, and those of its line in its base.
    isolations: the unsafe ones in its line. No base contains the effects of these commands.
    terms: each term in its line, with its first and its last entry. Empty for a complete history.
    """

    shard: ShardId
    start: int
    end: int
    line: int
    first_index: LogIndex
    last_term: Term
    last_index: LogIndex
    time_ms: int
    complete: bool
    splits: tuple[LoggedSplit, ...] = ()
    point: LogIndex = NOWHERE
    heals: tuple[DocumentEntry, ...] = ()
    isolations: tuple[UnsafeIsolation, ...] = ()
    terms: tuple[tuple[Term, LogIndex, LogIndex], ...] = ()

    @property
    def newness(self) -> Newness:
        return self.line, self.last_term, self.last_index

    @property
    def recency(self) -> Recency:
        return self.line, self.start, self.last_index

    @property
    def extent(self) -> Extent:
        return Extent(self.line, self.last_term, self.last_index)

    def exceeds(self, replica: SurvivingReplica) -> bool:
        """Whether it may have an entry that a replica lacks. The last term of an idle shard can be unknown."""
        return self.newness > replica.newness and (self.line, self.last_index) > (replica.line, replica.commit_index)

    def repairs(self, outvoted: DocumentEntry) -> bool:
        """Whether it gives the majority's state of a document that differs from this entry on. A replay obeys an isolation.
        But only a base can follow a heal, because a heal carries no record.
        """
        if any(each.command == outvoted and each.logged_at <= self.last_index for each in self.isolations):
            return True
        healed = [each.index for each in self.heals if each.document == outvoted.document]
        return bool(healed) and outvoted.index <= max(healed) <= self.point

    def continues(self, replica: SurvivingReplica) -> bool:
        """Whether the entries include the last one of a replica's log, or follow one that it knows to be committed."""
        shares_last = any(
            term == replica.last_term and max(first, self.first_index) <= replica.last_index <= last
            for term, first, last in self.terms
        )
        return self.line == replica.line and (shares_last or self.first_index <= replica.commit_index + 1)
