"""Receives the heartbeats of peers: checks that each peer is the node that its name says, and passes on what it reports.

What a heartbeat means for the groups of two nodes is in `cluster.core.liveness`.
"""

from __future__ import annotations

from cluster.core import frames
from cluster.core.config import CoreConfig
from cluster.core.context import CoreContext
from cluster.core.deploy.metadata import MetadataSync
from cluster.core.liveness import Fenced, Heartbeat, HeartbeatReply
from cluster.core.node_metadata import remember_store
from cluster.core.outbox import Outbox
from cluster.core.replicas.peer_failures import PeerFailures
from cluster.ids import NodeId
from cluster.shard.replica import ShardReplica


class Heartbeats:
    """stores: the store id of each peer that this node has met. It names the peer's data directory."""

    def __init__(
        self,
        context: CoreContext,
        outbox: Outbox,
        peer_failures: PeerFailures,
        metadata_sync: MetadataSync,
        stores: dict[NodeId, bytes],
        config: CoreConfig,
        now_ms: float,
    ) -> None:
        self._node = context.node
        self._replicas = context.replicas
        self._liveness = context.liveness
        self._clocks = context.clocks
        self._cluster_time = context.cluster_time
        self._schedule = context.schedule
        self._turn = context.turn
        self._work_for = context.work_for
        self._outbox = outbox
        self._peer_failures = peer_failures
        self._metadata_sync = metadata_sync
        self._stores = stores
        self._config = config
        self.due_ms = now_ms
        """When this node's next round of heartbeats leaves."""
        self.fenced = ""
        """Why this node must stop; empty while it may run."""
        self.identified: set[NodeId] = set()
        """Peers that have named the data directory known here, since their connection last broke. Until then their Raft
        messages are dropped, which Raft repairs: a wiped node must not vote before it is fenced (trap 11).
        """
        self.lacking_code: set[NodeId] = set()
        """Peers whose last heartbeat said that they still fetch code."""

    def on_frame(self, node: NodeId, frame: bytes, now_ms: float) -> None:
        """A frame on a peer's liveness lane. Raises InvalidRequest for garbage."""
        for message in frames.unpack_liveness(frame):
            if isinstance(message, Fenced):
                self.fenced = message.why(node, self._node)
                return
            if not self._known_store(node, message.store_id):
                self.identified.discard(node)
                self._outbox.say(node, Fenced(self._stores[node]))
                return
            self.identified.add(node)
            if isinstance(message, Heartbeat):
                self._on_heartbeat(node, message, now_ms)
            else:
                self._on_reply(node, message, now_ms)

    def _known_store(self, node: NodeId, store_id: bytes) -> bool:
        """Whether a peer has the data directory that it had before. A wiped node under an old name is a new node: its votes and
        acknowledgements are not those of the old one (trap 11).
        """
        known = self._stores.get(node)
        if known is None:
            self._stores[node] = store_id
            remember_store(self._turn.batch, node, store_id)
            return True
        return known == store_id

    def _on_heartbeat(self, node: NodeId, beat: Heartbeat, now_ms: float) -> None:
        self._metadata_sync.heard(node, beat.decided, now_ms)
        if beat.lacks_code:
            self.lacking_code.add(node)
        else:
            self.lacking_code.discard(node)
        wall_ms, cluster_ms = self._clocks.wall_ms(now_ms), self._cluster_time.news(now_ms)
        reply, restarted = self._liveness.on_heartbeat(node, beat, now_ms, wall_ms, cluster_ms)
        if reply is not None:
            at_once = beat.urgent or beat.led is not None or reply.list_needed or self._config.hasty
            self._outbox.acknowledge(node, reply, at_once=at_once)
        self.due_ms = self._config.beat_due_ms(self.due_ms, now_ms)
        if restarted:
            self._peer_failures.process_gone(node, now_ms, beat.generation)

    def _on_reply(self, node: NodeId, reply: HeartbeatReply, now_ms: float) -> None:
        sent_ms = self._liveness.on_reply(node, reply, now_ms)
        if reply.list_needed:
            self.due_ms = now_ms
        if sent_ms is not None:
            self._clocks.heard(node, reply.wall_ms, sent_ms, now_ms)
            self._cluster_time.raise_to(reply.cluster_ms, now_ms)
            for shard in list(self._schedule.reading):
                with self._work_for(self._replicas[shard]):
                    self._confirm_reads(self._replicas[shard], node, now_ms)

    def _confirm_reads(self, replica: ShardReplica, node: NodeId, now_ms: float) -> None:
        """A leader's reads wait until a quorum has acknowledged a round that was sent after they arrived."""
        peer = replica.members.replica_on(node)
        if peer is None or not replica.leads:
            return
        sent_ms = self._liveness.acked_sent_ms(node, replica.id, replica.raft.term)
        replica.peer_acked(peer, replica.raft.term, sent_ms, now_ms, self._turn)
        self._schedule.ready[replica.id] = None
