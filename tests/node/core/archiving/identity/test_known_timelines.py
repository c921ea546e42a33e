"""Tests that the shard map and recorded recoveries account for exactly the shards and lineages of the cluster's archive."""

from msgspec.structs import replace

from cluster.node.core.archiving.identity.known_timelines import KnownHistory
from cluster.shard.archive.names import DAY_MS, day_of
from cluster.shard.map.hashing import HASH_SPACE
from cluster.shard.map.map import MapState, Shard, Split
from cluster.shard.map.recoveries import Recovery
from cluster.shard.model.cluster_metadata import ClusterMetadata

NOW_MS = 1_800_000_000_000
TODAY, TOMORROW = day_of(NOW_MS), day_of(NOW_MS + DAY_MS)
MAP = MapState(1, 1, (Shard(0, 0, 0, 1, ()), Shard(1, 0, HASH_SPACE, 1, ())))
RECOVERED = ClusterMetadata(recoveries=(Recovery(NOW_MS, "operator", "fire", ("n2",), ()),))


def test_a_child_is_known_once_its_split_is_planned() -> None:
    assert not KnownHistory.of(MAP, ClusterMetadata()).has_shard(2, TODAY)
    known = KnownHistory.of(replace(MAP, splits=(Split(1, 5, 2),)), ClusterMetadata())
    assert (known.has_shard(2, TODAY), known.planned) == (True, {2})


def test_a_recovery_explains_the_ids_that_it_skipped() -> None:
    known = KnownHistory.of(MAP, replace(RECOVERED, next_shard=100))
    assert (known.has_shard(99, TOMORROW), known.has_shard(100, TODAY)) == (True, False)


def test_a_recovery_that_skipped_no_ids_explains_only_earlier_objects() -> None:
    known = KnownHistory.of(MAP, RECOVERED)
    assert (known.has_shard(2, TODAY), known.has_shard(2, TOMORROW)) == (True, False)


def test_a_timeline_needs_a_recovery_from_the_same_time() -> None:
    timelines = (0, 1, NOW_MS // 1000 + 60, (NOW_MS + 2 * DAY_MS) // 1000)
    assert list(map(KnownHistory.of(MAP, ClusterMetadata()).has_timeline, timelines)) == [True, False, False, False]
    assert list(map(KnownHistory.of(MAP, RECOVERED).has_timeline, timelines)) == [True, True, True, False]


def test_timelines_are_known_only_once_every_leader_has_confirmed_one() -> None:
    def timelines(*restorable):
        return KnownHistory.of(MAP, RECOVERED, restorable).timelines

    assert timelines((0, 0), (1, 7), (9, 0)) == {0: 0, 1: 7}
    assert timelines((0, 0), (9, 0)) == timelines((1, 7)) == timelines((0, 0), (1, 0), (1, 7)) == {}
