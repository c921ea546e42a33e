"""Builds the node core from a node's stored state, for both real and simulated nodes.

Invariant: startup needs only the local disk. It does not wait for gossip or for the system shard.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Mapping
from dataclasses import dataclass, field
from functools import partial
from typing import TYPE_CHECKING

import msgspec

from cluster.documents.runtime import Loader
from cluster.errors import LogLost, OperatorError, StorageDamaged
from cluster.ids import SYSTEM_SHARD, NodeId, ReplicaId, ShardId, is_router
from cluster.node.core import node_metadata
from cluster.node.core.config import CoreConfig
from cluster.node.core.context import CoreContext
from cluster.node.core.deploy.bundles import BundleFetch
from cluster.node.core.node_core import NodeCore
from cluster.node.core.node_metadata import ReplicaRecord, ReplicaRecords
from cluster.node.core.peers.liveness import GroupLiveness, NodeLiveness
from cluster.node.core.peers.pacing import Pacer
from cluster.node.core.snapshot.retired_replay import RetiredReplay
from cluster.node.core.snapshot.transfers import TransferConfig, Transfers
from cluster.node.core.subsystems.replica_set import ReplicaStorage
from cluster.raft.config import RaftConfig
from cluster.raft.configuration import highest_of
from cluster.router.routing import RoutingTable
from cluster.shard.accounting.fair_shares import FairShareAccounting
from cluster.shard.accounting.recent_work import RecentWork
from cluster.shard.accounting.traces import Traces
from cluster.shard.apply.applier import ApplierDependencies
from cluster.shard.apply.runner import RunningMarker
from cluster.shard.assembly import Dependencies, open_replica
from cluster.shard.compaction import CompactionConfig
from cluster.shard.faults.salvage import read_salvage
from cluster.shard.files.references import UploadedFiles
from cluster.shard.files.state import Files
from cluster.shard.files.uploads import Uploads
from cluster.shard.map.map import MapState, ShardMap, bootstrap
from cluster.shard.map.recoveries import recorded_system_replica, recovered_replica
from cluster.shard.members import Members
from cluster.shard.messages.ready import ReadyBuilder
from cluster.shard.model.code.program_cache import ProgramCache
from cluster.shard.model.document import LiveDocument
from cluster.shard.model.entries import COMMANDS_MAX
from cluster.shard.model.failures import HandlerFailure
from cluster.shard.model.message_chains import MessageChains
from cluster.shard.model.metadata_cache import MetadataCache
from cluster.shard.model.usage import Usage
from cluster.shard.persistence.budget import CacheBudget
from cluster.shard.proposals.batching.dependencies import BatcherDependencies
from cluster.shard.proposals.connections import GRACE_MS
from cluster.shard.reads.reader import ReaderDependencies
from cluster.shard.reads.viewers import DEFAULT_GROUP_LIMITS, WatchGroupLimits
from cluster.shard.replica import NodeServices, ShardReplica
from cluster.shard.scheduling.scheduler import Scheduler
from cluster.shard.storage import refused_heals
from cluster.shard.storage.bundles import BundleStore
from cluster.shard.storage.engine import Batch, Engine
from cluster.shard.storage.history import HistoryStore
from cluster.shard.storage.shard_copy import copy_shard
from cluster.shard.system.program import SYSTEM_CODE, SystemInstance, SystemProgram

if TYPE_CHECKING:
    import random


@dataclass(frozen=True, slots=True)
class CoreDependencies:
    """The injected dependencies and settings of the node core.

    generation: the boot counter. It must be durable before any message is sent.
    power_lost_before: the latest generation that followed a power loss, or 0. Unsynced writes of earlier generations may be
    lost.
    first_nodes, shard_count, replication_factor: the inputs of the initial shard map, which applies until the system shard
    provides a newer one. `first_nodes` is empty if the cluster metadata is already on disk.
    first_hosts: the hosts of `first_nodes`, if the initial shard map must separate them.
    peers: the other nodes, by default those in `first_nodes`. The node uses this list only until the cluster metadata lists the
    nodes.
    cache_bytes_max: the document cache size for all shards combined.
    commands_max: the maximum number of commands per log entry.
    clock: returns monotonic milliseconds.
    run_clock: the clock that measures author code, if it differs. In the simulator, each reading of `clock` takes time.
    entropy: returns n random bytes from the operating system.
    random: non-cryptographic randomness, for example to jitter timeouts.
    work: records how the node spends its time. The default records nothing.
    stuck_at: see `ApplierDependencies`.
    """

    node: NodeId
    engine: Engine
    generation: int
    first_nodes: list[NodeId]
    shard_count: int
    replication_factor: int
    loader: Loader
    marker: RunningMarker
    on_failure: Callable[[HandlerFailure], None]
    clock: Callable[[], float]
    entropy: Callable[[int], bytes]
    random: random.Random
    cache_bytes_max: int
    checkpoints: bool = True
    raft: RaftConfig = field(default_factory=RaftConfig)
    core: CoreConfig = field(default_factory=CoreConfig)
    compaction: CompactionConfig = field(default_factory=CompactionConfig)
    commands_max: int = COMMANDS_MAX
    connection_grace_ms: int = GRACE_MS
    first_hosts: Mapping[NodeId, str] = field(default_factory=dict)
    peers: list[NodeId] | None = None
    watch_group_limits: WatchGroupLimits = DEFAULT_GROUP_LIMITS
    cluster_id: bytes = b""
    run_clock: Callable[[], float] | None = None
    power_lost_before: int = 0
    work: RecentWork = field(default_factory=RecentWork)
    stuck_at: Mapping[tuple[int, int, int], str] = field(default_factory=dict)


class _SystemShardListener:
    """A listener on the local replica of the system shard that stores new bundles and passes new metadata to the node core."""

    def __init__(self, programs: ProgramCache, bundles: BundleStore) -> None:
        self._programs = programs
        self._bundles = bundles
        self.core: NodeCore | None = None

    def on_change(self, live: LiveDocument, turn: ReadyBuilder) -> None:
        instance = live.instance
        if not isinstance(instance, SystemInstance):
            return
        for code_hash, bundle in instance.new_bundles:
            self._bundles.put(turn.batch, code_hash, bundle)
            self._programs.missing.discard(code_hash)
        instance.new_bundles.clear()
        assert self.core is not None, "nothing is applied before the node core is built"
        with self.core.context.containment.node_wide:
            self.core.metadata_sync.take(instance.metadata)


@dataclass(frozen=True, slots=True)
class _ReplicaOpener:
    """The factory for a node's replicas, at startup and later.

    shared_groups: the number of Raft groups that this node shares with each peer.
    """

    dependencies: Dependencies
    routing: RoutingTable
    liveness: NodeLiveness
    system: _SystemShardListener
    shared_groups: Counter[NodeId] = field(default_factory=Counter)

    def open(self, record: ReplicaRecord, now_ms: float) -> ShardReplica:
        number = record.shard.shard
        mapped = self.routing.map.get(number)
        if mapped is not None and mapped == record.shard:
            # Share equal objects to save memory, because there can be thousands of shards.
            first = node_metadata.first_configuration(mapped)
            if first != record.first:
                first = record.first
            record = msgspec.structs.replace(record, shard=mapped, first=first)

        members = Members(record.first, self.shared_groups)
        watch = self.system.on_change if number == SYSTEM_SHARD else None
        group = GroupLiveness(self.liveness, number, members)
        return open_replica(
            record.shard, record.replica, members, record.first, self.dependencies, group, now_ms, record.term, watch
        )


def open_core(around: CoreDependencies) -> NodeCore:
    """Build the node core and open all local replicas. A replica with an unreadable log is marked as lost instead.

    Raises StorageDamaged if the node's own metadata is unreadable.
    """
    now_ms = around.clock()
    bundles = BundleStore(around.engine)
    files = Files(around.engine, around.generation, around.core.uploads_kept_ms)
    barred = node_metadata.read_barred(around.engine)

    def is_recovering() -> bool:
        return _is_recovering(system.core, dependencies.metadata, barred)

    system_program = SystemProgram(around.loader, bundles, is_recovering)
    programs = ProgramCache(bundles, around.loader, {SYSTEM_CODE: system_program}, bundles.named_hashes())
    system = _SystemShardListener(programs, bundles)
    uploads = Uploads(files)
    dependencies = _shard_dependencies(around, programs, files, uploads)
    metadata = dependencies.metadata

    remembered = node_metadata.directory(around.engine)
    if remembered is not None:
        metadata.absorb_encoded(remembered)
    decided = metadata.current.shard_map
    shard_map = _first_map(around, decided)
    records = node_metadata.read_held(around.engine, around.node, shard_map)
    if decided is not None:
        shard_map = ShardMap(decided)

    opener = _ReplicaOpener(dependencies, RoutingTable(around.node, shard_map), _liveness(around), system)
    context = _open_context(around, opener, records, uploads, barred, now_ms)
    storage = ReplicaStorage(
        open_replica=opener.open,
        refused_heals=lambda: refused_heals.read_markers(around.engine),
        read_salvage=partial(read_salvage, around.engine),
        copy_shard=partial(copy_shard, around.engine),
        history_of=partial(HistoryStore, around.engine),
        open_replay=partial(RetiredReplay, dependencies),
    )
    system.core = NodeCore(
        context,
        around.core,
        node_metadata.load(around.engine, records),
        storage,
        BundleFetch(bundles, metadata, programs, keeps_old=not is_router(around.node), links=context.bulk_links),
        _transfers(around.core, context),
        around.compaction,
        around.entropy,
    )
    dependencies.services.declines_transfer = system.core.replica_set.changes.builds.declines_transfer
    return system.core


def _is_recovering(core: NodeCore | None, metadata: MetadataCache, barred: set[NodeId]) -> bool:
    """Whether a quorum recovery has begun that the cluster metadata does not record yet."""
    # A recovery of the system shard need not fence a node, but it always starts a new block of replica IDs.
    recovered = 0
    if core is not None and SYSTEM_SHARD in core.replicas:
        own = core.replicas[SYSTEM_SHARD]
        recovered = recovered_replica(highest_of(own.raft.configuration))
    is_unrecorded = recovered > recorded_system_replica(metadata.current.recoveries)
    return is_unrecorded or metadata.current.awaits_recovery(barred)


def _shard_dependencies(around: CoreDependencies, programs: ProgramCache, files: Files, uploads: Uploads) -> Dependencies:
    """Build the services that all replicas of the node share."""
    usage = Usage(leasing=not is_router(around.node))
    scheduler = Scheduler(FairShareAccounting(around.clock), around.run_clock or around.clock, around.work.turn_cpu_ms)
    traces = Traces(around.node, around.clock)
    chains = MessageChains(around.clock)
    metadata = MetadataCache(SYSTEM_CODE, usage, programs.compilations, around.core.history_ms)
    metadata.on_deployed = scheduler.forget_costs
    uploaded_files = partial(UploadedFiles, files, uploads, usage, metadata.settings)

    return Dependencies(
        node=around.node,
        engine=around.engine,
        metadata=metadata,
        programs=programs,
        files=files,
        applier=ApplierDependencies(
            metadata, programs, usage, around.work, scheduler, traces, around.marker, around.cluster_id, around.stuck_at, chains
        ),
        batcher=BatcherDependencies(
            metadata, programs, usage, traces, uploaded_files, around.entropy, around.on_failure, scheduler
        ),
        reader=ReaderDependencies(metadata, programs, around.work, uploaded_files, around.connection_grace_ms, around.clock),
        services=NodeServices(metadata, programs, files, usage, scheduler, traces),
        random=around.random,
        raft=around.raft,
        on_failure=around.on_failure,
        cache_budget=CacheBudget(around.cache_bytes_max),
        checkpoints=around.checkpoints,
        compaction=around.compaction,
        commands_max=around.commands_max,
        watch_group_limits=around.watch_group_limits,
        power_lost_before=around.power_lost_before,
    )


def _liveness(around: CoreDependencies) -> NodeLiveness:
    promise_ms = 0
    if around.raft.lease_reads:
        promise_ms = int(around.raft.election_timeout_ms_min)
    own_store = node_metadata.own_store(around.engine, around.entropy)
    return NodeLiveness(around.node, around.generation, own_store, promise_ms, around.core.step_ms_max)


def _open_context(
    around: CoreDependencies,
    opener: _ReplicaOpener,
    records: ReplicaRecords,
    uploads: Uploads,
    barred: set[NodeId],
    now_ms: float,
) -> CoreContext:
    """Open the local replicas, and return the state that all parts of the node core share."""
    shared = opener.dependencies
    peers = _first_peers(around)
    return CoreContext(
        node=around.node,
        peers=peers,
        routing=opener.routing,
        cluster_id=around.cluster_id,
        metadata=shared.metadata,
        programs=shared.programs,
        files=shared.files,
        uploads=uploads,
        usage=shared.services.usage,
        on_failure=around.on_failure,
        work=around.work,
        scheduler=shared.services.scheduler,
        traces=shared.services.traces,
        chains=shared.applier.chains,
        cache_budget=shared.cache_budget,
        unlogged_reads=shared.reader.unlogged,
        liveness=opener.liveness,
        pacer=Pacer(peers, opener.shared_groups, around.core.heartbeat_ms, around.core.election_timeout_ms),
        replicas=_open_replicas(records, opener.open, around.engine, now_ms),
        barred=barred,
        apply_slice_ms=around.core.apply_slice_ms,
        ring_pause_ms=around.core.ring_pause_ms,
        clock=around.clock,
        cluster_ahead_ms=node_metadata.cluster_ahead(around.engine),
        now_ms=now_ms,
    )


def _transfers(config: CoreConfig, context: CoreContext) -> Transfers:
    metadata = context.metadata
    paced = TransferConfig(
        config.snapshot_bytes_per_second,
        config.election_timeout_ms,
        config.snapshot_chunk_bytes,
        lambda: metadata.settings.kept_ms_max,
    )
    return Transfers(paced, context.liveness.responds, context.now_ms, context.bulk_links)


def _first_peers(around: CoreDependencies) -> list[NodeId]:
    if around.peers is not None:
        return list(around.peers)
    return [node for node in around.first_nodes if node != around.node]


def _first_map(around: CoreDependencies, decided: MapState | None) -> ShardMap:
    """Return the shard map that assigns an empty data directory its initial replicas. A node that joined later gets none."""
    if decided is not None and not around.first_nodes:
        return ShardMap(decided)
    return bootstrap(around.first_nodes, around.shard_count, around.replication_factor, around.first_hosts)


def _open_replicas(
    records: ReplicaRecords, open_held: Callable[[ReplicaRecord, float], ShardReplica], engine: Engine, now_ms: float
) -> dict[ShardId, ShardReplica]:
    """Open the local replicas. Any that cannot be opened are marked as lost in `records`."""
    replicas: dict[ShardId, ShardReplica] = {}
    for shard, record in list(records.items()):
        if record.replica:
            try:
                replicas[shard] = open_held(record, now_ms)
            except (StorageDamaged, LogLost) as error:
                records[shard] = _mark_lost(record, error, engine)
    return replicas


def _mark_lost(record: ReplicaRecord, error: OperatorError, engine: Engine) -> ReplicaRecord:
    """Durably mark a replica as lost, because it may have acknowledged entries and granted votes that it no longer has."""
    lost = msgspec.structs.replace(record, replica=ReplicaId(0), lost=record.replica, why=error.message)
    batch = Batch()
    node_metadata.remember_held(batch, lost)
    engine.write(batch)
    engine.sync()
    return lost
