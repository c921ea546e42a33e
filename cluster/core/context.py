"""What the parts of a pump share: built first, and given to each part that needs it."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass

from cluster.core.clocks import Clocks
from cluster.core.cluster_time import ClusterTime
from cluster.core.containment import Containment, WorkFor
from cluster.core.liveness import NodeLiveness
from cluster.core.schedule import Schedule
from cluster.ids import NodeId, ShardId
from cluster.router import Router
from cluster.shard.messages.ready import ReadyBuilder
from cluster.shard.model.metadata_cache import MetadataCache
from cluster.shard.model.program_cache import ProgramCache
from cluster.shard.replica import ShardReplica


@dataclass(frozen=True, slots=True)
class CoreContext:
    """One node's state that several parts of its pump read and change. Collections are changed in place and never replaced, so
    a part may keep a reference to each one that it uses.

    node: this node's name.
    replicas: the replicas that run here.
    peers: the cluster's other nodes. connected: the nodes that frames can be sent to. barred: nodes that were declared lost for
        good; nothing is accepted from them (see `cluster.core.replicas.quorum_recovery`).
    turn: collects everything that the parts want to write, send or answer.
    slice: begins a slice of time, and returns what says whether it is over. A part that has more to do then goes on in the next
        turn, so that messages and heartbeats come between. Takes another length than usual in milliseconds.
    replica_changed: call it after every event that a replica handles outside of the turn's own steps: it updates whatever
        depends on the replica's state, such as timers and the list of shards that this node leads.
    work_for: enter it around all work for one replica, so that an unexpected exception halts only that replica. contain: the
        same for callers that catch the exception themselves (see `cluster.core.replicas.failures`).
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
    liveness: NodeLiveness
    clocks: Clocks
    cluster_time: ClusterTime
    schedule: Schedule
    turn: ReadyBuilder
    slice: Callable[..., Callable[[], bool]]
    replica_changed: Callable[[ShardReplica, float], None]
    containment: Containment
    work_for: WorkFor
    contain: Callable[[ShardReplica, Exception], None]
