"""Tests for the hash ranges that the bases in an archive prove."""

from cluster.node.restore.planning.ownership import ProvenRanges
from cluster.raft.lineage import UNFORKED, Lineage
from tests.node.restore.catalog.buckets import Bucket


def test_a_base_proves_exactly_its_range_and_only_for_its_timeline():
    bucket = Bucket()
    bucket.base(3, 3, ends=100)
    proven = ProvenRanges(bucket.catalog())
    assert [proven.has_owned(UNFORKED, 50, end) for end in (99, 100, 101)] == [True, True, False]
    assert not proven.has_owned(Lineage((5,)), 50, 99)
