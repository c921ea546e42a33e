"""Request routing: selects the node to which an operation on a document is sent.

The shard map lists the replicas of the document's shard, and leader hints indicate which of them is the leader. Both can be
stale. A node that is not the leader responds with NotLeader and identifies the leader, so any node can serve any key in at most
one hop.
"""

from __future__ import annotations

from msgspec.structs import replace

from cluster.errors import InvalidRequest
from cluster.ids import LogIndex, NodeId, ShardId
from cluster.shard.map.map import Placement, ShardMap, Split
from cluster.shard.map.split import apply_split


class RoutingTable:
    """A node's routing state: its copy of the shard map and its cache of leader hints.

    map: the newest shard map known to this node.
    """

    def __init__(self, node: NodeId, shard_map: ShardMap) -> None:
        self.node = node
        self.map = shard_map
        self._hints: dict[ShardId, NodeId] = {}
        self._tried: dict[ShardId, int] = {}
        self._early_splits: dict[ShardId, tuple[Split, int, LogIndex, tuple[Placement, ...]]] = {}
        """Completed splits that the system shard's map does not reflect yet, keyed by child shard."""

    def shard_of(self, space: str, key: str) -> ShardId:
        return self.map.shard_of(space, key)

    def adopt(self, shard_map: ShardMap) -> None:
        """Switch to a newer map, and reapply the splits that it does not reflect yet."""
        self.map = shard_map
        early = self._early_splits
        self._early_splits = {}
        for split, end, configured, replicas in early.values():
            self.apply_split(split, end, configured, replicas)

    def reset(self, shard_map: ShardMap) -> None:
        """Switch to the map of a recovery, which may have lost the locally applied splits. The others are learned again."""
        self.map = shard_map
        self._early_splits = {}

    def apply_split(self, split: Split, end: int, configured: LogIndex, replicas: tuple[Placement, ...] | None = None) -> None:
        """Apply a split locally before the system shard's map reflects it.

        The local map keeps its version, so that the authoritative map replaces it later.

        end: the end of the parent shard's hash range before the split.
        replicas: the replicas of the child shard; defaults to those of the parent.
        """
        parent = self.map.get(split.shard)
        if parent is None or parent.end != end or self.map.get(split.child) is not None:
            return  # the map either predates the split's plan or already reflects the split
        try:
            state = apply_split(self.map.state, split, configured, replicas or parent.replicas)
        except InvalidRequest:
            return
        self._early_splits[split.child] = (split, end, configured, replicas or parent.replicas)
        self.map = ShardMap(replace(state, version=self.map.version))

    def early_split_of(self, shard: ShardId) -> str:
        """Encode this shard's locally applied split for another node's `learn_split`; empty if there is none.

        The result accompanies the rejection of an operation that was routed to the wrong shard.
        """
        early = [(split, end) for split, end, _, _ in self._early_splits.values() if split.shard == shard]
        return f"{shard}:{early[0][0].at}:{early[0][0].child}:{early[0][1]}" if early else ""

    def learn_split(self, text: str) -> None:
        """Apply a split encoded by another node's `early_split_of`. Malformed input is ignored."""
        parts = text.split(":")
        if len(parts) == 4 and all(part.isascii() and part.isdecimal() and len(part) <= 10 for part in parts):
            shard, at, child, end = map(int, parts)
            self.apply_split(Split(ShardId(shard), at, ShardId(child)), end, LogIndex(0))

    def hint(self, shard: ShardId, leader: NodeId | None) -> None:
        """Cache a shard's leader as reported by another node. `leader` is None if that node does not know it.

        A hint that points to this node is dropped. The local replica knows whether it is the leader, and the hint would outlive
        the leadership and mask the fact that no leader is reachable.
        """
        if leader is None or leader in ("", self.node):
            self._hints.pop(shard, None)
        else:
            self._hints[shard] = leader

    def hint_for(self, shard: ShardId) -> NodeId | None:
        return self._hints.get(shard)

    def node_for(
        self, shard: ShardId, local_leader: NodeId | None, connected: frozenset[NodeId] | set[NodeId]
    ) -> NodeId | None:
        """Choose the target for an operation on a shard that has a local replica.

        Returns the leader known to the local replica, otherwise the hinted leader, or None if neither is reachable.

        connected: the reachable peers.
        """
        for candidate in (local_leader, self._hints.get(shard)):
            if candidate is not None and (candidate == self.node or candidate in connected):
                return candidate
        return None

    def any_replica_for(self, shard: ShardId, connected: frozenset[NodeId] | set[NodeId]) -> NodeId | None:
        """Choose the target for a shard without a local replica: the hinted leader, otherwise its replicas in round-robin
        order.
        """
        hinted = self._hints.get(shard)
        if hinted is not None and hinted in connected:
            return hinted
        entry = self.map.get(shard)
        holders = [placement.node for placement in entry.replicas if placement.node in connected] if entry is not None else []
        if not holders:
            return None
        turn = self._tried.get(shard, 0)
        self._tried[shard] = turn + 1
        return holders[turn % len(holders)]

    def forget_node(self, node: NodeId) -> None:
        """Drop the hints that point to a disconnected node."""
        for shard in [shard for shard, hinted in self._hints.items() if hinted == node]:
            del self._hints[shard]
