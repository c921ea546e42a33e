"""Tests that a recovery of the system shard keeps the removals that a survivor knows, although no surviving log has them."""

import pytest

from tests.node.core.recoveries import recover
from tests.node.core.replicas.losses import lose
from tests.node.core.world import World


@pytest.mark.parametrize(("protocol", "is_kept"), [(9, True), (8, False)])
def test_removals_outlast_the_end_of_the_log_once_every_node_can_apply_them(protocol, is_kept):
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

    recover(world, "n2", "n3")
    after = survivor.metadata.current
    assert after.recoveries
    assert [not after.access.grants, bool(after.access.revocations), not after.spaces] == [is_kept] * 3
