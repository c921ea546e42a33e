"""The placement controller's output: orders for shards, and an explanation for each shard that is not in its desired state.

An order describes a move or leadership transfer that should be in progress. Orders are idempotent, and one that is missing from
the next plan has ended.

Invariant: a shard has at most one order, and a shard without an explanation is in its desired state.
"""

from __future__ import annotations

import enum
from collections.abc import Mapping
from dataclasses import dataclass, field

from cluster.ids import NodeId, ShardId, Term

NEVER = float("inf")


class Cause(enum.IntEnum):
    """The reason for a placement order.

    Lower values are more urgent. The values are sent to other nodes and must not change.
    """

    UNSAFE = 1
    """The shard would lose its quorum with one more failure, or has too few voters."""
    DEAD = 2
    """A voter is dead."""
    SPREAD = 3
    """Two voters share a zone or host although a better placement exists."""
    LEAVING = 4
    """A node is draining, decommissioning, suspect or under maintenance."""
    LEADERS = 5
    """Leaders are unevenly distributed."""
    REPLICAS = 6
    """Replicas are unevenly distributed."""
    LEFT_OVER = 7
    """The shard has a learner that no move needs."""
    CALLERS = 8
    """Another voter is nearer to the shard's callers."""


class State(enum.Enum):
    """The placement status of a shard that is not known to be in its desired state. The values are shown to operators."""

    MOVING = "moving"
    WAITING = "waiting"
    """The shard is waiting for a condition that resolves without an operator."""
    BLOCKED = "blocked"
    """The shard needs an operator's intervention."""
    SPLITTING = "dividing"
    """The shard is being split."""
    BUSY = "busy"
    """The shard is placed correctly but overloaded, and cannot be split."""
    FROZEN = "frozen"
    """An operator has frozen the shard's placement."""
    UNKNOWN = "unknown"
    """The shard's leader has not reported."""


@dataclass(frozen=True, slots=True)
class Move:
    """An order to move a shard's replica from the node `leaving` to the node `joining`.

    If `joining` is None, the replica is only removed. If `leaving` is None, a replica is only added.
    """

    shard: ShardId
    leaving: NodeId | None
    joining: NodeId | None
    cause: Cause
    why: str


@dataclass(frozen=True, slots=True)
class Transfer:
    """An order to transfer a shard's leadership to the node `to`."""

    shard: ShardId
    to: NodeId
    cause: Cause
    why: str


Order = Move | Transfer


@dataclass(frozen=True, slots=True)
class PlannedSplit:
    """A request to split a shard at the key hash `at`."""

    shard: ShardId
    at: int
    why: str


@dataclass(frozen=True, slots=True)
class Explanation:
    """A shard's placement status and the reason for it, as shown to operators.

    queued: whether the shard's move is delayed only by the limits on concurrent moves.
    """

    state: State
    why: str
    queued: bool = False


@dataclass(frozen=True, slots=True)
class NodeSummary:
    """A summary of one node's placement for operators, based on the reports of shard leaders.

    replicas: the number of voters and learners on the node.
    leads: the number of shards that it leads.
    why: a remark for operators, or empty.
    """

    replicas: int
    leads: int
    why: str


@dataclass(frozen=True, slots=True)
class Plan:
    """The placement controller's current orders, with explanations for operators.

    term: the term of the system shard's leader that made the plan. Orders from older terms are ignored.
    standstill: the reason why the controller is not allowed to issue any orders, or empty if it is allowed to.
    uneven: whether replicas will be rebalanced once the nodes have been stable for a while.
    splits: the splits that this plan requests, excluding those that the system shard has already planned.
    again_ms: when to replan if no report arrives earlier.
    """

    term: Term
    orders: tuple[Order, ...]
    standstill: str
    uneven: bool = False
    splits: tuple[PlannedSplit, ...] = ()
    shards: Mapping[ShardId, Explanation] = field(default_factory=dict)
    nodes: Mapping[NodeId, NodeSummary] = field(default_factory=dict)
    again_ms: float = NEVER

    @property
    def settled(self) -> bool:
        """Whether every replica is known to be on the right node."""
        idle = not self.orders and not self.standstill and not self.uneven
        return idle and all(each.state is State.BUSY for each in self.shards.values())
