"""Tests for the retention of recovery records."""

from __future__ import annotations

import pytest

from cluster.shard.map.recoveries import RECOVERIES_KEPT_MAX, recorded_system_replica
from cluster.shard.model.cluster_metadata import ClusterMetadata
from cluster.shard.system.recoveries import Recover, Row, decide


@pytest.mark.parametrize(("log_version", "oldest", "system_replica"), [(3, 5, 0), (4, 2, 2)])
def test_the_last_record_of_the_system_shard_is_kept_from_log_version_4(log_version, oldest, system_replica) -> None:
    metadata, shards = ClusterMetadata(protocol=log_version), [0, 0, *[1] * (RECOVERIES_KEPT_MAX + 2)]
    for number, shard in enumerate(shards, 1):
        metadata = decide(Recover("operator", "test", (), (Row(shard, "n1", number, 7, 7),)), metadata, now_ms=number)
    assert [each.at_ms for each in metadata.recoveries] == [oldest, *range(6, len(shards) + 1)]
    assert recorded_system_replica(metadata.recoveries) == system_replica
