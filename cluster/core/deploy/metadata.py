"""Keeps a node's copy of the system shard's decisions up to date, and applies every change to the node.

A node with a replica of shard 0 gets the decisions by applying its log. All other nodes learn from heartbeats which version
their peers have, and ask a peer with a newer version for all decisions. There are few and they are small, so a new version
replaces the old one completely. Nothing is sent while nothing is decided, and a node need not reach shard 0 to learn its
decisions.

If the log of a node's own replica brings nothing for a while, the node asks its peers too. Its replica may have been removed
while the node was away, and only the newer decisions show that. If the replica is damaged, the node asks at once: until a
snapshot has repaired it, the node would let in whose tokens were revoked.

Invariant: only committed decisions are passed on, and a version is never replaced by an older one. Decisions from a peer are
checked first (trap 25: one bad value must not end every node that it reaches).
"""

from __future__ import annotations

import msgspec

from cluster.core import node_metadata
from cluster.core.context import CoreContext
from cluster.core.deploy.compilations import CompilationExchange
from cluster.core.replicas.lifecycle import ReplicaLifecycle
from cluster.core.replicas.splits import SplitExecutor
from cluster.core.replicas.unsurveyed import missed_recovery, why_stopped
from cluster.decoding import UNDECODABLE
from cluster.errors import ClusterError, InvalidRequest
from cluster.ids import SYSTEM_SHARD, NodeId, check_node
from cluster.shard.messages.ready import MetadataReply, MetadataRequest
from cluster.shard.model.cluster_metadata import ClusterMetadata
from cluster.shardmap.map import ShardMap
from cluster.shardmap.nodes import NODES_MAX, Nodes

ASK_AGAIN_MS = 500.0
"""If there is no answer after this time, a peer is asked again."""
OWN_LOG_MS = 3_000.0
"""A node with a replica of shard 0 waits this long for its own log before it asks its peers."""


class MetadataSync:
    """Keeps this node's copy of the decisions up to date, and tells its parts of every change."""

    def __init__(
        self, context: CoreContext, lifecycle: ReplicaLifecycle, splits: SplitExecutor, compilations: CompilationExchange
    ) -> None:
        self._node = context.node
        self._peers = context.peers
        self._connected = context.connected
        self._replicas = context.replicas
        self._router = context.router
        self._barred = context.barred
        self._metadata = context.metadata
        self._liveness = context.liveness
        self._schedule = context.schedule
        self._turn = context.turn
        self._lifecycle = lifecycle
        self._splits = splits
        self._compilations = compilations
        self.versions: dict[NodeId, int] = {}
        """Which version each peer had at its last heartbeat."""
        self.fenced = ""
        """Why this node must stop, and not use the newest decisions; empty while it may run."""
        self._asked_ms = float("-inf")
        self._behind_ms: float | None = None
        """Since when peers have newer decisions than this node's own replica of shard 0."""
        self.tell()

    def tell(self) -> None:
        """Put the new version into heartbeats, and take the list of peers from the decisions."""
        self._behind_ms = None
        metadata = self._metadata.current
        self._liveness.decided = metadata.version
        if metadata.nodes:
            self._peers[:] = peers_of(metadata.nodes, self._node)
            self.versions = {node: version for node, version in self.versions.items() if node in self._peers}

    def take(self, metadata: ClusterMetadata) -> bool:
        """Use and store newer decisions. Returns whether they were used."""
        if self._replicas and (recovery := missed_recovery(self._metadata.current, metadata, self._node, self._barred)):
            self.fenced = why_stopped(self._node, recovery)
            return False
        peers, held = list(self._peers), self._metadata.current.held_alarms
        if not self._metadata.absorb(metadata):
            return False
        encoded = self._metadata.encode()
        node_metadata.remember_directory(self._turn.batch, encoded)
        self._turn.sync_needed = True  # or a power cut brings back revoked tokens, until the system shard has a leader again
        self.tell()
        for node in sorted(set(peers).difference(self._peers)):
            self._turn.send_bulk(node, MetadataReply(encoded))  # so that a removed node learns of its removal
        self._tell_parts(ShardMap(metadata.shard_map) if metadata.shard_map is not None else None)
        if metadata.held_alarms != held:
            self._schedule.ready.update(dict.fromkeys(self._replicas))  # they have new times at which something is due
        return True

    def _tell_parts(self, shard_map: ShardMap | None) -> None:
        """Update everything on this node that depends on decisions."""
        self._schedule.parts_called = True
        known = self._router.map
        if shard_map is not None and (shard_map.version > known.version or shard_map.state == known.state):
            self._router.adopt(shard_map)
            self._lifecycle.map_changed()
        self._splits.decided()
        self._compilations.decided()
        for replica in self._replicas.values():
            if replica.metadata_changed(self._metadata.newly_isolated):
                self._schedule.ready[replica.id] = None
        self._schedule.moved.update(self._schedule.watched)  # questions that wait may be about code that more documents get now

    def heard(self, node: NodeId, version: int, now_ms: float) -> None:
        """A peer's heartbeat says which version it has: ask for it if it is newer, and this node's own log does not bring it
        soon.
        """
        self.versions[node] = version
        if version <= self._metadata.current.version:
            return
        own = self._replicas.get(SYSTEM_SHARD)
        if own is not None and own.health.may_apply:
            if self._behind_ms is None:
                self._behind_ms = now_ms
            if now_ms - self._behind_ms < OWN_LOG_MS:
                return
        # Heartbeats come in the same order each round. So a peer that gets no question would be the only one that is asked.
        if now_ms - self._asked_ms >= ASK_AGAIN_MS and node in self._liveness.reachable(self._connected):
            self._asked_ms = now_ms
            self._turn.send_bulk(node, MetadataRequest(self._metadata.current.version))

    def on_request(self, node: NodeId, item: MetadataRequest, now_ms: float) -> None:
        """Send the decisions if they are newer than the sender's."""
        if self._metadata.current.version > item.version:
            self._turn.send_bulk(node, MetadataReply(self._metadata.encode()))

    def on_reply(self, node: NodeId, item: MetadataReply, now_ms: float) -> None:
        """Use a peer's decisions if they are newer. Raises InvalidRequest, and changes nothing, if they are not valid."""
        self.take(read_metadata(item.metadata))
        self._asked_ms = float("-inf")


def peers_of(nodes: Nodes, node: NodeId) -> list[NodeId]:
    """The other nodes of the cluster."""
    return [each.node for each in nodes if each.belongs and each.node != node]


def read_metadata(encoded: bytes) -> ClusterMetadata:
    """Decode and check decisions that a peer sent. Raises InvalidRequest if they are not valid."""
    try:
        metadata = msgspec.msgpack.decode(encoded, type=ClusterMetadata)
        if metadata.shard_map is not None:
            ShardMap(metadata.shard_map)
        for each in metadata.nodes:
            check_node(each.node)
        if len(metadata.nodes) > NODES_MAX or metadata.version < 0:
            raise InvalidRequest("numbers of decisions are out of their range")
    except (*UNDECODABLE, AssertionError, IndexError, ClusterError) as error:
        raise InvalidRequest(f"that cannot be decisions of a cluster: {error}") from error
    return metadata
