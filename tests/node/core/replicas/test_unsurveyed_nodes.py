"""Tests for how a node decides from the cluster metadata that a recovery has missed it."""

import pytest
from msgspec.structs import replace

from cluster.node.core.replicas.missed_recovery import follows_unknown_recovery, missed_recovery, why_stopped
from cluster.shard.map.recoveries import RecoveredShard, Recovery
from cluster.shard.model.cluster_metadata import ClusterMetadata
from cluster.shard.recovery.sources import TERMS_SKIPPED

ROW = RecoveredShard(0, "n1", 1_000_000, 9, 9)
RECOVERY = Recovery(0, "me", "a fire", ("n2", "n3"), (ROW,))
KNOWN, OFFERED = ClusterMetadata(4), ClusterMetadata(5, recoveries=(RECOVERY,), next_shard=100_000)

CASES = {
    "no node is fenced": ({}, (), True),
    "one node is fenced": ({}, ("n2",), True),
    "all nodes are fenced": ({}, ("n2", "n3"), False),
    "stale metadata": ({"version": 4}, (), False),
    "an old release": ({"next_shard": 0}, (), False),
    "the node is among the lost": ({"recoveries": (replace(RECOVERY, lost=("n4",)),)}, (), False),
    "another shard": ({"recoveries": (replace(RECOVERY, shards=(replace(ROW, shard=1),)),)}, (), False),
    "a later recovery without a loss": ({"recoveries": (RECOVERY, replace(RECOVERY, lost=()))}, (), True),
    "a later recovery that surveyed the node": ({"recoveries": (RECOVERY, replace(RECOVERY, lost=("n5",)))}, ("n5",), False),
}


@pytest.mark.parametrize(("offered", "fenced", "is_missed"), CASES.values(), ids=CASES)
def test_a_node_was_missed_if_it_has_not_fenced_the_nodes_of_a_new_recovery(offered, fenced, is_missed):
    offered = replace(OFFERED, **offered)

    assert missed_recovery(KNOWN, offered, "n4", set(fenced)) == (RECOVERY if is_missed else None)
    assert missed_recovery(replace(offered, version=3), offered, "n4", set(fenced)) is None


def test_a_missed_node_tells_the_operator_how_to_remove_it():
    assert "moot node decommission n4" in why_stopped("n4", RECOVERY)


@pytest.mark.parametrize(
    ("term", "replica", "expected"), [(TERMS_SKIPPED, 1_000_000, True), (TERMS_SKIPPED, 3, False), (9, 1_000_000, False)]
)
def test_skipped_terms_reveal_a_recovery_until_one_with_a_later_replica_is_recorded(term, replica, expected):
    assert follows_unknown_recovery(0, term, 1, replica, OFFERED) == expected
