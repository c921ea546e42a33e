"""Tests that deployed code remains available after the nodes that first stored it are gone."""

from __future__ import annotations

import pytest

from cluster.foundation.session.operations import Kind
from cluster.node.admin.drain import _empty_nodes
from cluster.shard.map.nodes import MembershipState
from cluster.shard.model.code import deployments
from cluster.shard.storage.engine import Batch, Family
from cluster.shard.system.program import bundle_hash
from tests.node.core.moving import move
from tests.node.core.tally import BUNDLE
from tests.node.core.world import SHORT_LOGS, Client, World, tallies

pytestmark = pytest.mark.slow


def _with_old_code() -> tuple[World, Client]:
    """Document `a` has code that the timeline has forgotten, and only a snapshot can bring it to another node."""
    world, client = tallies("a", nodes=3, shards=1, compaction=SHORT_LOGS, registry=True)
    for version in range(2, deployments.DEPLOYMENTS_KEPT_MAX + 2):
        client.deploy("tally", b"tally %d" % version)
    client.create("b")
    for _ in range(100):
        client.insist(Kind.SEND, "b", "add", {"amount": 1})
    world.run(12_000)
    return world, client


@pytest.mark.parametrize("restarts", [False, True])
def test_a_new_replica_gets_the_code_of_its_documents_that_no_timeline_names(
    restarts: bool, monkeypatch: pytest.MonkeyPatch
) -> None:
    """All nodes that originally had the code may be replaced."""
    monkeypatch.setattr(deployments, "DEPLOYMENTS_KEPT_MAX", 2)
    world, client = _with_old_code()
    new = world.join("n4", client)
    with monkeypatch.context() as patch:
        if restarts:
            patch.setattr(new.core.code.bundles, "collect", lambda *_: None)  # it does not get so far
        move(world, "n3", "n4")
    if restarts:
        assert new.core.code.bundles.get(bundle_hash(BUNDLE)) is None
        new.crash()
        new.boot()
    world.run(3_000)
    assert new.core.code.bundles.get(bundle_hash(BUNDLE)) == BUNDLE


def test_a_new_replica_gets_the_code_that_only_its_history_names(monkeypatch: pytest.MonkeyPatch) -> None:
    """Without it nobody could replay such a document, or see it as it was."""
    monkeypatch.setattr(deployments, "DEPLOYMENTS_KEPT_MAX", 2)
    world, client = tallies("a", nodes=3, shards=1, compaction=SHORT_LOGS, registry=True)
    versions = [BUNDLE, *(b"tally %d" % version for version in range(2, 5))]
    for bundle in versions[1:]:
        client.deploy("tally", bundle)
        for _ in range(30):
            client.insist(Kind.SEND, "a", "add", {"amount": 1})
    world.run(12_000)
    new = world.join("n4", client)
    move(world, "n3", "n4")
    world.run(3_000)
    assert [new.core.code.bundles.get(bundle_hash(bundle)) for bundle in versions] == versions


def _leaving() -> tuple[World, Client]:
    """n4 holds no replica, and is being decommissioned."""
    world, client = tallies("a", nodes=3, shards=1, registry=True)
    world.join("n4", client)
    for version in range(2, 30):
        client.deploy("tally", b"tally %d" % version)
    assert client.decide("node", do="standing", node="n4", standing=MembershipState.DECOMMISSIONING).failure is None
    world.run(4_000)
    assert _empty_nodes(client.node.core) == ["n4"]
    return world, client


def test_a_node_is_removed_only_when_the_others_have_the_code() -> None:
    """New nodes fetch bundles one at a time."""
    world, client = _leaving()
    new = world.join("n5", client)
    world.run(1_000)
    assert not all(map(new.core.code.bundles.get, new.core.metadata.codes))
    world.run_until(lambda: _empty_nodes(client.node.core) == ["n4"])
    assert all(map(new.core.code.bundles.get, new.core.metadata.codes))


def test_code_that_no_node_has_blocks_no_removal() -> None:
    world, client = _leaving()
    batch = Batch()
    batch.delete(Family.BUNDLES, bundle_hash(b"tally 2"))
    for node in world.nodes.values():
        node.engine.write(batch)
    world.join("n5", client)
    world.run(7_000)
    for _ in range(30):
        assert _empty_nodes(client.node.core) == ["n4"]
        world.run(100)


def test_a_node_that_died_while_it_fetched_code_blocks_no_removal() -> None:
    world, client = _leaving()
    new = world.join("n5", client)
    world.run(1_000)
    new.crash()
    world.run_until(lambda: _empty_nodes(client.node.core) == ["n4"])
