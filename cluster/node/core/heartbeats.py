"""Receives heartbeats, verifies each sender's identity, and dispatches the information that they carry.

`cluster.node.core.peers.liveness` defines what a heartbeat means for the Raft groups that two nodes share.
"""

from __future__ import annotations

from cluster.ids import NodeId
from cluster.node.core.config import CoreConfig
from cluster.node.core.context import CoreContext
from cluster.node.core.deploy.metadata import MetadataSync
from cluster.node.core.node_metadata import remember_store
from cluster.node.core.outbox import Outbox
from cluster.node.core.paths import Paths
from cluster.node.core.peers import frames
from cluster.node.core.peers.liveness import Fenced, Heartbeat, HeartbeatReply
from cluster.node.core.replicas.peer_failures import PeerFailures
from cluster.shard.replica import ShardReplica


class Heartbeats:
    """The handler for incoming heartbeats and heartbeat replies, which also verifies the identity of their senders.

    stores: the store ID of each known peer, which identifies its data directory.
    """

    def __init__(
        self,
        context: CoreContext,
        outbox: Outbox,
        paths: Paths,
        peer_failures: PeerFailures,
        metadata_sync: MetadataSync,
        stores: dict[NodeId, bytes],
        config: CoreConfig,
        now_ms: float,
    ) -> None:
        self._node = context.node
        self._replicas = context.replicas
        self._liveness = context.liveness
        self._pacer = context.pacer
        self._clocks = context.clocks
        self._cluster_time = context.cluster_time
        self._schedule = context.schedule
        self._turn = context.turn
        self._work_for = context.work_for
        self._outbox = outbox
        self._paths = paths
        self._peer_failures = peer_failures
        self._metadata_sync = metadata_sync
        self._stores = stores
        self._config = config
        self.due_ms = now_ms
        """When this node's next heartbeat round is due."""
        self.greeting_due = False
        """Whether some peer needs the leader list before that round."""
        self.fenced = ""
        """The reason why this node must stop, or empty."""
        self.identified: set[NodeId] = set()
        """Peers that have presented the expected store ID since their last disconnect.

        Raft messages from other peers are dropped, which Raft tolerates. This keeps a wiped node from voting before it is
        fenced (trap 11).
        """
        self.lacking_code: set[NodeId] = set()
        """Peers whose latest heartbeat reported that they are still fetching code."""

    def greet(self, now_ms: float) -> None:
        """Have the next turn send the leader list to the peers that lack it. A small cluster sends a full round."""
        if self._pacer.enabled:
            self.greeting_due = self._schedule.tasks_due = True
        else:
            self.due_ms = min(self.due_ms, now_ms)

    def on_frame(self, node: NodeId, frame: bytes, now_ms: float) -> None:
        """Handle a frame from a peer's liveness connection. Raises InvalidRequest if it is malformed."""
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
        """Return whether a peer still has the same data directory, and record the store ID on first contact.

        A wiped node that reuses its name is a new node, which does not inherit the old votes and acknowledgements (trap 11).
        """
        known = self._stores.get(node)
        if known is None:
            self._stores[node] = store_id
            remember_store(self._turn.batch, node, store_id)
            return True
        return known == store_id

    def _on_heartbeat(self, node: NodeId, beat: Heartbeat, now_ms: float) -> None:
        self._metadata_sync.note_peer_version(node, beat.decided, now_ms)
        if beat.lacks_code:
            self.lacking_code.add(node)
        else:
            self.lacking_code.discard(node)

        wall_ms = self._clocks.wall_ms(now_ms)
        cluster_ms = self._cluster_time.news(now_ms)
        paused = self._liveness.pauses(node, now_ms)  # no heartbeat would carry a delayed reply
        reply, restarted = self._liveness.on_heartbeat(node, beat, now_ms, wall_ms, cluster_ms)
        if reply is not None:
            at_once = paused or beat.urgent or beat.led is not None or reply.list_needed or self._config.hasty
            self._outbox.acknowledge(node, reply, now_ms, at_once=at_once)
            self._paths.on_heartbeat(node, beat, now_ms)

        if not (beat.urgent and self._pacer.enabled):  # reads must not speed up the rounds of a whole large cluster
            self.due_ms = self._config.beat_due_ms(self.due_ms, now_ms)
        if restarted:
            self._peer_failures.process_gone(node, now_ms, beat.generation)

    def _on_reply(self, node: NodeId, reply: HeartbeatReply, now_ms: float) -> None:
        sent_ms = self._liveness.on_reply(node, reply, now_ms)
        if reply.list_needed:
            self.greet(now_ms)
        if sent_ms is not None:
            self._clocks.record_reading(node, reply.wall_ms, sent_ms, now_ms)
            self._cluster_time.raise_to(reply.cluster_ms, now_ms)
            for shard in list(self._schedule.reading):
                with self._work_for(self._replicas[shard]):
                    self._confirm_reads(self._replicas[shard], node, now_ms)

    def _confirm_reads(self, replica: ShardReplica, node: NodeId, now_ms: float) -> None:
        """Pass a peer's acknowledgement to a leader. A read waits until a quorum acknowledges a round sent after it arrived."""
        peer = replica.members.replica_on(node)
        if peer is None or not replica.leads:
            return
        sent_ms = self._liveness.acked_sent_ms(node, replica.id, replica.raft.term)
        replica.peer_acked(peer, replica.raft.term, sent_ms, now_ms, self._turn)
        self._schedule.ready[replica.id] = None
