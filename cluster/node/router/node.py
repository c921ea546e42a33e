"""The lifecycle of a router.

It fetches the cluster metadata from a member in `join`, attaches to all members, and then opens its client port. It writes no
data, and each process has a fresh peer ID, so a router can be killed and replaced at any time.
"""

from __future__ import annotations

import asyncio
import logging
import os
import random
import sys
from collections.abc import Coroutine
from dataclasses import replace
from functools import partial
from typing import TYPE_CHECKING, Any, Final

from cluster.documents.deploy.loader import BundleLoader
from cluster.documents.quarantine import QUARANTINE
from cluster.foundation.config import NodeConfig
from cluster.foundation.logs import log_event
from cluster.foundation.python_support import require_supported_python
from cluster.ids import NodeId, router_id
from cluster.node.assembly.gateway import Gateways, build_servers
from cluster.node.assembly.services import build_span_export, build_tracing
from cluster.node.assembly.shutdown import Shutdown
from cluster.node.backend import NodeBackend, run_operation
from cluster.node.code_analysis import CodeAnalysis
from cluster.node.core.deploy.analyses import AnalysedLoader
from cluster.node.core.deploy.metadata import read_metadata
from cluster.node.core.node_core import NodeCore
from cluster.node.core.peers.lanes import Lane
from cluster.node.loop import NodeLoop, monotonic_ms
from cluster.node.membership.bootstrap import ask_until_answered, named_addresses
from cluster.node.membership.join_client import JoinResponse
from cluster.node.monitoring import queued_output
from cluster.node.monitoring.call_latency import LatencyHistogram
from cluster.node.monitoring.resource_usage import measure
from cluster.node.native_code import NativeCode
from cluster.node.node import log_fatal
from cluster.node.rotation import Rotation
from cluster.node.router.admin import AdminReferral
from cluster.node.router.attachments import Attachments, members_of
from cluster.node.router.core import NoCrashRecord, build_core
from cluster.node.router.introductions import Introductions
from cluster.node.router_failures import FailureRelay
from cluster.node.sizing import memory_bytes_max
from cluster.node.telemetry.metrics import MetricSources, NodeMetrics
from cluster.node.transport.peer import PeerCounters
from cluster.node.transport.tcp import TcpPeerTransport
from cluster.node.watchdogs.disk_space import DiskSpace
from cluster.node.watchdogs.open_files import open_files, raise_limit
from cluster.node.watchdogs.runaway_guard import RunawayGuard
from cluster.node.watchdogs.stall_heartbeats import StallHeartbeater
from cluster.router.auth.plain_cluster import check_may_be_plain
from cluster.shard.storage.engine import Engine
from cluster.shard.storage.memory import MemoryEngine

if TYPE_CHECKING:
    from cluster.node.router.security import RouterKeys, RouterSecurity

WARM_UP_S: Final = 2.0
"""How long a starting router waits for all members and all code before it opens its client port anyway."""
WARM_UP_POLL_S: Final = 0.02
FIND_AGAIN_S: Final = 5.0
_log = logging.getLogger(__name__)


class RouterNode:
    """A server process that only serves clients. It is used like `cluster.node.node.Node`."""

    core: NodeCore
    loop: NodeLoop
    gateways: Gateways
    rotation: Rotation
    _attachments: Attachments

    def __init__(self, config: NodeConfig, *, owns_process: bool = False) -> None:
        require_supported_python()
        self.config = config
        self.node = router_id(config.node_id, os.urandom)
        self._owns_process = owns_process
        self._security: RouterSecurity | None = None
        self._ended: asyncio.Future[None] | None = None
        self._shutdown = Shutdown()

    async def start(self) -> None:
        """Wait until a member responds, and start serving. Raises OperatorError, or OSError if a port is in use.

        A failed or cancelled start releases what it opened.
        """
        async with self._shutdown.on_failure():
            await self._start()

    async def _start(self) -> None:
        raise_limit()
        self._ended = asyncio.get_running_loop().create_future()
        keys = self._load_keys()
        introductions = Introductions(self.config, self.node, None if keys is None else keys.peers.dialling)
        found = await self._find(introductions)

        engine = MemoryEngine()
        loader = AnalysedLoader(BundleLoader())
        failures = FailureRelay()
        self.core = build_core(self.config, self.node, found, engine, loader, failures.note)
        self.rotation = Rotation(self.core, self.config.election_timeout_ms, lambda: self._attachments.isolated)
        if keys is not None:
            self._security = introductions.security = self._build_security(keys, found)

        transport = await self._start_network(engine, introductions)
        self._shutdown.add(CodeAnalysis(self.loop, loader, NativeCode(None)).stop)
        self.gateways = self._build_gateways(transport.counters)
        await self._warm_up()
        for server in (self.gateways.client, self.gateways.http, self.gateways.metrics):
            if server is not None:
                self._shutdown.add(server.stop)
                await server.start()

        self._spawn(self._find_while_isolated(introductions))
        self._spawn(failures.run(partial(run_operation, self.loop)))
        self.loop.collector.start(memory_bytes_max(self.config.cache_bytes_max))
        self._shutdown.add(self.loop.collector.stop)
        _log.info(
            "router %(router)s serves on port %(client_port)d",
            log_event("router_started", router=self.node, client_port=self.config.client_port),
        )

    async def wait(self) -> None:
        """Wait until the router stops. Raises the fatal error, if there was one."""
        assert self._ended is not None
        await self._ended

    async def stop(self) -> None:
        """Ask the clients to reconnect elsewhere, and close all connections."""
        await self._shutdown.run()
        if self._ended is not None and not self._ended.done():
            self._ended.set_result(None)

    # -- building ----------------------------------------------------------------------------------------------------

    def _load_keys(self) -> RouterKeys | None:
        if not self.config.router_credential:
            check_may_be_plain(self.config, "join a secure cluster with a `router_credential`")
            return None
        from cluster.node.router.security import RouterKeys

        return RouterKeys(self.config)

    def _build_security(self, keys: RouterKeys, found: JoinResponse) -> RouterSecurity:
        from cluster.node.router.security import RouterSecurity

        security = RouterSecurity(
            self.config, keys, self.core, lambda operation, timeout_ms: run_operation(self.loop, operation, timeout_ms)
        )
        security.take_token_keys(found.secrets)
        self._shutdown.add(security.issuer_keys.stop)
        if keys.certificate is not None:
            self._spawn(keys.certificate.follow())
        return security

    def _build_guard(self) -> RunawayGuard:
        """Limit the document code that runs on a router: the policies of listings and aggregates."""
        guard = RunawayGuard(self.config.runaway_cpu_ms, self.config.runaway_memory_bytes, self.config.watchdog_ms)
        if self._owns_process:
            guard.install(queued_output.for_crashes(sys.stderr.fileno()))
            self._shutdown.add(guard.uninstall)
            host = NoCrashRecord()
            QUARANTINE.attach(host)
            self._shutdown.add(partial(QUARANTINE.detach, host))
        return guard

    async def _start_network(self, engine: Engine, introductions: Introductions) -> TcpPeerTransport:
        config = self.config
        core = self.core
        transport = TcpPeerTransport(
            cluster_id=core.context.cluster_id.hex(),
            node=self.node,
            boot_generation=core.liveness.generation,
            host=config.host,
            port=config.peer_port,
            events=self,
            source=random.Random(),
            proof=None if self._security is None else self._security.proof,
            inbound_max=open_files().peers,
        )

        self._attachments = Attachments(
            core,
            transport,
            partial(self._attach, introductions),
            lambda node: self.loop.on_disconnected(node, True),
            self._fail,
        )

        self.loop = NodeLoop(
            core,
            engine,
            transport,
            "inline",
            DiskSpace(self.node, room=lambda now_ms: 0, free_bytes_min=0),
            self._fail,
            StallHeartbeater(transport, monotonic_ms, config.election_timeout_ms, core.liveness.standstill_ms_max),
            self._build_guard(),
            on_metadata=self._on_metadata,
            on_heartbeats=self._on_heartbeats,
        )

        self._shutdown.add(transport.stop, self._attachments.stop, self.loop.stop)
        await transport.start()
        self._on_metadata()
        self.loop.stall_heartbeats.start()
        self.loop.wake()
        return transport

    def _build_gateways(self, counters: PeerCounters) -> Gateways:
        config = self.config
        times = LatencyHistogram()
        tracing = None
        if export := build_span_export(config):
            self._shutdown.add(export.stop)
            tracing = build_tracing(config, self.loop, export)
            self._shutdown.add(tracing.stop)

        sources = MetricSources(
            loop=self.loop,
            gossip=None,
            nodes=list,
            resource_usage=lambda: replace(measure(os.curdir), disk_permille=None, disk_free_mib=None),
            storage_bytes=lambda: 0,
            disk_free_bytes_min=0,
            times=times,
            failures={},
            flow_failures={},
            expiries=lambda: {} if self._security is None else self._security.expiries(),
            packets={},
            traffic=counters,
            streams_used=lambda: max(self.gateways.streams.values(), default=0) / config.principal_streams_max,
        )

        backend = NodeBackend(self.loop, AdminReferral(self.core), times, self.rotation.check, tracing)
        return build_servers(config, self.core, backend, self._security, NodeMetrics(sources), times, open_files(), nodes=list)

    # -- tasks -------------------------------------------------------------------------------------------------------

    async def _find(self, introductions: Introductions) -> JoinResponse:
        return await ask_until_answered(named_addresses(self.config), introductions.find, random.Random())

    async def _attach(self, introductions: Introductions, host: str, port: int) -> None:
        """Attach to a member, and learn of missed revocations without waiting for its heartbeat, which reopens watches."""
        newer = await introductions.attach(host, port, self.core.metadata.current.version)
        if newer and self.core.metadata_sync.take(read_metadata(newer)):
            self.loop.wake()

    async def _warm_up(self) -> None:
        for _ in range(round(WARM_UP_S / WARM_UP_POLL_S)):
            if not self._attachments.missing and not self.core.programs.missing:
                return
            await asyncio.sleep(WARM_UP_POLL_S)

    async def _find_while_isolated(self, introductions: Introductions) -> None:
        """Fall back to `join` while no member responds, because all of them may have moved."""
        while True:
            await asyncio.sleep(FIND_AGAIN_S)
            if self._attachments.isolated and self.core.metadata_sync.take((await self._find(introductions)).metadata):
                self.loop.wake()

    def _spawn(self, work: Coroutine[Any, Any, None]) -> None:
        """Run a task until shutdown. If it fails, the router stops."""

        def on_task_done(task: asyncio.Task[None]) -> None:
            if not task.cancelled() and (error := task.exception()) is not None:
                self._fail(error)

        task = asyncio.create_task(work)
        task.add_done_callback(on_task_done)
        self._shutdown.add(task.cancel)

    # -- events ------------------------------------------------------------------------------------------------------

    def on_frame(self, node: NodeId, lane: Lane, frame: bytes) -> None:
        self.loop.on_frame(node, lane, frame)

    def on_connected(self, node: NodeId, boot_generation: int) -> None:
        self.loop.on_connected(node, boot_generation)

    def on_disconnected(self, node: NodeId, refused: bool) -> None:
        self.loop.on_disconnected(node, refused)
        self._attachments.repair()

    def on_barred(self, node: NodeId) -> None:
        """Members fence only other members."""

    def on_replaced(self, node: NodeId) -> None:
        """No other process has this router's peer ID."""

    def _on_metadata(self) -> None:
        self._attachments.follow(members_of(self.core.metadata.current))
        if self._security is not None:
            self._security.identity.learn()

    def _on_heartbeats(self) -> None:
        self._attachments.repair()
        self.rotation.check()

    def _fail(self, error: BaseException) -> None:
        if self._ended is not None and not self._ended.done():
            log_fatal(self.node, error)
            self._ended.set_exception(error)
