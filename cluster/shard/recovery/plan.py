"""The plan of a quorum recovery, which names the source of the documents for each hash range that has no quorum."""

from __future__ import annotations

from bisect import bisect_right
from dataclasses import dataclass, replace
from enum import StrEnum

from cluster.errors import NothingSurvives, StaleConfiguration
from cluster.ids import SYSTEM_SHARD, LogIndex, NodeId, ReplicaId, ShardId, Term
from cluster.raft.configuration import MEMBERS_MAX
from cluster.shard.map.map import MapState, Placement
from cluster.shard.recovery.surveys import (
    NO_GAP,
    NOWHERE,
    UNKNOWN_TERM,
    ArchivedHistory,
    Continuation,
    Extent,
    HistoryGap,
    LoggedSplit,
    PlannedRanges,
    Recency,
    ShardStart,
    recency_at,
    timeline_at,
)

RETIRED = "is not used, and stays as a retired copy for 7 healthy days (see moot shards retired)"
"""What a warning says of a copy that has more than the plan keeps."""


class Origin(StrEnum):
    """The kind of source from which a quorum recovery takes a shard's documents."""

    SURVIVOR = "survivor"
    """The shard's own replica on the source node. The archive may extend its log."""
    PARENT = "parent"
    """A replica of the parent shard from before the split, which performs the split again."""
    RESERVE = "reserve"
    """A stopped replica of an ancestor from before the split, from which its node copies the range into a new replica."""
    ARCHIVE = "archive"
    """A base backup and the subsequent entries, of the shard itself or of an ancestor from before the split."""
    NOTHING = "nothing"
    """No copy remains, so the shard starts empty."""


@dataclass(frozen=True, slots=True)
class Cession:
    """An instruction for a surviving replica to give up the key hashes from `at` onward.

    The replica predates the split that moved these hashes to the shard `child`.

    creates: whether the child starts with the replica's documents in that range. If not, the child is recovered from a better
    source, and the replica deletes those documents.
    """

    at: int
    child: ShardId
    creates: bool


@dataclass(frozen=True, slots=True)
class StaleEnd:
    """The timeline, index and Unix time in milliseconds of the last entry that a stale copy of a range reflects."""

    timeline: int
    index: LogIndex
    time_ms: int


@dataclass(frozen=True, slots=True)
class ShardRecovery:
    """The plan for recovering one shard from quorum loss: its source, its hash range, and the copies that it replaces.

    source: the node that will have the shard's only replica.
    replica, term: that replica's new ID, and the term of the entry that makes it the only voter.
    timeline: the number of the timeline that starts with that entry. 0 means the previous number plus one. CLIs before release
    0.4 always number timelines that way.
    last_term, last_index: the current end of the source's log. If that end changes, a new plan is needed.
    commit_index: the source's commit index. Later entries are kept as well.
    recovered, from_timeline: the log index at which the source's shard was last recovered, and the source's current timeline.
    voters: the nodes of the old voters.
    vacated: the source's voters that respond, but have no usable replica or have a newer configuration.
    rebuilt: the other survivors, whose replicas are retired and rebuilt.
    forfeited: the nodes whose copy cannot be used, although it has more data for this range than the source. `caution` names
    them.
    abandoned: the other shards whose archived commands in this range are lost, or may be. `caution` names them.
    reserve_of: if the data comes from a retired copy, the shard to which that copy belongs.
    caution: a warning for the operator about this choice, or empty.
    start, end: the hash range with which the shard continues.
    cessions: the ranges beyond `end` that the source gives up, highest hashes first.
    archived: the archived history that contributes to the shard, if any.
    log_start: the first key hash of the shard whose log the recovery keeps. It is below `start` if that log belongs to an
    ancestor, from which the recovered shard was split off.
    splits: the splits that the source has yet to apply.
    has_replica: whether any survivor has documents in this range.
    halted_at, saved, history_gap: see `SurvivingReplica`.
    history_deleted: the index up to which the survivors' command history is lost by loading a base or a retired copy, or 0.
    stale_end: set if `archived` continues after a recovery that may have loaded it without this range.
    other_losses: the losses in `caution` that a comparison of extents does not show, each as a noun phrase.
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
    timeline: int = 0
    from_timeline: int = 0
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
    reserve_of: ShardId | None = None
    history_gap: HistoryGap = NO_GAP
    history_deleted: LogIndex = NOWHERE
    abandoned: tuple[ShardId, ...] = ()
    stale_end: StaleEnd | None = None
    other_losses: frozenset[str] = frozenset()

    @property
    def kept(self) -> tuple[int, LogIndex]:
        """The timeline and index of the last entry that is certain to be kept.

        After a split, a parent's entries differ from those of its child even though they have the same indexes.
        """
        if self.stale_end is not None:
            return self.stale_end.timeline, self.stale_end.index
        timeline, index = self._log_end
        if self.origin not in (Origin.PARENT, Origin.RESERVE):
            return timeline, index
        splits = self.all_splits
        last = min([index, *[each.index for each in splits if each.at <= self.start]])
        return timeline_at(self.start, timeline, splits), last

    @property
    def all_splits(self) -> tuple[LoggedSplit, ...]:
        """The source's unapplied splits, including those among the archived entries."""
        return self.splits if self.archived is None else self.splits + self.archived.splits

    @property
    def keeps_unconfirmed(self) -> bool:
        """Whether the plan keeps entries that are not known to be committed, and that a later leader may have replaced."""
        return self.archived is None and self.commit_index < self.kept[1]

    @property
    def _log_end(self) -> tuple[int, LogIndex]:
        if self.halted_at:
            return self.from_timeline, LogIndex(self.halted_at - 1)
        return (
            (self.from_timeline, self.last_index)
            if self.archived is None
            else (self.archived.timeline, self.archived.last_index)
        )

    @property
    def recency(self) -> Recency:
        timeline, index = self._log_end
        return timeline, self.log_start, index

    @property
    def log_extent(self) -> Extent:
        """The end of the source's log. Unlike `kept`, it includes the entries after a halt."""
        return Extent(self.from_timeline, self.last_term, self.last_index) if self.archived is None else self.archived.extent

    @property
    def extent(self) -> Extent:
        """The full extent of the source. Beyond `log_extent`, it has only the commands of some documents."""
        return replace(self.log_extent, index=max(self.log_extent.index, self.saved))

    @property
    def reach(self) -> Recency:
        """Like `recency`, but for the full `extent`."""
        return self.extent.timeline, self.log_start, self.extent.index

    def reach_at(self, at: int) -> Recency:
        """Like `reach`, for a hash that the source may have yet to split off."""
        return recency_at(at, self.log_start, self.extent, self.splits)

    @property
    def continuation(self) -> Continuation:
        """The summary against which stored copies are checked."""
        hashes = (self.start, self.end, self.log_start)
        history = (self.history_gap, self.history_deleted)
        return Continuation(self.shard, *hashes, self.extent, self.forfeited, *history, self.splits)

    def keeps_less_than(self, other: ShardRecovery) -> bool:
        """Return whether another source for the same hashes may have an entry that this one does not."""
        is_same_log = self.reach[:2] == other.reach[:2]
        ends_in_older_term = is_same_log and self.extent.term < other.extent.term < UNKNOWN_TERM
        is_shorter = is_same_log and self.log_extent.index < other.log_extent.index
        at = max(self.start, other.start)
        is_behind = self._final_reach_at(at) < other._final_reach_at(at)
        return self.recency < other.recency or self.reach < other.reach or ends_in_older_term or is_shorter or is_behind

    def _final_reach_at(self, at: int) -> Recency:
        """Like `reach_at`, but the same before and after the archived entries are loaded."""
        return recency_at(at, self.log_start, self.extent, [each for each in self.all_splits if each.at > self.log_start])

    def deletes_history_of(self, other: ShardRecovery) -> bool:
        """Return whether this deletes command history on a survivor that another plan for the same hashes keeps."""
        replaces = self.origin is Origin.RESERVE or (self.origin is Origin.ARCHIVE and self.has_replica)
        return (replaces and other.origin in (Origin.SURVIVOR, Origin.PARENT)) or self.history_deleted > other.history_deleted

    def falls_short_of(self, agreed: Continuation) -> bool:
        """Return whether this keeps less than an earlier run's plan for its hashes, or deletes a copy not named there."""
        if self.history_deleted > agreed.history_deleted or not set(self.forfeited) <= set(agreed.forfeited):
            return True
        promised = agreed.extent
        if (self.extent.timeline, self.log_start) != (promised.timeline, agreed.log_start):
            return self.reach_at(agreed.start) < (promised.timeline, agreed.log_start, promised.index)
        # The earlier plan may have had all entries up to its extent, which a checkpoint ahead of the log does not replace.
        return self.log_extent.index < promised.index or self.extent.term < promised.term < UNKNOWN_TERM

    @property
    def needs_give_up(self) -> bool:
        """Whether the operator must agree to give up a copy that has more data than the source."""
        return bool(self.forfeited or self.abandoned)

    @property
    def needs_loading(self) -> bool:
        """Whether the source node must first be loaded with state or entries."""
        return self.archived is not None or self.origin in (Origin.RESERVE, Origin.NOTHING)

    @property
    def dropping(self) -> tuple[Cession, ...]:
        """The cessions whose documents the source may delete. An earlier, unapplied cession takes effect first."""
        timeline = self.from_timeline
        return tuple(
            [each for each in self.cessions if not each.creates or timeline_at(each.at, timeline, self.splits) < timeline]
        )

    def may_create(self, child: ShardRecovery) -> bool:
        """Return whether a split in this survivor's log moves the range of `child` to a new replica, which preserves it."""
        return any(self.start < each.at <= child.start for each in self.all_splits)

    def with_warning(self, caution: str, *losses: str) -> ShardRecovery:
        """Return a copy with an additional warning, and the `other_losses` that it announces."""
        cautions = "; ".join(filter(None, [self.caution, caution]))
        return replace(self, caution=cautions, other_losses=self.other_losses.union(losses))

    def abandoning(self, shard: ShardId, caution: str) -> ShardRecovery:
        """Return a copy that gives up the archived commands of another shard, with this warning."""
        return replace(self.with_warning(caution), abandoned=tuple(sorted({*self.abandoned, shard})))


@dataclass(frozen=True, slots=True)
class RecoveryPlan:
    """The complete plan of a quorum recovery, which an operator confirms.

    lost: the lost nodes, sorted.
    barred: whether a survivor has already fenced one of the lost nodes in an earlier attempt.
    removed: whether the system shard has removed all of the lost nodes.
    shards: the shards to recover, with the system shard first.
    dead: the shards of which no copy remains. They are also in `shards`.
    unrecorded: a recovery of the system shard that an earlier attempt performed. That attempt was interrupted before it
    recorded the recovery.
    unreported: the shards that have no quorum and are not in the shard map yet.
    next_shard, version: the lower bounds for new shard IDs and metadata versions. Smaller values are skipped, because the lost
    nodes may have used them.
    lowered: the shards for which this plan is worse than the plan of an earlier, interrupted attempt. For each, this plan
    keeps fewer log entries or less command history, or deletes a copy that the earlier plan did not warn about.
    superseded: each node that an earlier plan did not survey, with a shard that may have been recovered from an older copy than
    the node's. The node's copy is retired once it has fenced the lost nodes.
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
    superseded: tuple[tuple[NodeId, ShardId], ...] = ()

    @property
    def done(self) -> bool:
        """Whether the recovery is complete."""
        return self.removed and not self.shards and self.unrecorded is None and not self.unreported

    @property
    def timeline(self) -> int:
        """The timeline that all recovered shards start, or 0 if there are no such shards."""
        return self.shards[0].timeline if self.shards else 0

    def check_within(self, agreed: RecoveryPlan) -> None:
        """Raise an error if this plan loses more of any range than the earlier plan that the operator confirmed."""
        if late := set(self.superseded).difference(agreed.superseded):
            node, shard = min(late)
            raise NothingSurvives(f"{node} responded late, and may have more of shard {shard} than was recovered", shards=shard)

        confirmed = PlannedRanges(agreed.shards)
        for each in self.shards:
            matching = confirmed.matching(each.shard, each.start, each.end)
            if any(each.keeps_less_than(promised) for promised in matching):
                raise NothingSurvives(
                    f"less data of shard {each.shard} survives than when the plan was made", shards=each.shard
                )
            if unnamed := set(each.forfeited).difference(*[promised.forfeited for promised in matching]):
                what = f"{min(unnamed)} has more entries of shard {each.shard} than the plan keeps"
                raise NothingSurvives(
                    f"{what}, and the confirmed plan did not include giving up that node's copy", shards=each.shard
                )
            if abandoned := set(each.abandoned).difference(*[promised.abandoned for promised in matching]):
                what = f"shard {each.shard} would now lose the archived commands of shard {min(abandoned)}"
                raise NothingSurvives(f"{what}, which the confirmed plan did not include", shards=each.shard)
            if any(each.deletes_history_of(promised) for promised in matching):
                what = f"shard {each.shard} must now be loaded from the {each.origin}"
                raise NothingSurvives(
                    f"{what}, and the confirmed plan did not include deleting its command history", shards=each.shard
                )
            if not any(promised.shard == each.shard or promised.start <= each.start for promised in matching):
                raise StaleConfiguration(f"shard {each.shard} has also lost its majority, but was not in the plan")
            if losses := each.other_losses.difference(*[promised.other_losses for promised in matching]):
                what = f"shard {each.shard} may now lose {' and '.join(sorted(losses))}"
                raise NothingSurvives(f"{what}, which the confirmed plan did not include", shards=each.shard)

    @property
    def next_shards(self) -> tuple[ShardRecovery, ...]:
        """The shards to recover next. The others need a new plan afterwards.

        The system shard is recovered on its own, because its log may change the shard map. A shard that must be loaded waits
        for any survivor that may create a replica of it. Otherwise, it is loaded before a survivor gives up its range.
        """
        if self.shards and self.shards[0].shard == SYSTEM_SHARD:
            return self.shards[:1]
        loaded = {each.shard: each for each in self.shards if each.origin not in (Origin.SURVIVOR, Origin.PARENT)}
        waiting = {
            cession.child
            for each in self.shards
            for cession in each.cessions
            if cession.child in loaded and each.may_create(loaded[cession.child])
        }
        return tuple([each for each in self.shards if each.shard not in waiting])

    def record(self, by: str, reason: str) -> dict[str, object]:
        """Return the system shard's `recover` command, which must be applied before any other shard is recovered."""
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
        """Return the `divided` commands that follow `record` and add the unreported shards to the map.

        Until its leader reports, such a shard is listed on the lost nodes. If no node is lost, it is listed on its source, or
        with its parent if it has no source in this round.

        Higher ranges come first, so that each is split off the shard that owns it in `decided`.
        """
        lost = [Placement(ReplicaId(number), node) for number, node in enumerate(self.lost[:MEMBERS_MAX], 1)]
        # A shard that starts empty is configured by entry 1 too, so its leader's report could not correct the map.
        on_source = [each for each in self.shards if each.replica and not (lost and each.last_index)]
        sources = {each.shard: [Placement(each.replica, each.source)] for each in on_source}
        starts = [each.start for each in decided.shards]
        return [
            {
                "shard": parent.shard,
                "at": each.start,
                "child": each.shard,
                "configured": 1,
                "replicas": sources.get(each.shard) or lost or list(parent.replicas),
            }
            for each in sorted(self.unreported, key=lambda each: -each.start)
            for parent in [decided.shards[bisect_right(starts, each.start) - 1]]
            if parent.start < each.start < parent.end
        ]
