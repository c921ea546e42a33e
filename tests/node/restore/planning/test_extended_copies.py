"""Tests for extending the source of a child's range with entries that only a later timeline of its parent has shipped."""

from cluster.node.restore.catalog.catalog import Archive
from cluster.node.restore.planning.sources import ArchivedRanges
from cluster.node.restore.planning.stale import StaleCopies
from cluster.shard.map.hashing import HASH_SPACE
from tests.node.restore.catalog.buckets import CLUSTER, Bucket


def test_a_source_grows_by_the_longest_run_of_entries_before_a_recovery():
    bucket = Bucket()
    bucket.base(3, 3)
    short = bucket.source()
    bucket.log(4, 5)
    bucket.log(4, 9, recovered=(8,))
    catalog = bucket.catalog()
    ranges = ArchivedRanges(catalog, {1: (0, HASH_SPACE)})
    stale = StaleCopies(Archive(bucket, CLUSTER), catalog, ranges)
    history, source = stale.extension(ranges.history(1, short), short, HASH_SPACE // 2, HASH_SPACE)
    assert (history.last_index, source.place) == (7, (0, 7))
