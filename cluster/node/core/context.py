"""The state that the components of the node core share. It is built first and passed to each component that needs it."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass

from cluster.ids import NodeId, ShardId
from cluster.node.core.clocks import Clocks
from cluster.node.core.cluster_time import ClusterTime
from cluster.node.core.containment import Containment, FaultBoundary
from cluster.node.core.peers.liveness import NodeLiveness
from cluster.node.core.peers.pacing import Pacer
from cluster.node.core.schedule import Schedule
from cluster.router.routing import Router
from cluster.shard.messages.ready import ReadyBuilder
from cluster.shard.model.code.program_cache import ProgramCache
from cluster.shard.model.metadata_cache import MetadataCache
from cluster.shard.reads.stateless_gates import StatelessGates
from cluster.shard.replica import ShardReplica


@dataclass(frozen=True, slots=True)
class CoreContext:
    """The per-node state that several components of the node core read and modify.

    Collections are mutated in place and never replaced, so a component may keep references to them.

    node: this node's name.
    replicas: the local replicas.
    peers: the other nodes of the cluster.
    connected: the nodes to which frames can be sent. Routers are tracked separately (`cluster.node.core.routers`).
    barred: fenced nodes, which were declared permanently lost. Their frames are dropped (see
    `cluster.node.core.replicas.quorum_recovery`).
    turn: collects the writes, messages and responses of the current turn.
    slice: starts a time slice, optionally with a length in milliseconds, and returns a function that reports whether the slice
    has expired. Once the slice has expired, a component defers its remaining work to the next turn, so that messages and
    heartbeats are not delayed.
    replica_changed: updates state that depends on a replica, such as timers and the list of shards that this node leads. Call
    it whenever a replica handles an event outside the regular phases of a turn.
    work_for: a context manager to wrap around all work for one replica, so that an unexpected exception halts only that
    replica.
    contain: the equivalent of `work_for` for code that catches the exception itself (see
        `cluster.node.core.replicas.failures`).
    """

    node: NodeId
    cluster_id: bytes
    replicas: dict[ShardId, ShardReplica]
    peers: list[NodeId]
    connected: set[NodeId]
    barred: set[NodeId]
    router: Router
    metadata: MetadataCache
    programs: ProgramCache
    gates: StatelessGates
    liveness: NodeLiveness
    pacer: Pacer
    clocks: Clocks
    cluster_time: ClusterTime
    schedule: Schedule
    turn: ReadyBuilder
    slice: Callable[..., Callable[[], bool]]
    replica_changed: Callable[[ShardReplica, float], None]
    containment: Containment
    work_for: FaultBoundary
    contain: Callable[[ShardReplica, Exception], None]
