"""The plan of a quorum recovery: for each hash range without a quorum, where its documents come from."""

from __future__ import annotations

from bisect import bisect_left, bisect_right
from dataclasses import dataclass, replace
from enum import StrEnum

from cluster.errors import NothingSurvives, StaleConfiguration
from cluster.ids import SYSTEM_SHARD, LogIndex, NodeId, ReplicaId, ShardId, Term
from cluster.placement.surveys import (
    NOWHERE,
    UNKNOWN_TERM,
    ArchivedHistory,
    Continuation,
    Extent,
    LoggedSplit,
    Recency,
    ShardStart,
)
from cluster.raft.configuration import MEMBERS_MAX
from cluster.shardmap.map import MapState, Placement


class Origin(StrEnum):
    """Where the documents of a shard come from."""

    SURVIVOR = "survivor"
    """Its own replica on the source node. The archive may continue that log."""
    PARENT = "parent"
    """A replica from before the shard was split off. That replica splits it off again."""
    ARCHIVE = "archive"
    """A base and the entries after it, of the shard or of an ancestor from before the split."""
    NOTHING = "nothing"
    """No copy is left. The shard begins empty."""


@dataclass(frozen=True, slots=True)
class Cession:
    """A survivor gives up the hashes from `at` on, because it is from before the split that created `child`.

    creates: whether the child begins with these documents. Otherwise it has a better source, and they are deleted.
    """

    at: int
    child: ShardId
    creates: bool


@dataclass(frozen=True, slots=True)
class ShardRecovery:
    """How one shard continues.

    source: the node that will have its only replica. replica, term: the new id of that replica, and the term of the entry that
        makes it the only voter. line: the line that begins there; 0 counts on, as nodes before release 0.4 do.
    last_term, last_index: where the log of the source ends now. If that changes, a new plan is needed.
    commit_index: up to where the replica knows its log to be committed; later entries are kept too.
    recovered, from_line: its fork and its line.
    voters: the nodes of the old voters. vacated: those of them that answer and have no usable replica.
    rebuilt: the other survivors, whose replicas are deleted and rebuilt.
    caution: a warning for the operator about this choice; empty if there is none.
    start, end: the range with which it continues. cessions: what the source has beyond that, the highest hashes first.
    archived: what the archive contributes; None if nothing. halted_at: see SurvivingReplica.
    log_start: the first hash of the shard whose log is kept. It is below `start` if that is an ancestor.
    splits: those that the source has yet to apply. has_replica: whether any survivor has documents of this range.
    saved: see SurvivingReplica. forfeited: those of `rebuilt` that have more than the source. The caution names them.
    stranded: the nodes with a newer copy of its hashes in a reserve that cannot be the source. The caution names them too.
    """

    shard: ShardId
    source: NodeId
    replica: ReplicaId
    term: Term
    last_term: Term
    last_index: LogIndex
    commit_index: LogIndex
    voters: tuple[NodeId, ...]
    rebuilt: tuple[NodeId, ...]
    caution: str = ""
    recovered: LogIndex = NOWHERE
    line: int = 0
    from_line: int = 0
    vacated: tuple[NodeId, ...] = ()
    origin: Origin = Origin.SURVIVOR
    start: int = 0
    end: int = 0
    cessions: tuple[Cession, ...] = ()
    archived: ArchivedHistory | None = None
    halted_at: LogIndex = NOWHERE
    log_start: int = 0
    splits: tuple[LoggedSplit, ...] = ()
    has_replica: bool = False
    saved: LogIndex = NOWHERE
    forfeited: tuple[NodeId, ...] = ()
    stranded: tuple[NodeId, ...] = ()

    @property
    def kept(self) -> tuple[int, LogIndex]:
        """The line and the index of the last entry that is sure to be kept. After a split, a parent's entries are not
        those of its child, although they have the same indexes.
        """
        line, index = self._log_end
        if self.origin is not Origin.PARENT:
            return line, index
        splits = self.splits if self.archived is None else self.splits + self.archived.splits
        return line, min([index, *[each.index for each in splits if each.at <= self.start]])

    @property
    def keeps_unconfirmed(self) -> bool:
        """Whether it keeps entries that are not known to be committed. A leader of a later term may have replaced them."""
        return self.archived is None and self.commit_index < self.kept[1]

    @property
    def _log_end(self) -> tuple[int, LogIndex]:
        if self.halted_at:
            return self.from_line, LogIndex(self.halted_at - 1)
        return (self.from_line, self.last_index) if self.archived is None else (self.archived.line, self.archived.last_index)

    @property
    def recency(self) -> Recency:
        line, index = self._log_end
        return line, self.log_start, index

    @property
    def extent(self) -> Extent:
        """All that the source has. Unlike `kept`, this includes the entries after a halt."""
        own = Extent(self.from_line, self.last_term, self.last_index)
        log = own if self.archived is None else self.archived.extent
        return replace(log, index=max(log.index, self.saved))

    @property
    def reach(self) -> Recency:
        """Like `recency`, for the whole `extent`."""
        return self.extent.line, self.log_start, self.extent.index

    def keeps_less_than(self, other: ShardRecovery) -> bool:
        """Whether another source of the same hashes may have an entry that this one lacks."""
        is_same_log = self.reach[:2] == other.reach[:2]
        ends_in_older_term = is_same_log and self.extent.term < other.extent.term < UNKNOWN_TERM
        return self.recency < other.recency or self.reach < other.reach or ends_in_older_term

    def falls_short_of(self, agreed: Continuation) -> bool:
        """Whether it keeps less than an earlier run's plan for this shard, or deletes a copy that this plan did not name."""
        told = agreed.extent
        if self.reach[:2] != (told.line, agreed.log_start):
            return self.reach[:2] < (told.line, agreed.log_start)
        has_less = self.extent.index < told.index or self.extent.term < told.term < UNKNOWN_TERM
        return has_less or not set(self.forfeited) <= set(agreed.forfeited)

    @property
    def needs_loading(self) -> bool:
        """Whether the source must be given a state or entries first."""
        return self.archived is not None or self.origin is Origin.NOTHING

    def may_create(self, child: ShardRecovery) -> bool:
        """Whether a split in this survivor's log puts the range of `child` into a new replica, so no cession deletes it."""
        splits = self.splits if self.archived is None else self.splits + self.archived.splits
        return any(self.start < each.at <= child.start for each in splits)

    def warned(self, caution: str) -> ShardRecovery:
        """The same with one more caution."""
        return replace(self, caution="; ".join(filter(None, [self.caution, caution])))


@dataclass(frozen=True, slots=True)
class RecoveryPlan:
    """The plan that an operator confirms.

    lost: the lost nodes, sorted. barred: whether a survivor has barred one of them already, in an earlier attempt.
    removed: whether the system shard has removed them all. shards: the shards to recover, the system shard first.
    dead: shards of which no copy is left. They are among `shards`, unless a survivor has a release before 0.4.
    unrecorded: a recovery of the system shard in an earlier attempt that ended before it was recorded.
    unreported: the shards without a quorum that the map does not show yet.
    next_shard, version: the system shard continues above these shard ids and versions of its decisions, which the lost nodes
        may have used. 0 if a survivor has a release before 0.4.
    lowered: the shards of which it keeps less than the plan of an interrupted run.
    """

    lost: tuple[NodeId, ...]
    barred: bool
    removed: bool
    shards: tuple[ShardRecovery, ...]
    dead: tuple[ShardId, ...] = ()
    unrecorded: ShardRecovery | None = None
    unreported: tuple[ShardStart, ...] = ()
    next_shard: int = 0
    version: int = 0
    lowered: tuple[ShardId, ...] = ()

    @property
    def done(self) -> bool:
        """Whether the recovery is complete."""
        return self.removed and not self.shards and self.unrecorded is None and not self.unreported

    @property
    def line(self) -> int:
        """The line that all its shards begin; 0 if it has none."""
        return self.shards[0].line if self.shards else 0

    def check_within(self, agreed: RecoveryPlan) -> None:
        """Raise if this plan loses more of some range than an earlier one, to which the operator has agreed."""
        by_id = {each.shard: each for each in agreed.shards}
        ranged = sorted([each for each in agreed.shards if each.end], key=lambda each: each.start)
        starts, ends = [each.start for each in ranged], [each.end for each in ranged]
        for each in self.shards:
            overlapping = ranged[bisect_right(ends, each.start) : bisect_left(starts, each.end)]
            same = [by_id[each.shard]] if each.shard in by_id else []
            if any(each.keeps_less_than(told) for told in same + overlapping):
                raise NothingSurvives(f"less of shard {each.shard} is left than when the plan was made", shards=each.shard)
            if unnamed := set(each.forfeited).difference(*[told.forfeited for told in same]):
                what = f"{min(unnamed)} has turned out to have more of shard {each.shard} than the plan keeps"
                raise NothingSurvives(f"{what}, and the plan did not say that its copy is deleted", shards=each.shard)
            if not same and not (overlapping and overlapping[0].start <= each.start):
                raise StaleConfiguration(f"shard {each.shard} has turned out to lack its majority too; it was not in the plan")

    @property
    def next_shards(self) -> tuple[ShardRecovery, ...]:
        """The shards whose turn it is; the others need a new plan afterwards.

        The system shard comes alone, because its log may change the map. A shard that is loaded waits for a survivor that may
        create a replica of it. Every other one is loaded before a survivor cedes its range.
        """
        if self.shards and self.shards[0].shard == SYSTEM_SHARD:
            return self.shards[:1]
        loaded = {each.shard: each for each in self.shards if each.origin in (Origin.ARCHIVE, Origin.NOTHING)}
        waiting = {
            cession.child
            for each in self.shards
            for cession in each.cessions
            if cession.child in loaded and each.may_create(loaded[cession.child])
        }
        return tuple([each for each in self.shards if each.shard not in waiting])

    def record(self, by: str, reason: str) -> dict[str, object]:
        """The command for the system shard (channel `recover`). It comes before any other shard is recovered."""
        shards = self.shards if self.unrecorded is None else (self.unrecorded, *self.shards)
        rows = [
            {
                "shard": each.shard,
                "source": each.source,
                "replica": each.replica,
                "last_index": each.last_index,
                "commit_index": each.commit_index,
            }
            for each in shards
        ]
        ceilings = {"next_shard": self.next_shard, "version": self.version} if self.version else {}
        return {"by": by, "reason": reason, "lost": self.lost, "shards": rows, "dead": self.dead, **ceilings}

    def split_reports(self, decided: MapState) -> list[dict[str, object]]:
        """The commands (channel `divided`) that follow the record. They put the unreported shards on the lost nodes. The upper
        ones come first, so that each is split off the shard that `decided` names.
        """
        replicas = [Placement(ReplicaId(number), node) for number, node in enumerate(self.lost[:MEMBERS_MAX], 1)]
        starts = [each.start for each in decided.shards]
        return [
            {"shard": parent.shard, "at": each.start, "child": each.shard, "configured": 1, "replicas": replicas}
            for each in sorted(self.unreported, key=lambda each: -each.start)
            for parent in [decided.shards[bisect_right(starts, each.start) - 1]]
            if parent.start < each.start < parent.end
        ]
