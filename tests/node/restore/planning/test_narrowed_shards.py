"""Tests for a shard whose newest base has only a part of its former range, while the archive has nothing of its child."""

from types import SimpleNamespace

import pytest

from cluster.node.restore.catalog.catalog import Archive
from cluster.node.restore.planning.gaps import end_ranges_before_gaps
from cluster.node.restore.planning.latest_sources import newest_sources
from cluster.node.restore.planning.salvage import salvage
from cluster.node.restore.planning.sources import ArchivedRanges
from cluster.shard.map.hashing import HASH_SPACE
from cluster.shard.model.cluster_metadata import ClusterMetadata
from tests.node.restore.catalog.buckets import CLUSTER, NOON_MS, Bucket
from tests.node.restore.planning.layouts import map_with

HALF = HASH_SPACE // 2
RANGES = {1: (0, HALF), 2: (HALF, HASH_SPACE)}
SYSTEM = SimpleNamespace(metadata=ClusterMetadata(shard_map=map_with(RANGES)), ranges=RANGES)


@pytest.fixture
def bucket():
    """Shard 1 has all hashes in its base at 3, and half of them in its base at 9. Its log continues from there to 12."""
    bucket = Bucket()
    bucket.base(1, 1, shard=0, ends=0)
    bucket.base(3, 3)
    bucket.base(9, 9, ends=HALF)
    bucket.log(10, 12)
    return bucket


def test_the_newest_source_covers_only_the_range_of_its_base(bucket):
    (newest,) = newest_sources(bucket.catalog(), SYSTEM, before_gaps=False)
    assert (newest.history.shard, newest.source, newest.end, newest.has_gap) == (1, bucket.source(), HALF, False)


def test_a_shard_keeps_its_entries_if_an_older_base_covers_its_child(bucket):
    bucket.base(1, 1)  # the only full base that is followed by a gap
    bucket.log(4, 9)
    catalog = end_ranges_before_gaps(bucket.catalog(), SYSTEM, latest=False)
    source = catalog.sources()[0][1]
    assert (source.point, source.last, list(catalog.before_gaps)) == (3, 12, [2])


def test_a_salvage_reports_only_the_range_that_it_takes_from_before_a_gap(bucket):
    catalog, layout = salvage(Archive(bucket, CLUSTER), bucket.catalog(), SYSTEM)
    assert [(each.shard, each.start, each.end) for each in layout.shards] == [(1, 0, HALF), (3, HALF, HASH_SPACE)]
    assert (layout.salvaged, catalog.before_gaps) == ({1: (0, 12), 3: (0, 3)}, {3: NOON_MS})


def test_the_entries_before_a_fork_are_a_source_only_if_reshipped_ones_are_wanted():
    bucket = Bucket()
    bucket.base(3, 3)
    bucket.log(4, 9, recovered=(7,))
    ranges = ArchivedRanges(bucket.catalog(), RANGES)
    for reshipped in (True, False):
        ends = [source.last for _, source in ranges.histories(1, None, earlier=True, reshipped=reshipped)]
        assert (6 in ends) == reshipped
