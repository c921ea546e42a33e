"""Tests for which unreadable or missing objects may hide entries from a restore."""

import math
from dataclasses import replace

import pytest

from cluster.node.restore.catalog.catalog import Catalog
from cluster.node.restore.catalog.source import ArchivedSplit, LogLineages, LogSegment, RestoreSource
from cluster.node.restore.catalog.unreadable import hidden_from_restore
from cluster.raft.lineage import UNFORKED, Lineage
from cluster.shard.archive.names import BaseName
from cluster.shard.map.map import Shard, Split
from tests.node.restore.catalog.buckets import Bucket

RECOVERED = Lineage((5,))
RESTORED = Shard(1, 100, 200, 1, ())


def is_hidden(interval=(150, 200), lineage=RECOVERED, timeline=1, logged=None, at_ms=math.inf, **plan):
    """Whether a restore of shard 1 in timeline 0 reports a base of shard 3, which entry 8 of shard 2 has split off.

    timeline: that of the base.
    logged: the last entry of shard 2 in the archive, if any. Its time is 1,000.
    """
    timelines = LogLineages()
    if logged:
        timelines.add(2, lineage).segments.append(LogSegment(5, logged, "log", 2, lineage.timeline, 1_000))
    name = BaseName(3, timeline, 9, "n1", 1, 1).end
    split = ArchivedSplit(2, lineage, 8, interval, Split(2, interval[0], 3), lineage)
    catalog = Catalog(timelines, {3: [split]}, {name: "corrupt"}, at_ms=at_ms, mapped=[1], **plan)
    hidden = hidden_from_restore(catalog, {1: RestoreSource(None, [], UNFORKED, 4)}, [RESTORED])
    assert hidden in ({}, {3: name})
    return bool(hidden)


@pytest.mark.parametrize(
    ("case", "expected"),
    [
        ({}, True),
        ({"interval": (0, 100)}, False),
        ({"interval": (0, 101)}, True),
        ({"interval": (200, 300)}, False),
        ({"lineage": UNFORKED}, False),
        ({"timeline": 0}, False),
        ({"before_gaps": {1: 0}}, False),
        ({"logged": 8}, True),
        ({"logged": 8, "at_ms": 999}, False),
        ({"logged": 9, "at_ms": 999}, True),
    ],
    ids=str,
)
def test_a_base_counts_if_its_shard_took_over_restored_hashes_in_a_later_timeline_before_the_target(case, expected):
    assert is_hidden(**case) == expected


@pytest.mark.parametrize("writer", ["n1", "n2"])
def test_a_missing_log_object_counts_only_if_its_writer_shipped_the_newest_entries(writer):
    bucket = Bucket()
    bucket.log(1, 3, node="n1")
    bucket.log(4, 6, node="n2")
    del bucket.objects[bucket.log(1, 1, shard=2, node=writer)]
    after_gap = bucket.log(2, 2, shard=2, node=writer)
    hidden = hidden_from_restore(replace(bucket.catalog(), mapped=[1]), {1: bucket.source()}, [])
    assert hidden == ({1: after_gap} if writer == "n2" else {})
