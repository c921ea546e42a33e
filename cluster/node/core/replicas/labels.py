"""Labels the data of a replica, and decides whether a running replica covers a label.

A replica *covers* a label if losing the labelled data loses nothing that the replica does not have on its own disk. The shard
map and the membership of the replica play no part in that.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator

from msgspec.structs import replace

from cluster.ids import SYSTEM_SHARD, LogIndex, Term
from cluster.node.core.replicas.pending_splits import logged_split, unapplied_splits
from cluster.node.core.replicas.registry import is_empty, is_faulty
from cluster.node.core.snapshot.missing import missing_from
from cluster.raft.lineage import Lineage
from cluster.shard.faults.salvage import Salvage, Unsalvageable
from cluster.shard.files.state import Files
from cluster.shard.map.map import Shard
from cluster.shard.messages.copies import Label
from cluster.shard.persistence.split_data import NO_HEIR, SplitChild
from cluster.shard.recovery.sources import skips_terms
from cluster.shard.recovery.surveys import NO_GAP, LoggedSplit
from cluster.shard.removal import term_at
from cluster.shard.replica import ShardReplica

UNKNOWN = Term(0)


def covers(replica: ShardReplica, label: Label, files: Files, *, has_copied_history: bool) -> bool:
    """Whether a healthy replica has the entries, the command history and the large files of a label.

    has_copied_history: whether the replica has received every row that the labelled copy has.
    """
    missing = missing_from(replica, files)
    has_history = missing.history is None or missing.history.first >= label.index or has_copied_history
    return has_entries(replica, label) and has_history and not (missing.state or missing.files)


def has_entries(replica: ShardReplica, label: Label) -> bool:
    """Whether a replica's log or checkpoints include every entry of a label that may have been committed.

    A child continues the indexes, terms and lineage of its parent, so it can answer for the parent's log. The reverse is not
    true: after a split, the same index denotes different entries in the two logs.
    """
    raft = replica.raft
    lineage = replica.raft.configuration.lineage
    has_range = label.log_start <= replica.shard.start <= label.start and label.end <= replica.cache.interval[1]
    if not has_range or not lineage.includes(label.line, label.index):
        return False
    own_term = term_at(raft, label.index)
    if label.term and own_term == label.term:
        return True  # Raft's Log Matching Property
    if label.term and own_term and lineage.timeline != label.line:
        # A recovery committed this entry. Its source may have had an older one, or padded its log in the recovery's term.
        return own_term > label.term and not skips_terms(label.term, own_term)
    committed = max(raft.commit_index, replica.applied)
    return committed >= label.index or UNKNOWN < label.term < term_at(raft, committed)  # the rest was overwritten


def labels_of(replica: ShardReplica) -> tuple[Label, ...]:
    """Describe all data of a running replica, in order of its hashes."""
    if is_empty(replica):
        return ()

    raft = replica.raft
    stored = replica.stored
    start = replica.shard.start
    lineage = raft.configuration.lineage
    whole = Label(
        start,
        0 if replica.id == SYSTEM_SHARD else replica.cache.interval[1],
        start,
        lineage.timeline,
        stored.newest_entry,
        UNKNOWN if stored.ahead_of_log else term_at(raft, raft.last_index),
        replica.settled,
        NO_GAP if stored.lacking is None else (stored.lacking.first, stored.lacking.last),
        not is_faulty(replica),
    )

    leaving = None if stored.leaving is None else replace(stored.leaving.heir, end=stored.leaving.end)
    return (*_divide_label(whole, unapplied_splits(replica)), *_leftovers(whole, leaving, lineage))


def labels_of_stopped(shard: Shard, salvage: Salvage | Unsalvageable) -> tuple[Label, ...]:
    """Describe the data of a replica that lost its log, or that release 0.4 has retired. Corrupt entries count too."""
    if isinstance(salvage, Unsalvageable):
        label = Label(shard.start, shard.end, shard.start, salvage.timeline, salvage.saved, UNKNOWN, LogIndex(0), NO_GAP, False)
        return (label,) if salvage.saved else ()
    index = max(salvage.last_index, salvage.saved, salvage.damaged_through)
    lineage = salvage.configuration.lineage
    term = salvage.last_term if index == salvage.last_index == salvage.log.last_index else UNKNOWN
    whole = Label(
        shard.start, shard.end, shard.start, lineage.timeline, index, term, salvage.applied, salvage.history_gap, True
    )
    splits = [logged_split(entry, at, lineage) for entry, at in salvage.splits]
    return (*_divide_label(whole, splits), *_leftovers(whole, salvage.leaving, lineage)) if index else ()


def labels_after_replay(labels: Iterable[Label], shard: Shard, applied: LogIndex) -> tuple[Label, ...]:
    """Return the labels of a retired copy of `shard` after it has applied its log up to an entry."""

    def history_through(label: Label) -> LogIndex:
        if label.start == shard.start:
            return applied
        is_leftover = label.start >= shard.end
        return label.history_through if is_leftover else _through_split(min(applied, LogIndex(label.index - 1)), label.index)

    return tuple(replace(each, history_through=max(each.history_through, history_through(each))) for each in labels)


def within(labels: Iterable[Label], start: int, end: int) -> list[Label]:
    """Return the parts of labels that lie in a hash range."""
    return [
        replace(each, start=max(each.start, start), end=min(each.end, end))
        for each in labels
        if start < each.end and each.start < end
    ]


def _divide_label(whole: Label, splits: Iterable[LoggedSplit]) -> list[Label]:
    """Divide a label at its unapplied splits. The entries after a split do not affect the hashes that it moves."""
    ceded: list[Label] = []
    for split in splits:
        if whole.start < split.at < whole.end:
            through = _through_split(whole.history_through, split.index)
            timeline = whole.line if split.timeline is None else split.timeline
            ceded.insert(
                0, replace(whole, start=split.at, line=timeline, index=split.index, term=UNKNOWN, history_through=through)
            )
            whole = replace(whole, end=split.at)
    return [whole, *ceded]


def _leftovers(whole: Label, leaving: SplitChild | None, lineage: Lineage) -> Iterator[Label]:
    """Describe the history that a replica has yet to hand over to the child of its last split."""
    if leaving is not None and leaving.shard != NO_HEIR and leaving.end > whole.end:
        index = leaving.whole_through
        through = index if whole.history_gap != NO_GAP else _through_split(index, LogIndex(index + 1))
        timeline = lineage.until(index).timeline
        yield Label(
            whole.end, leaving.end, whole.start, timeline, LogIndex(index + 1), UNKNOWN, through, NO_GAP, whole.is_intact
        )


def _through_split(through: LogIndex, split: LogIndex) -> LogIndex:
    """Extend a history that reaches a split by the split entry and the child's first entry, neither of which has commands."""
    return LogIndex(split + 1) if through + 1 == split else min(through, split)
