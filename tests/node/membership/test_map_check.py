"""Tests for the evidence that the nodes of a cluster have different shard maps."""

from types import SimpleNamespace

from cluster.node.membership.map_check import MapCheck
from tests.node.membership.registries import core_with


def core_holding(starts):
    """Return a core whose map has shard n start at the byte n. starts: where each of its replicas starts."""
    core = core_with()
    shards = [SimpleNamespace(shard=shard, start=bytes([shard])) for shard in (1, 2, 3, 4)]
    core.metadata.current = SimpleNamespace(shard_map=SimpleNamespace(shards=shards))
    core.replicas = {shard: SimpleNamespace(shard=SimpleNamespace(start=bytes([start]))) for shard, start in starts.items()}
    return core


def test_replicas_that_start_at_other_keys_than_the_map_says_are_a_conflict():
    assert MapCheck(core_holding({1: 1, 3: 3}), dict).find_conflicts() == []
    assert MapCheck(core_holding({1: 1, 3: 9, 4: 0}), lambda: {"n2": "shard_count differs"}).find_conflicts() == [
        "shard_count differs",
        "n1 disagrees with the cluster's map on the keys of shards 3, 4",
    ]


def test_conflicts_are_logged_whenever_they_change(caplog):
    states = [{}, {"n2": "a"}, {"n2": "a"}, {"n3": "b", "n2": "a"}, {}, {"n2": "a"}]
    check = MapCheck(core_holding({}), iter(states).__next__)
    for _ in states:
        check.find_conflicts()
    assert [record.args["why"] for record in caplog.records] == ["a", "a; b", "a"]
