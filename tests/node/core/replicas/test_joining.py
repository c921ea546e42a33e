"""Tests for a node that joins later, which has no replica of shard 0 but needs all cluster metadata."""

from __future__ import annotations

import base64

import msgspec
import pytest

from cluster.errors import InvalidRequest
from cluster.foundation.session.operations import Kind
from cluster.ids import SYSTEM_SHARD, NodeId, ShardId
from cluster.node.core.deploy.metadata import read_metadata
from cluster.shard.map.map import MapState
from cluster.shard.map.nodes import MembershipState
from cluster.shard.messages.ready import MetadataReply
from cluster.shard.model.cluster_metadata import ClusterMetadata
from cluster.shard.placement.move import Action
from cluster.shard.storage.engine import Batch, Family
from tests.node.core.actors import Watcher, Writer
from tests.node.core.moving import KEY, SHARD, finish, followers, holders, leader_of, move
from tests.node.core.world import Client, SimulatedNode, World, tallies

N4 = NodeId("n4")


def grown() -> tuple[World, Client, SimulatedNode]:
    """Three nodes with one shard and a document, and a fourth node that joined."""
    world, client = tallies(KEY, nodes=3, shards=1, registry=True)
    return world, client, world.join("n4", client)


def decide(client: Client, channel: str, **fields: object) -> None:
    assert client.decide(channel, **fields).failure is None


def knows_as_much(world: World, node: SimulatedNode) -> bool:
    return all(other.core.metadata.current == node.core.metadata.current for other in world.nodes.values() if other.up)


def move_shard(world: World, shard: ShardId, leaving: str | None, joining: str | None) -> None:
    """Drive a move of any shard to its end."""
    old, new = (NodeId(name) if name is not None else None for name in (leaving, joining))

    def done() -> bool:
        leading = [node for node in world.holders(shard) if node.core.replicas[shard].serves]
        steps = [node.core.replica_set.changes.move_step(shard, old, new, world.now_ms) for node in leading[:1]]
        world.run(10)
        return [step.action for step in steps] == [Action.DONE]

    world.run_until(done)


def test_a_new_node_prefetches_all_code() -> None:
    """All nodes that have it may be replaced before somebody uses an old document again."""
    _, client, n4 = grown()
    world = n4.world
    (code_hash,) = client.node.core.metadata.codes
    world.run(1_000)
    assert n4.core.code.bundles.get(code_hash) == client.node.core.code.bundles.get(code_hash)
    batch = Batch()
    batch.put(Family.BUNDLES, code_hash, b"rotten")
    n4.engine.write(batch)
    n4.crash(lose_unsynced=False)
    n4.boot()
    world.run(1_000)
    assert n4.core.code.bundles.get(code_hash) == client.node.core.code.bundles.get(code_hash), (
        "and what is damaged comes again"
    )


def test_a_node_that_joined_holds_nothing_and_serves_everything_in_one_hop() -> None:
    world, _, n4 = grown()
    assert not n4.core.replicas
    client = world.client("n4")
    assert client.insist(Kind.SEND, KEY, "add", {"amount": 5}).failure is None
    assert msgspec.json.decode(client.insist(Kind.READ, KEY).payload)["numbers"][-1] == 5


def test_later_metadata_reaches_a_node_without_a_replica_of_the_system_shard() -> None:
    world, client, n4 = grown()
    decide(client, "deploy", space="later", bundle=base64.b64encode(b"tally 7").decode())
    world.run_until(lambda: n4.core.metadata.find_space("later") is not None)
    code = n4.core.metadata.space("later").code_hash
    world.run_until(lambda: n4.core.code.bundles.get(code) is not None)
    assert SYSTEM_SHARD not in n4.core.replicas
    assert world.client("n4").insist(Kind.CREATE, "x", space="later").failure is None


def test_a_document_of_a_later_space_is_served_by_the_node_that_joined() -> None:
    world, client, _ = grown()
    decide(client, "deploy", space="later", bundle=base64.b64encode(b"tally 7").decode())
    assert client.insist(Kind.CREATE, "x", space="later").failure is None
    move(world, followers(world)[0], None)
    move(world, followers(world)[0], "n4")
    move(world, leader_of(world).name, None)
    assert holders(world) == ["n4"]
    assert client.insist(Kind.SEND, "x", "add", {"amount": 3}, space="later").failure is None
    assert msgspec.json.decode(client.insist(Kind.READ, "x", space="later").payload)["numbers"][-1] == 3


def test_an_offline_node_catches_up_on_metadata() -> None:
    world, client, n4 = grown()
    n4.crash()
    decide(client, "deploy", space="later", bundle=base64.b64encode(b"tally 7").decode())
    decide(client, "node", do="standing", node="n4", standing=MembershipState.DRAINING)
    n4.boot()
    world.run_until(lambda: knows_as_much(world, n4))
    n4.crash(lose_unsynced=False)
    n4.boot()
    assert n4.core.metadata.find_space("later") is not None, "it is on its disk"


@pytest.mark.slow
def test_moves_to_a_node_that_joined_continue_under_load() -> None:
    world, _, _ = grown()
    writers = [Writer(world, KEY, number, 40) for number in range(2)]
    move(world, leader_of(world).name, "n4", [*writers, Watcher(world, KEY)])
    finish(world, writers)
    assert "n4" in holders(world)


def test_the_map_is_corrected_on_nodes_without_the_system_shard_too() -> None:
    world, _, n4 = grown()
    leaving = followers(world)[0]
    move(world, leaving, "n4")
    world.run_until(lambda: n4.core.routing.map.shard(SHARD).replica_on(N4) is not None)
    world.run_until(lambda: knows_as_much(world, n4))
    assert n4.core.routing.map.shard(SHARD).replica_on(NodeId(leaving)) is None


@pytest.mark.slow
def test_the_system_shard_moves_like_any_other() -> None:
    """Otherwise a first node could never be removed."""
    world, client, n4 = grown()
    move_shard(world, SYSTEM_SHARD, "n1", "n4")
    assert [node.name for node in world.holders(SYSTEM_SHARD)] == ["n2", "n3", "n4"]
    decide(client, "deploy", space="later", bundle=base64.b64encode(b"tally 7").decode())
    world.run_until(lambda: all(node.core.metadata.find_space("later") for node in world.nodes.values()))
    world.run_until(lambda: n4.core.routing.map.shard(SYSTEM_SHARD).replica_on(NodeId("n1")) is None)
    world.run_until(lambda: knows_as_much(world, n4))
    world.nodes[NodeId("n2")].crash()
    decide(client, "deploy", space="last", bundle=base64.b64encode(b"tally 8").decode())
    world.run_until(lambda: all(node.core.metadata.find_space("last") for node in world.nodes.values() if node.up))


def test_every_node_follows_the_registry() -> None:
    world, client, n4 = grown()
    first = world.nodes[NodeId("n2")]
    world.run_until(lambda: sorted(first.core.peers) == ["n1", "n3", "n4"])
    assert sorted(n4.core.peers) == ["n1", "n2", "n3"]
    decide(client, "node", do="standing", node="n4", standing=MembershipState.DECOMMISSIONING)
    decide(client, "node", do="standing", node="n4", standing=MembershipState.REMOVED)
    world.run_until(lambda: sorted(first.core.peers) == ["n1", "n3"])
    world.run_until(lambda: n4.core.metadata.current.nodes[-1].standing is MembershipState.REMOVED)
    with pytest.raises(InvalidRequest):
        leader_of(world).core.replica_set.changes.move_step(SHARD, followers(world)[0], N4, world.now_ms)  # type: ignore[arg-type]


@pytest.mark.parametrize(
    "encoded",
    [
        b"",
        b"\xc1",
        msgspec.msgpack.encode(ClusterMetadata(version=99, shard_map=MapState(99, 1, ()))),
        msgspec.msgpack.encode([99, None, [], [], [["N 9", 1, b"", "h", 1, 2, 3]]]),
        msgspec.msgpack.encode([99, None, [], [], [["n9", 77, b"", "h", 1, 2, 3]]]),
    ],
)
def test_invalid_metadata_from_a_peer_is_rejected(encoded: bytes) -> None:
    """Trap 25: otherwise one bad value would end every node that it reaches."""
    world, _, n4 = grown()
    before = n4.core.metadata.current
    with pytest.raises(InvalidRequest):
        read_metadata(encoded)
    world.nodes[NodeId("n1")].core._turn.send_bulk(N4, MetadataReply(encoded))
    garbage = n4.core.network.garbage_frames
    world.run_until(lambda: n4.core.network.garbage_frames > garbage)
    assert n4.core.metadata.current == before


def test_an_older_version_never_replaces_a_newer_one() -> None:
    world, client, n4 = grown()
    old = n4.core.metadata.encode()
    decide(client, "node", do="standing", node="n4", standing=MembershipState.DRAINING)
    world.run_until(lambda: knows_as_much(world, n4))
    now = n4.core.metadata.current
    world.nodes[NodeId("n1")].core._turn.send_bulk(N4, MetadataReply(old))
    world.run(1_000)
    assert n4.core.metadata.current == now
