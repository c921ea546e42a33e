"""Keeps leadership away from replicas that are building an index, because queries would wait for the build.

In each housekeeping round of a long build, a replica asks the other members whether they can take over. They thereby learn of
the build, and a leader transfers leadership to the first voter that confirms.

A building replica declines a transfer that it would have to pass on, so leadership does not bounce. It accepts one only from a
leader that has been told of the build, and only if no third voter has confirmed. Such a leader cannot wait and has no choice.

Invariant: a build never delays an election or a vote.
"""

from __future__ import annotations

import math
from dataclasses import dataclass, field
from typing import Final

from cluster.ids import LogIndex, NodeId, ShardId
from cluster.node.core.context import CoreContext
from cluster.raft.election import BEHIND_ENTRIES
from cluster.shard.map.nodes import not_to_lead
from cluster.shard.messages.files import FilesQuery, FilesReply
from cluster.shard.replica import ShardReplica

KNOWN_MS: Final = 3_000.0
"""How long an announcement stays valid, and how long a peer may take to answer it. A long build repeats it in every round."""


@dataclass(slots=True)
class _Announcements:
    """What a local replica and its peers have told each other during its build.

    applied: its applied index at the latest announcement. A reply cannot cover what is applied during its round trip.
    told_ms: when it last told each peer.
    confirmed_ms: the peers that have confirmed that they can take over, each with the time of the first announcement that it
        has not answered, or infinity. A stall of this node therefore voids no confirmation.
    """

    applied: LogIndex
    told_ms: dict[NodeId, float] = field(default_factory=dict)
    confirmed_ms: dict[NodeId, float] = field(default_factory=dict)


class IndexBuilds:
    """One node's knowledge of the index builds on its peers, and of the peers that can stand in during its own."""

    def __init__(self, context: CoreContext) -> None:
        self._context = context
        self._heard_ms: dict[NodeId, dict[ShardId, float]] = {}
        self._announced: dict[ShardId, _Announcements] = {}

    def announce(self, replica: ShardReplica, now_ms: float) -> None:
        """Tell the other members about a long build. Call it once per housekeeping round."""
        indexer = replica.cache.indexer
        indexer.count_round()
        if not indexer.building:
            self._announced.pop(replica.id, None)
        elif indexer.is_build_long:
            self._tell_members(replica, now_ms)

    def _tell_members(self, replica: ShardReplica, now_ms: float) -> None:
        announced = self._announced.setdefault(replica.id, _Announcements(replica.applied))
        announced.applied = replica.applied
        for _, node in replica.raft.configuration.places:
            if node in self._context.connected:
                announced.told_ms[node] = now_ms
                if announced.confirmed_ms.get(node) == math.inf:
                    announced.confirmed_ms[node] = now_ms
                self._context.turn.send_now(node, FilesQuery(replica.id, replica.cache.indexer.building))

    def note_build(self, node: NodeId, shard: ShardId, now_ms: float) -> None:
        self._heard_ms.setdefault(node, {})[shard] = now_ms

    def builders(self, shard: ShardId | None, now_ms: float) -> set[NodeId]:
        """Return the peers that are building an index of this shard, or of any if it is None."""
        if shard is None:
            heard_ms = {node: max(heard.values()) for node, heard in self._heard_ms.items()}
        else:
            heard_ms = {node: heard[shard] for node, heard in self._heard_ms.items() if shard in heard}
        return _recent(heard_ms, now_ms)

    def declines_transfer(self, replica: ShardReplica, leader: NodeId, now_ms: float) -> bool:
        """Return whether a replica declines its leader's transfer because of a build. If so, announce the build first."""
        if not replica.cache.indexer.building:
            return False
        announced = self._announced.get(replica.id, _Announcements(replica.applied))
        others = (_recent(announced.confirmed_ms, now_ms) & self._context.connected) - {leader}
        if leader in _recent(announced.told_ms, now_ms) and not others:
            return False
        self._tell_members(replica, now_ms)
        return True

    def note_reply(self, node: NodeId, reply: FilesReply, now_ms: float) -> bool:
        """Record whether the sender of a reply can take over. Return whether the local replica should hand over to it."""
        replica = self._context.replicas.get(reply.shard)
        if replica is None:
            return False
        announced = self._announced.get(replica.id, _Announcements(replica.applied))
        if (reply.healthy_at or 0) <= max(0, announced.applied - BEHIND_ENTRIES) or not self._may_lead(replica, node, now_ms):
            announced.confirmed_ms.pop(node, None)
            return False
        announced.confirmed_ms[node] = math.inf
        return replica.leads and replica.cache.indexer.is_build_long

    def _may_lead(self, replica: ShardReplica, node: NodeId, now_ms: float) -> bool:
        clocks = self._context.clocks
        metadata = self._context.metadata.current
        member = replica.members.replica_on(node)
        return (
            member in replica.raft.configuration.voters
            and member not in clocks.worse(replica)
            and node not in not_to_lead(metadata.nodes, metadata.placement.maintenance_holder(clocks.read_ms(now_ms)))
        )


def _recent(times_ms: dict[NodeId, float], now_ms: float) -> set[NodeId]:
    return {node for node, at_ms in times_ms.items() if at_ms > now_ms - KNOWN_MS}
