"""Tests that a recovery of the system shard keeps the removals that a survivor or the archive knows."""

import pytest

from cluster.ids import SYSTEM_SHARD
from tests.node.core.recoveries import recover
from tests.node.core.replicas.losses import lose
from tests.node.core.world import World
from tests.node.restore.split_cluster import Cluster


@pytest.mark.parametrize("is_interrupted", [False, True])
@pytest.mark.parametrize(("protocol", "is_kept"), [(9, True), (8, False)])
def test_removals_outlast_the_end_of_the_log_once_every_node_can_apply_them(protocol, is_kept, is_interrupted):
    world = World(registry=True)
    world.start("a", protocol=protocol)
    world.tell_system("access", {"do": "add_authority", "name": "acme"})
    world.tell_system("access", {"do": "grant", "principal": "ann@acme", "role": 2})
    world.run(500)
    survivor = world.nodes["n1"].core

    world.cut_off("n1")
    world.run(3_000)
    world.tell_system_at("n2", "access", {"do": "revoke", "principal": "ann@acme", "role": 2})
    world.tell_system_at("n2", "access", {"do": "revoke_tokens", "principal": "ann@acme"})
    world.tell_system_at("n2", "delete_space", {"space": "tally"})
    world.run(500)
    assert survivor.metadata_sync.take(world.nodes["n2"].core.metadata.current)  # as from a peer
    lose(world, "n2", "n3")

    if is_interrupted:
        recover(world, "n2", "n3", steps=2)  # shard 0 continues, but has not recorded that
        for number in range(5):  # the recovered log overtakes the survivor's copy of the metadata
            world.tell_system_at("n1", "placement", {"frozen": number % 2 == 0})
        assert (survivor.metadata.current.recoveries, len(survivor.metadata.current.access.grants)) == ((), 1)

    recover(world, "n2", "n3")
    after = survivor.metadata.current
    assert after.recoveries
    assert [not after.access.grants, bool(after.access.revocations), not after.spaces] == [is_kept] * 3


@pytest.mark.slow
@pytest.mark.parametrize(("knows_gap", "left"), [(False, ["ann@acme", "eve@acme"]), (True, ["eve@acme"])])
def test_revocations_after_a_gap_in_the_archive_are_kept(knows_gap, left):
    cluster = Cluster()
    world, survivor = cluster.world, cluster.world.nodes["n1"].core

    def change(do, **fields):
        world.tell_system_at("n2", "access", {"do": do, **fields})
        cluster.store.run(300)

    world.tell_system_at("n2", "require", {"protocol": 9})
    change("add_authority", name="acme")
    for user in ("ann", "bob", "eve"):
        change("grant", principal=f"{user}@acme", role=2)
    cluster.isolate("n1")
    before = cluster.last(SYSTEM_SHARD)
    change("revoke", principal="ann@acme", role=2)
    gap = cluster.last(SYSTEM_SHARD)
    if knows_gap:
        survivor.metadata_sync.take(world.nodes["n2"].core.metadata.current)
    change("revoke", principal="bob@acme", role=2)
    lose(world, "n2", "n3")
    cluster.drop(lambda part: part.shard == SYSTEM_SHARD and before < part.last <= gap)

    plan = recover(world, "n2", "n3", store=cluster.store)
    assert plan.shards[0].kept[1] <= before
    assert [each.principal for each in survivor.metadata.current.access.grants] == left
