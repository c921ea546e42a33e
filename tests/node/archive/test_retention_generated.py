"""Tests that retention does not change the restore of any time in the window.

The generated histories have idle shards, splits, gaps, recoveries, and bases with a missing object.
"""

from dataclasses import dataclass, field
from random import Random

import pytest

from cluster.node.archive.retention import judge_objects
from cluster.node.core.archiving.identity.known_timelines import KnownHistory
from cluster.node.restore.catalog.catalog import Archive, read_catalog
from cluster.raft.lineage import UNFORKED, Lineage, next_timeline
from cluster.raft.messages import Configuration, Run
from cluster.shard.archive.bases import BaseEnd, encode_end, encode_records
from cluster.shard.archive.logs import encode_log, part_of
from cluster.shard.archive.names import DAY_MS, BaseName, log_name
from cluster.shard.map.hashing import HASH_SPACE
from cluster.shard.map.map import Split
from cluster.shard.model.entries import Entry, SplitEntry, encode_entry, encode_split
from tests.node.restore.catalog.buckets import CLUSTER, NOON_MS, Folder

pytestmark = pytest.mark.slow

DAYS, KEPT = 14, 3


@dataclass
class Shard:
    """log: time and payload of each entry. floor: no recovery loses this entry."""

    id: int
    start: int
    end: int
    activity: float
    log: list[tuple[int, bytes]] = field(default_factory=list)
    lineage: Lineage = UNFORKED
    floor: int = 1
    shipped: int = 0
    based: int = 0

    def append(self, payload: bytes) -> None:
        """Add an entry that has no time."""
        self.log.append((self.log[-1][0], payload))


class History:
    """moments: the shards at the end of each day. recoveries: time, shard, and where the survivor's log ended."""

    def __init__(self, seed: int) -> None:
        self.random, self.folder = Random(seed), Folder()
        self.shards = [Shard(0, 0, HASH_SPACE, 1.0), Shard(1, 0, HASH_SPACE, self.random.choice((0.15, 0.9)))]
        self.moments, self.recoveries = {}, []
        for day in range(DAYS):
            self.now_ms = NOON_MS + day * DAY_MS
            for shard in self.shards[:]:
                self._change(shard)
            for shard in self.shards:
                self._ship(shard)
            self.moments[self.now_ms + 5_000] = [shard.id for shard in self.shards]

    def _change(self, shard: Shard) -> None:
        event = self.random.random() if shard.id and shard.log else 1.0
        if event < 0.07:
            del shard.log[self.random.randint(shard.floor, len(shard.log)) :]
            self.recoveries.append((self.now_ms, shard.id, len(shard.log)))
            shard.shipped, shard.based, shard.floor = len(shard.log), 0, len(shard.log) + 1
            shard.lineage = shard.lineage.with_fork(shard.floor, next_timeline(shard.lineage.timeline, self.now_ms))
            shard.append(b"")
        elif event < 0.12:
            split = Split(shard.id, (shard.start + shard.end) // 2, len(self.shards))
            members = Configuration((1,), recovered=shard.lineage.forks, lines=shard.lineage.timelines)
            shard.append(encode_split(SplitEntry(1, split, shard.end, members)))
            shard.floor = len(shard.log)
            child = Shard(split.child, split.at, shard.end, 0.5, shard.log[:], shard.lineage, shard.floor + 1, shard.floor)
            child.append(b"")
            self.shards.append(child)
            shard.end = split.at
        elif not shard.log or self.random.random() < shard.activity:
            shard.log += [(self.now_ms, encode_entry(Entry(1, self.now_ms, bytes(32), [])))] * 3
            if event < 0.2:  # a gap
                shard.shipped, shard.based = shard.shipped + 2, 0

    def _ship(self, shard: Shard) -> None:
        objects, last, node = self.folder.objects, len(shard.log), f"n{shard.id}"
        payloads = [payload for _, payload in shard.log[shard.shipped :]]
        runs = [Run(shard.shipped + 1, 1, payloads)] if payloads else []
        piece = (part_of(shard.id, shard.lineage, shard.shipped + 1, last), runs)
        objects[log_name(self.now_ms, node, 1, len(self.moments))] = encode_log(CLUSTER, 1, [piece])
        shard.shipped = last
        if shard.based < last and self.random.random() < 0.8:
            shard.based, lineage = last, shard.lineage
            name = BaseName(shard.id, lineage.timeline, last, node, 1, len(self.moments))
            end = BaseEnd(1, 1, last, shard.log[-1][0], shard.start, shard.end, lineage.forks, (), lineage.timelines)
            objects[name.end] = encode_end(CLUSTER, 1, name, end)
            if self.random.random() < 0.9:
                objects[name.records(0)] = encode_records(CLUSTER, 1, name, 0, [])

    def ends(self) -> dict[tuple[int, int], tuple[int, int]]:
        """By moment of the window and shard, the timeline and entry to which it is restored, if it can be."""
        found = {}
        for at_ms in sorted(self.moments)[-KEPT - 1 :]:
            catalog = read_catalog(Archive(self.folder, CLUSTER), whole=True, at_ms=at_ms)
            catalog = catalog.before_recoveries((shard, last) for when_ms, shard, last in self.recoveries if when_ms > at_ms)
            sources = catalog.sources()[0]
            found |= {
                (at_ms, each): (sources[each].lineage.timeline, sources[each].last)
                for each in self.moments[at_ms]
                if each in sources
            }
        return found


@pytest.mark.parametrize("first", [10, 330])
def test_every_moment_of_the_window_is_restored_as_before(first: int) -> None:
    trimmed = 0
    for seed in range(first, first + 40):
        history = History(seed)
        before = history.ends()
        recovered_ms = max([at_ms for at_ms, _, _ in history.recoveries], default=0)
        timelines = {shard.id: shard.lineage.timeline for shard in history.shards}
        verdicts = judge_objects(
            history.folder, CLUSTER, KEPT, history.now_ms, KnownHistory(max(timelines), timelines, recovered_ms)
        )
        outdated = [name for name, is_outdated in verdicts if is_outdated]
        for name in outdated:
            del history.folder.objects[name]
        assert history.ends() == before, f"seed {seed}"
        trimmed += bool(outdated)
    assert trimmed >= 10
