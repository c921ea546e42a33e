"""The state that the components of the node core share. It is built first and passed to each component that needs it."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import InitVar, dataclass, field

from cluster.ids import NodeId, ShardId
from cluster.node.core.bulk_links import BulkLinks
from cluster.node.core.clocks import Clocks
from cluster.node.core.cluster_time import ClusterTime
from cluster.node.core.containment import Containment, FaultBoundary
from cluster.node.core.peers.liveness import NodeLiveness
from cluster.node.core.peers.pacing import Pacer
from cluster.node.core.schedule import Schedule
from cluster.router.routing import RoutingTable
from cluster.shard.accounting.recent_work import RecentWork
from cluster.shard.accounting.traces import Traces
from cluster.shard.files.state import Files
from cluster.shard.files.uploads import Uploads
from cluster.shard.messages.ready import ReadyBuilder
from cluster.shard.model.code.program_cache import ProgramCache
from cluster.shard.model.failures import OnFailure
from cluster.shard.model.message_chains import MessageChains
from cluster.shard.model.metadata_cache import MetadataCache
from cluster.shard.model.usage import Usage
from cluster.shard.persistence.budget import CacheBudget
from cluster.shard.replica import ShardReplica
from cluster.shard.scheduling.scheduler import Scheduler
from cluster.shard.scheduling.stateless_gates import StatelessGates
from cluster.shard.waiting.unlogged_reads import UnloggedReads


@dataclass(slots=True, kw_only=True, eq=False)
class CoreContext:
    """The per-node state that several components of the node core read and modify.

    Collections are mutated in place and never replaced, so a component may keep references to them. `NodeCore` sets the three
    callbacks before it builds the components that use them.

    node: this node's name.
    replicas: the local replicas.
    peers: the other nodes of the cluster.
    connected: the nodes to which frames can be sent. Routers are tracked separately (`cluster.node.core.routers`).
    routers: the attached routers to which frames can be sent.
    barred: fenced nodes, which were declared permanently lost. Their frames are dropped (see
    `cluster.node.core.replicas.quorum_recovery`).
    clock: returns monotonic milliseconds. The core uses it to bound time slices, and to check that the leader lease still holds
    after a read is computed.
    now_ms: the time of the latest event.
    apply_slice_ms: the default length of a time slice.
    turn: collects the writes, messages and responses of the current turn.
    replica_changed: updates state that depends on a replica, such as timers and the list of shards that this node leads. Call
    it whenever a replica handles an event outside the regular phases of a turn.
    work_for: a context manager to wrap around all work for one replica, so that an unexpected exception halts only that
    replica.
    contain: the equivalent of `work_for` for code that catches the exception itself (see
        `cluster.node.core.replicas.failures`).
    """

    node: NodeId
    cluster_id: bytes
    apply_slice_ms: float
    clock: Callable[[], float]
    now_ms: float
    replicas: dict[ShardId, ShardReplica]
    peers: list[NodeId]
    barred: set[NodeId]
    liveness: NodeLiveness
    pacer: Pacer
    routing: RoutingTable
    metadata: MetadataCache
    programs: ProgramCache
    files: Files
    uploads: Uploads
    usage: Usage
    work: RecentWork
    scheduler: Scheduler
    traces: Traces
    chains: MessageChains
    cache_budget: CacheBudget
    unlogged_reads: UnloggedReads

    ring_pause_ms: InitVar[float]
    cluster_ahead_ms: InitVar[int]
    on_failure: InitVar[OnFailure]

    connected: set[NodeId] = field(init=False, default_factory=set)
    routers: set[NodeId] = field(init=False, default_factory=set)
    clocks: Clocks = field(init=False, default_factory=Clocks)
    turn: ReadyBuilder = field(init=False, default_factory=ReadyBuilder)
    containment: Containment = field(init=False, default_factory=Containment)
    bulk_links: BulkLinks = field(init=False)
    cluster_time: ClusterTime = field(init=False)
    schedule: Schedule = field(init=False)
    gates: StatelessGates = field(init=False)

    replica_changed: Callable[[ShardReplica, float], None] = field(init=False)
    work_for: FaultBoundary = field(init=False)
    contain: Callable[[ShardReplica, Exception], None] = field(init=False)

    def __post_init__(self, ring_pause_ms: float, cluster_ahead_ms: int, on_failure: OnFailure) -> None:
        self.bulk_links = BulkLinks(self.liveness.round_trip_ms)
        self.cluster_time = ClusterTime(self.clocks, cluster_ahead_ms)
        self.schedule = Schedule(self.clocks.expect, ring_pause_ms, lambda replica: self.work_for(replica))
        self.gates = StatelessGates(self.scheduler, self.usage, on_failure, lambda: self.cluster_time.read(self.now_ms))

    def slice(self, slice_ms: float | None = None) -> Callable[[], bool]:
        """Start a time slice, and return a function that reports whether it has expired.

        A component then defers its remaining work to the next turn, so that messages and heartbeats are not delayed.
        """
        ends_ms = self.clock() + (self.apply_slice_ms if slice_ms is None else slice_ms)
        return lambda: self.clock() >= ends_ms

    def is_connected(self, node: NodeId) -> bool:
        """Return whether frames can be sent to a peer or a router."""
        return (node in self.connected or node in self.routers) and node not in self.barred

    def heartbeat_peers(self) -> list[NodeId]:
        """Return the peers that are connected and not fenced."""
        return [peer for peer in self.peers if peer in self.connected and peer not in self.barred]

    def look_at_all(self, now_ms: float) -> None:
        """Re-evaluate every replica after a node-wide change."""
        self.schedule.tasks_due = True
        for replica in self.replicas.values():
            replica.wake()
            self.replica_changed(replica, now_ms)
