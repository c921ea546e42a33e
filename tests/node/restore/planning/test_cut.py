"""Tests for finding the newest consistent cut, on logs that are modeled as lists of causal dependencies."""

from __future__ import annotations

import itertools
import random

import pytest

from cluster.foundation.session.operations import Cause
from cluster.node.restore.catalog.source import LogSegment
from cluster.node.restore.planning.cut import Log, newest_cut
from cluster.raft.lineage import UNFORKED, Lineage
from cluster.shard.model.causes import UNKNOWN, newest

A, B, C = 0, 100, 200
"""Three shards. The id of each is also its first hash."""


class Logs:
    """Logs in stretches of three entries. was_read: the stretches whose entries were needed."""

    def __init__(self) -> None:
        self.logs, self.causes, self.was_read = [], {}, []

    def add(self, shard, last, causes=None, floor=0, lineage=UNFORKED):
        """causes: by index."""
        self.causes[shard] = causes = causes or {}
        segments = []
        for first in range(1, last + 1, 3):
            indexes = range(first, min(first + 3, last + 1))
            summary = newest(cause for index in indexes for cause in causes.get(index, ()))
            segments.append(LogSegment(first, indexes[-1], "", shard, 0, 0, tuple(summary)))
        self.logs.append(Log(shard, shard, lineage, segments, floor, last))
        return self

    def read(self, segment):
        self.was_read.append((segment.shard, segment.first))
        return [(index, self.causes[segment.shard].get(index, ())) for index in range(segment.first, segment.last + 1)]

    def cut(self):
        return newest_cut(self.logs, self.read)


def test_consistent_logs_are_kept_whole_and_not_read() -> None:
    logs = Logs().add(A, 5, {5: [Cause(B, 0, 9)]}).add(B, 9, {9: [Cause(A, 0, 4)]})
    assert (logs.cut(), logs.was_read) == (({A: 5, B: 9}, {}), [])


def test_a_missing_cause_removes_its_effects_in_all_shards_and_nothing_else() -> None:
    logs = Logs().add(A, 9, {4: [Cause(B, 0, 4)], 8: [Cause(B, 0, 6)]})
    logs.add(B, 9, {4: [Cause(C, 0, 7)], 5: [Cause(C, 0, 8)]}).add(C, 7)
    assert logs.cut() == ({A: 7, B: 4, C: 7}, {})


def test_a_cause_that_a_recovery_abandoned_blocks_nothing() -> None:
    recovered = Lineage((4,), (1_000,))
    assert Logs().add(A, 9, {5: [Cause(B, 0, 60)]}).add(B, 6, lineage=recovered).cut().ends == {A: 9, B: 6}


def test_a_cause_in_a_timeline_that_is_not_restored_is_missing() -> None:
    assert Logs().add(A, 9, {5: [Cause(B, 1_000, 4)]}).add(B, 60).cut().ends == {A: 4, B: 60}


def test_a_shard_that_is_cut_before_its_recovery_is_in_the_earlier_timeline() -> None:
    logs = Logs().add(A, 9, {5: [Cause(B, 0, 60)]}).add(B, 6, {2: [Cause(C, 0, 2)]}, lineage=Lineage((4,), (1_000,)))
    assert logs.add(C, 1).cut().ends == {A: 4, B: 1, C: 1}


@pytest.mark.parametrize(("index", "end"), [(6, 9), (7, 4)])
def test_the_parent_stands_in_for_a_shard_whose_split_is_not_restored(index: int, end: int) -> None:
    assert Logs().add(A, 9, {5: [Cause(C, 0, index)]}).add(B, 6).cut().ends == {A: end, B: 6}


def test_an_entry_in_the_oldest_base_is_kept_and_reported() -> None:
    logs = Logs().add(A, 9, {4: [Cause(B, 0, 7)], 8: [Cause(B, 0, 8)]}, floor=5).add(B, 6)
    assert logs.cut() == ({A: 7, B: 6}, {A: 4})


def test_an_unknown_cause_does_not_hide_a_known_one() -> None:
    assert Logs().add(A, 9, {2: [UNKNOWN], 3: [UNKNOWN, Cause(B, 0, 7)]}).add(B, 6).cut() == ({A: 2, B: 6}, {})


@pytest.mark.parametrize("seed", range(20))
def test_the_cut_is_consistent_and_contains_every_other_consistent_one(seed: int) -> None:
    chance, written = random.Random(seed), {A: {}, B: {}, C: {}}
    for _ in range(24):
        shard, other = chance.sample([A, B, C], 2)
        written[shard][len(written[shard]) + 1] = [Cause(other, 0, len(written[other]))] if chance.random() < 0.5 else []
    archived = {shard: chance.randint(len(log) // 2, len(log)) for shard, log in written.items()}
    logs = Logs()
    for shard, last in archived.items():
        logs.add(shard, last, written[shard])
    cuts = [dict(zip(archived, ends, strict=True)) for ends in itertools.product(*[range(n + 1) for n in archived.values()])]
    consistent = [
        cut
        for cut in cuts
        if all(cause.index <= cut[cause.start] for shard in cut for n in range(cut[shard]) for cause in written[shard][n + 1])
    ]
    assert logs.cut().ends == {shard: max(cut[shard] for cut in consistent) for shard in archived}
