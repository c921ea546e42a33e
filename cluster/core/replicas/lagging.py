"""Finds replicas elsewhere that lack entries and do not get them, although their leader is here.

A leader notices by itself when a follower's node is gone. It does not notice when the node answers heartbeats but does not take
entries, for example because it does not understand a message. Then heartbeats keep the leader in office, and nothing is
replicated. So once a second this compares how far each follower is. Nothing is sent for that.

Only shards that are awake are looked at: a leader does not fall asleep while a live follower lacks entries.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Final, NamedTuple

from cluster.core.context import CoreContext
from cluster.core.snapshot.transfers import Transfers
from cluster.empty import NO_ENTRIES
from cluster.ids import LogIndex, NodeId, ReplicaId, ShardId
from cluster.shard.replica import ShardReplica

LAGGING_AFTER_MS: Final = 5_000.0
"""A follower that lacks entries and takes none for this long is reported. A burst, a slow disk or a restart is over by then."""


class Lagging(NamedTuple):
    """A replica that lacks entries. last: the newest entry that it has. since_ms: when it stopped to take more."""

    shard: ShardId
    replica: ReplicaId
    node: NodeId
    last: LogIndex
    since_ms: float


class LaggingReplicas:
    """Followers of this node's leaders that lacked entries when they were last looked at."""

    def __init__(self, context: CoreContext, transfers: Transfers) -> None:
        self._replicas = context.replicas
        self._schedule = context.schedule
        self._transfers = transfers
        self._behind: dict[ShardId, dict[ReplicaId, Lagging]] = {}
        self._awake: set[ShardId] = set()
        """The shards that were awake at the last look."""

    def look(self, now_ms: float) -> None:
        """Compare the followers of shards that are awake with how far they were the last time.

        A shard that has fallen asleep is looked at once more. Nothing changes there until it wakes.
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
        before: Mapping[ReplicaId, Lagging],
        now_ms: float,
    ) -> dict[ReplicaId, Lagging]:
        found = {}
        for follower, last in behind.items():
            node = replica.members.node_of(follower)
            if node is None:
                continue
            known = before.get(follower)
            if known is None or last != known.last or self._gets_snapshot(replica, follower, now_ms):
                known = Lagging(replica.id, follower, node, last, now_ms)
            found[follower] = known
        return found

    def _gets_snapshot(self, replica: ShardReplica, follower: ReplicaId, now_ms: float) -> bool:
        """Whether a follower needs a snapshot and will get it, because this node sends them one after the other."""
        needs_one = replica.raft.only_snapshot_helps(follower)
        return needs_one and now_ms - self._transfers.taken_ms(now_ms) < LAGGING_AFTER_MS

    def found(self, now_ms: float) -> list[Lagging]:
        """Those that have taken nothing for LAGGING_AFTER_MS, the longest first."""
        known = [each for followers in self._behind.values() for each in followers.values()]
        found = [each for each in known if now_ms - each.since_ms >= LAGGING_AFTER_MS and self._lags_still(each)]
        return sorted(found, key=lambda each: (each.since_ms, each.shard, each.node))

    def _lags_still(self, known: Lagging) -> bool:
        """Whether a follower is where it was at the last look. Its shard may have been awake for a moment since."""
        replica = self._replicas.get(known.shard)
        return replica is not None and replica.raft.behind.get(known.replica) == known.last
