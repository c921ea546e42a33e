"""The messages between the nodes and the placement controller.

A report contains only the changes since the last report that the controller accepted, so ten thousand idle shards cost nothing.
A controller that is missing the previous report requests a full one. Orders are always sent as a complete list.
"""

from __future__ import annotations

from msgspec import Struct

from cluster.ids import LogIndex, NodeId, ReplicaId, ShardId, Term
from cluster.raft.messages import ReplicaNodes

Callers = tuple[tuple[NodeId, int], ...]
"""The gateways from which a shard's recent calls came, each with its number of calls. A gateway is a node or a router."""
RoundTrips = tuple[tuple[NodeId, int], ...]
"""A node's peers and routers, each with the round trip to it in milliseconds. It is 0 within a data center."""


class Weight(Struct, frozen=True, array_like=True, gc=False):
    """The size and load of a shard, as measured by its leader. Small values are reported as 0.

    end: the end of the shard's hash range at the time of measurement. If the shard has since split, the values are stale.
    documents, bytes: lower bounds on the shard's number of documents and size, from the last scan.
    at: the key hash that splits the bytes in half.
    load_permille: the CPU load of applying the log, in thousandths of a core. It counts only load that has lasted for
    `PlacementRules.split_load_after_ms`.
    load_at: the key hash that splits the load in half, or 0 if the document `hottest` causes most of the load.
    """

    end: int
    documents: int = 0
    bytes: int = 0
    at: int = 0
    load_permille: int = 0
    load_at: int = 0
    hottest: str = ""


class ShardState(Struct, frozen=True, array_like=True, gc=False):
    """A leader's report of its shard's membership, replication lag and load. See
    `cluster.shard.placement.move.ConfigurationStatus`.

    lags: the lag of each member, in the order of `places`.
    held: why the controller must not change the membership now, or empty if it may.
    weight: None if the shard is small and idle.
    callers: empty in a single data center, and until the leader has had enough calls.
    """

    shard: ShardId
    term: Term
    index: LogIndex
    committed: bool
    voters: tuple[ReplicaId, ...]
    learners: tuple[ReplicaId, ...]
    outgoing: tuple[ReplicaId, ...]
    highest: ReplicaId
    places: ReplicaNodes
    lags: tuple[int, ...]
    last_index: LogIndex
    held: str
    weight: Weight | None = None
    callers: Callers = ()


class ReportItem(Struct, frozen=True, array_like=True, tag=26):
    """A node's incremental report to the placement controller on the shards that it leads.

    base, version: the report covers the changes between these two versions. With `base` 0, it is a full report.
    lost: the shards that the node no longer leads.
    unheard: the nodes that are not acknowledging this node's heartbeats, and for how many milliseconds.
    round_trips: all that the node knows, or none if nothing is far from it.
    """

    base: int
    version: int
    led: list[ShardState]
    lost: list[ShardId]
    unheard: list[tuple[NodeId, int]]
    round_trips: RoundTrips = ()


class OrderedMove(Struct, frozen=True, array_like=True, gc=False, tag=1):
    """The placement controller's order to move a replica. See `cluster.shard.placement.plan.Move`.

    leaving, joining: node names. An empty name means no node.
    index: for an order that only removes a replica, the log index of the Raft configuration for which the order is valid. None
    means any configuration.
    """

    shard: ShardId
    leaving: NodeId
    joining: NodeId
    index: LogIndex | None = None


class OrderedTransfer(Struct, frozen=True, array_like=True, gc=False, tag=2):
    """The placement controller's order to transfer a shard's leadership. See `cluster.shard.placement.plan.Transfer`."""

    shard: ShardId
    to: NodeId


class OrderItem(Struct, frozen=True, array_like=True, tag=27):
    """The complete list of replica moves and leadership transfers that the placement controller has assigned to a node.

    term: the system shard's term in which they were decided.
    version: the version of the node's latest report that the controller accepted. 0 requests a full report.
    """

    term: Term
    version: int
    orders: list[OrderedMove | OrderedTransfer]


PlacementItem = ReportItem | OrderItem
