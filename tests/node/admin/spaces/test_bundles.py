"""Tests for requesting code from a node that does not have it."""

import base64
from types import SimpleNamespace

import pytest

from cluster.errors import InvalidRequest, Unavailable
from cluster.ids import SYSTEM_SHARD
from cluster.node.admin.spaces.deployments import get_bundle
from cluster.shard.storage.engine import Batch, Family
from cluster.shard.system.program import bundle_hash
from tests.node.core.tally import BUNDLE
from tests.node.core.world import tallies

CODE = bundle_hash(BUNDLE)


def context_of(world, node):
    async def catch_up():
        world.reconnect()
        version = max(each.core.metadata.current.version for each in world.nodes.values())
        world.run_until(lambda: node.core.metadata.current.version >= version)

    return SimpleNamespace(core=node.core, system_document=SimpleNamespace(catch_up=catch_up))


async def test_deployed_code_is_unavailable_only_until_the_node_has_fetched_it():
    world, _ = tallies("a")
    node = world.nodes["n2"]
    batch = Batch()
    batch.delete(Family.BUNDLES, CODE)
    node.engine.write(batch)

    with pytest.raises(Unavailable, match="not on this node yet"):
        await get_bundle(context_of(world, node), {"code_hash": CODE})
    assert CODE in node.core.programs.missing, "the fetch does not wait for the prefetch"
    world.run_until(lambda: node.core.code.bundles.get(CODE) is not None)
    assert await get_bundle(context_of(world, node), {"code_hash": CODE}) == {"bundle": BUNDLE}


async def test_a_node_that_missed_a_deployment_does_not_deny_its_code():
    world, _ = tallies("a")
    leader = world.leader_of(SYSTEM_SHARD)
    node = world.others(leader)[0]
    newer = b"tally 2"
    world.cut_off(node.name)
    reply = world.client(leader.name).decide("deploy", space="newer", bundle=base64.b64encode(newer).decode())
    assert reply.failure is None
    assert not node.core.code.is_known(bundle_hash(newer))

    with pytest.raises(Unavailable, match="not on this node yet"):
        await get_bundle(context_of(world, node), {"code_hash": bundle_hash(newer)})


async def test_code_that_was_never_deployed_is_refused_and_not_fetched():
    world, _ = tallies("a")
    node = world.nodes["n2"]

    with pytest.raises(InvalidRequest, match="has no code"):
        await get_bundle(context_of(world, node), {"code_hash": bundle_hash(b"unknown")})
    assert not node.core.programs.missing
