"""Handles what the transport reports about peers and routers: frames, lost frames, connections and disconnections."""

from __future__ import annotations

from cluster.errors import RejectedError
from cluster.ids import NodeId, is_router
from cluster.node.core.archiving.archiver import Archiver
from cluster.node.core.config import CoreConfig
from cluster.node.core.context import CoreContext
from cluster.node.core.deploy.metadata import MetadataSync
from cluster.node.core.heartbeats import Heartbeats
from cluster.node.core.inbox import Inbox
from cluster.node.core.outbox import Outbox
from cluster.node.core.paths import Paths
from cluster.node.core.peers.frames import UnreadableFrames
from cluster.node.core.peers.lanes import Lane
from cluster.node.core.peers.liveness import Fenced
from cluster.node.core.peers.reassembly import Reassembly
from cluster.node.core.routers import Routers
from cluster.node.core.subsystems.clients import ClientSide
from cluster.node.core.subsystems.code import CodeDistribution
from cluster.node.core.subsystems.replica_set import ReplicaSet
from cluster.shard.messages.ready import ResetItem


class PeerNetwork:
    """The node core's side of its connections to peers and routers.

    garbage_frames: the number of invalid frames and items received.
    unreadable: the peers that sent undecodable frames, possibly because they run an incompatible release.
    stores: the store ID of each known peer, which identifies its data directory.
    """

    def __init__(
        self,
        context: CoreContext,
        config: CoreConfig,
        stores: dict[NodeId, bytes],
        outbox: Outbox,
        clients: ClientSide,
        replica_set: ReplicaSet,
        code: CodeDistribution,
        metadata_sync: MetadataSync,
        archiver: Archiver | None,
    ) -> None:
        self._context = context
        self._config = config
        self._liveness = context.liveness
        self._schedule = context.schedule
        self._outbox = outbox
        self._replica_set = replica_set
        self._compilations = code.compilations
        self._archiver = archiver
        self.garbage_frames = 0
        self.unreadable: dict[NodeId, UnreadableFrames] = {}
        self._reassembly = Reassembly()

        self.queues = outbox.queues
        self.paths = Paths(context, config, self.queues, self._on_blocked)
        self.heartbeats = Heartbeats(
            context, outbox, self.paths, replica_set.peer_failures, metadata_sync, stores, config, context.now_ms
        )
        self.routers = Routers(context, outbox, self.paths, config)
        self.inbox = Inbox(
            context,
            context.traces,
            context.files,
            identified=self.heartbeats.identified,
            routers=self.routers.connected,
            routes=clients.routes,
            streams=clients.streams,
            control=clients.control,
            lifecycle=replica_set.lifecycle,
            lost_logs=replica_set.lost_logs,
            recovery=replica_set.recovery,
            witnesses=replica_set.witnesses,
            retired_history=replica_set.retired_history,
            halts=replica_set.halts,
            aborts=replica_set.aborts,
            transfers=replica_set.transfers,
            divergences=replica_set.divergences,
            placement=replica_set.placement,
            metadata_sync=metadata_sync,
            bundles=code.bundles,
            compilations=code.compilations,
            archiver=archiver,
            files=replica_set.files,
            queues=self.queues,
            reassembly=self._reassembly,
            fail_peer=self._fail_peer,
        )

    def on_frame(self, node: NodeId, lane: Lane, frame: bytes, now_ms: float) -> None:
        """Handle a frame from a peer. An invalid frame is counted and dropped."""
        self._context.now_ms = now_ms
        if is_router(node):
            self._on_router_frame(node, lane, frame, now_ms)
            return
        if node in self._context.barred:
            if lane is Lane.LIVENESS:
                self._outbox.say(node, Fenced(b""))
            return

        try:
            if lane is Lane.LIVENESS:
                self.heartbeats.on_frame(node, frame, now_ms)
                if self._liveness.has_news or self._replica_set.peer_failures.busy:
                    self._schedule.tasks_due = True
            else:
                if lane is Lane.BULK:
                    self._context.bulk_links.note_frame(node, len(frame), now_ms)
                self._dispatch(node, lane, frame, now_ms)
        except RejectedError as error:
            self.garbage_frames += 1
            total = self.unreadable[node].total if node in self.unreadable else 0
            self.unreadable[node] = UnreadableFrames(total + 1, now_ms, error.message)

    def _dispatch(self, node: NodeId, lane: Lane, frame: bytes, now_ms: float) -> None:
        """Handle a frame's items, and then any large frame that they complete. Raises InvalidRequest."""
        self.garbage_frames += self.inbox.on_frame(node, lane, frame, now_ms)
        while joined := self._reassembly.complete:
            self._reassembly.complete = b""
            self.garbage_frames += self.inbox.on_frame(node, lane, joined, now_ms)

    def _on_router_frame(self, router: NodeId, lane: Lane, frame: bytes, now_ms: float) -> None:
        if router not in self.routers.attached:
            return
        try:
            if lane is Lane.LIVENESS:
                self.routers.on_frame(router, frame, now_ms)
            else:
                self._dispatch(router, lane, frame, now_ms)
        except RejectedError:
            self.garbage_frames += 1  # not listed in `unreadable`, which counts against the cluster's health
        if self._liveness.has_news:
            self._schedule.tasks_due = True

    def forget_router(self, router: NodeId) -> None:
        """Close the streams of an attached router, and drop all of its state."""
        self._schedule.tasks_due = True
        self._schedule.close_node(self._context.replicas, router)
        self._replica_set.placement.distances.forget(router)
        self._reassembly.forget(router)
        self.routers.forget(router)

    def _is_forgotten(self, node: NodeId) -> bool:
        """Whether a peer is a router that is not attached. A late event must not recreate its state."""
        return is_router(node) and node not in self.routers.attached

    def on_frame_lost(self, node: NodeId, lane: Lane, now_ms: float) -> None:
        """Handle a frame that the transport dropped because the send queue of a working connection was full.

        Nothing may wait for that frame, so both sides abandon everything in flight on the connection.
        """
        context = self._context
        if self._is_forgotten(node):
            return
        self._schedule.tasks_due = True
        context.now_ms = now_ms
        if lane is Lane.LIVENESS:
            self._liveness.on_disconnect(node)
        elif lane is Lane.BULK:
            self._replica_set.transfers.node_lost(node, now_ms, context.turn, context.work_for)
        else:
            self._outbox.note_loss(node)
            self._replica_set.peer_failures.messages_lost(node, now_ms)

    def _on_blocked(self, node: NodeId, now_ms: float) -> None:
        """Abandon the operations and watches on a link that has become blocked, so that clients retry them elsewhere."""
        self.on_frame_lost(node, Lane.RAFT, now_ms)

    def _fail_peer(self, node: NodeId, lane: Lane, error: Exception, now_ms: float) -> None:
        """Reset a connection after an unexpected exception in work for a peer.

        Re-raises the error if it cannot be contained.
        """
        reporter = self._context.containment.admit(error)
        with self._context.containment.node_wide:
            reporter.connection_failed(node, error)
            self.on_frame_lost(node, lane, now_ms)

    def on_connected(self, node: NodeId, now_ms: float) -> None:
        """Handle a new connection, over which frames can now be sent to `node`."""
        context = self._context
        if self._is_forgotten(node):
            return

        self._schedule.tasks_due = True
        context.now_ms = now_ms
        if is_router(node):
            self.routers.connected.add(node)
            self._liveness.on_connect(node, now_ms)
            context.turn.send_now(node, ResetItem())
            self.heartbeats.greet(now_ms)
            return

        context.connected.add(node)
        self._liveness.on_connect(node, now_ms)
        context.files.node_connected()
        self._replica_set.transfers.node_connected(node, now_ms)
        context.turn.send_now(node, ResetItem())
        self._compilations.on_connected(node)
        self._schedule.moved.update(dict.fromkeys(self._replica_set.divergences.on_reconnect(node)))
        self.heartbeats.greet(now_ms)

    def on_disconnected(self, node: NodeId, refused: bool, now_ms: float) -> None:
        """Handle a broken connection. `refused` means that reconnecting was refused, so the peer's process has exited."""
        context = self._context
        replica_set = self._replica_set
        self._schedule.tasks_due = True
        context.now_ms = now_ms
        if is_router(node):
            if node in self.routers.attached:  # a router that is still running attaches again
                self.forget_router(node)
            return

        context.connected.discard(node)
        self._outbox.note_loss(node)  # its watches are closed here, and its connection for responses may still work
        self.heartbeats.identified.discard(node)
        self._compilations.forget_peer(node)
        context.files.forget_node(node)
        replica_set.files.fetcher.on_disconnect(node, now_ms)
        context.bulk_links.forget(node)
        context.clocks.forget(node)
        if self._archiver is not None:
            self._archiver.on_disconnect(node)

        self._liveness.on_disconnect(node)
        replica_set.peer_failures.messages_lost(node, now_ms)
        if refused:
            self._reassembly.forget(node)
            self._liveness.on_exit(node)
            replica_set.peer_failures.process_gone(node, now_ms)
        replica_set.transfers.node_lost(node, now_ms, context.turn, context.work_for)

    def probe(self, node: NodeId, now_ms: float) -> None:
        """Have the next turn send a heartbeat to a peer even if heartbeats to it are paused. The peer replies immediately."""
        if self._liveness.pauses(node, now_ms):
            self._context.pacer.wanted.add(node)
            self.heartbeats.due_ms = min(self.heartbeats.due_ms, now_ms)

    def stood_still(self, began_ms: float, ended_ms: float) -> None:
        """Record that one long step blocked the driver from delivering any input between `began_ms` and `ended_ms`."""
        self._schedule.tasks_due = True
        self._liveness.stood_still(began_ms, ended_ms)
        self._liveness.update_silence_due(self._config.election_timeout_ms)

    @property
    def unanswering(self) -> set[NodeId]:
        """The connected peers that have sent this node no heartbeat yet, or have stopped doing so."""
        return self._context.connected - (self.heartbeats.identified - self._liveness.silent)

    @property
    def code_spreads(self) -> bool:
        """Whether this node or a responsive peer is still fetching code."""
        peers = self.heartbeats.lacking_code & self._context.connected
        return self._liveness.lacks_code or any(map(self._liveness.acknowledges, peers))
