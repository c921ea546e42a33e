"""The placement controller's input: the state of every node, and the latest report from every shard's leader.

A shard without a report is unknown: `ClusterView.shards` maps it to None, never to an empty report.
"""

from __future__ import annotations

import enum
from collections.abc import Mapping
from dataclasses import dataclass, field
from typing import NamedTuple

from cluster.ids import NodeId, ShardId, Term
from cluster.shard.map.map import Shard, Split
from cluster.shard.map.nodes import MembershipState, PlacementSettings
from cluster.shard.messages.placement import Callers, Weight
from cluster.shard.placement.clocks import CLOCK_OFF_MS_MAX
from cluster.shard.placement.domains import Labels
from cluster.shard.placement.move import ConfigurationStatus


class Liveness(enum.IntEnum):
    """A node's liveness according to gossip.

    The values are sent to other nodes and appear in --json output, so they must not change.
    """

    ALIVE = 1
    SUSPECT = 2
    DEAD = 3
    LEFT = 4
    """The node left the cluster gracefully."""
    UNKNOWN = 5
    """There has been no contact with the node yet."""

    @property
    def away(self) -> bool:
        """Whether the node is considered dead or has left."""
        return self in (Liveness.DEAD, Liveness.LEFT)


@dataclass(frozen=True, slots=True)
class NodeView:
    """The placement controller's view of one node.

    since_ms: when its liveness last changed.
    region, zone, host: its labels, or empty.
    full: whether its disk is too full to accept commands.
    clock_ahead_ms: how far its clock is ahead of the controller's clock. None if the offset is unknown, or if all clocks agree.
    labels_known: false for a node of a new cluster that was listed without a zone and has not registered yet.
    """

    node: NodeId
    standing: MembershipState
    liveness: Liveness
    since_ms: float
    zone: str = ""
    host: str = ""
    full: bool = False
    clock_ahead_ms: float | None = None
    labels_known: bool = True
    region: str = ""

    @property
    def labels(self) -> Labels:
        """Its region, zone and host."""
        return Labels(self.region, self.zone, self.host)

    @property
    def clock_differs(self) -> bool | None:
        """Whether its clock is far from the controller's, or None if that is unknown."""
        return None if self.clock_ahead_ms is None else abs(self.clock_ahead_ms) > CLOCK_OFF_MS_MAX


class ShardNodes(NamedTuple):
    """The nodes of a shard's leader, voters and members.

    Thousands of shards share a few distinct `ShardNodes` values, so the placement controller evaluates all shards with the same
    value together.

    members: the nodes of all replicas, including learners.
    """

    leader: NodeId | None
    voters: tuple[NodeId, ...]
    members: tuple[NodeId, ...]


@dataclass(frozen=True, slots=True)
class ShardReport:
    """The latest report from a shard's leader to the placement controller.

    held: the reason why an operator or another component currently controls the shard's replicas, or empty.
    weight: the shard's size and load, or None if it is small or has not been measured.
    callers: the gateways of its recent calls, if the leader has counted them.

    These fields are derived once per report, because every plan reads them:

    place: the nodes of its leader and replicas.
    lag: the largest lag of any member, in entries.
    stable: whether neither a configuration change nor a leadership transfer is in progress.
    """

    status: ConfigurationStatus
    held: str = ""
    weight: Weight | None = None
    callers: Callers = ()
    place: ShardNodes = field(init=False)
    lag: int = field(init=False)
    stable: bool = field(init=False)

    def __post_init__(self) -> None:
        status = self.status
        members = tuple([member.node for member in status.members])
        voters = members
        if status.learners or status.outgoing:
            voters = tuple([member.node for member in status.members if member.replica in status.voters])
        changing = status.learners or status.outgoing or not status.committed or status.transferring_to is not None
        object.__setattr__(self, "place", ShardNodes(status.leader, voters, members))
        object.__setattr__(self, "lag", max([member.lag for member in status.members], default=0))
        object.__setattr__(self, "stable", not changing)

    @property
    def voters(self) -> tuple[NodeId, ...]:
        """The nodes of the voters."""
        return self.place.voters

    @property
    def learners(self) -> tuple[NodeId, ...]:
        """The nodes of the learners."""
        return tuple([member.node for member in self.status.members if member.replica in self.status.learners])


@dataclass(frozen=True, slots=True)
class ClusterView:
    """The state of the cluster from which the placement controller computes one plan.

    term, led_since_ms: the term in which this node leads the system shard, and since when.
    wall_ms: the time in Unix milliseconds, used to detect the end of maintenance.
    nodes: all members of the cluster.
    shards: all shards in the map, with None for those without a report.
    unheard: for each node that has reported, the nodes that it cannot reach and since when.
    splits: the planned splits.
    ranges: the map's entries for the shards that own a hash range.
    expects_hosts: whether the cluster is known or likely to be meant for several hosts (`ClusterMetadata.expects_hosts`).
    round_trips_ms: for each node that is far from something, its round trips to other nodes and to routers.
    """

    term: Term
    led_since_ms: float
    wall_ms: int
    nodes: Mapping[NodeId, NodeView]
    shards: Mapping[ShardId, ShardReport | None]
    unheard: Mapping[NodeId, Mapping[NodeId, float]]
    settings: PlacementSettings
    splits: tuple[Split, ...] = ()
    ranges: tuple[Shard, ...] = ()
    expects_hosts: bool = False
    round_trips_ms: Mapping[NodeId, Mapping[NodeId, float]] = field(default_factory=dict)
