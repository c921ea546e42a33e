"""Detects followers of this node's leaders that are behind and make no progress.

A leader notices when a follower's node is down. It does not notice a node that responds to heartbeats but accepts no entries,
for example because it cannot decode a message. Heartbeats then keep the leader in place while nothing is replicated. This
module therefore compares each follower's match index once a second, without sending any messages.

Only awake shards are examined, because a leader does not become quiescent while a live follower is behind.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Final, NamedTuple

from cluster.foundation.empty import NO_ENTRIES
from cluster.ids import LogIndex, NodeId, ReplicaId, ShardId
from cluster.node.core.context import CoreContext
from cluster.node.core.snapshot.transfers import Transfers
from cluster.shard.replica import ShardReplica

LAGGING_AFTER_MS: Final = 5_000.0
"""A follower that is behind and makes no progress for this long is reported. Bursts, disk stalls and restarts are shorter."""


class LaggingFollower(NamedTuple):
    """A follower that is behind its leader and is making no progress.

    last: the index of the last entry that the follower has.
    since_ms: when it last made progress.
    """

    shard: ShardId
    replica: ReplicaId
    node: NodeId
    last: LogIndex
    since_ms: float


class LaggingReplicas:
    """A monitor that detects stalled replication to followers in the shards that this node leads."""

    def __init__(self, context: CoreContext, transfers: Transfers) -> None:
        self._replicas = context.replicas
        self._schedule = context.schedule
        self._transfers = transfers
        self._behind: dict[ShardId, dict[ReplicaId, LaggingFollower]] = {}
        self._awake: set[ShardId] = set()
        """The shards that were awake at the last check."""

    def look(self, now_ms: float) -> None:
        """Compare the progress of the followers of awake shards with the last check.

        A shard that has become quiescent is checked once more. Nothing changes there until it wakes.
        """
        awake = set(self._schedule.awake)
        for shard in awake | self._awake:
            before = self._behind.pop(shard, NO_ENTRIES)
            replica = self._replicas.get(shard)
            behind = replica.raft.behind if replica is not None else NO_ENTRIES
            if replica is not None and behind:
                self._behind[shard] = self._compare(replica, behind, before, now_ms)
        self._awake = awake

    def _compare(
        self,
        replica: ShardReplica,
        behind: Mapping[ReplicaId, LogIndex],
        before: Mapping[ReplicaId, LaggingFollower],
        now_ms: float,
    ) -> dict[ReplicaId, LaggingFollower]:
        found = {}
        for follower, last in behind.items():
            node = replica.members.node_of(follower)
            if node is None:
                continue
            known = before.get(follower)
            if known is None or last != known.last or self._gets_snapshot(replica, follower, now_ms):
                known = LaggingFollower(replica.id, follower, node, last, now_ms)
            found[follower] = known
        return found

    def _gets_snapshot(self, replica: ShardReplica, follower: ReplicaId, now_ms: float) -> bool:
        """Whether a follower is only waiting its turn for a snapshot, because this node sends them sequentially."""
        needs_one = replica.raft.only_snapshot_helps(follower)
        return needs_one and now_ms - self._transfers.taken_ms(now_ms) < LAGGING_AFTER_MS

    def find_stalled(self, now_ms: float) -> list[LaggingFollower]:
        """Return the followers that have made no progress for LAGGING_AFTER_MS, the longest stalled first."""
        known = [each for followers in self._behind.values() for each in followers.values()]
        found = [each for each in known if now_ms - each.since_ms >= LAGGING_AFTER_MS and self._lags_still(each)]
        return sorted(found, key=lambda each: (each.since_ms, each.shard, each.node))

    def _lags_still(self, known: LaggingFollower) -> bool:
        """Whether a follower has not advanced since the last check. Its shard may have been awake briefly in between."""
        replica = self._replicas.get(known.shard)
        return replica is not None and replica.raft.behind.get(known.replica) == known.last
