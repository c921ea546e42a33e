"""Delays a replica move until the target node also has the shard's large files.

Otherwise, consecutive moves could leave a file only on nodes that have left the shard. A move does not wait for a file that no
reachable node has. That wait could be indefinite, because a lost node is removed only after its replicas have moved. If that
node returns, it keeps the files of those replicas for an hour.

The same exchange tells whether the target can replace a shard's only voter, after which no replica could rebuild it,
and whether a replica has built its indexes (`cluster.node.core.placement.index_builds`).

The leader polls the target node while a move waits, so no notifications are needed.
"""

from __future__ import annotations

import math
from collections.abc import Callable
from typing import Final

from cluster.errors import StorageDamaged
from cluster.ids import LogIndex, NodeId, ShardId
from cluster.node.core.context import CoreContext
from cluster.node.core.snapshot.missing import missing_from
from cluster.shard.files.state import Files
from cluster.shard.messages.files import FilesQuery, FilesReply
from cluster.shard.replica import ShardReplica

ASK_AGAIN_MS: Final = 200.0
KNOWN_MS: Final = 10_000.0
"""How long a confirmation stays valid. The next step of a move follows within a second."""


class FileCatchUpTracker:
    """Checks whether the target node of a replica move has all of the shard's large files.

    It implements both sides: the leader's query and the reply of the learner on the target node.
    """

    def __init__(self, context: CoreContext, files: Files) -> None:
        self._connected = context.connected
        self._liveness = context.liveness
        self._peers = context.peers
        self._replicas = context.replicas
        self._turn = context.turn
        self._files = files
        self.note_build: Callable[[NodeId, ShardId, float], None] = lambda node, shard, now_ms: None
        self.offer_successor: Callable[[NodeId, FilesReply, float], None] = lambda node, reply, now_ms: None
        self._asked_ms: dict[tuple[ShardId, NodeId], float] = {}
        self._replies: dict[tuple[ShardId, NodeId], tuple[float, FilesReply]] = {}

    def has_all(self, replica: ShardReplica, node: NodeId, now_ms: float) -> bool:
        """Return whether a node has all files that a shard's documents reference. If that is unknown, query the node."""
        return not _names_any(replica) or self._has_confirmed(replica, node, LogIndex(0), now_ms)

    def can_take_over(self, replica: ShardReplica, node: NodeId, now_ms: float) -> bool:
        """Return whether the learner on a node is able to lead. If that is unknown, query the node."""
        # A learner finds out that it ran an isolated command only when it applies the isolation.
        return self._has_confirmed(replica, node, max(replica.raft.configured_index, replica.isolations.unsafe_at), now_ms)

    def _has_confirmed(self, replica: ShardReplica, node: NodeId, index: LogIndex, now_ms: float) -> bool:
        name = (replica.id, node)
        at_ms, reply = self._replies.get(name, (-math.inf, FilesReply(replica.id)))
        if now_ms - at_ms < KNOWN_MS and reply.healthy_at is not None and reply.healthy_at >= index:
            self._asked_ms.pop(name, None)
            return True
        self._replies.pop(name, None)
        if now_ms - self._asked_ms.get(name, -math.inf) >= ASK_AGAIN_MS:
            self._asked_ms[name] = now_ms
            self._turn.send_now(node, FilesQuery(replica.id))
        return False

    def on_query(self, node: NodeId, item: FilesQuery, now_ms: float) -> None:
        """Reply to a leader's query if this node has all obtainable files of the shard. Otherwise, the leader asks again."""
        replica = self._replicas.get(item.shard)
        if replica is None:
            return
        if item.building:
            self.note_build(node, item.shard, now_ms)
            if replica.health.no_room or not all(space in replica.cache.indexer.progress for space in item.building):
                return
        files = self._files
        asked = self._liveness.reachable(self._connected).intersection(self._peers) | {node}
        may_come = [hash for hash in files.awaited_files() if not asked.issubset(files.lacked_by.get(hash, ()))]
        if not missing_from(replica, files, may_come).files:
            healthy_at = replica.applied if replica.health.may_lead and not replica.cache.indexer.is_building else LogIndex(0)
            self._turn.send_when_durable(node, FilesReply(item.shard, healthy_at))

    def on_reply(self, node: NodeId, item: FilesReply, now_ms: float) -> None:
        """Record that a node has all files of a shard."""
        if (item.shard, node) in self._asked_ms:
            self._replies[item.shard, node] = now_ms, item
        self.offer_successor(node, item, now_ms)


def _names_any(replica: ShardReplica) -> bool:
    """Return whether any document of a shard references a large file."""
    try:
        return bool(replica.stored.named_files(b"", 1)[0])
    except StorageDamaged:
        return True  # a reference exists, and only its size is unreadable
