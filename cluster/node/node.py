"""One node: a process that holds replicas, serves clients and talks to its peers.

Start order: the cluster (`bootstrap`: an empty directory joins or begins one), the data directory (locked, format checked), the
boot generation (durable), the decisions of the cluster and the replicas from disk, then peers, gossip and gateway. `stop` goes
the other way, after the node has transferred its leaderships. A node that cannot go on logs why, and ends.

A start needs neither gossip nor the system shard: the first shard map is computed from the initial nodes, and the newest one is
kept on disk.
"""

from __future__ import annotations

import asyncio
import base64
import gc
import logging
import math
import os
import random
import time
from collections.abc import Mapping
from pathlib import Path
from typing import TYPE_CHECKING, Any

import msgspec

from cluster.access import NodeAccess
from cluster.archive.names import DAY_MS
from cluster.config import NodeConfig, disclosed
from cluster.core.archiving.config import ArchiveConfig
from cluster.core.assembly import CoreDependencies, open_core
from cluster.core.deploy.analyses import AnalysedLoader
from cluster.core.lanes import Lane
from cluster.core.node_core import CoreConfig, NodeCore
from cluster.core.replicas.halts import HALTS_PROTOCOL_VERSION
from cluster.errors import ClusterError, StorageDamaged, StorageFull
from cluster.gateway.identity import is_loopback_host
from cluster.gateway.limits import Limits
from cluster.gateway.logins import providers
from cluster.gateway.server import Gateway
from cluster.gateway.session import Dependencies
from cluster.gossip.messages import Load, State
from cluster.ids import SYSTEM_SHARD, NodeId, ShardId
from cluster.logs import log_event
from cluster.node.admin.context import AdminContext
from cluster.node.admin.drain import remove_empty_nodes
from cluster.node.admin.leader_calls import LeaderCalls
from cluster.node.admin.service import AdminService
from cluster.node.backend import NodeBackend, run_operation
from cluster.node.call_times import CallTimes
from cluster.node.client_spread import is_calm, keep_clients_spread, other_gateways
from cluster.node.code_analysis import CodeAnalysis
from cluster.node.disk_space import DiskSpace
from cluster.node.divergence_hook import loader_for
from cluster.node.guard import Guard
from cluster.node.halt_log import HaltLog
from cluster.node.handler_failures import HandlerFailures
from cluster.node.leader_transfer import keep_drained, transfer_all
from cluster.node.loop import NodeLoop, monotonic_ms
from cluster.node.membership.bootstrap import (
    JoinAnswer,
    bootstrap,
    check_addresses,
    configured_node,
    introduce_to,
    save_peers,
)
from cluster.node.membership.copies import process_id, replaced
from cluster.node.membership.data_directory import note_failure
from cluster.node.membership.gossip import NodeGossip
from cluster.node.membership.join_server import (
    JoinServer,
    initial_registration,
    register_message,
    required_version,
    wall_ms,
)
from cluster.node.membership.membership import Membership
from cluster.node.meter_hook import switch_off_charges
from cluster.node.native_code import NativeCode
from cluster.node.node_metrics import NodeMetrics, Sources
from cluster.node.open_files import Shortage, open_files, raise_limit
from cluster.node.own_clock import OwnClock
from cluster.node.peer_packets import PeerPackets
from cluster.node.poison import PageMarker, Watchdog
from cluster.node.power_loss import PowerLossDetector, kernel_boot_id
from cluster.node.public_pages import PublicPages
from cluster.node.resource_usage import MEBIBYTE, ResourceUsage, coarse, measure
from cluster.node.stall_heartbeats import StallHeartbeater
from cluster.node.stuck_reads import StuckReads
from cluster.node.system_document import SystemDocumentClient
from cluster.placement.rules import PlacementRules
from cluster.python_support import require_supported_python
from cluster.raft.config import RaftConfig
from cluster.session.operations import Kind, Operation, Reply
from cluster.shard.messages.ready import ReadyBuilder
from cluster.shard.model.recent_work import RecentWork
from cluster.shard.system.program import OPERATOR
from cluster.shardmap.map import SYSTEM_KEY, SYSTEM_SPACE
from cluster.shardmap.nodes import Nodes
from cluster.transport.delayed_links import DelayedLinks
from cluster.transport.introduction import Introduced
from cluster.transport.peer_wire import Introduction
from cluster.transport.tcp import TcpPeerTransport

if TYPE_CHECKING:
    from cluster.gateway.guard import App
    from cluster.gateway.http_server import HttpGateway, HttpServer
    from cluster.node.archive_reads import ArchiveReads
    from cluster.node.archiving import Archiving
    from cluster.node.membership.credentials import Credentials
    from cluster.node.object_store import ObjectStore
    from cluster.node.security import ClientCertificate, NodeSecurity
    from cluster.node.span_export import SpanExport
    from cluster.node.tracing import Tracing
    from cluster.security.certificates import Proof

BOOTSTRAP_RETRY_MS = 200
NOTICE_AFTER_MS = 50.0
"""See RaftConfig. People click after pauses of a few hundredths of a second; most messages then cost followers one turn."""
GATEWAYS_TOLD_MAX = 8
FLUSH_EVERY_S = 24 * 3600.0
PRINCIPAL_OPERATIONS_PER_SECOND = 5_000
PRINCIPAL_BYTES_PER_SECOND = 16 * 1024 * 1024
"""Bounds for one principal, where principals are proven."""
ADDRESSES_KEPT_MS = 500.0
"""Thousands of clients may come or leave at once, and it takes a while to look at all nodes."""
_log = logging.getLogger(__name__)


class Node:
    """Build with a configuration, `start`, then `wait` until it is stopped or cannot go on.

    owns_process: the node may use the signals and timers of its process to interrupt author code.
    """

    def __init__(self, config: NodeConfig, *, owns_process: bool = False) -> None:
        require_supported_python()
        self.guard = Guard(config.runaway_cpu_ms, config.runaway_memory_bytes, config.watchdog_ms)
        self._owns_process = owns_process
        self.config = config
        self.node = NodeId(config.node_id)
        self._source = random.Random()
        self._ended: asyncio.Future[None] | None = None
        self._addresses: list[str] = []
        """Where clients reach the nodes, and those of them that are alive and not this one."""
        self._addresses_alive: list[str] = []
        self._addresses_until_ms = 0.0
        self._file_shortage = Shortage()

    async def start(self) -> None:
        """Open the data directory, join a cluster first if the configuration says so, and serve.

        Raises OperatorError with the directory as it was found, and OSError for a taken port. A damaged store is an error only
        if other nodes cannot replace it: see `cluster.node.membership.data_directory`. Damage that shows only when it is
        read fails this start, and the next one replaces the store.
        """
        try:
            await self._start()
        except StorageDamaged as error:
            note_failure(Path(self.config.data_dir), error)
            raise

    async def _start(self) -> None:
        config = self.config
        raise_limit()
        files = open_files()
        self._ended = asyncio.get_running_loop().create_future()
        directory_path = Path(config.data_dir)
        self._certificate = self._client_certificate()
        store = self._object_store()
        span_export = self._span_export()
        await check_addresses(config)
        opened = await bootstrap(config)
        config = self.config = opened.config
        self._cluster_file = opened.cluster_file
        self._engine = opened.engine
        self._identity = opened.identity
        self._cluster_id = self._cluster_file.cluster_id
        self._security = self._build_security(opened.credentials)
        own_key = self._security.key if self._security is not None else b""
        self._own_access = NodeAccess(self.node, own_key, config.advertise_clients)
        self._power = PowerLossDetector(directory_path, self.generation, kernel_boot_id())
        self._marker = PageMarker(directory_path, config.poison_hook, config.halt_hook)
        self._watchdog = Watchdog(self._marker, config.watchdog_ms)
        self._stuck_reads = StuckReads(directory_path, self.guard, was_stuck=self._marker.was_stuck)
        if self._owns_process:
            self.guard.install(self._marker.stack_file)
            self._stuck_reads.attach()
            if config.meter_hook:
                switch_off_charges()
        self.core = self._build_core()
        HaltLog().attach(self.core)
        self._pages = PublicPages(self.core.metadata, self.core.bundle)
        self._held_links = DelayedLinks()
        self.transport = TcpPeerTransport(
            cluster_id=self._cluster_id.hex(),
            node=self.node,
            boot_generation=self._identity.boot_generation,
            host=config.host,
            port=config.peer_port,
            events=self,
            source=random.Random(),
            on_introduction=self._on_introduction,
            process=process_id(wall_ms()),
            proof=self._security.proof if self._security is not None else None,
            inbound_max=files.peers,
            delayed_links=None if config.chaos == "off" else self._held_links,
        )
        self.core.halts.knows_halts = lambda node: self.transport.version_of(node) >= HALTS_PROTOCOL_VERSION
        self._packets = PeerPackets(self.transport.take_packets)
        self._http: HttpGateway | None = None
        stall_heartbeats = StallHeartbeater(
            self.transport, monotonic_ms, config.election_timeout_ms, self.core.liveness.standstill_ms_max
        )
        self._disk = DiskSpace(
            self.node, self._engine.room, config.disk_free_bytes_min, self._engine.reclaim, self._engine.scrub
        )
        self.loop = NodeLoop(
            self.core, self._engine, self.transport, config.fsync_mode, self._disk, self._fail, stall_heartbeats, self.guard
        )
        self._code = CodeAnalysis(self.loop, self._loader, NativeCode(directory_path / "native"))
        self._archiving = self._build_archiving(store)
        self._archive_reads = self._build_archive_reads()
        self.gossip = NodeGossip(
            config,
            cluster_id=self._cluster_id.hex(),
            generation=self.generation,
            first_nodes=self._cluster_file.peers,
            load=self._load,
            map_version=lambda: self.core.router.map.version,
            heard_ago_ms=lambda node: monotonic_ms() - self.core.liveness.heard_ms(node),
            seal=self._security.seal if self._security is not None else None,
        )
        self._own_clock = OwnClock(self.core.clocks)
        self.core.placement.controller.gossip_liveness = self.gossip.liveness
        self.core.placement.controller.full_nodes = self.gossip.full_nodes
        self._members = Membership(
            config=config,
            core=self.core,
            initial_nodes=self._cluster_file.peers,
            store=self.core.liveness.store_id,
            introduce=self._introduce_to,
            save_nodes=self._save_peers,
            transport=self.transport,
            gossip=self.gossip,
            on_removed=lambda node: self.on_disconnected(node, True),
            fail=self._fail,
            source=random.Random(),
            access=self._own_access,
            secrets=self._security,
        )
        self._system_document = SystemDocumentClient(self.core, self._ask)
        self._join_server = JoinServer(
            self._cluster_id,
            self.core,
            self._system_document,
            on_new_address=self._members.on_new_address,
            versions=lambda: self.transport.versions,
            secrets=self._security,
        )
        self._on_metadata()
        self.loop.look_at_disk(monotonic_ms())
        await self.transport.start()
        await self.gossip.start()
        self.gossip.look_for(self._cluster_file.peers)
        self.loop.on_heartbeats = self._on_heartbeats
        self.loop.on_stall = self.gossip.on_stall
        self.loop.on_metadata = self._on_metadata
        self._on_metadata()  # turns may have run meanwhile, and gossip took nothing before its start
        self._tracing = self._build_tracing(span_export)
        backend = self._build_backend()
        secure = self._security is not None
        self._gateway = self._build_gateway(backend, _limits(config, files.clients, secure=secure))
        await self._gateway.start()
        await self._start_http(backend, _limits(config, files.http, secure=secure))
        self._watchdog.start()
        self.loop.stall_heartbeats.start()
        self._tasks = self._start_tasks()
        gc.disable()
        gc.collect()
        gc.freeze()
        self.loop.wake()
        client_host = config.client_host if self._security is None else self._security.host
        _log.info(
            "node %(node)s serves on %(client_host)s:%(client_port)d (boot %(boot)d)",
            log_event(
                "node_started", boot=self.generation, node=self.node, client_host=client_host, client_port=config.client_port
            ),
        )

    async def _start_http(self, backend: NodeBackend, limits: Limits) -> None:
        """Serve HTTP and metrics if they are configured. Their modules are imported only then."""
        if self.config.http_port:
            from cluster.gateway.http_server import HttpGateway

            identity = self._security.identity if self._security is not None else None
            self._http = HttpGateway(
                backend,
                self.config.http_port,
                limits=limits,
                identity=identity,
                clock_ms=self._cluster_ms,
                dependencies=self._dependencies,
                origins=self.config.http_origins,
            )
            await self._http.start()
        self._metrics: HttpServer | None = None
        if self.config.metrics_port:
            from cluster.node.metrics import metrics_server

            self._metrics = metrics_server(self._node_metrics, self._times, self.config.metrics_port)
            await self._metrics.start()

    def _start_tasks(self) -> list[asyncio.Task[None]]:
        """Start what runs beside the turns of the loop. A task that fails ends the node."""
        members = self._members
        loop = self.loop
        tasks = [
            asyncio.create_task(self._create_system_document()),
            asyncio.create_task(
                members.keep_registered(loop.wake, lambda own: self._join_server.register(own, self._own_access))
            ),
            asyncio.create_task(members.find_others(loop.wake)),
            asyncio.create_task(self._flush_daily()),
            asyncio.create_task(remove_empty_nodes(self.core, self._system_document)),
            asyncio.create_task(keep_drained(loop, lambda: members.drained, lambda: members.nodes_not_to_lead)),
            asyncio.create_task(keep_clients_spread(self._gateway, self._other_gateways)),
        ]
        if self._certificate is not None:
            tasks.append(asyncio.create_task(self._certificate.follow()))
        if self._archiving is not None and self.config.archive_days:
            tasks.append(asyncio.create_task(self._delete_outdated(self._archiving.store)))
        for task in tasks:
            task.add_done_callback(self._on_task_ended)
        return tasks

    def _on_task_ended(self, task: asyncio.Task[None]) -> None:
        error = None if task.cancelled() else task.exception()
        if error is not None:
            self._fail(error)

    @property
    def generation(self) -> int:
        return self._identity.boot_generation

    async def wait(self) -> None:
        """Wait until the node is stopped. Raises the error that ended it."""
        assert self._ended is not None
        await self._ended

    async def stop(self) -> None:
        """Transfer leaderships, stop serving, and write everything to disk."""
        for task in self._tasks:
            task.cancel()
        if self._security is not None:
            self._security.issuer_keys.stop()
        await transfer_all(self.loop, self._members.nodes_not_to_lead)
        if self._http is not None:
            await self._http.stop()
        if self._metrics is not None:
            await self._metrics.stop()
        await self._gateway.stop()
        await self.gossip.stop()
        self._code.stop()
        if self._archiving is not None:
            self._archiving.stop()
        if self._archive_reads is not None:
            self._archive_reads.stop()
        self.loop.stop()
        if self._tracing is not None:
            await self._tracing.stop()
        await self.transport.stop()
        self._watchdog.stop()
        turn = ReadyBuilder()
        for replica in self.core.replicas.values():
            replica.save_all(turn)
        try:
            self.loop.write(turn.batch)
            self._engine.sync()
            self._power.stopped()
        except StorageFull as error:
            _log.warning(
                "the disk is full, and the next start reads from the log what could not be saved: %(why)s",
                log_event("records_not_saved", why=error),
            )
        self._engine.close()
        self.guard.uninstall()
        self._stuck_reads.close()
        self._marker.close()
        gc.enable()
        if self._ended is not None and not self._ended.done():
            self._ended.set_result(None)

    # -- PeerEvents: passed on, because the transport is built before the loop and gossip -----------------------------

    def on_frame(self, node: NodeId, lane: Lane, frame: bytes) -> None:
        self.loop.on_frame(node, lane, frame)

    def on_connected(self, node: NodeId, boot_generation: int) -> None:
        self.gossip.on_connected(node, boot_generation)
        self.loop.on_connected(node, boot_generation)

    def on_disconnected(self, node: NodeId, refused: bool) -> None:
        self.gossip.on_disconnected(node)
        self.loop.on_disconnected(node, refused)

    def on_replaced(self, node: NodeId) -> None:
        self._fail(replaced(self.node, node))

    def on_barred(self, node: NodeId) -> None:
        self._members.on_barred(node)

    def _on_heartbeats(self) -> None:
        self.gossip.on_heartbeats()
        self._own_clock.look(len(self.core.peers) + 1)
        self._packets.look(monotonic_ms() / 1000)

    def _on_metadata(self) -> None:
        self._members.follow()
        self.transport.require_version(required_version(self.core.metadata.current))
        if self._security is not None:
            self._security.identity.learn()

    # -- building ----------------------------------------------------------------------------------------------------

    def _build_security(self, credentials: Credentials | None) -> NodeSecurity | None:
        """What this node needs if its cluster has secrets; None if it has not, which is said if others can reach the node."""
        if credentials is None:
            if self._certificate is not None:
                _log.warning(
                    "client_certificate is not used: this cluster has no secrets, so clients come without TLS",
                    log_event("client_certificate_unused"),
                )
            if self.config.insecure == "off" and not is_loopback_host(self.config.host):
                _log.warning(
                    "INSECURE: this cluster has no secrets, so whoever reaches %(host)s:%(peer_port)d can read and change "
                    "everything; insecure = 'on' says that only trusted machines do",
                    log_event("insecure", host=self.config.host, peer_port=self.config.peer_port),
                )
            return None
        from cluster.node.security import NodeSecurity

        return NodeSecurity(  # it asks for decisions later, because the pump is built after it
            self.config,
            self._cluster_id,
            credentials,
            lambda: self.core.metadata.current.access,
            self._decide_access,
            self._certificate,
            removed=lambda: [each.name for each in self.core.metadata.current.removed_authorities],
            make_durable=lambda: self.loop.make_durable(),
        )

    async def _decide_access(self, request: dict[str, Any]) -> None:
        """Have the system document decide, and wait until this node knows it. Raises ClusterError."""
        answer = await self._system_document.send("access", request)
        await self._system_document.wait_for_version(answer["version"])

    def _client_certificate(self) -> ClientCertificate | None:
        """Raises ConfigurationInvalid."""
        if not self.config.client_certificate:
            return None
        from cluster.node.security import ClientCertificate

        return ClientCertificate(self.config)

    def _object_store(self) -> ObjectStore | None:
        """What has the archive; None if the node has none. Raises ConfigurationInvalid."""
        if not self.config.archive:
            return None
        from cluster.node.object_store import ObjectStore
        from cluster.security.archive_keys import ArchiveKeys

        keys = ArchiveKeys.load(self.config.archive_key_file)
        return ObjectStore(self.config.archive, "", self.config.archive_credentials, keys)

    def _build_archiving(self, store: ObjectStore | None) -> Archiving | None:
        archiver = self.core.archiver
        if store is None or archiver is None:
            return None
        from cluster.node.archiving import ARCHIVE_PROTOCOL_VERSION, Archiving

        archiver.knows_archive = lambda node: self.transport.version_of(node) >= ARCHIVE_PROTOCOL_VERSION
        return Archiving(self.loop, archiver, store.of(self._cluster_id.hex()), deletes=bool(self.config.archive_days))

    async def _flush_daily(self) -> None:
        """RocksDB overwrites what was deleted when it rewrites its files. On a node that rests, it would never begin."""
        while True:
            await asyncio.sleep(FLUSH_EVERY_S)
            self._engine.begin_flush()

    def _build_archive_reads(self) -> ArchiveReads | None:
        if self._archiving is None or self.core.archiver is None:
            return None
        from cluster.node.archive_reads import ArchiveReads

        return ArchiveReads(self.loop, self.core.archiver, self._archiving.store)

    async def _delete_outdated(self, store: ObjectStore) -> None:
        """Keep the archive small while this node leads the system shard, and may write there."""
        from cluster.core.archiving.known import KnownHistory
        from cluster.node.retention import delete_outdated

        def leads() -> bool:
            archiver = self.core.archiver
            return self.core.routes.leader(SYSTEM_SHARD) == self.node and archiver is not None and archiver.owns_archive

        def known() -> KnownHistory:
            return KnownHistory.of(self.core.router.map.state, self.core.metadata.current)

        await delete_outdated(store, self._cluster_id.hex(), self.config.archive_days, leads, known)

    def _build_gateway(self, backend: NodeBackend, limits: Limits) -> Gateway:
        config, security = self.config, self._security
        if security is None:
            return Gateway(
                backend,
                config.client_host,
                config.client_port,
                also=config.plain_client_hosts[1:],
                limits=limits,
                clock_ms=self._cluster_ms,
                dependencies=self._dependencies,
                origins=config.http_origins,
            )
        return Gateway(
            backend,
            security.host,
            config.client_port,
            limits=limits,
            clock_ms=self._cluster_ms,
            identity=security.identity,
            tls=security.tls,
            access=lambda: self.core.metadata.current.access,
            names=security.names,
            dependencies=self._dependencies,
            origins=config.http_origins,
            metrics=self._metrics_app,
        )

    def _metrics_app(self) -> App:
        from cluster.node.metrics import metrics_app

        return metrics_app(self._node_metrics, self._times)

    def _cluster_ms(self) -> int:
        """The time of new sessions."""
        return self.core.cluster_time.read(monotonic_ms())

    def _dependencies(self) -> Dependencies:
        """Some of the other nodes that are alive. Clients get different ones, so the loss of this node spreads them."""
        if monotonic_ms() >= self._addresses_until_ms:
            nodes = [status for status in self._members.node_statuses() if status.client_address]
            self._addresses = [status.client_address for status in nodes]
            self._addresses_alive = [
                status.client_address for status in nodes if status.node != self.node and status.state is State.ALIVE
            ]
            self._addresses_until_ms = monotonic_ms() + ADDRESSES_KEPT_MS
        others = self._addresses_alive
        told = self._source.sample(others, min(len(others), GATEWAYS_TOLD_MAX))
        metadata, sites = self.core.metadata.current, self.core.metadata.settings.sites
        logins = providers(metadata.access, metadata.logins)
        return Dependencies(self._cluster_id.hex(), told, self._addresses, sites, logins, self._pages.may_have)

    def _other_gateways(self) -> list[tuple[str, int]]:
        """Where clients of this node may be sent; empty while the cluster has other worries."""
        nodes, rules = self._members.node_statuses(), placement_rules(self.config) or PlacementRules()
        if not is_calm(nodes, self.gossip.liveness(), monotonic_ms(), rules) or not self._ready_for_clients():
            return []
        return other_gateways(nodes, self.node, self._members.nodes_not_to_lead)

    def _build_core(self) -> NodeCore:
        config = self.config
        self._handler_failures = HandlerFailures(monotonic_ms)
        self._loader = AnalysedLoader(loader_for(self.node, config.divergence_hook))
        return open_core(
            CoreDependencies(
                node=self.node,
                engine=self._engine,
                generation=self.generation,
                power_lost_before=self._power.lost_before,
                first_nodes=[peer.node_id for peer in self._cluster_file.first],
                shard_count=self._cluster_file.shard_count,
                replication_factor=self._cluster_file.replication_factor,
                peers=[peer.node_id for peer in self._cluster_file.peers],
                loader=self._loader,
                marker=self._marker,
                on_failure=self._handler_failures.note,
                clock=monotonic_ms,
                entropy=os.urandom,
                random=random.Random(),
                cache_bytes_max=config.cache_bytes_max,
                checkpoints=config.checkpoints == "on",
                raft=RaftConfig(
                    election_timeout_ms_min=config.election_timeout_ms,
                    election_timeout_ms_max=config.election_timeout_ms * 2,
                    notice_after_ms=NOTICE_AFTER_MS,
                    resend_timeout_ms=min(200.0, config.election_timeout_ms / 3),
                    lease_reads=config.lease_reads == "on",
                    lease_drift_ms=config.lease_drift_ms,
                ),
                core=CoreConfig(
                    config.heartbeat_interval_ms,
                    config.election_timeout_ms,
                    apply_slice_ms=config.apply_slice_ms,
                    snapshot_bytes_per_second=config.snapshot_bytes_per_second,
                    placement=placement_rules(config),
                    archive=archive_rules(config),
                    history_ms=config.history_days * DAY_MS or math.inf,
                    uploads_kept_ms=config.uploads_kept_s * 1000,
                ),
                cluster_id=self._cluster_id,
                work=RecentWork(time.perf_counter, time.thread_time),
                stuck_at=self._marker.stuck_at,
            )
        )

    def _expiries(self) -> Mapping[str, float]:
        return {} if self._security is None else self._security.expiries()

    def _streams(self) -> Mapping[str, int]:
        """The open streams of each principal. Each port bounds its own, so the port counts at which it has more."""
        return self._gateway.streams if self._http is None else self._gateway.streams | self._http.streams

    def _build_backend(self) -> NodeBackend:
        self._times = CallTimes()
        sources = Sources(
            self.loop,
            self.gossip.core,
            self._members.node_statuses,
            self._measure,
            self._engine.memory_bytes,
            self.config.disk_free_bytes_min,
            self._times,
            self._handler_failures.by_space,
            self._handler_failures.flows,
            self._expiries,
            self._packets.totals,
            lambda: max(self._streams().values(), default=0) / self.config.principal_streams_max,
        )
        self._node_metrics = NodeMetrics(sources)
        context = AdminContext(
            cluster_id=self._cluster_id.hex(),
            loop=self.loop,
            code=self._code,
            engine=self._engine,
            nodes=self._members.node_statuses,
            explain_node=self.gossip.explain,
            system_document=self._system_document,
            ask=self._ask,
            ask_node=self._ask_node,
            leaders=LeaderCalls(self.loop, self._ask),
            handler_failures=self._handler_failures.recent,
            peer_refusals=lambda: self.transport.refusals,
            versions=lambda: self.transport.versions,
            node_metrics=self._node_metrics.read,
            times=self._times,
            packets=self._packets,
            streams=self._streams,
            streams_max=self.config.principal_streams_max,
            expiries=self._expiries,
            settings=disclosed(self.config),
            security=self._security.admin if self._security is not None else None,
            chaos=self.config.chaos,
            archive_days=self.config.archive_days if self._archiving is not None else None,
            read_archive=self._archive_reads.ask if self._archive_reads is not None else None,
            delayed_links=self._held_links,
        )
        return NodeBackend(self.loop, AdminService(context), self._times, self._ready_for_clients, self._tracing)

    def _span_export(self) -> SpanExport | None:
        """Where traces go; None if nobody wants them. Raises ConfigurationInvalid."""
        if not self.config.traces:
            return None
        from cluster.node.span_export import SpanExport

        return SpanExport(self.config)

    def _build_tracing(self, export: SpanExport | None) -> Tracing | None:
        if export is None:
            return None
        from cluster.node.tracing import Tracing

        traces = self.core.traces
        traces.since_ms = wall_ms()
        tracing = Tracing(self.config, traces, self._source, export)
        self.loop.on_turn.append(tracing.flush)
        return tracing

    def _ready_for_clients(self) -> bool:
        """For load balancers: whether this node knows the cluster's decisions and reaches the leaders that clients need."""
        return self.core.metadata.current.version > 0 and not self.core.routes.unreachable_leaders.sends_away

    async def _introduce_to(self, host: str, port: int) -> JoinAnswer:
        store, shown = self.core.liveness.store_id, self._security.shown if self._security is not None else None
        return await introduce_to(host, port, self.config, self._cluster_id, store, shown=shown)

    def _save_peers(self, nodes: Nodes) -> None:
        saved = save_peers(Path(self.config.data_dir), self._cluster_file, nodes, configured_node(self.config))
        if saved is not self._cluster_file:
            self._cluster_file = saved
            self.gossip.look_for(saved.peers)

    async def _on_introduction(self, introduction: Introduction, proof: Proof | None) -> Introduced:
        return await self._join_server.answer(introduction, proof)

    async def _ask(self, operation: Operation, timeout_ms: float, shard: ShardId | None = None) -> Reply:
        return await run_operation(self.loop, operation, timeout_ms, shard)

    async def _ask_node(self, operation: Operation, timeout_ms: float, node: NodeId) -> Reply:
        return await run_operation(self.loop, operation, timeout_ms, node=node)

    def _measure(self) -> ResourceUsage:
        return measure(self.config.data_dir, self._engine.reserved_bytes)

    def _load(self) -> Load:
        """This node's load, for gossip."""
        usage = self._measure()
        return Load(
            self.node,
            0,
            0,
            self.core.router.map.version,
            leaders=self.core.liveness.led_count,
            replicas=len(self.core.replicas),
            disk_permille=usage.disk_permille or 0,
            disk_free_mib=self._disk.told_mib(usage.disk_free_mib),
            disk_free_mib_min=self.config.disk_free_bytes_min // MEBIBYTE,
            memory_mib=usage.memory_mib,
            memory_free_mib=usage.memory_free_mib,
            clients=coarse(len(self._gateway.clients)) if self._ready_for_clients() else None,
            files_short=self._file_shortage.look(),
        )

    # -- the system document -----------------------------------------------------------------------------------------

    async def _create_system_document(self) -> None:
        """The first leader of shard 0 writes the shard map that all initial nodes computed. Returns when the document
        exists.
        """
        shard_map = base64.b64encode(self.core.router.map.encode()).decode()
        listed = [register_message(initial_registration(each)) for each in self._cluster_file.first]
        factor = self._cluster_file.replication_factor
        payload = msgspec.json.encode({"shard_map": shard_map, "nodes": listed, "replication_factor": factor})
        while self.core.metadata.current.version == 0:
            replica = self.core.replicas.get(SYSTEM_SHARD)
            if replica is not None and replica.serves:
                operation = Operation(1, Kind.CREATE, SYSTEM_SPACE, SYSTEM_KEY, str(OPERATOR), "", payload)
                try:
                    await self._ask(operation, 5_000.0)
                except TimeoutError:
                    _log.warning("the system document is not created yet", log_event("system_document_waits"))
            await asyncio.sleep(BOOTSTRAP_RETRY_MS / 1000)

    # -- the end -----------------------------------------------------------------------------------------------------

    def _fail(self, error: BaseException) -> None:
        """End the node: `wait` raises the error."""
        if self._ended is None or self._ended.done():
            return
        reason = error.reason if isinstance(error, ClusterError) else type(error).__name__
        _log.critical(
            "node %(node)s stops: %(reason)s: %(why)s",
            log_event("node_failed", reason=reason, node=self.node, why=error),
            exc_info=error,
        )
        note_failure(Path(self.config.data_dir), error)
        self._ended.set_exception(error)


def _limits(config: NodeConfig, connections_max: int, *, secure: bool) -> Limits:
    """The limits of a gateway, with fewer connections than usual where the system grants fewer open files."""
    usual = Limits()
    return Limits(
        connections_max=min(usual.connections_max, connections_max),
        principal_streams_max=config.principal_streams_max,
        principal_operations_per_second=config.principal_operations_per_second
        or (PRINCIPAL_OPERATIONS_PER_SECOND if secure else usual.principal_operations_per_second),
        principal_bytes_per_second=config.principal_bytes_per_second
        or (PRINCIPAL_BYTES_PER_SECOND if secure else usual.principal_bytes_per_second),
    )


def archive_rules(config: NodeConfig) -> ArchiveConfig | None:
    """How this node ships to the archive; None if there is none."""
    if not config.archive:
        return None
    from cluster.node.object_store import address_of

    return ArchiveConfig(
        every_ms=config.archive_every_ms,
        backlog_bytes=config.archive_backlog_bytes,
        cold_after_ms=float(config.cold_after_days * DAY_MS),
        kept_ms=config.archive_days * DAY_MS or math.inf,
        address=address_of(config.archive),
    )


def placement_rules(config: NodeConfig) -> PlacementRules | None:
    """How this node's controller places replicas; None if people place them."""
    if config.placement == "off":
        return None
    return PlacementRules(
        dead_after_ms=config.placement_dead_after_ms,
        warm_up_ms=config.placement_warm_up_ms,
        balance_after_ms=config.placement_balance_after_ms,
        moves_in_max=config.placement_moves_max,
        moves_out_max=config.placement_moves_max,
        split_bytes=config.placement_split_bytes,
        split_documents=config.placement_split_documents,
        split_load=config.placement_split_load_percent / 100,
    )
