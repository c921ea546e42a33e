"""The node core and its turn, which runs the work of all replicas, streams and peers in a fixed order.

    receive -> step ready replicas -> one write batch, one sync in flight -> one frame per peer -> apply -> one list per stream

The node core performs no I/O. It takes bytes, operations and the time, and returns a `Ready` with a write batch, frames and
deliveries. Its driver, a real node or the simulator, then:

- sends the frames, before or after the write;
- writes the batch, which makes it visible but not yet durable;
- delivers the responses last;
- while `needs_sync` is true, syncs the disk and calls `persisted`.

An acknowledgement that depends on a write is never in the same `Ready` as that write. It is returned by a later call to
`persisted`, so a driver cannot send it too early by accident.

Reads do not see an unwritten batch, so anything saved between two turns is written before the next step (`flush`). Within a
step, checkpoints are saved only after all replicas have stepped, and no document is loaded after an eviction.

A turn visits only replicas with input, a due timer or committed entries, so an idle shard costs nothing.
"""

from __future__ import annotations

import math
from collections import Counter, OrderedDict
from collections.abc import Callable, Sequence
from contextlib import AbstractContextManager

from cluster.errors import RejectedError
from cluster.foundation.session.operations import Operation
from cluster.ids import NodeId, ShardId, Term, is_router
from cluster.node.core import node_metadata
from cluster.node.core.archiving.archiver import Archiver
from cluster.node.core.archiving.code_fetcher import ArchivedCodeFetcher
from cluster.node.core.background_task import BackgroundTask
from cluster.node.core.clients.aggregates import Aggregates
from cluster.node.core.clients.balances import Balances
from cluster.node.core.clients.control import ControlCalls
from cluster.node.core.clients.document_streams import DocumentStreams
from cluster.node.core.clients.live_queries import LiveQueries
from cluster.node.core.clients.routes import Routes
from cluster.node.core.clients.streams import Streams
from cluster.node.core.clients.tallies import TallyCoalescer
from cluster.node.core.clocks import Clocks
from cluster.node.core.cluster_time import ClusterTime
from cluster.node.core.config import CoreConfig as CoreConfig
from cluster.node.core.containment import Containment
from cluster.node.core.context import CoreContext
from cluster.node.core.deploy.bundles import BundleFetch
from cluster.node.core.deploy.compilations import CompilationExchange
from cluster.node.core.deploy.forgotten_code import ForgottenCode
from cluster.node.core.deploy.metadata import MetadataSync
from cluster.node.core.divergence.detector import DivergenceDetector
from cluster.node.core.files.task import FilesTask
from cluster.node.core.heartbeats import Heartbeats
from cluster.node.core.housekeeping import Housekeeping
from cluster.node.core.inbox import Inbox
from cluster.node.core.node_metadata import RelocatedCopyRecord, ReplicaRecord, ReplicaRecords
from cluster.node.core.outbox import Outbox, Ready
from cluster.node.core.peers.frames import UnreadableFrames
from cluster.node.core.peers.lanes import Lane
from cluster.node.core.peers.liveness import Fenced, NodeLiveness
from cluster.node.core.peers.pacing import Pacer
from cluster.node.core.placement.agent import PlacementAgent
from cluster.node.core.placement.confchange import ConfigurationChanges
from cluster.node.core.replicas.aborts import Aborts
from cluster.node.core.replicas.archived_replicas import ArchivedReplicas
from cluster.node.core.replicas.custody import Custody
from cluster.node.core.replicas.failures import ReplicaFailures
from cluster.node.core.replicas.halts import Halts
from cluster.node.core.replicas.lagging import LaggingReplicas
from cluster.node.core.replicas.lifecycle import ReplicaLifecycle
from cluster.node.core.replicas.lost_logs import LostLogs
from cluster.node.core.replicas.peer_failures import PeerFailures
from cluster.node.core.replicas.quorum_recovery import QuorumRecovery
from cluster.node.core.replicas.registry import ReplicaRegistry
from cluster.node.core.replicas.retired_store import CopyRelocator, CopyShard
from cluster.node.core.replicas.split_cleanup import SplitCleanupGuard
from cluster.node.core.replicas.splits import SplitExecutor
from cluster.node.core.replicas.survivors import Survivors
from cluster.node.core.replicas.unquiesce import Unquiescer
from cluster.node.core.replicas.witnesses import Witnesses
from cluster.node.core.retention.eviction import Evictor
from cluster.node.core.retention.history import HistoryRetention
from cluster.node.core.retention.log_age import LogRetention
from cluster.node.core.retention.log_budget import LogBudget
from cluster.node.core.retention.purger import Purger
from cluster.node.core.routers import Routers
from cluster.node.core.schedule import Schedule
from cluster.node.core.snapshot.retired_history import RetiredHistory
from cluster.node.core.snapshot.transfers import Transfers
from cluster.raft.effects import LeaderLossReason
from cluster.raft.events import Campaign, Persisted
from cluster.router.routing import Router
from cluster.shard.accounting.recent_work import RecentWork
from cluster.shard.accounting.traces import Traces
from cluster.shard.compaction import CompactionConfig
from cluster.shard.faults.salvage import ReadSalvage
from cluster.shard.files.state import Files
from cluster.shard.files.uploads import Uploads
from cluster.shard.messages.divergence import Divergence
from cluster.shard.messages.ready import CloseItem, ReadyBuilder, ResetItem
from cluster.shard.model.code.program_cache import ProgramCache
from cluster.shard.model.failures import OnFailure
from cluster.shard.model.message_chains import MessageChains
from cluster.shard.model.metadata_cache import MetadataCache
from cluster.shard.model.usage import Usage
from cluster.shard.persistence.budget import CacheBudget
from cluster.shard.reads.stateless_gates import StatelessGates
from cluster.shard.recovery.surveys import Continuation
from cluster.shard.replica import ShardReplica
from cluster.shard.scheduling.scheduler import Scheduler
from cluster.shard.storage.history import HistoryStore
from cluster.shard.storage.refused_heals import RefusedHeal


class NodeCore:
    """The sans-I/O state machine that drives all replicas, client streams and background tasks of one node.

    peers: the other nodes of the cluster.
    shared_groups: see `Pacer`.
    held: the persistent metadata of each current or former local replica.
    open_held: opens one of those replicas from disk.
    blank: whether this node's store replaces one that was lost.
    barred: fenced nodes, which were declared permanently lost.
    stores: the store ID of each peer, which identifies its data directory.
    clock: returns monotonic milliseconds. The core uses it to bound time slices, and to check that the leader lease still holds
    after a read is computed.
    """

    def __init__(
        self,
        *,
        node: NodeId,
        peers: list[NodeId],
        router: Router,
        cluster_id: bytes,
        metadata: MetadataCache,
        programs: ProgramCache,
        files: Files,
        uploads: Uploads,
        usage: Usage,
        on_failure: OnFailure,
        work: RecentWork,
        scheduler: Scheduler,
        traces: Traces,
        chains: MessageChains,
        cache_budget: CacheBudget,
        liveness: NodeLiveness,
        shared_groups: Counter[NodeId],
        replicas: dict[ShardId, ShardReplica],
        held: ReplicaRecords,
        aside: dict[ShardId, RelocatedCopyRecord],
        open_held: Callable[[ReplicaRecord, float], ShardReplica],
        blank: bool,
        bundles: BundleFetch,
        transfers: Transfers,
        barred: set[NodeId],
        agreed: list[Continuation],
        ended_lines: dict[ShardId, int],
        line_ceiling: int,
        stores: dict[NodeId, bytes],
        config: CoreConfig,
        compaction: CompactionConfig,
        clock: Callable[[], float],
        entropy: Callable[[int], bytes],
        cluster_ahead_ms: int,
        divergence_reports: list[Divergence],
        refused_heals: Callable[[], list[RefusedHeal]],
        read_salvage: ReadSalvage,
        copy_shard: CopyShard,
        history_of: Callable[[ShardId], HistoryStore],
        now_ms: float,
    ) -> None:
        self.node = node
        self.replicas = replicas
        self.peers = peers
        self.connected: set[NodeId] = set()
        self.barred = barred
        self.router = router
        self.cluster_id = cluster_id
        self.metadata = metadata
        self.programs = programs
        self.files = files
        self.usage = usage
        self.work = work
        self.traces = traces
        self.chains = chains
        self.cache_budget = cache_budget
        self.scheduler = scheduler
        self.liveness = liveness
        self.pacer = Pacer(peers, shared_groups, config.heartbeat_ms, config.election_timeout_ms)
        self.clocks = Clocks()
        self.cluster_time = ClusterTime(self.clocks, cluster_ahead_ms)
        self.garbage_frames = 0
        self.unreadable: dict[NodeId, UnreadableFrames] = {}
        """Peers that sent undecodable frames, possibly because they run an incompatible release."""
        self.leader_changes: list[tuple[ShardId, Term, NodeId | None, LeaderLossReason]] = []
        """The leader changes since the driver last cleared this list, each with why the previous leader was lost.

        For logging.
        """
        self._bundles = bundles
        self._transfers = transfers
        self._config = config
        self._clock = clock
        self._now_ms = now_ms
        self._disk_hangs = False
        """Whether a write has been pending for over an election timeout. If so, heartbeats list none of the led groups."""
        self._no_room = ""
        self.short_of_room = False
        """Whether this node is rejecting commands because its disk is full, and so reclaims as much space as it can."""
        self._unclocked: OrderedDict[ShardId, None] = OrderedDict()
        """Shards whose timers and leaders must be rechecked because of current or recent clock skew."""
        self._turn = ReadyBuilder()
        self._schedule = Schedule(self.clocks.expect, config.ring_pause_ms, self._work_for)
        self.containment = Containment()

        context = CoreContext(
            node=node,
            replicas=replicas,
            peers=peers,
            connected=self.connected,
            barred=barred,
            router=router,
            cluster_id=cluster_id,
            metadata=metadata,
            programs=programs,
            gates=StatelessGates(scheduler, usage, on_failure, lambda: self.cluster_time.read(self._now_ms)),
            liveness=liveness,
            pacer=self.pacer,
            clocks=self.clocks,
            cluster_time=self.cluster_time,
            schedule=self._schedule,
            turn=self._turn,
            slice=self._slice,
            replica_changed=self.replica_changed,
            containment=self.containment,
            work_for=self._work_for,
            contain=self._contain,
        )
        timeout_ms = config.election_timeout_ms

        # Clients.
        self._unquiescer = Unquiescer(context)
        self.routes = Routes(context, traces, chains, self._unquiescer.hasten, timeout_ms, now_ms)
        self.streams = Streams(context, self.routes)
        self.control = ControlCalls(self._turn)
        self._outbox = Outbox(context, files, self.streams)
        self.document_streams = DocumentStreams(context, traces, chains, self.streams, self.close_stream)

        # Replicas.
        self._peer_failures = PeerFailures(context, self.streams, transfers, timeout_ms)
        self.changes = ConfigurationChanges(context)
        self.placement = PlacementAgent(context, self.changes, self.streams, self.routes.leader, config.placement)
        self._held = ReplicaRegistry(context, held, aside, open_held, transfers, self._outbox, self.document_streams)
        self.copies_aside = copies_aside = CopyRelocator(context, files, self._held, copy_shard, read_salvage)
        retired_history = RetiredHistory(
            context, transfers.bucket, config.snapshot_chunk_bytes, copies_aside.place_with, history_of
        )
        self.witnesses = witnesses = Witnesses(context, files, self._held, retired_history)
        self.custody = Custody(context, self._held, copies_aside, witnesses, read_salvage)
        narrowing = SplitCleanupGuard(context, self._held, copies_aside, self.custody, witnesses)
        self._lost_logs = LostLogs(context, self._held, self.custody, self.changes, read_salvage, blank=blank)
        self.lagging = LaggingReplicas(context, transfers)
        self.halts = Halts(context)
        self.aborts = Aborts(context)
        self.failures = ReplicaFailures(context, self._forget_failed)
        self.divergences = DivergenceDetector(node, self.connected, replicas, divergence_reports)
        survivors = Survivors(context, self._held, self._lost_logs, copies_aside, self.divergences.reports, refused_heals)
        self.recovery = QuorumRecovery(
            context, self._held, self._lost_logs, self.custody, copies_aside, survivors, agreed, ended_lines, line_ceiling
        )
        witnesses.is_ending = self.recovery.is_ending
        self._lifecycle = ReplicaLifecycle(
            context, self._held, self._lost_logs, self.custody, copies_aside, self.recovery, self._outbox
        )
        self.archived_replicas = ArchivedReplicas(context, self._held, self._lifecycle, self.recovery, survivors)
        self._splits = SplitExecutor(
            context,
            self._held,
            narrowing,
            self.routes.locate,
            self.placement.map_sync.report_split,
            self.divergences,
            self._lifecycle.vacate,
        )

        self.archiver = (
            None
            if config.archive is None
            else Archiver(context, files, config.archive, liveness.generation, bundles.get, entropy)
        )
        archive = None if self.archiver is None else self.archiver.history
        packs = config.archive is not None and config.archive.cold_after_ms > 0
        history_cutter = HistoryRetention(context, now_ms, archive, packs=packs)

        # Cluster metadata and code.
        self._compilations = CompilationExchange(context)
        self.metadata_sync = MetadataSync(context, self._lifecycle, self._splits, self._compilations)

        # Peers.
        self._heartbeats = Heartbeats(context, self._outbox, self._peer_failures, self.metadata_sync, stores, config, now_ms)
        self.routers = Routers(context, self._outbox, config)
        self._files = FilesTask(context, files, uploads, self._held.has_unsettled, config.snapshot_bytes_per_second, now_ms)
        self.changes.has_files = self._files.catch_up.has_all
        self.changes.can_take_over = self._files.catch_up.can_take_over
        self._inbox = Inbox(
            context,
            traces,
            files,
            identified=self._heartbeats.identified,
            routers=self.routers.connected,
            routes=self.routes,
            streams=self.streams,
            control=self.control,
            lifecycle=self._lifecycle,
            lost_logs=self._lost_logs,
            recovery=self.recovery,
            witnesses=witnesses,
            retired_history=retired_history,
            halts=self.halts,
            aborts=self.aborts,
            transfers=transfers,
            divergences=self.divergences,
            placement=self.placement,
            metadata_sync=self.metadata_sync,
            bundles=bundles,
            compilations=self._compilations,
            archiver=self.archiver,
            files=self._files,
            fail_peer=self._fail_peer,
        )

        self.purger = Purger(context, config.tombstones_kept_ms, now_ms)
        self._housekeeping = Housekeeping(
            context,
            transfers,
            self.divergences,
            self._lifecycle,
            self.custody,
            retired_history,
            narrowing,
            self.halts,
            self.lagging,
            LogRetention(context, config.log_kept_ms, lambda: self.short_of_room, now_ms),
            self.purger,
            self.placement,
            Evictor(context, cache_budget),
            now_ms,
        )
        self._log_budget = LogBudget(context, compaction)
        aggregates = Aggregates(context, self.streams)
        self.live_queries = LiveQueries(context, self.streams, aggregates, self.close_stream)
        self._parts_before: tuple[BackgroundTask, ...] = (
            copies_aside,
            self._lifecycle,
            self._peer_failures,
            self._unquiescer,
            TallyCoalescer(context, self.streams),
            self.purger,
            Balances(context, usage, self.streams),
            ForgottenCode(context, self.streams, self._compilations),
            aggregates,
            self.live_queries,
        )
        """Background tasks that run before replicas step, because they may create work for replicas."""
        self._parts_due_ms = now_ms
        """The earliest deadline of any background task, valid until `Schedule.parts_called` is set."""
        archiving: tuple[BackgroundTask, ...] = ()
        self._lost_code: ArchivedCodeFetcher | None = None
        if self.archiver is not None:
            self._lost_code = ArchivedCodeFetcher(context, self.archiver.downloads, self._take_code)
            archiving = self.archiver, self._lost_code
        self._parts_after: tuple[BackgroundTask, ...] = (
            self.streams,
            self.routes.unreachable_leaders,
            self._compilations,
            self._log_budget,
            self._housekeeping,
            self._files,
            self.placement,
            *archiving,
            history_cutter,
        )
        self._parts: tuple[BackgroundTask, ...] = (*self._parts_before, *self._parts_after)
        for replica in replicas.values():
            self.cluster_time.raise_to(replica.time_ms, now_ms)
            self.replica_changed(replica, now_ms)

    def campaign_if_alone(self, now_ms: float) -> None:
        """Elect the replicas of a single-node cluster now, because no other node can have a leader to wait for."""
        for replica in () if self.peers else list(self.replicas.values()):
            with self._work_for(replica):
                replica.handle(Campaign(), now_ms, self._turn)
            self.replica_changed(replica, now_ms)

    # -- input from peers --------------------------------------------------------------------------------------------

    def on_frame(self, node: NodeId, lane: Lane, frame: bytes, now_ms: float) -> None:
        """Handle a frame from a peer. An invalid frame is counted and dropped."""
        self._now_ms = now_ms
        if is_router(node):
            self._on_router_frame(node, lane, frame, now_ms)
            return
        if node in self.barred:
            if lane is Lane.LIVENESS:
                self._outbox.say(node, Fenced(b""))
            return
        try:
            if lane is Lane.LIVENESS:
                self._heartbeats.on_frame(node, frame, now_ms)
                if self.liveness.has_news or self._peer_failures.busy:
                    self._schedule.parts_called = True
            else:
                self.garbage_frames += self._inbox.on_frame(node, lane, frame, now_ms)
        except RejectedError as error:
            self.garbage_frames += 1
            total = self.unreadable[node].total if node in self.unreadable else 0
            self.unreadable[node] = UnreadableFrames(total + 1, now_ms, error.message)

    def _on_router_frame(self, router: NodeId, lane: Lane, frame: bytes, now_ms: float) -> None:
        if router not in self.routers.attached:
            return
        try:
            if lane is Lane.LIVENESS:
                self.routers.on_frame(router, frame, now_ms)
            else:
                self.garbage_frames += self._inbox.on_frame(router, lane, frame, now_ms)
        except RejectedError:
            self.garbage_frames += 1  # not listed in `unreadable`, which counts against the cluster's health
        if self.liveness.has_news:
            self._schedule.parts_called = True

    def forget_router(self, router: NodeId) -> None:
        """Close the streams of an attached router, and drop all of its state."""
        self._schedule.parts_called = True
        self._schedule.close_node(self.replicas, router)
        self.routers.forget(router)

    def _is_forgotten(self, node: NodeId) -> bool:
        """Whether a peer is a router that is not attached. A late event must not recreate its state."""
        return is_router(node) and node not in self.routers.attached

    def on_frame_lost(self, node: NodeId, lane: Lane, now_ms: float) -> None:
        """Handle a frame that the transport dropped because the send queue of a working connection was full.

        Nothing may wait for that frame, so both sides abandon everything in flight on the connection.
        """
        if self._is_forgotten(node):
            return
        self._schedule.parts_called = True
        self._now_ms = now_ms
        if lane is Lane.LIVENESS:
            self.liveness.disconnected(node)
        elif lane is Lane.BULK:
            self._transfers.node_lost(node, now_ms, self._turn, self._work_for)
        else:
            self._outbox.resets.add(node)
            self._peer_failures.messages_lost(node, now_ms)

    def _fail_peer(self, node: NodeId, lane: Lane, error: Exception, now_ms: float) -> None:
        """Reset a connection after an unexpected exception in work for a peer.

        Re-raises the error if it cannot be contained.
        """
        reporter = self.containment.admit(error)
        with self.containment.node_wide:
            reporter.connection_failed(node, error)
            self.on_frame_lost(node, lane, now_ms)

    def on_connected(self, node: NodeId, now_ms: float) -> None:
        """Handle a new connection, over which frames can now be sent to `node`."""
        if self._is_forgotten(node):
            return
        self._schedule.parts_called = True
        self._now_ms = now_ms
        if is_router(node):
            self.routers.connected.add(node)
            self.liveness.connected(node, now_ms)
            self._turn.send_now(node, ResetItem())
            self._heartbeats.greet(now_ms)
            return
        self.connected.add(node)
        self.liveness.connected(node, now_ms)
        self.files.node_connected()
        self._transfers.node_connected(node, now_ms)
        self._turn.send_now(node, ResetItem())
        self._schedule.moved.update(dict.fromkeys(self.divergences.reconnected(node)))
        self._heartbeats.greet(now_ms)

    def on_disconnected(self, node: NodeId, refused: bool, now_ms: float) -> None:
        """Handle a broken connection. `refused` means that reconnecting was refused, so the peer's process has exited."""
        self._schedule.parts_called = True
        self._now_ms = now_ms
        if is_router(node):
            if node in self.routers.attached:  # a router that is still running attaches again
                self.forget_router(node)
            return
        self.connected.discard(node)
        self._outbox.resets.add(node)  # its watches are closed here, and its connection for responses may still work
        self._heartbeats.identified.discard(node)
        self._compilations.disconnected(node)
        self.files.forget_node(node)
        self._files.fetcher.disconnected(node, now_ms)
        self.clocks.forget(node)
        if self.archiver is not None:
            self.archiver.disconnected(node)
        self.liveness.disconnected(node)
        self._peer_failures.messages_lost(node, now_ms)
        if refused:
            self.liveness.gone(node)
            self._peer_failures.process_gone(node, now_ms)
        self._transfers.node_lost(node, now_ms, self._turn, self._work_for)

    def probe(self, node: NodeId, now_ms: float) -> None:
        """Have the next turn send a heartbeat to a peer even if heartbeats to it are paused. The peer replies immediately."""
        if self.liveness.pauses(node, now_ms):
            self.pacer.wanted.add(node)
            self._heartbeats.due_ms = min(self._heartbeats.due_ms, now_ms)

    def stood_still(self, began_ms: float, ended_ms: float) -> None:
        """Record that one long step blocked the driver from delivering any input between `began_ms` and `ended_ms`."""
        self._schedule.parts_called = True
        self.liveness.stood_still(began_ms, ended_ms)
        self.liveness.update_silence_due(self._config.election_timeout_ms)

    def set_room(self, no_room: str, now_ms: float) -> None:
        """Set why the disk cannot accept entries and snapshots, or an empty string if it can. Reads and votes continue."""
        self.files.no_room = no_room
        if bool(no_room) != bool(self._no_room):
            self._no_room = no_room
            self._look_at_all(now_ms)

    def take_entries(self, size: int, now_ms: float) -> None:
        """Set how many bytes of entries to accept until the next call, while the disk is full.

        With 0, only replicas that clients are using apply entries. The others can defer those writes, because the entries are
        in the log.
        """
        before, self._inbox.entries_bytes = self._inbox.entries_bytes, size
        if size and not before:
            self._look_at_all(now_ms)

    def on_analysed(self, code_hash: bytes, now_ms: float) -> None:
        """Handle the completed analysis of a bundle, which the loader can now compile (see
        `cluster.node.core.deploy.analyses`).
        """
        self._schedule.parts_called = True
        self._now_ms = now_ms
        self._compilations.analysed(code_hash)

    def ask_compiled(self, node: NodeId, code_hash: bytes) -> None:
        """Ask a peer that knows of a deployment to report when it has compiled the code."""
        self._compilations.ask(node, code_hash)

    # -- input from the gateway --------------------------------------------------------------------------------------

    def submit(self, stream: int, operations: list[Operation], now_ms: float) -> None:
        """Submit operations from a client stream that is connected to this node."""
        self._now_ms = now_ms
        self.streams.submit(stream, operations, now_ms)

    def save_records(self, shard: ShardId | None) -> int:
        """Checkpoint all changed documents of one shard, or of all shards, in the next turn. Returns their number."""
        replicas = [replica for replica in self.replicas.values() if shard in (None, replica.id)]
        records = sum(len(replica.cache.unsaved) for replica in replicas)
        for replica in replicas:
            with self._work_for(replica):
                replica.save_all(self._turn)
        return records

    def close_stream(self, stream: int) -> None:
        """Close a client stream and notify every node that may be serving one of its watches."""
        self._schedule.parts_called = True
        for node in sorted(self.streams.close(stream)):
            if node == self.node:
                self._schedule.close_stream(self.replicas, (self.node, stream))
            elif node in self.connected:
                self._turn.send_now(node, CloseItem(stream))

    # -- the turn ----------------------------------------------------------------------------------------------------

    def flush(self, now_ms: float) -> Ready:
        """Return the output collected since the last `Ready`. A turn must start with this call if `has_unwritten` is true."""
        return self._emit(now_ms)

    def step(self, now_ms: float, wall_ms: int) -> Ready:
        """Process all pending input and due work: Raft messages, timers, proposals and reads."""
        self._now_ms = now_ms
        self.programs.drop_unused()
        if self.clocks.note(now_ms, wall_ms):
            self.cluster_time.restore()
            self._schedule.wall_clock_set(self.replicas)
        beats = now_ms >= self._heartbeats.due_ms
        if beats or self._schedule.parts_called or now_ms >= self._ask_parts() or now_ms >= self._housekeeping.due_ms:
            self._schedule.parts_called = True
            for part in self._parts_before:
                part.tick(now_ms)
        self._schedule.ring(self.replicas, now_ms, wall_ms)
        if self._schedule.ready:
            self._step_ready(now_ms, wall_ms)
        if self._schedule.parts_called:
            for part in self._parts_after:
                part.tick(now_ms)
        if self._heartbeats.greeting_due and now_ms < self._heartbeats.due_ms:
            self._greet(now_ms)
        if self._turn.round_needed and self.pacer.enabled:
            self._beat_for_reads(now_ms)
        elif beats or self._turn.round_needed:
            self._beat(now_ms)
        return self._emit(now_ms)

    def persisted(self, write: int, now_ms: float) -> Ready:
        """Record that all batches up to number `write` are durable, and release the messages that were waiting for them."""
        for shard, term, sequence in self._outbox.synced(write):
            replica = self.replicas[shard]
            self._turn.complete = len(self._turn.batch.operations)
            try:
                replica.handle(Persisted(term, sequence), now_ms, self._turn)
            except Exception as error:
                self._contain(replica, error)
            if self.traces.logged:
                self.traces.stored(shard, replica.raft.term, replica.raft.persisted_index, self.node)
            if replica.resting:  # a sync creates work only for Raft
                self._schedule.look_at_resting(replica)
            else:
                self.replica_changed(replica, now_ms)
        return self._emit(now_ms)

    def apply(self, now_ms: float) -> Ready:
        """Apply committed entries for one time slice, producing responses and deltas."""
        self._splits.tick(now_ms)
        if self._schedule.to_apply:
            self._apply_waiting(now_ms)
        if self.programs.missing:
            self._bundles.ask(self.programs.missing, sorted(self.connected), now_ms, self._turn)
        if (
            self.usage.wanting
            or self.programs.compilations.wanted
            or self.metadata.unlisted.doubted
            or self.divergences.compares
        ):
            self._schedule.parts_called = True
        return self._emit(now_ms)

    def _apply_waiting(self, now_ms: float) -> None:
        waiting = list(self._schedule.take_to_apply())
        if self._no_room and not self._inbox.entries_bytes:
            waiting = [shard for shard in waiting if self.replicas[shard].is_used]
        at_ms = self._clock() if waiting else now_ms
        ends_ms = at_ms + self._config.apply_slice_ms
        for done, shard in enumerate(waiting, 1):
            replica = self.replicas[shard]
            self._schedule.moved[shard] = None
            self._turn.complete = len(self._turn.batch.operations)
            try:
                replica.apply(now_ms, self._turn, lambda: self._clock() >= ends_ms, self._clock)
            except Exception as error:
                self._contain(replica, error)
            if self.traces.shown and not replica.fanout.unfinished:
                self.traces.told(shard, replica.fanout.documents)
            self.cluster_time.raise_to(replica.time_ms, now_ms)
            if replica.sessions_refused_ms:
                self.cluster_time.sessions_refused(replica.sessions_refused_ms, now_ms)
            began_ms = at_ms
            at_ms = self._clock()
            self.placement.ran(shard, at_ms - began_ms)
            self.replica_changed(replica, now_ms)
            if done < len(waiting) and at_ms >= ends_ms:
                self._schedule.put_back(self._schedule.to_apply, waiting[done:])
                break

    def _contain(self, replica: ShardReplica, error: Exception) -> None:
        self.failures.contain(replica, error)

    def _work_for(self, replica: ShardReplica) -> AbstractContextManager[None]:
        return self.failures.work_for(replica)

    def _forget_failed(self, replica: ShardReplica) -> None:
        replica.shard = self._held.records[replica.id].shard  # roll back any split that was not written
        self.liveness.delist(replica.id)
        self.divergences.reset(replica)
        self._held.disconnect(replica.id)

    def _emit(self, now_ms: float) -> Ready:
        if self.containment.node_wide.error is not None:
            raise self.containment.node_wide.error
        if self.failures.failed:
            self.failures.drop_writes()
        if self._lost_logs.found:
            self._lost_logs.take_down()
        if self.scheduler.notified:
            self._schedule.ready.update({shard: None for shard in self.scheduler.notified if shard in self.replicas})
            self.scheduler.notified.clear()
        if self.files.has_news:
            self.files.has_news = False
            self._schedule.parts_called = True
        if self._log_budget.is_due or self.cache_budget.used_bytes > self.cache_budget.overrun_bytes:
            self._schedule.parts_called = True
        if self._turn.round_needed:
            self._heartbeats.due_ms = now_ms
        self.files.store.written()
        return self._outbox.emit(now_ms)

    def _slice(self, slice_ms: float | None = None) -> Callable[[], bool]:
        """Start a time slice. See `CoreContext.slice`."""
        ends_ms = self._clock() + (self._config.apply_slice_ms if slice_ms is None else slice_ms)
        return lambda: self._clock() >= ends_ms

    def _step_ready(self, now_ms: float, wall_ms: int) -> None:
        """Step the ready replicas for one time slice.

        Stepping thousands without yielding would delay heartbeats until peers considered this node dead.
        """
        ready = list(self._schedule.take_ready())
        ends_ms = self._clock() + self._config.step_slice_ms
        for done, shard in enumerate(ready, 1):
            replica = self.replicas[shard]
            self._turn.complete = len(self._turn.batch.operations)
            try:
                replica.step(now_ms, self.clocks.stamp(replica, wall_ms), self._turn)
            except Exception as error:
                self._contain(replica, error)
            self.replica_changed(replica, now_ms)
            if done < len(ready) and self._clock() >= ends_ms:
                self._schedule.put_back(self._schedule.ready, ready[done:])
                break

    def replica_changed(self, replica: ShardReplica, now_ms: float) -> None:
        """Update what depends on a replica's state. Called after each event that the replica handled."""
        if replica.interval_changed:
            with self.containment.node_wide:
                self._lifecycle.reshaped(replica)
            replica.resting = False
        self._turn.complete = len(self._turn.batch.operations)
        try:
            self._look_at(replica, now_ms)
        except Exception as error:
            self._contain(replica, error)
        self._turn.complete = len(self._turn.batch.operations)  # the caller may be working for another replica

    def _look_at(self, replica: ShardReplica, now_ms: float) -> None:
        at_rest = replica.at_rest and replica.id not in self._lifecycle.absent
        if at_rest and replica.resting:
            self._schedule.look_at_resting(replica)
            if self.archiver is not None:
                with self.containment.node_wide:
                    self.archiver.look_at(replica, now_ms)
            return
        self._schedule.parts_called = True
        replica.resting = at_rest
        self.failures.look_at(replica)
        if replica.health.no_room != self._no_room:
            replica.set_room(self._no_room)
        if (replica.split_staging is not None or replica.stored.leaving is not None) and not replica.health.failed:
            self._splits.look_at(replica)
        if replica.health.log_lost:
            self._lost_logs.found[replica.id] = replica.health.log_lost
            return
        if replica.cache.parked or self.aborts.inquiries:
            self.aborts.look_at(replica, now_ms)
        if replica.leads and not replica.health.may_lead:
            self.halts.advance(replica, now_ms)
            if not replica.may_campaign:
                replica.hand_over(now_ms, self._turn, self.clocks.worse(replica))
            if replica.health.damaged:
                self._lost_logs.give_up_if_blocking(replica, now_ms)
        self.document_streams.look_at(replica, now_ms)
        if replica.needs_step:
            self._schedule.ready[replica.id] = None
        self._schedule.look_at(replica)
        if replica.health.damaged != replica.stored.damaged:
            replica.stored.note_damage(replica.health.damaged, self._turn.batch)
        self.liveness.note_term(replica.id, replica.raft.term)
        if replica.leads and not self._disk_hangs and replica.may_campaign:
            self.liveness.lead(replica.id, replica.raft.term)
        else:
            self.liveness.delist(replica.id)
        leader = self.node if replica.leads else replica.leader_node
        if leader != replica.announced_leader:
            replica.announced_leader = leader
            with self.containment.node_wide:
                self._leader_changed(replica, leader, now_ms)
        if replica.id in self._lifecycle.absent:
            self._lifecycle.invite(replica)
        if self.archiver is not None:
            with self.containment.node_wide:
                self.archiver.look_at(replica, now_ms)
        if replica.snapshots_wanted:
            self._transfers.start(replica, now_ms, self._turn)

    def install_code(self, part: bytes, earlier: Sequence[bytes]) -> None:
        """Store code that an operator sends. See `BundleFetch.install`."""
        self._bundles.install(part, earlier, self._turn.batch)
        self._compilations.retry_apply()

    def _take_code(self, code_hash: bytes, bundle: bytes) -> None:
        if self._bundles.receive(self.node, code_hash, bundle, self._turn.batch):
            self._compilations.retry_apply()

    def _look_at_all(self, now_ms: float) -> None:
        """Re-evaluate every replica after a node-wide change."""
        self._schedule.parts_called = True
        for replica in self.replicas.values():
            replica.resting = False
            self.replica_changed(replica, now_ms)

    def _leader_changed(self, replica: ShardReplica, leader: NodeId | None, now_ms: float) -> None:
        self.leader_changes.append((replica.id, replica.raft.term, leader, replica.raft.loss))
        replica.note_leader()
        self.placement.leader_changed(replica.id)
        self.streams.leader_changed(replica.id, leader, now_ms)
        if leader == self.node:
            self._heartbeats.due_ms = min(self._heartbeats.due_ms, self.liveness.list_due_ms(now_ms))
        if leader is not None:
            self.divergences.reports.retry_soon()

    def _heartbeat_peers(self) -> list[NodeId]:
        return [peer for peer in self.peers if peer in self.connected and peer not in self.barred]

    def _greet(self, now_ms: float) -> None:
        """Send a round to only the peers that lack the leader list."""
        self._heartbeats.greeting_due = False
        peers = self._heartbeat_peers()
        self.liveness.lacks_code = self._bundles.may_get_more(peers)
        self._outbox.beat(self.liveness.begin_greeting(peers + sorted(self.routers.connected), now_ms))

    def _beat_for_reads(self, now_ms: float) -> None:
        """Send a round to only the nodes that can confirm the waiting reads, unless a full round is due anyway."""
        if now_ms >= self._heartbeats.due_ms or not self.liveness.list_sent:
            self._schedule.parts_called = True  # ending a pause moves the deadline of `PeerFailures`
            self._beat(now_ms)
        else:
            members = {node for shard in self._schedule.reading for _, node in self.replicas[shard].raft.configuration.places}
            self._outbox.beat(self.liveness.begin_read_round(sorted((members & self.connected) - self.barred), now_ms))
        self._turn.round_needed = False

    def _beat(self, now_ms: float) -> None:
        """Send one heartbeat round and perform the periodic work that is tied to it."""
        self._heartbeats.due_ms = now_ms + self._config.heartbeat_ms
        self._heartbeats.greeting_due = False
        disk_hangs = now_ms - self._outbox.waits_since_ms(now_ms) > self._config.election_timeout_ms
        if disk_hangs != self._disk_hangs:
            self._disk_hangs = disk_hangs
            self._look_at_all(now_ms)
        for router in self.routers.expired(now_ms):
            self.forget_router(router)
        for node in sorted(self._outbox.resets & (self.connected | self.routers.connected)):
            self._turn.raft_now.setdefault(node, [])
        self.recovery.reopen(now_ms)
        self._lost_logs.mend(self.recovery.is_ending)
        peers = self._heartbeat_peers()
        self._lost_logs.announce(peers)
        self._bundles.collect(peers, now_ms, self._turn)
        self.liveness.lacks_code = self._bundles.may_get_more(peers)
        self.programs.note_search(pending=self._bundles.may_get_more(self.peers))
        urgent = self._turn.round_needed or bool(self._schedule.reading)
        pacer = self.pacer if self.pacer.enabled else None
        if pacer is not None:
            pacer.wanted.update(self.streams.take_used_nodes())
            pacer.wanted.update(self.routers.connected)  # during a pause, a router would expire and miss new metadata
            self._compilations.notify_new_neighbors()
        self._outbox.beat(self.liveness.begin_round(peers + sorted(self.routers.connected), now_ms, urgent=urgent, pacer=pacer))
        self.pacer.wanted.clear()
        self.liveness.update_silence_due(self._config.election_timeout_ms)
        ahead_ms = self.cluster_time.to_store()
        if ahead_ms:
            node_metadata.remember_cluster_ahead(self._turn.batch, ahead_ms)
        if self.clocks.concern():
            self._unclocked.update(dict.fromkeys(self.replicas))
        if self._unclocked:
            self._compare_clocks(now_ms)

    def _compare_clocks(self, now_ms: float) -> None:
        """Recheck the timers and leaders of pending shards after clock skew, for one time slice."""
        expired = self._slice()
        while self._unclocked:
            shard, _ = self._unclocked.popitem(last=False)
            replica = self.replicas.get(shard)
            if replica is not None:
                with self._work_for(replica):
                    self.clocks.resign(replica, self.liveness.acknowledges, now_ms, self._turn)
                    self._schedule.look_at(replica)
            if expired():
                return

    def slow_documents(self, speed: float) -> None:
        """Set the rate at which document time advances while it is ahead of the wall clocks."""
        for replica in self.replicas.values():
            replica.request_tracker.clock.slow_down(speed, self._now_ms)
        self._unclocked.update(dict.fromkeys(self.replicas))  # this changes when alarms fire

    # -- queries for the driver --------------------------------------------------------------------------------------

    @property
    def now_ms(self) -> float:
        """The time of the latest event."""
        return self._now_ms

    @property
    def deadline_ms(self) -> float:
        """When `step` must be called next even without input. Housekeeping has no deadline and runs with these turns."""
        return min(
            self._heartbeats.due_ms,
            self._schedule.deadline_ms,
            self.clocks.at_ms(self._schedule.due_ms),
            self._ask_parts(),
        )

    @property
    def busy(self) -> bool:
        """Whether the next turn has work even if nothing arrives."""
        return self._schedule.busy or self._ask_parts() == -math.inf

    @property
    def goes_on(self) -> bool:
        """Whether any replica can make progress now without new input."""
        return self._schedule.busy

    def _ask_parts(self) -> float:
        """Return the earliest deadline of any background task, or minus infinity if one has work now.

        The result is cached until `Schedule.parts_called` is set. Only the archiver is always polled, because it receives the
        object store's responses directly.
        """
        if self.archiver is not None:
            self._schedule.parts_called |= self.archiver.busy or self.archiver.deadline_ms < self._parts_due_ms
        if self._schedule.parts_called:
            due_ms = self._splits.deadline_ms
            for part in self._parts:
                if part.busy:
                    return -math.inf
                if (deadline_ms := part.deadline_ms) < due_ms:  # calling `min` would cost more than polling most tasks
                    due_ms = deadline_ms
            self._parts_due_ms = due_ms
            self._schedule.parts_called = False
        return self._parts_due_ms

    def check_parts(self) -> None:
        """Assert that no background task has work without having been woken. Tests and simulations call this after a turn."""
        asked_now = self._schedule.parts_called
        due_ms = self._ask_parts()
        if asked_now or due_ms == -math.inf:
            return
        for part in self._parts:
            unseen = part.busy or part.deadline_ms < due_ms
            assert not unseen, f"{type(part).__name__} has work but was not woken"

    @property
    def calls_for_turn(self) -> bool:
        """Whether the input received so far needs a turn before the next deadline. Heartbeats and their replies rarely do.

        Input for a background task always does: it may have moved the task's deadline, which the driver reads only after a
        turn.
        """
        if self._schedule.parts_called:
            return True
        waits = self._outbox.liveness or self.liveness.has_news or not self._turn.empty or self.streams.answered_some
        return bool(waits or self.fenced or self._heartbeats.due_ms <= self._now_ms or self.busy)

    @property
    def client_streams(self) -> int:
        """The number of open client streams."""
        return self.streams.clients

    @property
    def has_unwritten(self) -> bool:
        """Whether there are writes since the last `Ready`.

        Their data is no longer marked as unsaved, but is not yet on disk.
        """
        return bool(self._turn.batch.operations)

    @property
    def needs_sync(self) -> bool:
        """Whether any message or Raft event is waiting for an fsync."""
        return bool(self._outbox.unsynced)

    @property
    def written(self) -> int:
        """The number of the latest emitted batch."""
        return self._outbox.written

    @property
    def fenced(self) -> str:
        """The reason why this node must stop, or empty."""
        return self._heartbeats.fenced or self.metadata_sync.fenced

    @property
    def unanswering(self) -> set[NodeId]:
        """The connected peers that have sent this node no heartbeat yet, or have stopped doing so."""
        return self.connected - (self._heartbeats.identified - self.liveness.silent)

    @property
    def lost(self) -> dict[ShardId, ReplicaRecord]:
        """The shards whose local replica lost its log and has not been replaced yet."""
        return self._held.lost

    @property
    def has_copies(self) -> bool:
        """Whether this node has a replica, whether running or stopped, or a retired copy."""
        return self._lifecycle.has_copies

    @property
    def bulk_sent_bytes(self) -> int:
        """The total bytes of snapshots and history that this node has sent."""
        return self._transfers.sent_bytes

    @property
    def code_spreads(self) -> bool:
        """Whether this node or a responsive peer is still fetching code."""
        peers = self._heartbeats.lacking_code & self.connected
        return self.liveness.lacks_code or any(map(self.liveness.acknowledges, peers))

    def find_lost_code(self) -> list[bytes]:
        """Return the hashes of the code that this node is missing, and that neither its peers nor the archive have supplied."""
        lost = self._bundles.find_lost(self._heartbeat_peers())
        return lost if self._lost_code is None else [code for code in lost if code in self._lost_code.overdue]

    def bundle(self, code_hash: bytes) -> bytes | None:
        """The bytes of a bundle, if this node has them."""
        return self._bundles.get(code_hash)
