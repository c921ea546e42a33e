"""Finds the splits that a replica has logged but not applied. Its hash range shrinks when it applies them."""

from __future__ import annotations

from collections.abc import Iterator

from cluster.errors import StorageDamaged
from cluster.ids import LogIndex
from cluster.raft.core import Raft
from cluster.raft.lineage import Lineage
from cluster.raft.messages import Run
from cluster.shard.model.entries import SPLIT_MARK, SplitEntry, decode_split
from cluster.shard.recovery.surveys import LoggedSplit
from cluster.shard.replica import ShardReplica

READ_BYTES = 1024 * 1024
"""The size of the entries that are read at a time."""


def unapplied_splits(replica: ShardReplica) -> Iterator[LoggedSplit]:
    """Yield the values of `SurvivingReplica.splits`. The planner needs all of them, however long the log is."""
    for run in _readable(replica.raft, LogIndex(max(replica.applied, replica.raft.snapshot.index) + 1)):
        for index, payload in enumerate(run.payloads, run.first_index):
            if payload and payload[0] == SPLIT_MARK and (entry := decode_split(payload)).split.at > replica.cache.interval[0]:
                yield logged_split(entry, LogIndex(index), replica.raft.configuration.lineage)


def logged_split(entry: SplitEntry, index: LogIndex, lineage: Lineage) -> LoggedSplit:
    """Describe a split entry. One without voters drops a range right after a fork, so the range never enters that timeline."""
    lineage = lineage.until(index)
    if entry.configuration.voters:
        return LoggedSplit(entry.split.at, index, lineage.timeline)
    return LoggedSplit(entry.split.at, LogIndex(lineage.fork - 1), lineage.parent.timeline)


def _readable(raft: Raft, first: LogIndex) -> Iterator[Run]:
    """Yield the entries from `first` onward, skipping corrupt ones, which a replica never applies."""
    is_damaged = False
    while first <= raft.last_index:
        try:
            runs = raft.entries(first, first if is_damaged else raft.last_index, READ_BYTES)
        except StorageDamaged:
            first = LogIndex(first + 1) if is_damaged else first
            is_damaged = True
        else:
            yield from runs
            first = LogIndex(runs[-1].last_index + 1)
