"""Destroys logs, stores and majorities in a simulated cluster."""

from __future__ import annotations

import msgspec

from cluster.foundation.session.operations import Kind
from cluster.ids import NodeId, ReplicaId, ShardId
from cluster.node.core import node_metadata
from cluster.shard.storage import keys
from cluster.shard.storage.engine import Family
from cluster.shard.storage.memory import MemoryEngine
from tests.node.core.recoveries import names
from tests.node.core.world import Client, SimulatedNode, World, tallies

SHARD = ShardId(1)


def rot_entry(node: SimulatedNode, index: int) -> None:
    node.engine.corrupt(Family.LOG, keys.log_entry(SHARD, index), b"rotten")


def rot_vote(node: SimulatedNode) -> None:
    node.engine.corrupt(Family.META, keys.shard_meta(SHARD, keys.SHARD_HARD_STATE), b"rotten")


def lose_store(node: SimulatedNode) -> dict[ShardId, ReplicaId]:
    """Lose a node's store; only the identity in its directory remains. Returns the replicas that it had."""
    held = {shard: replica.replica for shard, replica in node.core.replicas.items()}
    store = node.core.liveness.store_id
    if node.up:
        node.crash()
    node.engine = MemoryEngine()
    node_metadata.start_over(node.engine, store)
    return held


LOST = names("n2", "n3")


def without_majority() -> World:
    """n4 has joined, and holds nothing."""
    world, client = tallies("a", nodes=3, shards=1, registry=True)
    world.join("n4", client)
    world.run(500)
    for name in LOST:
        world.nodes[name].crash()
    world.run(3_000)
    return world


def lose(world: World, *lost: str) -> None:
    for name in lost:
        world.nodes[NodeId(name)].crash()
    world.run(2_000)


def listed(client: Client) -> dict[str, tuple[int, int]]:
    """The positions of all documents, as a listing tells them."""
    found: dict[str, tuple[int, int]] = {}
    token = b""
    while True:
        page = msgspec.json.decode(client.insist(Kind.LIST, "", "", token).payload)
        found |= {document["key"]: (document["epoch"], document["index"]) for document in page["documents"]}
        token = page["next_page_token"].encode()
        if not token:
            return found
