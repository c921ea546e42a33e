"""Replaces the replicas of lost nodes when a retired copy needs their shard to be fully replicated.

A node without a replica of a shard deletes its retired copy only once `replication_factor` other nodes cover it. If one of them
is gone for good, that takes an operator. The node with the copy can always take the lost replica, so there is always a target.

Invariant: no replica is moved for a copy that the cluster can delete by itself, so `Completion` still reports such a copy.
"""

from __future__ import annotations

from collections.abc import Iterator

from chaos.checkers.observer import Observer
from cluster.ids import SYSTEM_SHARD, NodeId, ShardId
from cluster.shard.messages.copies import Label


class LostNodes(Observer):
    """An observer that has the operator replace lost replicas, once the rest of the cluster has settled."""

    def behind(self) -> list[str]:
        world = self.world
        if world.avoided is not None:
            return []  # a move may wait for the faulty node
        if not any(node.gone for node in world.nodes.values()):
            return []
        short = [shard for shard in self._awaited_shards() if len(self._running_voters(shard)) < world.replication_factor]
        for shard in short:
            world.operator.replace_lost(shard, self._source(shard), self._target(shard))
        return [f"shard {shard} has too few replicas to cover a retired copy" for shard in short]

    def _awaited_shards(self) -> list[ShardId]:
        """The shards of which a running node has a retired copy, but no replica."""
        found: set[ShardId] = set()
        for node in self.world.running():
            for copy in node.core.replica_set.custody.copies():
                found.update(shard for shard in self._shards_of(copy.record.labels or ()) if shard not in node.core.replicas)
        return sorted(found)

    def _shards_of(self, labels: tuple[Label, ...]) -> Iterator[ShardId]:
        """The shards that own the hashes of these labels now."""
        for label in labels:
            if not label.end:
                yield SYSTEM_SHARD
            for each in self.world.splits.shard_map.overlapping(label.start, label.end):
                yield each.shard

    def _running_voters(self, shard: ShardId) -> list[NodeId]:
        return [name for name in self.world.operator.voters(shard) if not self.world.nodes[name].gone]

    def _source(self, shard: ShardId) -> NodeId | None:
        """A lost member, preferably a voter. None if the shard has already removed the lost replica."""
        members = [name for _, name in self.world.consensus.configurations.newest(shard).places]
        ranked = (*self.world.operator.voters(shard), *members)
        return next((name for name in ranked if self.world.nodes[name].gone), None)

    def _target(self, shard: ShardId) -> NodeId:
        """A running node that is not a voter, preferably the learner of an interrupted move."""
        voters = self.world.operator.voters(shard)
        candidates = [node for node in self.world.running() if node.name not in voters]
        assert candidates, "the node with the retired copy is a candidate"
        learners = [node for node in candidates if shard in node.core.replicas]
        return (learners or candidates)[0].name
