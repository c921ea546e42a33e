"""Keeps a node's copy of the cluster metadata up to date, and applies every change to the node.

A node with a replica of the system shard obtains the metadata by applying that log. Other nodes learn their peers' versions
from heartbeats, and fetch the metadata from a peer with a newer one. The metadata is small, so each version is transferred in
full. Nothing is sent while it is unchanged, and a node need not reach the system shard to learn of changes.

A node whose own replica stays behind for a while also asks its peers, because the replica may have been removed while the node
was offline, which only newer metadata reveals. If the replica is corrupt, the node asks immediately, or it would accept revoked
tokens until a snapshot repaired the replica.

Invariant: only committed metadata is propagated, and its version never decreases. Metadata from a peer is validated first (trap
25: one bad value must not crash every node that it reaches).
"""

from __future__ import annotations

import msgspec

from cluster.errors import ClusterError, InvalidRequest
from cluster.foundation.decoding import UNDECODABLE
from cluster.ids import SYSTEM_SHARD, NodeId, check_node
from cluster.node.core import node_metadata
from cluster.node.core.context import CoreContext
from cluster.node.core.deploy.compilations import CompilationExchange
from cluster.node.core.replicas.lifecycle import ReplicaLifecycle
from cluster.node.core.replicas.missed_recovery import missed_recovery, why_stopped
from cluster.node.core.replicas.splits import SplitExecutor
from cluster.shard.map.map import ShardMap
from cluster.shard.map.nodes import NODES_MAX, Nodes
from cluster.shard.messages.ready import MetadataReply, MetadataRequest
from cluster.shard.model.cluster_metadata import ClusterMetadata

ASK_AGAIN_MS = 500.0
"""The timeout after which a request for the metadata is repeated."""
OWN_LOG_MS = 3_000.0
"""How long a node with a replica of the system shard waits for its own log before it asks its peers."""


class MetadataSync:
    """Keeps this node's copy of the cluster metadata up to date, and notifies the other components of every change."""

    def __init__(
        self, context: CoreContext, lifecycle: ReplicaLifecycle, splits: SplitExecutor, compilations: CompilationExchange
    ) -> None:
        self._node = context.node
        self._peers = context.peers
        self._connected = context.connected
        self._replicas = context.replicas
        self._routing = context.routing
        self._barred = context.barred
        self._metadata = context.metadata
        self._liveness = context.liveness
        self._schedule = context.schedule
        self._turn = context.turn
        self._lifecycle = lifecycle
        self._splits = splits
        self._compilations = compilations

        self.versions: dict[NodeId, int] = {}
        """The metadata version that each peer reported in its latest heartbeat."""
        self.fenced = ""
        """The reason why this node must stop instead of adopting the latest metadata, or empty."""
        self._asked_ms = float("-inf")
        self._behind_ms: float | None = None
        """Since when peers have had newer metadata than the local replica of the system shard."""

        self.tell()

    def tell(self) -> None:
        """Advertise the current version in heartbeats, and update the list of peers from the metadata."""
        self._behind_ms = None
        metadata = self._metadata.current
        self._liveness.decided = metadata.version
        if metadata.nodes:
            self._peers[:] = peers_of(metadata.nodes, self._node)
            self.versions = {node: version for node, version in self.versions.items() if node in self._peers}

    def take(self, metadata: ClusterMetadata) -> bool:
        """Adopt and persist `metadata` if it is newer. Returns whether it was adopted."""
        recovery = missed_recovery(self._metadata.current, metadata, self._node, self._barred)
        if recovery is not None and self._lifecycle.has_copies:
            self.fenced = why_stopped(self._node, recovery)
            return False

        peers = list(self._peers)
        before = self._metadata.current
        if not self._metadata.absorb(metadata):
            return False

        encoded = self._metadata.encode()
        node_metadata.remember_directory(self._turn.batch, encoded)
        self._turn.sync_needed = True  # or a power failure would restore revoked tokens until the system shard has a leader
        self.tell()
        for node in sorted(set(peers).difference(self._peers)):
            self._turn.send_bulk(node, MetadataReply(encoded))  # so that a removed node learns of its removal

        shard_map = None
        if metadata.shard_map is not None:
            shard_map = ShardMap(metadata.shard_map)
            if metadata.recoveries[-1:] != before.recoveries[-1:]:
                self._routing.reset(shard_map)
        self._tell_parts(shard_map)
        if metadata.held_alarms != before.held_alarms:
            self._schedule.ready.update(dict.fromkeys(self._replicas))  # their alarms are now due at different times
        return True

    def _tell_parts(self, shard_map: ShardMap | None) -> None:
        """Update all local state that depends on the cluster metadata."""
        self._schedule.tasks_due = True
        current_map = self._routing.map
        if shard_map is not None and (shard_map.version > current_map.version or shard_map.state == current_map.state):
            self._routing.adopt(shard_map)
            self._lifecycle.map_changed()
        self._splits.adopt_plans()
        self._compilations.schedule_new_code()
        for replica in self._replicas.values():
            if replica.metadata_changed(self._metadata.newly_isolated):
                self._schedule.ready[replica.id] = None
        self._schedule.moved.update(self._schedule.watched)  # live queries may involve code that is now rolled out further

    def note_peer_version(self, node: NodeId, version: int, now_ms: float) -> None:
        """Record a peer's metadata version, and fetch it if it is newer and the local log does not deliver it soon."""
        self.versions[node] = version
        if version <= self._metadata.current.version:
            return

        own = self._replicas.get(SYSTEM_SHARD)
        if own is not None and own.health.may_apply:
            if self._behind_ms is None:
                self._behind_ms = now_ms
            if now_ms - self._behind_ms < OWN_LOG_MS:
                return

        # Skip unreachable peers. Heartbeats arrive in the same order each round, so one could absorb every request.
        if now_ms - self._asked_ms >= ASK_AGAIN_MS and node in self._liveness.reachable(self._connected):
            self._asked_ms = now_ms
            self._turn.send_bulk(node, MetadataRequest(self._metadata.current.version))

    def on_request(self, node: NodeId, item: MetadataRequest, now_ms: float) -> None:
        """Send the metadata if it is newer than the requester's."""
        if self._metadata.current.version > item.version:
            self._turn.send_bulk(node, MetadataReply(self._metadata.encode()))

    def on_reply(self, node: NodeId, item: MetadataReply, now_ms: float) -> None:
        """Adopt a peer's metadata if it is newer. Raises InvalidRequest, and changes nothing, if it is invalid."""
        self.take(read_metadata(item.metadata))
        self._asked_ms = float("-inf")


def peers_of(nodes: Nodes, node: NodeId) -> list[NodeId]:
    """The other nodes of the cluster."""
    return [each.node for each in nodes if each.belongs and each.node != node]


def read_metadata(encoded: bytes) -> ClusterMetadata:
    """Decode and validate cluster metadata from a peer. Raises InvalidRequest if it is invalid."""
    try:
        metadata = msgspec.msgpack.decode(encoded, type=ClusterMetadata)
        if metadata.shard_map is not None:
            ShardMap(metadata.shard_map)
        for each in metadata.nodes:
            check_node(each.node)
        if len(metadata.nodes) > NODES_MAX or metadata.version < 0:
            raise InvalidRequest("the node count or version is out of range")
    except (*UNDECODABLE, AssertionError, IndexError, ClusterError) as error:
        raise InvalidRequest(f"invalid cluster metadata: {error}") from error
    return metadata
