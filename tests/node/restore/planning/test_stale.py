"""Tests which source `--latest` chooses for a child that has archived nothing, if its parent was recovered."""

from __future__ import annotations

import pytest

from cluster.ids import SYSTEM_SHARD
from cluster.shard.archive.names import BASES
from cluster.shard.map.hashing import key_hash
from tests.node.core.moving import move
from tests.node.core.recoveries import recover
from tests.node.core.replicas.losses import lose as lose_nodes
from tests.node.core.replicas.moved_child import CHILD, PARENT
from tests.node.restore.archives import forget_bases
from tests.node.restore.split_cluster import (
    HIGH,
    LOW,
    Cluster,
    _one_release_and_no_old_nodes,  # noqa: F401
)

pytestmark = pytest.mark.slow


@pytest.mark.parametrize("has_narrow_base", [False, True])
def test_a_stale_copy_does_not_replace_the_log_from_which_it_forked(*, has_narrow_base: bool) -> None:
    cluster = Cluster(nodes=4)
    world, store = cluster.world, cluster.store
    move(world, "n1", "n4")
    cluster.erase(HIGH)
    before = cluster.last()
    cluster.add(8, HIGH)
    at_ms, delayed = world.wall_ms, dict(store.objects)
    cluster.split()
    lose_nodes(world, "n2", "n3", "n4")
    cluster.lose_after(PARENT, before)
    store.refuses = lambda name: not has_narrow_base and name.startswith(f"{BASES}{PARENT:05d}")
    recover(world, "n2", "n3", "n4", store=store)
    cluster.add(9, LOW, at="n1")
    store.run(2_000)
    store.objects |= delayed
    forget_bases(store, CHILD)
    cluster.drop(lambda part: part.shard == CHILD)
    assert cluster.restored(latest=True, before_gaps=True) == [[7, 9], [7, 8]]
    assert cluster.plan(latest=True, before_gaps=True).catalog.before_gaps[CHILD] <= at_ms


@pytest.mark.parametrize(("proof", "numbers"), [("command", [7, 9]), ("split", [7])])
def test_abandoned_commands_stay_out_of_a_range_that_the_recovered_shard_has_owned(proof: str, numbers: list[int]) -> None:
    cluster = Cluster()
    cluster.isolate("n2")
    cluster.add(8, HIGH, at="n1")
    lose_nodes(cluster.world, "n1", "n3")
    cluster.store.refuses = lambda name: name.startswith(BASES)
    recover(cluster.world, "n1", "n3", dated=True)
    cluster.store.run(2_000)
    if proof == "command":
        cluster.add(9, HIGH)
    else:
        cluster.split(at=key_hash("tally", HIGH) + 1)
    last = cluster.plan().sources[PARENT].last
    cluster.split()
    cluster.drop(lambda part: part.shard >= PARENT and part.timeline and part.last > last)
    assert cluster.restored(latest=True, before_gaps=True) == [[7], numbers]


def test_the_name_of_a_base_is_enough_to_report_a_stale_range() -> None:
    cluster = Cluster(nodes=4)
    world, store = cluster.world, cluster.store
    move(world, "n1", "n4")
    store.run(300)
    before, system, split_ms = cluster.last(), cluster.last(SYSTEM_SHARD), world.wall_ms
    cluster.split()
    lose_nodes(world, "n2", "n3", "n4")
    cluster.lose_after(PARENT, before)
    store.refuses = lambda name: name.startswith(BASES)
    recover(world, "n2", "n3", "n4", store=store)
    cluster.add(9, LOW, at="n1")
    store.run(2_000)
    assert not cluster.plan().catalog.before_gaps
    cluster.drop(lambda part: part.shard == CHILD or (part.shard == SYSTEM_SHARD and (part.timeline or part.last > system)))
    forget_bases(store, CHILD)  # deletes only `end`
    assert 0 < cluster.plan().catalog.before_gaps[PARENT] <= split_ms
    for name in store.names(f"{BASES}{CHILD:05d}"):
        del store.objects[name]
    assert not cluster.plan().catalog.before_gaps


def test_a_base_of_a_child_that_was_loaded_from_the_same_log_does_not_prove_the_range_of_the_parent() -> None:
    cluster = Cluster(nodes=4, base_commands=2)
    world, store = cluster.world, cluster.store
    move(world, "n1", "n4")
    store.run(1_500)
    before, system = cluster.last(), cluster.last(SYSTEM_SHARD)
    store.refuses = lambda name: name.startswith(BASES)
    cluster.split()
    lose_nodes(world, "n2", "n3", "n4")
    cluster.lose_after(PARENT, before)
    cluster.drop(lambda part: part.shard == CHILD)
    store.refuses = lambda name: False
    recover(world, "n2", "n3", "n4", store=store, dated=True)
    written_ms = world.wall_ms
    cluster.add(8, HIGH, at="n1")
    cluster.add(8, LOW, at="n1")
    at_ms = world.wall_ms - 1
    cluster.add(9, LOW, HIGH, HIGH, at="n1")
    store.run(3_000)
    cluster.drop(lambda part: part.shard == CHILD)
    for base, _, _ in store.bases(PARENT):
        if base.timeline:
            del store.objects[base.end]
    for base, _, _ in sorted(store.bases(CHILD))[:-1]:
        del store.objects[base.end]
    plans = [cluster.plan(at_ms=at_ms)]
    cluster.drop(lambda part: part.shard == SYSTEM_SHARD and (part.timeline or part.last > system))
    forget_bases(store, SYSTEM_SHARD, system)
    forget_bases(store, CHILD)  # only its name still shows the child
    plans.append(cluster.plan())
    assert [0 < plan.catalog.before_gaps.get(PARENT, 0) <= written_ms for plan in plans] == [True, True]
