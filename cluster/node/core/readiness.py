"""Decides whether load balancers should send clients to a node, and whether a rolling update may proceed past it.

A node that has started becomes ready when it reaches a leader and its replicas have applied what their leaders had committed
when they first heard from them. From then on, only a partition or a shutdown makes it unready. No node of a
restored cluster is ready before it admits users.

Invariant: an election, or a shard without a quorum, does not make a ready node unready, and holds up a starting node for only
PATIENCE election timeouts. All nodes see such a fault at the same time, so it would take the whole cluster out of rotation.
"""

from __future__ import annotations

import math
from enum import Enum
from typing import TYPE_CHECKING, Final, NamedTuple

from cluster.ids import ShardId

if TYPE_CHECKING:
    from cluster.node.core.node_core import NodeCore

PATIENCE: Final = 10
"""The number of election timeouts after which a missing leader is no longer attributed to an election."""


class Status(Enum):
    """Whether a node is ready, or why it is not. The value completes the sentence "this node is ..."."""

    READY = "ready"
    NO_LEADER = "not in contact with any leader"
    CATCHING_UP = "catching up"
    CUT_OFF = "cut off from leaders that its clients need"
    CLOSED = "part of a restored cluster that does not admit users yet"
    STOPPING = "stopping"


class Observation(NamedTuple):
    """What a node sees at one moment.

    in_contact: whether it has the cluster metadata and reaches the leader of at least one shard.
    cut_off: whether it sends clients to other gateways.
    behind: whether a replica is catching up with its leader, or building an index that its leader has.
    blocked: whether a replica cannot catch up now, because it has no contact with a leader or has a fault.
    probed: whether a replica has received only probes. Unless it is up to date, its leader is about to send more.
    closed: whether the cluster keeps users out after a restore.
    """

    in_contact: bool
    cut_off: bool = False
    behind: bool = False
    blocked: bool = False
    probed: bool = False
    closed: bool = False


class Readiness:
    """The readiness of one process, from its start until it stops."""

    def __init__(self, election_timeout_ms: float) -> None:
        self.status = Status.NO_LEADER
        self.has_caught_up = False
        self._timeout_ms = election_timeout_ms
        self._in_contact = False
        self._since_ms = -math.inf
        """When `_in_contact` last changed."""
        self._waited_ms = -math.inf
        """When the node last had to wait for a leader or a replica."""

    def stop(self) -> None:
        """Report STOPPING from now on."""
        self.status = Status.STOPPING

    def update(self, seen: Observation, now_ms: float) -> Status:
        """Take an observation into account, and return the new status."""
        if self.status is Status.STOPPING:
            return self.status

        if seen.in_contact != self._in_contact:
            self._in_contact = seen.in_contact
            self._since_ms = now_ms
        is_recent = now_ms - self._since_ms < PATIENCE * self._timeout_ms
        if not seen.in_contact or seen.behind or (seen.blocked and is_recent):
            self._waited_ms = now_ms
        elif not seen.probed or now_ms - max(self._waited_ms, self._since_ms) >= self._timeout_ms:
            self.has_caught_up = True

        if not seen.in_contact and not (self.has_caught_up and is_recent):
            self.status = Status.NO_LEADER
        elif not self.has_caught_up:
            self.status = Status.CATCHING_UP
        elif seen.closed:
            self.status = Status.CLOSED
        else:
            self.status = Status.CUT_OFF if seen.cut_off else Status.READY
        return self.status


def observe(core: NodeCore, now_ms: float, *, replicas: bool) -> Observation:
    """Return what a node core sees. replicas: whether to examine its replicas, which matter only until they have caught up."""
    routes = core.clients.routes

    def has_leader(shard: ShardId) -> bool:
        return routes.is_led(shard) and routes.reachable_leader(shard) is not None

    in_contact = core.metadata.current.version > 0 and any(has_leader(each.shard) for each in core.routing.map.shards)
    closed = bool(core.metadata.current.closed)
    if not (replicas and in_contact):
        return Observation(in_contact, routes.unreachable_leaders.sends_away, closed=closed)

    behind = False
    blocked = False
    probed = False
    builders = core.replica_set.changes.builds.builders(None, now_ms) | {core.node}
    for replica in core.replicas.values():
        target = replica.raft.catch_up_index
        health = replica.health
        if replica.is_building and has_leader(replica.id):
            behind |= replica.leader_node not in builders  # if all nodes are building, they must still accept writes
        if target == 0:
            probed = True
        elif target is None or replica.applied < target:
            if target and health.may_apply and not health.no_room and has_leader(replica.id):
                behind = True
                break
            blocked = True
    return Observation(in_contact, routes.unreachable_leaders.sends_away, behind, blocked, probed, closed)
