"""Tests that `--latest` prefers a child whose split is not archived to the abandoned shards in its range."""

from __future__ import annotations

import pytest

from cluster.ids import SYSTEM_SHARD, LogIndex, ShardId, Term
from cluster.node.restore.catalog.catalog import Archive, read_catalog
from cluster.raft.lineage import Lineage
from cluster.raft.messages import Run
from cluster.shard.archive.logs import decode_log, encode_log, part_of
from cluster.shard.archive.names import LOGS, parse_base_name
from cluster.shard.map.hashing import key_hash
from tests.node.core.recoveries import recover
from tests.node.core.replicas.losses import lose as lose_nodes
from tests.node.core.replicas.moved_child import AT, CHILD, PARENT
from tests.node.restore.archives import forget_bases
from tests.node.restore.split_cluster import (
    HIGH,
    Cluster,
    _one_release_and_no_old_nodes,  # noqa: F401
)

pytestmark = pytest.mark.slow
HIGH_HASH = key_hash("tally", HIGH)


def repeated_split(*, is_mapped: bool = True, is_nested: bool = False) -> Cluster:
    """Abandon a child that has the number 8, and repeat its split.

    is_mapped: whether the archived shard map has the abandoned child.
    is_nested: whether the abandoned child has split too.
    """
    cluster = Cluster()
    cluster.isolate("n2")
    before = cluster.last(SYSTEM_SHARD)
    cluster.world.tell_system_at("n1", "split", {"shard": PARENT, "at": AT})
    cluster.store.run(2_000)
    if is_nested:
        cluster.world.tell_system_at("n1", "split", {"shard": CHILD, "at": HIGH_HASH})
        cluster.store.run(2_000)
    cluster.add(8, HIGH, at="n1")
    lose_nodes(cluster.world, "n1", "n3")
    if not is_mapped:
        cluster.lose_after(SYSTEM_SHARD, before)
    recover(cluster.world, "n1", "n3", dated=True)
    cluster.store.run(2_000)
    cluster.add(9, HIGH)
    cluster.split()
    return cluster


def forget_recovery(cluster: Cluster) -> None:
    """Remove the new timelines of the parent and the system shard from the archive."""
    cluster.drop(lambda part: part.timeline and part.shard <= PARENT)
    for name in list(cluster.store.objects):
        if (base := parse_base_name(name)) and base.timeline and base.shard <= PARENT:
            del cluster.store.objects[name]


def youngest(cluster: Cluster) -> ShardId:
    return max(base.shard for base in map(parse_base_name, cluster.store.objects) if base)


@pytest.mark.parametrize(("is_mapped", "is_nested"), [(False, False), (True, True)])
def test_an_abandoned_child_does_not_hide_a_younger_one(*, is_mapped: bool, is_nested: bool) -> None:
    cluster = repeated_split(is_mapped=is_mapped, is_nested=is_nested)
    cluster.add(10, HIGH)
    forget_recovery(cluster)
    assert cluster.restored(latest=True) == [[7], [7, 9, 10]]
    assert youngest(cluster) not in [row.shard for row in cluster.plan(latest=True).left_out]
    assert cluster.restored() == [[7], [7, 8]]
    assert [(row.shard, row.commands, row.in_latest) for row in cluster.plan().left_out] == [(youngest(cluster), 1, True)]


@pytest.mark.extended
def test_the_younger_child_keeps_its_own_child() -> None:
    cluster = repeated_split()
    cluster.split(youngest(cluster), HIGH_HASH)
    cluster.add(10, HIGH)
    forget_recovery(cluster)
    forget_bases(cluster.store, youngest(cluster))
    assert cluster.restored(latest=True) == [[7], [7, 9, 10]]


@pytest.mark.extended
def test_an_abandoned_grandchild_does_not_limit_a_child_that_was_recovered_after_its_base() -> None:
    cluster = repeated_split(is_nested=True)
    forget_recovery(cluster)
    archive, child = Archive(cluster.store, ""), youngest(cluster)
    catalog = read_catalog(archive)
    source = catalog.sources()[0][child]
    fork = LogIndex(source.last + 1)
    recovered = Lineage((*source.lineage.forks, fork), (*source.lineage.timelines, source.lineage.timeline + 1))
    name = max(cluster.store.names(LOGS))
    piece = part_of(child, recovered, fork, fork), [Run(term=Term(1 << 40), first_index=fork, payloads=[b""])]
    cluster.store.objects[name] = encode_log("", 1, [*decode_log(name, cluster.store.objects[name], ""), piece])
    plan = cluster.plan(latest=True)
    assert plan.sources[plan.others[-1].shard].lineage == recovered
