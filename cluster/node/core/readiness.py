"""Decides whether load balancers should send clients to a node, and whether a rolling update may proceed past it.

A node that has started becomes ready when it reaches a leader, and its replicas have replayed their logs and applied what their
leaders had committed when they first heard from them. A replica that waits for code to do so has not. No node of a restored
cluster is ready before it admits users.

A node does not wait long for a replica that cannot catch up. If that replica starts to later, the node leaves the rotation
until it is done. Otherwise, only a partition or a shutdown makes a ready node unready.

Invariant: a replica that has caught up once never makes its node unready, so readiness does not flap under load.

Invariant: an election, or a shard without a quorum, does not make a ready node unready, and holds up a starting node for only
PATIENCE election timeouts. All nodes see such a fault at the same time, so it would take the whole cluster out of rotation.
"""

from __future__ import annotations

import math
from collections.abc import Mapping
from enum import Enum
from typing import TYPE_CHECKING, Final, NamedTuple

from cluster.foundation.empty import NO_ENTRIES
from cluster.ids import LogIndex, ShardId
from cluster.shard.faults.parking import PURGE_WAITS, SPLIT_WAITS
from cluster.shard.health import HealthEvent

if TYPE_CHECKING:
    from cluster.node.core.node_core import NodeCore
    from cluster.shard.replica import ShardReplica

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
    behind: the shards whose replica is catching up with its leader, or building an index that its leader has.
    blocked: the shards whose replica cannot catch up now, because it has no contact with a leader or has a fault.
    probed: whether a replica has received only probes. Unless it is up to date, its leader is about to send more.
    closed: whether the cluster keeps users out after a restore.
    """

    in_contact: bool
    cut_off: bool = False
    behind: frozenset[ShardId] = frozenset()
    blocked: frozenset[ShardId] = frozenset()
    probed: bool = False
    closed: bool = False


class Readiness:
    """The readiness of one process, from its start until it stops.

    logged: the last entry of each replica's log at the start (see `logged_by`).
    """

    def __init__(self, election_timeout_ms: float, logged: Mapping[ShardId, LogIndex] = NO_ENTRIES) -> None:
        self.status = Status.NO_LEADER
        self.has_caught_up = False
        self._timeout_ms = election_timeout_ms
        self._in_contact = False
        self._since_ms = -math.inf
        """When `_in_contact` last changed."""
        self._waited_ms = -math.inf
        """When the node last had to wait for a leader or a replica."""
        self._awaited = logged
        """The part of `logged` that still matters. Once the node has caught up, it has only the replicas that have not."""
        self._late_since_ms = math.inf
        """Since when one of those replicas has been catching up."""

    def look(self, core: NodeCore, now_ms: float) -> Observation:
        """Return what a node core sees of the replicas that still matter."""
        if self.has_caught_up:
            return observe(core, now_ms, self._awaited)
        return observe(core, now_ms, {shard: self._awaited.get(shard, LogIndex(0)) for shard in core.replicas})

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
        if self.has_caught_up:
            self._follow_late_replicas(seen, now_ms)
        elif not seen.in_contact or seen.behind or (seen.blocked and is_recent):
            self._waited_ms = now_ms
        elif not seen.probed or now_ms - max(self._waited_ms, self._since_ms) >= self._timeout_ms:
            self.has_caught_up = True
            self._awaited = {shard: self._awaited.get(shard, LogIndex(0)) for shard in seen.blocked}

        if not seen.in_contact and not (self.has_caught_up and is_recent):
            self.status = Status.NO_LEADER
        elif not self.has_caught_up or now_ms - self._late_since_ms >= self._timeout_ms:
            self.status = Status.CATCHING_UP
        elif seen.closed:
            self.status = Status.CLOSED
        else:
            self.status = Status.CUT_OFF if seen.cut_off else Status.READY
        return self.status

    def _follow_late_replicas(self, seen: Observation, now_ms: float) -> None:
        """Track the replicas that the node did not wait for. One that catches up within an election timeout goes unnoticed."""
        if seen.in_contact:
            self._awaited = {
                shard: last for shard, last in self._awaited.items() if shard in seen.behind or shard in seen.blocked
            }
        if seen.behind.isdisjoint(self._awaited):
            self._late_since_ms = math.inf
        else:
            self._late_since_ms = min(self._late_since_ms, now_ms)


def logged_by(core: NodeCore) -> dict[ShardId, LogIndex]:
    """Return the last entry of each replica's log."""
    return {shard: replica.raft.last_index for shard, replica in core.replicas.items()}


def observe(core: NodeCore, now_ms: float, logged: Mapping[ShardId, LogIndex] = NO_ENTRIES) -> Observation:
    """Return what a node core sees. logged: the replicas to examine, each with the last entry that it had at the start."""
    routes = core.clients.routes

    def has_leader(shard: ShardId) -> bool:
        return routes.is_led(shard) and routes.reachable_leader(shard) is not None

    in_contact = core.metadata.current.version > 0 and any(has_leader(each.shard) for each in core.routing.map.shards)
    closed = bool(core.metadata.current.closed)
    if not (logged and in_contact):
        return Observation(in_contact, routes.unreachable_leaders.sends_away, closed=closed)

    behind = set()
    blocked = set()
    probed = False
    builders = core.replica_set.changes.builds.builders(None, now_ms) | {core.node}
    gets_code = core.code.is_coming
    for shard in logged.keys() & core.replicas.keys():
        replica = core.replicas[shard]
        raft = replica.raft
        # After all nodes have restarted, a new leader's first commit index may be far from the end of the log.
        replayed = min(logged[shard], raft.last_index)
        committed = max(raft.catch_up_index or 0, min(replayed, raft.commit_index))
        if replica.is_building and has_leader(shard) and replica.leader_node not in builders:
            behind.add(shard)  # but if all nodes are building, they must still accept writes
        elif replica.applied < committed and has_leader(shard) and _makes_progress(replica, gets_code):
            behind.add(shard)
        elif raft.catch_up_index is None or replica.applied < max(committed, replayed):
            blocked.add(shard)
        elif raft.catch_up_index == 0:
            probed = True
    return Observation(in_contact, routes.unreachable_leaders.sends_away, frozenset(behind), frozenset(blocked), probed, closed)


def applies_unaided(replica: ShardReplica) -> bool:
    """Return whether a replica applies entries, or will resume without an operator's help."""
    health = replica.health
    if health.stalled in (SPLIT_WAITS, PURGE_WAITS):
        return False
    return health.may_apply or health.after(HealthEvent.RETRY).may_apply


def _makes_progress(replica: ShardReplica, gets_code: bool) -> bool:
    """Return whether a replica applies entries, or waits only for work that is under way, such as a compilation."""
    if replica.health.no_room or not applies_unaided(replica):
        return False
    leaving = replica.stored.leaving
    return replica.health.may_apply or (gets_code and not (leaving is not None and leaving.waits))
