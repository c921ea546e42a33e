"""Tests for finding the shards whose sources end before what a recorded recovery or restore has kept."""

import pytest

from cluster.node.restore.catalog.catalog import Catalog
from cluster.node.restore.planning.recorded import short_of_records
from cluster.raft.lineage import UNFORKED, Lineage
from cluster.shard.map.recoveries import RESTORED_BY, RecoveredShard, Recovery
from cluster.shard.model.cluster_metadata import ClusterMetadata
from tests.node.restore.planning.layouts import archived, layout_of


def record(at_s, kept, by="ann"):
    return Recovery(at_s * 1000, by, "restored from the archive of cluster 00ff", (), (RecoveredShard(1, "n1", 1, kept, kept),))


@pytest.mark.parametrize(
    ("records", "lineage", "short"),
    [
        ([], UNFORKED, {}),
        ([record(100, 10)], UNFORKED, {}),
        ([record(100, 11)], UNFORKED, {1: ""}),
        ([record(100, 11, RESTORED_BY)], UNFORKED, {1: "00ff"}),
        ([record(100, 11), record(200, 10)], UNFORKED, {}),
        ([record(100, 11)], Lineage((5,), (150,)), {}),
        ([record(100, 11), record(200, 12)], Lineage((5,), (150,)), {1: ""}),
    ],
)
def test_a_source_must_reach_what_the_records_since_the_start_of_its_timeline_have_kept(records, lineage, short):
    layout = layout_of({1: (0, 100)}, *archived(1, 0, 100, 10, lineage))
    metadata = ClusterMetadata(shard_map=layout.shard_map, recoveries=tuple(records))
    assert short_of_records(Catalog(), layout, metadata) == short
