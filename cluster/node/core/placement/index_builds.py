"""Keeps leadership away from replicas that are building an index, because queries would wait for the build.

In each housekeeping round of a long build, a replica asks the other members whether they can take over. They thereby learn of
the build, and a leader transfers leadership to the first voter that confirms.

Invariant: a build never delays an election or a vote.
"""

from __future__ import annotations

import math
from typing import Final

from cluster.ids import LogIndex, NodeId, ShardId
from cluster.node.core.context import CoreContext
from cluster.raft.election import BEHIND_ENTRIES
from cluster.shard.map.nodes import not_to_lead
from cluster.shard.messages.files import FilesQuery, FilesReply
from cluster.shard.replica import ShardReplica

KNOWN_MS: Final = 3_000.0
"""A build counts as finished once its replica has been silent for this long."""


class IndexBuilds:
    """One node's knowledge of the index builds on its peers."""

    def __init__(self, context: CoreContext) -> None:
        self._context = context
        self._heard_ms: dict[NodeId, dict[ShardId, float]] = {}
        self._announced_at: dict[ShardId, LogIndex] = {}
        """The applied index at each build's latest announcement. A reply cannot cover what is applied during its round trip."""

    def announce(self, replica: ShardReplica) -> None:
        """Tell the other members about a long build. Call it once per housekeeping round."""
        replica.cache.indexer.count_round()
        if replica.cache.indexer.is_build_long and (spaces := replica.cache.indexer.building):
            self._announced_at[replica.id] = replica.applied
            for _, node in replica.raft.configuration.places:
                if node in self._context.connected:
                    self._context.turn.send_now(node, FilesQuery(replica.id, spaces))

    def note_build(self, node: NodeId, shard: ShardId, now_ms: float) -> None:
        self._heard_ms.setdefault(node, {})[shard] = now_ms

    def builders(self, shard: ShardId | None, now_ms: float) -> set[NodeId]:
        """Return the peers that are building an index of this shard, or of any if it is None."""
        return {
            node
            for node, heard in self._heard_ms.items()
            if (max(heard.values()) if shard is None else heard.get(shard, -math.inf)) > now_ms - KNOWN_MS
        }

    def should_hand_over(self, node: NodeId, reply: FilesReply, now_ms: float) -> bool:
        """Return whether the local replica leads during a long build, and the sender of a reply would be a better leader."""
        context, metadata = self._context, self._context.metadata.current
        replica = context.replicas.get(reply.shard)
        return (
            replica is not None
            and replica.leads
            and replica.cache.indexer.is_build_long
            and (reply.healthy_at or 0) > max(0, self._announced_at.get(replica.id, replica.applied) - BEHIND_ENTRIES)
            and replica.members.replica_on(node) not in context.clocks.worse(replica)
            and node not in not_to_lead(metadata.nodes, metadata.placement.maintenance_holder(context.clocks.read_ms(now_ms)))
        )
