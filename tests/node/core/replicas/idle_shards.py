"""Simulated clusters with lagging or quiescent replicas."""

from __future__ import annotations

from cluster.foundation.session.operations import Kind
from cluster.ids import NodeId, ShardId
from cluster.node.core.peers import frames
from cluster.node.core.peers.lanes import Lane
from cluster.raft.messages import AppendEntries
from cluster.shard.messages.ready import RaftItem, RaftLaneItem
from cluster.shard.replica import ShardReplica
from tests.node.core.world import Client, SimulatedNode, World, tallies

SECONDS = 1_000.0


def brings_entries(item: RaftLaneItem) -> bool:
    return isinstance(item, RaftItem) and isinstance(item.message, AppendEntries) and bool(item.message.runs)


class DeafWorld(World):
    """deaf: nodes that do not get entries of the log, but everything else. garbled: these frames arrive, and do not decode."""

    deaf: frozenset[NodeId] = frozenset()
    garbled = False

    def send(self, sender: NodeId, receiver: NodeId, lane: Lane, frame: bytes) -> bool:
        if receiver in self.deaf and lane is Lane.RAFT:
            items = frames.unpack_raft(frame)
            heard = [item for item in items if not brings_entries(item)]
            if len(heard) < len(items):
                frame = b"\x91\x91\x63" if self.garbled else frames.pack_raft(heard)[0]
        return super().send(sender, receiver, lane, frame)


def started() -> tuple[DeafWorld, SimulatedNode, list[SimulatedNode]]:
    """A cluster with a document, the leader of its shard, and the followers."""
    world = DeafWorld(shards=1)
    world.start("a")
    leader = world.leader("a")
    world.run(2 * SECONDS)
    return world, leader, [node for node in world.nodes.values() if node is not leader]


def write(world: World, leader: SimulatedNode) -> None:
    world.client(leader.name).submit(Kind.SEND, "a", "add", {"amount": 1})


ELECTION_MS = 1_000.0


def replicas(world: World) -> list[ShardReplica]:
    return [replica for node in world.nodes.values() if node.up for replica in node.core.replicas.values()]


def all_asleep(world: World) -> bool:
    return all(replica.raft.quiesced for replica in replicas(world))


def sleeping_world(nodes: int = 3, shards: int = 8, seed: int = 1) -> tuple[World, Client]:
    world, client = tallies(nodes=nodes, shards=shards, seed=seed)
    world.run_until(lambda: all_asleep(world))
    return world, client


def sleeping_document(**options: int) -> tuple[World, Client]:
    """A sleeping world that woke for the creation of a document, and sleeps again."""
    world, client = sleeping_world(**options)
    client.create("a")
    world.run_until(lambda: all_asleep(world), 10_000)
    return world, client


def led_by(world: World, node: SimulatedNode) -> list[ShardId]:
    return [shard for shard, replica in node.core.replicas.items() if replica.leads]
