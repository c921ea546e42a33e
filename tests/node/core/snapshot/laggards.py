"""A cluster with a replica that needs a snapshot, and a tap on the transfer."""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable

from cluster.foundation.session.operations import Kind
from cluster.ids import NodeId, ShardId
from cluster.node.core.config import CoreConfig
from cluster.node.core.peers import frames
from cluster.node.core.peers.lanes import Lane
from cluster.shard.compaction import CompactionConfig
from cluster.shard.messages.ready import HistoryChunk, RaftItem, SnapshotChunk, SnapshotClose, SnapshotOpening
from cluster.shard.replica import ShardReplica
from tests.node.core.world import SimulatedNode, World, tallies

SHARD = ShardId(1)
KEYS = [f"document-{number:02d}" for number in range(20)]
TIGHT = CompactionConfig(every_entries=10, kept_entries=4, lagging_entries=200)
CUT = CompactionConfig(every_entries=10, kept_entries=4, lagging_entries=6)
SMALL_CHUNKS = CoreConfig(snapshot_chunk_bytes=400)
"""A record or two in each."""


class Tap:
    """Counts what transfers carry, and drops frames as a test demands. deaf: gets no entries of logs."""

    def __init__(self, world: World) -> None:
        self.records: Counter[bytes] = Counter()
        self.senders: list[NodeId] = []
        self.history_from: list[NodeId] = []
        self.record_bytes = 0
        self.deaf: NodeId | None = None
        self.openings = 0
        self.refusals = 0
        self.loses: Callable[[SnapshotChunk], bool] = lambda chunk: False
        self.loses_history: Callable[[HistoryChunk], bool] = lambda chunk: False
        self._send = world.send
        world.send = self.send  # type: ignore[method-assign]

    def send(self, sender: NodeId, receiver: NodeId, lane: Lane, frame: bytes) -> bool:
        if lane is Lane.RAFT and receiver == self.deaf:
            if any(isinstance(item, RaftItem) and getattr(item.message, "runs", ()) for item in frames.unpack_raft(frame)):
                return True
        elif lane is Lane.BULK:
            for item in frames.unpack_bulk(frame):
                if isinstance(item, SnapshotChunk):
                    if self.loses(item):
                        return True
                    self.records.update(name for name, _ in item.records)
                    self.record_bytes += sum(len(name) + len(body) for name, body in item.records)
                    self.senders.append(sender)
                elif isinstance(item, HistoryChunk):
                    if self.loses_history(item):
                        return True
                    if not item.refused:
                        self.history_from.append(sender)
                elif isinstance(item, SnapshotOpening):
                    self.openings += 1
                elif isinstance(item, SnapshotClose):
                    self.refusals += not item.done
        return self._send(sender, receiver, lane, frame)


def with_laggard(compaction: CompactionConfig = TIGHT, **more: object) -> tuple[World, SimulatedNode]:
    """A cluster whose third replica is down and needs entries that are no longer in the log."""
    world, _ = tallies(*KEYS, shards=1, compaction=CUT, **{"core": SMALL_CHUNKS, **more})
    world.run_until(lambda: world.leader(KEYS[0]).core.replicas[SHARD].raft.progress != {})
    late = next(node for node in world.nodes.values() if node is not world.leader(KEYS[0]) and node.name != "n1")
    late.crash()
    write(world, 60)
    assert leader_replica(world).log.snapshot.index > 50, "the log was cut"
    for node in world.nodes.values():
        if node.up:
            node.core.replicas[SHARD].compactor.config = compaction
    world.compaction = compaction
    return world, late


def write(world: World, rounds: int, first: int = 0) -> None:
    client = world.client(world.leader(KEYS[0]).name)
    for amount in range(first, first + rounds):
        assert client.insist(Kind.SEND, KEYS[amount % len(KEYS)], "add", {"amount": amount}).failure is None


def leader_replica(world: World) -> ShardReplica:
    return world.leader(KEYS[0]).core.replicas[SHARD]
