"""Tests restores from archives that have only parts of nested splits."""

from __future__ import annotations

import pytest

from cluster.ids import SYSTEM_SHARD, ShardId
from cluster.node.restore.catalog.catalog import Archive, read_catalog
from cluster.shard.archive.names import BASES
from cluster.shard.map.hashing import key_hash
from tests.node.core.recoveries import recover
from tests.node.core.replicas.losses import lose as lose_nodes
from tests.node.core.replicas.moved_child import AT, CHILD, PARENT
from tests.node.restore.archives import forget_bases
from tests.node.restore.split_cluster import (
    HIGH,
    LOW,
    MIDDLE,
    Cluster,
    _one_release_and_no_old_nodes,  # noqa: F401
    child_on_lost_nodes,
)

pytestmark = pytest.mark.slow

GRANDCHILD = ShardId(3)


def test_a_range_that_only_its_grandparent_covers_is_reported() -> None:
    cluster = Cluster(base_commands=4)
    last, split_ms = cluster.last(), cluster.world.wall_ms
    cluster.split()
    cluster.add(8, HIGH)
    cluster.split(CHILD, key_hash("tally", HIGH))
    cluster.add(9, *[MIDDLE] * 4)
    cluster.store.run(1_500)
    cluster.lose_after(PARENT, last)
    forget_bases(cluster.store, GRANDCHILD)
    for base, _, _ in cluster.store.bases(CHILD)[:-1]:
        del cluster.store.objects[base.end]
    plan = cluster.plan(latest=True)
    assert plan.sources[GRANDCHILD].last == last
    assert plan.catalog.before_gaps[GRANDCHILD] <= split_ms


def test_a_gap_before_the_target_time_is_reported_for_the_parent_of_an_undone_child() -> None:
    cluster = Cluster()
    last, split_ms = cluster.last(), cluster.world.wall_ms
    cluster.split()
    cluster.add(8, HIGH)
    at_ms = cluster.world.wall_ms
    cluster.store.run(100)
    cluster.add(9, HIGH)
    cluster.split(CHILD, key_hash("tally", HIGH))
    cluster.lose_after(PARENT, last)
    cluster.drop(lambda part: part.shard > PARENT)
    plan = cluster.plan(at_ms=at_ms)
    assert [each.shard for each in plan.others] == [PARENT]
    assert plan.catalog.before_gaps[PARENT] <= split_ms


def test_a_recovered_child_falls_back_to_its_split_if_its_first_timeline_is_not_archived() -> None:
    cluster = Cluster(base_commands=4)
    cluster.split()
    lose_nodes(cluster.world, "n1", "n3")
    recover(cluster.world, "n1", "n3", dated=True)
    cluster.store.run(2_000)
    cluster.split(CHILD, key_hash("tally", HIGH))
    cluster.add(9, *[MIDDLE] * 4)
    cluster.store.run(1_500)
    forget_bases(cluster.store, cluster.plan().others[-1].shard)
    for base, _, _ in sorted(cluster.store.bases(CHILD))[:-1]:
        del cluster.store.objects[base.end]
    cluster.drop(lambda part: part.shard > PARENT)
    assert cluster.restored(before_gaps=True) == [[7], [7]]


def test_a_child_without_data_comes_from_the_newest_base_that_covers_it() -> None:
    cluster = Cluster(base_commands=4)
    last = cluster.last()
    cluster.split(at=key_hash("tally", HIGH) + 1)
    lose_nodes(cluster.world, "n1", "n3")
    recover(cluster.world, "n1", "n3", dated=True)
    cluster.store.run(2_000)
    cluster.add(8, *[HIGH] * 4)
    cluster.store.run(1_500)
    cluster.store.refuses = lambda name: name.startswith(BASES)
    cluster.split()
    forget_bases(cluster.store, CHILD)
    cluster.drop(lambda part: part.shard != SYSTEM_SHARD and part.last > last)
    assert cluster.restored(latest=True) == [[7], [7, 8, 8, 8, 8]]


def test_a_base_counts_even_if_the_split_is_in_the_log_of_an_unknown_shard() -> None:
    cluster = Cluster()
    ends = {shard: cluster.last(shard) for shard in (SYSTEM_SHARD, PARENT)}
    cluster.split()
    cluster.add(8, HIGH)
    cluster.split(CHILD, key_hash("tally", HIGH))
    for shard, last in ends.items():
        cluster.lose_after(shard, last)
    forget_bases(cluster.store, CHILD)
    assert cluster.restored(latest=True) == [[7], [7, 8]]
    assert cluster.plan().unverified


def test_commands_of_a_parent_that_only_its_recovered_child_has_archived_are_reported() -> None:
    cluster = Cluster(nodes=5)
    last = cluster.last()
    cluster.add(8, LOW)
    child_on_lost_nodes(cluster)
    recover(cluster.world, "n3", "n4", "n5", store=cluster.store)
    cluster.store.run(3_000)
    cluster.lose_after(PARENT, last)
    assert [(row.shard, row.commands) for row in cluster.plan(latest=True).left_out] == [(CHILD, 1)]


def test_a_split_stays_if_only_its_copy_in_a_later_timeline_is_cut() -> None:
    cluster = Cluster()
    cluster.split()
    last = cluster.last()
    lose_nodes(cluster.world, "n1", "n3")
    recover(cluster.world, "n1", "n3", dated=True)
    cluster.store.run(2_000)
    catalog = read_catalog(Archive(cluster.store, ""))
    assert len(catalog.divisions[CHILD]) == 2
    catalog = catalog.with_cuts(catalog.cuts_to_end(PARENT, catalog.timelines[PARENT, 0].lineage, last))
    assert CHILD in catalog.sources()[0]


@pytest.mark.parametrize("behind", [SYSTEM_SHARD, PARENT])
def test_a_lost_split_that_was_repeated_at_the_same_hash_is_restored(behind: ShardId) -> None:
    cluster = Cluster()
    cluster.isolate("n1")
    cluster.split()
    cluster.add(8, HIGH)
    lose_nodes(cluster.world, "n2", "n3")
    recover(cluster.world, "n2", "n3", dated=True)
    cluster.store.run(2_000)
    cluster.world.tell_system_at("n1", "split", {"shard": PARENT, "at": AT})
    cluster.store.run(2_000)
    cluster.add(9, HIGH, at="n1")
    cluster.drop(lambda part: part.shard == behind and part.timeline)
    for base, _, _ in cluster.store.bases(behind):
        if base.timeline:
            del cluster.store.objects[base.end]
    assert cluster.restored(latest=True) == [[7], [7, 9]]
